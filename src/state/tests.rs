//! The methods of the service over its state, without a log.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use traitwire::sync::Mutex;
use traitwire::{Bytes, Call, Code, Executed, KVError, RpcClient, RpcError, RpcResult, Transport};
use traitwire_raft::rsm::{ApplyContext, Snapshot};

use super::{KvState, View, leading_key};
use crate::services::kv::{
    Condition, Fence, KeyRange, Kv, KvStub, LEASE_KEYS_MAX, Operation, OperationResult, PutReply, Range, RangeReply,
    Txn,
};

/// A state whose commands come one after the other.
#[derive(Default)]
struct Log {
    state: KvState,
    revision: u64,
    seconds: u64,
}

impl Log {
    fn cx(&mut self) -> ApplyContext {
        self.revision += 1;
        ApplyContext::new(self.revision, Duration::from_secs(self.seconds), 0)
    }

    fn put(&mut self, key: &str, version: u64, lease: Option<u64>, fence: Option<Fence>) -> RpcResult<PutReply> {
        let cx = self.cx();
        self.state.put(&cx, key, &format!("{key} {version}"), version, lease, fence)
    }

    fn txn(&mut self, txn: Txn) -> (bool, Vec<OperationResult>) {
        let cx = self.cx();
        let reply = self.state.txn(&cx, txn).unwrap();
        (reply.succeeded, reply.results)
    }

    fn range(&mut self, range: Range) -> RangeReply {
        let cx = self.cx();
        self.state.range(&cx, range)
    }

    fn names(&mut self, keys: KeyRange) -> Vec<String> {
        self.range(Range::new(keys)).entries.into_iter().map(|entry| entry.key).collect()
    }
}

#[test]
fn a_lease_has_a_limit_of_keys_from_version_2_on() {
    let mut log = Log::default();
    let cx = log.cx().with_version(2);
    let lease = Some(log.state.grant_lease(&cx, 1_000, None).unwrap().lease);
    let mut put = |key: usize, version| log.state.put(&cx, &key.to_string(), "", version, lease, None);
    assert!((0..LEASE_KEYS_MAX).all(|key| put(key, 0).is_ok()));
    assert_eq!(put(LEASE_KEYS_MAX, 0).unwrap_err().code(), Code::ResourceExhausted);
    assert_eq!(put(7, 1).unwrap().version, 2, "the key has this lease already");
    let put = |lease| Operation::Put { key: "new".to_owned(), value: String::new(), lease };
    let refused = log.state.txn(&cx, Txn { then: vec![put(None), put(lease)], ..Txn::default() }).unwrap_err();
    assert_eq!((refused.executed(), log.state.store().get("new")), (Executed::No, None));
    assert_eq!(log.put("new", 0, lease, None).unwrap().version, 1, "old entries of a log have version 1");
}

#[test]
fn a_long_key_counts_for_both_of_its_copies() {
    for (length, expected) in [(128, 128), (129, 130), (60_000, 119_872)] {
        let mut log = Log::default();
        let key = "k".repeat(length);
        let cx = log.cx();
        log.state.put(&cx, &key, "", 0, None, None).unwrap();
        let beside_store = log.state.snapshot_bytes_estimate().unwrap() - log.state.store().bytes();
        assert_eq!(length as u64 + beside_store - super::KEY_OVERHEAD_BYTES as u64, expected);
        let mut restored = KvState::default();
        restored.restore(&mut log.state.snapshot()).unwrap();
        assert_eq!(restored.snapshot_bytes_estimate(), log.state.snapshot_bytes_estimate());
        log.txn(Txn { then: vec![Operation::Delete { key }], ..Txn::default() });
        assert_eq!(log.state.snapshot_bytes_estimate(), Some(0));
    }
}

#[test]
fn the_estimate_of_a_snapshot_counts_escapes() {
    let mut log = Log::default();
    for (version, value) in (0..).zip(["\u{1}", "\"", "\n", "plain"].map(|text| text.repeat(10_000))) {
        let cx = log.cx();
        log.state.put(&cx, "k\u{2}", &value, version, None, None).unwrap();
        let bytes = std::io::copy(&mut log.state.snapshot(), &mut std::io::sink()).unwrap();
        let mut restored = KvState::default();
        restored.restore(&mut log.state.snapshot()).unwrap();
        assert_eq!(restored.snapshot_bytes_estimate(), log.state.snapshot_bytes_estimate());
        assert!((bytes..bytes + 100).contains(&restored.snapshot_bytes_estimate().unwrap()), "{bytes}");
    }
    log.txn(Txn { then: vec![Operation::Delete { key: "k\u{2}".to_owned() }], ..Txn::default() });
    assert_eq!(log.state.snapshot_bytes_estimate(), Some(0));
}

