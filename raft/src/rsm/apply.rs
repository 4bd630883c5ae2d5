//! The task that applies committed entries in order, takes snapshots when the log has grown, and ends the waits of
//! callers.

pub(super) mod applied;
pub(super) mod compare;
pub(super) mod replay;
pub(super) mod sessions;
pub(super) mod state;
pub(super) mod tally;

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::Instant;
use traitwire::log::LogThrottle;
use traitwire::sync::Mutex;

use self::applied::Applied;
use self::compare::Comparison;
use self::state::Replica;
use super::large::LARGE_BYTES;
use super::waiters::Waiters;
use super::{RawStateMachine, RsmConfig, deposed, locked, stopping};
use crate::FatalError;
use crate::core::{Committed, RaftRole};
use crate::services::raft::{self, Index, SnapshotMeta, StateDigest, Term};
use crate::services::rsm::{Agreement, StateCheck};
use crate::{ApplyStream, RaftHandle};

/// A snapshot is taken early by up to this part of the log size, at random.
const EARLIEST: f64 = 0.25;

/// The most entries that are applied before other tasks run.
const TURN_ENTRIES: usize = 128;

/// The task.
pub(super) struct Applier<M> {
    raft: Arc<RaftHandle>,
    replica: Arc<Mutex<Replica<M>>>,
    waiters: Waiters,
    applied: Arc<Applied>,
    comparison: Comparison,
    config: RsmConfig,
    /// The size of the entries since the newest snapshot.
    log_bytes: usize,
    /// The size of the last snapshot that was saved or restored. 0 from the start of the next one until it is read.
    snapshot_bytes: Arc<AtomicUsize>,
    /// How early the next snapshot is, from 0 to 1. It is random, so that the nodes do not save their snapshots at the
    /// same time.
    jitter: f64,
    /// The snapshot that is being saved.
    saving: Option<JoinHandle<()>>,
    /// The term in which this node leads, as far as waiting callers know.
    leads_in: Option<Term>,
}

impl<M: RawStateMachine> Applier<M> {
    pub(super) fn new(
        raft: Arc<RaftHandle>,
        replica: Arc<Mutex<Replica<M>>>,
        waiters: Waiters,
        applied: Arc<Applied>,
        check: watch::Sender<Option<StateCheck>>,
        config: RsmConfig,
    ) -> Self {
        Self {
            comparison: Comparison::new(raft.clone(), check),
            raft,
            replica,
            waiters,
            applied,
            config,
            log_bytes: 0,
            snapshot_bytes: Arc::default(),
            jitter: fastrand::f64(),
            saving: None,
            leads_in: None,
        }
    }

    /// Applies entries until the node ends.
    pub(super) async fn run(mut self, apply_stream: ApplyStream) -> Result<(), FatalError> {
        let result = self.apply_all(apply_stream).await;
        self.waiters.close(&stopping());
        if let Some(saving) = &self.saving {
            saving.abort();
        }
        if result.is_err() {
            self.raft.stop().await;
        }
        result?;
        self.raft.join().await
    }

    async fn apply_all(&mut self, mut apply_stream: ApplyStream) -> Result<(), FatalError> {
        let mut status = self.raft.watch();
        let digests = self.raft.digests().clone();
        loop {
            // Committed entries come first, so that callers receive their replies and not the news of a new leader.
            tokio::select! {
                biased;
                committed = apply_stream.next() => match committed {
                    None => return Ok(()),
                    Some(Committed::Entries { first, entries }) => self.apply_in_turns(first, &entries).await?,
                    Some(Committed::Snapshot(meta)) => self.restore(meta).await?,
                },
                Ok(()) = status.changed() => {
                    let now = *status.borrow_and_update();
                    let leads_in = (now.role == RaftRole::Leader).then_some(now.term);
                    // This node may have led and stepped down since the last change. So a follower checks each time.
                    if std::mem::replace(&mut self.leads_in, leads_in) != leads_in || leads_in.is_none() {
                        let over = if leads_in.is_some() { now.term - 1 } else { now.term };
                        self.waiters.end_up_to(over, &deposed(now.leader));
                    }
                }
                () = digests.heard() => self.judge().await,
                saved = ended(&mut self.saving) => {
                    if saved.is_err_and(|error| error.is_panic()) {
                        return Err(FatalError::MachinePanicked);
                    }
                    // The log may have grown enough for another snapshot meanwhile, and perhaps nothing more is written
                    // to it.
                    self.snapshot_if_due();
                }
            }
        }
    }

