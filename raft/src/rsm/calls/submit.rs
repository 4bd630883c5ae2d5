//! Commands on their way into the log, and the wait for their replies.
//!
//! Rare waits are boxed here, because every command's future would otherwise have room for them.

use serde_json::value::RawValue;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::timeout_at;

use super::admission::{Permit, Refusal};
use super::batch_room::BatchRoom;
use super::submission::Submission;
use crate::access::caller_name::{self, CALLER_BYTES_MAX};
use crate::core::ProposalResult;
use crate::rsm::log::entry::{self, Action, RunEntry, Stamp};
use crate::rsm::waiters::WaitRefused;
use crate::rsm::{DynRsm, not_submitted, refused, stopping};
use crate::rules::calls::entry_id;
use crate::services::raft::{Command, Index, Term};
use crate::services::rsm::{BatchOutcome, NumberedCommand, ReplyErr, SubmitBatchArgs, Ticket};
use crate::{RaftError, Status};

/// Consecutive entries of one caller.
struct Proposal {
    /// The id of each entry, by which its reply finds the caller.
    ids: Vec<u64>,
    entries: Vec<Command>,
    /// Counts large entries as on their way to the leader's disk.
    unwritten: Option<OwnedSemaphorePermit>,
}

impl DynRsm {
    /// Submits a command in JSON in the name of the current caller, and waits for its reply. With a request id, the
    /// command takes effect only once.
    pub(crate) async fn submit_raw(
        &self,
        command: &RawValue,
        request_id: Option<Ticket>,
    ) -> Result<Box<RawValue>, ReplyErr> {
        let caller = caller_name::current(self.raft.cluster());
        self.submit(Submission { command, checked: None, request_id, caller: caller.as_deref(), key: None }).await
    }

    /// Submits one command, and waits until it is applied. Returns its reply in JSON. The error says whether the
    /// command may still take effect.
    pub(crate) async fn submit(&self, submission: Submission<'_>) -> Result<Box<RawValue>, ReplyErr> {
        let key = submission.key;
        match (self.submit_all(&mut [submission]).await, key) {
            // A retry must get its stored reply even if there is no room for a new command. `stored_reply_or` returns
            // that reply if the idempotency key is known, and the refusal otherwise.
            (Err(refusal @ ReplyErr::Exhausted(_)), Some(key)) => Box::pin(self.stored_reply_or(key, refusal)).await,
            (outcomes, _) => only_outcome(outcomes?),
        }
    }

    /// Submits a client's batch of commands, which share a session and each have a serial number. Waits until they are
    /// applied, and returns their outcomes in order, as `submit_all` does.
    pub(crate) async fn submit_batch(&self, batch: SubmitBatchArgs) -> Result<Vec<BatchOutcome>, ReplyErr> {
        let SubmitBatchArgs { session, answered_below, commands } = batch;
        self.raft.metrics().batched_commands.inc_by(commands.len() as u64);
        let caller = caller_name::current(self.raft.cluster());
        let mut submissions = Vec::with_capacity(commands.len());
        for NumberedCommand { number, command } in &commands {
            let request_id = Some(Ticket { session, number: *number, answered_below });
            submissions.push(Submission { command, checked: None, request_id, caller: caller.as_deref(), key: None });
        }
        self.submit_all(&mut submissions).await
    }

