//! Why a node with a state machine cannot start, or cannot continue.

use std::path::PathBuf;
use std::{fmt, io};

use super::config::ConfigError;
use super::state_machine::InvalidInput;
use crate::FatalError;
use crate::services::raft::{Index, NodeId};
use crate::storage::StorageError;

/// Why a node cannot start.
#[derive(thiserror::Error)]
pub enum OpenError {
    /// The settings are wrong. Nothing was changed.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data cannot be used: it is locked, damaged, unreadable, or belongs to another node.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The log is from an earlier version and does not contain the members of the cluster. Neither do the settings.
    #[error(
        "{path}: the log is of an earlier version and belongs to a cluster with node {other}: list all nodes with \
         --peers, for example {id}=http://HOST:PORT,{other}=http://HOST:PORT",
        path = path.display()
    )]
    NeedsPeers {
        /// The data folder.
        path: PathBuf,
        /// This node.
        id: NodeId,
        /// Another node of the cluster.
        other: NodeId,
    },
    /// The system refuses something that the node needs.
    #[error("{path}: {error}", path = path.display())]
    Io {
        /// The data folder.
        path: PathBuf,
        /// The error of the system.
        error: io::Error,
    },
}

/// Shows the message, because this is what users see if `main` returns the error.
impl fmt::Debug for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Why a node had to stop.
#[derive(thiserror::Error)]
pub enum RsmError {
    /// The state of this node differs from that of a majority.
    #[error(
        "up to index {index} the replies of this node's state machine differ from those of the nodes {agreed:?}, which \
         are a majority: its state cannot be trusted. Start it again: if it ends again, its snapshot is wrong, and it \
         must be left out. The cluster needs only a majority of nodes"
    )]
    Diverged {
        /// The index at which the digests differ.
        index: Index,
        /// The nodes that agree.
        agreed: Vec<NodeId>,
    },
    /// This program does not understand a command that others have accepted.
    #[error(
        "the command at index {index} cannot be applied: {error}. Start a version of this program that understands it: \
         the cluster needs only a majority of nodes"
    )]
    Command {
        /// The index of the command.
        index: Index,
        /// Why the state machine has refused it.
        error: InvalidInput,
    },
    /// A snapshot cannot be restored.
    #[error(
        "snapshot {index} cannot be restored: {error}. Bring back its file as it was written, or leave this node out: \
         the cluster needs only a majority of nodes"
    )]
    Snapshot {
        /// The last index in the snapshot.
        index: Index,
        /// Why it cannot be restored.
        error: io::Error,
    },
    /// A command has panicked. Every node runs the same commands, so all of them stop.
    #[error(
        "the command at index {index} has panicked: {command}. It stops every node. Start a version of this \
         program in which it does not panic, or let every node skip it: `traitwire debug recover DIR \
         --skip-entry {index}`"
    )]
    CommandPanicked {
        /// The index of the command.
        index: Index,
        /// The command, shortened.
        command: String,
    },
    /// The state machine or the code around it has panicked.
    #[error("the state machine has panicked")]
    Panicked,
    /// The Raft node has ended.
    #[error(transparent)]
    Raft(FatalError),
}

/// Shows the message, because this is what users see if `main` returns the error.
impl fmt::Debug for RsmError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
