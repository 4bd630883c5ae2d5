//! Takes the snapshots of a node: gathers the inputs of the [policy](crate::rsm::snapshots::policy), freezes the state,
//! and saves it in another task.

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::task::JoinHandle;
use tokio::time::Instant;
use traitwire::log::LogThrottle;

use super::save::{LOG_INTERVAL, SaveJob};
use crate::rsm::RsmConfig;
use crate::rsm::checks::tracker::CheckState;
use crate::rsm::machine::snapshot::measured;
use crate::rsm::snapshots::failures::WriteFailures;
use crate::rsm::snapshots::policy::{
    KeepInputs, LastSnapshot, ShutdownInputs, SnapshotCost, SnapshotInputs, Step, followers_need_check, keeps_snapshot,
    last_snapshot, log_limit, next_step, replay_is_slow, retry_pause, snapshot_due,
};
use crate::rsm::snapshots::reason::SnapshotReason;
use crate::rsm::snapshots::tables::Flush;
use crate::rsm::state::AppliedState;
use crate::rsm::state::snapshot::SnapshotExtras;
use crate::rsm::status::{LeaderNeeds, SnapshotSummary};
use crate::rules;
use crate::services::raft::{Entry, Index};
use crate::storage::{Check, Saving};
use crate::{FatalError, RaftHandle};

static INSTALLED_LOG: LogThrottle = LogThrottle::new(LOG_INTERVAL);

/// Invariant: at most one snapshot is under way, in `unconfirmed` or in `saving`.
pub(super) struct Snapshotter {
    raft: Arc<RaftHandle>,
    config: RsmConfig,
    newest: NewestSnapshot,
    log: LogGrowth,
    /// A frozen state that waits for the result of the check at its index.
    unconfirmed: Option<(Index, FrozenState)>,
    saving: Option<SaveTask>,
    /// `None` unless the last snapshot has failed.
    retry: Option<Retry>,
    failures: WriteFailures,
    /// `None` while the node is not stopping.
    shutdown: Option<LastSnapshot>,
}

/// When the next snapshot may begin, after some have failed in a row.
struct Retry {
    at: Instant,
    failure_count: u32,
}

/// The newest snapshot that was begun or restored, unless its file could not be saved.
struct NewestSnapshot {
    index: Index,
    began: Instant,
    /// Its size, once it was read to its end.
    bytes: Arc<AtomicUsize>,
    /// Those of the newest snapshot that is really on the disk.
    extras: SnapshotExtras,
    /// The random part of the log's limit until the next one, from 0 to 1.
    jitter: f64,
}

/// The size of the entries since certain events, in bytes.
#[derive(Default)]
struct LogGrowth {
    since_snapshot: usize,
    since_check: usize,
    since_state_check: usize,
    /// The entries before the newest snapshot that no saved snapshot holds, because that is being saved or has failed.
    in_unsaved_snapshots: usize,
}

/// A state that can be read while commands continue.
struct FrozenState {
    index: Index,
    reason: SnapshotReason,
    /// The size of the entries in it since the snapshot before.
    log_bytes: usize,
    /// The entries up to here must leave the log, even if a follower still lacks them.
    obsolete_up_to: Index,
    extras: SnapshotExtras,
    bytes: Box<dyn Read + Send>,
    /// Reads the saved file back before it replaces the log.
    verify: Check,
    flush: Flush,
}

struct SaveTask {
    /// It returns the extras of the snapshot, or `None` if that has failed.
    task: JoinHandle<Option<SnapshotExtras>>,
    /// Whether it also writes rows to the base.
    flushes: bool,
}

/// What the applier tells it.
impl Snapshotter {
    pub(super) fn new(raft: Arc<RaftHandle>, config: RsmConfig, state: &AppliedState) -> Self {
        let newest = NewestSnapshot {
            index: raft.status().snapshot_index,
            began: Instant::now(),
            bytes: Arc::default(),
            extras: state.restored.extras.clone(),
            jitter: fastrand::f64(),
        };
        Self {
            raft,
            config,
            newest,
            log: LogGrowth::default(),
            unconfirmed: None,
            saving: None,
            retry: None,
            failures: state.handles.write_failures.clone(),
            shutdown: None,
        }
    }

