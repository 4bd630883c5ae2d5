//! What a handler adds to the response to its call, and when the headers of that response leave.

// Only gRPC sends headers ahead of a reply.
#![cfg_attr(not(feature = "grpc"), allow(dead_code))]

use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::sync::Mutex;

/// The headers that a handler adds to the response to its call.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplyHeaders(Arc<Mutex<Added>>);

#[derive(Debug, Default)]
struct Added {
    headers: HeaderMap,
    trailers: HeaderMap,
    early: Early,
    /// Whether the caller may retry. The headers then do not leave early, because gRPC clients do not retry a call
    /// whose headers have arrived.
    allows_retries: bool,
}

/// Whether the headers leave ahead of the reply.
#[derive(Debug, Default)]
enum Early {
    /// They cannot, or they have left.
    #[default]
    Settled,
    /// The handler may ask for it. This task would send them.
    Offered(Option<Waker>),
    /// These tasks of the handler wait for it.
    Requested(Vec<Waker>),
}

impl ReplyHeaders {
    pub(super) fn add(&self, name: HeaderName, value: HeaderValue) {
        self.0.lock().headers.append(name, value);
    }

    pub(super) fn add_trailer(&self, name: HeaderName, value: HeaderValue) {
        self.0.lock().trailers.append(name, value);
    }

    /// Takes the headers that have been added so far.
    pub(crate) fn take(&self) -> HeaderMap {
        std::mem::take(&mut self.0.lock().headers)
    }

    /// Takes the trailers that have been added so far.
    pub(crate) fn take_trailers(&self) -> HeaderMap {
        std::mem::take(&mut self.0.lock().trailers)
    }

    pub(crate) fn is_empty(&self) -> bool {
        let added = self.0.lock();
        added.headers.is_empty() && added.trailers.is_empty()
    }

    pub(crate) fn has_headers(&self) -> bool {
        !self.0.lock().headers.is_empty()
    }

    pub(crate) fn allow_retries(&self) {
        self.0.lock().allows_retries = true;
    }

    pub(crate) fn allows_retries(&self) -> bool {
        self.0.lock().allows_retries
    }

    /// Lets the handler ask for the headers to be sent ahead of its reply.
    pub(crate) fn offer_early(&self) -> EarlyHeaders {
        self.0.lock().early = Early::Offered(None);
        EarlyHeaders(self.clone())
    }

    /// Asks for the headers to be sent ahead of the reply, and is pending until the `EarlyHeaders` are dropped. It is
    /// ready at once if they cannot leave early, have left, or must stay because the caller may retry.
    pub(crate) fn poll_sent(&self, task: &Context<'_>) -> Poll<()> {
        let Added { early, allows_retries, .. } = &mut *self.0.lock();
        match early {
            Early::Offered(sender) if !*allows_retries => {
                // This wakes the task that writes the response, so that it sends the headers.
                if let Some(sender) = sender.take() {
                    sender.wake();
                }
                *early = Early::Requested(vec![task.waker().clone()]);
            }
            Early::Settled | Early::Offered(_) => return Poll::Ready(()),
            Early::Requested(waiting) if waiting.iter().any(|waker| waker.will_wake(task.waker())) => {}
            Early::Requested(waiting) => waiting.push(task.waker().clone()),
        }
        Poll::Pending
    }
}

/// The offer to send headers ahead of the reply. A handler that has asked for it goes on when any clone is dropped, so
/// it cannot wait longer than its response exists.
#[derive(Clone, Debug)]
pub(crate) struct EarlyHeaders(ReplyHeaders);

impl EarlyHeaders {
    /// Waits until the handler asks.
    pub(crate) fn poll_requested(&self, task: &Context<'_>) -> Poll<()> {
        let Early::Offered(sender) = &mut self.0.0.lock().early else { return Poll::Ready(()) };
        *sender = Some(task.waker().clone());
        Poll::Pending
    }
}

impl Drop for EarlyHeaders {
    /// Ends the offer, which becomes `Early::Settled`, and wakes the handler's tasks that wait for the headers to
    /// leave.
    fn drop(&mut self) {
        let early = std::mem::take(&mut self.0.0.lock().early);
        if let Early::Requested(waiting) = early {
            for waker in waiting {
                waker.wake();
            }
        }
    }
}
