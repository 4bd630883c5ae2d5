//! Carries out the effects of the core. One task owns the core, and everything that happens to the node passes through
//! that task's inbox.
//!
//! `disk` is the thread that writes, `peers` calls the other nodes, `changes` follows the membership,
//! `committed` feeds the state machine, and `watchdog` tells the other nodes while this task does not get to run.
//!
//! The task works in *rounds*. It waits until something happens, steps the core with all messages that have arrived,
//! and then hands the writes of all those steps to the disk as one batch. Requests and replies leave after each step:
//! the core itself holds back those that depend on the disk, until `Input::Durable` confirms their writes.

mod alarm;
mod changes;
mod clock;
mod committed;
mod disk;
mod inbox;
mod peers;
mod proposals;
mod remote;
mod state_log;
mod status;
mod watchdog;

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use self::alarm::Alarm;
use self::changes::MembershipWatch;
use self::clock::Clock;
use self::disk::{Disk, Report};
use self::inbox::{Consumer, Receivers};
use self::peers::{Bounds, Peers};
use self::proposals::Proposals;
use self::remote::RemoteCalls;
use self::state_log::{StateLog, log_received, log_space};
use self::status::{committed_by, status_of};
use self::watchdog::{Watchdog, Watched};
use super::KnownMembership;
use super::core::{
    ChangeResult, Committed, Core, DiskSpace, Effects, Event, Input, Persist, RaftRole, ReadResult, Reply, Token,
};
use super::storage::{EntryAccess, SnapshotAccess, StorageError};
use crate::outbound::PeerTransport;
use crate::services::raft::{Index, NodeId};
use crate::shared::batched_oneshot::Answer;
use crate::shared::contacts::Contacts;
use crate::shared::metrics::RaftMetrics;
use crate::shared::problems::Problems;

pub(super) use committed::APPLY_BATCHES_MAX;
pub(super) use disk::DiskWatch;
pub(super) use inbox::{Inbound, Inbox};
pub use status::Status;

/// The greatest number of messages that are taken from the inbox before their effects are carried out.
const MESSAGES_PER_ROUND: usize = 512;

/// The task that owns a core.
pub(super) struct Driver {
    core: Core,
    clock: Clock,
    /// `None` for a node without threads: one in memory, or in a simulation.
    watchdog: Option<Watchdog>,
    inbox: mpsc::Receiver<Inbound>,
    remote_calls: RemoteCalls,
    /// For the results of background work. It is weak, so that the node stops when the last [`Inbox`] is dropped.
    own_inbox: mpsc::WeakSender<Inbound>,
    disk: Disk,
    entries: EntryAccess,
    disk_space: DiskSpace,
    /// The highest commit index that a leader has sent to this node.
    leader_commit_index: Index,
    state_log: StateLog,
    metrics: Arc<RaftMetrics>,
    /// The last known leader.
    last_leader: Option<NodeId>,
    peers: Peers,
    problems: Arc<Problems>,
    status: watch::Sender<Status>,
    apply_stream: mpsc::Sender<Committed>,
    /// The last index that was handed to the state machine.
    handed_out: Index,
    /// Whether the entries after `handed_out` are being loaded from the disk.
    loads_committed: bool,
    /// The last token that was given to a request, a read or a change. The core returns it with the result.
    last_token: Token,
    /// The requests of other nodes that wait for a reply.
    answers: BTreeMap<Token, oneshot::Sender<Reply>>,
    /// The callers that wait for a read index. Those of one token share it.
    reads: BTreeMap<Token, Vec<Answer<ReadResult>>>,
    /// The callers that wait until this node does not lead.
    transfers: Vec<oneshot::Sender<()>>,
    /// The callers that wait for the end of a change of the membership.
    changes: BTreeMap<Token, oneshot::Sender<ChangeResult>>,
    membership: watch::Sender<Arc<KnownMembership>>,
    /// Whether snapshots may have been kept readable for a transfer since they were last released.
    keeps_snapshots: bool,
    /// The inputs that come before those in the inbox.
    backlog: VecDeque<Input>,
    /// The writes of all steps of this round.
    persist: Option<Persist>,
}

/// The parts of a driver.
pub(super) struct Parts {
    pub(super) core: Core,
    pub(super) problems: Arc<Problems>,
    pub(super) storage: Box<dyn super::storage::Storage>,
    pub(super) snapshots: SnapshotAccess,
    pub(super) transport: Arc<dyn PeerTransport>,
    pub(super) inbox: Receivers,
    pub(super) apply_stream: mpsc::Sender<Committed>,
    /// The instant of the core's time 0.
    pub(super) origin: Instant,
    pub(super) contacts: Arc<Contacts>,
    pub(super) metrics: Arc<RaftMetrics>,
}

