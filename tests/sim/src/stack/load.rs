//! Clients of whole nodes: some read and write keys, and others contend for the lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use traitwire::{Executed, KVError, KvClient, Version};
use traitwire_checker::{Input, Outcome};
use traitwire_kv::call::CallError;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::kv_single::client::SingleKvClient;
use traitwire_kv::lock::Lock;

use super::history::RunHistory;
use super::log::RunLog;
use crate::network::Span;
use crate::violation::{Rule, Violation};

/// How long a client waits for a reply.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a client holds the lock.
const HOLD: Duration = Duration::from_millis(2);

/// A client whose calls are recorded.
pub(super) struct Client {
    pub(super) id: u64,
    pub(super) store: StoreClient,
    pub(super) history: Arc<RunHistory>,
}

/// How a client reaches the nodes.
pub(super) enum StoreClient {
    /// All of them.
    Cluster(ClusterKvClient),
    /// One node only, like a single server.
    Single(SingleKvClient),
}

/// What a client does, and until when.
#[derive(Clone, Copy)]
pub(super) struct Work {
    pub(super) keys: u64,
    pub(super) think_us: Span,
    pub(super) end: Instant,
}

impl Client {
    /// Reads and writes keys, each write with the version that the client knows.
    pub(super) async fn work(&self, work: Work, mut random: fastrand::Rng) {
        let mut versions = vec![0; usize::try_from(work.keys).expect("there are few")];
        let mut written = 0;
        while Instant::now() < work.end {
            let place = random.usize(0..versions.len());
            let key = key(place as u64);
            let known = &mut versions[place];
            if random.u8(0..3) == 0 {
                *known = self.get(&key).await.unwrap_or(*known);
            } else {
                written += 1;
                let is_guess = matches!(self.store, StoreClient::Cluster(_)) && random.u8(0..10) == 0;
                let version = if is_guess { random.u64(0..*known + 2) } else { *known };
                let value = format!("{}-{written}", self.id);
                match self.put(&key, value, version).await {
                    Some(Ok(())) => *known = version + 1,
                    // Another client was faster, or the outcome is unknown.
                    _ => *known = self.get(&key).await.unwrap_or(*known),
                }
            }
            sleep(Duration::from_micros(work.think_us.draw(&mut random))).await;
        }
    }

    /// The version of a key, 0 if it does not exist; `None` if there was no reply.
    pub(super) async fn get(&self, key: &str) -> Option<Version> {
        let call = self.history.invoke(self.id, key, Input::Get);
        let result = match &self.store {
            StoreClient::Cluster(client) => client.try_get(key, PATIENCE).await,
            StoreClient::Single(client) => client.try_get(key, PATIENCE).await,
        };
        match result {
            Ok((value, version)) => {
                self.history.complete(self.id, call, Outcome::Value { value, version });
                Some(version)
            }
            Err(CallError::Kv(KVError::NoKey)) => {
                self.history.complete(self.id, call, Outcome::NoKey);
                Some(0)
            }
            Err(other @ (CallError::Kv(_) | CallError::OtherVersion { .. })) => {
                let what = format!("c{} got {other:?} from a get", self.id);
                self.history.log.broken(Violation::new(Rule::Linearizable, what));
                None
            }
            Err(CallError::Rpc(error)) => {
                self.history.unknown(self.id, &error.to_string());
                None
            }
        }
    }

    /// The result of a put; `None` if there was no reply.
    async fn put(&self, key: &str, value: String, version: Version) -> Option<Result<(), KVError>> {
        let call = self.history.invoke(self.id, key, Input::Put { value: value.clone(), version });
        let result = match &self.store {
            StoreClient::Cluster(client) => client.try_put(key, &value, version, PATIENCE).await,
            StoreClient::Single(client) => client.try_put(key, &value, version, PATIENCE).await,
        };
        let (outcome, result) = match result {
            Ok(()) => (Outcome::Ok, Ok(())),
            Err(CallError::Kv(error)) => (outcome(error), Err(error)),
            Err(CallError::OtherVersion { .. }) => (outcome(KVError::Version), Err(KVError::Version)),
            Err(CallError::Rpc(error)) => {
                match error.executed() {
                    Executed::No => self.history.never(self.id, value, &error.to_string()),
                    Executed::Unknown => self.history.unknown(self.id, &error.to_string()),
                }
                return None;
            }
        };
        self.history.complete(self.id, call, outcome);
        Some(result)
    }
}

/// The name of a key.
pub(super) fn key(place: u64) -> String {
    format!("k{place}")
}

fn outcome(error: KVError) -> Outcome {
    match error {
        KVError::NoKey => Outcome::NoKey,
        KVError::Version => Outcome::Version,
        KVError::Maybe => Outcome::Maybe,
    }
}

/// What clients that contend for the lock observe.
#[derive(Default)]
pub(super) struct Contest {
    inside: AtomicBool,
    latest: AtomicU64,
    pub(super) cycles: AtomicU64,
}

impl Contest {
    /// Acquires and releases the lock again and again. No other client holds it, and tokens rise.
    pub(super) async fn contend(&self, kv: Arc<dyn KvClient>, log: &RunLog, end: Instant) {
        let lock = Lock::new(kv, "lock");
        while Instant::now() < end {
            let token = lock.acquire().await;
            log.line(|| format!("the lock is held with token {token}"));
            if self.inside.swap(true, Ordering::SeqCst) {
                log.broken(Violation::new(Rule::MutualExclusion, format!("token {token}")));
            }
            let before = self.latest.swap(token, Ordering::SeqCst);
            if token <= before {
                let what = format!("token {token} came after {before}");
                log.broken(Violation::new(Rule::MutualExclusion, what));
            }
            sleep(HOLD).await;
            self.inside.store(false, Ordering::SeqCst);
            let released = lock.release().await;
            log.line(|| format!("token {token}: {released:?}"));
            self.cycles.fetch_add(1, Ordering::SeqCst);
        }
    }
}
