//! JSON-RPC 2.0 at `POST /`: a single request, or a batch whose replies are streamed as its calls end.
//!
//! The calls of a batch take turns on one task, because a task for each would cost more than most calls do; busy ones
//! are the exception. A slow call delays neither its neighbours nor later calls. Two rules follow from sharing a task:
//!
//! - A batch only starts as many calls as its caller can read the replies of. Otherwise a small request could make the
//!   server hold any number of large replies.
//! - A batch that does much work must let others run. It yields after each turn of work, and after many turns it pauses
//!   while others make requests.

pub(super) mod replies;
pub(super) mod requests;
pub(super) mod turns;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};
use serde_json::value::RawValue;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tracing::Instrument;
use traitwire_schema::MethodDescriptor;

use self::replies::{Answer, Reply, ReplyWriter};
use self::requests::{
    BatchItem, RequestContext, RunningCall, StreamReplies, empty_batch, items, single_item, start, text, texts,
};
use self::turns::Turns;
use crate::error::{RpcError, RpcResult};
use crate::jsonrpc::{self, ErrorObject, Request, RequestId, is_array};
use crate::memory::Reservation;
use crate::server::pace;
use crate::server::state::ServerState;

/// How long the headers of a streamed response wait for the first reply. Sent alone, they would be one more packet; but
/// a client that waits for them must get them soon even if all calls of the batch are slow.
const HEADERS_WAIT_MAX: Duration = Duration::from_millis(5);

/// More calls are started while the caller has fewer unread bytes than this, including those expected from the calls
/// that are under way.
pub(super) const UNREAD_BYTES_MAX: usize = 1 << 20;

/// How many calls may be fresh at the same time. A call is fresh until it has ended or has proved to be slow; nobody
/// knows how large its reply will be.
const FRESH_CALLS_MAX: usize = 128;

/// A batch with more than [`FRESH_CALLS_MAX`] calls starts only this many reads at first, in case their replies are
/// large. Each reply multiplies the number by [`FRESH_READS_GROWTH`].
const FRESH_READS_FIRST: usize = 2;
const FRESH_READS_GROWTH: usize = 8;

/// A long batch begins with this many fresh calls while large replies are expected, and each reply adds as many. A
/// server that makes large replies is slow in everything, so a call counts as slow later, too.
const FRESH_CALLS_CAREFUL: usize = 1;
const SLOW_AFTER_CAREFUL: Duration = Duration::from_millis(100);

/// A batch of more calls is long.
const SHORT_BATCH_CALLS: usize = 32;

/// What a batch takes for its task, and for each element: its place in the queue, or the error that answers it. An
/// element can have two bytes of text, and small errors are sent whether or not they have room.
const BATCH_BYTES: usize = 2 << 10;
const ELEMENT_BYTES: usize = 512;

/// Starts a batch on a task of its own. The receiver gets all replies as one message after the last call has ended. If
/// `refusal` is set, all calls fail with that error. Fails if the body is not a valid batch.
pub(super) fn gather(
    state: &ServerState,
    body: &Bytes,
    context: RequestContext,
    refusal: Option<RpcError>,
) -> Result<oneshot::Receiver<ReplyWriter>, ErrorObject> {
    // The JSON text of each request. They are parsed one by one as their calls start.
    let items = texts(text(body)?, state.limits().batch_calls)?;
    if items.is_empty() {
        return Err(empty_batch());
    }
    // A body that has found no room is kept all the same, until its calls have been refused.
    let uncounted_bytes = if refusal.is_some() { body.len() } else { 0 };
    let mut batch = Batch::admit(state, context, items.len(), uncounted_bytes)?;
    // The caller can read nothing before the last call has ended, so calls must not wait for that.
    batch.max_unread = usize::MAX;
    batch.queue = slices(body, &items);
    if let Some(error) = refusal {
        batch.replies.refuse_all(error);
    }
    let (caller, gathered) = oneshot::channel();
    // Not a part of the connection's task: a batch that waits for its turn must not stop the others there.
    spawn(batch.context.is_peer, batch.gather(caller));
    Ok(gathered)
}

/// Answers a single request or a batch at `/`. A body that is neither gets one error with the id null.
pub(super) async fn answer(state: &ServerState, body: Bytes, context: RequestContext) -> Answer {
    let answer = if is_array(&body) {
        answer_batch(state, &body, context).await
    } else {
        answer_single(state, &body, &context).await
    };
    answer.unwrap_or_else(|error| Answer::Whole(refusal(&error)))
}

/// The body of a response that refuses a request as a whole.
pub(super) fn refusal(error: &ErrorObject) -> Bytes {
    let mut out = Vec::new();
    jsonrpc::write_error(&mut out, &RequestId::null(), error);
    out.into()
}

