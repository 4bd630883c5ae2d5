//! Decides when a node takes a snapshot, and saves it.
//!
//! A snapshot makes a state permanent. So the state is frozen at a mark, and saved only if the verdict for that mark
//! agrees with this node. It is read back before it replaces the log.

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::Instant;
use traitwire::log::{Excerpt, LogThrottle};

use crate::bugs::tables::TableBug;
use crate::rsm::RsmConfig;
use crate::rsm::checks::tracker::Standing;
use crate::rsm::effects::Effects;
use crate::rsm::machine::cbor::WithoutCbor;
use crate::rsm::machine::snapshot::measured;
use crate::rsm::snapshots::tables::{CHECKPOINT_BYTES, Flush};
use crate::rsm::state::{AppliedState, Extras};
use crate::services::raft::{Entry, Index};
use crate::shared::problems::MachineProblem;
use crate::storage::{Check, Saving};
use crate::{FatalError, RaftHandle};

/// A snapshot is taken early by up to this part of the log size, at random.
const EARLIEST: f64 = 0.25;

/// Under load, there are at least this many marks in the least distance between two snapshots.
const MARKS_PER_SNAPSHOT: usize = 4;

/// A shorter log is replayed in about a tenth of a second, so no snapshot is taken to save that time.
const QUICK_LOG_BYTES: usize = 4 << 20;

/// How often a checkpoint is tried while commands wait for one.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Snapshotter {
    raft: Arc<RaftHandle>,
    config: RsmConfig,
    check: Check,
    /// The index of the newest snapshot that was begun or restored.
    newest: Index,
    /// Those of the newest snapshot that was saved or restored.
    pub(super) extras: Extras,
    /// The size of the entries since then.
    log_bytes: usize,
    /// The same since the last mark, and since the last comparison of states.
    unmarked_bytes: usize,
    uncompared_bytes: usize,
    /// The size of the last snapshot that was saved or restored. 0 from the start of the next one until it is read.
    snapshot_bytes: Arc<AtomicUsize>,
    /// How early the next snapshot is, from 0 to 1. It is random, so that the nodes do not save their snapshots at the
    /// same time.
    jitter: f64,
    /// Whether a snapshot is due whatever the size of the log.
    is_wanted: bool,
    is_stopping: bool,
    /// Whether the node takes a snapshot before it stops.
    saves_before_stop: bool,
    /// A state that waits for the verdict on this mark.
    frozen: Option<(Index, Frozen)>,
    saving: Option<JoinHandle<Option<Extras>>>,
    /// The size of the entries that only this snapshot contains, or only snapshots that have failed.
    saving_bytes: usize,
    /// When it began, and whether it writes to the base of the tables.
    began: Instant,
    flushes: bool,
}

struct Frozen {
    index: Index,
    /// The size of the entries in it since the snapshot before.
    log_bytes: usize,
    /// Entries up to here must leave the log: they belong to earlier versions, or their files must go.
    obsolete: Index,
    extras: Extras,
    state: Box<dyn Read + Send>,
    flush: Flush,
}

/// What snapshots need of the leader.
#[derive(Default)]
pub(super) struct Needs {
    pub(super) mark: bool,
    pub(super) state: bool,
    /// Whether this leader should hand over before its state is frozen.
    pub(super) successor: bool,
}

impl Snapshotter {
    pub(super) fn new(raft: Arc<RaftHandle>, config: RsmConfig, replica: &AppliedState) -> Self {
        Self {
            newest: raft.status().snapshot_index,
            raft,
            config,
            check: replica.machine.machine_type().check_state,
            extras: replica.restored_extras.clone(),
            log_bytes: 0,
            unmarked_bytes: 0,
            uncompared_bytes: 0,
            snapshot_bytes: Arc::default(),
            jitter: fastrand::f64(),
            is_wanted: false,
            is_stopping: false,
            saves_before_stop: false,
            frozen: None,
            saving: None,
            saving_bytes: 0,
            began: Instant::now(),
            flushes: false,
        }
    }

