//! The replicated key-value store. Nodes are processes with simulated networks between them and in front of them, a
//! crash is a SIGKILL, and each history must be linearizable.
#![allow(clippy::unwrap_used)]

mod common;
mod kvraft;
