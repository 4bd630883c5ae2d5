//! What a client does with a call: retries and hedging, then the layers, then the transport, all within the deadline.
//!
//! Only `read_only` and `idempotent` methods are retried, and only within the retry budget. The error of a call covers
//! all its attempts.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use traitwire_schema::MethodDescriptor;

use crate::backoff::Backoff;
use crate::call::{Call, CallContext};
use crate::error::{Executed, RpcResult, Subject};
use crate::layer::{Endpoint, Layer, Next, Runs};
use crate::retry::{Retry, RetryBudget, max_attempts};
use crate::transport::{Transport, with_timer};

/// The stages that every call of a client passes through.
pub(super) struct Pipeline {
    retry: Retry,
    budget: RetryBudget,
    layers: Vec<Arc<dyn Layer>>,
    transport: Arc<dyn Transport>,
}

/// The reply to a call that has begun. This is not an `async fn`, whose future would keep room for the whole call.
pub(super) struct SentCall<'a> {
    reply: BoxFuture<'a, RpcResult<Bytes>>,
    method: Option<&'static MethodDescriptor>,
    subject: Subject,
}

impl SentCall<'_> {
    /// Says which call its error is about, for the handler or the layer that has made it.
    pub(super) fn about(self, subject: Subject) -> Self {
        Self { subject, ..self }
    }
}

impl Future for SentCall<'_> {
    type Output = RpcResult<Bytes>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<RpcResult<Bytes>> {
        self.reply.as_mut().poll(context).map_err(|error| {
            if self.subject == Subject::OtherCall {
                CallContext::note_received(&error);
            }
            error.for_method(self.method).about(self.subject)
        })
    }
}

/// What the layers surround for one attempt.
struct TransportEndpoint<'a> {
    transport: &'a dyn Transport,
    runs: Runs,
}

#[async_trait]
impl Endpoint for TransportEndpoint<'_> {
    async fn finish(&self, call: Call) -> RpcResult<Bytes> {
        let run = self.runs.begin(&call);
        // A transport speaks for the call that it carries, even if it has sent that through clients of its own.
        run.end(self.transport.send(call).await.map_err(|error| error.about(Subject::ThisCall)))
    }
}

impl Pipeline {
    pub(super) fn new(retry: Retry, layers: Vec<Arc<dyn Layer>>, transport: Arc<dyn Transport>) -> Self {
        Self { retry, budget: RetryBudget::default(), layers, transport }
    }

    /// The pipeline for calls with these headers, if they have connections of their own.
    pub(super) fn for_headers(&self, headers: &Arc<HeaderMap>) -> Option<Self> {
        let transport = self.transport.for_headers(headers)?;
        Some(Self::new(self.retry.clone(), self.layers.clone(), transport))
    }

    /// Sends a call, and retries or hedges it if its method allows that. `retry` takes precedence over what the client
    /// and the method say.
    pub(super) fn run(&self, call: Call, retry: Option<&Retry>) -> SentCall<'_> {
        // Without a descriptor, nothing says that a second attempt is safe.
        let Some(method) = call.descriptor else { return self.send(call) };
        // The items of a stream are gone once they were sent.
        if call.sends_stream() {
            return self.send(call);
        }
        let retries = retry.map(|retry| retry.max_retries).or(method.retries).unwrap_or(self.retry.max_retries);
        let max_attempts = max_attempts(method, retries);
        if max_attempts == 1 && method.hedge_ms.is_none() {
            return self.send(call);
        }
        let backoff = retry.unwrap_or(&self.retry).backoff;
        let reply = Box::pin(self.send_repeatedly(call, method, max_attempts, backoff));
        SentCall { reply, method: Some(method), subject: Subject::ThisCall }
    }

    /// Sends a call until it succeeds or fails with an error other than `unavailable`. It gives up with the last error
    /// after `max_attempts`, when the retry budget is used up, or when the deadline would pass during the backoff.
    async fn send_repeatedly(
        &self,
        call: Call,
        method: &'static MethodDescriptor,
        max_attempts: u32,
        backoff: Backoff,
    ) -> RpcResult<Bytes> {
        let mut attempts = 0;
        let mut maybe_executed = false;
        loop {
            // Hedging sends a second copy if the first is slow. Both may run, so only reads are hedged.
            let result = match method.hedge_ms {
                Some(hedge_ms) if method.is_read_only() => Box::pin(self.send_hedged(&call, hedge_ms)).await,
                _ => self.send(call.clone()).await,
            };
            let error = match result {
                Ok(reply) => {
                    self.budget.on_success();
                    return Ok(reply);
                }
                Err(error) => error,
            };
            // The error speaks for all attempts: no later one can undo what an earlier one may have done.
            maybe_executed |= error.executed() == Executed::Unknown;
            let error = if maybe_executed { error.maybe_executed() } else { error };
            attempts += 1;
            if attempts >= max_attempts || !Retry::is_retryable(&error) {
                return Err(error);
            }
            let is_within_budget = self.budget.try_spend();
            if !is_within_budget {
                return Err(error);
            }
            let delay = backoff.delay(attempts - 1);
            if call.time_left().is_some_and(|left| left <= delay) {
                return Err(error);
            }
            tracing::debug!(method = method.name, attempts, code = error.code().as_str(), "a call is retried");
            tokio::time::sleep(delay).await;
        }
    }

    /// Sends a call, and a second copy if the first has not ended after `hedge_ms` and the retry budget allows it. The
    /// first successful reply wins; if both copies fail, the later error is returned.
    ///
    /// This hides a server or a connection that is slow by chance, and costs a little more load.
    async fn send_hedged(&self, call: &Call, hedge_ms: u64) -> RpcResult<Bytes> {
        let first = self.send(call.clone());
        tokio::pin!(first);
        if let Ok(result) = tokio::time::timeout(Duration::from_millis(hedge_ms), &mut first).await {
            return result;
        }
        if !self.budget.try_spend() {
            return first.await;
        }
        let second = self.send(call.clone());
        tokio::pin!(second);
        tokio::select! {
            result = &mut first => if result.is_ok() { result } else { second.await },
            result = &mut second => if result.is_ok() { result } else { first.await },
        }
    }

    /// Sends a call once, through the layers, and stops waiting at its deadline.
    pub(super) fn send(&self, call: Call) -> SentCall<'_> {
        let deadline = call.deadline;
        let method = call.descriptor;
        let Self { layers, transport, .. } = self;
        let sent = if layers.is_empty() { transport.send(call) } else { Box::pin(self.send_through_layers(call)) };
        // A transport that enforces deadlines saves the timer here, but only without layers: those may wait for
        // anything.
        let keeps_deadline = layers.is_empty() && transport.keeps_deadlines();
        let reply = if keeps_deadline { sent } else { with_timer(deadline, sent) };
        SentCall { reply, method, subject: Subject::ThisCall }
    }

    async fn send_through_layers(&self, call: Call) -> RpcResult<Bytes> {
        let endpoint = TransportEndpoint { transport: &*self.transport, runs: Runs::default() };
        Next::new(&self.layers, &endpoint).run(call).await
    }
}
