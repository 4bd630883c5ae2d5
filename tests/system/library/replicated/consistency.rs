//! Queries that any node may answer, and those that wait for a quorum.
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::Instant;
use traitwire::http::HeaderValue;
use traitwire::{CallOptions, Code, RpcClient, RpcResult};
use traitwire_raft::replicated::{CONSISTENCY, Consistency};
use traitwire_testkit::wait::{PATIENCE, soon, until};

use super::upgrade::Nodes;
use super::{NotesReplica, NotesStub, Texts};

#[tokio::test(flavor = "multi_thread")]
async fn stale_queries_are_answered_without_a_majority() {
    let mut nodes = Nodes::new().await;
    for place in 0..3 {
        let node = NotesReplica::open(&nodes.config(place), Texts::default()).unwrap();
        nodes.serve(place, node).await;
    }
    let notes = NotesStub::cluster(nodes.urls.clone());
    assert_eq!(soon(notes.write("a")).await, Ok(1));
    let stale = |url: &String| NotesStub::new(RpcClient::new(url.clone(), 1)).with(Consistency::Stale.into());
    for url in &nodes.urls {
        until(PATIENCE, "each node to have the note", || async { (stale(url).count().await == Ok(1)).then_some(()) })
            .await;
    }

    nodes.stop(0).await;
    nodes.stop(1).await;
    let alone = RpcClient::new(nodes.urls[2].clone(), 1);
    let count = async |consistency: &'static str| {
        let options = CallOptions::new().header(CONSISTENCY.clone(), HeaderValue::from_static(consistency));
        let answer: RpcResult<Value> = soon(alone.with(options).try_call("notes.count", &json!({}))).await;
        answer
    };
    assert_eq!(count("stale").await, Ok(json!(1)));
    assert_eq!(count("linearizable").await.unwrap_err().code(), Code::Unavailable);
    let refused = count("eventual").await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
    assert_eq!(soon(notes.with(Consistency::Stale.into()).count()).await, Ok(1), "the client finds the node that runs");
    nodes.stop(2).await;
}

#[tokio::test]
async fn queries_that_wait_together_keep_their_own_deadlines() {
    let mut nodes = Nodes::new().await;
    let mut replicas = Vec::new();
    for place in 0..3 {
        replicas.push(NotesReplica::open(&nodes.config(place), Texts::default()).unwrap());
        nodes.serve(place, replicas[place].clone()).await;
    }
    assert_eq!(soon(NotesStub::cluster(nodes.urls.clone()).write("a")).await, Ok(1));
    let leader = replicas.iter().position(|it| it.node().rsm().raft().get_state().1).unwrap();
    let client = RpcClient::in_process(replicas[leader].services());
    let notes = NotesStub::new(client.clone());
    assert_eq!(join_all((0..100).map(|_| notes.count())).await, vec![Ok(1); 100]);

    for place in (0..3).filter(|place| *place != leader) {
        replicas[place].stop().await;
    }
    tokio::time::pause();
    let began = Instant::now();
    let client = &client;
    let refused = |ms: u64| async move {
        // A stub would try again until its deadline.
        let client = client.with(CallOptions::new().timeout(Duration::from_millis(ms)));
        let error = client.try_call::<_, Value>("notes.count", &json!({})).await.unwrap_err();
        assert_eq!(error.code(), Code::Unavailable, "{error}");
        assert!(began.elapsed() >= Duration::from_millis(ms / 4 * 3), "{ms}: {:?}", began.elapsed());
    };
    join_all([100, 100, 300, 300, 50].map(refused)).await;
    tokio::time::resume();
    replicas[leader].stop().await;
}
