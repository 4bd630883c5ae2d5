//! Commands on their way into the log, and the wait for their replies.

use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::value::RawValue;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::RaftError;
use crate::access::caller_name::{self, CALLER_BYTES_MAX};
use crate::core::ProposalResult;
use crate::rsm::idempotency::LoggedKey;
use crate::rsm::log::entry::{self, Action, RunEntry, Stamp};
use crate::rsm::space::budget::{Admitted, COMMAND_OVERHEAD_BYTES};
use crate::rsm::waiters::NoPlace;
use crate::rsm::{DynMachine, DynRsm, TIMERS_MAX, deadline, deadline_within, entry_id, refused, stopping};
use crate::services::raft::{Command, Index};
use crate::services::rsm::{BatchOutcome, NumberedCommand, ReplyErr, SubmitBatchArgs, Ticket};

/// How long a command waits for space that is about to become free.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(1);

/// That wait leaves this much of a short deadline for the refusal, or half of it.
const REFUSAL_TIME: Duration = Duration::from_millis(20);

/// Calls with smaller commands do not wait for the leader's disk.
const LARGE_CALL_BYTES: usize = 4 << 10;

/// Counts commands as on their way to the leader's disk.
type Unwritten = Option<OwnedSemaphorePermit>;

/// A command for the log.
#[derive(Clone, Copy)]
pub(crate) struct Submission<'a> {
    pub(crate) command: &'a RawValue,
    /// The name of its method, if it was checked before. An invalid command can end every node of the cluster.
    pub(crate) checked: Option<&'static str>,
    pub(crate) ticket: Option<Ticket>,
    pub(crate) caller: Option<&'a str>,
    /// Only for replicated services, whose callers can tell a replay from a reply.
    pub(crate) key: Option<LoggedKey>,
}

impl DynRsm {
    pub(crate) async fn submit_raw(
        &self,
        command: &RawValue,
        ticket: Option<Ticket>,
    ) -> Result<Box<RawValue>, ReplyErr> {
        let caller = caller_name::current(self.raft.cluster());
        self.submit(Submission { command, checked: None, ticket, caller: caller.as_deref(), key: None }).await
    }

    pub(crate) async fn submit(&self, submission: Submission<'_>) -> Result<Box<RawValue>, ReplyErr> {
        let key = submission.key;
        match (self.submit_all(&mut [submission]).await, key) {
            (Err(refusal @ ReplyErr::Exhausted(_)), Some(key)) => Box::pin(self.replay_or(key, refusal)).await,
            (outcomes, _) => only_outcome(outcomes?),
        }
    }

    pub(crate) async fn submit_batch(&self, batch: SubmitBatchArgs) -> Result<Vec<BatchOutcome>, ReplyErr> {
        let SubmitBatchArgs { session, answered_below, commands } = batch;
        self.raft.metrics().batched_commands.inc_by(commands.len() as u64);
        let caller = caller_name::current(self.raft.cluster());
        let all = commands.iter().map(|NumberedCommand { number, command }| {
            let ticket = Some(Ticket { session, number: *number, answered_below });
            Submission { command, checked: None, ticket, caller: caller.as_deref(), key: None }
        });
        let mut all: Vec<_> = all.collect();
        self.submit_all(&mut all).await
    }

