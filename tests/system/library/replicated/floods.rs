//! A flood of commands stays out of the log until the applier has room for it. Time is virtual.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use traitwire::RpcClient;
use traitwire_raft::RaftHandle;
use traitwire_raft::replicated::Machine;
use traitwire_raft::rsm::{RsmConfig, RsmHandle};
use traitwire_raft_core::RpcTransport;
use traitwire_raft_core::core::RaftConfig;
use traitwire_raft_core::services::raft::Membership;
use traitwire_raft_core::storage::Memory;

const FLOOD: usize = 2_000;

#[traitwire::service(prefix = "flood", replicated)]
trait Flood {
    fn pour(&mut self);

    /// How many commands have poured before this one.
    fn measure(&mut self) -> usize;
}

#[derive(Default, Serialize, Deserialize)]
struct Level(usize);

impl Flood for Level {
    fn pour(&mut self) {
        self.0 += 1;
    }

    fn measure(&mut self) -> usize {
        self.0
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_does_not_wait_for_the_whole_flood_of_another_method() {
    let config = RaftConfig::new(1, Membership::from_voters([1]), 1);
    let transport = Arc::new(RpcTransport::new("flood", 1, &BTreeMap::new()));
    let (raft, applied) = RaftHandle::start("flood", config, Memory::default().open(), transport).unwrap();
    let rsm = RsmHandle::start(raft, applied, Machine::new(Level::default()), RsmConfig::default());
    let services = FloodReplica::<Level>::with_clients(rsm, []).unguarded_services();
    let flood = FloodStub::new(RpcClient::in_process(services));
    // The first commands of a method wait for another reason: their size is unknown.
    flood.pour().await.unwrap();
    flood.measure().await.unwrap();

    let pour = |_| {
        let flood = flood.clone();
        tokio::spawn(async move { flood.pour().await })
    };
    let pouring: Vec<_> = (0..FLOOD).map(pour).collect();
    let last = flood.clone();
    let level = tokio::spawn(async move { last.measure().await }).await.unwrap().unwrap();
    assert!(level < FLOOD / 4, "it has waited for {level} commands");
    assert!(join_all(pouring).await.into_iter().all(|poured| poured.unwrap().is_ok()));
    assert_eq!(flood.measure().await, Ok(1 + FLOOD));
}