/// Runs a request that is sent alone, and waits for its reply. Fails if the body is not a valid request.
async fn answer_single(state: &ServerState, body: &Bytes, context: &RequestContext) -> Result<Answer, ErrorObject> {
    let item = single_item(text(body)?)?;
    // `None`: no earlier reply has used up the room, so there is no reason to refuse the call.
    let call = start(state, body, item, context, StreamReplies::Refused, None)?;
    let mut replies = ReplyWriter::for_single(state);
    replies.write(call.await);
    Ok(replies.into_answer())
}

/// Answers a batch. Starts as many calls as may run; if they all end soon, the answer is complete. Otherwise a task of
/// its own runs the rest of the batch, and streams the replies.
///
/// A batch that has only notifications gets an empty answer, after all of them have ended.
async fn answer_batch(state: &ServerState, body: &Bytes, context: RequestContext) -> Result<Answer, ErrorObject> {
    let max_calls = state.limits().batch_calls;
    let text = text(body)?;
    let mut items = items(text, max_calls)?;
    let count = items.left();
    let mut batch = Batch::admit(state, context, count, 0)?;
    let mut owes_reply = false;
    while items.left() > 0 {
        if !batch.may_start() {
            if owes_reply {
                break;
            }
            // So far there are only notifications. Without a reply to send, there may be no response to stream.
            batch.step().await;
            continue;
        }
        if let Some(item) = items.next() {
            owes_reply |= batch.start(body, item).await;
        }
    }
    if !owes_reply {
        // As after a single notification, the response says that all calls have ended.
        while !batch.running.is_empty() {
            batch.step().await;
        }
        return Ok(Answer::Empty);
    }
    // The batch may wait from here on, so other long batches may work meanwhile.
    batch.turns.release_permit();
    if items.left() > 0 {
        // The parsed requests borrow from the body, so the task that continues gets slices of the body instead.
        let started = count - items.left();
        batch.queue = slices(body, &texts(text, max_calls)?[started..]);
    }
    drop(items);
    // The headers wait a moment for the first reply, so that both leave in one packet.
    if !batch.replies.has_any()
        && let Ok(Some(reply)) = timeout(HEADERS_WAIT_MAX, batch.running.next()).await
    {
        batch.write(reply);
    }
    batch.write_ended();
    if batch.is_finished() {
        batch.replies.close();
        return Ok(batch.replies.into_answer());
    }
    let (chunks, mut receiver) = mpsc::unbounded_channel();
    spawn(batch.context.is_peer, batch.stream_replies(chunks));
    let chunks = stream::poll_fn(move |task| receiver.poll_recv(task).map(|chunk| chunk.map(Ok::<_, Infallible>)));
    Ok(Answer::Streamed(Body::from_stream(chunks)))
}

/// Runs the rest of a batch on a task of its own.
fn spawn(is_peer: bool, rest: impl Future<Output = ()> + Send + 'static) {
    // A box keeps the task from having room for the future twice.
    tokio::spawn(pace::paced(is_peer, Box::pin(rest)).in_current_span());
}

/// The elements of a batch as parts of its body.
fn slices(body: &Bytes, items: &[&RawValue]) -> VecDeque<Bytes> {
    items.iter().map(|item| body.slice_ref(item.get().as_bytes())).collect()
}

/// The calls of a batch.
struct Batch {
    state: ServerState,
    context: RequestContext,
    /// Calls that have not been started.
    queue: VecDeque<Bytes>,
    running: FuturesUnordered<RunningCall>,
    /// How many running calls are slow. Others need not wait until the size of their replies is known.
    slow: usize,
    /// The number of all calls.
    calls: usize,
    /// Whether a read-only call has had to wait.
    has_reads: bool,
    /// How many calls have ended, plus how often those under way have proved to be slow. The number of fresh calls
    /// that may run grows with it.
    proven: usize,
    /// Calls are started while the caller has fewer unread bytes than this.
    max_unread: usize,
    replies: ReplyWriter,
    turns: Turns,
    _room: Reservation,
}

impl Batch {
    /// Refuses the batch as a whole if there is no room for its elements and `more_bytes`. A long one of a client is
    /// also refused if not even the errors of its calls would find room.
    fn admit(state: &ServerState, mut context: RequestContext, calls: usize, more_bytes: usize) -> RpcResult<Self> {
        if calls > SHORT_BATCH_CALLS && !context.is_peer {
            state.check_room_for_batch()?;
        }
        let budget = &state.memory(context.is_peer).batches;
        let room = budget.reserve(budget.counted_size(BATCH_BYTES + calls * ELEMENT_BYTES + more_bytes))?;
        // The headers of the HTTP request then cover several calls, and not one of them alone.
        context.shares_headers |= calls > 1;
        Ok(Self {
            state: state.clone(),
            turns: Turns::new(state, &context),
            context,
            queue: VecDeque::new(),
            running: FuturesUnordered::new(),
            slow: 0,
            calls,
            has_reads: false,
            proven: 0,
            max_unread: UNREAD_BYTES_MAX,
            replies: ReplyWriter::for_batch(state),
            _room: room,
        })
    }

