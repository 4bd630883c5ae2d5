//! Watchers of a cluster get every change once and in order, also when their node dies; and locks with leases.
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use traitwire::stream::StreamExt;
use traitwire::{CallOptions, Code, KVError, KvClient, RpcClient};
use traitwire_checker::WatchRecord;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::{Lease, LeasedLock, LockError, Released};
use traitwire_kv::services::kv::{KeyRange, Operation, Range, Txn};
use traitwire_kv::services::watch::{KvWatch as _, KvWatchStub};

use crate::common::machines::Machines;
use crate::common::process::ServerProcess;
use crate::common::wait::{PATIENCE, soon, until};

async fn cluster() -> (Machines, ClusterKvClient) {
    let machines = Machines::bootstrapped(3).await;
    let kv = machines.client(machines.ids());
    soon(kv.put("begin", "", 0)).await.unwrap();
    (machines, kv)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watcher_misses_nothing_when_its_node_dies() {
    let (mut machines, kv) = cluster().await;
    let peers = machines.peers(machines.ids());
    // The usual deadline may be over before a busy machine has elected a leader.
    let stub = kv.stub().with(CallOptions::new().timeout(PATIENCE));
    for key in 0..1_200 {
        soon(stub.txn(Txn { then: vec![put(&format!("a/{key}"), "old")], ..Txn::default() })).await.unwrap();
    }
    let ranges = vec![KeyRange::with_prefix("a/")];
    let mut watch = soon(kv.watcher().watch(ranges.clone(), None, true, true)).await.unwrap();
    let mut record = WatchRecord::new(ranges);
    // The node may be a moment behind.
    while record.revision().is_none() || record.keys().len() < 1_200 {
        record.take(&soon(watch.next()).await.unwrap().unwrap()).unwrap();
    }

    // The watcher is on any of the nodes, so each one dies once.
    let writer = stub.clone();
    let writing = tokio::spawn(async move {
        for round in 0..600 {
            let key = |step: u32| format!("a/{}", (round * 7 + step) % 1_300);
            let delete = Operation::Delete { key: key(1) };
            let then = vec![put(&key(0), &round.to_string()), delete, put("other", "")];
            writer.txn(Txn { then, ..Txn::default() }).await.unwrap();
        }
    });
    for id in machines.ids() {
        for _ in 0..3 {
            record.take(&soon(watch.next()).await.unwrap().unwrap()).unwrap();
        }
        machines.kill(id).await;
        record.take(&soon(watch.next()).await.unwrap().unwrap()).unwrap();
        machines.start_with_peers(id, &peers, &[]).await;
    }
    soon(writing).await.unwrap();
    let mut expected = BTreeMap::new();
    let mut range = Range::new(KeyRange::with_prefix("a/"));
    let last = loop {
        let page = soon(stub.range(range.clone())).await.unwrap();
        range.after = page.entries.last().map(|entry| entry.key.clone());
        expected.extend(page.entries.into_iter().map(|entry| (entry.key, (entry.value.unwrap(), entry.version))));
        if !page.more {
            break page.revision;
        }
    };
    soon(stub.txn(Txn { then: vec![put("a/end", "")], ..Txn::default() })).await.unwrap();
    while !record.keys().contains_key("a/end") {
        record.take(&soon(watch.next()).await.unwrap().unwrap()).unwrap();
    }
    assert!(record.revision() > Some(last));
    expected.insert("a/end".to_owned(), (String::new(), 1));
    assert!(*record.keys() == expected, "{} and {} keys", record.keys().len(), expected.len());
}

fn put(key: &str, value: &str) -> Operation {
    Operation::Put { key: key.to_owned(), value: value.to_owned(), lease: None }
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_that_cannot_begin_are_refused() {
    let server = ServerProcess::start(["--memory"]).await;
    let watcher = KvWatchStub::connect(server.url());
    let keys = |start: &str, end: &str| KeyRange { start: Some(start.into()), end: Some(end.into()), prefix: None };
    let code = async |ranges: Vec<KeyRange>, after| {
        soon(watcher.watch(ranges, after, false, false)).await.err().unwrap().code()
    };
    assert_eq!(code(vec![keys("b", "a")], None).await, Code::InvalidArgument);
    assert_eq!(code(vec![], Some(u64::MAX)).await, Code::OutOfRange);
    // Nobody knows what a server that has its keys in memory has lost.
    assert_eq!(code(vec![], Some(1_000)).await, Code::OutOfRange);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_tells_a_new_revision_from_one_of_the_future() {
    let (machines, kv) = cluster().await;
    for id in machines.ids() {
        let watcher = KvWatchStub::new(RpcClient::builder(machines.url(id)).build());
        let write = Txn { then: vec![put("a", "")], ..Txn::default() };
        let revision = soon(kv.stub().txn(write)).await.unwrap().revision;
        for (after, expected) in [(revision, None), (revision + 1_000_000, Some(Code::OutOfRange))] {
            let refused = until(PATIENCE, "a node that has caught up", || async {
                let code = watcher.watch(Vec::new(), Some(after), false, false).await.err().map(|error| error.code());
                (!matches!(code, Some(Code::Unavailable | Code::DeadlineExceeded))).then_some(code)
            })
            .await;
            assert_eq!(refused, expected, "node {id} after revision {after}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_is_free_after_its_holder_has_died() {
    let (mut machines, kv) = cluster().await;
    // Long enough for a living holder to outlast an election or a slow disk.
    let ttl = Duration::from_secs(4);
    let lock = LeasedLock::new(kv.clone(), "lock", ttl);
    let began = Instant::now();
    let dead = soon(lock.acquire()).await.unwrap();
    let first = dead.token();
    let late = dead.kv();
    soon(late.put("guarded", "by the first", 0)).await.unwrap();
    // From now on, nobody renews the lease.
    drop(dead);
    let guard = soon(lock.acquire()).await.unwrap();
    assert!(guard.token() > first && began.elapsed() > ttl * 9 / 10);
    assert_eq!(soon(late.put("guarded", "too late", 1)).await, Err(KVError::Version));
    soon(guard.kv().put("guarded", "by the second", 1)).await.unwrap();

    // A holder that lives keeps the lock.
    tokio::select! {
        () = guard.lost() => panic!("the lock was renewed"),
        () = tokio::time::sleep(2 * ttl) => {}
    }
    assert!(soon(guard.confirm()).await);
    let waiting = tokio::spawn(async move { lock.acquire().await.unwrap().token() });
    assert_eq!(soon(guard.release()).await, Released::Freed);
    assert!(soon(waiting).await.unwrap() > first);

    // Without a majority, a holder notices in time.
    let lease = soon(Lease::grant(kv.stub(), ttl)).await.unwrap();
    for id in [1, 2] {
        machines.kill(id).await;
    }
    soon(lease.ends_within(Duration::ZERO)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn those_who_wait_get_a_lock_in_the_order_in_which_they_came() {
    let (_machines, kv) = cluster().await;
    let lock = LeasedLock::new(kv.clone(), "lock", Duration::from_secs(5));
    let guard = soon(lock.acquire()).await.unwrap();
    let (won, mut order) = tokio::sync::mpsc::unbounded_channel();
    let mut waiting = Vec::new();
    for waiter in 0..12 {
        let lock = lock.clone();
        let won = won.clone();
        waiting.push(tokio::spawn(async move {
            let guard = lock.acquire().await.unwrap();
            won.send((waiter, guard.token())).unwrap();
            assert_eq!(guard.release().await, Released::Freed);
        }));
        // The next one comes once this one stands in line.
        until(PATIENCE, "the waiter to stand in line", || async {
            let line = kv.stub().range(Range::new(KeyRange::with_prefix("lock/waiting/"))).await.unwrap();
            (line.entries.len() == waiter + 1).then_some(())
        })
        .await;
    }
    // One dies: its place becomes free with its lease.
    waiting[3].abort();
    let mut last = guard.token();
    assert_eq!(soon(guard.release()).await, Released::Freed);
    for expected in (0..12).filter(|waiter| *waiter != 3) {
        let (waiter, token) = soon(order.recv()).await.unwrap();
        assert!(waiter == expected && token > last, "{waiter} has the lock in place of {expected}");
        last = token;
    }
    for waiter in waiting {
        let _dead = soon(waiter).await;
    }
    let left = soon(kv.stub().range(Range::new(KeyRange::with_prefix("lock")))).await.unwrap();
    assert_eq!(left.entries, []);
    let refused = soon(LeasedLock::new(kv, "lock", Duration::ZERO).acquire()).await.unwrap_err();
    assert!(matches!(refused, LockError::Refused(_)), "{refused}");
}
