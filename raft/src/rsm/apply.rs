//! The task that applies committed entries in order, and ends the waits of callers.
//!
//! It reads the decisions in each batch before it applies the batch. So it learns what becomes of a command that has
//! panicked, although it cannot apply the entries after it; `rebuild` goes on from there. Between entries, it takes
//! snapshots (`snapshotter`, `save`), waits for a slow disk (`rows`), keeps changed rows within their memory (`spill`),
//! and keeps the applied marker up to date (`marker`). `replay` and `start` have what comes before the task, and
//! `own_log` what it does without a leader.

pub(super) mod marker;
mod own_log;
mod publish;
mod rebuild;
pub(super) mod refusal;
pub(super) mod replay;
mod rows;
mod save;
mod snapshotter;
mod spill;
mod start;
pub(super) mod transfers;
mod verify;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use self::marker::MarkerWriter;
use self::own_log::OwnLog;
use self::rebuild::{PanickedCommand, Recovery};
use self::snapshotter::Snapshotter;
pub(super) use self::start::Start;
use super::large::LARGE_BYTES;
use super::log::decision::Decision;
use super::outcome::EntryOutcome;
use super::state::halt::Halt;
use super::state::lock::StateLock;
use super::state::{AppliedState, PreparedEntry, StateHandles};
use super::status::ApplyStatus;
use super::waiters::Waiters;
use super::{RsmConfig, deposed, stopping};
use crate::core::{Committed, RaftRole};
use crate::services::raft::{self, Index, Payload, Term};
use crate::services::rsm::{Agreement, StateCheck};
use crate::shared::problems::MachineProblem;
use crate::{ApplyStream, FatalError, RaftHandle, Status};

/// The most entries that are applied before other tasks run. Heartbeats share the thread.
const TURN_ENTRIES: usize = 128;

/// A turn also ends after this time, because a short command can do much work.
const TURN_TIME: Duration = Duration::from_millis(10);

/// The same with stored tables, where reading a row may wait for the disk.
const TURN_TIME_WITH_TABLES: Duration = Duration::from_millis(2);

/// One command can overrun its turn. After one that has taken this long, a heartbeat must get all the way out before
/// the next begins: two in a row can exceed the election timeout.
const LONG_TURN: Duration = Duration::from_millis(30);

/// How long a stopping node waits for the check that its last snapshot needs. The leader may be gone already.
const LAST_CHECK_WAIT: Duration = Duration::from_secs(2);

/// A stopping node hashes a state of up to this many values, which takes some tens of milliseconds. It also hashes one
/// that it has not counted since its start. The quota bounds that, and loading it has taken longer.
const HASHED_AT_STOP_VALUES_MAX: u64 = 1_000_000;

/// Asks the applier to end.
pub(super) enum StopRequest {
    /// The node is about to stop. The sender is dropped once the last snapshot is saved or given up.
    Prepare(oneshot::Sender<()>),
    /// The node must exit, to replace its damaged rows at the next start.
    Damaged,
}

/// The task.
pub(super) struct Applier {
    raft: Arc<RaftHandle>,
    pub(super) state: Arc<StateLock<AppliedState>>,
    pub(super) handles: StateHandles,
    pub(super) status: Arc<ApplyStatus>,
    waiters: Waiters,
    snapshotter: Snapshotter,
    /// `None` on a node without a data directory, and after its last write.
    marker: Option<MarkerWriter>,
    recovery: Recovery,
    own_log: Option<OwnLog>,
    /// The last committed entry that Raft has delivered. It is ahead of the state while a command that has panicked
    /// blocks the applier, and behind it after a start that has replayed the log.
    seen: Index,
    /// The term in which this node leads, as far as waiting callers know.
    leader_term: Option<Term>,
    shutdown: Option<Shutdown>,
}

/// A stop that waits for the last snapshot.
struct Shutdown {
    waiting: Vec<oneshot::Sender<()>>,
    /// Until when that snapshot may wait for its check.
    check_deadline: Instant,
}

/// What one turn has done.
struct Turn {
    entry_count: usize,
    outcomes: Vec<EntryOutcome>,
    /// Why the next entry could not be applied.
    halt: Option<Halt>,
}

