//! What the releases have stored keeps opening, and a cluster of the last release is upgraded node by node.
//!
//! `README.md` in this directory says what is frozen, and how to freeze a release.
#![allow(clippy::unwrap_used)]

#[path = "../common/mod.rs"]
mod common;

mod archives;
mod contracts;
mod data;
mod exports;
#[path = "../common/jobs.rs"]
mod jobs;
mod recorded;
mod rolling;
mod services;
mod settings;
mod stored;

use std::path::{Path, PathBuf};
use std::process::Output;

use serde_json::Value;
use tokio::process::Command;
use traitwire::RpcClient;
use traitwire_raft::services::rsm::{Rsm as _, RsmStub, VersionInfo};

use crate::common::machines::Machines;
use crate::common::process::{new_command, traitwire};
use crate::common::wait::{PATIENCE, promised, until, within};

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases/fixtures")
}

/// The directories of all frozen releases.
fn releases() -> Vec<PathBuf> {
    let mut releases: Vec<_> = std::fs::read_dir(fixtures()).unwrap().map(|entry| entry.unwrap().path()).collect();
    releases.sort();
    assert!(releases.len() >= 7, "releases are missing: {releases:?}");
    releases
}

fn releases_with(file: &str) -> Vec<PathBuf> {
    let found: Vec<_> = releases().into_iter().filter(|release| release.join(file).exists()).collect();
    assert!(!found.is_empty(), "no release has the file {file}");
    found
}

/// The program under test, without the options of the caller's environment.
fn program() -> Command {
    let mut command = new_command(traitwire());
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"TRAITWIRE_")) {
        command.env_remove(name);
    }
    command.kill_on_drop(true);
    command
}

async fn output(command: &mut Command) -> Output {
    within(PATIENCE, format!("{:?} to end", command.as_std()), command.output()).await.unwrap()
}

async fn unpack(release: &Path, name: &str, folder: &Path) {
    succeed(new_command("tar").arg("-xzf").arg(release.join(format!("{name}.tar.gz"))).arg("-C").arg(folder)).await;
}

async fn succeed(command: &mut Command) {
    let output = output(command).await;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    promised!(output.status.success(), "{:?} has failed:\n{text}", command.as_std());
}

/// Waits until `is_expected` accepts each version that a node reports.
async fn wait_for_versions(machines: &Machines, id: u64, is_expected: impl Fn(&VersionInfo) -> bool) {
    let rsm = RsmStub::new(RpcClient::new(machines.url(id), 0));
    until(PATIENCE, format!("the versions of node {id} to rise"), async || {
        rsm.versions().await.ok().filter(|reply| reply.versions.iter().all(&is_expected))
    })
    .await;
}

/// Runs a command that must succeed, and returns the lines of JSON that it prints.
async fn lines(command: &mut Command) -> Vec<Value> {
    let output = output(command).await;
    promised!(output.status.success(), "{:?}: {}", command.as_std(), String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}
