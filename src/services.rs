//! The contract: annotated traits and their messages, nothing else. Those of consensus are in `traitwire-raft`.

pub mod kv;
pub mod watch;
