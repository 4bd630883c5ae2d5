//! Yielding to other tasks without a system call.

use std::future::poll_fn;
use std::task::Poll;

/// Yields to tasks that are ready. Unlike tokio's `yield_now`, it does not look for new events, which costs a system
/// call.
pub async fn after_others() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if has_yielded {
            return Poll::Ready(());
        }
        has_yielded = true;
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
