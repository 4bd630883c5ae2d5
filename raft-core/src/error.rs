//! The errors that stop a node, and those of single commands, reads and changes of the membership.
//!
//! Commands and membership changes have separate errors, because each reason for a refusal becomes a `ReplyErr` or a
//! `MemberErr`, and most reasons apply to only one of the two.

use std::sync::Arc;
use std::{fmt, io};

use super::COMMAND_BYTES_MAX;
use super::core::{ChangeRefusal, ClientRefusal};
use super::services::raft::{Index, NodeId};
use super::storage::StorageError;
use crate::program_name::program_name;

/// Ends each message about a binary that does not fit its data or its cluster.
pub const SEE_GUIDE: &str = r#"See "Fix a bug in a command" in the guide "Change a replicated service""#;

const GIVE_MORE_MEMORY: &str = "Nothing is lost, but its state does not fit: start this node with more memory, or with \
                                a higher limit of its container or of `ulimit`";

/// Why a node has stopped by itself. The content of its disk is unknown until it is opened again.
///
/// A node without a state machine only stops with `Disk`, `Copied` or `Panicked`.
#[derive(Clone, thiserror::Error)]
pub enum FatalError {
    /// Its disk has failed.
    #[error(transparent)]
    Disk(Arc<StorageError>),
    /// Another process runs with a copy of its data directory.
    #[error(
        "another process runs as this node with a copy of its data directory, at {url}: two nodes must not share a \
         directory. Start this one with an empty directory; if it is to take the place of the other one, stop that one \
         first"
    )]
    Copied {
        /// Where the other process is.
        url: String,
    },
    /// The node has panicked because an invariant was violated.
    #[error("the node has panicked")]
    Panicked,
    /// The state of this node differs from that of a majority.
    #[error(
        "up to index {index} the replies of this node's state machine differ from those of the nodes {agreed:?}, which \
         are a majority: its state cannot be trusted. If it runs a different binary from theirs, start theirs: a \
         command may change its rules only with a new `version` of its service. Otherwise start it again, and with an \
         empty directory if it exits again. {SEE_GUIDE}"
    )]
    Diverged {
        /// The index at which the digests differ.
        index: Index,
        /// The nodes that agree.
        agreed: Vec<NodeId>,
    },
    /// This binary does not understand a command that others have accepted.
    #[error(
        "the command at index {index} cannot be applied: {reason}. Start a version of this binary that understands \
         it: the cluster needs only a quorum of nodes"
    )]
    Command {
        /// The index of the command.
        index: Index,
        /// Why the state machine has refused it.
        reason: String,
    },
    /// A snapshot cannot be restored.
    #[error("snapshot {index} cannot be restored: {error}. {}", advice_for_snapshot(error))]
    Snapshot {
        /// The last index in the snapshot.
        index: Index,
        /// Why it cannot be restored.
        error: Arc<io::Error>,
    },
    /// The entries that were written before this node started leave more than its memory holds.
    #[error("the log cannot be applied from index {index} on. {GIVE_MORE_MEMORY}")]
    OutOfMemory {
        /// The first entry that was not applied.
        index: Index,
    },
    /// A command has panicked here and not on a majority, or before the cluster could abort commands.
    #[error(
        "the command at index {index} has panicked: {command}. Start a version of this binary in which it does not \
         panic. If it has stopped every node, each can also skip it: `{} debug recover DIR --skip-entry {index}`",
        program_name()
    )]
    CommandPanicked {
        /// The index of the command.
        index: Index,
        /// The command, shortened.
        command: String,
    },
    /// The state machine or the code around it has panicked.
    #[error("the state machine has panicked")]
    MachinePanicked,
}

/// What an operator can do about a snapshot that cannot be restored because of this error.
fn advice_for_snapshot(error: &io::Error) -> &'static str {
    if error.kind() == io::ErrorKind::OutOfMemory {
        return GIVE_MORE_MEMORY;
    }
    "If the binary has changed, start the previous one: a new one must still read the old state. Otherwise bring back \
     the file as it was written, or leave this node out"
}

/// Shows the message, because this is what users see if `main` returns the error.
impl fmt::Debug for FatalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Why a command or a read was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RaftError {
    /// The node has refused it. It is in no log.
    #[error("refused: {0}")]
    Refused(ClientRefusal),
    /// The command is longer than [`COMMAND_BYTES_MAX`](super::COMMAND_BYTES_MAX). It is in no log.
    #[error("the command has {bytes} bytes; the limit is {COMMAND_BYTES_MAX}")]
    TooLarge {
        /// The length of the command.
        bytes: usize,
    },
    /// The node has stopped, perhaps before it answered. A command may be in its log.
    #[error("the node has stopped")]
    Stopped,
}

/// Why a change of the membership has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// It was refused: nothing has changed.
    #[error("refused: {0}")]
    Refused(ChangeRefusal),
    /// This node has lost the leadership, or has stopped, before the change was committed: it may or may not take
    /// effect.
    #[error("the leader has changed: the change may or may not take effect")]
    Unknown,
}
