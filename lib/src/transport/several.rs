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

/// How long a server is left out. The time doubles with each failure in a row.
const AVOIDED: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// Sends each call to one of several servers.
pub(crate) struct Several {
    servers: Vec<Server>,
    turn: AtomicUsize,
}

struct Server {
    transport: Arc<dyn Transport>,
    /// The number of failures in a row, and until when the server is left out.
    trouble: Mutex<Option<(u32, Instant)>>,
}

impl Server {
    /// Whether a call may go there. After the time of a failure, a single call finds out whether it is back.
    fn takes_call(&self) -> bool {
        let Some((failures, until)) = &mut *self.trouble.lock() else { return true };
        let now = Instant::now();
        let is_due = *until <= now;
        if is_due {
            (*failures, *until) = (failures.saturating_add(1), now + AVOIDED.delay(*failures));
        }
        is_due
    }

    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        let result = with_timer(call.deadline, self.transport.send(call)).await;
        let mut trouble = self.trouble.lock();
        match &result {
            Err(error) if matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded) => {
                trouble.get_or_insert_with(|| (1, Instant::now() + AVOIDED.delay(0)));
            }
            Ok(_) | Err(_) => *trouble = None,
        }
        result
    }
}

impl Several {
    pub(crate) fn new(transports: impl Iterator<Item = Arc<dyn Transport>>) -> Self {
        let servers = transports.map(|transport| Server { transport, trouble: Mutex::default() }).collect();
        // Clients that start together begin with different servers.
        Self { servers, turn: AtomicUsize::new(fastrand::u16(..).into()) }
    }
}

#[async_trait]
impl Transport for Several {
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        let first = self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(self.servers.len()).unwrap_or(0);
        let mut untried: Vec<_> = self.servers[first..].iter().chain(&self.servers[..first]).collect();
        let mut result = Err(RpcError::invalid_argument("a client needs at least one URL"));
        while !untried.is_empty() {
            // One that is left out is better than none.
            let server = untried.remove(untried.iter().position(|server| server.takes_call()).unwrap_or(0));
            result = server.send(call.clone()).await;
            if !result.as_ref().is_err_and(|it| it.code() == Code::Unavailable && it.executed() == Executed::No) {
                break;
            }
        }
        result
    }

    fn keeps_deadlines(&self) -> bool {
        true
    }
}
