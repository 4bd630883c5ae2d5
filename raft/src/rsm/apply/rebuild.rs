//! Builds the state again from the newest snapshot and the log: after a command has panicked, and when a snapshot
//! arrives.
//!
//! A command that panics may leave the state half changed. The node then applies nothing and answers no query until the
//! log says how the command has ended on a quorum. If it is aborted, the node rebuilds its state without it. Otherwise
//! the node exits.

use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::Applier;
use crate::FatalError;
use crate::rsm::guard::missed_checks::LastChecks;
use crate::rsm::log::decision::Decision;
use crate::rsm::snapshots::reason::SnapshotReason;
use crate::rsm::state::AppliedState;
use crate::rules;
use crate::services::raft::{self, Index, NodeId};
use crate::shared::problems::MachineProblem;

/// What the applier needs to get back to a whole state.
pub(super) struct Recovery {
    initial: InitialSnapshot,
    /// What has gone wrong while the start replayed the log.
    pub(super) start_failure: Option<FatalError>,
    /// The command that has panicked here, until the log says what becomes of it.
    panicked: Option<PanickedCommand>,
    /// Whether the node has stopped while entries were left to apply, as during a rebuild or a spill.
    is_abandoned: bool,
    /// The index of the last entry that aborts a command.
    pub(super) last_abort_entry: Index,
    /// Whether a leader has said how much was committed when this node started.
    knows_history_end: bool,
    /// The same for `first_contact`.
    knows_first_contact: bool,
    /// The last entry that the last run has applied. It has compared itself with the checks up to there.
    applied_before: Index,
}

impl Recovery {
    pub(super) fn new(initial: InitialSnapshot, start_failure: Option<FatalError>, applied_before: Index) -> Self {
        Self {
            initial,
            start_failure,
            panicked: None,
            is_abandoned: false,
            last_abort_entry: 0,
            knows_history_end: false,
            knows_first_contact: false,
            applied_before,
        }
    }

    /// Notes that the node has stopped, so that no further entry is applied.
    pub(super) fn abandon(&mut self) {
        self.is_abandoned = true;
    }

    /// Whether no entry may be applied, because the state is not whole.
    pub(super) fn is_blocked(&self) -> bool {
        self.panicked.is_some() || self.is_abandoned
    }
}

/// A command or an upgrade that has panicked on this node.
pub(super) struct PanickedCommand {
    pub(super) index: Index,
    /// The text that `status` shows while the node waits for the leader's decision.
    pub(super) description: String,
    /// What the node exits with if a quorum has run it.
    pub(super) failure: FatalError,
}

/// The initial state, from which a node without a snapshot rebuilds. It is read only if that happens.
pub(super) enum InitialSnapshot {
    Unread(Box<dyn Read + Send>),
    Read(Bytes),
    /// The node has a snapshot, or the state machine has panicked when it was frozen.
    Gone,
}

impl InitialSnapshot {
    /// Takes a snapshot of the initial state, without reading it yet.
    pub(super) fn freeze(state: &AppliedState) -> Self {
        match catch_unwind(AssertUnwindSafe(|| state.snapshot())) {
            Ok(snapshot) => Self::Unread(Box::new(snapshot)),
            Err(_panic) => Self::Gone,
        }
    }

    /// Reads the snapshot, and keeps the bytes, since there may be another rebuild. Fails if it is gone.
    fn bytes(&mut self) -> io::Result<Bytes> {
        if let Self::Unread(snapshot) = self {
            let mut bytes = Vec::new();
            snapshot.read_to_end(&mut bytes)?;
            *self = Self::Read(bytes.into());
        }
        match self {
            Self::Read(bytes) => Ok(bytes.clone()),
            Self::Unread(_) | Self::Gone => Err(io::Error::other("the initial state has no snapshot")),
        }
    }
}

/// How an attempt to apply the log after a snapshot has ended.
pub(super) enum Reapplied {
    /// It has reached the last entry, or a command that panics.
    Done,
    /// A newer snapshot has replaced the entries.
    Superseded,
    NodeStopped,
}

