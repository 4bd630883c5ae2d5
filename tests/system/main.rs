//! Tests on real processes and sockets, in one program: most of what they need is compiled and linked once.
//!
//! `cargo deep --test system cluster::backup` runs those whose names contain that.
#![allow(clippy::unwrap_used)]

#[path = "../common/mod.rs"]
mod common;

mod alerts;
mod cluster;
mod harness;
mod input;
mod library;
mod manual;
mod program;
mod store;
