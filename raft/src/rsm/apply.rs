//! The task that applies committed entries in order, and ends the waits of callers.
//!
//! It reads the decisions in each batch before it applies the batch. So it learns what becomes of a command that has
//! panicked, although it cannot apply the entries after it; `rebuild` goes on from there.

pub(super) mod marker;
mod rebuild;
pub(super) mod replay;
mod snapshotter;
mod start;
pub(super) mod transfers;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use self::marker::Answers;
use self::rebuild::{Initial, Stuck};
use self::snapshotter::Snapshotter;
pub(super) use self::start::Start;
use super::checks::tracker::Standing;
use super::large::LARGE_BYTES;
use super::log::decision::Decision;
use super::state::halt::Halt;
use super::state::lock::StateLock;
use super::state::{AppliedState, Upcoming};
use super::status::Progress;
use super::waiters::Waiters;
use super::{RsmConfig, deposed, stopping};
use crate::core::{Committed, RaftRole};
use crate::services::raft::{self, Index, Payload, Term};
use crate::services::rsm::{Agreement, StateCheck};
use crate::shared::problems::MachineProblem;
use crate::{ApplyStream, FatalError, RaftHandle};

/// The most entries that are applied before other tasks run.
const TURN_ENTRIES: usize = 128;

/// With tables, a turn also ends after this time, because reads may wait for the disk.
const TURN_TIME: Duration = Duration::from_millis(2);

/// How long a node that stops waits for the comparison without which it takes no snapshot.
const LAST_VERDICT_WAIT: Duration = Duration::from_secs(2);

/// Asks the task to prepare for a stop. It answers when it has.
pub(super) type StopRequest = oneshot::Sender<()>;

/// The task.
pub(super) struct Applier {
    raft: Arc<RaftHandle>,
    pub(super) replica: Arc<StateLock<AppliedState>>,
    waiters: Waiters,
    pub(super) progress: Arc<Progress>,
    saver: Snapshotter,
    answers: Option<Answers>,
    initial: Initial,
    failure: Option<FatalError>,
    /// The last entry of the stream that was read.
    seen: Index,
    /// The index of the last entry that declares a command void.
    last_void_at: Index,
    /// The command that has panicked, until the log says what becomes of it.
    stuck: Option<Stuck>,
    /// Whether a leader has reported how long the log was when it started.
    knows_history: bool,
    /// The term in which this node leads, as far as waiting callers know.
    leads_in: Option<Term>,
    /// Those who wait to stop the node, and until when a snapshot may wait for its verdict.
    stopping: Option<(Vec<StopRequest>, Instant)>,
}

impl Applier {
    pub(super) fn new(raft: Arc<RaftHandle>, start: Start, waiters: Waiters, config: RsmConfig) -> Self {
        let Start { mut replica, initial, answers, failure, holds_version } = start;
        replica.known.history_end = raft.status().last_index;
        replica.cluster = Some(raft.cluster().into());
        let (effects, calendar, freezes) = (replica.effects.clone(), replica.calendar.clone(), replica.freezes.clone());
        let (program, tables) = (replica.program.clone(), replica.tables.clone());
        let progress = Arc::new(Progress::new(program, effects, calendar, freezes, tables, replica.known.history_end));
        progress.holds_version.store(holds_version, Ordering::Relaxed);
        progress.set_rebuilding(failure.is_some());
        progress.applied.advance(replica.applied);
        progress.view.lock().settled = replica.restored_at;
        let saver = Snapshotter::new(raft.clone(), config, &replica);
        let applier = Self {
            raft,
            replica: Arc::new(StateLock::new(replica)),
            waiters,
            progress,
            saver,
            answers,
            initial,
            failure,
            seen: 0,
            last_void_at: 0,
            stuck: None,
            knows_history: false,
            leads_in: None,
            stopping: None,
        };
        applier.publish(&applier.replica.lock());
        applier
    }

    /// Applies entries until the node ends.
    pub(super) async fn run(
        mut self,
        stream: ApplyStream,
        stops: mpsc::Receiver<StopRequest>,
    ) -> Result<(), FatalError> {
        let rows = self.progress.tables.store.clone();
        let result = match self.apply_all(stream, stops).await {
            // The stop has interrupted it.
            Err(FatalError::Snapshot { .. }) if rows.is_closed() => Ok(()),
            result => result,
        };
        self.waiters.close(&stopping());
        self.saver.abort();
        let _shutting_down = self.raft.with_disk(move || rows.close()).await;
        let is_wrong = matches!(result, Err(FatalError::Diverged { .. }));
        if let Err(FatalError::Diverged { index, .. }) = result {
            self.progress.view.lock().check = Some(StateCheck { index, agreement: Agreement::Differs });
        }
        if let Some(answers) = self.answers.take() {
            answers.end(is_wrong).await;
        }
        if result.is_err() {
            self.raft.stop().await;
        }
        result?;
        self.raft.join().await
    }