impl Applier {
    /// Creates the task, and publishes the status of the state that it starts from.
    pub(super) fn new(raft: Arc<RaftHandle>, start: Start, waiters: Waiters, config: RsmConfig) -> Self {
        let Start { mut state, initial, marker, failure, applied_before, binary, drop_rules, .. } = start;
        let last_index = raft.status().last_index;
        // The entries up to here are older than this process, so applying them counts as a replay.
        state.lookahead.history_end = last_index;
        state.cluster = Some(raft.cluster().into());

        let status = Arc::new(ApplyStatus::new(last_index, binary, drop_rules.holds_version));
        // A replay that has failed may have left the state half changed, so no query may read it.
        status.set_rebuilding(failure.is_some());
        status.applied.set(state.position.index);
        status.summary().state.last_skipped = state.lookahead.skipped.last().copied().unwrap_or(0);
        // A command is settled once a quorum has run or aborted it. The restored snapshot holds only such commands.
        status.note_settled(state.restored.index);
        let applier = Self {
            own_log: OwnLog::new(state.position.index, applied_before),
            snapshotter: Snapshotter::new(raft.clone(), config, &state),
            raft,
            handles: state.handles.clone(),
            state: Arc::new(StateLock::new(state)),
            status,
            waiters,
            marker,
            recovery: Recovery::new(initial, failure, applied_before),
            seen: 0,
            leader_term: None,
            shutdown: None,
        };
        let state = applier.state.lock();
        applier.publish(&state);
        applier.report_problems(&state);
        drop(state);
        applier
    }

    /// Applies entries until the node stops. Then it fails all waiting commands, closes the tables, and waits for Raft
    /// to end.
    ///
    /// # Errors
    /// The fault that has ended the node. If it is one of the applier, this stops Raft too.
    pub(super) async fn run(
        mut self,
        stream: ApplyStream,
        stops: mpsc::Receiver<StopRequest>,
    ) -> Result<(), FatalError> {
        let rows = self.handles.tables.store.clone();
        let result = match self.apply_all(stream, stops).await {
            // A stop has interrupted the restore of a snapshot.
            Err(FatalError::Snapshot { .. }) if rows.is_closed() => Ok(()),
            result => result,
        };
        self.waiters.close(&stopping());
        self.snapshotter.abort();
        // This fails only while the runtime shuts down.
        let _ = self.raft.on_blocking_thread(move || rows.close()).await;

        // This node has other replies than a quorum. `withdraw` removes the marker that records them, which would keep
        // the right binary from starting. In any other case, `finish` waits for the marker's last write.
        if let Err(FatalError::Diverged { index, .. }) = result {
            self.status.summary().checks.last_result = Some(StateCheck { index, agreement: Agreement::Differs });
            if let Some(marker) = self.marker.take() {
                marker.withdraw().await;
            }
        }
        if let Some(marker) = self.marker.take() {
            marker.finish().await;
        }
        if result.is_err() {
            self.raft.stop().await;
            return result;
        }
        self.raft.join().await
    }

    /// The main loop: handles committed entries, changes of the leader, snapshots and requests to stop. Returns `Ok`
    /// once Raft has closed the stream, and an error if the node must exit.
    async fn apply_all(
        &mut self,
        mut stream: ApplyStream,
        mut stops: mpsc::Receiver<StopRequest>,
    ) -> Result<(), FatalError> {
        if let Some(failure) = self.recovery.start_failure.take() {
            return Err(failure);
        }
        // A state that is behind the newest snapshot restores it now, which `rebuild` does. The log may still have
        // entries before that snapshot, and they need not be applied.
        if self.raft.newest_snapshot().is_some_and(|meta| meta.last_index > self.status.applied.get()) {
            self.rebuild().await?;
        }
        let mut raft_status = self.raft.watch();
        loop {
            let wake_up = self.next_wake_up();
            // Committed entries come before the status, so that callers receive their replies and not the news of a
            // new leader.
            tokio::select! {
                biased;
                Some(request) = stops.recv() => self.on_stop_request(request)?,
                committed = stream.next() => {
                    // The node makes progress again, so this clears any report that it has refused a snapshot.
                    self.raft.problems().set(self.raft.id(), MachineProblem::RefusedSnapshot, None);
                    match committed {
                        None => return Ok(()),
                        Some(Committed::Entries { first, mut entries }) => {
                            self.join_waiting_entries(&mut entries, &mut stream);
                            self.on_entries(first, &entries).await?;
                        }
                        Some(Committed::Snapshot(meta)) => self.on_snapshot(meta.last_index).await?,
                    }
                }
                Ok(()) = raft_status.changed() => {
                    let status = *raft_status.borrow_and_update();
                    self.on_raft_status(&status);
                }
                saved = self.snapshotter.finished() => {
                    saved?;
                    // Another snapshot may have become due meanwhile, and no further entry may come to notice it.
                    self.persist_progress();
                }
                () = sleep_until_some(self.own_log.map(|own_log| own_log.due_at)) => self.apply_own_log().await?,
                // `persist_progress` writes the marker and begins a snapshot, as far as they are due.
                () = sleep_until_some(wake_up) => self.persist_progress(),
                () = self.handles.snapshot_requests.changed() => self.persist_progress(),
            }
            self.finish_shutdown_if_ready().await;
        }
    }

