//! The same random calls to etcd and to the store get the same replies.
//!
//! Revisions are other numbers there, so each is compared by the call that has caused it. These differences are known,
//! and the script avoids them:
//!
//! | call | store | etcd | reason |
//! |---|---|---|---|
//! | a put with a wrong version, and a lease that has ended | `not_found` | `Version` | etcd looks at the lease last |
//! | a page of more than 1 MiB | ends there | has `limit` keys | the store limits its replies |
//! | a transaction that reads more than 4 MiB | is refused | reads them | nodes keep replies until clients have them |

use std::collections::BTreeMap;
use std::fmt;

use fastrand::Rng;
use serde_json::{Value, json};
use traitwire::RpcResult;
use traitwire::stream::StreamExt;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::{Condition, Fence, KeyRange, Operation, Range, Txn};
use traitwire_kv::services::watch::{Changes, KvWatch as _};

use super::etcd::{Etcd, programs};
use crate::common::process::ServerProcess;
use crate::common::wait::soon;

/// How many calls there are; `TRAITWIRE_ETCD_STEPS` sets another number.
const STEPS: u64 = 5_000;
/// The script uses few keys, so that calls meet each other.
const KEYS: usize = 12;

/// An engine, and which of its revisions belongs to which call.
struct Engine {
    kv: ClusterKvClient,
    /// The calls that have changed something, by their revisions.
    steps: BTreeMap<u64, u64>,
}

/// A call of the script. It names revisions by the calls that have caused them.
enum Step {
    Get(String),
    Put { key: String, value: String, version: u64 },
    Delete { key: String, version: u64 },
    Range(Range),
    Txn(Txn),
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn etcd_and_the_store_agree() {
    let seed = crate::common::seed();
    let steps = std::env::var("TRAITWIRE_ETCD_STEPS").map_or(STEPS, |steps| steps.parse().unwrap());
    for program in programs() {
        println!("{steps} calls of {} and the store: TRAITWIRE_TEST_SEED={seed}", program.display());
        let etcd = Etcd::start(&program, 1).await;
        let store = ServerProcess::start(["--memory"]).await;
        let mut engines = [ClusterKvClient::new([store.url().to_owned()], 1), etcd.client()].map(Engine::new);
        let mut watches = Vec::new();
        for engine in &engines {
            watches.push(soon(engine.kv.watcher().watch(Vec::new(), None, true, false)).await.unwrap());
        }
        let mut random = Rng::with_seed(seed);
        let mut versions = BTreeMap::new();
        for number in 1..=steps {
            let step = Step::random(&mut random, number, &versions);
            let mut replies = Vec::new();
            for engine in &mut engines {
                replies.push(engine.run(number, &step).await);
            }
            assert_eq!(replies[0], replies[1], "call {number}, {step}");
            remember(&mut versions, &replies[0]);
        }

        // Both have reported the same changes.
        let mut reported = Vec::new();
        for (engine, mut watch) in engines.iter_mut().zip(watches) {
            soon(engine.kv.stub().txn(Txn { then: vec![put("end".to_owned(), "")], ..Txn::default() })).await.unwrap();
            let mut changes = Vec::new();
            while changes.last().is_none_or(|last: &Value| last["key"] != "end") {
                let report: Changes = soon(watch.next()).await.unwrap().unwrap();
                let report = report.changes.into_iter().map(|change| engine.by_step(json!(change)));
                changes.extend(report);
            }
            reported.push(changes);
        }
        assert!(reported[0].len() as u64 > steps / 10, "only {} changes", reported[0].len());
        for (place, (one, other)) in reported[0].iter().zip(&reported[1]).enumerate() {
            assert_eq!(one, other, "change {place}");
        }
        assert_eq!(reported[0].len(), reported[1].len());
    }
}

impl Engine {
    fn new(kv: ClusterKvClient) -> Self {
        Self { kv, steps: BTreeMap::new() }
    }

    /// Makes a call, and returns its reply in a form that both engines share.
    async fn run(&mut self, number: u64, step: &Step) -> Value {
        let stub = self.kv.stub();
        let reply = match step {
            Step::Get(key) => reply(soon(stub.get(key)).await),
            Step::Put { key, value, version } => {
                let put = reply(soon(stub.put(key, value, *version, None, None)).await);
                // The reply has no revision, but the key has one.
                let found = soon(stub.range(Range::new(KeyRange::only(key)))).await.unwrap();
                if let (Some(entry), Some(Value::Null)) = (found.entries.first(), put.get("err")) {
                    self.steps.insert(entry.revision, number);
                }
                json!([put, found])
            }
            Step::Delete { key, version } => reply(soon(stub.delete(key, *version, None)).await),
            Step::Range(range) => reply(soon(stub.range(range.clone())).await),
            Step::Txn(txn) => {
                let mut txn = txn.clone();
                for condition in &mut txn.conditions {
                    condition.revision = condition.revision.map(|step| self.revision_of(step));
                }
                let fences = txn.conditions.iter_mut().filter_map(|condition| condition.fence.as_mut());
                for fence in fences.chain(txn.fence.as_mut()) {
                    fence.token = self.revision_of(fence.token);
                }
                reply(soon(stub.txn(txn)).await)
            }
        };
        let is_write = match step {
            Step::Delete { .. } => reply["err"].is_null(),
            Step::Txn(_) => reply["results"].as_array().is_some_and(|results| results.iter().any(is_change)),
            Step::Get(_) | Step::Put { .. } | Step::Range(_) => false,
        };
        if is_write && let Some(revision) = reply["revision"].as_u64() {
            self.steps.insert(revision, number);
        }
        self.by_step(reply)
    }

