//! The calls of one WebSocket: what waits to be sent, and who waits for a reply.
//!
//! A call costs as little as possible here. Its request is written straight into the next message, its place in a table
//! takes the reply, and one timer is enough for the deadlines of all calls.

use std::collections::VecDeque;
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::message::Message;
use crate::call::{Call, earlier};
use crate::error::{RpcError, RpcResult};
use crate::jsonrpc;
use crate::sync::Mutex;
use crate::transport::coalesce::limits::CoalesceLimits;
use crate::transport::interface::no_reply_in_time;
use crate::transport::receive::check_reply_bytes;
use crate::transport::table::{CallTable, HasCalls, PendingReply};
use crate::websocket::{CANCEL, WAVE_CALLS_MIN};

/// While this much waits to be sent, further calls go over HTTP.
const QUEUED_BYTES_MAX: usize = 4 << 20;

/// If a caller gives up after the server has been silent for this long, the connection may be dead. Further calls then
/// go elsewhere: a broken link that works again helps new connections sooner than old ones.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// Calls travel in this many waves: one is at the server, one is at the client, and one is on its way.
const WAVES: usize = 3;

/// The calls of a connection.
#[derive(Debug)]
pub(super) struct Calls {
    state: Mutex<State>,
    limits: CoalesceLimits,
}

#[derive(Debug, Default)]
struct State {
    /// The calls, each with the number of the message that has its request.
    table: CallTable<u64>,
    queue: VecDeque<Message>,
    queued_bytes: usize,
    /// How many messages the connection has taken from the queue.
    sent: u64,
    /// Calls that were sent and whose callers have given up since.
    cancelled: Vec<usize>,
    /// Since when the server has owed replies and sent nothing.
    silent_since: Option<Instant>,
    /// When to look for expired calls next. No call that waits has an earlier deadline.
    next_deadline: Option<Instant>,
    /// Whether further calls must go elsewhere.
    is_closed: bool,
    /// The task of the connection, if it waits.
    connection: Option<Waker>,
}

/// What the connection should do next.
#[derive(Debug)]
pub(super) enum Task {
    /// Send this message.
    Send(Vec<u8>),
    /// Wait until there is something to send, but no longer than until the next deadline.
    Wait(Option<Instant>),
    /// Close: there will be no more calls and no more replies.
    End,
}

impl Calls {
    pub(super) fn new(limits: CoalesceLimits) -> Arc<Self> {
        Arc::new(Self { state: Mutex::default(), limits })
    }

    /// Queues a call, and returns the future of its reply, or an error if too many calls wait. `None` if it must go
    /// over HTTP, because the connection is closed or has too much to send. `trace` is the call's `traceparent` header.
    pub(super) fn begin(self: &Arc<Self>, call: &Call, trace: Option<&str>) -> Option<RpcResult<PendingReply<Self>>> {
        let mut guard = self.state();
        let state = &mut *guard;
        if state.is_closed || state.queued_bytes >= QUEUED_BYTES_MAX {
            return None;
        }
        let max_calls = self.limits.max_queued_calls;
        if state.table.len() >= max_calls {
            return Some(Err(RpcError::resource_exhausted(format!(
                "{max_calls} calls wait for their replies, which is the limit: make fewer calls at once, or raise \
                 `CoalesceLimits::max_queued_calls`"
            ))));
        }
        // The call joins the last queued message if that has room. `wave_calls` is how many calls a message may take.
        if state.queue.back().is_none_or(|last| last.is_full(self.wave_calls(state))) {
            state.queue.push_back(Message::default());
        }
        // Messages are numbered from 0. After 5 were sent, the last of 2 in the queue has the number 6.
        let message_number = state.sent + state.queue.len() as u64 - 1;
        let id = state.table.open(call.deadline, message_number);
        // The queue is not empty here. `push` writes the request, and returns how many bytes that has added.
        state.queued_bytes += state.queue.back_mut()?.push(id, call, trace);
        state.next_deadline = earlier(state.next_deadline, call.deadline);
        wake_connection(guard);
        Some(Ok(PendingReply::new(self, id)))
    }

