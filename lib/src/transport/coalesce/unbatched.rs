//! Calls to a server that takes no batches. Each needs a connection, so only some are under way and the others wait.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use super::batch::QueuedCall;
use super::limits::CoalesceLimits;
use super::pending::PendingReplies;
use super::{Batcher, queue_is_full};
use crate::call::{Call, CallContext};
use crate::error::{RpcError, RpcResult};
use crate::transport::interface::with_timer;

/// The room for such calls.
pub(super) struct Unbatched {
    /// One permit for each request that is under way.
    requests: Arc<Semaphore>,
    /// One permit for each call that waits for its turn.
    queue: Semaphore,
    max_queued_calls: usize,
}

impl Unbatched {
    pub(super) fn new(limits: &CoalesceLimits) -> Self {
        Self {
            requests: Arc::new(Semaphore::new(limits.max_unbatched_calls.clamp(1, Semaphore::MAX_PERMITS))),
            queue: Semaphore::new(limits.max_queued_calls.min(Semaphore::MAX_PERMITS)),
            max_queued_calls: limits.max_queued_calls,
        }
    }

    /// Waits until another request may be under way. Fails if the queue is full, or at the deadline.
    async fn turn(&self, deadline: Option<Instant>) -> RpcResult<OwnedSemaphorePermit> {
        if let Ok(permit) = self.requests.clone().try_acquire_owned() {
            return Ok(permit);
        }
        let _place = self.queue.try_acquire().map_err(|_| queue_is_full(self.max_queued_calls))?;
        let shared = self.requests.clone();
        let first_free = async {
            let Some(own) = CallContext::own_turn() else { return shared.acquire_owned().await };
            tokio::select! {
                permit = own.acquire_owned() => permit,
                permit = shared.acquire_owned() => permit,
            }
        };
        let permit = match deadline {
            Some(deadline) => timeout_at(deadline, first_free).await.map_err(|_| no_turn_in_time())?,
            None => first_free.await,
        };
        Ok(permit.expect("the semaphore is never closed"))
    }
}

fn no_turn_in_time() -> RpcError {
    let message = "the call was not sent in time, because too many others are under way: make fewer calls at once, or \
                   raise `CoalesceLimits::max_unbatched_calls`";
    RpcError::deadline_exceeded(message).not_executed()
}

impl Batcher {
    /// Sends a call in a request of its own when it is its turn, and returns its reply or an error at its deadline.
    pub(super) async fn send_unbatched(self: &Arc<Self>, call: Call) -> RpcResult<Bytes> {
        let _permit = self.unbatched.turn(call.deadline).await?;
        with_timer(call.deadline, Box::pin(self.send_alone(call, None))).await
    }

    /// Sends each call of a batch that has not run in a request of its own.
    pub(super) fn split_batch(self: &Arc<Self>, pending: PendingReplies, batch: Vec<QueuedCall>) {
        pending.hand_over();
        for queued in batch {
            let mut pending = PendingReplies::new(self, std::slice::from_ref(&queued));
            // The caller has given up, or has got an error at its deadline. Dropping `pending` closes the call.
            if !self.state().table.is_waiting(queued.id) {
                continue;
            }
            let batcher = Arc::clone(self);
            tokio::spawn(async move {
                if let Some(result) = pending.while_wanted(batcher.send_unbatched(queued.call)).await {
                    pending.finish(&result);
                }
            });
        }
    }
}
