//! What the commands that read an archive share. The work itself is in [`crate::archive`].
//!
//! | file | its job |
//! |---|---|
//! | `point`, `keep`, `skips` | what an operator types: a moment, a retention, and the calls to leave out |
//! | `rerun` | a rerun, with its table of changes |
//! | `scratch` | the thread and the directory of a playback |
//! | `wording` | errors and warnings, with the options that help |

pub(super) mod keep;
pub(super) mod point;
pub(super) mod rerun;
pub(super) mod scratch;
pub(super) mod skips;
pub(super) mod wording;

use std::path::Path;
use std::sync::Arc;

use self::point::point;
use self::wording::warn;
use super::failure::Failure;
use super::progress::Bars;
use crate::archive::backup_file::name_at;
use crate::archive::choice::Wanted;
use crate::archive::disk::DiskStore;
use crate::archive::error::Warning;
use crate::archive::history::{Archive, History};
use crate::archive::moment::Point;
use crate::archive::restore::{IfUnproven, Past};
use crate::archive::route::Route;
use crate::rsm::playback::Playback;
use crate::services::backup::BackupHeader;
use crate::services::raft::ClusterId;

/// Which history of an archive a command reads.
#[derive(clap::Args, Clone, Copy, Default)]
#[command(about = None, long_about = None)]
pub(super) struct FromHistory {
    /// The id of the cluster, if the directory has the backups of several.
    #[arg(long, value_name = "ID")]
    from_cluster: Option<ClusterId>,
    /// The number of the fork. A cluster forks when it goes back to an earlier copy of its disks, and 0 is the history
    /// before that.
    #[arg(long, value_name = "NUMBER")]
    from_fork: Option<u32>,
}

/// Which moment of an archive a command reads.
#[derive(clap::Args, Clone, Copy, Default)]
#[command(about = None, long_about = None)]
pub(super) struct Until {
    /// Go up to this revision, or to the last call at or before this time, such as 09:41:54Z, '2030-05-17 11:41+02:00'
    /// or '10m ago'. The default is the end of the archive.
    #[arg(long, value_name = "MOMENT", value_parser = typed_point)]
    pub(super) until: Option<TypedPoint>,
    /// Take that moment even without proof. This binary may fail the next check of the log because of later calls.
    #[arg(long, requires = "until")]
    accept_unproven: bool,
    #[command(flatten)]
    history: FromHistory,
}

/// A moment as it was typed.
#[derive(Clone, Copy)]
pub(super) struct TypedPoint {
    point: Point,
    /// A backup is named a moment before or after its last entry, so its name means more than that time.
    is_name_of_backup: bool,
}

fn typed_point(text: &str) -> Result<TypedPoint, String> {
    let point = point(text)?;
    let is_name = |date_ms| text.contains(name_at(date_ms).trim_end_matches(".backup"));
    Ok(TypedPoint { point, is_name_of_backup: matches!(point, Point::Date(date_ms) if is_name(date_ms)) })
}

pub(super) fn on_disk(directory: &Path) -> Archive {
    Archive::new(Arc::new(DiskStore), directory)
}

impl FromHistory {
    pub(super) fn is_given(self) -> bool {
        self.from_cluster.is_some() || self.from_fork.is_some()
    }

    /// Fails unless a single backup is known to be of this history. No backup says of which fork it is.
    pub(super) fn check_single(self, name: &str, header: &BackupHeader) -> Result<(), Failure> {
        if self.from_fork.is_some() {
            return Err(Failure::usage(format!("--from-fork needs the directory of an archive, and {name} is none")));
        }
        match self.from_cluster {
            Some(wanted) if header.membership.cluster_id != Some(wanted) => {
                Err(Failure::new(format!("{name} is not a backup of cluster {wanted}")))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Opens the history that has a moment, or by default the newest one.
    pub(super) fn open(self, path: &Path, until: Option<Point>) -> Result<History, Failure> {
        let (archive, wanted) = locate(path, self.wanted(until))?;
        open(&archive, wanted)
    }

    fn wanted(self, until: Option<Point>) -> Wanted {
        Wanted { cluster_id: self.from_cluster, fork: self.from_fork, until }
    }
}

/// The archive at a path. The directory of a fork stands for its archive and `--from-fork`.
fn locate(path: &Path, wanted: Wanted) -> Result<(Archive, Wanted), Failure> {
    if !path.is_dir() {
        let path = path.display();
        return Err(Failure::usage(format!("{path} is not a directory: name the one that `backup --follow` writes")));
    }
    let Some((archive, fork)) = path.canonicalize().ok().and_then(|path| on_disk(&path).as_fork()) else {
        return Ok((on_disk(path), wanted));
    };
    if wanted.fork.is_some_and(|wanted| wanted != fork) {
        return Err(Failure::usage(format!("{} is fork {fork}: for another one, name its archive", path.display())));
    }
    Ok((archive, Wanted { fork: Some(fork), ..wanted }))
}

fn open(archive: &Archive, wanted: Wanted) -> Result<History, Failure> {
    let (history, warnings) = archive.choose(wanted)?;
    warn(&warnings);
    Ok(history)
}

impl Until {
    pub(super) fn is_given(self) -> bool {
        self.until.is_some() || self.history.is_given()
    }

    /// The history that has the moment, and that moment.
    pub(super) fn open(self, path: &Path) -> Result<(History, Option<Point>), Failure> {
        let (archive, mut wanted) = locate(path, self.history.wanted(self.until.map(|typed| typed.point)))?;
        if let Some(TypedPoint { point: Point::Date(date_ms), is_name_of_backup: true }) = self.until {
            let name = name_at(date_ms);
            match archive.resolve_name(&name, wanted)? {
                Some(named) => wanted = named,
                None => warn(&[Warning::NameReadAsTime(name)]),
            }
        }
        Ok((open(&archive, wanted)?, wanted.until))
    }

    /// The way to the moment. `None` for a single backup, which has only one.
    pub(super) fn route(self, path: &Path) -> Result<Option<(History, Route)>, Failure> {
        if !path.is_dir() && !self.is_given() {
            return Ok(None);
        }
        let (history, until) = self.open(path)?;
        let route = history.route(until, &Bars::new())?;
        warn(&route.warnings);
        Ok(Some((history, route)))
    }

    pub(super) fn restore(self, history: &History, route: &Route, playback: Playback) -> Result<Past, Failure> {
        let if_unproven = if self.accept_unproven { IfUnproven::Accept } else { IfUnproven::Fail };
        let past = history.restore(route, playback, if_unproven, &Bars::new())?;
        warn(&past.warnings);
        Ok(past)
    }
}
