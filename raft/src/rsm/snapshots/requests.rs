//! The one channel by which any part of a node asks for a snapshot.

use std::sync::{Arc, MutexGuard};

use tokio::sync::Notify;
use traitwire::sync::Mutex;

use super::reason::{Requests, SnapshotReason};
use crate::services::raft::Index;

/// Clones share the requests. It holds one index for each reason, so it never fills up.
#[derive(Clone, Default)]
pub(in crate::rsm) struct SnapshotRequests(Arc<Shared>);

#[derive(Default)]
struct Shared {
    requests: Mutex<Requests>,
    changed: Notify,
}

impl SnapshotRequests {
    /// Asks for a snapshot that contains the entry at this index.
    pub(in crate::rsm) fn request(&self, reason: SnapshotReason, index: Index) {
        self.0.requests.lock().add(reason, index);
        self.reconsider();
    }

    /// Has the node consult the policy again, because something that held a snapshot back may have changed.
    pub(in crate::rsm) fn reconsider(&self) {
        self.0.changed.notify_one();
    }

    /// Waits for the next request, or call of [`SnapshotRequests::reconsider`]. Only the applier calls this.
    pub(in crate::rsm) async fn changed(&self) {
        self.0.changed.notified().await;
    }

    pub(in crate::rsm) fn lock(&self) -> MutexGuard<'_, Requests> {
        self.0.requests.lock()
    }
}