    /// When the applier must wake even if nothing arrives. That is the earliest of three times: when a postponed write
    /// of the marker is due, when a failed snapshot may be tried again, and when a stopping node gives up waiting for
    /// the consistency check that its last snapshot needs. `None` if it waits for none.
    fn next_wake_up(&self) -> Option<Instant> {
        let marker_due = self.marker.as_ref().and_then(MarkerWriter::due_at);
        let check_deadline = match &self.shutdown {
            // A snapshot that is being saved needs no check any more, and wakes this task when it is done.
            Some(shutdown) if !self.snapshotter.is_saving() => Some(shutdown.check_deadline),
            Some(_) | None => None,
        };
        [marker_due, self.snapshotter.pause_end(), check_deadline].into_iter().flatten().min()
    }

    /// Begins a shutdown, or ends the applier if the rows of its tables are damaged.
    ///
    /// # Errors
    /// If the node must exit for its damaged rows.
    fn on_stop_request(&mut self, request: StopRequest) -> Result<(), FatalError> {
        match request {
            StopRequest::Prepare(waiting) => self.begin_shutdown(waiting),
            StopRequest::Damaged => {
                // A snapshot from the leader may have replaced the damaged base since the request was sent.
                if let Some(damage) = self.handles.tables.store.damage() {
                    return Err(FatalError::Disk(damage.into()));
                }
            }
        }
        Ok(())
    }

    /// Handles committed entries that begin at the index `first`. While a command that has panicked blocks the applier,
    /// it only reads the decisions in them. A rebuild later reads these entries from the log, and applies them.
    async fn on_entries(&mut self, first: Index, entries: &[raft::Entry]) -> Result<(), FatalError> {
        // The state must be rebuilt if a command in it is aborted, or if the cluster has replaced entries in it.
        let needs_rebuild = self.look_ahead(first, entries)?;
        // Their bytes count toward the next snapshot.
        self.snapshotter.count_entries(first, entries);
        // This comes before the rebuild, which applies the log up to `seen`, and so includes these entries.
        self.seen = first + entries.len() as u64 - 1;
        if needs_rebuild {
            self.rebuild().await?;
        } else if !self.recovery.is_blocked() {
            self.apply_in_turns(first, entries).await?;
        }
        self.status.seen.set(self.seen);
        Ok(())
    }

    /// Restores the snapshot at `index`, which the leader has sent in place of entries, unless the state is that far
    /// already.
    async fn on_snapshot(&mut self, index: Index) -> Result<(), FatalError> {
        self.seen = index;
        if index > self.status.applied.get() {
            self.rebuild().await?;
        }
        self.status.seen.set(self.seen);
        Ok(())
    }

    /// Ends the waits of the terms in which this node no longer leads. It cannot know what becomes of their entries.
    fn on_raft_status(&mut self, status: &Status) {
        if status.role != RaftRole::Leader {
            // This node may have led and stepped down since the last change, so a follower does this each time.
            self.leader_term = None;
            self.waiters.end_up_to(status.term, &deposed(status.leader));
        } else if self.leader_term != Some(status.term) {
            // This node has just been elected. The waits of its new term go on, and only earlier ones end.
            self.leader_term = Some(status.term);
            self.waiters.end_up_to(status.term - 1, &deposed(status.leader));
        }
    }

