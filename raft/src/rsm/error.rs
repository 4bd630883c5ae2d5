//! Why a node with a state machine cannot start.

use std::path::PathBuf;
use std::{fmt, io};

use super::config::ConfigError;
use crate::services::raft::NodeId;
use crate::storage::StorageError;

/// Why a node cannot start.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The settings are wrong. Nothing was changed.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data cannot be used: it is locked, damaged, unreadable, belongs to another node, or this binary
    /// would give other replies to its commands or lacks their version.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The log is from an earlier version and does not contain the members of the cluster. Neither do the settings.
    #[error(
        "{path}: the log is of an earlier version and belongs to a cluster with node {other}: list all nodes with \
         --peers, for example {id}=http://HOST:PORT,{other}=http://HOST:PORT",
        path = path.display()
    )]
    NeedsPeers {
        /// The data directory.
        path: PathBuf,
        /// This node.
        id: NodeId,
        /// Another node of the cluster.
        other: NodeId,
    },
    /// The state machine has tasks, and the node has no worker for them. Nothing was changed.
    #[error("{0}")]
    NoWorker(String),
    /// The system refuses something that the node needs.
    #[error("{path}: {error}", path = path.display())]
    Io {
        /// The data directory.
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
