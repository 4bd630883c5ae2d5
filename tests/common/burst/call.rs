//! A plain HTTP call on a connection of its own. Unlike a client, it neither batches nor retries by itself.

use std::io;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::BURST_PATIENCE;
use crate::common::http_client;
use crate::common::machines::Machines;
use crate::common::wait::{promised, until, within};

/// How much is kept of a response. The rest is discarded as it arrives, or the test itself would run out of memory.
const KEPT_BYTES: u64 = 4 << 10;

/// How long a late reader leaves its reply unread, so that the replies of a burst pile up in the node.
const LATE_READ_DELAY: Duration = Duration::from_secs(8);

/// The pause before a call is repeated, in which the node can work off its backlog.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What the caller learns about a call.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Outcome {
    /// It has succeeded. This is the beginning of the reply.
    Done(String),
    /// It was not executed. This is the error's message.
    Refused(String),
    /// It may have been executed. This says what went wrong.
    Unknown(String),
}

impl Outcome {
    pub(crate) fn is_done(&self) -> bool {
        matches!(self, Self::Done(_))
    }

    /// Judges an HTTP response by its beginning, and by the number of bytes that have followed.
    fn of_response(kept: &str, discarded_bytes: u64) -> io::Result<Self> {
        let (head, body) = kept.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        let announced_bytes = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<u64>().ok());
        let received_bytes = body.len() as u64 + discarded_bytes;
        if announced_bytes.is_some_and(|bytes| bytes != received_bytes) {
            return Ok(Self::Unknown("the reply is cut off".to_owned()));
        }
        if head.starts_with("HTTP/1.1 200") {
            return Ok(Self::Done(body.to_owned()));
        }
        let error: Value = serde_json::from_str(body).unwrap_or_default();
        if error["details"][0]["executed"] == "no" {
            return Ok(Self::Refused(error["message"].to_string()));
        }
        Ok(Self::Unknown(body.to_owned()))
    }
}

pub(crate) struct Call {
    url: String,
    method: &'static str,
    body: String,
    idempotency_key: Option<String>,
    reads_late: bool,
}

impl Call {
    pub(crate) fn new(machines: &Machines, node: u64, method: &'static str, arguments: Value) -> Self {
        Self { url: machines.url(node), method, body: arguments.to_string(), idempotency_key: None, reads_late: false }
    }

    /// Leaves the reply in the node's memory for a while. The node may drop it, so the outcome may be unknown.
    pub(crate) fn reading_late(self) -> Self {
        Self { reads_late: true, ..self }
    }

    pub(crate) fn with_key(self, key: impl ToString) -> Self {
        Self { idempotency_key: Some(key.to_string()), ..self }
    }

    /// Sends the call once.
    pub(crate) async fn attempt(&self) -> Outcome {
        self.send(self.connect().await).await
    }

    /// Repeats the call until it succeeds. Without an idempotency key, only a refusal is repeated.
    pub(crate) async fn insist(&self) -> String {
        let deadline = Instant::now() + BURST_PATIENCE / 2;
        loop {
            let outcome = self.attempt().await;
            if let Outcome::Done(reply) = outcome {
                return reply;
            }
            let may_repeat = self.idempotency_key.is_some() || matches!(outcome, Outcome::Refused(_));
            promised!(may_repeat && Instant::now() < deadline, "`{}` fails: {outcome:?}", self.method);
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Repeats a query until it succeeds, and returns its whole reply.
    pub(crate) async fn json(&self) -> Value {
        let client = http_client();
        until(BURST_PATIENCE, format!("a reply to `{}`", self.method), async || {
            let request = client.post(format!("{}/{}", self.url, self.method)).body(self.body.clone());
            let response = request.send().await.ok()?.error_for_status().ok()?;
            response.json().await.ok()
        })
        .await
    }

    pub(super) async fn connect(&self) -> io::Result<TcpStream> {
        TcpStream::connect(self.url.trim_start_matches("http://")).await
    }

    /// Sends the call once, on what [`Self::connect`] has returned.
    pub(super) async fn send(&self, socket: io::Result<TcpStream>) -> Outcome {
        // The call itself has a deadline of `BURST_PATIENCE`, which the node must report before this one passes.
        let exchange = within(2 * BURST_PATIENCE, self.method, async { self.exchange(socket?).await });
        exchange.await.unwrap_or_else(|error| Outcome::Unknown(error.to_string()))
    }

    async fn exchange(&self, mut socket: TcpStream) -> io::Result<Outcome> {
        let request = self.request();
        socket.write_all(request.as_bytes()).await?;
        if self.reads_late {
            tokio::time::sleep(LATE_READ_DELAY).await;
        }
        let mut kept = String::new();
        (&mut socket).take(KEPT_BYTES).read_to_string(&mut kept).await?;
        let discarded_bytes = tokio::io::copy(&mut socket, &mut tokio::io::sink()).await?;
        Outcome::of_response(&kept, discarded_bytes)
    }

    /// The text of the HTTP request. With `connection: close`, the response ends where the stream does.
    fn request(&self) -> String {
        let key_header = match &self.idempotency_key {
            Some(key) => format!("idempotency-key: {key}\r\n"),
            None => String::new(),
        };
        format!(
            "POST /{method} HTTP/1.1\r\n\
             host: 127.0.0.1\r\n\
             connection: close\r\n\
             connect-timeout-ms: {timeout_ms}\r\n\
             {key_header}\
             content-length: {length}\r\n\
             \r\n\
             {body}",
            method = self.method,
            timeout_ms = BURST_PATIENCE.as_millis(),
            length = self.body.len(),
            body = self.body,
        )
    }
}
