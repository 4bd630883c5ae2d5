//! Reads the rows of waiting calls side by side, while the disk is slow.
//!
//! Calls run one at a time, so each read of theirs that misses the cache holds up all others. Once reads are slow
//! (`speed`), the node watches which keys each method builds from its arguments (`rule`, `learned`). Before the next
//! calls run, a pool of threads (`pool`) reads the keys that those rules predict.
//!
//! Invariants:
//! - The pool only fills the cache of the base, and hands no row to a call. So a wrong guess changes no result.
//! - While reads are fast, no call is parsed or watched, and no thread runs.

mod arguments;
mod learned;
mod pool;
mod rule;
mod speed;
#[cfg(all(test, feature = "tables"))]
mod tests;

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use traitwire::sync::Mutex;

pub(crate) use self::arguments::Call;
use self::learned::LearnedRules;
pub(crate) use self::pool::Priority;
use self::pool::{Batch, Completion, Pool};
use self::speed::ReadSpeed;
use super::backend::{Backend, OpenBase};
use super::base::BaseView;
use super::damage::Damage;
use super::lookup::Lookup;
use crate::services::raft::Index;

/// The most rows that are read ahead for commands, and again for all queries together.
pub(crate) const ROWS_MAX: usize = 256;

/// Those rows also take at most about this part of the cache, which would otherwise evict them before their calls run.
const CACHE_PART: u64 = 16;

/// A plan covers at most this many calls, and ends once it has parsed this much of their arguments. It is made on the
/// node's thread.
pub(crate) const CALLS_MAX: usize = 256;
pub(crate) const CALL_BYTES_MAX: usize = 1 << 20;

/// How long a call waits for the pool before it reads its rows by itself. A leader whose disk hangs then stalls, and is
/// replaced once its watchdog gives up.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Only this many lookups of one call are watched, or read ahead.
const LOOKUPS_PER_CALL_MAX: usize = 64;

thread_local! {
    /// The lookups of the call that is watched on this thread, if one is.
    static WATCHED: RefCell<Option<Vec<Lookup>>> = const { RefCell::new(None) };
}

/// What the tables of one node know about their calls and their disk.
pub(crate) struct ReadAhead {
    /// `None` without a directory. Rows in memory need no help, and a simulation must not depend on the real clock.
    cache_bytes: Option<u64>,
    speed: Arc<ReadSpeed>,
    rules: Mutex<LearnedRules>,
    pool: Pool,
    counters: Counters,
}

#[derive(Default)]
struct Counters {
    blocking_ns: AtomicU64,
    waited_ns: AtomicU64,
    rows: AtomicU64,
}

/// What reading rows has cost since the start.
pub(crate) struct ReadCosts {
    /// For how long calls have read by themselves, and so have held up all others.
    pub(crate) blocking: Duration,
    /// For how long calls have waited for the pool, summed over all of them.
    pub(crate) waited: Duration,
    /// The lookups that were given to the pool.
    pub(crate) rows_read_ahead: u64,
}

/// A call whose lookups are being collected.
pub(crate) struct Watch<'a>(&'a ReadAhead);

impl Watch<'_> {
    /// Learns from the call, which has ended. `None` stands for one without a method and arguments.
    pub(crate) fn learn(self, call: Option<Call<'_>>) {
        let lookups = WATCHED.take().unwrap_or_default();
        if let Some(call) = call {
            self.0.rules.lock().learn(call, &lookups);
        }
        // Otherwise one slow read would last for as long as calls read nothing.
        self.0.speed.note_read(Duration::ZERO);
    }
}

/// What a plan was made from. Once this differs, the same calls have rows that were not read for them.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Basis {
    trusted_rule_count: u64,
    /// The index and the size of the base, one of which each flush or compaction changes.
    files: Option<(Index, u64)>,
}