    /// Counts the next entries of the log. Those that the newest snapshot holds do not count.
    pub(super) fn count_entries(&mut self, first: Index, entries: &[Entry]) {
        let new_entries = (first..).zip(entries).filter(|(index, _)| *index > self.newest.index);
        let bytes: usize = new_entries.map(|(_, entry)| entry.command_bytes()).sum();
        self.log.since_snapshot += bytes;
        self.log.since_check += bytes;
        self.log.since_state_check += bytes;
    }

    /// Call this right after a decision was applied. If that has begun a consistency check, this restarts the count of
    /// log bytes since the last check. If the check also compares the states, it restarts that count too.
    pub(super) fn note_decision(&mut self, state: &AppliedState) {
        // `mark` is the index of the entry that has begun the check.
        if let Some(check) = &state.digests.open_check
            && check.mark == state.position.index
        {
            self.log.since_check = 0;
            if check.state.is_some() {
                self.log.since_state_check = 0;
            }
        }
    }

    /// Wraps the newest snapshot, so that its size is known once it was read.
    pub(super) fn measure<R: Read>(&self, snapshot: R) -> impl Read + use<R> {
        measured(snapshot, self.newest.bytes.clone())
    }

    /// Notes that a snapshot has replaced the state, and drops a frozen state that waits for its check.
    pub(super) fn note_restored(&mut self, state: &AppliedState) {
        let index = state.restored.index;
        self.newest.extras = state.restored.extras.clone();
        // A rebuild restores a snapshot that is counted already. Only one from the leader is newer.
        if index > self.newest.index {
            self.newest.index = index;
            self.log.since_snapshot = 0;
            self.log.in_unsaved_snapshots = 0;
        }
        // Index 0 is the initial state, and no snapshot. `permit` limits how often the line is logged.
        if index > 0 && INSTALLED_LOG.permit().is_some() {
            tracing::info!(index, bytes = self.newest_bytes(), "snapshot installed");
        }
    }

    /// Whether a start or a rebuild would be much quicker after another snapshot.
    pub(super) fn replay_is_slow(&self) -> bool {
        replay_is_slow(self.log.since_snapshot, self.newest_bytes())
    }

    /// Decides whether the node takes a last snapshot. `seen` is the last entry that Raft has delivered as committed.
    pub(super) fn begin_shutdown(&mut self, state: &AppliedState, seen: Index) {
        let has_stale_timers = self.has_stale_timers(state);
        let is_enabled = self.is_enabled() && !self.keeps_newest(state);
        self.shutdown = Some(last_snapshot(&ShutdownInputs {
            is_enabled,
            applied: state.position.index,
            seen,
            newest_snapshot: self.newest.index,
            requests: &state.handles.snapshot_requests.lock(),
            replay_is_slow: self.replay_is_slow(),
            has_stale_timers,
            is_saving: self.is_saving(),
        }));
    }

    /// Whether the node should wait for its last snapshot. One that has not begun by `check_deadline` is given up.
    pub(super) fn delays_shutdown(&self, check_deadline: Instant) -> bool {
        match self.shutdown {
            None | Some(LastSnapshot::Unneeded) => false,
            Some(LastSnapshot::Due) => Instant::now() < check_deadline,
            Some(LastSnapshot::Begun) => self.is_saving(),
        }
    }

    /// The index of the newest snapshot that was begun or restored.
    pub(super) fn newest_index(&self) -> Index {
        self.newest.index
    }

    /// The bytes of the commands that no saved snapshot has.
    pub(super) fn unsaved_log_bytes(&self) -> u64 {
        (self.log.since_snapshot + self.log.in_unsaved_snapshots) as u64
    }

    pub(super) fn is_saving(&self) -> bool {
        self.saving.is_some()
    }

    /// When the pause after a failed snapshot ends. `None` if there is none, or it is over.
    pub(super) fn pause_end(&self) -> Option<Instant> {
        self.retry.as_ref().map(|retry| retry.at).filter(|at| *at > Instant::now())
    }

