//! Why work on an archive fails, and what its operator should know even if it succeeds.
//!
//! The texts say what is the case. The command line adds the options that help.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use super::moment::{HistoryId, Moment, Point, Revisions};
use crate::rsm::playback::PlaybackError;
use crate::services::raft::Index;

#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("cannot read {}: {error}", path.display())]
    Read { path: PathBuf, error: io::Error },
    #[error("cannot write {}: {error}", path.display())]
    Write { path: PathBuf, error: io::Error },
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    #[error("{} has no backup", .0.display())]
    NoBackup(PathBuf),
    #[error("{} has no log", .0.display())]
    NoLog(PathBuf),
    /// Any choice would be a guess.
    #[error("{}: {doubt}", directory.display())]
    WhichHistory { directory: PathBuf, doubt: Doubt, histories: Vec<Summary> },
    #[error("this time occurs twice, since the date goes back between {first} and {second}")]
    TwoReadings { first: Moment, second: Moment },
    #[error(transparent)]
    OutOfReach(Box<OutOfReach>),
    /// The log has ended while it was read.
    #[error(transparent)]
    Interrupted(#[from] Obstacle),
    #[error("{name}: this binary cannot restore its state, which may be that of another service: {error}")]
    State { name: String, error: io::Error },
    /// This binary fails at calls up to the target.
    #[error("{0}")]
    OtherResults(Box<Mismatch>),
    /// It fails at the check that covers the target, and later calls may be the cause.
    #[error("revision {target} is not proven: {mismatch}")]
    Unproven { target: Index, mismatch: Box<Mismatch> },
    #[error("{} differs in `{field}` from the state that the log before it gives", backup.display())]
    BackupDiffers { backup: PathBuf, field: String },
    #[error(transparent)]
    Playback(#[from] PlaybackError),
}

impl ArchiveError {
    pub(super) fn reading(path: &Path) -> impl Fn(io::Error) -> Self {
        |error| Self::Read { path: path.to_owned(), error }
    }

    pub(super) fn writing(path: &Path) -> impl Fn(io::Error) -> Self {
        |error| Self::Write { path: path.to_owned(), error }
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        matches!(self, Self::Write { error, .. } if crate::storage::is_disk_full(error))
    }
}

/// A file that cannot be used, and why.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{}: {flaw}", path.display())]
pub struct Unreadable {
    pub path: PathBuf,
    pub flaw: Flaw,
}

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Flaw {
    /// It was merged or pruned since the directory was listed.
    #[error("the file has been deleted meanwhile")]
    Gone,
    #[error("{0}")]
    Damaged(String),
}

impl Unreadable {
    pub(super) fn damaged(path: &Path, reason: impl fmt::Display) -> Self {
        Self { path: path.to_owned(), flaw: Flaw::Damaged(reason.to_string()) }
    }

    pub(super) fn from_io(path: &Path, error: &io::Error) -> Self {
        if error.kind() == io::ErrorKind::NotFound {
            return Self { path: path.to_owned(), flaw: Flaw::Gone };
        }
        Self::damaged(path, format_args!("the file cannot be read: {error}"))
    }
}

/// Why a command cannot tell which history it means.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub enum Doubt {
    #[error("it has no backup of the history that was named")]
    NoSuchHistory,
    #[error("it has several clusters, and none was restored from the others")]
    Unrelated,
    #[error(
        "nothing shows that its newest history has the latest calls: it may have been given up, or files may be missing"
    )]
    LacksLatestCall,
    #[error("this moment is in several of its histories")]
    FitsSeveral,
}

/// What tells the histories of an archive apart.
#[derive(Clone, Debug, PartialEq)]
pub struct Summary {
    pub id: HistoryId,
    /// `None` if it has only a log.
    pub newest_backup: Option<PathBuf>,
    pub last: Moment,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} up to {}", self.id, self.last)?;
        match &self.newest_backup {
            Some(path) => write!(f, ", with the backup {}", path.display()),
            None => f.write_str(", without a backup"),
        }
    }
}

/// A moment that cannot be restored.
#[derive(Debug, thiserror::Error)]
#[error(
    "{}: cannot reach {}: {obstacle}",
    directory.display(),
    wanted.map_or("the last moment".to_owned(), |point| point.to_string())
)]
pub struct OutOfReach {
    pub directory: PathBuf,
    pub wanted: Option<Point>,
    pub obstacle: Obstacle,
    /// The nearest moments that can.
    pub before: Option<Moment>,
    pub after: Option<Moment>,
}

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Obstacle {
    #[error("the archive begins later")]
    BeginsLater,
    #[error("the archive ends before")]
    EndsBefore,
    #[error("the archive has a gap, in which {0} are missing")]
    Missing(Revisions),
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    #[error("revision {0} panics, and the archive lacks the entry that aborts it")]
    Panics(Index),
}

/// How a binary fails to repeat the log.
#[derive(Debug)]
pub struct Mismatch {
    pub error: PlaybackError,
    /// Up to here, it has had the results of the cluster.
    pub agreed: Index,
    /// The checksums of this binary, and of those that were in force there. Earlier releases have named none.
    pub own_binary: u64,
    pub in_force: Vec<u64>,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.error)?;
        if self.in_force.is_empty() || self.in_force.contains(&self.own_binary) {
            return Ok(());
        }
        let in_force: Vec<_> = self.in_force.iter().map(|binary| format!("{binary:016x}")).collect();
        write!(f, ". This part of the log needs binary {}, and this is {:016x}", in_force.join(" or "), self.own_binary)
    }
}

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Warning {
    #[error("the archive also has {0}")]
    OtherHistory(Summary),
    #[error("{} and others like it are ignored: move them to the subdirectory `log`", .0.display())]
    StrayLogFile(PathBuf),
    #[error("{} is ignored, since its name is not a date. To use that backup, name the file", .0.display())]
    RenamedBackup(PathBuf),
    #[error("{0} is damaged or gone, so its name is read as a time, which may mean another revision than it had")]
    NameReadAsTime(String),
    #[error("{} is ignored because of its suffix: unpack it, or copy it again", .0.display())]
    Suffixed(PathBuf),
    #[error(
        "{} was taken after {}, and has a lower revision. Unless a clock was wrong or a backup stale, the cluster has \
         gone back, and the higher revisions are those that it has lost. To get the later data, name the file",
        lower.display(),
        higher.display()
    )]
    OutOfOrder { lower: PathBuf, higher: PathBuf },
    #[error(
        "revision {lower} has a later date than {}, and a gap lies between them. Unless a clock was wrong, the cluster \
         has gone back, and the revisions after the gap are those that it has lost. To get the later data, use \
         --until {lower}",
        higher.display()
    )]
    LogOutOfOrder { lower: Index, higher: PathBuf },
    #[error("{} has no backup that can be read. The cluster has gone back, and its later data was there", .0.display())]
    EmptyFork(PathBuf),
    #[error("an archiver has followed this history, and there is no log file: a copy may lack the subdirectory `log`")]
    NoLogFiles,
    #[error("the calls up to revision {0} do not run again: no intact log leads there from an earlier backup")]
    RerunBeginsAfter(Index),
    /// The work has done without this file.
    #[error(transparent)]
    Unreadable(Unreadable),
    #[error("no check has compared the calls after revision {0}, so their results are those of this binary")]
    Uncompared(Index),
    #[error("the calls from revision {0} on are left out: that one panics, and the archive does not abort it")]
    StoppedBeforePanic(Index),
    #[error("later files are damaged or gone, so the new cluster may lack the last pauses: consider --paused")]
    UnknownPauses,
}
