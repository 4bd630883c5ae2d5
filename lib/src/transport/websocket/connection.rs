//! The task of a WebSocket: it opens the connection, sends what callers have queued, and passes replies to them.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::{SinkExt, StreamExt};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use reqwest::Upgraded;
use tokio::time::{Instant, Sleep, sleep_until, timeout};
use tokio_websockets::{ClientBuilder, Limits, Message, WebSocketStream};

use super::calls::{Calls, Task};
use crate::error::{Code, RpcError, RpcResult};
use crate::task::after_others;
use crate::transport::http_client::{HttpClient, error_from_response};
use crate::websocket::{CLOSING, STUB_PROTOCOL, accept_key};

/// How long a server may take to accept a WebSocket.
const OPEN_MAX: Duration = Duration::from_secs(10);

/// An idle connection is closed after one to two of these intervals.
const IDLE_TIME: Duration = Duration::from_secs(30);

/// How long a server may take to confirm that a connection is closed.
const CLOSE_MAX: Duration = Duration::from_secs(1);

/// How many messages are read in a row before calls are sent and deadlines are checked.
const READ_AHEAD_MAX: usize = 3;

/// The size allowed for a message in addition to its replies.
const ENVELOPE_BYTES_MAX: usize = 1 << 20;

/// Asks the server for a WebSocket. All calls on it have these headers.
pub(super) async fn open(client: &HttpClient, mut headers: HeaderMap) -> RpcResult<Upgraded> {
    let key = STANDARD.encode(fastrand::u128(..).to_ne_bytes());
    // What the server must answer to this random key, to prove that it speaks WebSocket.
    let accept = accept_key(key.as_bytes());
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
    headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(STUB_PROTOCOL));
    headers.insert(header::SEC_WEBSOCKET_KEY, HeaderValue::from_str(&key).expect("base64 can be sent in a header"));
    let opening = async {
        let response = client.upgrade(headers).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(error_from_response(response, ENVELOPE_BYTES_MAX).await);
        }
        let answered = |name, expected: &str| response.headers().get(name).is_some_and(|value| value == expected);
        if !answered(header::SEC_WEBSOCKET_ACCEPT, &accept) || !answered(header::SEC_WEBSOCKET_PROTOCOL, STUB_PROTOCOL)
        {
            return Err(RpcError::unimplemented("the server has no WebSockets for stubs"));
        }
        response.upgrade().await.map_err(|error| RpcError::unavailable(error.to_string()))
    };
    let too_slow = |_| Err(RpcError::deadline_exceeded(format!("no WebSocket was opened within {OPEN_MAX:?}")));
    timeout(OPEN_MAX, opening).await.unwrap_or_else(too_slow)
}

/// An open connection. If it is dropped, the calls without a reply fail.
pub(super) struct Connection {
    socket: WebSocketStream<Upgraded>,
    calls: Arc<Calls>,
    /// Whether a message has yet to be flushed.
    is_sending: bool,
    /// How many messages were read in a row while calls waited to be sent.
    read_ahead: usize,
    /// Goes off at the next deadline, and at `idle_check_at`.
    timer: Pin<Box<Sleep>>,
    /// When to see whether the connection is idle.
    idle_check_at: Instant,
    /// How many messages had been sent at the last such check.
    sent_at_last_check: u64,
}

enum Event {
    Received(Message),
    /// The connection is closed and nobody waits for it.
    Finished,
}

impl Connection {
    pub(super) fn new(socket: Upgraded, calls: Arc<Calls>, max_reply_bytes: usize) -> Self {
        let limits = Limits::default().max_payload_len(Some(max_reply_bytes.saturating_add(ENVELOPE_BYTES_MAX)));
        let socket = ClientBuilder::new().limits(limits).take_over(socket);
        let idle_check_at = Instant::now() + IDLE_TIME;
        Self {
            socket,
            calls,
            is_sending: false,
            read_ahead: 0,
            timer: Box::pin(sleep_until(idle_check_at)),
            idle_check_at,
            sent_at_last_check: 0,
        }
    }

    /// Serves the calls until the connection ends.
    pub(super) async fn run(mut self) {
        match self.serve().await {
            Ok(()) => {
                // The server may be gone already.
                let _ = timeout(CLOSE_MAX, self.socket.close()).await;
            }
            Err(error) => {
                tracing::debug!(%error, "a WebSocket ended");
                self.calls.fail(&error);
            }
        }
    }

