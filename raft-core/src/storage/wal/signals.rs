//! What a node shares with the thread that writes its log, apart from the stream of operations.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use traitwire::sync::Mutex;

use super::segments::{SegmentIndex, file_name};
use crate::services::raft::Index;

/// Lets the node tell the log about damage and short space, and ask it which segments it needs.
#[derive(Default)]
#[allow(missing_debug_implementations, reason = "only `traitwire-raft` uses it")]
pub struct Signals {
    /// Segments before this one may be damaged. The log leaves them, and keeps none as a spare.
    trusted_from: AtomicU64,
    /// Space is short, so the log should keep no segments for recycling.
    pub is_disk_low: AtomicBool,
    pub(super) segments: Mutex<SegmentIndex>,
}

impl Signals {
    /// The files with the entries from an index on.
    pub fn needed_segments(&self, first: Index) -> impl Iterator<Item = String> + use<> {
        self.segments.lock().candidates(first).map(file_name)
    }

    /// Gives up all present segments. The next entry begins a new one.
    pub fn distrust_segments(&self) {
        // `end` is the number that the next segment will have.
        self.trusted_from.store(self.segments.lock().candidates(Index::MAX).end, Ordering::Relaxed);
    }

    /// Whether a start from a snapshot with this index needs none of the distrusted segments.
    pub fn are_replaced_by(&self, snapshot: Index) -> bool {
        self.segments.lock().candidates(snapshot).next().is_some_and(|first| !self.distrusts(first))
    }

    /// Whether a segment was given up by [`Signals::distrust_segments`].
    pub(super) fn distrusts(&self, segment: u64) -> bool {
        segment < self.trusted_from.load(Ordering::Relaxed)
    }
}