#[test]
fn ranges_are_in_order_and_come_in_pages() {
    let mut log = Log::default();
    for key in ["b/2", "a", "b/10", "b", "c", "b/1"] {
        log.put(key, 0, None, None).unwrap();
    }
    assert_eq!(log.names(KeyRange::default()), ["a", "b", "b/1", "b/10", "b/2", "c"]);
    assert_eq!(log.names(KeyRange::with_prefix("b/")), ["b/1", "b/10", "b/2"]);
    let between = KeyRange { start: Some("b/10".into()), end: Some("c".into()), prefix: None };
    assert_eq!(log.names(between), ["b/10", "b/2"]);

    let mut page = Range { limit: 2, keys_only: true, ..Range::new(KeyRange::with_prefix("b")) };
    let first = log.range(page.clone());
    assert_eq!((first.entries.len(), first.more, first.entries[0].value.clone()), (2, true, None));
    page.after = Some(first.entries[1].key.clone());
    let second = log.range(page);
    assert_eq!((second.entries[1].key.as_str(), second.more), ("b/2", false));
    // Large values end a page early.
    let cx = log.cx();
    log.state.put(&cx, "large", &"x".repeat(super::PAGE_BYTES), 0, None, None).unwrap();
    assert!(log.range(Range::new(KeyRange { start: Some("c".into()), ..KeyRange::default() })).entries.len() == 2);
}

#[test]
fn a_deleted_key_begins_again() {
    let mut log = Log::default();
    log.put("k", 0, None, None).unwrap();
    log.put("k", 1, None, None).unwrap();
    let mut delete = |version| {
        let cx = log.cx();
        let reply = log.state.delete(&cx, "k", version, None).unwrap();
        (reply.version, reply.err)
    };
    assert_eq!(delete(1), (2, Some(KVError::Version)));
    assert_eq!(delete(2), (0, None));
    assert_eq!(delete(2), (0, Some(KVError::NoKey)));
    assert_eq!(log.names(KeyRange::default()), [""; 0]);
    assert_eq!(log.put("k", 0, None, None).unwrap().version, 1);
}

#[test]
fn a_transaction_does_all_or_the_other_thing() {
    let mut log = Log::default();
    log.put("a", 0, None, None).unwrap();
    let put = |key: &str| Operation::Put { key: key.into(), value: "t".into(), lease: None };
    let is = |key: &str, version| Condition::version(key, version);
    let txn = Txn {
        conditions: vec![is("a", 1), is("b", 0)],
        then: vec![put("a"), put("b"), Operation::Delete { key: "c".into() }],
        otherwise: vec![Operation::Get { key: "a".into() }],
        ..Txn::default()
    };
    let (succeeded, results) = log.txn(txn.clone());
    assert!(succeeded);
    assert_eq!(results[0], OperationResult::Put { version: 2 });
    assert_eq!(results[1..], [OperationResult::Put { version: 1 }, OperationResult::Delete { version: 0 }]);
    let (succeeded, results) = log.txn(txn);
    assert!(!succeeded && matches!(&results[..], [OperationResult::Get(got)] if got.version == 2));

    // An unknown lease refuses the whole transaction.
    let unknown = Operation::Put { key: "x".into(), value: String::new(), lease: Some(9_999) };
    let cx = log.cx();
    let refused = log.state.txn(&cx, Txn { then: vec![put("y"), unknown], ..Txn::default() }).unwrap_err();
    assert_eq!((refused.code(), refused.executed()), (Code::NotFound, Executed::No));

    // Its reply stays within a bound, however often it reads a large value.
    let cx = log.cx();
    log.state.put(&cx, "large", &"v".repeat(1 << 20), 0, None, None).unwrap();
    let reads = vec![Operation::Get { key: "large".into() }; 5];
    let cx = log.cx();
    let refused = log.state.txn(&cx, Txn { then: [vec![put("y")], reads].concat(), ..Txn::default() }).unwrap_err();
    assert_eq!((refused.code(), refused.executed()), (Code::ResourceExhausted, Executed::No));
    assert_eq!(log.state.get(&cx, "y").version, 0);
    assert_eq!(log.names(KeyRange::default()), ["a", "b", "large"]);
}

