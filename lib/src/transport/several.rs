//! Calls to several servers with the same services. They take turns, and one that has failed is left out for a while.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::time::Instant;

use super::interface::{Transport, with_timer};
use crate::backoff::Backoff;
use crate::call::Call;
use crate::error::{Code, Executed, RpcError, RpcResult};
use crate::sync::Mutex;

/// How long a server is left out: a random time, whose bound doubles with each failure in a row.
const AVOIDED: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Sends each call to one of several servers.
pub(crate) struct RoundRobinTransport {
    servers: Vec<Server>,
    turn: AtomicUsize,
}

struct Server {
    transport: Arc<dyn Transport>,
    /// `None` while the server answers.
    outage: Mutex<Option<Outage>>,
}

struct Outage {
    /// The number of failures in a row.
    failures: u32,
    avoided_until: Instant,
}

impl Server {
    /// Whether a call may go to this server. Once it has been left out long enough, a single call finds out whether it
    /// is back.
    fn admit_call(&self) -> bool {
        let Some(outage) = &mut *self.outage.lock() else { return true };
        let now = Instant::now();
        if now < outage.avoided_until {
            return false;
        }
        // This call counts as a failure in advance, so that other calls stay away until it has an answer.
        outage.avoided_until = now + AVOIDED.delay(outage.failures);
        outage.failures = outage.failures.saturating_add(1);
        true
    }

    /// Sends a call, and notes whether the server has answered.
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        let result = with_timer(call.deadline, self.transport.send(call)).await;
        let mut outage = self.outage.lock();
        match &result {
            Err(error) if matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded) => {
                // `admit_call` counts the later failures.
                if outage.is_none() {
                    *outage = Some(Outage { failures: 1, avoided_until: Instant::now() + AVOIDED.delay(0) });
                }
            }
            Ok(_) | Err(_) => *outage = None,
        }
        result
    }
}

impl RoundRobinTransport {
    pub(crate) fn new(transports: impl Iterator<Item = Arc<dyn Transport>>) -> Self {
        let servers = transports.map(|transport| Server { transport, outage: Mutex::default() }).collect();
        // Clients that start together begin with different servers.
        Self { servers, turn: AtomicUsize::new(fastrand::u16(..).into()) }
    }
}

/// Whether a failed call may go to the next server. One that may have been executed must not, or it could run twice.
fn may_try_elsewhere(error: &RpcError) -> bool {
    error.code() == Code::Unavailable && error.executed() == Executed::No
}

#[async_trait]
impl Transport for RoundRobinTransport {
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        // Each call begins with the next server, and moves on only after a failure that is safe to repeat. The list of
        // servers may be empty, hence `checked_rem`.
        let first = self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(self.servers.len()).unwrap_or(0);
        let mut untried: Vec<_> = self.servers[first..].iter().chain(&self.servers[..first]).collect();
        let mut result = Err(RpcError::invalid_argument("a client needs at least one URL"));
        while !untried.is_empty() {
            // If all are left out, the first is tried anyway.
            let index = untried.iter().position(|server| server.admit_call()).unwrap_or(0);
            let server = untried.remove(index);
            result = server.send(call.clone()).await;
            if !result.as_ref().is_err_and(may_try_elsewhere) {
                break;
            }
        }
        result
    }

    fn keeps_deadlines(&self) -> bool {
        true
    }
}
