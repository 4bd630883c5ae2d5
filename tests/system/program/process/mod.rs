//! The processes that `traitwire` starts: what ends them, what they leave behind, what they log, and what their health
//! checks report.
mod health;
mod orphans;
mod relatives;
mod supervision;
mod usage;

use std::ffi::OsStr;

use tokio::process::Command;

use crate::common::process::{Process, new_command};

/// Starts `traitwire` with these arguments.
fn traitwire<A: AsRef<OsStr>>(arguments: impl IntoIterator<Item = A>) -> Process {
    start(new_command(env!("CARGO_BIN_EXE_traitwire")).args(arguments))
}

/// Starts a command that logs what it does by default.
fn start(command: &mut Command) -> Process {
    Process::start(command.env_remove("RUST_LOG")).unwrap()
}
