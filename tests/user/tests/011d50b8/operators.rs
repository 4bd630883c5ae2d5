//! FROZEN: never edit. A program that reads the state of a node, and frees its idempotency keys.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use traitwire::RpcClient;
use traitwire_raft::services::backup::{Backup as _, BackupStub};
use traitwire_raft::services::rsm::{DropKeysArgs, Rsm as _, RsmStub};
use traitwire_raft::services::state::{StateFieldKind, StateReader as _, StateReaderStub};

use super::contract::for_nodes::TillStub;
use super::{patient, start};

/// The structs of the arguments can grow, so they have no literals.
fn arguments<T: DeserializeOwned>(json: Value) -> T {
    serde_json::from_value(json).unwrap()
}

#[tokio::test]
async fn the_state_is_read_without_its_types() {
    let node = start().await;
    let till = TillStub::cluster([&node.url]).with(patient());
    till.sell("tea".to_owned(), 300).await.unwrap();
    till.with(patient().idempotency_key("sale-2")).sell("jam".to_owned(), 450).await.unwrap();
    let reader = StateReaderStub::new(RpcClient::new(node.url.clone(), 0).with(patient()));

    let tables = reader.tables().await.unwrap();
    let map = tables.fields.iter().find(|field| field.name == "till.cents").unwrap();
    assert!(matches!(map.kind, StateFieldKind::Map));
    assert_eq!(map.rows, Some(2));
    assert_eq!(tables.idempotency_keys, 1);

    let tea = reader.get(arguments(json!({ "table": "cents", "key": "tea" }))).await.unwrap();
    assert_eq!(tea.row.unwrap().value.get(), "300");
    let page = reader.rows(arguments(json!({ "table": "till.cents", "limit": 1 }))).await.unwrap();
    assert_eq!(page.rows[0].key.get(), r#""jam""#);
    assert!(page.next.is_some());

    let timers = reader.timers(arguments(json!({ "key": "tea" }))).await.unwrap().timers;
    assert_eq!(timers[0].method, "till.reorder");
    let events = reader.events(arguments(json!({ "limit": 1 }))).await.unwrap().commands;
    assert_eq!(events[0].events.get(), "[450]");
    let uses = reader.key(arguments(json!({ "key": "sale-2" }))).await.unwrap().uses;
    assert_eq!(uses[0].reply.get(), "450");
    node.replica.stop().await;
}

#[tokio::test]
async fn a_command_runs_again_once_its_key_is_dropped() {
    let node = start().await;
    let till = TillStub::cluster([&node.url]).with(patient().idempotency_key("sale"));
    assert_eq!(till.sell("tea".to_owned(), 1).await, Ok(1));
    assert!(node.replica.node().rsm().raft().is_leader());

    let client = RpcClient::new(node.url.clone(), 0).with(patient());
    let rsm = RsmStub::new(client.clone());
    let holders = rsm.key_holders().await.unwrap().holders;
    assert_eq!(holders.len(), 1);
    assert_eq!(holders[0].caller, None);
    assert_eq!(rsm.drop_keys(DropKeysArgs::of(None)).await.unwrap().keys, 1);
    assert_eq!(till.sell("tea".to_owned(), 1).await, Ok(2));
    BackupStub::new(client).confirm().await.unwrap();
    node.replica.stop().await;
}
