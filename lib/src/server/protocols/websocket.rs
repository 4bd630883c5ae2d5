//! JSON-RPC 2.0 over a WebSocket: calls, batches and subscriptions on one connection.
//!
//! A call of a method with a stream is a subscription. Its reply is an id, and each item is a notification:
//!
//! ```text
//! > {"jsonrpc":"2.0","id":1,"method":"journal.follow","params":{"after":7}}
//! < {"jsonrpc":"2.0","id":1,"result":1}
//! < {"jsonrpc":"2.0","method":"journal.follow","params":{"subscription":1,"id":"8","result":{..}}}
//! < {"jsonrpc":"2.0","method":"journal.follow","params":{"subscription":1,"error":null}}
//! ```
//!
//! The last one ends the subscription; its error is null if the stream is complete. `rpc.cancel` with the id of a
//! subscription ends it early. Existing clients of JSON-RPC understand all of that.
//!
//! `inputs.rs` has the streams that a caller sends. Stubs, which are Traitwire's own generated clients, speak a variant
//! that makes calls cheaper: see [`STUB_PROTOCOL`].

mod frames;
mod handshake;
mod incoming;
mod inputs;
mod outgoing;
mod socket;
mod stub;
mod subscriptions;

use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use hyper::upgrade::Upgraded;
use serde_json::json;
use tokio::sync::oneshot;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep};
use tokio_websockets::{CloseCode, Message};

use self::incoming::Incoming;
use self::inputs::Inputs;
use self::socket::Socket;
use self::subscriptions::{Cancelled, Subscriptions};
use super::batch;
use super::batch::replies::{RESULT_CHUNK_BYTES, Reply, ReplyWriter};
use super::batch::requests::{BatchItem, RequestContext, RunningCall, StreamReplies, single_item, start};
use super::batch::turns::renew_budget;
use crate::error::RpcError;
use crate::jsonrpc::{self, ErrorObject, Request, RequestId, is_array};
use crate::server::pace;
use crate::server::sockets::table::Connection;
use crate::server::state::ServerState;
use crate::websocket::{CANCEL, CLOSING};

pub(super) use self::handshake::{is_requested, upgrade};

/// Replies to a stub are gathered up to this size before they are sent, unless there is a pause.
const FLUSH_BYTES: usize = 16 << 10;

/// How many batches of a caller may be under way. Those of a stub are calls like any others.
const BATCHES_MAX: usize = 16;

/// How often the server checks whether the caller has sent anything. If not, it sends a ping, and closes the connection
/// if nothing has arrived by the next check.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// How long a stub may take to close its connection after it was asked to, once its calls have ended.
const CLOSING_MAX: Duration = Duration::from_millis(500);

/// One connection.
struct Session {
    state: ServerState,
    context: RequestContext,
    socket: Socket,
    /// The connection below it. `None` if an application owns that.
    connection: Option<Weak<Connection>>,
    calls: FuturesUnordered<RunningCall>,
    /// The batches that wait for their last replies.
    batches: FuturesUnordered<oneshot::Receiver<ReplyWriter>>,
    subscriptions: Subscriptions,
    inputs: Inputs,
    /// The bytes of the results since the session last decided whether to yield.
    reply_bytes: usize,
    /// The replies to a stub that have not been sent yet. `None` if the caller is not one.
    stub_replies: Option<ReplyWriter>,
    /// Whether the session has noticed that the server is shutting down. A stub has then been asked to close.
    is_closing: bool,
    keep_alive: Interval,
    /// Whether the caller has read output that had to wait for it, since the last tick of `keep_alive`.
    has_read: bool,
    /// Whether the last tick of `keep_alive` has sent a ping.
    has_pinged: bool,
}

/// What happens next on a connection.
enum Event {
    Message(Result<Option<Message>, Disconnect>),
    /// All output has been flushed.
    Sent(Result<(), Disconnect>),
    Replied(Reply),
    /// All calls of a batch have ended.
    Gathered(Result<ReplyWriter, oneshot::error::RecvError>),
    /// An item or the end of a subscription, which counts among the unread replies.
    Notification(Bytes),
    /// An item of the caller that had no room has been passed on to its handler, or given up.
    Unblocked,
    KeepAlive,
    Shutdown,
}

/// Why a connection ends.
enum Disconnect {
    /// The caller has closed it, or it has broken.
    Gone,
    /// The server closes it and sends the caller the reason.
    Closed(CloseCode, String),
}