    /// Submits commands as consecutive entries. If one of them is refused, none is submitted.
    pub(crate) async fn submit_all(&self, all: &mut [Submission<'_>]) -> Result<Vec<BatchOutcome>, ReplyErr> {
        if all.is_empty() {
            return Ok(Vec::new());
        }
        self.prepare(all).await?;
        let unwritten = self.wait_for_disk(all.iter().map(|it| it.command.get().len()).sum()).await?;
        let has_run = |it: &Submission<'_>| it.ticket.zip(self.whole()).is_some_and(|(it, state)| state.has_reply(&it));
        let _admitted = match self.admit(all).await {
            // The first copies have taken the room, and these only fetch their replies.
            Err(_) if all.iter().all(has_run) => None,
            admitted => admitted?,
        };
        let (at, has_effects) = (self.now_ms(), self.progress.has_effects());
        let wall = has_effects.then(|| self.progress.calendar.correction(at)).flatten();
        let entries = all.iter().map(|&Submission { command, ticket, caller, key, .. }| {
            let stamp = Stamp { at, wall, by: caller.filter(|_| has_effects) };
            RunEntry { id: entry_id(), stamp, ticket, key, command: command.get() }
        });
        let entries: Vec<_> = entries.collect();
        let (ids, encoded) = (entries.iter().map(|entry| entry.id).collect(), RunEntry::encode(&entries));
        drop(entries);
        self.propose(ids, encoded, unwritten).await
    }

    /// Checks commands, and replaces the names of their sessions by the ids.
    async fn prepare(&self, all: &mut [Submission<'_>]) -> Result<(), ReplyErr> {
        for submission in &mut *all {
            if submission.checked.is_none() {
                submission.checked = (self.machine_type.check_command)(submission.command.get())?;
            }
            if submission.caller.is_some_and(|name| name.len() > CALLER_BYTES_MAX) {
                let message = format!("the name of the caller has more than {CALLER_BYTES_MAX} bytes");
                return Err(ReplyErr::Invalid(message));
            }
        }
        self.begun().await?;
        // Neighbours mostly have the same method and the same session.
        let (mut method, mut session) = (None, None);
        for Submission { command, checked, ticket, key, .. } in all {
            if let Some(name) = checked.filter(|name| method.replace(*name) != Some(*name)) {
                self.check_every_voter_knows(name).await?;
            }
            if key.is_some() {
                self.admit_key(command.get()).await?;
            }
            let Some(ticket) = ticket else { continue };
            let id = match session {
                Some((name, id)) if name == ticket.session => id,
                _ => self.session(ticket.session).await?,
            };
            session = Some((std::mem::replace(&mut ticket.session, id), id));
        }
        Ok(())
    }

    async fn wait_for_disk(&self, bytes: usize) -> Result<Unwritten, ReplyErr> {
        if self.progress.tables.delays_commands() && self.raft.is_leader() {
            let waited =
                Box::pin(tokio::time::timeout_at(deadline_within(SPACE_WAIT_MAX), self.progress.tables.room()));
            waited.await.map_err(|_| ReplyErr::Exhausted("too many changed rows wait for the disk".into()))?;
        }
        if bytes < LARGE_CALL_BYTES || !self.raft.is_leader() {
            return Ok(None);
        }
        let waited =
            Box::pin(tokio::time::timeout_at(deadline(bytes), self.progress.budget.wait_for_disk(bytes as u64)));
        waited.await.map_err(|_| ReplyErr::Exhausted("too many commands wait for the log".into()))
    }

    /// Refuses commands for which the quota or a disk has no room, unless all of them free space.
    async fn admit(&self, commands: &[Submission<'_>]) -> Result<Option<Admitted<'_>>, ReplyErr> {
        let bytes = commands.iter().map(|it| it.command.get().len() as u64 + COMMAND_OVERHEAD_BYTES).sum();
        let has_room_for_timers = !self.progress.effects.is_full();
        let admitted = self.progress.budget.try_take(bytes).filter(|_| has_room_for_timers);
        let free_space =
            |_: &_, machine: &dyn DynMachine| commands.iter().all(|it| machine.frees_space_raw(it.command.get()));
        // The log of a node that does not lead refuses them, and names the leader.
        if admitted.is_some() || !self.raft.is_leader() || self.try_peek(free_space) == Some(true) {
            return Ok(admitted);
        }
        if !has_room_for_timers {
            return Err(ReplyErr::Exhausted(format!("{TIMERS_MAX} timers are pending, which is the limit")));
        }
        let end = deadline_within(SPACE_WAIT_MAX);
        let end = end - REFUSAL_TIME.min((end - Instant::now()) / 2);
        Box::pin(self.progress.budget.take(bytes, end)).await.map(Some)
    }

    /// Carries out an action of the node itself.
    pub(in crate::rsm) async fn act(
        &self,
        id: u64,
        owner: Option<u64>,
        action: Action<'_>,
    ) -> Result<Box<RawValue>, ReplyErr> {
        only_outcome(self.propose(vec![id], vec![entry::encode(id, owner, self.now_ms(), &action)], None).await?)
    }

    /// Waits until the log of a new cluster has its versions, and a new leader knows what it needs of its log.
    pub(super) async fn begun(&self) -> Result<(), ReplyErr> {
        let progress = &self.progress;
        let is_replaying = progress.applied.index() < progress.started_with;
        if is_replaying || !progress.has_effects() || progress.effects.has_dates() {
            Box::pin(self.lead.ready()).await?;
        }
        if progress.has_begun.load(Ordering::Acquire) {
            return Ok(());
        }
        let message = match Box::pin(tokio::time::timeout_at(deadline(0), self.lead.begin())).await {
            Ok(Err(ReplyErr::NoAnswer { message, .. })) => message,
            Ok(result) => return result,
            Err(_) => "no quorum has answered in time".into(),
        };
        Err(ReplyErr::NoAnswer { message, submitted: false, cause: None })
    }

    /// The id of the session with this name.
    async fn session(&self, name: u64) -> Result<Index, ReplyErr> {
        if let Some(session) = self.sessions.find(name) {
            return Ok(session);
        }
        // A new leader may not have applied the entry that opened it yet.
        Box::pin(self.confirm_read()).await?;
        self.sessions.find(name).ok_or(ReplyErr::NoSession)
    }

    /// The time for a new entry.
    fn now_ms(&self) -> u64 {
        self.clock.stamp(self.raft.status().term)
    }

    /// Proposes entries with these ids, and counts those that fail. The answer that another node leads does not count.
    async fn propose(
        &self,
        ids: Vec<u64>,
        entries: Vec<Command>,
        unwritten: Unwritten,
    ) -> Result<Vec<BatchOutcome>, ReplyErr> {
        let count = ids.len();
        let outcomes = self.outcomes_of(ids, entries, unwritten).await;
        let failed = match &outcomes {
            Ok(outcomes) => outcomes.iter().filter(|outcome| matches!(outcome, BatchOutcome::Error(_))).count(),
            Err(ReplyErr::WrongLeader { submitted: false, .. }) => 0,
            // The client sends each command of this batch again, alone.
            Err(ReplyErr::Exhausted(_)) if count > 1 => 0,
            Err(_) => count,
        };
        self.raft.metrics().failed_proposals.inc_by(failed as u64);
        outcomes
    }

    async fn outcomes_of(
        &self,
        ids: Vec<u64>,
        entries: Vec<Command>,
        unwritten: Unwritten,
    ) -> Result<Vec<BatchOutcome>, ReplyErr> {
        let end = deadline(entries.iter().map(Command::bytes).sum());
        let (first, count) = (ids[0], ids.len() as u64);
        let mut place = self.waiters.enter(ids).map_err(|error| match error {
            NoPlace::Closed => {
                ReplyErr::NoAnswer { message: "the node is stopping".into(), submitted: false, cause: None }
            }
            NoPlace::Full => ReplyErr::Exhausted("too many commands wait".into()),
        })?;
        let waiters = self.waiters.clone();
        let unwritten = unwritten.map(|permit| (permit, self.raft.watch()));
        let callback = move |proposed| match proposed {
            // This runs before anyone can see that this node has stopped leading in that term.
            ProposalResult::Accepted { first: index, term } => {
                waiters.entry_has_term(first, term);
                if let Some((permit, mut status)) = unwritten {
                    tokio::spawn(async move {
                        let _stopped =
                            status.wait_for(|it| it.durable_index + 1 >= index + count || it.term > term).await;
                        drop(permit);
                    });
                }
            }
            ProposalResult::Refused(refusal) => waiters.refuse(first, refused(RaftError::Refused(refusal))),
        };
        let replied = async {
            self.raft.propose_then(entries, callback).await.map_err(refused)?;
            place.outcomes().await.unwrap_or_else(|| Err(stopping()))
        };
        let late = |_| ReplyErr::NoAnswer { message: "not committed in time".into(), submitted: true, cause: None };
        tokio::time::timeout_at(end, replied).await.map_err(late)?
    }
}

fn only_outcome(mut outcomes: Vec<BatchOutcome>) -> Result<Box<RawValue>, ReplyErr> {
    outcomes.pop().and_then(BatchOutcome::into_result).expect("the first outcome is never omitted")
}