/// The rows to read for the next calls.
pub(crate) struct Plan {
    /// How many of the calls it covers. That is at least one, if there are any.
    pub(crate) call_count: usize,
    pub(crate) basis: Basis,
    lookups: Vec<Lookup>,
    /// The sum of the weights of the lookups.
    weight: usize,
    base: Option<(Arc<dyn BaseView>, Arc<Damage>)>,
}

impl Plan {
    pub(crate) fn is_empty(&self) -> bool {
        self.lookups.is_empty()
    }

    /// How much of [`ROWS_MAX`] it takes.
    pub(crate) fn weight(&self) -> usize {
        self.weight
    }
}

/// As how many of [`ROWS_MAX`] a lookup counts that brings this much into the cache.
fn weight_of(warmed_bytes: u64, cache_bytes: u64) -> usize {
    let bytes_per_row = cache_bytes / CACHE_PART / ROWS_MAX as u64;
    // Rounded to the nearest, since a block has a little more than 4 KiB.
    ((warmed_bytes + bytes_per_row / 2) / bytes_per_row.max(1)).clamp(1, ROWS_MAX as u64) as usize
}

/// What tables report.
impl ReadAhead {
    pub(super) fn new(backend: &Backend) -> Self {
        let cache_bytes = match backend {
            Backend::Directory { cache_bytes, .. } => Some(*cache_bytes),
            Backend::Simulated(_) | Backend::Memory => None,
        };
        let speed = Arc::<ReadSpeed>::default();
        let pool = Pool::new(speed.clone(), cache_bytes.unwrap_or(0));
        Self { cache_bytes, speed, rules: Mutex::default(), pool, counters: Counters::default() }
    }

    /// Notes a lookup of the running call, if that is watched. Lookups of rows in memory count too: they show just as
    /// well whether a rule is right.
    pub(super) fn note_lookup(&self, lookup: impl FnOnce() -> Lookup) {
        // Asking that is cheaper than reaching the thread-local.
        if !self.is_needed() {
            return;
        }
        WATCHED.with_borrow_mut(|watched| {
            if let Some(lookups) = watched
                && lookups.len() < LOOKUPS_PER_CALL_MAX
            {
                lookups.push(lookup());
            }
        });
    }

    /// Runs a call's own read of the base, and notes how long it takes.
    pub(super) fn time_read<T>(&self, read: impl FnOnce() -> T) -> T {
        if self.cache_bytes.is_none() {
            return read();
        }
        let (result, took) = self.speed.time(read);
        add_time(&self.counters.blocking_ns, took);
        result
    }

    /// Drops the reads that wait, and blocks until the others have ended.
    pub(super) fn close(&self) {
        self.pool.close();
    }
}

/// Calls that wait for their rows.
pub(crate) struct Waiting<'a> {
    read_ahead: &'a ReadAhead,
    call_count: usize,
    began: Instant,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        add_time(&self.read_ahead.counters.waited_ns, self.began.elapsed().saturating_mul(self.call_count as u32));
    }
}

/// What those who run calls use.
impl ReadAhead {
    /// Whether reads have lately been slow. Otherwise nothing below is worth its time.
    pub(crate) fn is_needed(&self) -> bool {
        self.speed.is_slow()
    }

