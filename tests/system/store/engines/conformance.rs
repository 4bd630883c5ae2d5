//! What programs rely on, whatever the engine is.

use std::time::Duration;

use serde_json::{Value, json};
use traitwire::stream::StreamExt;
use traitwire::{Code, Executed, KVError, KvClient, RpcError};
use traitwire_kv::call::CallError;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::lock::{LeasedLock, LockError, Released};
use traitwire_kv::services::kv::{
    Condition, Fence, GetReply, KeyRange, Operation, OperationResult, PutReply, Range, Txn, TxnReply,
};
use traitwire_kv::services::watch::{Change, KvWatch as _};

use super::etcd::{Etcd, programs};
use crate::common::machines::Machines;
use crate::common::process::ServerProcess;
use crate::common::wait::soon;

#[tokio::test(flavor = "multi_thread")]
async fn a_server_in_memory_conforms() {
    let server = ServerProcess::start(["--memory"]).await;
    conforms(&ClusterKvClient::new([server.url().to_owned()], 1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_conforms() {
    let folder = tempfile::tempdir().unwrap();
    let server = ServerProcess::start(["--data".as_ref(), folder.path().as_os_str()]).await;
    conforms(&ClusterKvClient::new([server.url().to_owned()], 1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_conforms() {
    let machines = Machines::bootstrapped(3).await;
    conforms(&machines.client(machines.ids())).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn etcd_conforms() {
    for program in programs() {
        println!("{}", program.display());
        let etcd = Etcd::start(&program, 1).await;
        // Nobody listens at the first URL.
        conforms(&ClusterKvClient::etcd(["http://127.0.0.1:9".to_owned(), etcd.urls[0].clone()])).await;
    }
}

async fn conforms(kv: &ClusterKvClient) {
    single_keys(kv).await;
    lists(kv).await;
    transactions(kv).await;
    leases(kv).await;
    fences(kv).await;
    guarded_transactions(kv).await;
    watches(kv).await;
    locks(kv).await;
}

async fn single_keys(kv: &ClusterKvClient) {
    const TIME: Duration = Duration::from_secs(20);
    assert_eq!(soon(kv.get("k")).await, Err(KVError::NoKey));
    assert_eq!(soon(kv.put("k", "", 3)).await, Err(KVError::NoKey));
    assert_eq!(soon(kv.put("k", "one \u{1f511}\0\n\"", 0)).await, Ok(()));
    assert_eq!(soon(kv.put("k", "again", 0)).await, Err(KVError::Version));
    assert_eq!(kv.try_put("k", "again", u64::MAX, TIME).await, Err(CallError::OtherVersion { version: 1 }));
    assert_eq!(soon(kv.get("k")).await, Ok(("one \u{1f511}\0\n\"".to_owned(), 1)));
    assert_eq!(soon(kv.put("k", "", 1)).await, Ok(()));
    assert_eq!(soon(kv.get("k")).await, Ok((String::new(), 2)));

    let delete = async |version| {
        let reply = soon(kv.stub().delete("k", version, None)).await.unwrap();
        (reply.version, reply.err)
    };
    assert_eq!(delete(1).await, (2, Some(KVError::Version)));
    assert_eq!(delete(0).await, (2, Some(KVError::Version)));
    assert_eq!(delete(2).await, (0, None));
    assert_eq!(delete(2).await, (0, Some(KVError::NoKey)));
    assert_eq!(delete(0).await, (0, Some(KVError::NoKey)));
    assert_eq!(soon(kv.put("k", "new", 0)).await, Ok(()));
    assert_eq!(soon(kv.get("k")).await, Ok(("new".to_owned(), 1)));
    refused(soon(kv.stub().put("", "v", 0, None, None)).await, Code::InvalidArgument);
}

/// An error that has changed nothing.
fn refused<T: std::fmt::Debug>(result: Result<T, RpcError>, code: Code) {
    let error = result.unwrap_err();
    assert_eq!((error.code(), error.executed()), (code, Executed::No), "{error}");
}

async fn lists(kv: &ClusterKvClient) {
    for key in ["l/b", "l/a", "l/c/1", "l0", "l/ä", "l"] {
        assert_eq!(soon(kv.put(key, key, 0)).await, Ok(()));
    }
    let list = async |range: Range| {
        let page = soon(kv.stub().range(range)).await.unwrap();
        (page.entries.into_iter().map(|entry| entry.key).collect::<Vec<_>>(), page.more)
    };
    let below = Range::new(KeyRange::with_prefix("l/"));
    assert_eq!(list(below.clone()).await.0, ["l/a", "l/b", "l/c/1", "l/ä"]);
    assert_eq!(list(Range { limit: 2, ..below.clone() }).await, (vec!["l/a".into(), "l/b".into()], true));
    let next = Range { limit: 2, after: Some("l/b".into()), ..below.clone() };
    assert_eq!(list(next).await, (vec!["l/c/1".into(), "l/ä".into()], false));
    assert_eq!(list(Range { after: Some("z".into()), ..below.clone() }).await, (vec![], false));
    assert_eq!(list(Range { after: Some("a".into()), ..below.clone() }).await.0.len(), 4);
    let between = KeyRange { start: Some("l/b".into()), end: Some("l0".into()), prefix: None };
    assert_eq!(list(Range::new(between)).await.0, ["l/b", "l/c/1", "l/ä"]);
    assert_eq!(list(Range::new(KeyRange::only("l"))).await.0, ["l"]);
    let all = soon(kv.stub().range(Range { keys_only: true, ..Range::new(KeyRange::default()) })).await.unwrap();
    assert!(all.entries.is_sorted_by_key(|entry| entry.key.clone()) && all.entries.len() >= 6);
    assert!(all.entries.iter().all(|entry| entry.value.is_none() && entry.revision <= all.revision));

    let reversed = KeyRange { start: Some("b".into()), end: Some("a".into()), prefix: None };
    let before_all = KeyRange { end: Some(String::new()), ..KeyRange::default() };
    for nothing in [Range::new(reversed), Range::new(before_all), Range { limit: 0, ..below }] {
        let error = soon(kv.stub().range(nothing)).await.unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument, "{error}");
    }
}

fn put(key: &str, value: &str) -> Operation {
    Operation::Put { key: key.to_owned(), value: value.to_owned(), lease: None }
}

fn get(key: &str) -> Operation {
    Operation::Get { key: key.to_owned() }
}

fn condition(key: &str, version: Option<u64>, revision: Option<u64>) -> Condition {
    Condition { version, revision, ..Condition::exists(key) }
}

async fn transactions(kv: &ClusterKvClient) {
    let txn = async |conditions: Vec<Condition>, then: Vec<Operation>, otherwise: Vec<Operation>| {
        soon(kv.stub().txn(Txn { conditions, then, otherwise, ..Txn::default() })).await
    };
    let begun = txn(vec![condition("t", Some(0), None)], vec![put("t", "1"), put("u", "1"), get("t")], vec![]).await;
    let TxnReply { revision, succeeded, results } = begun.unwrap();
    let read = |value: &str, version| {
        let err = (version == 0).then_some(KVError::NoKey);
        OperationResult::Get(GetReply { value: value.to_owned(), version, err })
    };
    let written = |version| OperationResult::Put { version };
    assert_eq!((succeeded, results), (true, vec![written(1), written(1), read("1", 1)]));

    // Each of these conditions is met on its own, and every other one is not.
    for (is_met, asked) in [
        (true, condition("t", Some(1), None)),
        (true, condition("t", None, Some(revision))),
        (true, condition("t", None, None)),
        (true, condition("t", Some(1), Some(revision))),
        (true, condition("none", Some(0), None)),
        (true, condition("none", None, Some(0))),
        (true, Condition::absent("none")),
        (true, Condition::fence(Fence { lock: "t".into(), token: revision })),
        (false, Condition::absent("t")),
        (false, Condition::fence(Fence { lock: "t".into(), token: revision - 1 })),
        (false, Condition::fence(Fence { lock: "none".into(), token: 0 })),
        (false, condition("none", None, None)),
        (false, condition("none", Some(1), None)),
        (false, condition("t", Some(0), None)),
        (false, condition("t", Some(u64::MAX), None)),
        (false, condition("t", None, Some(revision - 1))),
        (false, condition("t", Some(1), Some(0))),
    ] {
        let reply = txn(vec![asked.clone()], vec![get("t")], vec![get("none")]).await.unwrap();
        let expected = if is_met { read("1", 1) } else { read("", 0) };
        assert_eq!((reply.succeeded, reply.results), (is_met, vec![expected]), "{asked:?}");
    }
    let delete = |key: &str| Operation::Delete { key: key.to_owned() };
    let then = vec![delete("t"), delete("none"), put("u", "2")];
    let done = txn(vec![condition("t", Some(1), None), condition("u", Some(1), None)], then, vec![]).await.unwrap();
    let deleted = |version| OperationResult::Delete { version };
    assert_eq!(done.results, [deleted(1), deleted(0), written(2)]);
    assert!(done.revision > revision);

    refused(txn(vec![], vec![put("t", "1"), put("t", "2")], vec![]).await, Code::InvalidArgument);
    refused(txn(vec![], vec![get("t"); 129], vec![]).await, Code::InvalidArgument);
    let repeated = [vec![put("v", &"x".repeat(64 << 10))], vec![get("v"); 65]].concat();
    refused(txn(vec![], repeated, vec![]).await, Code::InvalidArgument);
    let of_nobody = Operation::Put { key: "t".into(), value: String::new(), lease: Some(12_345_678) };
    refused(txn(vec![], vec![put("v", "1"), of_nobody], vec![]).await, Code::NotFound);
    assert_eq!(soon(kv.get("v")).await, Err(KVError::NoKey), "a part of a transaction was carried out");
}

async fn leases(kv: &ClusterKvClient) {
    let lease = soon(kv.stub().grant_lease(60_000, None)).await.unwrap();
    assert_eq!(lease.ttl_ms, 60_000);
    let lease = lease.lease;
    assert_eq!(soon(kv.with_lease(lease).put("s/1", "", 0)).await, Ok(()));
    assert_eq!(soon(kv.with_lease(lease).put("s/2", "", 0)).await, Ok(()));
    // A put without a lease takes the key from it.
    assert_eq!(soon(kv.put("s/2", "", 1)).await, Ok(()));
    let found = soon(kv.stub().range(Range::new(KeyRange::with_prefix("s/")))).await.unwrap().entries;
    assert_eq!(found.iter().map(|entry| entry.lease).collect::<Vec<_>>(), [Some(lease), None]);
    assert_eq!(soon(kv.stub().renew_lease(lease, None)).await.unwrap().lease, lease);
    let all = soon(kv.stub().list_leases()).await.unwrap();
    let info = all.iter().find(|info| info.lease == lease).unwrap();
    assert_eq!((info.ttl_ms, info.keys), (60_000, 1));
    assert!((50_000..=60_000).contains(&info.left_ms));

    assert!(soon(kv.stub().revoke_lease(lease, None)).await.unwrap());
    assert!(!soon(kv.stub().revoke_lease(lease, None)).await.unwrap());
    assert_eq!(soon(kv.get("s/1")).await, Err(KVError::NoKey));
    assert_eq!(soon(kv.get("s/2")).await, Ok((String::new(), 2)));
    refused(soon(kv.stub().renew_lease(lease, None)).await, Code::NotFound);
    refused(soon(kv.stub().put("s/3", "", 0, Some(lease), None)).await, Code::NotFound);
    refused(soon(kv.stub().grant_lease(0, None)).await, Code::InvalidArgument);
}

async fn fences(kv: &ClusterKvClient) {
    let take = async |name: &str| soon(kv.stub().txn(Txn { then: vec![put(name, "")], ..Txn::default() })).await;
    let token = take("f/lock").await.unwrap().revision;
    let other = take("f/other").await.unwrap().revision;
    let fence = |token| Some(Fence { lock: "f/lock".into(), token });
    let write = async |version, fence| soon(kv.stub().put("f/k", "", version, None, fence)).await;
    assert_eq!(write(0, fence(token)).await.unwrap(), PutReply { version: 1, err: None });
    assert_eq!(write(0, fence(token)).await.unwrap(), PutReply { version: 1, err: Some(KVError::Version) });
    refused(write(1, fence(other)).await, Code::FailedPrecondition);
    refused(write(0, fence(0)).await, Code::FailedPrecondition);
    refused(write(1, Some(Fence { lock: "f/free".into(), token: 0 })).await, Code::FailedPrecondition);
    // A lease does not replace the fence of a client.
    let lease = soon(kv.stub().grant_lease(60_000, None)).await.unwrap().lease;
    let late = kv.with_fence(Fence { lock: "f/lock".into(), token: other }).with_lease(lease);
    assert_eq!(soon(late.put("f/k", "late", 1)).await, Err(KVError::Version));
    take("f/lock").await.unwrap();
    refused(write(1, fence(token)).await, Code::FailedPrecondition);
    refused(soon(kv.stub().delete("f/k", 1, fence(token))).await, Code::FailedPrecondition);
    assert_eq!(soon(kv.get("f/k")).await, Ok((String::new(), 1)));
}

async fn guarded_transactions(kv: &ClusterKvClient) {
    let guard = soon(LeasedLock::new(kv.clone(), "g/lock", Duration::from_secs(60)).acquire()).await.unwrap();
    let fence = guard.fence();
    let write = async |guards: Value| {
        let guards: Txn = serde_json::from_value(guards).unwrap();
        soon(kv.stub().txn(Txn { then: vec![put("g/k", "then")], otherwise: vec![put("g/k", "else")], ..guards })).await
    };
    let create = json!({ "fence": fence, "if": [{ "key": "g/k", "absent": true }] });
    for (succeeded, version) in [(true, 1), (false, 2)] {
        let reply = write(create.clone()).await.unwrap();
        assert_eq!((reply.succeeded, reply.results), (succeeded, vec![OperationResult::Put { version }]));
    }
    for invalid in [
        json!({ "fense": fence }),
        json!({ "then": [{ "put": { "key": "g/k", "value": "", "version": 9 } }] }),
        json!({ "else": [{ "delete": { "key": "g/k", "fence": fence } }] }),
        json!({ "if": [{ "key": "g/k", "verison": 9 }] }),
        json!({ "if": [{ "key": "g/k", "absent": true, "version": 2 }] }),
        json!({ "if": [{ "key": "g/k", "absent": true, "revision": 2 }] }),
        json!({ "if": [{ "key": "g/lock", "absent": true, "fence": fence }] }),
    ] {
        refused(write(invalid).await, Code::InvalidArgument);
    }
    assert_eq!(soon(guard.release()).await, Released::Freed);
    refused(write(json!({ "fence": fence })).await, Code::FailedPrecondition);
    refused(write(create).await, Code::FailedPrecondition);
    assert_eq!(soon(kv.get("g/k")).await, Ok(("else".to_owned(), 2)));
}

async fn watches(kv: &ClusterKvClient) {
    let ranges = || vec![KeyRange::with_prefix("w/"), KeyRange::only("x")];
    for key in ["w/old", "other", "x"] {
        assert_eq!(soon(kv.put(key, "old", 0)).await, Ok(()));
    }
    let mut current = soon(kv.watcher().watch(ranges(), None, true, false)).await.unwrap();
    let mut changes = Vec::new();
    let mut begun = None;
    // The node that answers may be a moment behind.
    while changes.len() < 2 || begun.is_none() {
        let report = soon(current.next()).await.unwrap().unwrap();
        assert_eq!(report.restart, changes.is_empty() && begun.is_none());
        changes.extend(report.changes);
        begun = report.revision;
    }
    changes.sort_unstable_by_key(|change| change.key.clone());
    let old = Some("old".to_owned());
    let seen = |change: &Change| (change.key.clone(), change.value.clone(), change.version);
    let first = [("w/old".to_owned(), old.clone(), 1), ("x".to_owned(), old, 1)];
    assert_eq!(changes.iter().map(seen).collect::<Vec<_>>(), first);

    let then = vec![put("w/1", "a"), put("other", "b"), Operation::Delete { key: "w/old".into() }, put("x", "c")];
    let both = soon(kv.stub().txn(Txn { then, ..Txn::default() })).await.unwrap().revision;
    assert_eq!(soon(kv.put("w/1", "d", 1)).await, Ok(()));
    let expected = [
        ("w/1".to_owned(), Some("a".to_owned()), 1),
        ("w/old".to_owned(), None, 0),
        ("x".to_owned(), Some("c".to_owned()), 2),
        ("w/1".to_owned(), Some("d".to_owned()), 2),
    ];
    // A watch that begins where the first one had the current keys reports the same.
    let again = soon(kv.watcher().watch(ranges(), begun, false, true)).await.unwrap();
    for (mut watch, with_previous) in [(current, false), (again, true)] {
        let mut changes = Vec::new();
        while changes.len() < expected.len() {
            let report = soon(watch.next()).await.unwrap().unwrap();
            // Changes of one revision are never apart.
            let parts = report.changes.iter().filter(|change| change.revision == both).count();
            assert!(parts == 0 || parts == 3, "{report:?}");
            changes.extend(report.changes);
        }
        assert_eq!(changes.iter().map(seen).collect::<Vec<_>>(), expected);
        let previous: Vec<_> = changes.iter().map(|change| change.previous.as_deref()).collect();
        let known = [None, Some("old"), Some("old"), Some("a")];
        assert_eq!(previous, if with_previous { known } else { [None; 4] });
        assert!(changes.is_sorted_by_key(|change| change.revision));
    }
    let future = soon(kv.watcher().watch(ranges(), Some(u64::MAX / 4), false, false)).await.err().unwrap();
    assert_eq!(future.code(), Code::OutOfRange, "{future}");
    let many = soon(kv.watcher().watch(vec![KeyRange::only("x"); 129], None, false, false)).await.err().unwrap();
    assert!(many.code() == Code::InvalidArgument && many.message().contains("128"), "{many}");
}

async fn locks(kv: &ClusterKvClient) {
    let lock = LeasedLock::new(kv.clone(), "lock", Duration::from_secs(20));
    let guard = soon(lock.try_acquire()).await.unwrap();
    assert_eq!(soon(lock.try_acquire()).await.unwrap_err(), LockError::Busy);
    let first = guard.token();
    let late = guard.kv();
    assert_eq!(soon(late.put("guarded", "first", 0)).await, Ok(()));
    let next = lock.clone();
    let waiting = tokio::spawn(async move { next.acquire().await.unwrap() });
    assert!(soon(guard.confirm()).await);
    assert_eq!(soon(guard.release()).await, Released::Freed);
    let guard = soon(waiting).await.unwrap();
    assert!(guard.token() > first);
    assert_eq!(soon(late.put("guarded", "late", 1)).await, Err(KVError::Version));
    assert_eq!(soon(guard.kv().put("guarded", "second", 1)).await, Ok(()));
    assert_eq!(soon(guard.release()).await, Released::Freed);
    let left = soon(kv.stub().range(Range::new(KeyRange::with_prefix("lock")))).await.unwrap();
    assert_eq!(left.entries, []);
}