    /// Lets go of a frozen state that waits for its check. It would keep the old state in memory beside the one that is
    /// about to be restored.
    pub(super) fn drop_unconfirmed(&mut self) {
        self.unconfirmed = None;
    }

    /// Waits until no checkpoint is changing the base of the tables.
    pub(super) async fn wait_for_flush(&mut self) -> Result<(), FatalError> {
        if self.saving.as_ref().is_some_and(|saving| saving.flushes) {
            self.finished().await?;
        }
        Ok(())
    }

    /// Waits until the snapshot that is being saved has succeeded or failed. Never returns if there is none.
    ///
    /// # Errors
    /// If the state machine has panicked while it was read.
    pub(super) async fn finished(&mut self) -> Result<(), FatalError> {
        let Some(saving) = &mut self.saving else { return std::future::pending().await };
        let joined = (&mut saving.task).await;
        self.saving = None;
        match joined {
            Ok(Some(extras)) => {
                self.newest.extras = extras;
                self.log.in_unsaved_snapshots = 0;
                self.retry = None;
            }
            // The task has reported the failure itself.
            Ok(None) => self.note_failure(),
            Err(error) if error.is_panic() => return Err(FatalError::MachinePanicked),
            // The task was cancelled.
            Err(_) => {}
        }
        Ok(())
    }

    /// Begins the pause after a snapshot or its flush has failed.
    fn note_failure(&mut self) {
        let failure_count = self.retry.as_ref().map_or(0, |retry| retry.failure_count) + 1;
        let at = Instant::now() + retry_pause(failure_count, self.newest.began.elapsed());
        self.retry = Some(Retry { at, failure_count });
        // If the file was not saved, the next attempt may be at the same index, and need not wait for an entry.
        self.newest.index = self.raft.newest_snapshot().map_or(0, |meta| meta.last_index);
    }

    pub(super) fn abort(&self) {
        if let Some(saving) = &self.saving {
            saving.task.abort();
        }
    }
}

/// Asking the policy, and acting.
impl Snapshotter {
    /// Freezes the state or begins to save it, as far as that is due and allowed. Returns what the other tasks must
    /// know, such as that a snapshot waits for a consistency check or for another leader.
    ///
    /// While the previous release may return (`may_roll_back`), a snapshot holds only a compared state.
    pub(super) fn step(&mut self, state: &AppliedState, may_roll_back: bool) -> SnapshotSummary {
        let keeps_newest = self.keeps_newest(state);
        let lacks_comparison = may_roll_back && !state.digests.is_state_compared();
        self.resolve_unconfirmed(state, !keeps_newest && !lacks_comparison);
        let limit = self.log_limit(state);
        let replies = state.digests.check_state();
        // A snapshot may hold only confirmed replies. Followers cannot begin a check, so the leader begins one for them
        // after enough log. The states are compared after as much log as lies between two snapshots.
        let mut needs = LeaderNeeds {
            check: replies == CheckState::Unchecked && followers_need_check(self.config, self.log.since_check),
            state_check: limit.is_some_and(|limit| self.log.since_state_check >= limit),
            state_check_now: false,
            successor: false,
        };
        if let Some(reason) = self.reason(state, limit)
            && !keeps_newest
        {
            // A leader whose freeze takes so long that it might lose its leadership hands over first. A node that stops
            // hands over anyway.
            let needs_successor = self.shutdown.is_none() && state.handles.freeze_time.needs_successor(&self.raft);
            let is_comparing = state.digests.open_check.as_ref().is_some_and(|digests| digests.state.is_some());
            match next_step(replies, needs_successor) {
                Step::HandOver => needs.successor = true,
                Step::Save if lacks_comparison => needs.state_check_now = true,
                Step::FreezeUntilConfirmed(_) if lacks_comparison && !is_comparing => needs.state_check_now = true,
                Step::Save => self.save(self.freeze(state, reason)),
                Step::FreezeUntilConfirmed(check) => self.unconfirmed = Some((check, self.freeze(state, reason))),
                Step::AwaitCheck => {
                    needs.check = true;
                    needs.state_check_now = lacks_comparison;
                }
                // The replies are disputed, and no snapshot is taken until a check finds a quorum for them.
                Step::AwaitAgreement => {}
            }
        }
        SnapshotSummary {
            needs,
            unsaved_log_bytes: self.unsaved_log_bytes(),
            saved_extra_bytes: self.newest.extras.bytes,
            saved_key_bytes: self.newest.extras.key_bytes,
            saved_calendar: self.newest.extras.calendar,
        }
    }

