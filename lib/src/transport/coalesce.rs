//! Coalescing: calls that are made while others are under way share HTTP requests.
//!
//! An HTTP request costs both sides far more than the JSON of one call, so under load calls travel in JSON-RPC batches.
//! A call must not pay for that with waiting time:
//!
//! - If nothing else is under way, a call is sent at once, in a request of its own.
//! - Otherwise a few batches ([`CoalesceLimits::max_inflight_batches`]) wait for their first reply, and further calls
//!   queue. When a first reply arrives, the queued calls go out as the next batch.
//! - No call waits longer than [`CoalesceLimits::linger`], so a slow call never holds up a fast one for long.
//!
//! A server that takes no batches gets each call in a request of its own.

pub(super) mod batch;
pub(super) mod limits;
mod pending;
#[cfg(test)]
mod tests;
mod unbatched;

use std::collections::VecDeque;
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::runtime::{self, Handle};
use tokio::sync::Notify;
use tokio::time::Instant;

use self::batch::{QueuedCall, can_share_request, encode, latest_deadline, shared_headers};
use self::limits::CoalesceLimits;
use self::pending::PendingReplies;
use self::unbatched::Unbatched;
use super::batch_support::BatchSupport;
use super::http_client::{HttpClient, error_from_response};
use super::interface::with_timer;
use super::receive::{check_reply_bytes, next_chunk};
use super::table::{CallTable, HasCalls, PendingReply};
use crate::call::Call;
use crate::error::{RpcError, RpcResult};
use crate::idempotency::IDEMPOTENCY_KEY;
use crate::jsonrpc::splitter::Splitter;
use crate::log::Excerpt;
use crate::reply_metadata::ReplyMetadata;
use crate::sync::Mutex;

/// With up to this many calls under way, a server has time to spare. One more batch then costs the others little, and
/// its own calls wait less.
const FEW_CALLS: usize = 32;

/// Up to [`FEW_CALLS`] calls are spread over this many batches. Two keep both the client and the server busy, and each
/// further request would cost as much as many calls.
const FEW_CALLS_BATCHES: usize = 2;

/// Whether the path of a URL can end with `name` unchanged, so that the server reads the same name. Any other name is
/// sent in JSON.
fn is_path_segment(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    name.bytes().all(is_plain) && !matches!(name, "" | "." | "..")
}

fn queue_is_full(max_queued_calls: usize) -> RpcError {
    RpcError::resource_exhausted(format!(
        "{max_queued_calls} calls wait to be sent, which is the limit: make fewer calls at once, or raise \
         `CoalesceLimits::max_queued_calls`"
    ))
}

/// What happens to a new call.
enum Admission {
    /// It is sent at once, in a request of its own.
    SendNow(Call, InflightBatch),
    /// It is queued, and its reply arrives here. The deadline is set if the call needs its own timer.
    Queued(PendingReply<Batcher>, Option<Instant>),
}

/// Combines the calls to one server into requests.
pub(super) struct Batcher {
    pub(super) client: HttpClient,
    pub(super) limits: CoalesceLimits,
    /// Must not be locked while a task is spawned: a runtime that is shutting down drops the task at once, and the
    /// destructors of its guards take the lock.
    state: Mutex<State>,
    /// Notified when a batch gets its first reply while calls are queued.
    batch_done: Notify,
    /// Notified when a caller gives up.
    abandoned: Notify,
    unbatched: Unbatched,
}

#[derive(Default)]
struct State {
    /// The batches that wait for their first reply, and the calls in them.
    inflight_batches: usize,
    inflight_calls: usize,
    queue: VecDeque<QueuedCall>,
    /// The calls in the queue and in batches.
    table: CallTable<()>,
    /// The runtime of the [`FlushTask`]. There is one whenever the queue is not empty.
    flush_task: Option<runtime::Id>,
    /// The number of calls in the last batch. After a batch of several calls, the next call is queued even if nothing
    /// is under way: others are about to follow it.
    last_batch_calls: usize,
}

impl State {
    /// The calls that wait to be sent, or for the first reply to their batch.
    fn waiting_calls(&self) -> usize {
        self.queue.len() + self.inflight_calls
    }
}

impl Batcher {
    pub(super) fn new(client: HttpClient, limits: CoalesceLimits) -> Arc<Self> {
        Arc::new(Self {
            client,
            unbatched: Unbatched::new(&limits),
            limits,
            state: Mutex::default(),
            batch_done: Notify::new(),
            abandoned: Notify::new(),
        })
    }