#[test]
fn leases_are_not_listed_while_their_owners_are_too_long_together() {
    let mut log = Log::default();
    let cx = log.cx();
    // Each of these owners takes 6,000 bytes as JSON.
    let mut leases = Vec::new();
    for number in 0..2_800 {
        let cx = log.cx();
        let owner = format!("{}{}", "\u{1}".repeat(1_000), number % 3);
        leases.push(log.state.grant_lease(&cx, 10_000, Some(owner)).unwrap().lease);
        if number == 2_700 {
            assert_eq!(log.state.list_leases(&cx).unwrap().len(), 2_701);
        }
    }
    assert!(log.state.list_leases(&cx).unwrap_err().message().contains("16777216"));
    for lease in leases.drain(2_700..) {
        let cx = log.cx();
        assert!(log.state.revoke_lease(&cx, lease, None));
    }
    assert_eq!(log.state.list_leases(&cx).unwrap().len(), 2_700);
}

#[test]
fn keys_disappear_with_their_lease() {
    let mut log = Log::default();
    let cx = log.cx();
    let lease = log.state.grant_lease(&cx, 10_000, None).unwrap().lease;
    log.put("held", 0, Some(lease), None).unwrap();
    log.put("moved", 0, Some(lease), None).unwrap();
    log.put("moved", 1, None, None).unwrap();
    log.seconds = 9;
    let cx = log.cx();
    log.state.renew_lease(&cx, lease, None).unwrap();
    assert_eq!(log.state.list_leases(&cx).unwrap()[0].keys, 1);
    log.seconds = 18;
    assert_eq!(log.names(KeyRange::default()), ["held", "moved"]);
    log.seconds = 19;
    assert_eq!(log.state.next_lease_due(), Some(Duration::from_secs(19)));
    assert_eq!(log.names(KeyRange::default()), ["moved"], "the lease is over before any command says so");
    let cx = log.cx();
    assert_eq!(log.state.get(&cx, "held").err, Some(KVError::NoKey));
    assert_eq!(log.state.renew_lease(&cx, lease, None).unwrap_err().code(), Code::NotFound);
    assert_eq!(log.put("other", 0, Some(lease), None).unwrap_err().executed(), Executed::No);
    let watcher = log.state.events().watch(View::default(), 0).unwrap();
    assert_eq!(watcher.next_page().unwrap().changes.last().unwrap().value, None);
}

#[test]
fn a_late_holder_of_a_lock_cannot_write() {
    let mut log = Log::default();
    log.put("lock", 0, None, None).unwrap();
    let fence = Fence { lock: "lock".into(), token: log.revision };
    assert_eq!(log.put("k", 0, None, Some(fence.clone())).unwrap().version, 1);
    log.put("lock", 1, None, None).unwrap();
    let late = log.put("k", 1, None, Some(fence.clone())).unwrap_err();
    assert_eq!((late.code(), late.executed()), (Code::FailedPrecondition, Executed::No));
    let cx = log.cx();
    assert!(log.state.delete(&cx, "k", 1, Some(fence)).is_err());
    assert_eq!(log.state.get(&cx, "k").version, 1);
}

#[test]
fn a_snapshot_has_everything_and_those_of_earlier_versions_can_be_read() {
    let mut log = Log::default();
    let cx = log.cx();
    let lease = log.state.grant_lease(&cx, 5_000, None).unwrap().lease;
    for key in 0..100 {
        log.put(&format!("k{key}\n"), 0, (key % 3 == 0).then_some(lease), None).unwrap();
    }
    let mut snapshot = log.state.snapshot();
    assert_eq!(KvState::count_keys(&mut log.state.snapshot()).unwrap(), 100);
    let before = log.range(Range::new(KeyRange::default()));
    log.put("later", 0, None, None).unwrap();
    let mut copy = KvState::default();
    copy.restore(&mut snapshot).unwrap();
    let cx = ApplyContext::new(before.revision, Duration::ZERO, 0);
    assert_eq!(copy.range(&cx, Range::new(KeyRange::default())), before);
    assert_eq!(copy.list_leases(&cx).unwrap()[0].keys, 34);
    assert_eq!(copy.next_lease_due(), Some(Duration::from_secs(5)));

    copy.restore(&mut &b"[\"a\",\"x\",3]\n[\"b\",\"\",1]\n[\"none\",\"\",0]\n"[..]).unwrap();
    assert_eq!((copy.names.len(), copy.store.len()), (2, 2));
    let entries = copy.range(&cx, Range::new(KeyRange::default())).entries;
    let entries: BTreeMap<_, _> = entries.into_iter().map(|entry| (entry.key, entry.version)).collect();
    assert_eq!(entries, BTreeMap::from([("a".to_owned(), 3), ("b".to_owned(), 1)]));
}