    /// Whether another call may start: the unread replies, and those expected from fresh calls, must leave room. A call
    /// is *fresh* until it has ended or has proved to be slow.
    fn may_start(&self) -> bool {
        // The remaining calls are only refused, which needs no room.
        if self.replies.refusal().is_some() {
            return true;
        }
        let unread = self.replies.unread_bytes();
        if unread >= self.max_unread {
            return false;
        }
        // One fresh call may always run, however large its reply is expected to be.
        let fresh = self.running.len().saturating_sub(self.slow);
        if fresh == 0 {
            return true;
        }
        let expected_bytes = fresh.saturating_mul(self.replies.average_bytes());
        let room = UNREAD_BYTES_MAX.min(self.max_unread - unread);
        fresh < self.max_fresh() && expected_bytes < room
    }

    /// How many calls may be fresh now: started, but neither ended nor known to be slow.
    ///
    /// The number starts low if replies may be large: in a long batch while the server expects large replies
    /// (`is_careful`), and in a very long one with reads. It then grows with `proven`, which counts each time that a
    /// call has ended or the fresh ones have proved to be slow.
    fn max_fresh(&self) -> usize {
        let allowed = if self.is_careful() {
            // 1, 2, 3, and so on.
            FRESH_CALLS_CAREFUL.saturating_mul(1 + self.proven)
        } else if self.has_reads && self.calls > FRESH_CALLS_MAX {
            // 2, 16, and then 128, which is the maximum.
            FRESH_READS_FIRST * FRESH_READS_GROWTH.pow(self.proven.min(2) as u32)
        } else {
            FRESH_CALLS_MAX
        };
        allowed.min(FRESH_CALLS_MAX)
    }

    /// Whether many large replies are expected.
    fn is_careful(&self) -> bool {
        self.calls > SHORT_BATCH_CALLS && self.state.expects_large_replies()
    }

    /// Starts a call, and then lets other tasks run if the turn is over. Returns whether its caller expects a reply.
    async fn start(&mut self, body: &Bytes, item: BatchItem<'_>) -> bool {
        // The size of the request counts as work of this turn.
        self.turns.add(item.bytes());
        let owes_reply = self.start_call(body, item);
        self.turns.end_if_due().await;
        owes_reply
    }

    /// Starts a call, or refuses it if there is no room for its reply. Returns whether its caller expects a reply.
    fn start_call(&mut self, body: &Bytes, item: BatchItem<'_>) -> bool {
        let refusal = self.replies.refusal();
        let mut running = match start(&self.state, body, item, &self.context, StreamReplies::Refused, refusal) {
            Ok(running) => running,
            Err(error) => {
                // An invalid request is always answered, with the id null.
                self.replies.write_error(&RequestId::null(), error);
                return true;
            }
        };
        let owes_reply = running.id.is_some();
        // Most calls end the first time they are polled. Only the others are kept.
        match (&mut running).now_or_never() {
            Some(reply) => self.write(reply),
            None => {
                self.has_reads |= running.method.is_some_and(MethodDescriptor::is_read_only);
                self.running.push(running);
            }
        }
        owes_reply
    }

    /// Writes the reply of a call that has ended. If it finds no room, the read-only calls that are under way fail.
    fn write(&mut self, reply: Reply) {
        // The size of the reply counts as work of this turn.
        self.turns.add(reply.result.as_ref().map_or(0, Bytes::len));
        // The call that has ended may have been a slow one.
        self.slow = self.slow.min(self.running.len());
        // A batch that has begun with few calls at once may now start more.
        self.proven += 1;
        let was_refusing = self.replies.refusal().is_some();
        self.replies.write(reply);
        if !was_refusing && let Some(error) = self.replies.refusal().cloned() {
            self.give_up_reads(&error);
        }
    }

    /// Gives up the read-only calls that are under way, because there is no room for their replies. Calls that may
    /// change state go on, and their callers learn what became of them.
    fn give_up_reads(&mut self, error: &RpcError) {
        for running in std::mem::take(&mut self.running) {
            if running.method.is_some_and(MethodDescriptor::is_read_only) {
                let result = Err(error.clone().for_method(running.method));
                self.replies.write(Reply { id: running.id, method: running.method, result, stream: None });
            } else {
                self.running.push(running);
            }
        }
        // `slow` may have counted calls that are gone. Those that remain count as slow, so the queued ones can start.
        self.slow = self.running.len();
    }

