//! The Raft crate as a library: its storage, state machines and replicated services.

pub(crate) mod replicated;
mod rsm;
mod storage;