    /// Whether the newest snapshot must stay, because the data has begun to differ after it.
    fn keeps_newest(&self, state: &AppliedState) -> bool {
        let standing = state.guard.standing();
        if !standing.keeps_snapshot(self.newest.index) {
            return false;
        }
        let tables = &state.handles.tables;
        // A leader that differs from a quorum is about to hand over.
        let stays_leader = self.raft.is_leader() && !standing.is_outvoted();
        keeps_snapshot(&KeepInputs {
            log_bytes: self.log.since_snapshot as u64,
            changed_row_bytes: tables.unflushed_bytes(),
            are_files_in_need: state.handles.snapshot_requests.lock().highest_request_about_files() > self.newest.index,
            would_stall_cluster: stays_leader && tables.checkpoint_due().is_some(),
        })
    }

    /// Saves the frozen state if its check has confirmed it and `may_save` allows that. Otherwise drops it, once that
    /// check has ended or was given up.
    fn resolve_unconfirmed(&mut self, state: &AppliedState, may_save: bool) {
        let Some((check, _)) = self.unconfirmed else { return };
        // A check is known by the index at which it begins, its `mark`. It is open until its result is applied.
        let is_open = state.digests.open_check.as_ref().is_some_and(|digests| digests.mark == check);
        let is_confirmed = state.digests.confirmed_check == check;
        if is_open && !is_confirmed {
            return;
        }
        if let Some((_, mut frozen)) = self.unconfirmed.take()
            && is_confirmed
            && may_save
        {
            frozen.flush = rules::snapshots::changes_to_flush(frozen.flush, || state.checkpoint().1);
            self.save(frozen);
        }
    }

    /// Why a snapshot is due now. `None` if none is, or if one is under way.
    fn reason(&self, state: &AppliedState, log_limit: Option<usize>) -> Option<SnapshotReason> {
        let tables = &state.handles.tables;
        // A snapshot would copy the rows that are read in the last one. They are spilled first, once that has room.
        if tables.store.saved_bytes() > 0 {
            return None;
        }
        // Another node could not restore the newest snapshot. If that has timers which are gone by now, they may be the
        // cause, and a new snapshot would help.
        let is_refused = self.raft.contacts().has_refused_snapshot(self.newest.index);
        snapshot_due(&SnapshotInputs {
            applied: state.position.index,
            newest_snapshot: self.newest.index,
            is_under_way: self.unconfirmed.is_some() || self.is_saving(),
            shutdown: self.shutdown,
            is_refused_with_stale_timers: is_refused && self.has_stale_timers(state),
            checkpoint_due: tables.checkpoint_due(),
            retry_in: self.retry.as_ref().map(|retry| retry.at.saturating_duration_since(Instant::now())),
            log_bytes: self.log.since_snapshot,
            log_limit,
            requests: &state.handles.snapshot_requests.lock(),
        })
    }

    fn is_enabled(&self) -> bool {
        self.config.snapshot_log_bytes > 0
    }

    fn newest_bytes(&self) -> usize {
        self.newest.bytes.load(Ordering::Relaxed)
    }

    /// Whether the newest snapshot has timers of a method that has none now.
    fn has_stale_timers(&self, state: &AppliedState) -> bool {
        let pending = state.handles.effects.timer_counts();
        let is_pending = |method: &str| pending.iter().any(|count| count.method == method);
        self.newest.extras.timers.iter().any(|saved| !is_pending(&saved.method))
    }

