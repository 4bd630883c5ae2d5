//! What releases have promised: programs written against them keep working, and what they stored keeps opening.
//!
//! `README.md` in this directory says what is frozen, and how to freeze a release.
#![allow(clippy::unwrap_used)]

#[path = "../common/mod.rs"]
mod common;

mod archives;
mod data;
mod exports;
#[path = "../common/jobs.rs"]
mod jobs;
// The crate of the other frozen programs lacks the features that these need.
#[path = "../user/tests/011d50b8/features/mod.rs"]
mod programs_of_011d50b8;
#[path = "../user/tests/b6070811/features/mod.rs"]
mod programs_of_b6070811;
#[path = "../user/tests/d3403db9/features/mod.rs"]
mod programs_of_d3403db9;
#[path = "../user/tests/ff563c3d/features/mod.rs"]
mod programs_of_ff563c3d;
mod recorded;
mod rolling;
mod services;
mod settings;
mod surface;

use std::path::{Path, PathBuf};
use std::process::Output;

use tokio::process::Command;

use crate::common::process::{new_command, traitwire};
use crate::common::wait::{PATIENCE, promised, within};

/// The directories of all frozen releases.
fn releases() -> Vec<PathBuf> {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases/fixtures");
    let mut releases: Vec<_> = std::fs::read_dir(fixtures).unwrap().map(|entry| entry.unwrap().path()).collect();
    releases.sort();
    assert!(releases.len() >= 6, "releases are missing: {releases:?}");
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