impl From<tokio_websockets::Error> for Disconnect {
    fn from(error: tokio_websockets::Error) -> Self {
        tracing::debug!(%error, "a WebSocket ended");
        Self::Gone
    }
}

/// Serves a connection until it ends.
async fn serve(
    state: ServerState,
    context: RequestContext,
    socket: Upgraded,
    connection: Option<Weak<Connection>>,
    is_stub: bool,
) {
    // `Incoming` limits the memory and the time of messages that are still arriving. `Socket` reads whole ones.
    let budget = Arc::clone(&state.memory(context.is_peer).arriving_messages);
    let socket = Socket::new(Incoming::new(socket, state.clone(), budget, is_stub), state.clone());
    let mut keep_alive = interval_at(Instant::now() + KEEP_ALIVE_INTERVAL, KEEP_ALIVE_INTERVAL);
    keep_alive.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut session = Session {
        subscriptions: Subscriptions::new(state.clone()),
        stub_replies: is_stub.then(|| ReplyWriter::for_batch(&state)),
        inputs: Inputs::default(),
        reply_bytes: 0,
        is_closing: false,
        connection,
        state,
        context,
        socket,
        calls: FuturesUnordered::new(),
        batches: FuturesUnordered::new(),
        keep_alive,
        has_read: false,
        has_pinged: false,
    };
    match session.run().await {
        Disconnect::Closed(code, reason) => session.socket.close(code, &reason).await,
        Disconnect::Gone => session.socket.finish().await,
    }
}

impl Session {
    /// Handles events until the connection ends.
    async fn run(&mut self) -> Disconnect {
        loop {
            // The shutdown is checked first, or a caller that keeps sending could delay it.
            if !self.is_closing
                && self.state.is_shutting_down()
                && let Err(ended) = self.handle(Event::Shutdown).await
            {
                return ended;
            }
            // Replies are gathered as long as there is something else to do.
            let event = match self.event_without_waiting() {
                Some(event) => event,
                None => match self.before_pause() {
                    Ok(()) => self.next_event().await,
                    Err(ended) => return ended,
                },
            };
            let is_paced = matches!(event, Event::Message(_)) && !self.context.is_peer;
            if let Err(ended) = self.handle(event).await {
                return ended;
            }
            // The pause comes between messages, so that none is held without being counted.
            if is_paced {
                pace::yield_if_long().await;
                pace::turn().await;
            }
            // Many large replies may be ready at once, so other tasks get a turn after each. Small replies do not
            // yield, because that would delay those behind them.
            let reply_bytes = std::mem::take(&mut self.reply_bytes);
            if reply_bytes >= RESULT_CHUNK_BYTES {
                tokio::task::yield_now().await;
            }
            // This yields only if the task has used up Tokio's cooperative budget.
            renew_budget().await;
        }
    }

    /// The next event, if there is one already. Replies come first.
    fn event_without_waiting(&mut self) -> Option<Event> {
        if let Some(Some(reply)) = self.calls.next().now_or_never() {
            return Some(Event::Replied(reply));
        }
        self.next_event().now_or_never()
    }

    /// Sends what is ready before the session waits. During a shutdown, closes the connection once its calls have
    /// ended, unless the caller is a stub, which does that itself.
    fn before_pause(&mut self) -> Result<(), Disconnect> {
        self.send_replies_to_stub()?;
        if self.is_closing && !self.is_stub() && self.is_idle() {
            for ended in self.subscriptions.end_all() {
                self.socket.send(ended.into_json().into())?;
            }
            return Err(Disconnect::Closed(CloseCode::GOING_AWAY, "the server is shutting down".to_owned()));
        }
        // A full server may close a connection without calls and subscriptions to make room.
        self.set_quiet(self.is_idle() && self.subscriptions.is_empty());
        Ok(())
    }

    fn is_stub(&self) -> bool {
        self.stub_replies.is_some()
    }

    /// Whether no calls are under way.
    fn is_idle(&self) -> bool {
        self.calls.is_empty() && self.batches.is_empty()
    }

    /// Tells whether the connection may be closed to make room for others.
    fn set_quiet(&self, is_quiet: bool) {
        if let Some(connection) = self.connection.as_ref().and_then(Weak::upgrade) {
            connection.set_quiet(is_quiet);
        }
    }

