//! Brings a command to the leader, and to the next one if that fails.
//!
//! A follower gives each command a request id from a session of its own, and sends concurrent commands in batches. So
//! it can repeat a command until it knows the outcome, and forwarding adds no uncertainty. Only if the leader refuses
//! that session is a command forwarded without a request id.
//!
//! Invariant: a node repeats a command that may have run only with a request id or an idempotency key, and its error
//! covers all copies of the command.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use serde_json::value::RawValue;
use tokio::time::{Instant, sleep, timeout_at};
use traitwire::sync::Found;
use traitwire::{Backoff, CallContext, RpcError};

use super::{DynLeaderClient, LEADER_PAUSE, Route, headers_for_layers, is_safe_to_retry, no_answer_in_time};
use crate::access::caller_name;
use crate::client::attempts::REFUSAL_TIME;
use crate::client::batch::{Attempt, Batcher};
use crate::client::session::{OpenRequestId, Session, Sessions};
use crate::rsm::idempotency::LoggedKey;
use crate::rsm::{Submission, WAIT_MAX, commit_deadline, deadline, deadline_within, time_for};
use crate::rules;
use crate::services::rsm::input::REPLIES_MAX;
use crate::services::rsm::{CommandKey, CommandOrigin, ReplyErr, Rsm as _, RsmStub, SubmitArgs, Ticket};

/// How long a node without a leader tries to learn an unknown outcome for a caller without a deadline.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// The same for a caller with a deadline, unless that comes earlier.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(60);

/// How often a forwarded command checks whether its leader has been replaced.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The pauses between copies that find no room. Each may become a log entry, and a limit can stay reached for hours.
const NO_ROOM_BACKOFF: Backoff = Backoff::new(LEADER_PAUSE, Duration::from_secs(1)).jitter(0.25);

/// What the forwarded commands of a node share.
pub(super) struct Forwarder {
    sessions: Sessions,
    batcher: Batcher,
}

impl Forwarder {
    pub(super) fn new() -> Self {
        Self { sessions: Sessions::default(), batcher: Batcher::forwarding() }
    }
}

/// A command of the current caller.
pub(crate) struct Request<'a> {
    pub(crate) command: &'a RawValue,
    /// The method of a replicated service, whose arguments were checked.
    pub(crate) method: Option<&'static str>,
    /// The request id, if the caller has sent one.
    pub(crate) request_id: Option<Ticket>,
    pub(crate) key: Option<CommandKey>,
    /// A call whose response headers must leave before the command can take effect.
    pub(crate) announce: Option<&'a CallContext>,
}

/// A command on its way.
struct Pending<'a> {
    command: &'a RawValue,
    method: Option<&'static str>,
    origin: CommandOrigin,
    /// The request id of all copies: the caller's, or else the one in `own`.
    request_id: Option<Ticket>,
    /// Set if this node has issued the request id.
    own: Option<OwnRequestId>,
    /// Whether an earlier copy may have taken effect.
    is_uncertain: bool,
    /// How many copies were refused for lack of room.
    refusals: u32,
    limits: TimeLimits,
}

/// When a node gives up on a command.
#[derive(Clone, Copy)]
struct TimeLimits {
    /// The end of the search for a leader that takes the command. Giving up early costs little while no copy has run.
    submit_by: Instant,
    /// The end of the wait for the reply to a copy.
    answer_by: Instant,
    /// The last moment for another copy, while there is a leader.
    repeat_by: Instant,
    /// The same for a node that has lost its leader.
    settle_by: Instant,
}

/// A request id from the session of this node. It counts as unanswered until it is dropped.
struct OwnRequestId {
    session: Arc<Session>,
    request_id: OpenRequestId,
}

