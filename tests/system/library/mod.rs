//! The Raft crate as a library: its storage, state machines and replicated services.

mod replicated;
mod rsm;
mod storage;