    /// The size of the log at which the next snapshot is due. `None` if snapshots are turned off.
    fn log_limit(&self, state: &AppliedState) -> Option<usize> {
        if !self.is_enabled() {
            return None;
        }
        // The more bytes a snapshot writes, the longer the log may grow. `plain_bytes` is `Some` only with stored
        // tables. It is the size of the state without their rows, which each checkpoint writes again.
        let cost = match state.handles.tables.plain_bytes() {
            Some(plain_bytes) => {
                let bytes = plain_bytes + self.newest.extras.bytes + state.handles.effects.timer_bytes();
                SnapshotCost::Checkpoint(usize::try_from(bytes).unwrap_or(usize::MAX))
            }
            None => SnapshotCost::Snapshot(self.expected_snapshot_bytes(state)),
        };
        Some(log_limit(self.config, cost, self.newest.jitter))
    }

    /// The size of the last snapshot, or less if the state has shrunk since.
    fn expected_snapshot_bytes(&self, state: &AppliedState) -> usize {
        let last_bytes = self.newest_bytes();
        // The size of a small state does not affect the limit, so the state machine need not be asked after each turn.
        // The log may grow to `snapshot_ratio` times the size of a snapshot, but at least to `snapshot_log_bytes`.
        if last_bytes.saturating_mul(self.config.snapshot_ratio) <= self.config.snapshot_log_bytes {
            return last_bytes;
        }
        match state.snapshot_bytes_estimate() {
            Some(estimate) => last_bytes.min(usize::try_from(estimate).unwrap_or(usize::MAX)),
            None => last_bytes,
        }
    }

    /// Takes a view of the state that later commands do not change, with all that `save` needs. Writes nothing yet.
    fn freeze(&self, state: &AppliedState, reason: SnapshotReason) -> FrozenState {
        let (checkpoint, flush) = state.checkpoint();
        FrozenState {
            index: state.position.index,
            reason,
            log_bytes: self.log.since_snapshot,
            obsolete_up_to: state.handles.snapshot_requests.lock().obsolete_up_to(),
            extras: state.extras(),
            bytes: Box::new(checkpoint),
            verify: state.machine.machine_type().check_state,
            flush,
        }
    }

    /// Makes a frozen state the newest snapshot, and spawns the task that writes its file and then flushes its rows. If
    /// that fails, the task reports a problem of the node. `finished` waits for it.
    fn save(&mut self, frozen: FrozenState) {
        let FrozenState { index, reason, log_bytes, obsolete_up_to, extras, bytes, verify, flush } = frozen;
        self.log.since_snapshot = self.log.since_snapshot.saturating_sub(log_bytes);
        self.log.in_unsaved_snapshots += log_bytes;
        self.newest.index = index;
        self.newest.began = Instant::now();
        self.newest.bytes.store(0, Ordering::Relaxed);
        self.newest.jitter = fastrand::f64();
        if self.shutdown == Some(LastSnapshot::Due) {
            self.shutdown = Some(LastSnapshot::Begun);
        }

        // Sending all rows is expensive, so as many bytes of log stay for a follower that is behind.
        let row_bytes = flush.rows.totals().map_or(0, |totals| totals.bytes);
        let kept_log_bytes = usize::try_from(row_bytes).unwrap_or(usize::MAX);
        // This only notes that the checkpoint is being saved. It returns `None` if the base has nothing to receive.
        let flush = flush.begin();
        let flushes = flush.is_some();
        // Pauses leave the disk to the log. But a stop waits for its snapshot, and changed rows fill the memory.
        let is_paced = self.shutdown.is_none() && !flushes;
        let saving = Saving { check: Some(verify), is_paced, kept_log_bytes };

        let job = SaveJob {
            raft: self.raft.clone(),
            failures: self.failures.clone(),
            index,
            reason,
            // The length of the snapshot arrives here once its reader is read to its end.
            size: self.newest.bytes.clone(),
        };
        let reader = self.measure(bytes);
        let task = tokio::spawn(async move {
            let has_succeeded = job.run(reader, saving, obsolete_up_to, flush).await;
            has_succeeded.then_some(extras)
        });
        self.saving = Some(SaveTask { task, flushes });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
