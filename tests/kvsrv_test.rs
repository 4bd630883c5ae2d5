//! The key-value service on one server, and the lock that uses it. Each server is a process, each client is behind a
//! simulated network, and each history must be linearizable.
#![allow(clippy::unwrap_used)]

mod common;
mod kvsrv;
