//! FROZEN: never edit. What `#[service(replicated)]` generates: the calls, the local server, the node and its stub.

use std::time::Duration;

use serde_json::json;
use traitwire::{CallOptions, Code, RpcClient};
use traitwire_raft::replicated::{Both, LocalServer, Replica, Replicated};
use traitwire_raft::rsm::{ApplyContext, NodeConfig};

use super::call;
use super::services::*;

/// Uses every method on a state that is empty, and leaves three copies of one book.
async fn use_every_method(stock: &StockStub) {
    assert_eq!(stock.add("Dune", 2).await, Ok(2));
    assert_eq!(stock.clear().await, Ok(()));
    assert_eq!(stock.add("Emma", 4).await, Ok(4));
    assert_eq!(stock.titles().await.unwrap(), ["Emma"]);
    let emma = Book { title: "Emma".to_owned() };
    assert_eq!(stock.take(emma.clone()).await, Ok(4));
    assert_eq!(stock.take(emma).await, Err(LendError::NoBook));
    assert_eq!(stock.add("", 1).await.unwrap_err().code(), Code::InvalidArgument);
    assert!(stock.revision().await.unwrap() < stock.revision().await.unwrap());

    assert_eq!(call(stock.client(), "stock.add", json!({ "title": "Emma" })).await, Ok(json!(1)));
    assert_eq!(call(stock.client(), "stock.buy", json!({ "title": "Emma", "n": 2 })).await, Ok(json!(3)));
    assert_eq!(stock.copies("Emma").await, Ok(Some(3)));
}

#[tokio::test]
async fn a_local_server_needs_no_log() {
    let server: StockServer<Copies> = StockServer::local(Copies::default());
    assert!(server.peek(|copies| copies.0.is_empty()));
    use_every_method(&StockStub::new(RpcClient::in_process(server))).await;
}

#[tokio::test]
async fn a_node_serves_the_stub_of_a_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let config = NodeConfig::new("stock", 1, folder.path());
    let node: Replica<StockCalls<Copies>> = StockReplica::open(&config, Copies::default()).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(node.serve(listener, std::future::pending()));
    use_every_method(&StockStub::cluster([url]).with(CallOptions::new().timeout(Duration::from_secs(60)))).await;
    node.stop().await;
}

#[tokio::test]
async fn two_services_share_a_state() {
    let server = LocalServer::<(StockCalls<Copies>, VisitsCalls<u64>)>::local(Both(Copies::default(), 6));
    let client = RpcClient::in_process(server);
    assert_eq!(StockStub::new(client.clone()).add("Emma", 1).await, Ok(1));
    assert_eq!(VisitsStub::new(client).visit().await, Ok(7));
}

#[test]
fn calls_run_by_name_on_a_state() {
    type Calls = StockCalls<Copies>;
    let mut state: <Calls as Replicated>::State = Copies::default();
    let cx = ApplyContext::new(9, Duration::ZERO, 0);
    assert_eq!(Calls::services()[0].name, "Stock");
    assert_eq!(Calls::method("stock.buy").unwrap().name, "stock.add");
    assert_eq!(Calls::run(&mut state, &cx, "stock.stamp", "{}").unwrap().unwrap(), "9");
    assert!(Calls::answer(&state, &cx, "stock.titles", "{}").unwrap().is_ok());

    // A check keeps a command out of the log, and does not apply to one that is in it.
    assert_eq!(Calls::check("stock.add", r#"{"title":""}"#).unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(Calls::run(&mut state, &cx, "stock.add", r#"{"title":"","n":2}"#).unwrap().unwrap(), "2");
}
