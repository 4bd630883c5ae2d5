//! Why the state cannot go on to the next entry.

use std::fmt;

use traitwire::log::Excerpt;

use crate::FatalError;
use crate::rsm::checks::tracker::Mismatch;
use crate::services::raft::Index;
use crate::storage::StorageError;

#[derive(Debug)]
pub(in crate::rsm) enum Halt {
    /// This binary does not understand an entry.
    Unknown { index: Index, reason: String },
    /// This binary lacks the rules of the version that an entry needs.
    Version { index: Index, reason: String },
    /// A command has panicked. The text is shortened.
    Panicked { index: Index, command: String },
    /// An upgrade method has panicked, or this binary lacks its version. A later entry may abort it.
    Upgrade { index: Index, reason: String },
    /// A quorum has other replies.
    Differs(Mismatch),
    /// A row cannot be read from the disk.
    Unreadable(Box<StorageError>),
    /// The timers and tasks of a replay leave no memory for an entry.
    OutOfMemory { index: Index },
}

impl Halt {
    pub(in crate::rsm) fn unknown(index: Index, error: &dyn fmt::Display) -> Self {
        Self::Unknown { index, reason: format!("its entry cannot be read: {}", Excerpt(&error.to_string())) }
    }
}

impl From<Mismatch> for Halt {
    fn from(mismatch: Mismatch) -> Self {
        Self::Differs(mismatch)
    }
}

impl From<Halt> for FatalError {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::Unknown { index, reason } | Halt::Version { index, reason } | Halt::Upgrade { index, reason } => {
                Self::Command { index, reason }
            }
            Halt::Unreadable(damage) => Self::Disk(damage.into()),
            Halt::OutOfMemory { index } => Self::OutOfMemory { index },
            Halt::Panicked { index, command } => Self::CommandPanicked { index, command },
            Halt::Differs(Mismatch { check, quorum, calls }) => {
                tracing::error!("this node has other replies than the majority for {calls}");
                Self::Diverged { index: check, agreed: quorum }
            }
        }
    }
}
