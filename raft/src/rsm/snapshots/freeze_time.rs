//! How long a freeze of the state blocks the node. A leader that would be deposed meanwhile hands over first.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use traitwire::sync::Mutex;

use super::policy::freeze_outlasts_leadership;
use crate::RaftHandle;

/// After it has found no successor, a leader freezes its state without one for this long. Otherwise a leader whose
/// followers are all behind would never take a snapshot.
const SEARCH_PAUSE: Duration = Duration::from_secs(10);

/// Clones share what is known.
#[derive(Clone, Default)]
pub(in crate::rsm) struct FreezeTime(Arc<Mutex<History>>);

#[derive(Default)]
struct History {
    last_freeze: Duration,
    failed_search_at: Option<Instant>,
}

impl FreezeTime {
    pub(in crate::rsm) fn note_freeze(&self, took: Duration) {
        self.0.lock().last_freeze = took;
    }

    /// Notes that no voter was ready to take over.
    pub(in crate::rsm) fn note_failed_search(&self) {
        self.0.lock().failed_search_at = Some(Instant::now());
    }

    /// Whether this node leads, and should hand over before it freezes its state.
    pub(in crate::rsm) fn needs_successor(&self, raft: &RaftHandle) -> bool {
        let History { last_freeze, failed_search_at } = *self.0.lock();
        let may_search = failed_search_at.is_none_or(|at| at.elapsed() >= SEARCH_PAUSE);
        freeze_outlasts_leadership(last_freeze, raft.election_timeout()) && raft.is_leader() && may_search
    }
}