/// Learning from decisions before their turn.
impl Applier {
    /// Reads the decisions in the next entries of the stream, before any of these is applied. Notes which commands are
    /// aborted, and up to where a quorum has run or aborted all of them. Returns whether the state must be rebuilt.
    ///
    /// # Errors
    /// If a command has panicked here and a quorum has run it, or the other way round.
    pub(super) fn look_ahead(&mut self, first: Index, entries: &[raft::Entry]) -> Result<bool, FatalError> {
        // `learn_abort` must know which entries are older than this process.
        self.learn_history_end();
        self.learn_first_contact();
        let mut needs_rebuild = self.forget_replaced_entries(first, entries);
        let mut last_checks = LastChecks::default();
        for (entry_index, entry) in (first..).zip(entries) {
            let Some(decision) = Decision::peek(entry) else { continue };
            last_checks.note(entry_index, &decision);
            if entry_index <= self.recovery.applied_before {
                last_checks.agreed = None;
            }
            // Only some decisions show an index up to which a quorum has run or aborted all commands.
            let Some(settled) = decision.settled_index() else { continue };
            if let Decision::Abort { index, nodes } = decision {
                needs_rebuild |= self.learn_abort(entry_index, index, nodes)?;
            }
            // A quorum is past the command that has panicked here. An abort of that command or an earlier one has asked
            // for a rebuild. Without a rebuild to come, the quorum has run what this node cannot.
            let settled_panic = self.recovery.panicked.take_if(|panicked| panicked.index <= settled);
            if let Some(panicked) = settled_panic
                && !needs_rebuild
            {
                return Err(panicked.failure);
            }
            self.status.note_settled(settled);
        }
        self.hash_at(last_checks.agreed.into_iter().chain(last_checks.open));
        Ok(needs_rebuild)
    }

    /// Has the state hashed at these checks, even if they are only replayed.
    fn hash_at(&mut self, checks: impl Iterator<Item = Index>) {
        for check in checks {
            let mut state = self.state.lock();
            let applied = state.position.index;
            state.lookahead.hashed_checks.retain(|earlier| *earlier > applied);
            state.lookahead.hashed_checks.insert(check);
        }
    }

    /// Notes what the cluster has, the first time that this node knows a leader.
    fn learn_first_contact(&mut self) {
        if self.recovery.knows_first_contact {
            return;
        }
        let status = self.raft.status();
        if status.leader.is_some() {
            self.recovery.knows_first_contact = true;
            self.state.lock().lookahead.first_contact = Some(status.newest_index());
        }
    }

    /// Extends `history_end`, the last entry that is older than this process, to what the cluster has committed while
    /// this node was away. Does nothing once a leader's commit index was known, or this node has led.
    fn learn_history_end(&mut self) {
        if self.recovery.knows_history_end {
            return;
        }
        // The highest commit index that this node knows of, its own or a leader's. It is 0 while it knows none.
        let committed = self.raft.status().leader_commit_index;
        self.recovery.knows_history_end = committed > 0 || self.leader_term.is_some();
        let lookahead = &mut self.state.lock().lookahead;
        lookahead.history_end = lookahead.history_end.max(committed);
    }

    /// Returns whether the state holds entries that the cluster has lost and replaced by others, and so must be
    /// rebuilt. That can happen because a start replays what the node had applied, before it hears from a leader.
    ///
    /// If so, this also keeps queries away from the state, and lowers the applied index to `first - 1`.
    fn forget_replaced_entries(&mut self, first: Index, entries: &[raft::Entry]) -> bool {
        let applied = self.status.applied.get();
        if applied < first {
            return false;
        }
        let state = self.state.lock();
        let applied_term = state.position.term;
        let is_replaced = match entries.get(usize::try_from(applied - first).unwrap_or(usize::MAX)) {
            Some(entry_at_applied) => entry_at_applied.term != applied_term,
            // These entries all come earlier. Terms never fall along a log, so a higher one belongs to another history.
            None => entries.last().is_some_and(|entry| entry.term > applied_term),
        };
        // A rebuild cannot go back behind the snapshot.
        if !is_replaced || applied <= state.restored.index {
            return false;
        }
        self.status.set_rebuilding(true);
        self.status.applied.set(first - 1);
        true
    }

