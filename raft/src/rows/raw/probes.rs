//! Finds gaps while rows are removed, so that the first read behind them need not.
//!
//! A probe is a scan from a removed key to the next row, which records what it passes as a gap. It may read the disk,
//! so only two kinds of removals ask for one:
//!
//! - The key is a sample. A range of many tombstones, or of large rows, almost certainly has one, and so gets a gap.
//! - A gap ends at the row. So that gap keeps reaching from one row to the next, in whatever order rows are removed.

use super::RawTable;
use crate::rows::gaps::{Gaps, is_sample};
use crate::rows::key_range::{Bytes, Direction, KeyRange};
use crate::rows::meter;

/// Probes wait for this many removals. In a queue, each removed row is at the end of a gap, and one probe then serves
/// them all.
const REMOVALS_PER_BATCH: u32 = 32;

/// They wait for fewer if those hide this much, because a read may have to pass it meanwhile.
const HIDDEN_BYTES_PER_BATCH: u64 = 1 << 20;

/// A batch drops its remaining probes once it has read this much.
const BATCH_SCANNED_BYTES_MAX: u64 = 16 << 20;

/// The probes that the latest removals have asked for. Losing them, as a restart does, only leaves gaps shorter.
#[derive(Default)]
pub(super) struct Probes {
    waiting: Vec<Probe>,
    /// The number of removals since the last batch.
    removals: u32,
    /// The size of the rows that their tombstones hide.
    hidden_bytes: u64,
}

struct Probe {
    key: Bytes,
    direction: Direction,
}

impl Probes {
    /// Notes the removal of a row. `hidden_bytes` is its size, or `None` if it leaves no tombstone.
    pub(super) fn note_removal(&mut self, key: &Bytes, hidden_bytes: Option<u64>, gaps: &Gaps) {
        self.removals += 1;
        self.hidden_bytes += hidden_bytes.unwrap_or(0);
        let begins_gap = hidden_bytes.is_some_and(|bytes| is_sample(key, bytes));
        for direction in [Direction::Forward, Direction::Reverse] {
            if begins_gap || gaps.is_stopped_by(key, direction) {
                self.waiting.push(Probe { key: key.clone(), direction });
            }
        }
    }

    /// Takes the waiting probes if their batch is due.
    fn take_due(&mut self) -> Vec<Probe> {
        if self.removals < REMOVALS_PER_BATCH && self.hidden_bytes < HIDDEN_BYTES_PER_BATCH {
            return Vec::new();
        }
        std::mem::take(self).waiting
    }
}

impl Probe {
    /// The removed key, and all keys beyond it.
    fn range(&self) -> KeyRange {
        match self.direction {
            Direction::Forward => KeyRange { start: self.key.clone(), ..KeyRange::all() },
            Direction::Reverse => KeyRange { end: KeyRange::successor(&self.key), ..KeyRange::all() },
        }
    }
}

impl RawTable {
    /// Runs the waiting probes if their batch is due. Unwinds if the base cannot be read.
    pub(super) fn run_due_probes(&self) {
        let probes = self.0.lock().probes.take_due();
        let mut done: Vec<(Direction, KeyRange)> = Vec::new();
        let scanned_before = meter::scanned_bytes();
        for probe in probes {
            if meter::scanned_bytes() - scanned_before >= BATCH_SCANNED_BYTES_MAX {
                return;
            }
            // An earlier probe that has passed this key has ended where this one would.
            let is_done =
                done.iter().any(|(direction, passed)| *direction == probe.direction && passed.contains(&probe.key));
            if !is_done {
                let passed = self.scan(probe.range()).probe(probe.direction);
                done.push((probe.direction, passed));
            }
        }
    }
}
