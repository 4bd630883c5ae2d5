//! Consensus between real processes. From each node to each other one there is a simulated network that loses and
//! delays messages, and that can be cut. A crash is a SIGKILL.
//!
//! During every test, `witness` observes all nodes and compares what they have applied.
#![allow(clippy::unwrap_used)]

mod common;
mod raft;