    async fn apply_all(
        &mut self,
        mut stream: ApplyStream,
        mut stops: mpsc::Receiver<StopRequest>,
    ) -> Result<(), FatalError> {
        self.failure.take().map_or(Ok(()), Err)?;
        // The log may still have entries before the snapshot, and they need not be applied.
        if self.raft.newest_snapshot().is_some_and(|meta| meta.last_index > self.progress.applied.index()) {
            self.rebuild().await?;
        }
        let mut status = self.raft.watch();
        loop {
            let gives_up_at = self.stopping.as_ref().map(|(_, until)| *until).filter(|_| !self.saver.is_saving());
            let wakes_at = self.answers.as_ref().and_then(Answers::due_at).into_iter().chain(gives_up_at).min();
            // Committed entries come before the status, so that callers receive their replies and not the news of a
            // new leader.
            tokio::select! {
                biased;
                Some(request) = stops.recv() => self.begin_to_stop(request),
                committed = stream.next() => {
                    self.raft.problems().set(self.raft.id(), MachineProblem::RefusedSnapshot, None);
                    match committed {
                        None => return Ok(()),
                        Some(Committed::Entries { first, entries }) => self.take(first, &entries).await?,
                        Some(Committed::Snapshot(meta)) => self.take_snapshot(meta.last_index).await?,
                    }
                }
                Ok(()) = status.changed() => {
                    let now = *status.borrow_and_update();
                    let leads_in = (now.role == RaftRole::Leader).then_some(now.term);
                    // This node may have led and stepped down since the last change. So a follower checks each time.
                    if std::mem::replace(&mut self.leads_in, leads_in) != leads_in || leads_in.is_none() {
                        let over = if leads_in.is_some() { now.term - 1 } else { now.term };
                        self.waiters.end_up_to(over, &deposed(now.leader));
                    }
                }
                saved = self.saver.ended() => {
                    saved?;
                    // The log may have grown enough for another snapshot meanwhile, and perhaps nothing more is written
                    // to it.
                    self.follow_up();
                }
                () = at(wakes_at) => self.follow_up(),
                () = self.progress.snapshot_request.notified() => self.follow_up(),
            }
            let tables = &self.progress.tables;
            if let Some(damage) = tables.gives_up.load(Ordering::Relaxed).then(|| tables.store.damage()).flatten() {
                return Err(FatalError::Disk(damage.into()));
            }
            self.end_if_ready().await;
        }
    }

    /// Takes the next entries of the stream.
    async fn take(&mut self, first: Index, entries: &[raft::Entry]) -> Result<(), FatalError> {
        let needs_rebuild = self.look_ahead(first, entries)?;
        self.saver.count(first, entries);
        self.seen = first + entries.len() as u64 - 1;
        if needs_rebuild {
            self.rebuild().await?;
        } else if self.stuck.is_none() {
            self.apply_in_turns(first, entries).await?;
        }
        self.progress.seen.advance(self.seen);
        Ok(())
    }

    async fn take_snapshot(&mut self, index: Index) -> Result<(), FatalError> {
        self.seen = index;
        if index > self.progress.applied.index() {
            self.rebuild().await?;
        }
        self.progress.seen.advance(self.seen);
        Ok(())
    }