    /// Sends a call and returns its reply, or an error at its deadline. A call that is queued is sent even if nobody
    /// polls the future yet.
    ///
    /// There are several futures rather than one, so that each of the many queued calls only takes the memory of an id,
    /// and not that of a whole HTTP request.
    pub(super) fn send(self: &Arc<Self>, call: Call) -> BoxFuture<'_, RpcResult<Bytes>> {
        let deadline = call.deadline;
        // Batches are switched off, or this call alone would fill one.
        if self.limits.max_batch_calls <= 1 || call.arguments.len() >= self.limits.max_batch_bytes {
            return with_timer(deadline, Box::pin(self.send_alone(call, None)));
        }
        // The calls of a batch have no headers of their own in its response.
        if self.client.batch_support() == BatchSupport::Refused || ReplyMetadata::wanted_by(&call).is_some() {
            return Box::pin(self.send_unbatched(call));
        }
        match self.admit(call) {
            Ok(Admission::Queued(reply, deadline)) => with_timer(deadline, Box::pin(reply)),
            Ok(Admission::SendNow(call, inflight)) => {
                with_timer(deadline, Box::pin(self.send_alone(call, Some(inflight))))
            }
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    /// Sends a call with a stream in either direction. It never shares a request with other calls.
    pub(super) async fn open(&self, call: Call) -> RpcResult<Bytes> {
        if !is_path_segment(&call.method) {
            let name = Excerpt(&call.method);
            return Err(RpcError::invalid_argument(format!("`{name}` is not the name of a method with a stream")));
        }
        self.client.open(call, self.limits.max_reply_bytes).await
    }

    /// Lets a new call be sent at once, or queues it and starts the `FlushTask` if none is running. Fails if the queue
    /// is full.
    fn admit(self: &Arc<Self>, call: Call) -> RpcResult<Admission> {
        let mut state = self.state();
        let has_room = self.has_room(&state);
        // After a batch of several calls, more are likely to follow this one, so it is queued to travel with them.
        if has_room && state.last_batch_calls <= 1 && state.queue.is_empty() {
            return Ok(Admission::SendNow(call, self.start_batch(&mut state, 1)));
        }
        if state.queue.len() >= self.limits.max_queued_calls {
            return Err(queue_is_full(self.limits.max_queued_calls));
        }
        let now = Instant::now();
        let runtime = Handle::current().id();
        let needs_flush_task = state.flush_task.is_none();
        if needs_flush_task {
            state.flush_task = Some(runtime);
        }
        // A batch has one timer for all its calls. A call needs its own only if its deadline may pass in the queue,
        // which has no timer, or if its batch is sent by another runtime, which may stand still.
        let is_sent_by_other_runtime = state.flush_task != Some(runtime);
        let may_expire_in_queue = |deadline: Instant| deadline.duration_since(now) <= self.limits.linger;
        let needs_own_timer = is_sent_by_other_runtime || call.deadline.is_some_and(may_expire_in_queue);
        let own_timer = if needs_own_timer { call.deadline } else { None };
        // This makes the entry in which the caller waits for its reply.
        let id = state.table.open(call.deadline, ());
        state.queue.push_back(QueuedCall { call, id, since: now });
        drop(state);
        if needs_flush_task {
            let task = FlushTask { batcher: Arc::clone(self), is_finished: false };
            tokio::spawn(task.run(has_room));
        }
        Ok(Admission::Queued(PendingReply::new(self, id), own_timer))
    }

    /// Waits until a batch gets its first reply, but no longer than `time`.
    async fn room_within(&self, time: Duration) {
        // After a timeout, too, the caller looks at the queue again.
        let _ = tokio::time::timeout(time, self.batch_done.notified()).await;
    }

    /// Counts a batch as in flight until the result is dropped.
    fn start_batch(self: &Arc<Self>, state: &mut State, calls: usize) -> InflightBatch {
        state.inflight_batches += 1;
        state.inflight_calls += calls;
        InflightBatch { batcher: Arc::clone(self), calls }
    }

    /// How many batches may wait for their first reply at the moment.
    fn max_inflight_batches(&self, state: &State) -> usize {
        let has_few_calls = state.waiting_calls() <= FEW_CALLS;
        self.limits.max_inflight_batches.max(1) + usize::from(has_few_calls)
    }

    fn has_room(&self, state: &State) -> bool {
        state.inflight_batches < self.max_inflight_batches(state)
    }

    /// How many calls the next batch takes at most.
    ///
    /// A batch gets an equal share of all calls that are under way: 100 of 300 if three batches may be in flight. If
    /// everything went into one batch, the client would idle while the server works, and the server while the client
    /// prepares the next one.
    fn next_batch_calls_max(&self, state: &State) -> usize {
        let calls = state.waiting_calls();
        let batches = if calls <= FEW_CALLS { FEW_CALLS_BATCHES } else { self.max_inflight_batches(state) };
        let share = calls.div_ceil(batches);
        share.max(self.limits.min_batch_calls).min(self.limits.max_batch_calls)
    }

    /// Takes the next batch from the queue, if another may be in flight or if the oldest call has waited long enough.
    /// The batch counts as in flight until the returned guard is dropped.
    fn next_batch(self: &Arc<Self>) -> Option<(Vec<QueuedCall>, InflightBatch)> {
        let mut state = self.state();
        let is_due = state.queue.front()?.since.elapsed() >= self.limits.linger;
        if !is_due && !self.has_room(&state) {
            return None;
        }
        let max_calls = self.next_batch_calls_max(&state);
        let mut batch = Vec::with_capacity(max_calls.min(state.queue.len()));
        let mut bytes = 0;
        while let Some(next) = state.queue.front() {
            let fits = batch.len() < max_calls && bytes + next.call.arguments.len() <= self.limits.max_batch_bytes;
            let is_compatible =
                batch.first().is_none_or(|first: &QueuedCall| can_share_request(&first.call, &next.call));
            // An idempotency key belongs to one call, so such a call travels alone. Compatible calls have equal
            // headers, so it is enough to check the second call of a batch.
            let has_key = batch.len() == 1 && next.call.headers.contains_key(&IDEMPOTENCY_KEY);
            let can_join = fits && is_compatible && !has_key;
            // The first call is always taken, whatever its size.
            if !batch.is_empty() && !can_join {
                break;
            }
            let queued = state.queue.pop_front().expect("the queue has a front");
            // Calls whose caller has given up are dropped.
            if state.table.is_waiting(queued.id) {
                bytes += queued.call.arguments.len();
                batch.push(queued);
            } else {
                state.table.close(queued.id);
            }
        }
        if batch.is_empty() {
            return None;
        }
        state.last_batch_calls = batch.len();
        let inflight = self.start_batch(&mut state, batch.len());
        Some((batch, inflight))
    }

    /// Sends one call in a request of its own. Dropping the future cancels the request. `inflight` is only held, so
    /// that the request counts as in flight until its reply arrives.
    async fn send_alone(self: &Arc<Self>, call: Call, inflight: Option<InflightBatch>) -> RpcResult<Bytes> {
        if is_path_segment(&call.method) {
            return self.client.call(call, self.limits.max_reply_bytes).await;
        }
        // The name does not fit into a URL, so the call travels as a batch of one.
        let id = self.state().table.open(call.deadline, ());
        let reply = PendingReply::new(self, id);
        let batch = vec![QueuedCall { call, id, since: Instant::now() }];
        let mut pending = PendingReplies::new(self, &batch);
        if let Some(response) = Box::pin(self.post_batch(&mut pending, &batch)).await {
            Box::pin(self.distribute(response, pending, inflight)).await;
        }
        reply.await
    }

    /// Sends a batch that was taken from the queue, on a task of its own.
    fn spawn_batch(self: Arc<Self>, mut batch: Vec<QueuedCall>, inflight: InflightBatch) {
        // Made here, so that the calls fail even if the task never runs.
        let mut pending = PendingReplies::new(&self, &batch);
        tokio::spawn(async move {
            if batch.len() > 1 {
                return self.send_batch(pending, batch, inflight).await;
            }
            // A single call needs no batch. `while_wanted` cancels the request and yields `None` if its caller gives
            // up.
            let sent = self.send_alone(batch.swap_remove(0).call, Some(inflight));
            if let Some(result) = pending.while_wanted(sent).await {
                pending.finish(&result);
            }
        });
    }

    /// Sends calls in one request and distributes their replies, or sends each alone if the server takes no batches.
    ///
    /// When all callers have given up, the request is cancelled, which closes its connection. This is how the server
    /// learns that it can stop working on calls that change nothing.
    async fn send_batch(
        self: &Arc<Self>,
        mut pending: PendingReplies,
        batch: Vec<QueuedCall>,
        inflight: InflightBatch,
    ) {
        if self.client.batch_support() != BatchSupport::Confirmed {
            let headers = shared_headers(&batch[0].call);
            match pending.while_wanted(Box::pin(self.client.takes_batches(&headers))).await {
                None => return,
                // Only the question was sent.
                Some(Err(error)) => return pending.finish(&Err(error.not_executed())),
                Some(Ok(false)) => return self.split_batch(pending, batch),
                Some(Ok(true)) => {}
            }
        }
        let Some(response) = self.post_batch(&mut pending, &batch).await else { return };
        // Another release has taken the place of the server that had answered the question.
        if BatchSupport::is_refused_in(response.headers()) {
            return self.split_batch(pending, batch);
        }
        drop(batch);
        self.distribute(response, pending, Some(inflight)).await;
    }

    /// Posts a batch, and returns the response as soon as its headers have arrived. `None` if all callers have given
    /// up, or have got the error of the request.
    async fn post_batch(&self, pending: &mut PendingReplies, batch: &[QueuedCall]) -> Option<reqwest::Response> {
        let headers = shared_headers(&batch[0].call);
        let deadline = latest_deadline(batch);
        let body = encode(batch, deadline);
        match pending.while_wanted(self.client.post("", body, &headers, deadline)).await? {
            Ok(response) => Some(response),
            Err(error) => {
                pending.finish(&Err(error));
                None
            }
        }
    }

    /// Gives each call its reply from the response to its batch, or else an error.
    async fn distribute(
        &self,
        response: reqwest::Response,
        mut pending: PendingReplies,
        inflight: Option<InflightBatch>,
    ) {
        if let Some(error) = self.receive(response, &mut pending, inflight).await {
            // Only the calls that still have no reply get this error.
            pending.finish(&Err(error));
        }
    }

    /// Distributes replies as they arrive, until the body ends. Returns the error for the calls that got no reply, even
    /// if there are no such calls. `None` if all callers have given up.
    async fn receive(
        &self,
        mut response: reqwest::Response,
        pending: &mut PendingReplies,
        mut inflight: Option<InflightBatch>,
    ) -> Option<RpcError> {
        if !response.status().is_success() {
            return pending.while_wanted(error_from_response(response, self.limits.max_reply_bytes)).await;
        }
        let mut splitter = Splitter::default();
        loop {
            let delivered = match pending.while_wanted(next_chunk(&mut response)).await? {
                Ok(Some(chunk)) => pending.deliver_chunk(chunk, &mut splitter),
                // This is also the normal end of the body. The error then reaches nobody.
                Ok(None) => Err(RpcError::unavailable("the server did not answer this call of a batch")),
                Err(error) => Err(error),
            };
            if let Err(error) = delivered {
                return Some(error);
            }
            // The first replies are here: the next batch may leave.
            drop(inflight.take());
            // The splitter holds the reply that is not complete yet, which must not grow without a limit.
            if let Err(error) = check_reply_bytes(splitter.held_bytes(), self.limits.max_reply_bytes) {
                return Some(error);
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl HasCalls for Batcher {
    fn poll_reply(&self, id: usize, context: &Context<'_>) -> Poll<RpcResult<Bytes>> {
        self.state().table.poll(id, context)
    }

    fn abandon(&self, id: usize) {
        let was_waiting = self.state().table.abandon(id);
        if was_waiting {
            self.abandoned.notify_waiters();
        }
    }
}

/// A batch that waits for its first reply. Dropping it makes room for the next one.
struct InflightBatch {
    batcher: Arc<Batcher>,
    calls: usize,
}

impl Drop for InflightBatch {
    fn drop(&mut self) {
        let mut state = self.batcher.state();
        state.inflight_batches -= 1;
        state.inflight_calls -= self.calls;
        if !state.queue.is_empty() {
            self.batcher.batch_done.notify_one();
        }
    }
}

/// The task that sends queued calls.
///
/// It runs on the runtime of the caller that queued the first call. If that runtime shuts down, the task is dropped
/// before it has finished: the calls that it leaves behind fail, and the next call starts a new task on its own
/// runtime.
struct FlushTask {
    batcher: Arc<Batcher>,
    is_finished: bool,
}

impl FlushTask {
    /// Sends calls that have waited long enough, and as many others as there is room for, until the queue is empty.
    async fn run(mut self, has_room: bool) {
        let batcher = Arc::clone(&self.batcher);
        if has_room {
            // Callers that are ready to run get the chance to add their calls to the batch.
            tokio::task::yield_now().await;
        } else {
            // No further batch may be in flight, so this waits for a reply, but no longer than a call may linger.
            batcher.room_within(batcher.limits.linger).await;
        }
        loop {
            while let Some((batch, inflight)) = batcher.next_batch() {
                Arc::clone(&batcher).spawn_batch(batch, inflight);
            }
            let Some(waited) = self.oldest_wait() else { return };
            batcher.room_within(batcher.limits.linger.saturating_sub(waited)).await;
        }
    }

    /// How long the oldest queued call has waited. `None` if the queue is empty, which finishes the task.
    fn oldest_wait(&mut self) -> Option<Duration> {
        let mut state = self.batcher.state();
        let waited = state.queue.front().map(|oldest| oldest.since.elapsed());
        if waited.is_none() {
            // This happens under the lock, so the next call that is queued starts a new task.
            self.is_finished = true;
            state.flush_task = None;
        }
        waited
    }
}

impl Drop for FlushTask {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }
        let mut state = self.batcher.state();
        state.flush_task = None;
        while let Some(queued) = state.queue.pop_front() {
            let error = RpcError::unavailable("the runtime that was to send the call has shut down");
            state.table.finish(queued.id, Err(error.not_executed()));
        }
    }
}
