//! The state of a log, as its stream and its snapshot give it.

use super::super::log_state::LogState;
use super::super::snapshots::newest_in;
use super::super::{Disk, StorageError};
use super::format::SegmentHeader;
use super::read::{End, Frame, Visit};
use super::record;
use super::segments::{SegmentIndex, damaged};
use crate::core::Op;
use crate::services::raft::SnapshotMeta;

/// Rebuilds the state of the log from the stream.
#[derive(Default)]
pub(super) struct Recovery {
    first: Option<u64>,
    pub(super) state: LogState,
    pub(super) segments: SegmentIndex,
    /// The most bytes of entries that stay in memory. An inspection needs none.
    cache_bytes: usize,
}

impl Visit for Recovery {
    fn segment(&mut self, header: &SegmentHeader, _: usize) -> Result<(), String> {
        if self.first.is_none() {
            self.first = Some(header.number);
            self.state = LogState::at(header.head.clone());
        } else if self.state.head != header.head {
            return Err(format!("the header says {:?}, and the stream {:?}", header.head, self.state.head));
        }
        self.segments.begin(header.number, header.head.last_index);
        Ok(())
    }

    fn frame(&mut self, frame: &Frame<'_>) -> Result<(), String> {
        for op in record::decode(frame.body)? {
            self.state.apply(op)?;
        }
        self.state.evict(self.cache_bytes);
        Ok(())
    }
}

impl Recovery {
    pub(super) fn new(cache_bytes: usize) -> Self {
        Self { cache_bytes, ..Self::default() }
    }

    /// Checks that no segments are missing before the first one, unless the snapshot contains their entries.
    pub(super) fn checked(self, disk: &dyn Disk) -> Result<Self, StorageError> {
        // The log must still have the last entry of the snapshot, or nothing shows that the next ones continue it.
        let is_covered = |to| matches!(newest_in(disk), Ok(Some(newest)) if to < newest.meta.last_index);
        match (self.first, self.state.gap()) {
            (Some(first), Some((from, to))) if !is_covered(to) => {
                let what = format!("the segments before this one are missing, with entries {from} to {to}");
                Err(damaged(disk, first, 0, what))
            }
            _ => Ok(self),
        }
    }
}

/// Drops a log that a snapshot has overtaken, and returns the operation that records this in the stream.
pub(super) fn reconcile(
    disk: &dyn Disk,
    state: &mut LogState,
    end: &End,
    newest: Option<&SnapshotMeta>,
) -> Result<Option<Op>, StorageError> {
    let (number, what) = match (&end.tail, newest) {
        (None, Some(_)) => (1, "there is a snapshot, and no log".to_owned()),
        (None, None) => return Ok(None),
        (Some(tail), newest) => match state.reconcile(newest) {
            Ok(reconciled) => return Ok(reconciled),
            Err(index) => (tail.number, format!("the entries up to {index} are compacted, and no snapshot has them")),
        },
    };
    Err(damaged(disk, number, 0, what))
}
