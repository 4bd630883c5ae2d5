//! Brings a command to the leader, and to the next one if that fails.
//!
//! A follower gives each command a ticket from a session of its own. So it can repeat the command until it knows the
//! outcome, and forwarding adds no doubt.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use serde_json::value::RawValue;
use tokio::time::{Instant, sleep, timeout_at};
use traitwire::{CallContext, RpcError};

use super::{DynLeaderClient, LEADER_PAUSE, Route, headers_for_layers, is_worth_another};
use crate::access::caller_name;
use crate::bugs::RsmBug;
use crate::client::batch::{Attempt, Batcher};
use crate::client::session::{OpenTicket, Session, Sessions};
use crate::rsm::idempotency::LoggedKey;
use crate::rsm::{Submission, WAIT_MAX, deadline, deadline_within, time_for};
use crate::services::replicated::key_header;
use crate::services::rsm::{CommandKey, CommandOrigin, ReplyErr, Rsm as _, RsmStub, SubmitArgs, Ticket};

/// How long a node tries to learn an unknown outcome: for a caller without a deadline, and at most.
const SETTLE_TIME: Duration = Duration::from_secs(5);
const SETTLE_TIME_MAX: Duration = Duration::from_secs(60);

/// How often a forwarded command checks whether its leader has been replaced.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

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
    pub(crate) ticket: Option<Ticket>,
    pub(crate) key: Option<CommandKey>,
    /// A call whose response headers must leave before the command can take effect.
    pub(crate) announce: Option<&'a CallContext>,
}

/// A command on its way.
struct Pending<'a> {
    command: &'a RawValue,
    method: Option<&'static str>,
    origin: CommandOrigin,
    ticket: Option<Ticket>,
    /// Set if the ticket is this node's.
    own: Option<(Arc<Session>, OpenTicket)>,
    /// Whether an earlier copy may have taken effect.
    is_uncertain: bool,
}

impl DynLeaderClient {
    pub(crate) async fn submit(&self, request: Request<'_>) -> Result<Box<RawValue>, ReplyErr> {
        let Request { command, method, ticket, key, mut announce } = request;
        let (end, settled_by) = (deadline(command.get().len()), settled_by(command, key.as_ref()));
        let origin = CommandOrigin { caller: caller_name::current(self.rsm.raft().cluster()), key };
        let mut pending = Pending { command, method, origin, ticket, own: None, is_uncertain: false };
        let mut last = ReplyErr::WrongLeader { leader: None, submitted: false };
        loop {
            if let Some(route) = self.route() {
                if let Some(context) = announce.take() {
                    context.send_reply_headers().await;
                }
                let until = if pending.is_uncertain { settled_by } else { end };
                let replied = match route {
                    // Each of its waits has a time limit.
                    Route::Local => self.rsm.submit(pending.submission()).await,
                    Route::Remote(stub) => Box::pin(self.forward(stub, &mut pending, until)).await,
                };
                last = match replied {
                    Ok(reply) => return Ok(reply),
                    Err(error) => error.for_cluster(),
                };
                if !Box::pin(self.may_repeat(&mut pending, &last)).await {
                    break;
                }
            }
            let until = if pending.is_uncertain && self.currency.check_running().is_ok() { settled_by } else { end };
            if Instant::now() + LEADER_PAUSE >= until {
                break;
            }
            Box::pin(sleep(LEADER_PAUSE)).await;
        }
        if matches!(last, ReplyErr::NoAnswer { .. }) && self.rsm.raft().status().leader.is_none() {
            // That says more than the broken connection to the last one.
            last = ReplyErr::WrongLeader { leader: None, submitted: false };
        }
        Err(pending.after_all_copies(self.explained(last)))
    }

    /// Notes a failed attempt. Returns whether another one may succeed, and cannot take effect twice.
    async fn may_repeat(&self, pending: &mut Pending<'_>, error: &ReplyErr) -> bool {
        pending.is_uncertain |= error.may_be_submitted();
        let has_key = pending.origin.key.is_some();
        match error {
            ReplyErr::NoSession => {
                let Some((session, _)) = pending.own.take() else { return false };
                self.forwarder.sessions.end(&session).await;
                pending.ticket = None;
                has_key || !pending.is_uncertain
            }
            ReplyErr::WrongLeader { .. } | ReplyErr::NoAnswer { .. } if has_key || pending.ticket.is_some() => true,
            ReplyErr::Exhausted(_) | ReplyErr::TooManyUnanswered => pending.is_uncertain,
            other => is_worth_another(other),
        }
    }