    /// Counts the next entries of the log.
    pub(super) fn count(&mut self, first: Index, entries: &[Entry]) {
        let new = (first..).zip(entries).filter(|(index, _)| *index > self.newest);
        let bytes: usize = new.map(|(_, entry)| entry.command_bytes()).sum();
        self.log_bytes += bytes;
        self.unmarked_bytes += bytes;
        self.uncompared_bytes += bytes;
    }

    /// Notes what the decision at an index has done.
    pub(super) fn note_decision(&mut self, replica: &AppliedState, index: Index) {
        if let Some(marked) = replica.ledger.marked.as_ref().filter(|marked| marked.mark == index) {
            self.unmarked_bytes = 0;
            if marked.state.is_some() {
                self.uncompared_bytes = 0;
            }
        }
    }

    /// Measures a snapshot while it is read.
    pub(super) fn measure<R: Read>(&self, snapshot: R) -> impl Read + use<R> {
        measured(snapshot, self.snapshot_bytes.clone())
    }

    /// Notes that the state was replaced by a snapshot.
    pub(super) fn restored(&mut self, replica: &AppliedState) {
        let index = replica.restored_at;
        self.extras = replica.restored_extras.clone();
        self.frozen = None;
        if index > self.newest {
            (self.newest, self.log_bytes, self.saving_bytes) = (index, 0, 0);
        }
        let bytes = self.snapshot_bytes.load(Ordering::Relaxed);
        if index > 0 {
            log_snapshot(&INSTALLED, || tracing::info!(index, bytes, "snapshot installed"));
        }
    }

    /// Makes a snapshot due if replaying the log takes longer than loading one.
    pub(super) fn want_if_quicker(&mut self) {
        self.is_wanted |= self.is_quicker();
    }

    fn is_quicker(&self) -> bool {
        self.log_bytes > QUICK_LOG_BYTES.max(self.snapshot_bytes.load(Ordering::Relaxed))
    }

    /// Whether the newest snapshot has timers of a method that has none now. The next release may lack that method.
    fn has_outlived_timers(&self, effects: &Effects) -> bool {
        let pending = effects.timer_counts();
        self.extras.timers.iter().any(|saved| pending.iter().all(|it| it.method != saved.method))
    }

    pub(super) fn begin_to_stop(&mut self, effects: &Effects) {
        self.is_wanted |= self.has_outlived_timers(effects);
        let is_enabled = self.config.snapshot_log_bytes > 0;
        self.is_stopping = true;
        self.saves_before_stop = is_enabled && (self.is_quicker() || self.is_wanted);
        // A snapshot that was begun is finished instead, since little has come after it.
        self.is_wanted = self.saves_before_stop && !self.is_saving();
    }

    /// Whether the node can stop now. After `is_late`, it no longer waits for a verdict.
    pub(super) fn lets_stop(&self, is_late: bool) -> bool {
        !self.saves_before_stop || (!self.is_saving() && (is_late || !self.is_wanted))
    }

    /// The size of the entries that no saved snapshot contains.
    pub(super) fn unsaved_bytes(&self) -> u64 {
        (self.log_bytes + self.saving_bytes) as u64
    }

    pub(super) fn is_saving(&self) -> bool {
        self.saving.is_some()
    }

    /// Waits until no checkpoint changes the base of the tables.
    pub(super) async fn flushed(&mut self) -> Result<(), FatalError> {
        if self.flushes && self.is_saving() { self.ended().await } else { Ok(()) }
    }