    /// Submits commands in order, waits until they are applied, and returns their outcomes. If one of them is invalid,
    /// none is submitted.
    ///
    /// This changes the submissions: it fills in their methods, and replaces the names of sessions by their ids.
    pub(crate) async fn submit_all(&self, submissions: &mut [Submission<'_>]) -> Result<Vec<BatchOutcome>, ReplyErr> {
        if submissions.is_empty() {
            return Ok(Vec::new());
        }
        self.validate(submissions)?;
        // A new leader or a new cluster may not be ready for commands yet.
        self.wait_until_begun().await?;
        self.check_against_log(submissions).await?;
        match self.admission.admit(submissions).await {
            Ok(permit) if permit.count() == submissions.len() => self.submit_admitted(submissions, permit).await,
            Err(refusal) if submissions.len() == 1 => Err(refusal.into()),
            first => Box::pin(self.submit_in_parts(submissions, first)).await,
        }
    }

    /// Submits commands that were not admitted at once. Each part waits until the one before is applied.
    async fn submit_in_parts(
        &self,
        submissions: &[Submission<'_>],
        first: Result<Permit<'_>, Refusal>,
    ) -> Result<Vec<BatchOutcome>, ReplyErr> {
        let mut outcomes = Vec::with_capacity(submissions.len());
        let mut room = BatchRoom::default();
        let mut first = Some(first);
        while outcomes.len() < submissions.len() {
            let rest = &submissions[outcomes.len()..];
            let admitted = match first.take() {
                Some(first) => first,
                None => self.admission.admit(rest).await,
            };
            let (count, submitted) = match admitted {
                Ok(permit) => (permit.count(), self.submit_admitted(rest, permit).await),
                Err(Refusal::Together { count, error }) => (count, Err(error)),
                Err(Refusal::Memory(error)) => {
                    outcomes.push(Err(error).into());
                    continue;
                }
            };
            let part = match submitted {
                Ok(part) => part,
                Err(error) if outcomes.is_empty() => return Err(error),
                Err(error) => {
                    outcomes.extend((0..count).map(|_| Err(error.clone()).into()));
                    // The others have not been tried, and their callers repeat them alone.
                    outcomes.resize(submissions.len(), BatchOutcome::Omitted);
                    break;
                }
            };
            let is_last = count == rest.len();
            outcomes.extend(part.into_iter().map(|outcome| room.keep(outcome, is_last)));
        }
        Ok(outcomes)
    }

    /// Submits the commands of a permit as consecutive entries, and holds it until they are applied.
    async fn submit_admitted(
        &self,
        submissions: &[Submission<'_>],
        mut permit: Permit<'_>,
    ) -> Result<Vec<BatchOutcome>, ReplyErr> {
        let proposal = self.encode(&submissions[..permit.count()], permit.unwritten.take());
        self.propose(proposal).await
    }

    /// Checks what depends on the commands alone, and notes their methods.
    fn validate(&self, submissions: &mut [Submission<'_>]) -> Result<(), ReplyErr> {
        for submission in submissions {
            if submission.checked.is_none() {
                // This refuses an invalid command, and returns the name of its method, if the state machine has names.
                submission.checked = (self.machine_type.check_command)(submission.command.get())?;
            }
            if submission.caller.is_some_and(|name| name.len() > CALLER_BYTES_MAX) {
                let message = format!("the name of the caller has more than {CALLER_BYTES_MAX} bytes");
                return Err(ReplyErr::Invalid(message));
            }
        }
        Ok(())
    }

    /// Checks that every voter knows each method and variant. Also replaces the name of each session, the random
    /// number that its client knows, by the id that it has in the log.
    async fn check_against_log(&self, submissions: &mut [Submission<'_>]) -> Result<(), ReplyErr> {
        // Neighbours mostly have the same method and the same session, so the last of each is not looked up again.
        let mut last_method = None;
        let mut last_session: Option<(u64, Index)> = None;
        for submission in submissions {
            if !self.status.has_newest_services() {
                Box::pin(self.check_version_is_in_force(submission.command.get())).await?;
            }
            if let Some(method) = submission.checked
                && last_method != Some(method)
            {
                self.check_every_voter_knows(method).await?;
                last_method = Some(method);
            }
            if self.reporter.variants.may_be_unknown(&self.handles.commands) {
                Box::pin(self.check_every_voter_reads(submission.command.get())).await?;
            }
            if let Some(request_id) = &mut submission.request_id {
                let name = request_id.session;
                request_id.session = match last_session {
                    Some((last_name, id)) if last_name == name => id,
                    Some(_) | None => self.session_id(name).await?,
                };
                last_session = Some((name, request_id.session));
            }
        }
        Ok(())
    }

    /// Makes an entry of each command, with a random id, the log time and its caller. It also has the system time if
    /// the date that commands see needs a correction.
    ///
    /// `unwritten` is the room that large commands have reserved in the log. It is only passed on with the entries.
    fn encode(&self, submissions: &[Submission<'_>], unwritten: Option<OwnedSemaphorePermit>) -> Proposal {
        let at = self.stamp_ms();
        let wall = self.handles.calendar.correction(at);
        let mut entries = Vec::with_capacity(submissions.len());
        for Submission { command, request_id, caller, key, .. } in submissions {
            let stamp = Stamp { at, wall, by: *caller };
            let command = command.get();
            let frees_space = key.is_some() && self.needs_key_reserve(command);
            entries.push(RunEntry { id: entry_id(), stamp, ticket: *request_id, key: *key, frees_space, command });
        }
        let ids = entries.iter().map(|entry| entry.id).collect();
        Proposal { ids, entries: RunEntry::encode(&entries), unwritten }
    }

    /// Submits an action that is not a command of the state machine, and waits for its reply. `id` is the random id of
    /// the entry. `owner` is the client that opens a session.
    pub(in crate::rsm) async fn submit_action(
        &self,
        id: u64,
        owner: Option<u64>,
        action: Action<'_>,
    ) -> Result<Box<RawValue>, ReplyErr> {
        // A new cluster can open a session before it has its versions.
        if self.status.has_begun() {
            self.leader.wait_until_current().await?;
        }
        let entry = entry::encode(id, owner, self.stamp_ms(), &action);
        only_outcome(self.propose(Proposal { ids: vec![id], entries: vec![entry], unwritten: None }).await?)
    }

    /// Waits until this node may write commands. A new leader may first have to apply the entries of earlier terms, to
    /// make the log current, and to run the timers whose dates have passed.
    ///
    /// # Errors
    /// If that takes too long, or if the log is not current and this node does not lead.
    pub(super) async fn wait_until_begun(&self) -> Result<(), ReplyErr> {
        let is_replaying = self.status.applied.get() < self.status.last_index_at_start;
        // `has_dates` says whether a timer is set for a date, which may have passed while there was no leader.
        if is_replaying || self.effects().has_dates() {
            Box::pin(self.leader.wait_until_ready()).await?;
        }
        self.leader.wait_until_current().await
    }

    /// The id that the session with this name has in the log.
    async fn session_id(&self, name: u64) -> Result<Index, ReplyErr> {
        let names = &self.handles.session_names;
        if let Some(id) = names.find(name) {
            return Ok(id);
        }
        // A new leader may not have applied the entry that opened it yet. `confirm_read` waits until it has applied all
        // that is committed.
        Box::pin(self.confirm_read()).await?;
        names.find(name).ok_or(ReplyErr::NoSession)
    }

    /// The log time for a new entry.
    pub(super) fn stamp_ms(&self) -> u64 {
        self.handles.clock.log_time_ms(self.raft.status().term)
    }

    /// Proposes entries, waits for their outcomes, and counts those that fail in the metrics.
    async fn propose(&self, proposal: Proposal) -> Result<Vec<BatchOutcome>, ReplyErr> {
        let count = proposal.ids.len();
        let outcomes = self.propose_and_wait(proposal).await;
        let failed = match &outcomes {
            Ok(outcomes) => outcomes.iter().filter(|outcome| matches!(outcome, BatchOutcome::Error(_))).count(),
            // The client only has to ask another node.
            Err(ReplyErr::WrongLeader { submitted: false, .. }) => 0,
            // The client sends each command of this batch again, alone.
            Err(ReplyErr::Exhausted(_)) if count > 1 => 0,
            Err(_) => count,
        };
        self.raft.metrics().failed_proposals.inc_by(failed as u64);
        outcomes
    }

    /// Hands entries to Raft, and waits until they are applied. Returns their outcomes in order. After a timeout, the
    /// entries may still be committed.
    async fn propose_and_wait(&self, proposal: Proposal) -> Result<Vec<BatchOutcome>, ReplyErr> {
        let Proposal { ids, entries, unwritten } = proposal;
        let deadline = super::limits::commit_deadline(entries.iter().map(Command::bytes).sum());
        // The waiters know a caller by the id of its first entry.
        let first_id = ids[0];
        let count = ids.len() as u64;
        // The wait begins before the proposal, so that no reply can come first.
        let mut registration = self.waiters.register(ids).map_err(|error| match error {
            WaitRefused::Closed => not_submitted("the node is stopping"),
            WaitRefused::Full => ReplyErr::Exhausted("too many commands wait".into()),
        })?;

        let waiters = self.waiters.clone();
        let unwritten = unwritten.map(|permit| (permit, self.raft.watch()));
        // Raft calls this before anyone can see that this node has stopped leading in that term. So the waiter has its
        // term by the time that the applier ends the waits of that term.
        let on_proposed = move |result| match result {
            ProposalResult::Accepted { first, term } => {
                waiters.entry_has_term(first_id, term);
                if let Some((permit, status)) = unwritten {
                    tokio::spawn(hold_until_written(permit, status, first + count - 1, term));
                }
            }
            ProposalResult::Refused(refusal) => waiters.refuse(first_id, refused(RaftError::Refused(refusal))),
        };
        let replies = async {
            self.raft.propose_then(entries, on_proposed).await.map_err(refused)?;
            registration.outcomes().await.unwrap_or_else(|| Err(stopping()))
        };
        match timeout_at(deadline, replies).await {
            Ok(outcomes) => outcomes,
            Err(_) => Err(ReplyErr::NoAnswer { message: "not committed in time".into(), submitted: true, cause: None }),
        }
    }
}

/// Keeps a permit until the disk has the entry at `last`, or a later term may have replaced that. The caller may have
/// stopped waiting long before.
async fn hold_until_written(
    permit: OwnedSemaphorePermit,
    mut status: watch::Receiver<Status>,
    last: Index,
    term: Term,
) {
    // This fails only if the node has stopped.
    let _ = status.wait_for(|status| status.durable_index >= last || status.term > term).await;
    drop(permit);
}

fn only_outcome(mut outcomes: Vec<BatchOutcome>) -> Result<Box<RawValue>, ReplyErr> {
    outcomes.pop().and_then(BatchOutcome::into_result).expect("the first outcome is never omitted")
}
