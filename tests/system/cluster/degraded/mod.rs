//! Nodes that are cut off, full, damaged or restored: they say so, do no harm, and get well.

mod damage;
mod memory;
mod numbers;
mod slow;
mod space;
mod status;
mod stopping;
mod time;
mod watches;

use std::process::Output;

use serde_json::Value;

use crate::common::process::{new_command, traitwire};
use crate::common::wait::soon;

/// Runs the program for these endpoints, and returns its exit code and its last line, which is JSON.
async fn run(endpoints: &str, arguments: &[&str]) -> (i32, Value) {
    let mut command = new_command(traitwire());
    command.args(arguments).arg("--json").env("TRAITWIRE_ENDPOINTS", endpoints).kill_on_drop(true);
    let Output { status, stdout, stderr } = soon(command.output()).await.unwrap();
    let stdout = String::from_utf8(stdout).unwrap();
    let stderr = String::from_utf8(stderr).unwrap();
    let last = stdout.lines().last().unwrap_or_else(|| panic!("{arguments:?} has printed nothing: {stderr}"));
    (status.code().unwrap(), serde_json::from_str(last).unwrap())
}

/// The exit code of `status`, and the code of its error.
async fn status(endpoints: &str, more: &[&str]) -> (i32, Option<String>) {
    let (code, last) = run(endpoints, &[&["status", "--timeout", "20"], more].concat()).await;
    (code, last["error"]["code"].as_str().map(str::to_owned))
}
