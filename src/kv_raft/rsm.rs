//! Replicated state machines: the module [`traitwire_raft::rsm`], in `raft/src/rsm.rs`.
//!
//! The store's own state machine is in `src/state.rs`, and `src/kv_raft/server.rs` opens a node of it.

pub use traitwire_raft::rsm::{NodeConfig, OpenError, RsmHandle};
