//! Lets other tasks run while many streams make items at once.
//!
//! One change can wake thousands of streams, and a runtime runs all of them before a task that becomes ready later. If
//! each took a millisecond, a node would miss its heartbeats for seconds. So once the streams together have worked for
//! a turn, all of them pause until the tasks that were ready meanwhile have run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;

/// How long the streams of a server may work before they pause: a fortieth of a node's default election timeout.
const TURN_US: u64 = 5_000;

/// Shorter work is not added up, which spares small items a write to memory that all threads share.
const COUNTED_MIN: Duration = Duration::from_micros(20);

/// How many microseconds the streams of a server have worked since their last pause.
#[derive(Default)]
pub(in crate::server) struct StreamPace(AtomicU64);

/// Ends the pause when it is dropped, also if its runtime shuts down first.
struct Pause(Arc<StreamPace>);

impl StreamPace {
    /// Waits until a stream may work, and returns when it begins.
    pub(in crate::server) fn poll_turn(&self, context: &Context<'_>) -> Poll<Instant> {
        if self.0.load(Ordering::Relaxed) < TURN_US {
            return Poll::Ready(Instant::now());
        }
        // This puts the task behind all that are ready, among them the one that ends the pause.
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Counts the work of a stream, which has taken from `began` until now.
    pub(in crate::server) fn end_turn(self: &Arc<Self>, began: Instant) {
        let worked = began.elapsed();
        if worked < COUNTED_MIN {
            return;
        }
        let worked_us = u64::try_from(worked.as_micros()).unwrap_or(TURN_US).min(TURN_US);
        let before_us = self.0.fetch_add(worked_us, Ordering::Relaxed);
        if before_us < TURN_US && before_us + worked_us >= TURN_US {
            let pause = Pause(Arc::clone(self));
            tokio::spawn(async move {
                // A task that has yielded runs again only after the runtime has looked at its sockets and timers.
                tokio::task::yield_now().await;
                drop(pause);
            });
        }
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        self.0.0.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Waker;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn streams_pause_once_their_work_adds_up_to_a_turn() {
        let pace = Arc::new(StreamPace::default());
        let context = Context::from_waker(Waker::noop());
        for _ in 0..2 {
            for _ in 0..5 {
                assert!(pace.poll_turn(&context).is_ready());
                pace.end_turn(Instant::now() - Duration::from_millis(1));
            }
            assert!(pace.poll_turn(&context).is_pending());
            let other_task = tokio::spawn(async {});
            poll_fn(|context| pace.poll_turn(context)).await;
            assert!(other_task.is_finished());
        }
    }
}