impl DynLeaderClient {
    /// Runs a command at the leader and returns its reply. Repeats it while that is safe and there is time. The error
    /// says whether any of the copies may have taken effect.
    pub(crate) async fn submit(&self, request: Request<'_>) -> Result<Box<RawValue>, ReplyErr> {
        let Request { command, method, request_id, key, mut announce } = request;
        let limits = TimeLimits::new(command.get().len(), key.as_ref());
        let origin = CommandOrigin { caller: caller_name::current(self.rsm.raft().cluster()), key };
        let mut pending = Pending::new(command, method, origin, request_id, limits);
        let mut last_error = ReplyErr::WrongLeader { leader: None, submitted: false };
        loop {
            if let Some(route) = self.route() {
                // `announce` is a call that its gRPC client must not retry. Such a client stops retrying once it has
                // the response headers, so those leave before the first copy of the command.
                if let Some(context) = announce.take() {
                    context.send_reply_headers().await;
                }
                pending.refresh_own_request_id();
                let replied = match route {
                    // This needs no deadline, because each of its waits has a time limit.
                    Route::Local => self.rsm.submit(pending.submission()).await,
                    Route::Remote(stub) => Box::pin(self.forward(stub, &mut pending)).await,
                };
                last_error = match replied {
                    Ok(reply) => return Ok(reply),
                    // A failed call to one node becomes `unavailable`, because another node may answer.
                    Err(error) => error.for_cluster(),
                };
                if !self.may_repeat(&mut pending, &last_error) {
                    break;
                }
            }
            if !Box::pin(self.wait_to_repeat(&mut pending, &last_error)).await {
                break;
            }
        }
        if matches!(last_error, ReplyErr::NoAnswer { .. }) && self.rsm.raft().status().leader.is_none() {
            // "No leader is known" says more than a broken connection to the previous leader.
            last_error = ReplyErr::WrongLeader { leader: None, submitted: false };
        }
        if last_error == ReplyErr::TooManyUnanswered && pending.own.is_some() {
            // The session is this node's, and means nothing to the caller.
            last_error = ReplyErr::Exhausted(format!(
                "the commands of this node that wait for the leader have reached the limit of a session, \
                 {REPLIES_MAX} replies or the memory for them: retry later"
            ));
        }
        Err(pending.after_all_copies(self.with_cause_if_leaderless(last_error)))
    }

    /// Notes a failed attempt. Returns whether another one may succeed, and cannot take effect twice. If the leader no
    /// longer knows this node's session, that session is given up.
    fn may_repeat(&self, pending: &mut Pending<'_>, error: &ReplyErr) -> bool {
        pending.is_uncertain |= error.may_be_submitted();
        let has_key = pending.origin.key.is_some();
        match error {
            ReplyErr::NoSession => {
                // Only the caller can replace a session of its own.
                let Some(OwnRequestId { session, .. }) = pending.own.take() else { return false };
                self.forwarder.sessions.forget_if(|current| Arc::ptr_eq(current, &session));
                pending.request_id = None;
                // The next copy gets a new request id, so only a key can match it with a copy that has run.
                has_key || !pending.is_uncertain
            }
            // The leader recognizes a second copy by its key or its request id.
            ReplyErr::WrongLeader { .. } | ReplyErr::NoAnswer { .. } if has_key || pending.request_id.is_some() => true,
            // This node's session is full of the replies to other callers, which this one can do nothing about.
            ReplyErr::TooManyUnanswered if pending.own.is_some() => true,
            // A refusal is a clear answer for the caller, unless an earlier copy may have run.
            ReplyErr::Exhausted(_) | ReplyErr::TooManyUnanswered => pending.is_uncertain,
            other => is_safe_to_retry(other),
        }
    }

