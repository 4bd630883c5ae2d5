//! FROZEN: never edit. A caller that has only its contract, `traitwire` and `traitwire-raft-client`.

use traitwire::stream::StreamExt;
use traitwire_raft_client::client::ClusterTransport;
use traitwire_raft_client::replicated::{CONSISTENCY, ConnectStub, Consistency, Emitted};
use traitwire_raft_client::services::rsm::{Rsm as _, RsmStub};
use traitwire_raft_client::url::{InvalidUrl, ServerUrl};

use super::contract::for_callers::TillStub;
use super::{patient, start};

#[tokio::test]
async fn a_stub_without_a_node_has_commands_queries_and_streams() {
    let node = start().await;
    let till = TillStub::cluster([&node.url]).with(patient());
    let mut events = till.events(None).await.unwrap();
    assert!(events.next().await.unwrap().unwrap().events.is_empty());

    let once = TillStub::connect(&node.url).with(patient().idempotency_key("sale-1"));
    for _ in 0..2 {
        assert_eq!(once.sell("tea".to_owned(), 300).await, Ok(300));
    }
    assert_eq!(till.sell("tea".to_owned(), 50).await, Ok(350));
    for cents in [300, 50] {
        let emitted: Emitted<u64> = events.next().await.unwrap().unwrap();
        assert_eq!(emitted.events, [cents]);
    }
    assert_eq!(till.with(Consistency::Stale.into()).total("tea".to_owned()).await, Ok(350));
    let mut totals = till.total_live("tea".to_owned()).await.unwrap();
    assert_eq!(totals.next().await, Some(Ok(350)));
    node.replica.stop().await;
}

#[tokio::test]
async fn a_transport_is_built_by_hand() {
    let node = start().await;
    let transport = ClusterTransport::new([&node.url]);
    assert_eq!(transport.urls(), [node.url.clone()]);
    let till = TillStub::new(transport.into_client()).with(patient());
    assert_eq!(till.sell("tea".to_owned(), 1).await, Ok(1));

    let rsm = RsmStub::new(traitwire::RpcClient::new(node.url.clone(), 0).with(patient()));
    assert_eq!(rsm.status().await.unwrap().leader, Some(1));
    node.replica.stop().await;
}

#[test]
fn both_crates_have_the_same_types() {
    let _: traitwire_raft::replicated::Consistency = Consistency::Stale;
    let _: Option<traitwire_raft::client::ClusterTransport> = None::<ClusterTransport>;
    let _: Option<traitwire_raft::services::rsm::RsmStub> = None::<RsmStub>;
    assert_eq!(CONSISTENCY.as_str(), "x-traitwire-consistency");
    assert!(traitwire_raft_client::COMMAND_BYTES_MAX >= 3 << 20);

    let invalid: InvalidUrl = "ftp://example.com".parse::<ServerUrl>().unwrap_err();
    assert_eq!(invalid.url, "ftp://example.com");
}
