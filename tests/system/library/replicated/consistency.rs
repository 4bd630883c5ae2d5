//! Queries that any node may answer.
use serde_json::{Value, json};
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
