//! Why an operator's work on a backup or on a data directory has failed.

use std::io;
use std::path::PathBuf;

use crate::FatalError;
use crate::program_name::program_name;
use crate::services::raft::Index;
use crate::storage::StorageError;

/// Why a backup cannot be read or restored, or why a data directory cannot be recovered.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file cannot be read.
    #[error("the file cannot be read: {0}")]
    Io(io::Error),
    /// The file is something else.
    #[error(
        "the file is not a backup: it does not begin with the signature of a backup file. If it is compressed, unpack \
         it first"
    )]
    NotABackup,
    /// A newer version has written the file.
    #[error("the file has version {version} of the format, which this binary does not support: use a newer one")]
    NewerFormat {
        /// The version of the format.
        version: u32,
    },
    /// The file differs from what was written.
    #[error("the file is damaged at byte {offset}: {what}")]
    Damaged {
        /// The beginning of the damaged part.
        offset: u64,
        /// The damage.
        what: String,
    },
    /// The file ends too early.
    #[error("the file is cut off at byte {offset}: {what}")]
    CutOff {
        /// The length of the file.
        offset: u64,
        /// The missing part.
        what: String,
    },
    /// The file is neither a backup nor a snapshot.
    #[error("the file is neither a backup nor a snapshot, by its first bytes. If it is compressed, unpack it first")]
    NeitherKind,
    /// All checksums are correct, but the state is not valid.
    #[error(
        "the checksums of the file are correct, but this binary cannot use its state, which may be that of \
         another service: {0}"
    )]
    State(io::Error),
    /// The directory for a restore is not empty.
    #[error(
        "{path} is not empty: it contains `{entry}`. Name an empty directory, or one that does not exist",
        path = path.display()
    )]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// A file in the directory.
        entry: String,
    },
    /// The directory contains no log.
    #[error("{path} contains no log: give a node's data directory", path = path.display())]
    NoLog {
        /// The directory.
        path: PathBuf,
    },
    /// The log does not contain a command at this index.
    #[error(
        "{path}: there is no command at index {index}: the log has the entries {first} to {last}",
        path = path.display()
    )]
    NoCommand {
        /// The directory.
        path: PathBuf,
        /// The index.
        index: Index,
        /// The first entry of the log.
        first: Index,
        /// The last one.
        last: Index,
    },
    /// The directory contains an unfinished restore.
    #[error(
        "{path}: a restore into this directory has not finished: run `{program} restore` again, with the same \
         directory",
        program = program_name(),
        path = path.display()
    )]
    UnfinishedRestore {
        /// The directory.
        path: PathBuf,
    },
    /// The state cannot be rebuilt from the snapshot and the log.
    #[error(transparent)]
    Replay(#[from] FatalError),
    /// A directory or a snapshot cannot be read or written, or a running node uses the directory.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl BackupError {
    /// The byte at which a file is damaged or cut off, if that is the error.
    pub fn offset(&self) -> Option<u64> {
        match self {
            Self::Damaged { offset, .. }
            | Self::CutOff { offset, .. }
            | Self::Storage(StorageError::Damaged { offset, .. }) => Some(*offset),
            _ => None,
        }
    }
}
