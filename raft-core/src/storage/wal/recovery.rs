//! The state of a log, as its stream and its snapshot give it.

use super::super::log_state::{LogHead, LogState};
use super::super::snapshots::newest_in;
use super::super::{Disk, Identity, StorageError};
use super::format::SegmentHeader;
use super::read::{End, Frame, Visit, walk};
use super::record;
use super::segments::{SegmentIndex, file_name, number};
use crate::core::Op;

/// How to deal with a directory that lacks the beginning of its data, where truncating the log cannot help.
const ADVICE: &str = "If the cluster has other nodes, start this one while they have a leader: it then fetches their \
    data. Otherwise restore a backup";

/// What a start finds.
pub(super) struct Recovered {
    /// The number of the first segment of the log. The snapshot has replaced all before it.
    pub(super) first: u64,
    pub(super) segments: SegmentIndex,
    pub(super) end: End,
    /// The state at the end of the stream, and the operation that then makes it fit the snapshot.
    pub(super) head: LogHead,
    pub(super) reconciled: Option<Op>,
    /// The state after that operation.
    pub(super) state: LogState,
}

/// Reads the log: the intact segments at the end of the directory, which must continue the snapshot. The header of a
/// segment has the term and the vote, so nothing else is needed of earlier ones. The error is the first damage that
/// the snapshot does not cover.
pub(super) fn recover(
    disk: &dyn Disk,
    owner: Option<&Identity>,
    cache_bytes: usize,
) -> Result<Recovered, StorageError> {
    // Each round that meets damage starts again after the damaged segment.
    let mut from = 0;
    // The damage to report if the segments after it turn out not to continue the snapshot.
    let mut damage = None;
    loop {
        let mut recovery = Recovery { cache_bytes, ..Recovery::default() };
        let error = match walk(disk, owner, from, &mut recovery) {
            // `finish` fails if the segments that were read do not continue the snapshot.
            Ok(end) => return recovery.finish(disk, end).map_err(|error| damage.unwrap_or(error)),
            Err(error) => error,
        };
        // Only a damaged segment can be skipped, and only if there is a snapshot that may replace it.
        let newest_snapshot = newest_in(disk);
        let Some(number) = damaged_segment(&error) else { return Err(error) };
        let Ok(Some(snapshot)) = newest_snapshot else { return Err(error) };
        // If this round began before the snapshot's last entry, the snapshot covers all damage of earlier rounds.
        let covers_earlier_damage =
            recovery.first.is_some_and(|header| header.head.last_index < snapshot.meta.last_index);
        if damage.is_none() || covers_earlier_damage {
            damage = Some(error);
        }
        from = number + 1;
    }
}

/// The number of the segment that an error reports as damaged. `None` for any other error.
pub(super) fn damaged_segment(error: &StorageError) -> Option<u64> {
    let StorageError::Damaged { path, .. } = error else { return None };
    number(path.file_name()?.to_str()?)
}

/// Rebuilds the state of the log from the stream.
#[derive(Default)]
pub(super) struct Recovery {
    /// The header of the first segment that was read.
    pub(super) first: Option<SegmentHeader>,
    state: LogState,
    segments: SegmentIndex,
    /// The most bytes of entries that stay in memory. An inspection needs none.
    cache_bytes: usize,
}

impl Visit for Recovery {
    fn segment(&mut self, header: &SegmentHeader, _: usize) -> Result<(), String> {
        // Each header has the state of the stream at its place. The first one is where reading starts, and later ones
        // must agree with what was read.
        if self.first.is_none() {
            self.first = Some(header.clone());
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
    /// Checks that the newest snapshot has all entries that the stream lacks, and returns the state to start with. If
    /// the snapshot is ahead of the log, that state has no entries. This writes nothing.
    fn finish(self, disk: &dyn Disk, end: End) -> Result<Recovered, StorageError> {
        let Self { first, mut state, segments, .. } = self;
        let first = first.map_or(1, |header| header.number);
        let head = state.head.clone();
        let newest = newest_in(disk)?.map(|newest| newest.meta);
        let lacks = |name: &str, what| StorageError::Damaged { path: disk.path(name), offset: 0, what, advice: ADVICE };
        // The gap is the entries that are neither compacted nor in the segments that were read. The snapshot must end
        // after the gap. If it ended at `to`, the log would lack the snapshot's last entry, and nothing would show that
        // the later entries continue the snapshot.
        if let Some((from, to)) = state.gap()
            && newest.as_ref().is_none_or(|snapshot| snapshot.last_index <= to)
        {
            let what = format!("the segments before this one are missing, with entries {from} to {to}");
            return Err(lacks(&file_name(first), what));
        }
        if end.tail.is_none() && newest.is_some() {
            return Err(lacks(&file_name(first), "there is a snapshot, and no log".to_owned()));
        }
        // This makes `state` fit the snapshot, and returns the operation that does the same to the log, if any.
        let reconciled = state.reconcile(newest.as_ref()).map_err(|index| {
            lacks("snapshot-*.snap", format!("the entries up to {index} are compacted, and no snapshot has them"))
        })?;
        Ok(Recovered { first, segments, end, head, reconciled, state })
    }
}
