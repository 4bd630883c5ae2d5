//! What a user of the store relies on, beyond the gets, puts and locks of `kvsrv_test` and `kvraft_test`.

use std::time::Duration;

use traitwire::stream::StreamExt;
use traitwire::{KVError, KvClient};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::Lease;
use traitwire_kv::services::watch::KvWatch as _;

use crate::common::process::ServerProcess;
use crate::common::wait::{PATIENCE, soon, until};

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_a_lease_disappear_for_watchers_too() {
    let server = ServerProcess::start(["--memory"]).await;
    let kv = ClusterKvClient::new([server.url().to_owned()], 1);
    let mut watch = soon(kv.watcher().watch(Vec::new(), None, false, false)).await.unwrap();
    let lease = soon(Lease::grant(kv.stub(), Duration::from_secs(3))).await.unwrap();
    soon(kv.with_lease(lease.id()).put("session", "here", 0)).await.unwrap();
    // It was renewed until the key was there.
    drop(lease);
    let mut seen = Vec::new();
    // A watch also reports that nothing has changed, so the bound must be on the whole loop.
    soon(async {
        while seen.last() != Some(&None) {
            let report = watch.next().await.unwrap().unwrap();
            seen.extend(report.changes.into_iter().map(|change| change.value));
        }
    })
    .await;
    assert_eq!(seen, [Some("here".to_owned()), None]);
    assert_eq!(soon(kv.get("session")).await, Err(KVError::NoKey));
    until(PATIENCE, "the lease to be gone", || async {
        kv.stub().list_leases().await.unwrap().is_empty().then_some(())
    })
    .await;
}
