//! A number that tasks can wait for, such as the index up to which the log is applied.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;

/// Tasks that wait for the same value wake up in the order in which they came.
#[derive(Default)]
pub(in crate::rsm) struct Watermark {
    value: AtomicU64,
    is_closed: AtomicBool,
    changed: Notify,
}

impl Watermark {
    pub(in crate::rsm) fn get(&self) -> u64 {
        self.value.load(Ordering::Acquire)
    }

    pub(in crate::rsm) fn set(&self, value: u64) {
        self.value.store(value, Ordering::Release);
        self.changed.notify_waiters();
    }

    /// Notes that the value will not rise any more.
    pub(in crate::rsm) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.changed.notify_waiters();
    }

    /// Waits until the value is at least this one. Returns false if that will never happen.
    pub(in crate::rsm) async fn reach(&self, value: u64) -> bool {
        loop {
            // This comes before the checks, or a change between them and the wait would wake nobody.
            let changed = self.changed.notified();
            if self.get() >= value {
                return true;
            }
            if self.is_closed.load(Ordering::Acquire) {
                return false;
            }
            changed.await;
        }
    }
}
