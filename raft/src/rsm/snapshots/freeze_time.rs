//! How long freezing the state blocks the node. A leader would lose its leadership meanwhile, so it hands over first.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use traitwire::sync::Mutex;

use crate::RaftHandle;

/// After it has found no successor, a leader freezes its state without one for this long.
const SEARCH_PAUSE: Duration = Duration::from_secs(10);

/// Clones share what is known.
#[derive(Clone, Default)]
pub(in crate::rsm) struct Freezes(Arc<Mutex<Known>>);

#[derive(Default)]
struct Known {
    took: Duration,
    searched_at: Option<Instant>,
}

impl Freezes {
    pub(in crate::rsm) fn note(&self, took: Duration) {
        self.0.lock().took = took;
    }

    pub(in crate::rsm) fn note_failed_search(&self) {
        self.0.lock().searched_at = Some(Instant::now());
    }

    /// The state may have doubled since the last time.
    pub(in crate::rsm) fn needs_successor(&self, raft: &RaftHandle) -> bool {
        let Known { took, searched_at } = *self.0.lock();
        2 * took >= raft.election_timeout()
            && raft.is_leader()
            && searched_at.is_none_or(|at| at.elapsed() >= SEARCH_PAUSE)
    }
}
