//! FROZEN: never edit. Idempotency keys, in a local server and in a node with several threads.

use std::time::Duration;

use traitwire::{CallOptions, Code, Executed, IDEMPOTENCY_KEY, IDEMPOTENCY_LIFETIME, IDEMPOTENT_REPLAYED, RpcClient};
use traitwire_raft::rsm::NodeConfig;
use traitwire_raft::services::rsm::{OverviewArgs, Rsm as _, RsmStub, TimerCount};

use super::auction::*;
use super::{PATIENCE, listen};

fn key(text: &str) -> CallOptions {
    CallOptions::new().timeout(PATIENCE).idempotency_key(text)
}

#[test]
fn the_headers_have_constants() {
    assert_eq!(IDEMPOTENCY_KEY.as_str(), "idempotency-key");
    assert_eq!(IDEMPOTENCY_LIFETIME.as_str(), "idempotency-lifetime");
    assert_eq!(IDEMPOTENT_REPLAYED.as_str(), "idempotent-replayed");
}

#[tokio::test]
async fn a_command_runs_once_while_its_key_lives() {
    assert_eq!(AUCTION_SERVICE.extensions().keep_keys(), Duration::from_secs(7_200));
    let server = AuctionServer::local(House::default());
    let auction = AuctionStub::new(server.client());
    let long = auction.with(key("long"));
    let short = auction.with(key("short").idempotency_lifetime(Duration::from_secs(600)));
    for _ in 0..2 {
        assert_eq!(long.bid(1).await, Ok(1));
        assert_eq!(short.bid(10).await, Ok(11));
    }
    let misused = long.bid(2).await.unwrap_err();
    assert_eq!(misused.code(), Code::InvalidArgument);
    assert_eq!(misused.executed(), Executed::No);

    server.advance(Duration::from_secs(3_600));
    assert_eq!(long.bid(1).await, Ok(1));
    assert_eq!(short.bid(10).await, Ok(21));
    server.advance(Duration::from_secs(7_200));
    assert_eq!(long.bid(1).await, Ok(22));
}

#[tokio::test]
async fn a_node_with_threads_replays_a_reply_and_counts_its_timers() {
    let data = tempfile::tempdir().unwrap();
    let replica = AuctionReplica::open(&NodeConfig::new("auction", 1, data.path()), House::default()).unwrap();
    let (listener, address) = listen().await;
    tokio::spawn(replica.node().serve(replica.server().threads(2), listener, std::future::pending()));
    let url = format!("http://{address}");
    let auction = AuctionStub::cluster([&url]).with(CallOptions::new().timeout(PATIENCE));
    auction.offer(1, 86_400).await.unwrap();
    for _ in 0..2 {
        assert_eq!(AuctionStub::connect(&url).with(key("order-17")).bid(3).await, Ok(3));
    }
    assert_eq!(auction.price().await, Ok(3));

    let overview = RsmStub::new(RpcClient::new(url, 0)).overview(OverviewArgs::default()).await.unwrap();
    assert_eq!(overview.status.leader, Some(1));
    assert!(overview.unreachable.is_empty() && overview.snapshot.is_none());
    assert!(overview.space.unwrap().tables.is_none());
    let timers = overview.versions.unwrap().timers;
    let [TimerCount { method, pending: 1, failed: 0, .. }] = &timers[..] else { panic!("{timers:?}") };
    assert_eq!(method, "auction.close");
    replica.stop().await;
}