    /// Waits before the next copy of a command whose last one has failed with `error`. Returns false if the time is up.
    async fn wait_to_repeat(&self, pending: &mut Pending<'_>, error: &ReplyErr) -> bool {
        let pause = pause_after(error, pending.refusals);
        if matches!(error, ReplyErr::Exhausted(_)) {
            pending.refusals += 1;
        }
        let crowded_out = if *error == ReplyErr::TooManyUnanswered { pending.own.as_ref() } else { None };
        let deserves_more_time = pending.is_uncertain || crowded_out.is_some();
        let until = if !deserves_more_time || self.freshness.check_running().is_err() {
            pending.limits.submit_by
        } else if self.freshness.is_leaderless(&self.rsm) {
            pending.limits.settle_by
        } else {
            pending.limits.repeat_by
        };
        if let Some(own) = crowded_out
            && own.request_id.has_older()
        {
            let has_turn = timeout_at(until, own.request_id.wait_for_older()).await.is_ok();
            // Without a leader, this wait comes again, and must not end at once for the same turn.
            pending.refresh_own_request_id();
            // A copy that the deadline cuts short would turn the refusal into an unknown outcome.
            return has_turn && Instant::now() + REFUSAL_TIME < until;
        }
        if Instant::now() + pause >= until {
            return false;
        }
        sleep(pause).await;
        true
    }

    /// Sends the command once to the leader, which is another node. Waits for the reply until its time is up, or that
    /// leader is gone. A request id that it issues stays in `pending` for later copies.
    async fn forward(&self, stub: RsmStub, pending: &mut Pending<'_>) -> Result<Box<RawValue>, ReplyErr> {
        let term = self.rsm.raft().status().term;
        // If the leader refuses to open this node's session, the command is forwarded without a request id.
        if rules::calls::needs_request_id(pending.request_id.is_some()) {
            pending.own = self.try_request_id();
            if pending.own.is_none() {
                let end = if pending.is_uncertain { pending.limits.repeat_by } else { pending.limits.submit_by };
                let issued = Box::pin(self.while_leader_lasts(term, end, self.request_id(&stub))).await;
                // Only the session was requested so far, so this copy of the command cannot have run.
                pending.own = issued.map_err(ReplyErr::not_submitted)?;
            }
            pending.request_id = pending.own.as_ref().map(|own| *own.request_id);
        }
        let end = pending.end_of_copy();
        self.while_leader_lasts(term, end, pin!(self.send(stub, pending))).await
    }

    /// The next request id of this node, if one is available without a wait.
    fn try_request_id(&self) -> Option<OwnRequestId> {
        let session = self.forwarder.sessions.get()?;
        let request_id = session.try_ticket()?;
        Some(OwnRequestId { session, request_id })
    }

    /// Waits for the next request id of this node, and opens a session first if there is none. `None` if the leader
    /// refuses a session, as a layer may.
    async fn request_id(&self, stub: &RsmStub) -> Result<Option<OwnRequestId>, ReplyErr> {
        let session = match self.forwarder.sessions.find().await {
            Found::Value(session) => session,
            Found::Turn(turn) => match self.for_caller(stub.clone()).open_session().await {
                Ok(opened) => turn.finish(Session::new(opened.session)),
                Err(error) => {
                    turn.fail();
                    let is_refusal = !matches!(error, ReplyErr::WrongLeader { .. } | ReplyErr::NoAnswer { .. });
                    return if is_refusal { Ok(None) } else { Err(error) };
                }
            },
        };
        let request_id = session.ticket().await;
        Ok(Some(OwnRequestId { session, request_id }))
    }

