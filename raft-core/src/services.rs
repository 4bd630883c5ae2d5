//! The contract between the nodes of a cluster: an annotated trait and its messages. Nothing here depends on how a node
//! works.

pub mod raft;
