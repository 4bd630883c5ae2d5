//! A release with a new version: its upgrade method panics, or it has a new command and a new variant.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{Code, Executed};
use traitwire_raft::rsm::NodeConfig;
use traitwire_raft::services::rsm::{Rsm as _, RsmStub};
use traitwire_raft::table::Table;
use traitwire_testkit::wait::{PATIENCE, soon, until};

use super::super::versions::reaches;
use super::{Cluster, open, refusal};

mod first {
    use super::*;

    #[traitwire::service(prefix = "stock", replicated)]
    pub(super) trait Stock {
        fn deliver(&mut self, to: Vec<Site>, pieces: u64) -> u64;
    }

    #[derive(Serialize, Deserialize, JsonSchema)]
    pub(super) enum Site {
        North,
    }

    #[derive(Default, Serialize, Deserialize)]
    pub(super) struct Shelves {
        pieces: BTreeMap<u8, u64>,
    }

    impl Stock for Shelves {
        fn deliver(&mut self, _: Vec<Site>, pieces: u64) -> u64 {
            let held = self.pieces.entry(0).or_default();
            *held += pieces;
            *held
        }
    }
}

/// A variant is added, with neither a version nor a mark.
mod unmarked {
    use super::*;

    #[traitwire::service(prefix = "stock", replicated)]
    pub(super) trait Stock {
        fn deliver(&mut self, to: Vec<Place>, pieces: u64) -> u64;
    }

    #[derive(Serialize, Deserialize, JsonSchema)]
    pub(super) enum Place {
        North,
        South,
    }

    impl Stock for first::Shelves {
        fn deliver(&mut self, _: Vec<Place>, pieces: u64) -> u64 {
            first::Stock::deliver(self, Vec::new(), pieces)
        }
    }
}

/// Version 2 has ten times as many pieces, in a table.
#[traitwire::service(prefix = "stock", replicated, version = 2)]
trait Stock {
    fn deliver(&mut self, to: Vec<Site>, pieces: u64) -> u64;
    fn clear(&mut self);
    #[rpc(upgrade)]
    fn upgrade(&mut self, to: u32);
}

#[derive(Serialize, Deserialize, JsonSchema)]
enum Site {
    North,
    #[schemars(extend("x-since" = 2))]
    South,
}

#[derive(Default, Serialize, Deserialize)]
struct Shelves<const PANICS: bool> {
    pieces: Table<u8, u64>,
}

impl<const PANICS: bool> Stock for Shelves<PANICS> {
    fn deliver(&mut self, _: Vec<Site>, pieces: u64) -> u64 {
        let mut held = self.pieces.entry(0).or_default();
        *held += pieces;
        *held
    }

    fn clear(&mut self) {
        self.pieces.clear();
    }

    fn upgrade(&mut self, _: u32) {
        *self.pieces.entry(0).or_default() *= 10;
        assert!(!PANICS, "an odd row");
    }
}

type First = first::StockCalls<first::Shelves>;
type Unmarked = unmarked::StockCalls<first::Shelves>;
type Panicking = StockCalls<Shelves<true>>;
type Corrected = StockCalls<Shelves<false>>;

