//! Calls that share a task hold each other up if their handlers keep the thread busy. Once one has done that, the next
//! calls get tasks of their own, which a runtime with several threads runs side by side.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;
use tracing::Instrument;

use super::{ServerCall, shutting_down};
use crate::error::RpcResult;
use crate::handler::RunningHandler;

/// A handler that runs this long without waiting is busy.
const BUSY_TIME: Duration = Duration::from_millis(5);
/// A call with a reply of this size does not count as busy. Such calls stay in turn, so that their batch can stop as
/// soon as its replies reach their limit.
const SIZABLE_REPLY_BYTES: usize = 32 << 10;
/// How many calls after a busy one get tasks of their own.
const CALLS_APART: u32 = 256;

/// How many more calls of a server get tasks of their own.
#[derive(Default)]
pub(in crate::server) struct BusyCalls(AtomicU32);

impl BusyCalls {
    /// This, unless the runtime has a single thread, on which tasks would not help.
    pub(in crate::server) fn if_useful(self: &Arc<Self>) -> Option<Arc<Self>> {
        (Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread).then(|| Arc::clone(self))
    }

    /// Polls a call. If that keeps the thread busy for long, the next `CALLS_APART` calls get tasks of their own.
    ///
    /// A call that ends with a sizable reply is exempt. Such calls should run one after the other, so that their batch
    /// can stop as soon as its replies reach their limit.
    pub(in crate::server) fn poll(&self, call: &mut ServerCall, context: &mut Context<'_>) -> Poll<RpcResult<Bytes>> {
        let began = Instant::now();
        let polled = call.poll_unpin(context);
        let is_sizable = matches!(&polled, Poll::Ready(Ok(reply)) if reply.len() >= SIZABLE_REPLY_BYTES);
        if !is_sizable && began.elapsed() >= BUSY_TIME {
            self.0.store(CALLS_APART, Ordering::Relaxed);
        }
        polled
    }

    /// Takes one of the tasks that a busy call has granted to those after it. Returns `false` if none is left.
    pub(in crate::server) fn claim_own_task(&self) -> bool {
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
    }

    /// Moves a call to a task of its own.
    pub(in crate::server) fn spawn(self: &Arc<Self>, mut call: ServerCall) -> ServerCall {
        let busy = Arc::clone(self);
        let running = std::future::poll_fn(move |context| busy.poll(&mut call, context));
        let mut task = Task(tokio::spawn(running.in_current_span()));
        let ended = async move { task.end().await };
        RunningHandler::plain(ended).into()
    }
}

/// The task of a call. Dropping it drops the call, whose handler then ends or continues as on any task.
struct Task(JoinHandle<RpcResult<Bytes>>);

impl Task {
    /// Waits for the result. A task that ends without one may have run its call.
    async fn end(&mut self) -> RpcResult<Bytes> {
        (&mut self.0).await.unwrap_or_else(|_| Err(shutting_down().maybe_executed()))
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}
