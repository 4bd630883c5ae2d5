//! The contracts between a cluster and its clients: annotated traits, their messages and their limits.

pub mod member;
pub mod raft;
pub mod rsm;