impl Driver {
    /// Creates a driver, and receivers that follow the node's status and membership.
    pub(super) fn new(parts: Parts) -> std::io::Result<(Self, watch::Receiver<Status>, MembershipWatch)> {
        let Parts { core, storage, inbox, metrics, .. } = parts;
        let entries = EntryAccess::new(&*storage);
        let has_threads = !storage.is_immediate();
        let disk = Disk::start(storage, metrics.clone())?;
        let state_log = StateLog::new(core.id());
        let disk_space = disk.report().space;
        // No leader has announced a commit index yet, hence the 0.
        let (status, watcher) = watch::channel(status_of(&core, disk_space, 0));
        let (membership, membership_watch) = watch::channel(Arc::default());
        let backlog = VecDeque::from([Input::Disk(disk_space)]);
        let heartbeat = core.config().heartbeat;
        let clock = Clock::new(parts.origin, heartbeat);
        let watched = Watched {
            id: core.id(),
            heartbeat,
            status: watcher.clone(),
            membership: membership_watch.clone(),
            transport: parts.transport.clone(),
        };
        let watchdog = has_threads.then(|| Watchdog::start(watched)).transpose()?;
        let mut driver = Self {
            core,
            clock,
            watchdog,
            inbox: inbox.messages,
            remote_calls: RemoteCalls::new(inbox.remote_calls),
            own_inbox: inbox.own.clone(),
            disk,
            entries,
            disk_space,
            leader_commit_index: 0,
            state_log,
            metrics,
            last_leader: None,
            peers: Peers::new(parts.transport, parts.snapshots, inbox.own, parts.contacts),
            problems: parts.problems,
            status,
            apply_stream: parts.apply_stream,
            handed_out: 0,
            loads_committed: false,
            last_token: 0,
            answers: BTreeMap::new(),
            reads: BTreeMap::new(),
            transfers: Vec::new(),
            changes: BTreeMap::new(),
            membership,
            keeps_snapshots: false,
            backlog,
            persist: None,
        };
        driver.follow_membership();
        Ok((driver, watcher, membership_watch))
    }

    /// Notices if the disk hangs.
    pub(super) fn disk_watch(&self) -> DiskWatch {
        self.disk.watch()
    }

    /// Runs until the node is stopped, or its disk fails.
    ///
    /// # Errors
    /// If the disk has failed. All waiting callers get an error.
    pub(super) async fn run(mut self) -> Result<(), Arc<StorageError>> {
        let mut round = Vec::with_capacity(MESSAGES_PER_ROUND);
        let mut alarm = Alarm::new();
        loop {
            self.step_backlog();
            // The backlog is stepped twice: its inputs may move the deadline, and the timeout may add new ones.
            if self.clock.now() >= self.core.next_deadline() {
                self.step(Input::Timeout);
            }
            self.step_backlog();
            self.carry_out();
            let apply_stream = self.apply_stream.clone();
            // While the disk is behind, the driver takes no messages. That is the backpressure on callers and leaders.
            let disk_has_room = self.disk.has_room();
            let awaits_followers = self.core.awaits_followers();
            // A leader that waits for its followers cannot commit by its own sync, so the report need not wake it. It
            // takes the report when it wakes for another reason: `has_changed` says that one is waiting already.
            let wakes_for_disk = self.disk.has_changed() || !disk_has_room || !awaits_followers;
            // Proposals and reads of other threads may gather, which means that they do not wake the driver. That is
            // allowed only while a reply is expected that will wake it.
            let expects_reply = awaits_followers || !self.reads.is_empty();
            if !disk_has_room || !expects_reply {
                self.remote_calls.stop_gathering();
            }
            // Wait for slots in the state machine's queue only if too few are free. Entries may also be held back until
            // a snapshot is on the disk. A wait for slots would then end at once, and this loop would spin.
            let awaited_slots = self.slots_needed().filter(|slots| *slots > apply_stream.capacity());
            // The wait ends after one heartbeat interval at the latest, and sooner while remote calls gather.
            let deadline = self.clock.begin_wait(self.core.next_deadline());
            let wake_at = self.remote_calls.due_by(deadline);
            if let Some(watchdog) = &self.watchdog {
                watchdog.note_round(self.clock.waits_since().into_std());
            }
            let mut inbox_is_closed = false;
            tokio::select! {
                // In this order: the disk reports at most once a batch, and each round checks the deadline.
                biased;
                report = self.disk.changed(), if wakes_for_disk => self.on_disk_report(report)?,
                count = self.inbox.recv_many(&mut round, MESSAGES_PER_ROUND), if disk_has_room => {
                    inbox_is_closed = count == 0;
                }
                () = self.remote_calls.arrived(), if disk_has_room => {}
                _ = apply_stream.reserve_many(awaited_slots.unwrap_or(1)), if awaited_slots.is_some() => {}
                () = alarm.by(wake_at) => {}
            }
            // Add the proposals and reads of callers that are about to send one, and then those of other threads.
            proposals::gather(&mut self.inbox, &mut round).await;
            if disk_has_room {
                self.remote_calls.join(&mut round);
            }
            // If the process did not get to run during the wait, the core's clock leaves that time out.
            self.clock.end_wait();
            let flow = if inbox_is_closed { Break(Ok(())) } else { self.handle_round(&mut round) };
            if let Break(result) = flow {
                self.carry_out();
                self.disk.close().await?;
                return result.map_err(Arc::new);
            }
        }
    }

