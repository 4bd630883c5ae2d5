//! FROZEN: never edit. Programs written against ff563c3d that need the features `tables` and `testing`.
//!
//! The release ran each `write` with its clock set to the year 2001.
#![allow(deprecated, unreachable_pub, clippy::all)]

pub mod bank;
mod checks;
pub mod depot;
pub mod shop;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use traitwire::CallOptions;
use traitwire_raft::rsm::{NodeConfig, RsmConfig};

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/user/tests/ff563c3d/features/stored");

const PATIENCE: Duration = Duration::from_secs(60);

fn unpack(name: &str) -> TempDir {
    let data = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(format!("{STORED}/{name}.tar.gz")).arg("-C").arg(data.path());
    assert!(tar.status().unwrap().success());
    data
}

/// The settings of a node that takes no snapshot because of the size of its log.
fn config(cluster: &str, data: &Path) -> NodeConfig {
    NodeConfig::new(cluster, 1, data).rsm(RsmConfig { snapshot_log_bytes: 0, snapshot_ratio: 0 })
}

fn patient() -> CallOptions {
    CallOptions::new().timeout(PATIENCE)
}

async fn until(is_done: impl Fn() -> bool) {
    let done = async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, done).await.unwrap();
}
