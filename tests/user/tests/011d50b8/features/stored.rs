//! FROZEN: never edit. The data directory that the release wrote for the service `Registry`.
//!
//! The release ran `write` with its clock set to the year 2001.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use traitwire::{CallOptions, RpcClient};
use traitwire_raft::rsm::{NodeConfig, RsmConfig};

use super::STORED;
use super::registry::*;

const PATIENCE: Duration = Duration::from_secs(60);

/// The size of the log at which a node takes a checkpoint. Only a padded command reaches it.
const CHECKPOINT_BYTES: usize = 100_000;

/// The documents with their sizes in the older file and in the newer one. A chunk has 262,144 bytes.
const DOCUMENTS: [(&str, usize, usize); 3] =
    [("grown", 100, 600_000), ("shortened", 600_000, 300_000), ("shrunk", 300_000, 100)];

#[tokio::test]
async fn a_directory_keeps_its_keys_and_large_rows() {
    let data = unpack();
    let replica = open(data.path()).await;
    check(&replica, |_, newer| newer);
    // Today's code replaces the chunks of the release.
    for (name, older, _) in DOCUMENTS {
        connect(&replica).file(name.to_owned(), older).await.unwrap();
    }
    take_checkpoint(&replica).await;
    replica.stop().await;
    drop(replica);

    let replica = open(data.path()).await;
    check(&replica, |older, _| older);
    replica.stop().await;
}

#[tokio::test]
async fn a_field_is_dropped_only_if_that_is_declared() {
    let data = unpack();
    let Err(refusal) = RegistryReplica::open(&config(data.path()), LaterCabinet::default()) else {
        panic!("the note is dropped in silence");
    };
    assert!(refusal.to_string().contains("registry.note"), "{refusal}");

    let declared = config(data.path()).drop_field("registry.note");
    let replica = RegistryReplica::open(&declared, LaterCabinet::default()).unwrap();
    let node = replica.node();
    until(|| node.status().leader == Some(1) && node.rsm().applied_index() >= node.status().last_log_index).await;
    node.rsm().peek(|machine| machine.state().tables.check());
    replica.stop().await;
}

fn unpack() -> TempDir {
    let data = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(format!("{STORED}/registry.tar.gz")).arg("-C").arg(data.path());
    assert!(tar.status().unwrap().success());
    data
}

/// `size` chooses one of the two sizes of a document.
fn check(replica: &RegistryReplica<Cabinet>, size: fn(usize, usize) -> usize) {
    replica.node().rsm().peek(|machine| {
        let cabinet = machine.state();
        cabinet.tables.check();
        assert_eq!(cabinet.note, "filled");
        let expected = DOCUMENTS.map(|(name, older, newer)| (name.to_owned(), document(size(older, newer))));
        // `assert_eq!` would print megabytes.
        assert!(cabinet.documents.iter().eq(expected.clone()), "a scan finds other documents");
        for (name, text) in expected {
            assert!(cabinet.documents.get(&name) == Some(text), "the document `{name}` differs");
        }
    });
}

/// Writes the data directory.
#[allow(dead_code, reason = "only the release has run it")]
pub async fn write(data: &Path) {
    let replica = open(data).await;
    let registry = connect(&replica);
    registry.fill().await.unwrap();
    for (name, older, _) in DOCUMENTS {
        registry.file(name.to_owned(), older).await.unwrap();
    }
    take_checkpoint(&replica).await;
    until(|| file_bytes(&replica) > 0).await;

    let older_bytes = file_bytes(&replica);
    for (name, _, newer) in DOCUMENTS {
        registry.file(name.to_owned(), newer).await.unwrap();
    }
    take_checkpoint(&replica).await;
    until(|| file_bytes(&replica) > older_bytes).await;
    replica.stop().await;
}

fn file_bytes(replica: &RegistryReplica<Cabinet>) -> u64 {
    replica.node().rsm().space().tables.map_or(0, |tables| tables.file_bytes)
}

fn config(data: &Path) -> NodeConfig {
    NodeConfig::new("registry", 1, data).rsm(RsmConfig { snapshot_log_bytes: CHECKPOINT_BYTES, snapshot_ratio: 0 })
}

/// Opens a node, and waits until it leads with its newest versions.
async fn open(data: &Path) -> RegistryReplica<Cabinet> {
    let replica = RegistryReplica::open(&config(data), Cabinet::default()).unwrap();
    let node = replica.node();
    until(|| node.status().leader == Some(1) && node.rsm().applied_index() >= node.status().last_log_index).await;
    until(|| node.rsm().versions().versions.iter().all(|service| service.version == service.newest)).await;
    replica
}

async fn take_checkpoint(replica: &RegistryReplica<Cabinet>) {
    let before = replica.node().rsm().applied_index();
    connect(replica).pad(" ".repeat(CHECKPOINT_BYTES)).await.unwrap();
    until(|| replica.node().status().snapshot_index > before).await;
}

fn connect(replica: &RegistryReplica<Cabinet>) -> RegistryStub {
    RegistryStub::new(RpcClient::in_process(replica.services())).with(CallOptions::new().timeout(PATIENCE))
}

async fn until(is_done: impl Fn() -> bool) {
    let done = async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, done).await.unwrap();
}