    /// Queues what the disk has reported for the core. Fails if the disk has failed.
    fn on_disk_report(&mut self, report: Report) -> Result<(), Arc<StorageError>> {
        if let Some(error) = report.failed {
            return Err(error);
        }
        self.backlog.push_back(Input::Durable(report.durable));
        if self.disk_space != report.space {
            self.disk_space = report.space;
            log_space(report.space);
            self.backlog.push_back(Input::Disk(report.space));
        }
        Ok(())
    }

    fn step_backlog(&mut self) {
        while let Some(input) = self.backlog.pop_front() {
            self.step(input);
        }
    }

    /// Steps the core with the messages in `round`, and leaves that empty. `Break` means that the node must stop: with
    /// `Ok` on request, and with an error if it cannot read entries of its log.
    fn handle_round(&mut self, round: &mut Vec<Inbound>) -> ControlFlow<Result<(), StorageError>> {
        let mut messages = round.drain(..).peekable();
        while let Some(message) = messages.next() {
            // A piece is read on another thread, so it may have opened its snapshot again after the release. That
            // happens to the last message for a removed node.
            self.keeps_snapshots |= message.ends_a_piece();
            match message {
                Inbound::Request { from, request, answer } => {
                    let token = self.new_token();
                    self.answers.insert(token, answer);
                    // The commit index that the request announces. It counts only if the sender turns out to lead.
                    let committed = committed_by(&request);
                    self.step(Input::Request { from, token, request });
                    // The step has decided whether the sender is the leader.
                    if self.core.leader() == Some(from) {
                        self.leader_commit_index = self.leader_commit_index.max(committed);
                    }
                }
                Inbound::Reply { from, reply, round_trip } => {
                    if let Some(took) = round_trip {
                        self.note_round_trip(from, took);
                    }
                    self.step(Input::Reply { from, reply });
                }
                Inbound::Stalled { from, args } => self.step(Input::Stalled { from, args }),
                Inbound::Failed { to, sent } => self.step(Input::Failed { to, sent }),
                Inbound::SnapshotGone { to, sent } => self.step(Input::SnapshotGone { to, sent }),
                Inbound::SnapshotUnreadable { to, sent, error } => self.on_unreadable_snapshot(to, sent, &error),
                Inbound::Loaded { consumer, span, entries } => {
                    if let Err(error) = self.on_loaded(consumer, span, entries) {
                        return Break(Err(error));
                    }
                }
                Inbound::Propose { commands, callback } => {
                    let mut proposals = Proposals::first(commands, callback);
                    // Proposals that wait at the same time are combined: one write, and one message to each node.
                    while let Some(Inbound::Propose { .. }) = messages.peek()
                        && let Some(Inbound::Propose { commands, callback }) = messages.next()
                    {
                        proposals.add(commands, callback);
                    }
                    self.propose(proposals);
                }
                Inbound::Read { answer } => {
                    let mut answers = vec![answer];
                    // Reads that wait at the same time share one round of messages.
                    while let Some(Inbound::Read { .. }) = messages.peek()
                        && let Some(Inbound::Read { answer }) = messages.next()
                    {
                        answers.push(answer);
                    }
                    let token = self.new_token();
                    self.reads.insert(token, answers);
                    self.step(Input::Read(token));
                }
                Inbound::SnapshotSaved { snapshot, obsolete, kept_log_bytes, slowest_reader } => {
                    // Tells the compaction which entries must go, and how many bytes may stay for nodes that are
                    // behind.
                    self.core.limit_kept_log(obsolete, kept_log_bytes);
                    self.core.keep_log_after(slowest_reader);
                    self.step(Input::SnapshotSaved(snapshot));
                    // The snapshot that this node has restored counts as being read, and would keep its disk space.
                    if !self.core.sends_snapshot() {
                        self.peers.release_snapshots();
                    }
                }
                Inbound::SnapshotGivenUp => self.step(Input::SnapshotGivenUp),
                Inbound::Transfer { to, handed_over } => {
                    self.transfers.retain(|waiting| !waiting.is_closed());
                    self.transfers.push(handed_over);
                    self.step(Input::Transfer(to));
                }
                Inbound::Change { change, answer } => self.change(change, answer),
                Inbound::Bootstrap { membership, answer } => self.bootstrap(membership, answer),
                Inbound::Inspect(look) => look(&self.core),
                Inbound::Stop => return Break(Ok(())),
            }
        }
        Continue(())
    }

