//! Builds the state of a past moment, from a backup and the log after it.

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::io::Read;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;
use tokio::sync::oneshot;

use super::Archive;
use super::backups::BackupFile;
use super::entries::Entries;
use super::lines::CallLine;
use super::moments::{Moment, Route, moment_of};
use super::point::{Point, point};
use super::skips::Departures;
use crate::backup::{Framed, Reader};
use crate::cli::failure::Failure;
use crate::cli::output::note;
use crate::cli::progress::{entry_progress, progress};
use crate::rsm::inspect::facts::Facts;
use crate::rsm::playback::{Playback, PlaybackError};
use crate::rsm::rerun::Rerun;
use crate::rsm::{DynMachine, Upcoming};
use crate::services::backup::BackupHeader;
use crate::services::raft::{ClusterId, Entry, Index};

/// A progress bar moves after this many entries.
const PROGRESS_ENTRIES: u64 = 1_024;

/// Which moment of an archive a command reads.
#[derive(clap::Args, Clone, Default)]
#[command(about = None, long_about = None)]
pub(in crate::cli) struct Until {
    /// Go up to this revision, or to the last call at or before this time, such as 09:41:54Z, '2030-05-17 11:41+02:00'
    /// or '10m ago'. The default is the last moment that a check has confirmed.
    #[arg(long, value_name = "MOMENT", value_parser = point)]
    pub(in crate::cli) until: Option<Point>,
    /// The id of the cluster, if the directory has the backups of several.
    #[arg(long, value_name = "ID")]
    pub(in crate::cli) from_cluster: Option<ClusterId>,
}

impl Until {
    pub(in crate::cli) fn is_given(&self) -> bool {
        self.until.is_some() || self.from_cluster.is_some()
    }

    /// Opens the archive at a path. `None` for a single backup, which has only one moment.
    pub(in crate::cli) fn open(&self, path: &Path) -> Result<Option<Archive>, Failure> {
        if path.is_dir() {
            return Archive::open(path, self.from_cluster).map(Some);
        }
        if self.is_given() {
            return Err(not_an_archive(path));
        }
        Ok(None)
    }

    /// The same for a command that needs the log.
    pub(in crate::cli) fn open_archive(&self, path: &Path) -> Result<Archive, Failure> {
        self.open(path)?.ok_or_else(|| not_an_archive(path))
    }
}

fn not_an_archive(path: &Path) -> Failure {
    Failure::usage(format!("{} is not a directory: name the one that `backup --follow` writes", path.display()))
}

/// A temporary directory for the rows of playbacks. It is created when one needs it, and removed when this is dropped.
pub(in crate::cli) struct Scratch(PathBuf);

impl Scratch {
    pub(in crate::cli) fn new() -> Self {
        // The name must not be one that another user can guess.
        Self(std::env::temp_dir().join(format!("traitwire-rows-{}", ClusterId::random())))
    }

