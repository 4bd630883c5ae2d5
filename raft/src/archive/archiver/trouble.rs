//! What keeps an archiver from its work. It logs most of this, and tries again.

use traitwire::{Code, RpcError};

use crate::archive::error::ArchiveError;
use crate::services::raft::Index;

#[derive(Debug, thiserror::Error)]
pub enum Trouble {
    #[error("{url}: {error}")]
    Node { url: String, error: RpcError },
    #[error("no node is known")]
    NoNode,
    #[error("no node that answers has the entry after revision {0}")]
    Gap(Index),
    #[error("the cluster has gone back: the files have other entries after revision {0} than a node has sent")]
    Contradicted(Index),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("the log of the cluster has broken off while the backup was taken")]
    UnchainedBackup,
    #[error("the archive may lack the last calls, or cannot restore them: {0}")]
    Unproven(Lack),
}

/// What was missing when an archiver had to stop.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub enum Lack {
    #[error("no quorum has said where the log ends, or no node has sent it")]
    LastEntries,
    #[error("no intact backup and log lead to them")]
    Files,
    #[error("another cluster, or another history of this one, has taken its place since the signal")]
    OtherHistory,
    #[error("two copies of the cluster answer, with different logs")]
    TwoCopies,
    #[error("two clusters serve at its URLs, and it may have followed the wrong one")]
    TwoClusters,
    #[error("a second signal has ended the wait")]
    Time,
}

impl Trouble {
    pub(super) fn at(url: &str) -> impl Fn(RpcError) -> Self {
        |error| Self::Node { url: url.to_owned(), error }
    }

    /// Whether trying again does not help until somebody changes something.
    pub(super) fn is_refusal(&self) -> bool {
        match self {
            Self::Node { error, .. } => {
                matches!(error.code(), Code::Unauthenticated | Code::PermissionDenied | Code::Unimplemented)
            }
            _ => matches!(self, Self::NoNode),
        }
    }
}
