//! Yielding to other tasks without a system call.

use std::future::poll_fn;
use std::task::Poll;

/// Yields to tasks that are ready. Unlike tokio's `yield_now`, it does not look for new events, which costs a system
/// call.
pub async fn after_others() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
