//! Tells a disk that keeps failing from one that has failed once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// An error lasts if the next attempt, after a pause, fails too.
const LASTING_FAILURES_MIN: u32 = 2;

/// How often snapshots, flushes and spills have failed in a row because of the disk. Clones share the counts.
#[derive(Clone, Default)]
pub(in crate::rsm) struct WriteFailures(Arc<Counts>);

#[derive(Default)]
struct Counts {
    /// A snapshot and its flush are one: only the success of both shows that the disk is well.
    of_snapshots: AtomicU32,
    spills_keep_failing: AtomicBool,
}

impl WriteFailures {
    pub(in crate::rsm) fn note_failed_snapshot(&self) {
        self.0.of_snapshots.fetch_add(1, Ordering::Relaxed);
    }

    pub(in crate::rsm) fn note_saved_snapshot(&self) {
        self.0.of_snapshots.store(0, Ordering::Relaxed);
    }

    /// Notes how often the present spill has failed, or 0 once it has succeeded.
    pub(in crate::rsm) fn note_failed_spills(&self, count: u32) {
        self.0.spills_keep_failing.store(count >= LASTING_FAILURES_MIN, Ordering::Relaxed);
    }

    pub(in crate::rsm) fn are_lasting(&self) -> bool {
        let snapshots_keep_failing = self.0.of_snapshots.load(Ordering::Relaxed) >= LASTING_FAILURES_MIN;
        snapshots_keep_failing || self.0.spills_keep_failing.load(Ordering::Relaxed)
    }
}