    /// Applies those of the entries that are new to the state, until one panics. Heartbeats and the first replies leave
    /// in between.
    async fn apply_in_turns(&mut self, first: Index, entries: &[raft::Entry]) -> Result<(), FatalError> {
        let applied = self.replica.lock().applied;
        let known = (applied + 1).checked_sub(first).expect("the state has all entries before these");
        let mut done = entries.len().min(usize::try_from(known).unwrap_or(usize::MAX));
        loop {
            if self.progress.tables.stops_applying() {
                self.saver.flushed().await?;
            }
            let end = entries.len().min(done + TURN_ENTRIES);
            done += self.apply_turn(first + done as u64, &entries[done..end])?;
            self.follow_up();
            if done == entries.len() || self.stuck.is_some() {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }

    /// Applies entries up to a decision, or until their commands and replies have [`LARGE_BYTES`]. Returns their
    /// number.
    fn apply_turn(&mut self, first: Index, entries: &[raft::Entry]) -> Result<usize, FatalError> {
        let mut outcomes = Vec::with_capacity(entries.len());
        let (mut count, mut bytes, mut halt) = (0, 0, None);
        let answered = self.progress.applied.index();
        let mut replica = self.replica.lock();
        let ends_at = replica.tables.totals().map(|_| Instant::now() + TURN_TIME);
        let upcoming: Vec<_> = entries.iter().map(Upcoming::new).collect();
        replica.prefetch(&upcoming);
        for ((index, entry), upcoming) in (first..).zip(entries).zip(upcoming) {
            let applied = match replica.apply(index, upcoming) {
                Ok(applied) => applied,
                Err(error) => {
                    self.progress.set_rebuilding(true);
                    halt = Some(error);
                    break;
                }
            };
            bytes += entry.command_bytes() + applied.as_ref().map_or(0, |(_, outcome)| outcome.bytes());
            outcomes.extend(applied.filter(|_| index > answered));
            count += 1;
            if matches!(&entry.payload, Payload::Command(command) if Decision::is_in(command)) {
                self.saver.note_decision(&replica, index);
                self.report_comparison(&replica);
                break;
            }
            if bytes >= LARGE_BYTES || ends_at.is_some_and(|end| Instant::now() >= end) {
                break;
            }
        }
        let (applied, has_checks) = (replica.applied, replica.versions.has_checks());
        if halt.is_none() && applied >= answered {
            self.progress.set_rebuilding(false);
        }
        self.publish(&replica);
        drop(replica);
        self.waiters.resolve(outcomes.into_iter().map(|(id, outcome)| (id, || outcome.outcome())));
        self.progress.applied.advance(applied.max(answered));
        match halt {
            Some(Halt::Panicked { index, command }) if has_checks => self.get_stuck(Stuck { index, command })?,
            Some(halt) => return Err(halt.into()),
            None => {}
        }
        Ok(count)
    }

    /// Tells the rest of the node about the state, unless that is on its way back to where it was.
    fn publish(&self, replica: &AppliedState) {
        if replica.applied < self.progress.applied.index() {
            return;
        }
        if replica.is_used {
            self.progress.has_begun.store(true, Ordering::Release);
        }
        self.progress.set_has_effects(replica.versions.has_effects());
        replica.effects.note_changes(replica.changes);
        let mut view = self.progress.view.lock();
        view.versions.clone_from(&replica.versions);
        view.marked.clone_from(&replica.ledger.marked);
        (view.is_used, view.state_values) = (replica.is_used, replica.ledger.state_values);
        (view.reply_bytes, view.keys) = (replica.sessions.reply_bytes(), replica.keys.usage());
        view.is_open = replica.ledger.standing() != Standing::Settled;
        view.check = replica.ledger.check().map(|(check, _)| check);
    }

    fn report_comparison(&self, replica: &AppliedState) {
        let trouble = replica.ledger.check().and_then(|(_, trouble)| trouble);
        self.raft.problems().set(self.raft.id(), MachineProblem::Comparison, trouble.map(str::to_owned));
    }

    /// Notes the replies and takes a snapshot, as far as that is due.
    fn follow_up(&mut self) {
        let replica = self.replica.lock();
        // The next start must find every decision that the state depends on among the entries that it has applied.
        let is_whole = !self.progress.is_rebuilding() && replica.applied >= self.last_void_at;
        match &mut self.answers {
            Some(answers) if is_whole => answers.note(&replica, self.leads_in.is_some()),
            Some(answers) => answers.pause(),
            None => {}
        }
        if !is_whole || replica.applied > self.seen {
            return;
        }
        let needs = self.saver.step(&replica, self.progress.snapshot_wanted());
        drop(replica);
        let mut view = self.progress.view.lock();
        (view.needs_state, view.unsaved_bytes) = (needs.state, self.saver.unsaved_bytes());
        (view.needs_successor, view.saved_extra_bytes) = (needs.successor, self.saver.extras.bytes);
        if !std::mem::replace(&mut view.needs_mark, needs.mark) && needs.mark {
            self.progress.urgent.notify_one();
        }
    }

    fn begin_to_stop(&mut self, request: StopRequest) {
        if self.stopping.is_none() {
            self.saver.begin_to_stop(&self.progress.effects);
        }
        self.stopping.get_or_insert_with(|| (Vec::new(), Instant::now() + LAST_VERDICT_WAIT)).0.push(request);
        self.follow_up();
    }

    /// Lets the node stop once its last snapshot is saved or given up.
    async fn end_if_ready(&mut self) {
        let is_ready = |(_, until): &mut (_, Instant)| self.saver.lets_stop(Instant::now() >= *until);
        let Some((requests, _)) = self.stopping.take_if(is_ready) else { return };
        if let Some(mut answers) = self.answers.take() {
            {
                let replica = self.replica.lock();
                if !self.progress.is_rebuilding() && replica.applied >= self.last_void_at {
                    answers.note_now(&replica, self.leads_in.is_some());
                }
            }
            answers.end(false).await;
        }
        drop(requests);
    }
}

/// Waits until a time. Never returns if there is none.
async fn at(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

impl Drop for Applier {
    /// This also runs if the state machine panics.
    fn drop(&mut self) {
        self.progress.applied.end();
        self.progress.seen.end();
    }
}
