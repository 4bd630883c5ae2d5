//! Consensus. The store has no code of its own for it.
//!
//! The algorithm is in `raft-core/src/core.rs`, and `raft-core/src/lib.rs` explains it. Use the crate
//! `traitwire-raft-core` if you need nothing else.

pub use traitwire_raft::{COMMAND_BYTES_MAX, RaftHandle};