    /// Passes a measured round trip to the metrics and the core, and warns if the peer is far away.
    fn note_round_trip(&mut self, with: NodeId, took: Duration) {
        // The reply may be that of a node that has just left.
        if self.peers.has(with) {
            self.metrics.round_trip(with, took);
        }
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.step(Input::RoundTrip { with, us });
        let round_trip = Duration::from_micros(self.core.round_trip_us(with).unwrap_or(0));
        self.peers.note_round_trip(with, round_trip, self.core.config().election_timeout);
    }

    fn new_token(&mut self) -> Token {
        self.last_token += 1;
        self.last_token
    }

    fn step(&mut self, input: Input) {
        let now = self.clock.now();
        let effects = self.core.step(now, input);
        self.take_effects(effects);
    }

    /// Carries out the effects of a step: sends its messages, answers callers and notes its events. Its writes are only
    /// added to the batch of this round, which `carry_out` hands to the disk.
    fn take_effects(&mut self, effects: Effects) {
        let Effects { persist, requests, loads, replies, proposed: _, reads, changes, events } = effects;
        // The messages of this step may be for members that it has added.
        if events.contains(&Event::Membership) {
            self.follow_membership();
        }
        if let Some(persist) = persist {
            log_received(&persist);
            match &mut self.persist {
                Some(batch) => {
                    batch.position = persist.position;
                    batch.ops.extend(persist.ops);
                }
                None => self.persist = Some(persist),
            }
        }
        for (to, request) in requests {
            let time = Duration::from_micros(self.core.time_limit_us(to, &request));
            let bounds = Bounds { time, piece_bytes: self.core.piece_bytes(to) };
            // The call runs in the background. An error means that it could not even begin.
            if let Err(sent) = self.peers.send(to, request, bounds) {
                self.backlog.push_back(Input::Failed { to, sent });
            }
        }
        for (to, span) in loads {
            self.load(Consumer::Node(to), span);
        }
        for (token, reply) in replies {
            if let Some(answer) = self.answers.remove(&token) {
                // The peer may have stopped waiting.
                let _ = answer.send(reply);
            }
        }
        self.answer_reads(reads);
        self.answer_changes(changes);
        for event in events {
            match event {
                Event::State { role, term, leader } => {
                    if leader.is_some() && leader != self.last_leader {
                        self.last_leader = leader;
                        self.metrics.leader_changed();
                    }
                    self.state_log.note(role, term, leader);
                }
                Event::Truncated(from) => tracing::debug!(from, "removed entries that were not committed"),
                Event::LostData(node) => self.report_lost_data(node),
                Event::Contradicted { index } => self.report_contradiction(index),
                Event::Committed(_) | Event::Membership => {}
            }
        }
    }

    /// Carries out the effects of a whole round: one batch for the disk, committed entries for the state machine, and
    /// the new status for its watchers. Also releases old snapshots once none is being sent, and wakes the callers that
    /// wait until this node no longer leads.
    fn carry_out(&mut self) {
        if let Some(batch) = self.persist.take() {
            self.disk.write(batch);
        }
        self.hand_out();
        self.publish_status();
        let kept_snapshots = self.keeps_snapshots;
        self.keeps_snapshots = self.core.sends_snapshot();
        if kept_snapshots && !self.keeps_snapshots {
            self.peers.release_snapshots();
        }
        if self.core.role() != RaftRole::Leader {
            for waiting in self.transfers.drain(..) {
                // The caller may have stopped waiting.
                let _ = waiting.send(());
            }
        }
    }

    fn publish_status(&self) {
        // A term that a crash may undo is not reported.
        let status = if self.core.term_is_durable() {
            status_of(&self.core, self.disk_space, self.leader_commit_index)
        } else {
            self.status.borrow().after_its_term()
        };
        self.status.send_if_modified(|published| {
            let has_changed = *published != status;
            *published = status;
            has_changed
        });
    }
}
