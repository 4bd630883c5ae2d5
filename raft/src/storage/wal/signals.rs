//! What a node shares with the thread that writes its log, apart from the stream of operations.

use std::sync::atomic::AtomicBool;

use traitwire::sync::Mutex;

use super::segments::{SegmentIndex, file_name};
use crate::services::raft::Index;

#[derive(Default)]
pub(crate) struct Signals {
    /// The active segment may be damaged, so the next frame should begin another one. The log clears this when it has.
    pub(crate) ends_segment: AtomicBool,
    /// Space is short, so the log should keep no segments for recycling.
    pub(crate) is_short: AtomicBool,
    /// The folder may have a reserve, which the log takes if the disk is full.
    pub(super) keeps_reserve: bool,
    pub(super) segments: Mutex<SegmentIndex>,
}

impl Signals {
    pub(crate) fn with_reserve() -> Self {
        Self { keeps_reserve: true, ..Self::default() }
    }

    /// The files of the log with the entries from an index on.
    pub(crate) fn needed_segments(&self, first: Index) -> impl Iterator<Item = String> + use<> {
        self.segments.lock().candidates(first).map(file_name)
    }
}