    /// Runs long work on a thread, so that a signal can drop this directory and end the process meanwhile.
    pub(in crate::cli) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let directory = self.0.clone();
        let (sender, done) = oneshot::channel();
        // Sending fails only after a signal.
        let run = move || drop(sender.send(work(&directory)));
        // The methods of a service get as much stack as on the main thread of a node.
        std::thread::Builder::new().name("playback".to_owned()).stack_size(8 << 20).spawn(run).map_err(Failure::new)?;
        done.await.map_err(|_| Failure::new("the service has panicked while its state was read"))?
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // It may never have been created.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// A playback in its initial state, with a subdirectory of its own in `scratch`.
pub(in crate::cli) fn new_playback(machine: Box<dyn DynMachine>, scratch: &Path) -> Result<Playback, Failure> {
    let directory = scratch.join(fastrand::u64(..).to_string());
    let created = DirBuilder::new().recursive(true).mode(0o700).create(&directory);
    created.map_err(|error| Failure::new(PlaybackError::Disk(error.to_string())))?;
    Ok(Playback::new(machine, Some(&directory)))
}

/// Restores a backup to a playback, and verifies all of its checksums. `name` is what errors call it.
pub(in crate::cli) fn load(
    playback: &mut Playback,
    name: &str,
    mut backup: Reader<impl Read>,
    bytes: Option<u64>,
    aborted: BTreeSet<Index>,
) -> Result<(), Failure> {
    let BackupHeader { revision, term, .. } = *backup.header();
    let progress = progress(bytes);
    let restored = playback.restore(revision, term, progress.wrap_read(&mut backup), aborted);
    progress.finish_and_clear();
    // Damage comes first, since it has probably caused any other error.
    backup.finish().map_err(|error| Failure::new(format!("{name}: {error}")))?;
    restored.map_err(|error| Failure::new(format!("{name}: this binary cannot restore its state: {error}")))
}

pub(in crate::cli) fn load_file(
    playback: &mut Playback,
    backup: &BackupFile,
    aborted: BTreeSet<Index>,
) -> Result<(), Failure> {
    let name = backup.path.display().to_string();
    load(playback, &name, backup.open().map_err(Failure::new)?, Some(backup.bytes), aborted)
}

/// The state of a moment.
pub(in crate::cli) struct Past {
    pub(in crate::cli) playback: Playback,
    pub(in crate::cli) moment: Moment,
    /// That of the backup with which the playback began.
    header: BackupHeader,
}

impl Past {
    /// The bytes of a backup of this moment.
    pub(in crate::cli) fn into_backup(self) -> Result<impl Read + Send, Failure> {
        let Self { mut playback, moment, header } = self;
        playback.forget_row_changes();
        let time_ms = moment.date_ms.unwrap_or(header.time_ms);
        let header = BackupHeader { revision: playback.revision(), term: playback.term(), time_ms, ..header };
        Framed::new(&header, playback.into_snapshot()).map_err(Failure::new)
    }
}

impl Archive {
    /// Passes the entries after a revision and up to `last` to `visit`, and shows the progress. With each, `visit` gets
    /// a slice that begins with it, for reading rows ahead.
    pub(in crate::cli) fn play(
        &self,
        after: Index,
        last: Index,
        progress: &ProgressBar,
        mut visit: impl FnMut(Index, &Entry, &[Entry]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut entries = self.entries_after(after);
        let missing =
            |entries: &Entries<'_>| entries.obstacle().unwrap_or_else(|| "the log has been pruned".to_owned());
        let mut upcoming = Upcoming::new((after..last).map(|_| entries.next().ok_or_else(|| missing(&entries))));
        while let Some((index, entries)) = upcoming.advance().map_err(Failure::new)? {
            visit(index, &entries[0], entries)?;
            if index.is_multiple_of(PROGRESS_ENTRIES) {
                progress.inc(PROGRESS_ENTRIES);
            }
        }
        Ok(())
    }

    /// Follows a route. Fails if this binary has other results than the cluster had.
    pub(in crate::cli) fn restore(&self, route: Route<'_>, mut playback: Playback) -> Result<Past, Failure> {
        let Route { base, target, aborted } = route;
        load_file(&mut playback, base, aborted)?;
        let progress = entry_progress(target.revision - base.revision());
        self.play(base.revision(), target.revision, &progress, |index, entry, upcoming| {
            playback.read_rows_ahead(index, upcoming);
            playback.apply(index, entry).map(drop).map_err(|error| {
                Failure::new(format!(
                    "{error}. Use the release that has written the log, or accept other results with \
                     `restore --rerun`. The backup of {} needs no log",
                    moment_of(base)
                ))
            })
        })?;
        Ok(Past { playback, moment: target, header: base.header.clone() })
    }

    /// Runs history again up to a moment, and passes each call that goes differently to `report`.
    pub(in crate::cli) fn rerun(
        &self,
        until: Option<Point>,
        departures: Departures,
        [mut original, mut new]: [Playback; 2],
        mut report: impl FnMut(CallLine) -> Result<(), Failure>,
    ) -> Result<Past, Failure> {
        let target = self.route(until)?.target;
        let Route { base, aborted, .. } = self.route_for_rerun(target, &departures)?;
        note(format_args!("running the calls after {} again, up to {target}", moment_of(base)));
        load_file(&mut original, base, aborted)?;
        load_file(&mut new, base, BTreeSet::new())?;
        let mut dates = base.dates().map_err(Failure::new)?;
        let mut rerun = Rerun::new(original, new, departures.skipped.keys().copied().collect(), departures.upgrade_at);
        let progress = entry_progress(target.revision - base.revision());
        self.play(base.revision(), target.revision, &progress, |index, entry, upcoming| {
            rerun.read_rows_ahead(index, upcoming);
            let date_ms = dates.next(&Facts::of(entry));
            let compared = rerun.apply(index, entry).map_err(|error| match error {
                PlaybackError::Panicked { .. } => Failure::new(format!("{error}. Skip it too, or correct its method")),
                error => Failure::new(error),
            })?;
            departures.check(index, compared.before.is_some(), date_ms)?;
            CallLine::changes(index, date_ms, entry, compared).into_iter().try_for_each(&mut report)
        })?;
        if let Some(doubt) = rerun.doubt() {
            note(format_args!(
                "warning: {doubt}. So it cannot tell what the callers were told, and its list lacks the calls that it \
                 answers differently. To find those, compare its `log` with that of the release that has answered them"
            ));
        }
        Ok(Past { playback: rerun.into_new(), moment: target, header: base.header.clone() })
    }

    /// A rerun begins at the last backup before it departs from history, or else as early as the log allows.
    fn route_for_rerun(&self, target: Moment, departures: &Departures) -> Result<Route<'_>, Failure> {
        if let Some(late) = departures.revisions().find(|revision| *revision > target.revision) {
            return Err(Failure::usage(format!("revision {late} comes after {target}, where the rerun ends")));
        }
        let mut bases: Vec<_> = self.backups.iter().filter(|backup| backup.revision() <= target.revision).collect();
        let first = departures.revisions().min();
        if let Some(first) = first {
            bases.retain(|backup| backup.revision() < first);
            bases.reverse();
        }
        let mut reason = "the archive has no backup before it".to_owned();
        for base in bases {
            let until = Some(Point::Revision(target.revision));
            match base.check().and_then(|()| self.survey(base, until)) {
                Ok(survey) if survey.settled.revision >= target.revision => {
                    return Ok(Route { base, target, aborted: survey.aborted });
                }
                Ok(survey) => {
                    let obstacle = survey.obstacle.map(|obstacle| format!(" ({obstacle})")).unwrap_or_default();
                    reason = format!("the log leads only to {}{obstacle}: give that to --until", survey.settled);
                    // An older backup would meet the same gap.
                    if first.is_some() {
                        break;
                    }
                }
                Err(damaged) => reason = damaged.to_string(),
            }
        }
        Err(Failure::new(format!("cannot run again from revision {}: {reason}", first.unwrap_or(target.revision))))
    }
}
