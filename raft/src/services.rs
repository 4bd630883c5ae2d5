//! The contracts between the nodes of a cluster and with its clients: annotated traits, their messages and their
//! limits. Nothing here depends on how a node works.

#[doc(hidden)]
pub mod backup;
pub(crate) mod replicated;
#[doc(hidden)]
pub mod state;

#[doc(inline)]
pub use traitwire_raft_client::services::{member, rsm};

/// The ids and positions that the other contracts name. The messages between nodes are in [`traitwire_raft_core`].
pub mod raft {
    pub(crate) use traitwire_raft_core::services::raft::*;
    #[doc(inline)]
    pub use traitwire_raft_core::services::raft::{ClusterId, Goal, Incarnation, Index, Member, NodeId, Term};
}