    /// Notes that the entry at `entry_index` aborts the command at `index`, which has panicked on these nodes. Returns
    /// whether the state may contain some of that command's effect, and so must be rebuilt.
    ///
    /// # Errors
    /// If this node has run the command without a panic, and the abort was written after this node started.
    fn learn_abort(&mut self, entry_index: Index, index: Index, nodes: Vec<NodeId>) -> Result<bool, FatalError> {
        let mut state = self.state.lock();
        self.recovery.last_abort_entry = entry_index;
        // The restored snapshot is past the command, and no snapshot contains the effect of an aborted one.
        if index <= state.restored.index {
            return Ok(false);
        }
        let is_news = state.lookahead.aborted.insert(index);
        if !is_news {
            return Ok(false);
        }

        let has_run_here = index <= state.position.index;
        // Entries after `history_end` were written since this node started.
        if entry_index > state.lookahead.history_end {
            self.raft.metrics().aborted_commands.inc();
            tracing::warn!(index, ?nodes, "a command has panicked on a quorum of the nodes, and has no effect");
            // This node may have told a caller that it succeeded. One that only replays history has not.
            if has_run_here {
                return Err(FatalError::Diverged { index, agreed: nodes });
            }
        }
        // A node that has panicked at this command or a later one has at least begun to run it.
        let has_panicked_here = self.recovery.panicked.as_ref().is_some_and(|panicked| index <= panicked.index);
        Ok(has_run_here || has_panicked_here)
    }
}

/// Rebuilding.
impl Applier {
    /// Reports a command that has panicked, and applies nothing more until the log has a decision about it.
    ///
    /// # Errors
    /// If the log says already that a quorum has run it.
    pub(super) fn await_decision(&mut self, panicked: PanickedCommand) -> Result<(), FatalError> {
        let PanickedCommand { index, description, .. } = &panicked;
        let mut summary = self.status.summary();
        if *index <= summary.checks.settled_index {
            return Err(panicked.failure);
        }
        // The node's report now names the panic. If this node leads, the task that decides about panics is woken.
        summary.checks.panicked = Some(*index);
        self.status.check_wanted.notify_one();
        let text = format!("the command at index {index} has panicked, and waits for the other nodes: {description}");
        self.raft.problems().set(self.raft.id(), MachineProblem::Panic, Some(text));
        self.recovery.panicked = Some(panicked);
        Ok(())
    }

    /// Restores the newest snapshot, and applies the log up to the last entry that Raft has delivered or this node has
    /// applied. An earlier panic no longer blocks the applier afterwards. If a command panics on the way, or the node
    /// stops, this still returns `Ok`, and leaves the applier blocked.
    pub(super) async fn rebuild(&mut self) -> Result<(), FatalError> {
        // A panic is recorded in three places, which are all cleared: `checks.panicked` reports its index to the
        // leader, the problem shows it to the operator, and `recovery.panicked` blocks the applier. The index comes
        // from the first, because `look_ahead` may have cleared the last already.
        let panicked_at = self.status.summary().checks.panicked.take();
        self.raft.problems().set(self.raft.id(), MachineProblem::Panic, None);
        self.recovery.panicked = None;
        self.recovery.is_abandoned = false;
        let applied = self.status.applied.get();
        let last = self.seen.max(applied);
        // The entries up to here are applied a second time, so their log lines would be repeats.
        self.state.lock().lookahead.reapplied_end = applied;

        loop {
            let restored = rules::versions::rebuild_from(panicked_at, self.restore()).await?;
            // `restore` returns the index of the snapshot, or `None` if a newer one has replaced the file while it was
            // read. The next round restores that one.
            let Some(restored) = restored else { continue };
            match self.reapply(restored, last).await? {
                Reapplied::Done => break,
                // A newer snapshot has replaced the entries, so the next round restores it.
                Reapplied::Superseded => {}
                Reapplied::NodeStopped => {
                    self.recovery.abandon();
                    return Ok(());
                }
            }
        }
        // The next panic would apply this long log again, unless a snapshot replaces it.
        if panicked_at.is_some() && self.snapshotter.replay_is_slow() {
            let rebuilt = self.state.lock().position.index;
            self.handles.snapshot_requests.request(SnapshotReason::Panic, rebuilt);
        }
        self.persist_progress();
        Ok(())
    }

