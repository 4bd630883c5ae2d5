//! The index up to which this node has applied the log, and the tasks that wait for more.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::Notify;

use crate::services::raft::Index;

/// The index up to which the log is applied. Tasks that wait for the same index wake up in the order in which they
/// came.
#[derive(Default)]
pub(in crate::rsm) struct Applied {
    index: AtomicU64,
    has_ended: AtomicBool,
    changed: Notify,
}

impl Applied {
    pub(in crate::rsm) fn index(&self) -> Index {
        self.index.load(Ordering::Acquire)
    }

    /// Notes that the log is applied up to an index.
    pub(in crate::rsm) fn advance(&self, index: Index) {
        self.index.store(index, Ordering::Release);
        self.changed.notify_waiters();
    }

    /// Notes that nothing more will be applied.
    pub(in crate::rsm) fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
        self.changed.notify_waiters();
    }

    /// Waits until the log is applied up to an index. False if that will never happen.
    pub(in crate::rsm) async fn reach(&self, index: Index) -> bool {
        loop {
            // Created before the check, so that no change between the two is missed.
            let changed = self.changed.notified();
            if self.index() >= index {
                return true;
            }
            if self.has_ended.load(Ordering::Acquire) {
                return false;
            }
            changed.await;
        }
    }
}