    /// Sends calls and delivers their replies. Returns `Ok` once no more calls are accepted and all have their replies,
    /// and an error if the connection breaks.
    async fn serve(&mut self) -> RpcResult<()> {
        loop {
            match poll_fn(|context| self.poll_event(context)).await? {
                Event::Finished => return Ok(()),
                Event::Received(message) => {
                    // The library has checked that it is UTF-8.
                    let text = message.as_text().unwrap_or_default();
                    if text == CLOSING {
                        // The server is about to close. It still answers the calls under way, but new ones go
                        // elsewhere.
                        self.calls.close();
                    } else {
                        // The second argument is the buffer of `text`, which the replies share.
                        self.calls.deliver(text, &message.clone().into_payload().into())?;
                    }
                }
            }
            // Callers that have their replies make their next calls now, so that these share a message.
            after_others().await;
        }
    }

    /// Sends what is queued and ends expired calls, until a message arrives or the connection has nothing left to do.
    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<RpcResult<Event>> {
        // While the next message has room, replies that have arrived are delivered first: their callers may make
        // further calls, which then share that message. `read_ahead` counts such reads in a row. It is limited, so that
        // a steady flow of replies cannot hold up sending and deadlines.
        if self.read_ahead < READ_AHEAD_MAX
            && self.calls.is_filling()
            && let Poll::Ready(event) = self.poll_message(context)
        {
            self.read_ahead += 1;
            return Poll::Ready(event);
        }
        self.read_ahead = 0;
        // This sends until the socket is full or nothing is queued, and yields the next deadline of a call.
        let deadline = loop {
            if self.poll_sent(context)?.is_pending() {
                // The socket is full. Calls must still expire, so this also asks to be woken for a new deadline.
                break self.calls.next_deadline(context.waker());
            }
            match self.calls.next_task(context.waker()) {
                Task::Send(message) => {
                    self.socket.start_send_unpin(Message::text(message)).map_err(broken)?;
                    self.is_sending = true;
                }
                Task::End => return Poll::Ready(Ok(Event::Finished)),
                Task::Wait(deadline) => break deadline,
            }
        };
        if let Some(deadline) = deadline
            && deadline < self.timer.deadline()
        {
            self.timer.as_mut().reset(deadline);
        }
        while self.timer.as_mut().poll(context).is_ready() {
            self.on_timer();
            // There may be something else to do now.
            context.waker().wake_by_ref();
        }
        self.poll_message(context)
    }

    /// The next text message. Other messages, such as pings, are skipped.
    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<RpcResult<Event>> {
        loop {
            let message = match self.socket.poll_next_unpin(context) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(None) => {
                    return Poll::Ready(Err(RpcError::unavailable("the server closed the connection")));
                }
                Poll::Ready(Some(message)) => message.map_err(broken)?,
            };
            if message.is_text() {
                return Poll::Ready(Ok(Event::Received(message)));
            }
        }
    }

    /// Flushes the output. While this is pending, the caller must go on reading replies: otherwise each side might wait
    /// for the other to read.
    fn poll_sent(&mut self, context: &mut Context<'_>) -> Poll<RpcResult<()>> {
        if self.is_sending {
            std::task::ready!(self.socket.poll_flush_unpin(context)).map_err(broken)?;
            self.is_sending = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Ends expired calls, closes the connection if it is idle, and sets the timer again.
    fn on_timer(&mut self) {
        // The earliest deadline of the calls that still wait.
        let deadline = self.calls.expire();
        let now = Instant::now();
        if self.idle_check_at <= now {
            let sent = self.calls.sent();
            if sent == self.sent_at_last_check {
                // Nothing was sent for a whole interval. Unless a call is still under way, the connection ends.
                self.calls.close_if_idle();
            }
            self.sent_at_last_check = sent;
            self.idle_check_at = now + IDLE_TIME;
        }
        let wake_at = match deadline {
            Some(deadline) => deadline.min(self.idle_check_at),
            None => self.idle_check_at,
        };
        self.timer.as_mut().reset(wake_at);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.calls.fail(&RpcError::unavailable("the runtime that served the connection has shut down"));
    }
}

/// The error for the calls of a connection whose WebSocket has failed.
fn broken(error: tokio_websockets::Error) -> RpcError {
    match error {
        tokio_websockets::Error::PayloadTooLong { max_len, .. } => RpcError::new(
            Code::ResourceExhausted,
            format!(
                "the server has sent a message of more than {max_len} bytes: raise `CoalesceLimits::max_reply_bytes`"
            ),
        ),
        other => RpcError::unavailable(format!("the connection broke: {other}")),
    }
}