    /// Reads the entries after `applied` and up to `last` from the log, and applies them. If a command panics, this
    /// stops there and still returns `Done`.
    pub(super) async fn reapply(&mut self, mut applied: Index, last: Index) -> Result<Reapplied, FatalError> {
        while applied < last && !self.recovery.is_blocked() {
            // This may return only the first of the entries. `None` means that the log no longer has them, or that the
            // node has stopped.
            let Some(entries) = self.raft.read_entries(applied + 1, last).await? else {
                let has_newer_snapshot = self.raft.newest_snapshot().is_some_and(|meta| meta.last_index > applied);
                return Ok(if has_newer_snapshot { Reapplied::Superseded } else { Reapplied::NodeStopped });
            };
            self.apply_in_turns(applied + 1, &entries).await?;
            applied += entries.len() as u64;
        }
        Ok(Reapplied::Done)
    }

    /// Restores the newest snapshot, or else the initial state. Returns its index, or `None` if a newer snapshot has
    /// replaced the file during the read. The state may be half replaced then, and the caller must try again.
    async fn restore(&mut self) -> Result<Option<Index>, FatalError> {
        // A restore compares the base with its snapshot, so no flush may be changing it.
        self.snapshotter.wait_for_flush().await?;
        self.snapshotter.drop_unconfirmed();
        let meta = self.raft.newest_snapshot();
        let (index, term) = meta.as_ref().map_or((0, 0), |meta| (meta.last_index, meta.last_term));
        let failed = |error: io::Error| FatalError::Snapshot { index, error: error.into() };
        let mut superseded = None;
        let snapshot: Box<dyn Read + Send> = match meta {
            Some(meta) => {
                // With a snapshot, no rebuild needs the initial state any more.
                self.recovery.initial = InitialSnapshot::Gone;
                let file = self.raft.read_snapshot(meta);
                // A flag that outlives the reader, and is set if a newer snapshot replaces the file.
                superseded = Some(file.superseded());
                // The two wrappers only count bytes: for the progress of the load, and for the size of the snapshot.
                Box::new(self.raft.loading.follow(index, self.snapshotter.measure(file)))
            }
            None => Box::new(io::Cursor::new(self.recovery.initial.bytes().map_err(failed)?)),
        };

        // This comes first, so that no query waits for the lock while another thread restores.
        self.status.set_rebuilding(true);
        let state = self.state.clone();
        let restore = move || state.lock().restore(index, term, io::BufReader::new(snapshot));
        // A failure of the thread counts as one of the restore.
        match self.raft.on_blocking_thread(restore).await.map_err(io::Error::other).flatten() {
            Ok(()) => {}
            Err(_) if superseded.is_some_and(|superseded| superseded.get()) => return Ok(None),
            Err(error) => return Err(failed(error)),
        }
        self.note_restored(index);
        Ok(Some(index))
    }

    /// Tells the snapshotter and the other tasks that the state is now that of the snapshot at `index`. That ends the
    /// rebuild, unless the node had applied more before it.
    fn note_restored(&mut self, index: Index) {
        let mut state = self.state.lock();
        // Commands before the snapshot are never applied again, so their aborts can be forgotten.
        state.lookahead.aborted.retain(|aborted| *aborted >= index);
        self.snapshotter.note_restored(&state);
        self.publish(&state);
        self.report_problems(&state);
        // A snapshot holds only commands that a quorum has run or aborted.
        self.status.note_settled(index);
        // `applied` still has its value from before the rebuild. If the snapshot is behind that, queries must wait
        // until the entries in between are applied again.
        if index >= self.status.applied.get() {
            self.status.set_rebuilding(false);
            self.status.applied.set(index);
        }
    }
}