    /// The revision that a call has caused. If it has changed nothing, that is one that no key has.
    fn revision_of(&self, step: u64) -> u64 {
        const OF_NOTHING: u64 = 1 << 60;
        let found = self.steps.iter().rev().find(|(_, other)| **other == step);
        if step == 0 { 0 } else { found.map_or(OF_NOTHING, |(revision, _)| *revision) }
    }

    /// Replaces each revision by the last call that had changed something then.
    fn by_step(&self, mut reply: Value) -> Value {
        match &mut reply {
            Value::Array(items) => items.iter_mut().for_each(|item| *item = self.by_step(item.take())),
            Value::Object(fields) => {
                for (name, value) in fields {
                    *value = if name == "revision"
                        && let Some(revision) = value.as_u64()
                    {
                        json!(self.steps.range(..=revision).next_back().map(|(_, step)| step))
                    } else {
                        self.by_step(value.take())
                    };
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
        reply
    }
}

fn is_change(result: &Value) -> bool {
    !result["put"].is_null() || result["delete"]["version"].as_u64().is_some_and(|version| version > 0)
}

/// What a caller can see of a reply: of an error, the code and whether it was executed.
fn reply<T: serde::Serialize>(result: RpcResult<T>) -> Value {
    match result {
        Ok(reply) => json!(reply),
        Err(error) => json!({ "code": error.code(), "executed": format!("{:?}", error.executed()) }),
    }
}

/// Notes the versions in a reply, so that the script can often name the right one.
fn remember(versions: &mut BTreeMap<String, u64>, reply: &Value) {
    match reply {
        Value::Array(items) => items.iter().for_each(|item| remember(versions, item)),
        Value::Object(fields) => {
            if let (Some(Value::String(key)), Some(version)) = (fields.get("key"), fields.get("version")) {
                versions.insert(key.clone(), version.as_u64().unwrap_or(0));
            }
            fields.values().for_each(|value| remember(versions, value));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

fn put(key: String, value: &str) -> Operation {
    Operation::Put { key, value: value.to_owned(), lease: None }
}

fn key(random: &mut Rng) -> String {
    const SHAPES: [&str; 4] = ["a/", "a/b/", "é/", "a0"];
    format!("{}{}", SHAPES[random.usize(..SHAPES.len())], random.usize(..KEYS / SHAPES.len()))
}

impl Step {
    fn random(random: &mut Rng, number: u64, versions: &BTreeMap<String, u64>) -> Self {
        let key_of = key(random);
        let known = versions.get(&key_of).copied().unwrap_or(0);
        let version = [known, known, known, known + 1, 0, 1, u64::MAX][random.usize(..7)];
        match random.u8(..10) {
            0 => Self::Get(key_of),
            1..4 => Self::Put { key: key_of, value: number.to_string(), version },
            4 => Self::Delete { key: key_of, version },
            5..7 => Self::Range(range(random)),
            _ => Self::Txn(txn(random, number, versions)),
        }
    }
}

fn range(random: &mut Rng) -> Range {
    let text = |random: &mut Rng| {
        let key = key(random);
        // Any prefix of a key that is still text.
        let ends: Vec<_> = key.char_indices().map(|(end, _)| end).chain([key.len()]).collect();
        key[..ends[random.usize(..ends.len())]].to_owned()
    };
    let mut some = |share: f64| (random.f64() < share).then(|| text(random));
    let prefix = some(0.5);
    let start = some(0.3);
    let end = some(0.3);
    let after = some(0.3);
    let keys_only = random.bool();
    Range { prefix, start, end, after, limit: random.u32(0..9), keys_only }
}

/// Sometimes returns a fence, which holds if one of the latest calls happens to have put its key.
fn fence(random: &mut Rng, number: u64) -> Option<Fence> {
    (random.u8(..6) == 0).then(|| Fence { lock: key(random), token: number.saturating_sub(random.u64(1..4)) })
}

fn txn(random: &mut Rng, number: u64, versions: &BTreeMap<String, u64>) -> Txn {
    let conditions = (0..random.usize(..3)).map(|_| {
        let key = key(random);
        let known = versions.get(&key).copied().unwrap_or(0);
        let version = random.bool().then(|| if random.u8(..4) == 0 { random.u64(..3) } else { known });
        let revision = (random.u8(..4) == 0).then(|| number.saturating_sub(random.u64(..20)));
        Condition {
            version,
            revision,
            absent: random.u8(..8) == 0,
            fence: fence(random, number),
            ..Condition::exists(key)
        }
    });
    let conditions = conditions.collect();
    let fence = fence(random, number);
    let mut operations = || {
        let operations = (0..random.usize(..4)).map(|place| match random.u8(..3) {
            0 => Operation::Get { key: key(random) },
            1 => put(key(random), &format!("{number}.{place}")),
            _ => Operation::Delete { key: key(random) },
        });
        operations.collect()
    };
    Txn { conditions, then: operations(), otherwise: operations(), fence, ..Txn::default() }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Get(key) => write!(f, "get {key}"),
            Self::Put { key, value, version } => write!(f, "put {key} {value} at version {version}"),
            Self::Delete { key, version } => write!(f, "delete {key} at version {version}"),
            Self::Range(range) => write!(f, "range {}", json!(range)),
            Self::Txn(txn) => write!(f, "txn {}", json!(txn)),
        }
    }
}