    /// How many calls a message takes: a part of those under way, so that the server works on one wave of calls while
    /// the client works on another.
    fn wave_calls(&self, state: &State) -> usize {
        // The server does not treat a message with fewer than `WAVE_CALLS_MIN` calls as a wave.
        let least = self.limits.min_batch_calls.max(WAVE_CALLS_MIN);
        state.table.len().div_ceil(WAVES).max(least).min(self.limits.max_batch_calls)
    }

    /// Whether the next message has begun and has room for more calls.
    pub(super) fn is_filling(&self) -> bool {
        let state = self.state();
        state.queue.front().is_some_and(|next| !next.is_full(self.wave_calls(&state)))
    }

    /// Tells the connection what to do next: send the cancellations, or else a queued message, which counts as sent
    /// from here on. With nothing to send, the connection ends if it takes no more calls and expects no replies.
    /// Otherwise it waits until the next deadline of a call, or until new work wakes `connection`.
    pub(super) fn next_task(&self, connection: &Waker) -> Task {
        let mut state = self.state();
        if !state.cancelled.is_empty() {
            let ids = std::mem::take(&mut state.cancelled);
            let request = format!(r#"{{"jsonrpc":"2.0","method":"{CANCEL}","params":{{"calls":{ids:?}}}}}"#);
            return Task::Send(request.into_bytes());
        }
        while let Some(message) = state.queue.pop_front() {
            state.sent += 1;
            state.queued_bytes -= message.bytes();
            // If callers have given up while it was queued, their calls are left out.
            let message = if message.has_withdrawn { state.without_withdrawn(&message) } else { message };
            // It is empty if all its callers have given up.
            if message.bytes() > 0 {
                state.silent_since.get_or_insert_with(Instant::now);
                return Task::Send(message.into_text());
            }
        }
        // A call is open in the table until the server has replied, even if its caller has given up.
        if state.is_closed && !state.table.ids().any(|id| state.table.is_open(id)) {
            return Task::End;
        }
        state.connection = Some(connection.clone());
        Task::Wait(state.next_deadline)
    }

    /// The next deadline, for a connection that cannot send anything at the moment. `connection` is woken when that
    /// changes.
    pub(super) fn next_deadline(&self, connection: &Waker) -> Option<Instant> {
        let mut state = self.state();
        state.connection = Some(connection.clone());
        state.next_deadline
    }

    /// Passes the replies in a message to their callers. An error ends the connection.
    ///
    /// `bytes` must be the buffer that `text` lies in, so that the replies can share it without a copy.
    pub(super) fn deliver(&self, text: &str, bytes: &Bytes) -> RpcResult<()> {
        let invalid = || RpcError::internal("the server has sent a message that is not an array of replies");
        let replies = jsonrpc::replies(text).ok_or_else(invalid)?;
        let mut state = self.state();
        state.silent_since = None;
        for reply in replies {
            let id = reply.id;
            let result = reply.into_result(bytes).and_then(|result| {
                check_reply_bytes(result.len(), self.limits.max_reply_bytes)?;
                Ok(result)
            });
            let Some(id) = id else {
                // An error without an id rejects a whole message. A result without an id belongs to no call.
                return Err(result.err().unwrap_or_else(invalid));
            };
            // A reply that no call expects breaks the protocol. An id that is too large matches no call either.
            let id = usize::try_from(id).unwrap_or(usize::MAX);
            if !state.table.is_open(id) {
                return Err(invalid());
            }
            state.table.finish(id, result);
        }
        Ok(())
    }

    /// Ends the calls whose deadlines have passed, and returns the next deadline.
    pub(super) fn expire(&self) -> Option<Instant> {
        let mut guard = self.state();
        let state = &mut *guard;
        let now = Instant::now();
        if state.next_deadline.is_none_or(|next| next > now) {
            return state.next_deadline;
        }
        state.next_deadline = None;
        for id in state.table.ids() {
            // Only a caller that still waits has a deadline.
            let Some(deadline) = state.table.deadline(id) else { continue };
            if deadline <= now {
                let error = no_reply_in_time();
                let is_sent = state.withdraw(id);
                state.table.answer(id, Err(if is_sent { error } else { error.not_executed() }));
            } else {
                state.next_deadline = earlier(state.next_deadline, Some(deadline));
            }
        }
        state.next_deadline
    }

    /// Refuses further calls. The connection ends once the others have their replies.
    pub(super) fn close(&self) {
        let mut state = self.state();
        state.is_closed = true;
        wake_connection(state);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state().is_closed
    }

    /// Refuses further calls if there are none at the moment.
    pub(super) fn close_if_idle(&self) {
        let mut state = self.state();
        if state.table.len() == 0 {
            state.is_closed = true;
        }
    }

    /// How many messages have been sent.
    pub(super) fn sent(&self) -> u64 {
        self.state().sent
    }

    /// Fails all calls that have no reply, because the connection has broken.
    pub(super) fn fail(&self, error: &RpcError) {
        let mut state = self.state();
        state.is_closed = true;
        for id in state.table.ids() {
            if state.table.is_waiting(id) {
                // The note of a call is the number of its message.
                let is_sent = *state.table.note(id) < state.sent;
                let error = error.clone();
                // If the server has refused one message, its error says "not executed". That need not hold for the
                // calls in other messages, so only whether this call was sent decides.
                state.table.answer(id, Err(if is_sent { error.maybe_executed() } else { error.not_executed() }));
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Wakes the task of the connection, if it waits, once the lock is free.
fn wake_connection(mut state: MutexGuard<'_, State>) {
    let waker = state.connection.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

impl State {
    /// Notes that nobody waits for a call any more. If it is still queued, it will be left out of its message;
    /// otherwise the server is asked to cancel it. Returns whether it was sent, and so may have been executed.
    fn withdraw(&mut self, id: usize) -> bool {
        // The note of a call is the number of its message, and those below `sent` have left the queue.
        let Some(queue_index) = self.table.note(id).checked_sub(self.sent) else {
            self.cancel_sent_call(id);
            return true;
        };
        let queued = usize::try_from(queue_index).ok().and_then(|index| self.queue.get_mut(index));
        if let Some(message) = queued {
            message.has_withdrawn = true;
        }
        false
    }

    /// Queues the cancellation of a call, unless the server has answered it. If the server has been silent for
    /// `SILENCE_MAX`, this also refuses further calls.
    fn cancel_sent_call(&mut self, id: usize) {
        if !self.table.is_open(id) {
            return;
        }
        self.cancelled.push(id);
        let may_be_dead = self.silent_since.is_some_and(|since| since.elapsed() >= SILENCE_MAX);
        if may_be_dead {
            self.is_closed = true;
        }
    }

    /// Copies a message without the calls for which nobody waits, and closes those in the table.
    fn without_withdrawn(&mut self, message: &Message) -> Message {
        let mut rest = Message::default();
        for (id, request) in message.requests() {
            if self.table.is_waiting(id) {
                rest.push_request(id, request);
            } else {
                self.table.close(id);
            }
        }
        rest
    }
}

impl HasCalls for Calls {
    fn poll_reply(&self, id: usize, context: &Context<'_>) -> Poll<RpcResult<Bytes>> {
        self.state().table.poll(id, context)
    }

    fn abandon(&self, id: usize) {
        let mut state = self.state();
        // If the caller had no result yet, the call must be taken out of the queue or cancelled at the server.
        if state.table.abandon(id) {
            state.withdraw(id);
            wake_connection(state);
        }
    }
}