    /// One attempt at another node.
    async fn forward(&self, stub: RsmStub, pending: &mut Pending<'_>, end: Instant) -> Result<Box<RawValue>, ReplyErr> {
        let term = self.rsm.raft().status().term;
        // A node repeats a call that may have been executed only with a ticket or a key.
        if pending.ticket.is_none() && !RsmBug::PassOnAgain.is_seeded() {
            pending.own = match self.forwarder.sessions.try_current().and_then(|it| it.try_ticket().zip(Some(it))) {
                Some((ticket, session)) => Some((session, ticket)),
                None => Box::pin(self.during(term, end, self.ticket(&stub))).await.map_err(ReplyErr::not_submitted)?,
            };
            pending.ticket = pending.own.as_ref().map(|(_, ticket)| **ticket);
        }
        let end = end.min(Instant::now() + WAIT_MAX + time_for(pending.command.get().len()));
        self.during(term, end, pin!(self.send(stub, pending))).await
    }

    /// The next ticket of this node. `None` if the leader refuses it a session, as a layer may.
    async fn ticket(&self, stub: &RsmStub) -> Result<Option<(Arc<Session>, OpenTicket)>, ReplyErr> {
        let mut current = self.forwarder.sessions.current().await;
        let session = match &*current {
            Some(session) => session.clone(),
            None => match self.for_caller(stub.clone()).open_session().await {
                Ok(opened) => current.insert(Session::new(opened.session)).clone(),
                Err(error @ (ReplyErr::WrongLeader { .. } | ReplyErr::NoAnswer { .. })) => return Err(error),
                Err(_) => return Ok(None),
            },
        };
        drop(current);
        Ok(Some((session.clone(), session.ticket().await)))
    }

    async fn send(&self, stub: RsmStub, pending: &mut Pending<'_>) -> Result<Box<RawValue>, ReplyErr> {
        let Pending { command, method, ref origin, ticket, ref own, ref mut is_uncertain } = *pending;
        if method.is_some() {
            let attempt = match (!self.has_certificates()).then(headers_for_layers).flatten() {
                Some(headers) => Attempt { stub: stub.with(headers), batcher: None },
                None => Attempt { stub: stub.clone(), batcher: own.as_ref().map(|_| &self.forwarder.batcher) },
            };
            let known = (origin.caller.is_some() || origin.key.is_some()).then_some(origin);
            match attempt.forward(ticket, known, command, is_uncertain).await {
                Err(ReplyErr::Unimplemented(_)) if origin.key.is_some() => return Err(key_header::not_available()),
                // An earlier release lacks the method, and a layer may refuse what it does not know.
                Err(error @ (ReplyErr::Unimplemented(_) | ReplyErr::Failed(_)))
                    if origin.key.is_none() && (ticket.is_some() || !error.may_be_submitted()) => {}
                replied => return replied.flatten(),
            }
        }
        Ok(self.for_caller(stub).submit(SubmitArgs { ticket, command: command.to_owned() }).await?.reply)
    }

    /// Waits for a call until `end`, or until a later term has a leader. The one that was called may be silent.
    pub(super) async fn during<T>(
        &self,
        term: u64,
        end: Instant,
        call: impl Future<Output = Result<T, ReplyErr>>,
    ) -> Result<T, ReplyErr> {
        let mut call = pin!(call);
        loop {
            if let Ok(result) = timeout_at(end.min(Instant::now() + LEADER_CHECK_INTERVAL), &mut call).await {
                return result;
            }
            let status = self.rsm.raft().status();
            if Instant::now() >= end || (status.term > term && status.leader.is_some()) {
                return Err(ReplyErr::NoAnswer { message: "no answer in time".into(), submitted: true, cause: None });
            }
        }
    }
}

impl Pending<'_> {
    fn submission(&self) -> Submission<'_> {
        let caller = self.origin.caller.as_deref();
        let key = self.origin.key.as_ref().map(|key| LoggedKey::new(caller, key));
        Submission { command: self.command, checked: self.method, ticket: self.ticket, caller, key }
    }

    /// The refusal of the last copy says nothing about an earlier one.
    fn after_all_copies(&self, error: ReplyErr) -> ReplyErr {
        if error.may_be_submitted() || !self.is_uncertain {
            return error;
        }
        let message = error.to_string();
        ReplyErr::NoAnswer { message, submitted: true, cause: Some(RpcError::from(error)) }
    }
}

/// When a node gives up on an unknown outcome. A copy must not arrive after its key has expired.
fn settled_by(command: &RawValue, key: Option<&CommandKey>) -> Instant {
    let time = if CallContext::current_deadline().is_some() { SETTLE_TIME_MAX } else { SETTLE_TIME };
    let lifetime = key.map_or(Duration::MAX, |key| Duration::from_secs(key.lifetime_s));
    deadline_within((time + time_for(command.get().len())).min(lifetime / 2))
}
