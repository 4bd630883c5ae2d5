//! The contracts between the nodes of a cluster and with its clients: annotated traits, their messages and their
//! limits, nothing else.

pub mod backup;
pub mod member;
pub mod raft;
pub(crate) mod replicated;
pub mod rsm;