    /// Waits for the next event. While output waits for the caller, no message is read and no item is made.
    async fn next_event(&mut self) -> Event {
        let is_stub = self.is_stub();
        let is_idle = self.is_idle();
        let Self { socket, calls, batches, subscriptions, inputs, state, .. } = self;
        // Reading goes on however many calls are under way, because the next message may cancel one. The server's limit
        // bounds those calls, but not the ones that wait in batches, so batches have a limit here.
        let takes_requests = is_stub || (!self.is_closing && batches.len() < BATCHES_MAX);
        // An item for a handler whose queue is full blocks the reading, until `unblock` below has passed it on.
        let is_reading = takes_requests && !inputs.is_blocked();
        let is_sending = socket.unsent_bytes() > 0;
        let awaits_close = self.is_closing && is_idle && !is_sending;
        tokio::select! {
            biased;
            Some(reply) = calls.next() => Event::Replied(reply),
            Some(gathered) = batches.next() => Event::Gathered(gathered),
            event = poll_fn(|task| {
                if is_sending {
                    socket.poll_sent(task).map(Event::Sent)
                } else if is_reading {
                    socket.poll_message(task).map(Event::Message)
                } else {
                    Poll::Pending
                }
            }) => event,
            notification = subscriptions.next(), if !is_sending => Event::Notification(notification),
            () = inputs.unblock() => Event::Unblocked,
            () = state.shutdown_begun(), if !self.is_closing => Event::Shutdown,
            // A stub that does not close in time counts as gone. The block sets the timer only if it is needed.
            () = async { sleep(CLOSING_MAX).await }, if awaits_close => Event::Message(Ok(None)),
            // A server that does not read cannot tell whether the caller is silent.
            _ = self.keep_alive.tick(), if is_reading && !is_sending => Event::KeepAlive,
        }
    }

    /// Handles one event. An error ends the connection.
    async fn handle(&mut self, event: Event) -> Result<(), Disconnect> {
        match event {
            Event::Message(message) => {
                let message = message?.ok_or(Disconnect::Gone)?;
                if message.is_text() {
                    return self.receive(&message).await;
                }
                if message.is_binary() {
                    let error = RpcError::invalid_argument("a message must be text, and this one is binary");
                    return self.refuse(ErrorObject { code: jsonrpc::INVALID_REQUEST, ..error.into() });
                }
                // Pings are answered by the socket itself.
                if message.is_close() { Err(Disconnect::Gone) } else { Ok(()) }
            }
            Event::Sent(sent) => {
                // Only output that the system could not take at once gets here, so the caller has read some.
                self.has_read = true;
                sent
            }
            Event::Replied(reply) => self.reply(reply),
            Event::Gathered(replies) => {
                // Without replies, a client would wait for them forever.
                let replies = replies.map_err(|_| Disconnect::Gone)?;
                // A batch of notifications has none.
                if replies.has_any() { self.send(replies) } else { Ok(()) }
            }
            Event::Notification(text) => self.socket.send_counted(text),
            Event::Unblocked => Ok(()),
            Event::KeepAlive => self.check_alive(),
            Event::Shutdown => {
                self.is_closing = true;
                // The streams that the caller sends end with an error.
                self.inputs.cut_off();
                // A stub ends the connection itself, so that no call of it is lost.
                if self.is_stub() { self.socket.send(Bytes::from_static(CLOSING.as_bytes())) } else { Ok(()) }
            }
        }
    }

    /// Pings a caller that has been silent for one interval, and gives up on one that has been silent for two.
    fn check_alive(&mut self) -> Result<(), Disconnect> {
        let has_sent = self.socket.take_has_received();
        let has_read = std::mem::take(&mut self.has_read);
        if has_sent || has_read {
            self.has_pinged = false;
            return Ok(());
        }
        if self.has_pinged {
            return Err(Disconnect::Gone);
        }
        self.has_pinged = true;
        self.socket.ping()
    }

    /// Starts the calls in a text message.
    async fn receive(&mut self, message: &Message) -> Result<(), Disconnect> {
        // The library has checked that it is UTF-8.
        let text = message.as_text().unwrap_or_default();
        self.state.on_request();
        self.context.arrived = Instant::now();
        self.set_quiet(false);
        // These are the same bytes as `text`, in a form that the calls can keep parts of.
        let body = Bytes::from(message.clone().into_payload());
        // A message without room is still parsed, so that each of its calls gets the error under its own id. No
        // budget counts it, so this task must not wait while it holds it.
        let (body, refusal) = match self.state.count_body(self.context.is_peer, body.clone()) {
            Ok(counted) => (counted, None),
            Err(error) => (body, Some(error)),
        };
        if !is_array(text.as_bytes()) {
            return match single_item(text) {
                Ok(item) => self.start_alone(&body, item, refusal),
                Err(error) => self.refuse(error),
            };
        }
        if self.is_stub() {
            return match refusal {
                None => self.start_all(&body, text).await,
                Some(refusal) => self.refuse_all(&body, text, &refusal),
            };
        }
        // This starts the batch on a task of its own. `gathered` gets all its replies after the last call has ended.
        match batch::gather(&self.state, &body, self.context.clone(), refusal) {
            Ok(gathered) => {
                self.batches.push(gathered);
                Ok(())
            }
            Err(error) => self.refuse(error),
        }
    }