    /// Applies those of the entries that are new to the state, until one panics. It works in *turns* of at most
    /// `TURN_ENTRIES` entries, and yields between them, so that heartbeats and replies need not wait for all entries.
    async fn apply_in_turns(&mut self, first: Index, entries: &[raft::Entry]) -> Result<(), FatalError> {
        let next_index = self.state.lock().position.index + 1;
        let already_applied = next_index.checked_sub(first).expect("the state has all entries before these");
        let mut done = entries.len().min(usize::try_from(already_applied).unwrap_or(usize::MAX));
        // The entries from `done` on. Those that a short turn leaves stay here, so that each is prepared only once.
        let mut prepared = Vec::new();
        loop {
            if self.handles.tables.fills_memory() && !self.free_changed_rows().await? {
                self.recovery.abandon();
                return Ok(());
            }
            let next = first + done as u64;
            let ready_count = self.wait_for_rows(next, &entries[done..]).await.min(TURN_ENTRIES);
            let unprepared = entries[done..done + ready_count].iter().skip(prepared.len());
            prepared.extend(unprepared.map(PreparedEntry::new));
            let in_flight = self.status.unapplied(self.raft.status().last_index);
            let began = Instant::now();
            let entry_count = self.take_turn(next, &prepared[..ready_count])?;
            let time = self.status.note_turn(began, in_flight, entry_count);
            // After a long command, the heartbeat must come before the streams that it has woken.
            traitwire::count_toward_pause(time);
            prepared.drain(..entry_count);
            done += entry_count;
            self.persist_progress();
            if time >= LONG_TURN {
                traitwire::let_others_run().await;
            }
            self.waiters.wait_for_callers().await;
            if done == entries.len() || self.recovery.is_blocked() {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }

    /// Applies as many of these entries as fit into one turn, under one lock. Then it publishes the result, and answers
    /// their callers. Returns how many it has applied. If a command panics, this blocks the applier until the log has a
    /// decision about it.
    ///
    /// # Errors
    /// If the node must exit, as at an entry that it does not understand.
    fn take_turn(&mut self, first: Index, entries: &[PreparedEntry<'_>]) -> Result<usize, FatalError> {
        // The applied index that other tasks know. During a rebuild, it is ahead of the state.
        let published = self.status.applied.get();
        let mut state = self.state.lock();
        let turn = Self::apply_entries(&mut state, first, entries, published);
        // The flag keeps queries away from a state that a halt may have half changed, or that is behind `published`.
        if turn.halt.is_some() {
            self.status.set_rebuilding(true);
        } else if state.position.index >= published {
            self.status.set_rebuilding(false);
        }
        // A decision ends its turn, so only the last entry can be one. It may have begun or ended a consistency check.
        if entries[..turn.entry_count].last().is_some_and(|last| is_decision(last.entry)) {
            self.snapshotter.note_decision(&state);
            self.report_problems(&state);
        }
        self.publish(&state);
        let applied = state.position.index;
        let aborts_panics = state.versions.rules().aborts_panicked_commands;
        drop(state);

        self.waiters.resolve(turn.outcomes);
        self.status.applied.set(applied.max(published));
        match turn.halt {
            Some(Halt::Panicked { index, command }) if aborts_panics => {
                let description = command.clone();
                let failure = Halt::Panicked { index, command }.into();
                self.await_decision(PanickedCommand { index, description, failure })?;
            }
            Some(Halt::Upgrade { index, reason }) => {
                let description = reason.clone();
                let failure = Halt::Upgrade { index, reason }.into();
                self.await_decision(PanickedCommand { index, description, failure })?;
            }
            Some(halt) => return Err(halt.into()),
            None => {}
        }
        Ok(turn.entry_count)
    }

    /// Applies entries until one fails, the turn has taken enough time or bytes, or changed rows fill their memory. The
    /// turn also ends after a decision, since a snapshot can only be frozen right at the entry that begins a check.
    ///
    /// Outcomes up to the index `answered` are dropped: a rebuild applies those entries again, and their callers have
    /// their replies.
    fn apply_entries(state: &mut AppliedState, first: Index, entries: &[PreparedEntry<'_>], answered: Index) -> Turn {
        let deadline =
            Instant::now() + if state.handles.tables.are_stored() { TURN_TIME_WITH_TABLES } else { TURN_TIME };
        // This is only a hint, by which the state machine may load the data of these commands into the CPU's cache.
        state.prefetch(entries);

        let mut turn = Turn { entry_count: 0, outcomes: Vec::with_capacity(entries.len()), halt: None };
        let mut bytes = 0;
        for &prepared in entries {
            let entry = prepared.entry;
            let index = first + turn.entry_count as u64;
            match state.apply(index, prepared) {
                Ok(Some(applied)) => {
                    bytes += applied.outcome.bytes();
                    if index > answered {
                        turn.outcomes.push(applied);
                    }
                }
                // The entry has no outcome for a caller.
                Ok(None) => {}
                Err(halt) => {
                    turn.halt = Some(halt);
                    break;
                }
            }
            turn.entry_count += 1;
            bytes += entry.command_bytes();
            let is_long = bytes >= LARGE_BYTES || Instant::now() >= deadline;
            if is_long || is_decision(entry) || state.handles.tables.fills_memory() {
                break;
            }
        }
        turn
    }

    /// Whether the next start may continue from this state. It must not be half changed, and must be past every entry
    /// that aborts one of its commands. Otherwise that start would run the command, and panic.
    fn may_persist(&self, state: &AppliedState) -> bool {
        !self.status.is_rebuilding() && state.position.index >= self.recovery.last_abort_entry
    }

    /// Writes the applied marker and begins a snapshot, as far as they are due. If a snapshot needs a consistency check
    /// first, this wakes the leader's task that begins one.
    ///
    /// Does none of this while the next start could not continue from the state: during a rebuild, or before the state
    /// has reached the last entry that aborts a command.
    fn persist_progress(&mut self) {
        let state = self.state.lock();
        if !self.may_persist(&state) {
            if let Some(marker) = &mut self.marker {
                // This cancels a postponed write, whose time would otherwise wake the applier again and again.
                marker.pause();
            }
            return;
        }
        if let Some(marker) = &mut self.marker {
            marker.write_if_due(&state);
        }
        // A start has replayed entries that the stream has not delivered yet. The cluster may have replaced them.
        if state.position.index > self.seen {
            return;
        }
        // This begins a snapshot if one is due and allowed, and returns what snapshots need from the leader.
        let may_roll_back = self.status.holds_version() || state.release().ranks_above(self.status.binary);
        let snapshots = self.snapshotter.step(&state, may_roll_back);
        drop(state);

        let mut summary = self.status.summary();
        // The leader's task is woken only when the need is new.
        let before = summary.snapshots.needs;
        if snapshots.needs.check && !before.check || snapshots.needs.state_check_now && !before.state_check_now {
            self.status.check_wanted.notify_one();
        }
        summary.snapshots = snapshots;
    }

    /// Decides about the last snapshot, unless an earlier request has done so. `waiting` is dropped once the node may
    /// stop.
    fn begin_shutdown(&mut self, waiting: oneshot::Sender<()>) {
        match &mut self.shutdown {
            Some(shutdown) => shutdown.waiting.push(waiting),
            None => {
                self.snapshotter.begin_shutdown(&self.state.lock(), self.seen);
                let check_deadline = Instant::now() + LAST_CHECK_WAIT;
                self.shutdown = Some(Shutdown { waiting: vec![waiting], check_deadline });
            }
        }
        self.persist_progress();
    }

    /// Lets the node stop once its last snapshot is saved or given up, and its marker is written.
    async fn finish_shutdown_if_ready(&mut self) {
        let is_ready = |shutdown: &mut Shutdown| !self.snapshotter.delays_shutdown(shutdown.check_deadline);
        let Some(shutdown) = self.shutdown.take_if(is_ready) else { return };
        if let Some(mut marker) = self.marker.take() {
            {
                let mut state = self.state.lock();
                if self.may_persist(&state) {
                    // The next binary must reproduce this digest. And a field may have got its first data.
                    if state.digests.state_values.is_none_or(|values| values <= HASHED_AT_STOP_VALUES_MAX) {
                        let index = state.position.index;
                        state.hash_state(index);
                    }
                    marker.write(&state);
                }
            }
            marker.finish().await;
        }
        // Dropping the senders tells those who wait that the node may stop.
        drop(shutdown.waiting);
    }
}

fn is_decision(entry: &raft::Entry) -> bool {
    matches!(&entry.payload, Payload::Command(command) if Decision::is_in(command))
}

/// Sleeps until `time`. Never returns if that is `None`.
async fn sleep_until_some(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

impl Drop for Applier {
    /// Wakes all that wait for more entries. This also runs if the state machine panics.
    fn drop(&mut self) {
        self.status.applied.close();
        self.status.seen.close();
    }
}
