//! A tour of the product on real processes, with one short test for each promise. It is a part of `cargo test`.
//!
//! The suites `system`, `check` and `releases` test the same subjects in depth, in the gate.
#![allow(clippy::unwrap_used)]

#[path = "../common/mod.rs"]
mod common;
#[path = "../common/jobs.rs"]
mod jobs;

mod check;
mod cluster;
mod readme;
mod service;
mod store;

use std::process::Stdio;

use crate::common::process::new_command;
use crate::common::wait::soon;

/// Runs `traitwire` with these arguments. It must succeed.
async fn traitwire(arguments: &[&str]) {
    let mut command = new_command(common::process::traitwire());
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let output = soon(command.output()).await.unwrap();
    assert!(output.status.success(), "{arguments:?} has failed: {}", String::from_utf8_lossy(&output.stderr));
}