    /// Handles a request that is not part of a batch. Only such a request can open or continue a stream of the caller.
    /// If `refusal` is set, the call or the stream fails with that error.
    fn start_alone(
        &mut self,
        body: &Bytes,
        item: BatchItem<'_>,
        mut refusal: Option<RpcError>,
    ) -> Result<(), Disconnect> {
        match &item {
            // This is `rpc.item` or `rpc.end`, which goes to the handler of a running call.
            BatchItem::Parsed(request) if Inputs::is_continued_by(request) => {
                return match self.inputs.receive(&self.state, body, request, refusal) {
                    Ok(is_open) => self.confirm(request, is_open),
                    Err(error) => self.refuse(error.into()),
                };
            }
            // `input` is `None` unless the request opens a stream of the caller.
            BatchItem::Parsed(request) => match self.inputs.open(&self.state, request) {
                Ok(input) => self.context.input = input,
                Err(error) => refusal = Some(error),
            },
            // This is JSON that could not be read as a request, so it opens no stream.
            BatchItem::Unparsed(_) => {}
        }
        // The context passes a new stream to this call only.
        let started = self.start(body, item, refusal.as_ref());
        self.context.input = None;
        started
    }

    /// Answers a request about a stream or a call with whether that was open.
    fn confirm(&mut self, request: &Request<'_>, is_open: bool) -> Result<(), Disconnect> {
        let result = Ok(json!(is_open).to_string().into());
        self.reply(Reply { id: RequestId::from_request(request), method: None, result, stream: None })
    }

    /// Starts a call, and replies at once if it ends without waiting, as most do. Handles `rpc.cancel` itself. If
    /// `refusal` is set, any other call fails with that error.
    fn start(&mut self, body: &Bytes, item: BatchItem<'_>, refusal: Option<&RpcError>) -> Result<(), Disconnect> {
        if let BatchItem::Parsed(request) = &item
            && request.method == CANCEL
        {
            let is_open = match request.params.and_then(Cancelled::read) {
                Some(Cancelled::Subscription(id)) => self.subscriptions.cancel(id),
                Some(Cancelled::Calls(ids)) => self.cancel_calls(&ids)?,
                None => false,
            };
            return self.confirm(request, is_open);
        }
        self.start_call(body, item, refusal)
    }

    /// The same for a request that is known to be a call.
    fn start_call(&mut self, body: &Bytes, item: BatchItem<'_>, refusal: Option<&RpcError>) -> Result<(), Disconnect> {
        // This is the free function that batches use too. `Accepted` allows methods whose reply is a stream. It fails
        // only if the request is not valid JSON-RPC.
        match start(&self.state, body, item, &self.context, StreamReplies::Accepted, refusal) {
            Err(error) => self.refuse(error),
            Ok(mut call) => match (&mut call).now_or_never() {
                Some(reply) => self.reply(reply),
                None => {
                    self.calls.push(call);
                    Ok(())
                }
            },
        }
    }

    /// Sends the reply to a call, or adds it to those for a stub. A reply that is a stream becomes a subscription.
    fn reply(&mut self, mut reply: Reply) -> Result<(), Disconnect> {
        self.reply_bytes += reply.result.as_ref().map_or(0, Bytes::len);
        // A notification gets no reply, so its caller could not know the subscription.
        if let Some(slot) = &reply.stream
            && reply.result.is_ok()
            && reply.id.is_some()
            && let Some(items) = slot.take()
        {
            reply.result = self.subscriptions.open(reply.method, items).map(|id| id.to_string().into());
        }
        let Some(stub_replies) = &mut self.stub_replies else {
            let mut replies = ReplyWriter::for_single(&self.state);
            replies.write(reply);
            return self.send(replies);
        };
        stub_replies.write(reply);
        // The stub can read them while the next ones are made.
        if stub_replies.unread_bytes() >= FLUSH_BYTES { self.send_replies_to_stub() } else { Ok(()) }
    }
}
