//! Clients that change several keys together, and watch them from one node after the other.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use traitwire::Code;
use traitwire::stream::StreamExt;
use traitwire_checker::{WatchRecord, check_together};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::{self, KeyRange, Operation, Txn};
use traitwire_kv::services::watch::{KvWatch as _, KvWatchStub};

use super::load::Work;
use super::log::RunLog;
use super::wire::{End, Net};
use super::world::World;
use crate::violation::{Rule, Violation, ensure};

/// What the names of the changed keys begin with.
const PREFIX: &str = "w/";
/// The last key, which is written after everything else.
const LAST: &str = "w/last";
/// How many other keys there are.
const KEYS: u64 = 5;
/// How long a watcher may take to receive the last change.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);

/// All watchers of a run.
pub(super) struct Watchers {
    running: JoinSet<Result<WatchRecord, Violation>>,
    /// Whether the last change is made.
    is_over: watch::Sender<bool>,
}

impl Watchers {
    /// Lets a client at each of these ends watch, and write as one of those who are `working`.
    pub(super) fn begin(world: &World, ends: Range<End>, work: Work, working: &mut JoinSet<()>) -> Self {
        let is_over = watch::Sender::new(false);
        let mut running = JoinSet::new();
        for end in ends {
            let random = fastrand::Rng::with_seed(world.plan.seed ^ end);
            let watcher = Watcher { net: world.net.clone(), log: world.log.clone(), end, random };
            working.spawn(watcher.clone().write(work));
            running.spawn(watcher.watch(is_over.subscribe()));
        }
        Self { running, is_over }
    }

    /// Checks what they have received, once there are no more faults.
    pub(super) async fn check(mut self, kv: &ClusterKvClient) -> Result<(), Violation> {
        if self.running.is_empty() {
            return Ok(());
        }
        let lost = |error| Violation::new(Rule::Liveness, format!("the last change fails: {error}"));
        let then = vec![put(LAST, "")];
        kv.stub().txn(Txn { then, ..Txn::default() }).await.map_err(lost)?;
        let page = kv.stub().range(kv::Range::new(KeyRange::with_prefix(PREFIX))).await.map_err(lost)?;
        let entries = page.entries.into_iter();
        let held: Vec<_> = entries.map(|it| (it.key, (it.value.unwrap_or_default(), it.version))).collect();
        self.is_over.send_replace(true);
        let mut records = Vec::new();
        while let Some(watched) = self.running.join_next().await {
            let record = watched.map_err(|panic| Violation::new(Rule::NoPanic, panic.to_string()))??;
            let known = record.keys().iter().filter(|(key, _)| key.starts_with(PREFIX));
            ensure(known.eq(held.iter().map(|(key, held)| (key, held))), Rule::Watches, || {
                format!("a watcher knows {:?}, and the store has {held:?}", record.keys())
            })?;
            records.push(record);
        }
        check_together(&records).map_err(|violation| Violation::new(Rule::Watches, violation.to_string()))
    }
}

/// A client that works and watches.
#[derive(Clone)]
struct Watcher {
    net: Arc<Net>,
    log: Arc<RunLog>,
    end: End,
    random: fastrand::Rng,
}

impl Watcher {
    /// Changes some keys together, again and again.
    async fn write(mut self, work: Work) {
        let kv = ClusterKvClient::with_clients(self.net.clients(self.end));
        let mut written = 0;
        while Instant::now() < work.end {
            let changes = (0..self.random.u64(1..4)).map(|_| {
                let key = format!("{PREFIX}{}", self.random.u64(0..KEYS));
                written += 1;
                if self.random.u8(0..4) == 0 {
                    Operation::Delete { key }
                } else {
                    put(&key, &format!("{}-{written}", self.end))
                }
            });
            let then = changes.collect();
            // Calls may fail while nodes are down.
            let _ = kv.stub().txn(Txn { then, ..Txn::default() }).await;
            sleep(Duration::from_micros(work.think_us.draw(&mut self.random))).await;
        }
    }

    /// Watches one node after the other, until the last change has come.
    async fn watch(mut self, mut over: watch::Receiver<bool>) -> Result<WatchRecord, Violation> {
        let ranges = if self.random.bool() { vec![KeyRange::with_prefix(PREFIX)] } else { Vec::new() };
        let mut record = WatchRecord::new(ranges.clone());
        let nodes: Vec<_> = self.net.clients(self.end).map(KvWatchStub::new).collect();
        let mut last = None;
        while !record.keys().contains_key(LAST) {
            if *over.borrow_and_update() {
                let end = *last.get_or_insert_with(|| Instant::now() + CATCH_UP_MAX);
                ensure(Instant::now() < end, Rule::Liveness, || {
                    format!("c{} has not received the last change, after {:?}", self.end, record.revision())
                })?;
            }
            let node = &nodes[self.random.usize(0..nodes.len())];
            let patience = Duration::from_millis(self.random.u64(20..2_000));
            let after = record.revision();
            let reports = match timeout(patience, node.watch(ranges.clone(), after, true, true)).await {
                Ok(Ok(reports)) => reports,
                // That node has forgotten too much.
                Ok(Err(error)) if error.code() == Code::OutOfRange => {
                    self.log.line(|| format!("c{} begins again: {error}", self.end));
                    record.forget();
                    continue;
                }
                Ok(Err(_)) | Err(_) => {
                    sleep(Duration::from_millis(10)).await;
                    continue;
                }
            };
            record.resume();
            let until = Instant::now() + patience;
            let mut reports = pin!(reports.take_until(sleep_until(until)));
            while let Some(Ok(report)) = reports.next().await {
                self.log.line(|| format!("c{} learns {report:?}", self.end));
                record.take(&report).map_err(|violation| Violation::new(Rule::Watches, violation.to_string()))?;
            }
        }
        Ok(record)
    }
}

fn put(key: &str, value: &str) -> Operation {
    Operation::Put { key: key.to_owned(), value: value.to_owned(), lease: None }
}