    /// Freezes or saves the state, as far as that is due and allowed. The log up to `unwanted` must go, even if
    /// snapshots are disabled.
    pub(super) fn step(&mut self, replica: &AppliedState, unwanted: Index) -> Needs {
        let ledger = &replica.ledger;
        if let Some((_, mut frozen)) = self.frozen.take_if(|(mark, _)| *mark == ledger.agreed) {
            // The base gets only the changes of its checkpoint. A start applies the later entries again.
            if TableBug::UnconfirmedChangeInBase.is_seeded() {
                frozen.flush = replica.checkpoint().1;
            }
            self.save(frozen);
        }
        self.frozen.take_if(|(mark, _)| ledger.marked.as_ref().is_none_or(|marked| marked.mark != *mark));
        let is_enabled = self.config.snapshot_log_bytes > 0;
        let tables = &replica.tables;
        let has_rows =
            tables.needs_checkpoint() || (tables.delays_commands() && self.began.elapsed() >= RETRY_INTERVAL);
        if !is_enabled && unwanted <= self.newest && !has_rows {
            return Needs::default();
        }
        let distance = self.distance(replica);
        // A later program may lack the rules of the old version, and a later start will not accept changed replies.
        let obsolete = [replica.raised_at, replica.known.lenient_to, unwanted];
        self.is_wanted |=
            !self.is_stopping && obsolete.iter().any(|last| (self.newest + 1..=replica.applied).contains(last));
        let is_refused = !self.is_stopping && self.raft.contacts().has_refused_snapshot(self.newest);
        self.is_wanted |= is_refused && self.has_outlived_timers(&replica.effects);
        let is_due = self.is_wanted || (!self.is_stopping && (has_rows || (is_enabled && self.log_bytes >= distance)));
        let is_due = is_due && replica.applied > self.newest && self.frozen.is_none() && !self.is_saving();
        let successor = is_due && !self.is_stopping && replica.freezes.needs_successor(&self.raft);
        let standing = ledger.standing();
        match standing {
            _ if successor => {}
            Standing::Settled if is_due => self.save(self.freeze(replica, unwanted)),
            Standing::Marked(mark) if is_due => self.frozen = Some((mark, self.freeze(replica, unwanted))),
            Standing::Settled | Standing::Marked(_) | Standing::Disputed | Standing::Open => {}
        }
        let is_far = is_enabled && self.unmarked_bytes >= self.config.snapshot_log_bytes / MARKS_PER_SNAPSHOT;
        Needs {
            mark: standing == Standing::Open && ((is_due && !successor) || is_far),
            state: is_enabled && self.uncompared_bytes >= distance,
            successor,
        }
    }

    /// The size of the log at which the next snapshot is due. A checkpoint writes little, so it comes sooner.
    fn distance(&self, replica: &AppliedState) -> usize {
        let Some(rest) = replica.tables.rest_bytes() else {
            return due_after(self.config, self.expected_snapshot_bytes(replica), self.jitter);
        };
        let config =
            RsmConfig { snapshot_log_bytes: self.config.snapshot_log_bytes.min(CHECKPOINT_BYTES), ..self.config };
        let rest = rest + self.extras.bytes + replica.effects.timer_bytes();
        due_after(config, usize::try_from(rest).unwrap_or(usize::MAX), self.jitter)
    }

    /// The size of the last snapshot, or less if the state has shrunk since.
    fn expected_snapshot_bytes(&self, replica: &AppliedState) -> usize {
        let last = self.snapshot_bytes.load(Ordering::Relaxed);
        let is_large = last.saturating_mul(self.config.snapshot_ratio) > self.config.snapshot_log_bytes;
        let estimate = is_large.then(|| replica.snapshot_bytes_estimate()).flatten();
        estimate.and_then(|bytes| usize::try_from(bytes).ok()).map_or(last, |bytes| bytes.min(last))
    }

    /// The state as it is now. It is read while commands continue.
    fn freeze(&self, replica: &AppliedState, unwanted: Index) -> Frozen {
        let (state, flush) = replica.checkpoint();
        let state: Box<dyn Read + Send> =
            if replica.versions.is_empty() { Box::new(WithoutCbor(state)) } else { Box::new(state) };
        let (obsolete, extras) = (replica.raised_at.max(unwanted), Extras::new(replica));
        Frozen { index: replica.applied, log_bytes: self.log_bytes, obsolete, extras, state, flush }
    }