    /// Compares the digests of the nodes, if this one leads.
    async fn judge(&mut self) {
        if self.leads_in.is_some() {
            let replica = self.replica.clone();
            self.comparison.judge(|index| locked(&replica).digest_at(index)).await;
        }
    }

    /// Applies entries, and lets heartbeats and the first replies leave in between.
    async fn apply_in_turns(&mut self, first: Index, entries: &[raft::Entry]) -> Result<(), FatalError> {
        let mut done = 0;
        loop {
            let end = entries.len().min(done + TURN_ENTRIES);
            done += self.apply_turn(first + done as u64, &entries[done..end])?;
            if done == entries.len() {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }

    /// Applies entries until their commands and replies have [`LARGE_BYTES`], and returns their number.
    fn apply_turn(&mut self, first: Index, entries: &[raft::Entry]) -> Result<usize, FatalError> {
        let mut outcomes = Vec::with_capacity(entries.len());
        let (mut count, mut bytes) = (0, 0);
        let (applied, reports, agreed) = {
            let mut replica = locked(&self.replica);
            replica.prefetch(entries);
            for (index, entry) in (first..).zip(entries) {
                let applied = replica.apply(index, entry).inspect_err(|error| {
                    if let FatalError::Diverged { index, .. } = error {
                        self.comparison.note(*index, Agreement::Differs);
                    }
                })?;
                self.log_bytes += entry.command_bytes();
                bytes += entry.command_bytes() + applied.as_ref().map_or(0, |(_, outcome)| outcome.bytes());
                outcomes.extend(applied);
                count += 1;
                if bytes >= LARGE_BYTES {
                    break;
                }
            }
            (replica.applied, replica.take_reports(), replica.agreed)
        };
        self.waiters.resolve(outcomes.into_iter().map(|(id, outcome)| (id, || outcome.outcome())));
        self.applied.advance(applied);
        if agreed > 0 {
            self.comparison.note(agreed, Agreement::Agreed);
        }
        for digest in reports {
            self.comparison.add_own(digest);
        }
        self.snapshot_if_due();
        Ok(count)
    }

    /// Begins a snapshot if the log has grown enough and no other one is being saved.
    fn snapshot_if_due(&mut self) {
        let is_saving = self.saving.as_ref().is_some_and(|saving| !saving.is_finished());
        if self.config.snapshot_log_bytes == 0 || is_saving {
            return;
        }
        let due = due_after(self.config, self.expected_snapshot_bytes(), self.jitter);
        if self.log_bytes < due || self.comparison.is_disputed() {
            return;
        }
        (self.log_bytes, self.jitter) = (0, fastrand::f64());
        // The state is frozen here, and read while commands continue.
        let (applied, state, digest) = {
            let replica = locked(&self.replica);
            (replica.applied, replica.snapshot(), replica.digest)
        };
        // If this snapshot is not saved, the next attempt must not wait for another log of this size.
        self.snapshot_bytes.store(0, Ordering::Relaxed);
        let state = Counted::new(state, &self.snapshot_bytes);
        let is_asked = self.leads_in.is_some() && !self.raft.is_alone();
        let agreed = is_asked.then(|| self.comparison.claim(StateDigest { index: applied, digest }));
        let (raft, bytes, began) = (self.raft.clone(), self.snapshot_bytes.clone(), Instant::now());
        self.saving = Some(tokio::spawn(async move {
            if let Some(agreed) = agreed
                && !agreed.await
            {
                // The comparison has logged the reason.
                return;
            }
            match raft.save_snapshot(applied, state).await {
                Ok(()) => {
                    let (bytes, took) = (bytes.load(Ordering::Relaxed), began.elapsed());
                    log_snapshot(&TAKEN, || tracing::info!(index = applied, bytes, ?took, "snapshot taken"));
                }
                Err(error) => log_snapshot(&NOT_TAKEN, || {
                    tracing::warn!(%error, "a snapshot could not be saved, so the log keeps growing");
                }),
            }
        }));
    }

    /// The size of the last snapshot, or less if the state has shrunk since.
    fn expected_snapshot_bytes(&self) -> usize {
        let last = self.snapshot_bytes.load(Ordering::Relaxed);
        let is_large = last.saturating_mul(self.config.snapshot_ratio) > self.config.snapshot_log_bytes;
        let estimate = is_large.then(|| locked(&self.replica).machine.snapshot_bytes_estimate()).flatten();
        estimate.and_then(|bytes| usize::try_from(bytes).ok()).map_or(last, |bytes| bytes.min(last))
    }

    async fn restore(&mut self, meta: SnapshotMeta) -> Result<(), FatalError> {
        let index = meta.last_index;
        let snapshot = self.raft.read_snapshot(meta);
        let superseded = snapshot.superseded();
        let snapshot = Counted::new(snapshot, &self.snapshot_bytes);
        let replica = self.replica.clone();
        let restore = move || locked(&replica).restore(index, io::BufReader::new(snapshot));
        match self.raft.with_disk(restore).await.map_err(io::Error::other).flatten() {
            Ok(()) => {
                self.log_bytes = 0;
                self.comparison.forget();
                self.applied.advance(index);
                let bytes = self.snapshot_bytes.load(Ordering::Relaxed);
                log_snapshot(&INSTALLED, || tracing::info!(index, bytes, "snapshot installed"));
                Ok(())
            }
            // The next batch contains the newer snapshot.
            Err(_) if superseded.get() => Ok(()),
            Err(error) => Err(FatalError::Snapshot { index, error: error.into() }),
        }
    }
}

/// Waits for the end of a task. Never returns if there is none.
async fn ended(task: &mut Option<JoinHandle<()>>) -> Result<(), JoinError> {
    match task {
        Some(running) => {
            let result = running.await;
            *task = None;
            result
        }
        None => std::future::pending().await,
    }
}

impl<M> Drop for Applier<M> {
    /// This also runs if the state machine panics.
    fn drop(&mut self) {
        self.applied.end();
    }
}

/// The size of the log at which the next snapshot is due, if that one will have `expected` bytes. Up to a quarter is
/// subtracted, as `jitter` says, which is from 0 to 1.
fn due_after(config: RsmConfig, expected: usize, jitter: f64) -> usize {
    let bytes = expected.saturating_mul(config.snapshot_ratio).max(config.snapshot_log_bytes);
    bytes - (bytes as f64 * EARLIEST * jitter) as usize
}

/// Small snapshots can come many times a second. One line of each kind is enough in this time.
const SNAPSHOT_LOG_INTERVAL: Duration = Duration::from_secs(1);
static TAKEN: LogThrottle = LogThrottle::new(SNAPSHOT_LOG_INTERVAL);
static NOT_TAKEN: LogThrottle = LogThrottle::new(SNAPSHOT_LOG_INTERVAL);
static INSTALLED: LogThrottle = LogThrottle::new(SNAPSHOT_LOG_INTERVAL);

fn log_snapshot(throttle: &LogThrottle, log: impl FnOnce()) {
    if throttle.permit().is_some() {
        log();
    }
}

/// A snapshot that is being read. Once it was read to its end, `bytes` is its size.
struct Counted<R> {
    snapshot: R,
    read: usize,
    bytes: Arc<AtomicUsize>,
}

impl<R> Counted<R> {
    fn new(snapshot: R, bytes: &Arc<AtomicUsize>) -> Self {
        Self { snapshot, read: 0, bytes: bytes.clone() }
    }
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.snapshot.read(buffer)?;
        self.read += count;
        if count == 0 && !buffer.is_empty() {
            self.bytes.store(self.read, Ordering::Relaxed);
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_states_are_saved_less_often() {
        for (last, snapshot_ratio, latest) in [(0, 4, 1_000), (250, 4, 1_000), (2_000, 4, 8_000), (2_000, 0, 1_000)] {
            let config = RsmConfig { snapshot_log_bytes: 1_000, snapshot_ratio };
            assert_eq!(due_after(config, last, 0.0), latest);
            assert_eq!(due_after(config, last, 1.0), latest / 4 * 3);
        }
    }

    #[test]
    fn a_snapshot_counts_once_it_is_read() {
        let bytes = Arc::new(AtomicUsize::new(7));
        let mut snapshot = Counted::new(&[0; 100_000][..], &bytes);
        snapshot.read_exact(&mut [0; 50_000]).unwrap();
        assert_eq!(bytes.load(Ordering::Relaxed), 7);
        snapshot.read_to_end(&mut Vec::new()).unwrap();
        assert_eq!(bytes.load(Ordering::Relaxed), 100_000);
    }
}