const FAILED: &str = "the upgrade method of `stock` has panicked for version 2";

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_serves_after_a_panic_in_an_upgrade_and_takes_both_other_releases() {
    let mut cluster = Cluster::start::<First>(|config| config).await;
    let stock = StockStub::cluster(cluster.nodes.urls.clone());
    let deliver = async || soon(stock.deliver(vec![Site::North], 1)).await.unwrap();
    assert_eq!(deliver().await, 1);
    cluster.roll::<Panicking>().await;
    for place in 0..3 {
        cluster.problem(place, FAILED).await;
    }
    assert_eq!(deliver().await, 2, "the upgrade has no effect");
    assert_eq!(soon(stock.clear()).await.unwrap_err().code(), Code::FailedPrecondition);

    cluster.roll::<First>().await;
    assert_eq!(deliver().await, 3);
    assert!((0..3).all(|place| cluster.status(place).problem.is_none()));
    // The release that has failed is not tried again, not even while a corrected one replaces it.
    cluster.roll::<Panicking>().await;
    cluster.problem(0, FAILED).await;
    cluster.roll::<Corrected>().await;
    until(PATIENCE, "the upgrade", async || stock.deliver(vec![Site::South], 0).await.ok()).await;
    assert_eq!(deliver().await, 31);
    cluster.agrees().await;
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_lone_node_tries_a_failed_upgrade_once_for_each_request() {
    let directory = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("stock", 1, directory.path());
    let (node, client) = open::<First>(&config);
    soon(StockStub::new(client).deliver(vec![Site::North], 1)).await.unwrap();
    node.stop().await;

    let (node, client) = open::<Panicking>(&config);
    let raises = async || {
        let mut count = 0;
        for index in 1..=node.node().status().applied_index {
            let entry = node.node().rsm().raft().get_committed(index).await;
            count += usize::from(entry.is_some_and(|entry| entry.json().contains(r#"{"raise":"#)));
        }
        count
    };
    for attempts in 1..=2 {
        let has_failed = async || node.node().status().problem.filter(|problem| problem.contains(FAILED));
        until(PATIENCE, "the failure", has_failed).await;
        soon(StockStub::new(client.clone()).deliver(vec![Site::North], 0)).await.unwrap();
        // A leader would have tried again long before it ends a check.
        let applied = node.node().status().applied_index;
        until(PATIENCE, "a check", async || node.node().status().state_check.filter(|check| check.index > applied))
            .await;
        assert_eq!(raises().await, attempts);
        soon(RsmStub::new(client.clone()).retry_timers()).await.unwrap();
    }
    until(PATIENCE, "the third failure", async || node.node().status().problem.filter(|text| text.contains(FAILED)))
        .await;
    node.stop().await;

    let (node, _) = open::<Corrected>(&config);
    reaches(&node, "rsm 7, table:stock.pieces 2, stock 2").await;
    node.stop().await;
    assert!(refusal::<First>(&config).contains("the data has"));
}

#[tokio::test]
async fn a_new_variant_waits_for_its_version_and_a_new_command_for_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("stock", 1, directory.path());
    for _ in 0..2 {
        let (node, client) = open::<First>(&config);
        soon(StockStub::new(client).deliver(vec![Site::North], 1)).await.unwrap();
        node.stop().await;

        let (node, client) = open::<Corrected>(&config.clone().hold_version());
        let error = soon(StockStub::new(client).deliver(vec![Site::North, Site::South], 1)).await.unwrap_err();
        assert_eq!((error.code(), error.executed()), (Code::FailedPrecondition, Executed::No));
        assert!(error.message().contains("`to[1]` of `stock.deliver` has a variant that needs version 2"), "{error}");
        node.stop().await;
    }
    let (node, client) = open::<Corrected>(&config);
    let stock = StockStub::new(client);
    assert_eq!(soon(stock.clear()).await, Ok(()), "the first call of a new command waits until it is known");
    assert_eq!(soon(stock.deliver(vec![Site::South], 1)).await, Ok(1));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_variant_without_a_mark_waits_until_no_node_may_need_the_previous_release() {
    let mut cluster = Cluster::start::<First>(NodeConfig::hold_version).await;
    let stock = StockStub::cluster(cluster.nodes.urls.clone());
    assert_eq!(soon(stock.deliver(vec![Site::North], 1)).await, Ok(1));
    cluster.roll::<Unmarked>().await;
    let error = soon(stock.deliver(vec![Site::North, Site::South], 1)).await.unwrap_err();
    assert_eq!((error.code(), error.executed()), (Code::FailedPrecondition, Executed::No));
    assert!(error.message().contains("not every voter knows the variant `stock.deliver to:South`"), "{error}");
    assert_eq!(soon(stock.deliver(vec![Site::North], 1)).await, Ok(2));

    cluster.roll::<First>().await;
    cluster.configure = |config| config;
    cluster.roll::<Unmarked>().await;
    assert_eq!(until(PATIENCE, "the variant", async || stock.deliver(vec![Site::South], 1).await.ok()).await, 3);
    cluster.stop_all().await;
}