    /// Sends a command to the leader. That of a replicated service, which has a `method`, goes in `rsm.forward`. Any
    /// other goes in `rsm.submit`, which is also the fallback if the leader does not accept `rsm.forward`.
    async fn send(&self, stub: RsmStub, pending: &mut Pending<'_>) -> Result<Box<RawValue>, ReplyErr> {
        let Pending { command, method, ref origin, request_id, ref own, ref mut is_uncertain, .. } = *pending;
        if method.is_some() {
            let attempt = self.attempt(&stub, own.as_ref());
            let has_origin = origin.caller.is_some() || origin.key.is_some();
            // The inner result is that of the command, and the outer error that of the call of `rsm.forward`. This sets
            // `is_uncertain` if it repeats a copy that may have run.
            match attempt.forward(request_id, has_origin.then_some(origin), command, is_uncertain).await {
                Ok(outcome) => return outcome,
                // A layer may refuse a method that it does not know. Then `rsm.submit` is tried, unless the command
                // could run twice, or has a key, for which `rsm.submit` has no field.
                Err(error @ ReplyErr::Failed(_)) if origin.key.is_none() => {
                    if request_id.is_none() && error.may_be_submitted() {
                        return Err(error);
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(self.for_caller(stub).submit(SubmitArgs { ticket: request_id, command: command.to_owned() }).await?.reply)
    }

    /// Decides how to call `rsm.forward`. A command shares a batch only if it needs no headers of its own, and has a
    /// request id from this node's session.
    fn attempt(&self, stub: &RsmStub, own: Option<&OwnRequestId>) -> Attempt<'_> {
        if !self.has_certificates()
            && let Some(headers) = headers_for_layers()
        {
            return Attempt { stub: stub.with(headers), batcher: None };
        }
        let batcher = if own.is_some() { Some(&self.forwarder.batcher) } else { None };
        Attempt { stub: stub.clone(), batcher }
    }

    /// Waits for a call to the leader of `term` until `end`, or until a later term has a leader. A leader that was
    /// replaced may never answer. A node that is stopping or has lost its leader waits only for [`WAIT_MAX`]. In all
    /// these cases the error says that the call may have run.
    pub(super) async fn while_leader_lasts<T>(
        &self,
        term: u64,
        end: Instant,
        call: impl Future<Output = Result<T, ReplyErr>>,
    ) -> Result<T, ReplyErr> {
        let began = Instant::now();
        let mut call = pin!(call);
        loop {
            let next_check = end.min(Instant::now() + LEADER_CHECK_INTERVAL);
            if let Ok(result) = timeout_at(next_check, &mut call).await {
                return result;
            }
            let status = self.rsm.raft().status();
            let is_replaced = status.term > term && status.leader.is_some();
            let is_in_a_hurry = self.freshness.check_running().is_err() || self.freshness.is_leaderless(&self.rsm);
            let is_time_up = Instant::now() >= end || (is_in_a_hurry && began.elapsed() >= WAIT_MAX);
            if is_time_up || is_replaced {
                return Err(no_answer_in_time());
            }
        }
    }
}

/// How long to wait for the next copy after `error`, if `earlier_refusals` copies have found no room before.
fn pause_after(error: &ReplyErr, earlier_refusals: u32) -> Duration {
    if matches!(error, ReplyErr::Exhausted(_)) { NO_ROOM_BACKOFF.delay(earlier_refusals) } else { LEADER_PAUSE }
}

impl<'a> Pending<'a> {
    fn new(
        command: &'a RawValue,
        method: Option<&'static str>,
        origin: CommandOrigin,
        request_id: Option<Ticket>,
        limits: TimeLimits,
    ) -> Self {
        Self { command, method, origin, request_id, own: None, is_uncertain: false, refusals: 0, limits }
    }

    /// The command as this node proposes it, if it leads.
    fn submission(&self) -> Submission<'_> {
        let caller = self.origin.caller.as_deref();
        let key = self.origin.key.as_ref().map(|key| LoggedKey::new(caller, key));
        Submission { command: self.command, checked: self.method, request_id: self.request_id, caller, key }
    }

    /// Lets the next copy acknowledge all replies that this node has received, if the request id is its own.
    fn refresh_own_request_id(&mut self) {
        if let Some(own) = &mut self.own {
            own.request_id.refresh();
            self.request_id = Some(*own.request_id);
        }
    }

    /// When to stop waiting for a copy that is forwarded now.
    ///
    /// More copies would only slow down a busy leader, but a copy can also get lost without a sign. So one that can be
    /// repeated gets half of the caller's time, or the usual time for its size if that is more. A key with a short
    /// lifetime does not shorten that: once a copy is given up, no refusal of a later one can say "not executed".
    fn end_of_copy(&self) -> Instant {
        let can_be_repeated = self.request_id.is_some() || self.origin.key.is_some();
        if !can_be_repeated {
            return self.limits.answer_by;
        }
        let now = Instant::now();
        let usual = WAIT_MAX + time_for(self.command.get().len());
        let half = self.limits.answer_by.saturating_duration_since(now) / 2;
        let end = now + usual.max(half);
        // Giving up on this copy helps only if another may follow.
        if end < self.limits.repeat_by { end } else { self.limits.answer_by }
    }

    /// Turns the error of the last copy into one for the whole command. If an earlier copy may have run, the outcome is
    /// unknown even if the last one was refused.
    fn after_all_copies(&self, error: ReplyErr) -> ReplyErr {
        if error.may_be_submitted() || !self.is_uncertain {
            return error;
        }
        let message = error.to_string();
        ReplyErr::NoAnswer { message, submitted: true, cause: Some(RpcError::from(error)) }
    }
}

impl TimeLimits {
    /// The limits for a command of the current caller.
    fn new(command_bytes: usize, key: Option<&CommandKey>) -> Self {
        let answer_by = commit_deadline(command_bytes);
        let mut repeat_by = answer_by;
        if let Some(key) = key {
            // A copy that arrived after its key has expired would run again.
            let half_lifetime = Duration::from_secs(key.lifetime_s) / 2;
            let now = Instant::now();
            repeat_by = now + half_lifetime.min(answer_by.saturating_duration_since(now));
        }
        let settle_time = if CallContext::current_deadline().is_some() { SETTLE_TIME_MAX } else { SETTLE_TIME };
        let settle_by = repeat_by.min(deadline_within(settle_time + time_for(command_bytes)));
        Self { submit_by: deadline(command_bytes), answer_by, repeat_by, settle_by }
    }
}

#[cfg(test)]
mod tests {
    use traitwire::Call;

    use super::*;

    #[test]
    fn copies_that_find_no_room_become_rare_but_a_new_leader_gets_one_at_once() {
        let no_room = ReplyErr::Exhausted("the keys take their limit".into());
        assert!(pause_after(&no_room, 0) <= LEADER_PAUSE);
        let next_fifty: Duration = (1..=50).map(|refusals| pause_after(&no_room, refusals)).sum();
        assert!((30..50).contains(&next_fifty.as_secs()), "{next_fifty:?}");
        assert_eq!(pause_after(&ReplyErr::WrongLeader { leader: None, submitted: false }, 50), LEADER_PAUSE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_forwarded_copy_waits_long_and_leaves_time_for_another() {
        // The ends of the search for a leader, of the first copy, of repeating, and of repeating without a leader.
        for (callers_ms, lifetime_s, has_ticket, expected_ms) in [
            (None, None, true, [2_000, 15_000, 30_000, 5_000]),
            (None, None, false, [2_000, 30_000, 30_000, 5_000]),
            (None, Some(40), false, [2_000, 15_000, 20_000, 5_000]),
            (None, Some(20), false, [2_000, 30_000, 10_000, 5_000]),
            (None, Some(2), true, [2_000, 30_000, 1_000, 1_000]),
            (Some(2_000), None, true, [1_800, 1_800, 1_800, 1_800]),
            (Some(100_000), Some(u64::MAX), true, [2_000, 45_000, 90_000, 60_000]),
        ] {
            let mut call = Call::new("jobs.take", "{}");
            call.deadline = callers_ms.map(|ms| Instant::now() + Duration::from_millis(ms));
            let key = lifetime_s.map(|lifetime_s| CommandKey { text: "k".to_owned(), fingerprint: 0, lifetime_s });
            let limits = CallContext::from(&call).scope(async { TimeLimits::new(0, key.as_ref()) }).await;
            let request_id = has_ticket.then_some(Ticket { session: 1, number: 1, answered_below: 1 });
            let command = RawValue::NULL;
            let origin = CommandOrigin { caller: None, key };
            let pending = Pending::new(command, None, origin, request_id, limits);
            let ends = [limits.submit_by, pending.end_of_copy(), limits.repeat_by, limits.settle_by];
            assert_eq!(
                ends.map(|end| (end - Instant::now()).as_millis()),
                expected_ms,
                "{callers_ms:?} {lifetime_s:?}"
            );
        }
    }
}
