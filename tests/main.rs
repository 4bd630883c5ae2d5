//! Tests on real processes and sockets, in one program: most of what they need is compiled and linked once.
//!
//! `cargo test --test system raft::churn` runs those whose names begin like that.
#![allow(clippy::unwrap_used)]

#[path = "common/async_kv.rs"]
mod async_kv;
mod common;

mod backup;
mod bytes;
mod call;
mod cli;
mod client;
mod client_members;
mod compat;
mod debug_wal;
mod engines;
mod foreign;
mod fuzz;
mod guide;
mod identity;
mod kv_service;
mod kvraft;
mod kvsrv;
mod leases;
mod links;
mod member;
mod operating;
mod page;
mod process;
mod proxy;
mod raft;
mod raw_http;
mod readme;
mod replicated;
mod restore_page;
mod rsm;
mod schema;
mod secure;
mod soak_test;
mod storage;
mod synced;
mod unauthenticated;
mod watch;
