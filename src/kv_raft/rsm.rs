//! Replicated state machines: the module [`traitwire_raft::rsm`].

pub use traitwire_raft::rsm::*;

#[allow(deprecated)]
pub use crate::deprecated::{Rsm, RsmOptions};
