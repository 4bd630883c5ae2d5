//! A watch is current, or it ends.

use traitwire::stream::StreamExt;
use traitwire::{Code, KvClient, RpcStream};
use traitwire_kv::services::kv::{KeyRange, Operation, Txn};
use traitwire_kv::services::watch::{Changes, KvWatch as _, KvWatchStub};
use traitwire_raft::services::member::{MemberIdArgs, Members as _, MembersStub};

use crate::common::machines::{Machines, PATIENCE};
use crate::common::wait::{soon, until};

/// The reports of one node, which do not continue elsewhere.
async fn watch_at(url: &str, prefix: &str) -> RpcStream<Changes> {
    let client = traitwire::RpcClient::new(url.to_owned(), 0);
    let arguments = serde_json::json!({ "ranges": [KeyRange::with_prefix(prefix)] });
    until(PATIENCE, "a watch to begin", async || client.stream("watch", &arguments).await.ok()).await
}

/// The last revision before the stream has ended with `unavailable`.
async fn ended(mut reports: RpcStream<Changes>) -> Option<u64> {
    let mut revision = None;
    loop {
        match soon(reports.next()).await.expect("a watch ends with an error") {
            Ok(report) => revision = report.revision,
            Err(error) => {
                assert_eq!(error.code(), Code::Unavailable, "{error}");
                return revision;
            }
        }
    }
}

async fn refusal(url: &str, after: Option<u64>, initial: bool) -> Option<Code> {
    soon(KvWatchStub::connect(url).watch(Vec::new(), after, initial, false)).await.err().map(|error| error.code())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_removed_ends_its_watches_and_begins_none() {
    let mut machines = Machines::bootstrapped(3).await;
    machines.write(&[1, 2, 3], "before").await;
    let removed = machines.leader().await % 3 + 1;
    let url = machines.url(removed);
    let other = machines.url(removed % 3 + 1);
    let reports = watch_at(&url, "").await;
    let members = MembersStub::connect(&other);
    until(PATIENCE, "the removal", async || {
        // This may fail because an earlier attempt has already removed the member.
        let _ = members.remove(MemberIdArgs { id: removed }).await;
        members.list().await.ok().filter(|list| list.members.len() == 2)
    })
    .await;
    let revision = ended(reports).await;
    for (after, initial) in [(None, true), (None, false), (revision, false)] {
        assert_eq!(refusal(&url, after, initial).await, Some(Code::Unavailable), "{after:?} {initial}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_alone_does_not_report_its_keys() {
    let mut machines = Machines::bootstrapped(3).await;
    machines.write(&[1, 2, 3], "before").await;
    machines.kill_all().await;
    machines.start_with_peers(2, &machines.peers(1..=3), &[]).await;
    for initial in [true, false] {
        assert_eq!(refusal(&machines.url(2), None, initial).await, Some(Code::Unavailable));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watcher_of_quiet_keys_keeps_up_with_the_history_and_learns_where_its_node_stopped() {
    let machines = Machines::bootstrapped(1).await;
    let kv = machines.client([1]).with_timeout(PATIENCE);
    let mut reports = watch_at(&machines.url(1), "quiet/").await;
    let began = soon(reports.next()).await.unwrap().unwrap().revision;
    for version in 0..6 {
        soon(kv.put("loud", &"v".repeat(500_000), version)).await.unwrap();
    }
    let progress = soon(reports.next()).await.unwrap().unwrap();
    assert!(progress.changes.is_empty() && progress.revision > began, "{progress:?}");
    let then = vec![Operation::Delete { key: "loud".to_owned() }];
    let last = kv.stub().txn(Txn { then, ..Txn::default() }).await.unwrap().revision;
    machines.process(1).signal("TERM").await;
    assert!(ended(reports).await >= Some(last));
}
