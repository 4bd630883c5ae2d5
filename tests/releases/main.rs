//! What releases have promised: programs written against them keep working, and what they stored keeps opening.
//!
//! `README.md` in this folder says what is frozen, and how to freeze a release.
#![allow(clippy::unwrap_used)]

#[path = "../common/mod.rs"]
mod common;

mod data;
mod rolling;
mod surface;

use std::path::{Path, PathBuf};
use std::process::Output;

use tokio::process::Command;

use crate::common::process::traitwire;
use crate::common::wait::{PATIENCE, promised, within};

/// The folders of all frozen releases.
fn releases() -> Vec<PathBuf> {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases/fixtures");
    let mut releases: Vec<_> = std::fs::read_dir(fixtures).unwrap().map(|entry| entry.unwrap().path()).collect();
    releases.sort();
    assert!(releases.len() >= 2, "releases are missing: {releases:?}");
    releases
}

/// The program under test, without the options of the caller's environment.
fn program() -> Command {
    let mut command = Command::new(traitwire());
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
    succeed(Command::new("tar").arg("-xzf").arg(release.join(format!("{name}.tar.gz"))).arg("-C").arg(folder)).await;
}

async fn succeed(command: &mut Command) {
    let output = output(command).await;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    promised!(output.status.success(), "{:?} has failed:\n{text}", command.as_std());
}
