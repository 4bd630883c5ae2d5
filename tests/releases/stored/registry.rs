//! The data directory that 011d50b8 has written for the service `Registry`.

mod service;

use std::path::Path;

use traitwire::RpcClient;
use traitwire_raft::rsm::{NodeConfig, RsmConfig};

use self::service::*;
use super::{caught_up, patient, stored, unpack, until};

/// The size of the log at which a node takes a checkpoint. Only a padded command reaches it.
const CHECKPOINT_BYTES: usize = 100_000;

/// The documents with their sizes in the older file and in the newer one. A chunk has 262,144 bytes.
const DOCUMENTS: [(&str, usize, usize); 3] =
    [("grown", 100, 600_000), ("shortened", 600_000, 300_000), ("shrunk", 300_000, 100)];

#[tokio::test]
async fn a_directory_keeps_its_keys_and_large_rows() {
    let data = unpack(&stored("011d50b8"), "registry").await;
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
    let data = unpack(&stored("011d50b8"), "registry").await;
    let Err(refusal) = RegistryReplica::open(&config(data.path()), LaterCabinet::default()) else {
        panic!("the note is dropped in silence");
    };
    assert!(refusal.to_string().contains("registry.note"), "{refusal}");

    let declared = config(data.path()).drop_field("registry.note");
    let replica = RegistryReplica::open(&declared, LaterCabinet::default()).unwrap();
    caught_up(&replica).await;
    replica.node().rsm().peek(|machine| machine.state().tables.check());
    replica.stop().await;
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

fn config(data: &Path) -> NodeConfig {
    NodeConfig::new("registry", 1, data).rsm(RsmConfig { snapshot_log_bytes: CHECKPOINT_BYTES, snapshot_ratio: 0 })
}

/// Opens a node, and waits until it leads with its newest versions.
async fn open(data: &Path) -> RegistryReplica<Cabinet> {
    let replica = RegistryReplica::open(&config(data), Cabinet::default()).unwrap();
    caught_up(&replica).await;
    replica
}

async fn take_checkpoint(replica: &RegistryReplica<Cabinet>) {
    let before = replica.node().rsm().applied_index();
    connect(replica).pad(" ".repeat(CHECKPOINT_BYTES)).await.unwrap();
    until("a checkpoint", || replica.node().status().snapshot_index > before).await;
}

fn connect(replica: &RegistryReplica<Cabinet>) -> RegistryStub {
    RegistryStub::new(RpcClient::in_process(replica.services())).with(patient())
}
