//! The contracts between the nodes of a cluster and with its clients: annotated traits, their messages and their
//! limits. Nothing here depends on how a node works.

pub mod backup;
pub(crate) mod replicated;
pub mod state;

#[doc(inline)]
pub use traitwire_raft_client::services::{member, rsm};
#[doc(inline)]
pub use traitwire_raft_core::services::raft;