    /// Writes the replies of the calls that have ended by now, up to the end of this turn.
    fn write_ended(&mut self) {
        while !self.turns.is_due()
            && let Some(Some(reply)) = self.running.next().now_or_never()
        {
            self.write(reply);
        }
    }

    /// Waits until a call has ended, the caller has read something, or the fresh calls have proved to be slow. Other
    /// long batches may use this one's permit to work meanwhile. Returns at once if a queued call may start.
    async fn step(&mut self) {
        // The calls that have kept the queue waiting may all have ended by now, so nothing would end the wait.
        if !self.queue.is_empty() && self.may_start() {
            return;
        }
        self.turns.release_permit();
        // Running calls are fresh until they have taken `slow_after`. Slow ones do not keep others from starting.
        let has_fresh = self.running.len() > self.slow;
        // A server that makes large replies is slow in everything, so calls get more time then.
        let slow_after = if self.is_careful() { SLOW_AFTER_CAREFUL } else { HEADERS_WAIT_MAX };
        tokio::select! {
            Some(reply) = self.running.next() => self.write(reply),
            () = self.replies.read() => {}
            () = tokio::time::sleep(slow_after), if has_fresh => {
                self.slow = self.running.len();
                self.proven += 1;
            }
        }
    }

    /// Drops all read-only calls, both queued and running, because their caller has gone. Calls that may change state
    /// go on, so that a lost connection does not cut a batch of writes short.
    fn drop_read_only_calls(&mut self) {
        let is_read_only = |item: &Bytes| {
            let Ok(request) = serde_json::from_slice::<Request<'_>>(item) else { return false };
            self.state.method(&request.method).is_some_and(MethodDescriptor::is_read_only)
        };
        self.queue.retain(|item| !is_read_only(item));
        let running = std::mem::take(&mut self.running).into_iter();
        self.running = running.filter(|call| !call.method.is_some_and(MethodDescriptor::is_read_only)).collect();
        // `slow` may have counted calls that are gone. Those that remain count as slow, so the queued ones can start.
        self.slow = self.running.len();
    }

    fn is_finished(&self) -> bool {
        self.running.is_empty() && self.queue.is_empty()
    }

    /// Starts as many of the queued calls as may run, for as long as somebody wants them.
    async fn start_queued(&mut self, is_wanted: impl Fn() -> bool) {
        while is_wanted()
            && self.may_start()
            && let Some(item) = self.queue.pop_front()
        {
            // It is an element of a valid array, so it parses.
            if let Ok(raw) = serde_json::from_slice::<&RawValue>(&item) {
                self.start(&item, BatchItem::Unparsed(raw)).await;
            }
        }
    }

    /// Passes all replies to the caller after the last call has ended. If the caller has gone by then, the calls that
    /// may change state run nevertheless.
    async fn gather(mut self, mut caller: oneshot::Sender<ReplyWriter>) {
        let mut has_caller = true;
        loop {
            if has_caller && caller.is_closed() {
                has_caller = false;
                self.drop_read_only_calls();
            }
            // Stop when the caller leaves, so that its reads are given up before more calls start.
            self.start_queued(|| !has_caller || !caller.is_closed()).await;
            self.write_ended();
            if self.is_finished() {
                break;
            }
            // After the end of a turn, there may be work left that needs no waiting.
            let has_yielded = self.turns.end_if_due().await;
            if !has_yielded {
                tokio::select! {
                    () = self.step() => {}
                    () = caller.closed(), if has_caller => {}
                }
            }
        }
        self.replies.close();
        // All replies become one chunk, because they leave as one message.
        self.replies.join().await;
        // The caller may have gone.
        let _ = caller.send(self.replies);
    }

    /// Runs the rest of the batch, and sends the replies to `chunks` as they are made. Calls that are under way go on
    /// whether or not the caller reads; the queued ones wait until it does, and never start if it has gone.
    async fn stream_replies(mut self, chunks: mpsc::UnboundedSender<Bytes>) {
        loop {
            self.start_queued(|| !chunks.is_closed()).await;
            self.write_ended();
            let is_finished = self.is_finished();
            if is_finished {
                self.replies.close();
            }
            for chunk in self.replies.take_chunks() {
                if chunks.send(chunk).is_err() {
                    // The caller has gone.
                    return;
                }
            }
            if is_finished {
                return;
            }
            let has_yielded = self.turns.end_if_due().await;
            if has_yielded {
                continue;
            }
            self.turns.release_permit();
            // With no call left to start, only a reply matters. Otherwise `step` also waits for room for more calls.
            if self.queue.is_empty() {
                tokio::select! {
                    Some(reply) = self.running.next() => self.write(reply),
                    () = chunks.closed() => return,
                }
            } else {
                tokio::select! {
                    () = self.step() => {}
                    () = chunks.closed() => return,
                }
            }
        }
    }
}