    fn save(&mut self, Frozen { index, log_bytes, obsolete, extras, state, flush }: Frozen) {
        // If this snapshot is not saved, the next attempt comes after the least distance.
        self.snapshot_bytes.store(0, Ordering::Relaxed);
        (self.log_bytes, self.saving_bytes) = (self.log_bytes.saturating_sub(log_bytes), self.saving_bytes + log_bytes);
        (self.newest, self.jitter, self.is_wanted) = (index, fastrand::f64(), false);
        let kept_log_bytes =
            flush.rows.totals().map_or(0, |totals| usize::try_from(totals.bytes).unwrap_or(usize::MAX));
        let (state, flush, began) = (self.measure(state), flush.begin(), Instant::now());
        (self.began, self.flushes) = (began, flush.is_some());
        // Changes fill the memory while a checkpoint rests.
        let saving = Saving { check: Some(self.check), is_paced: !self.is_stopping && !self.flushes, kept_log_bytes };
        let (raft, bytes) = (self.raft.clone(), self.snapshot_bytes.clone());
        self.saving = Some(tokio::spawn(async move {
            let saved = raft.save_as(index, state, saving, obsolete).await;
            let mut saved = saved.map_err(|it| failed("a snapshot could not be saved, so the log keeps growing", &it));
            let is_newest = saved.is_ok() && raft.newest_snapshot().is_some_and(|meta| meta.last_index == index);
            if let Some(flush) = flush.filter(|_| is_newest) {
                saved = write_rows(&raft, flush, index).await;
            }
            if saved.is_ok() {
                let (bytes, took) = (bytes.load(Ordering::Relaxed), began.elapsed());
                log_snapshot(&TAKEN, || tracing::info!(index, bytes, ?took, "snapshot taken"));
            }
            raft.problems().set(raft.id(), MachineProblem::Snapshot, saved.clone().err());
            saved.is_ok().then_some(extras)
        }));
    }

    /// Waits until the snapshot that is being saved is done. Never returns if there is none.
    pub(super) async fn ended(&mut self) -> Result<(), FatalError> {
        let Some(saving) = &mut self.saving else { return std::future::pending().await };
        let ended = saving.await;
        self.saving = None;
        match ended {
            Ok(Some(extras)) => (self.extras, self.saving_bytes) = (extras, 0),
            Err(error) if error.is_panic() => return Err(FatalError::MachinePanicked),
            Ok(None) | Err(_) => {}
        }
        Ok(())
    }

    pub(super) fn abort(&self) {
        if let Some(saving) = &self.saving {
            saving.abort();
        }
    }
}

/// Moves the changes of a saved checkpoint into the base.
async fn write_rows(raft: &RaftHandle, mut flush: Flush, index: Index) -> Result<(), String> {
    loop {
        let written = raft.with_disk(move || flush.run(index).err().map(|error| (error, flush))).await;
        let Some((error, again)) = written.map_err(|error| error.to_string())? else { return Ok(()) };
        let trouble = failed("changed rows could not be written, so they stay in memory", &error);
        if !again.is_needed() {
            return Err(trouble);
        }
        raft.problems().set(raft.id(), MachineProblem::Snapshot, Some(trouble));
        tokio::time::sleep(RETRY_INTERVAL).await;
        flush = again;
    }
}

fn failed(what: &str, error: &dyn std::fmt::Display) -> String {
    format!("{what}: {}", Excerpt(&error.to_string()))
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
static INSTALLED: LogThrottle = LogThrottle::new(SNAPSHOT_LOG_INTERVAL);

fn log_snapshot(throttle: &LogThrottle, log: impl FnOnce()) {
    if throttle.permit().is_some() {
        log();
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
        let mut snapshot = measured(&[0; 100_000][..], bytes.clone());
        snapshot.read_exact(&mut [0; 50_000]).unwrap();
        assert_eq!(bytes.load(Ordering::Relaxed), 7);
        snapshot.read_to_end(&mut Vec::new()).unwrap();
        assert_eq!(bytes.load(Ordering::Relaxed), 100_000);
    }
}