/// Prefetching is invisible to callers, so only this test detects a change in the form of the arguments.
#[tokio::test]
async fn prefetches_find_the_key_in_the_calls_of_our_clients() {
    struct Keys(Mutex<Vec<Option<String>>>);

    #[traitwire::async_trait]
    impl Transport for Keys {
        async fn send(&self, call: Call) -> RpcResult<Bytes> {
            self.0.lock().push(leading_key(std::str::from_utf8(&call.arguments).unwrap()).map(str::to_owned));
            Err(RpcError::invalid_argument("only the arguments matter"))
        }
    }

    let keys = Arc::new(Keys(Mutex::default()));
    let kv = KvStub::new(RpcClient::with_transport(keys.clone()).build());
    kv.get("größe").await.unwrap_err();
    kv.put("", "value", 1, None, None).await.unwrap_err();
    kv.delete("a/b", 1, None).await.unwrap_err();
    assert_eq!(*keys.0.lock(), ["größe", "", "a/b"].map(|key| Some(key.to_owned())));
    for other in ["", "{}", r#"{"key":"unfinished"#, r#"{"key":7}"#, &format!(r#"{{"key":"{:257}"}}"#, "")] {
        assert_eq!(leading_key(other), None, "{other}");
    }
}

#[test]
fn unknown_fields_are_refused_before_the_log_and_ignored_in_it() {
    use traitwire_raft::rsm::RawStateMachine;
    type Machine = traitwire_raft::replicated::Machine<crate::services::kv::KvCalls<KvState>>;

    let command = r#"{"txn":{"fense":1,"then":[{"put":{"key":"a","value":"1"}}]}}"#;
    assert!(Machine::check_command(command).is_err());
    let mut machine = Machine::default();
    machine.apply_raw(&Log::default().cx(), command).unwrap();
    assert_eq!(machine.state().version("a"), 1);
}

#[test]
fn leases_that_expire_together_end_in_turns_and_count_until_then() {
    let at = |revision, ms| ApplyContext::new(revision, Duration::from_millis(ms), 0).with_version(4);
    let mut state = KvState::default();
    for lease in 1..=1_200 {
        state.grant_lease(&at(lease, 0), 100, Some(format!("{lease:500}"))).unwrap();
        state.put(&at(lease, 0), &lease.to_string(), "", 0, Some(lease), None).unwrap();
    }
    let written = std::io::copy(&mut state.snapshot(), &mut std::io::sink()).unwrap();
    assert!(state.snapshot_bytes_estimate().unwrap() > written);
    for ended in [500, 500, 200] {
        let cx = at(2_000, 100);
        let mut timers = 0;
        assert_eq!(state.get(&cx, "1200").version, 1, "a query sees what a command would");
        assert_eq!(state.expire_leases(&cx), ended);
        cx.peek_effects(|effect| timers += usize::from(matches!(effect, traitwire_raft::rsm::Effect::Set { .. })));
        assert_eq!(timers, state.lease_count().min(1));
    }
    assert_eq!(state.snapshot_bytes_estimate(), Some(0));
}

#[test]
fn a_put_frees_space_only_if_the_quota_counts_less_after_it() {
    let mut state = KvState::default();
    state.put(&ApplyContext::new(1, Duration::ZERO, 0), "k", "four", 0, None, None).unwrap();
    for (rest, frees) in [(r#""abc""#, true), (r#""\u0001""#, false), (r#""abc","lease":7"#, false)] {
        assert_eq!(state.frees_space("put", &format!(r#"{{"key":"k","value":{rest}}}"#)), frees, "{rest}");
    }
}

#[test]
fn the_owner_of_a_lease_has_a_limit() {
    use traitwire_raft::replicated::Replicated;
    let grant = |bytes| format!(r#"{{"ttl_ms":100,"owner":"{}"}}"#, "o".repeat(bytes));
    let is_valid = |bytes| crate::services::kv::KvCalls::<KvState>::check("lease.grant", &grant(bytes)).is_ok();
    assert!(is_valid(1_024) && !is_valid(1_025));
}
