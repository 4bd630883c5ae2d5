//! Numbers that others remember never repeat, and lists show one moment.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use traitwire::{Code, KvClient};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::{Operation, Txn};
use traitwire_kv::services::watch::KvWatch as _;

use super::{run, status};
use crate::common::exit;
use crate::common::machines::{Machines, PATIENCE};
use crate::common::process::{ServerProcess, new_command, traitwire};
use crate::common::wait::soon;

/// The id of a lease is a revision, as the token of a lock is.
async fn next_number(kv: &ClusterKvClient) -> u64 {
    kv.stub().grant_lease(60_000, None).await.unwrap().lease
}

#[tokio::test(flavor = "multi_thread")]
async fn no_revision_repeats_after_two_restores_of_one_backup_and_a_recovery() {
    let mut machines = Machines::new(4).await;
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup").display().to_string();
    machines.start_cluster(1).await;
    machines.write(&[1], "before").await;
    assert_eq!(run(&machines.url(1), &["backup", "--out", &backup]).await.0, exit::SUCCESS);
    let mut given = vec![next_number(&machines.client([1]).with_timeout(PATIENCE)).await];
    machines.kill(1).await;
    for id in [2, 3, 1] {
        let data = machines.data(id).display().to_string();
        let command = match id {
            1 => ["debug", "recover", &data, "--force-new-cluster"],
            _ => ["restore", &backup, "--data", &data],
        };
        assert_eq!(run("http://127.0.0.1:1", &command).await.0, exit::SUCCESS);
        machines.start(id, &[]).await;
        machines.check(&[id]).await;
        let kv = machines.client([id]).with_timeout(PATIENCE);
        for _ in 0..2 {
            for old in given.clone().into_iter().take(if id == 2 { 1 } else { 3 }) {
                let refused = kv.watcher().watch(Vec::new(), Some(old), false, false).await.err();
                assert_eq!(refused.map(|error| error.code()), Some(Code::OutOfRange), "after {old} at {id}");
            }
            let number = next_number(&kv).await;
            assert!(given.iter().all(|old| *old < number) && number < 1 << 53, "{number} after {given:?}");
            given.push(number);
        }
    }
    assert_eq!(status(&machines.urls()[..3].join(","), &[]).await, (exit::FAILED, Some("several_clusters".to_owned())));
    // A new node accepts the snapshot, although it is so far ahead.
    machines.start(4, &["--join", &machines.url(2)]).await;
    assert_eq!(run(&machines.url(2), &["member", "add", &machines.url(4)]).await.0, exit::SUCCESS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_does_not_fit_a_key_that_was_created_again() {
    let server = ServerProcess::start(["--memory"]).await;
    let kv = ClusterKvClient::new([server.url().to_owned()], 1).with_timeout(PATIENCE);
    let first = kv.put_if_revision("k", "mine", 0).await.unwrap().unwrap();
    assert!(kv.delete_if_revision("k", first).await.unwrap() > Some(first));
    assert_eq!(kv.entry("k").await, Ok(None));
    soon(kv.put("k", "theirs", 0)).await.unwrap();
    assert_eq!(kv.put_if_revision("k", "late", first).await, Ok(None));
    assert_eq!(kv.put_if_revision("k", "late", 0).await, Ok(None));
    let old = first.to_string();
    assert_eq!(run(server.url(), &["kv", "delete", "k", "--revision", &old]).await.0, exit::CONFLICT);
    assert_eq!(run(server.url(), &["kv", "put", "k", "late", "--revision", &old]).await.0, exit::CONFLICT);
    let (_, found) = run(server.url(), &["kv", "get", "k", "--with-revision"]).await;
    assert_eq!((&found["value"], &found["version"]), (&"theirs".into(), &1.into()));
    let (_, put) = run(server.url(), &["kv", "put", "k", "seen", "--revision", &found["revision"].to_string()]).await;
    assert_eq!(
        run(server.url(), &["kv", "delete", "k", "--revision", &put["revision"].to_string()]).await.0,
        exit::SUCCESS
    );
    assert_eq!(kv.entry("k").await, Ok(None));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_of_several_pages_has_all_of_a_transaction_or_nothing() {
    let server = ServerProcess::start(["--memory"]).await;
    let kv = ClusterKvClient::new([server.url().to_owned()], 1).with_timeout(PATIENCE);
    soon(kv.put("m", &"v".repeat(1_100_000), 0)).await.unwrap();
    let lease = Some(next_number(&kv).await);
    let write = move |round: u64| {
        let put = |key: &str| Operation::Put { key: key.to_owned(), value: round.to_string(), lease };
        Txn { then: vec![put("a"), put("z")], ..Txn::default() }
    };
    kv.put("zz", "beyond the limit", 0).await.unwrap();
    kv.stub().txn(write(0)).await.unwrap();
    let is_done = Arc::new(AtomicBool::new(false));
    let ends = is_done.clone();
    // The client of a cluster would give up on a server that the lists keep busy for a second.
    let direct = traitwire::RpcClient::new(server.url().to_owned(), 2);
    let direct = traitwire_kv::services::kv::KvStub::new(direct).with(traitwire::CallOptions::new().timeout(PATIENCE));
    let writing = tokio::spawn(async move {
        for round in (1..).take_while(|_| !ends.load(Ordering::Relaxed)) {
            direct.txn(write(round)).await.unwrap();
        }
    });
    for _ in 0..4 {
        let mut list = new_command(traitwire());
        list.args(["kv", "list", "--json", "--limit", "3", "--timeout", "30", "--endpoints", server.url()]);
        let out = String::from_utf8(soon(list.output()).await.unwrap().stdout).unwrap();
        let lines: Vec<serde_json::Value> = out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let [a, _, z] = &lines[..] else { panic!("{} lines", lines.len()) };
        assert_eq!((&a["value"], a["lease"].as_u64()), (&z["value"], lease));
    }
    is_done.store(true, Ordering::Relaxed);
    writing.await.unwrap();
}