    /// Begins to collect the lookups of a call that is about to run on this thread. `None` while reads are fast.
    pub(crate) fn begin_watch(&self) -> Option<Watch<'_>> {
        if !self.is_needed() {
            return None;
        }
        WATCHED.set(Some(Vec::new()));
        Some(Watch(self))
    }

    pub(super) fn basis(&self, base: Option<&OpenBase>) -> Basis {
        let view = base.map(|opened| opened.base.view());
        let files = view.map(|view| (view.index(), view.file_bytes()));
        Basis { trusted_rule_count: self.rules.lock().trusted_count(), files }
    }

    /// Predicts the rows of as many calls as fit the bounds. `None` stands for a call that cannot be predicted.
    pub(super) fn plan<'a>(&self, base: Option<&OpenBase>, calls: impl Iterator<Item = Option<Call<'a>>>) -> Plan {
        let basis = self.basis(base);
        let base = base.map(|opened| (opened.base.view(), opened.damage.clone()));
        let weigh = |lookup: &Lookup| {
            let warmed_bytes = base.as_ref().map_or(0, |(view, _)| view.warmed_bytes(lookup));
            weight_of(warmed_bytes, self.cache_bytes.unwrap_or(0))
        };
        let mut plan = Plan { call_count: 0, basis, lookups: Vec::new(), weight: 0, base: base.clone() };

        let rules = self.rules.lock();
        let mut call_bytes = 0;
        for call in calls.take(CALLS_MAX) {
            let lookups = call.map(|call| rules.predict(call)).unwrap_or_default();
            let weights = Vec::from_iter(lookups.iter().map(weigh));
            let fits = plan.weight + weights.iter().sum::<usize>() <= ROWS_MAX;
            // The first call is covered in any case, with those of its lookups that fit.
            if plan.call_count > 0 && (!fits || call_bytes >= CALL_BYTES_MAX) {
                break;
            }
            for (lookup, weight) in lookups.into_iter().zip(weights) {
                if plan.weight + weight <= ROWS_MAX {
                    plan.weight += weight;
                    plan.lookups.push(lookup);
                }
            }
            call_bytes += call.map_or(0, |call| call.arguments.len());
            plan.call_count += 1;
        }
        plan
    }

    /// Has the rows of a plan read, and waits until they are. `held` is dropped only then, even if this future is.
    pub(crate) async fn read(&self, plan: Plan, priority: Priority, held: impl Send + Sync + 'static) {
        let (completion, completed) = oneshot::channel::<()>();
        self.start(plan, priority, Box::new((held, completion)));
        // Nothing is ever sent: the wait ends when the sender is dropped.
        let _ = tokio::time::timeout(WAIT_MAX, completed).await;
    }

    /// The same for commands, on a thread that has nothing else to do.
    pub(crate) fn read_blocking(&self, plan: Plan) {
        let _waiting = self.count_wait(&plan);
        let (completion, completed) = mpsc::channel::<()>();
        self.start(plan, Priority::Commands, Box::new(completion));
        let _ = completed.recv_timeout(WAIT_MAX);
    }

    /// Gives the rows of a plan to the pool. `completion` is dropped once all are read or given up.
    fn start(&self, plan: Plan, priority: Priority, completion: Completion) {
        let Some((view, damage)) = plan.base else { return };
        self.counters.rows.fetch_add(plan.lookups.len() as u64, Ordering::Relaxed);
        self.pool.read(Batch::new(view, damage, completion), plan.lookups, priority);
    }

    /// Counts the time until the result is dropped as a wait of each call of a plan.
    pub(crate) fn count_wait(&self, plan: &Plan) -> Waiting<'_> {
        Waiting { read_ahead: self, call_count: plan.call_count, began: Instant::now() }
    }

    /// Whether the rows are on a real disk.
    pub(crate) fn measures_reads(&self) -> bool {
        self.cache_bytes.is_some()
    }

    /// How long the last reads of rows have taken on average. Those from the cache count too.
    pub(crate) fn mean_read_time(&self) -> Duration {
        self.speed.mean()
    }

    pub(crate) fn costs(&self) -> ReadCosts {
        let Counters { blocking_ns, waited_ns, rows } = &self.counters;
        ReadCosts {
            blocking: Duration::from_nanos(blocking_ns.load(Ordering::Relaxed)),
            waited: Duration::from_nanos(waited_ns.load(Ordering::Relaxed)),
            rows_read_ahead: rows.load(Ordering::Relaxed),
        }
    }
}

fn add_time(total_ns: &AtomicU64, time: Duration) {
    total_ns.fetch_add(time.as_nanos() as u64, Ordering::Relaxed);
}
