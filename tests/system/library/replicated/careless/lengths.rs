//! Releases whose replies differ in length stay equal at the limits.

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use traitwire::{CallOptions, Code, Executed, RpcClient, RpcError, RpcResult};
use traitwire_raft::replicated::Consistency;
use traitwire_testkit::wait::{PATIENCE, soon};

use super::Cluster;

#[traitwire::service(prefix = "tally", replicated)]
trait Tally {
    /// Counts, and then fails with a message.
    fn complain(&mut self) -> RpcResult<()>;
    fn count(&self) -> u64;
}

#[derive(Default, Serialize, Deserialize)]
struct Worded<const BYTES: usize>(u64);

impl<const BYTES: usize> Tally for Worded<BYTES> {
    fn complain(&mut self) -> RpcResult<()> {
        self.0 += 1;
        Err(RpcError::new(Code::NotFound, "n".repeat(BYTES)))
    }

    fn count(&self) -> u64 {
        self.0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reworded_errors_split_no_cluster_whose_keys_are_full() {
    // The keys get a quarter of this, which is room for about a hundred.
    let mut cluster = Cluster::start::<TallyCalls<Worded<300>>>(|config| config.quota_bytes(256 << 10)).await;
    cluster.becomes_ready(0).await;
    cluster.replace::<TallyCalls<Worded<400>>>(1).await;
    cluster.becomes_ready(1).await;
    cluster.replace::<TallyCalls<Worded<3_000>>>(2).await;
    cluster.becomes_ready(2).await;

    let at = |place: usize| TallyStub::new(RpcClient::new(cluster.nodes.urls[place].clone(), 0));
    let complain = async |key: usize| {
        let options = CallOptions::new().timeout(PATIENCE).idempotency_key(key.to_string());
        at(key % 3).with(options).complain().await.unwrap_err()
    };
    let mut has_run = Vec::new();
    for round in 0..10 {
        let keys = round * 30..(round + 1) * 30;
        for (key, error) in keys.clone().zip(join_all(keys.map(complain)).await) {
            if error.code() == Code::NotFound {
                has_run.push(key);
            } else {
                assert_eq!((error.code(), error.executed()), (Code::ResourceExhausted, Executed::No), "{error}");
            }
        }
    }
    assert!((10..200).contains(&has_run.len()), "{} of 300 have run, so the keys were not the limit", has_run.len());
    // No retry runs again, whether or not the leader has kept its reply.
    for error in join_all(has_run.iter().copied().map(complain)).await {
        assert!(error.code() == Code::NotFound || error.message().contains("has run"), "{error}");
    }
    cluster.agrees().await;
    for place in 0..3 {
        assert_eq!(soon(at(place).with(Consistency::Stale.into()).count()).await, Ok(has_run.len() as u64));
    }
    cluster.stop_all().await;
}
