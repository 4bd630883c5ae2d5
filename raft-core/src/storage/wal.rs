//! A segmented write-ahead log. The cost of a sync depends on what was added, not on the length of the log.
//!
//! # Files
//!
//! Segment n is the file `wal-<n, 16 digits>.log`. The stream of operations continues from one segment to the next, and
//! their numbers have no gaps.
//!
//! A segment is allocated before it is used: its bytes and its name are written and synced. A later sync of the log
//! therefore writes no metadata, and finds space even on a full disk. The next segment is allocated while the active
//! one is filled. It is either a new file of zeros or the oldest segment, if that is obsolete: recycled under its new
//! number without being zeroed.
//!
//! Commands leave the end of each segment to votes and blank entries, so a log without a next one still takes those.
//!
//! After a large frame, the space of a new file is reserved instead of zeroed. Its syncs still find space, but do write
//! metadata.
//!
//! Eight obsolete segments are kept for recycling. A busy log also keeps those that its last compaction freed, because
//! it will grow to that length again. The others are deleted one at a time, because there can be hundreds and the next
//! sync must not wait for all of them.
//!
//! # Layout
//!
//! Integers are little-endian. A segment is a header and frames, without gaps, each padded with zeros to a multiple of
//! 8 bytes. After the last frame come zeros, or frames of an earlier use, whose sequence numbers are lower. Checksums
//! are CRC-32 (IEEE).
//!
//! | segment header | bytes | |
//! |---|---|---|
//! | 0 | 8 | `TWLOG`, 0, CR, LF |
//! | 8 | 4 | version of the format, 2, or 1 in older logs; this and the next field stay in all versions |
//! | 12 | 4 | checksum of the bytes before |
//! | 16 | 4 | length of the header with its padding |
//! | 20 | 4 | checksum of the header without this field |
//! | 24 | 8 | number of the segment |
//! | 32 | 8 | sequence number of its first frame |
//! | 40 | 4 | chain: the checksum of the frame before that one |
//! | 44 | 4 | 1 if a vote was given in the term, or 0 |
//! | 48 | 8 | term |
//! | 56 | 8 | the node that has got the vote |
//! | 64 | 8 | index of the last compacted entry |
//! | 72 | 8 | its term |
//! | 80 | 8 | index of the last entry |
//! | 88 | 8 | the node that the log belongs to |
//! | 96 | 4 | length of the name of its cluster |
//! | 100 | | that name, in UTF-8 |
//!
//! | frame | bytes | |
//! |---|---|---|
//! | 0 | 4 | 0xF5, `TW`, 0 |
//! | 4 | 4 | length of the body |
//! | 8 | 8 | sequence number, from 1, one more than that of the frame before |
//! | 16 | 4 | chain: the checksum at the end of the frame before, 0 for the first one |
//! | 20 | 4 | checksum of the bytes before |
//! | 24 | | body: records |
//! | | 4 | checksum of the bytes 0 to 19 and the body; with the chain it covers all frames before too |
//!
//! | record | bytes | |
//! |---|---|---|
//! | 0 | 1 | 1 vote, 2 truncate, 3 blank entry, 4 command, 5 membership entry, 6 install, 7 compact |
//! | 1 | 1 | for a vote: 1 if one was given; for install: 1 if the entries after the snapshot are kept |
//! | 2 | 2 | 0 |
//! | 4 | 4 | length of the payload |
//! | 8 | 8 | index; for a vote the node that has got it |
//! | 16 | 8 | term |
//! | 24 | | payload: a command's JSON text as it came; membership or snapshot as JSON |
//!
//! # Why recovery is right
//!
//! 1. One sync writes one frame, and the next frame is written only after that sync has returned. Any part of frame n+1
//!    on the disk, or of a segment's header after frame n, therefore proves that frame n was synced. The header of a
//!    frame has its own checksum, so that it is a proof even if the body is lost.
//! 2. Recovery reads frames while they are whole and each continues the previous one. Where that ends, the next frame
//!    was never written, or its sync did not return. No acknowledgement depends on it, so the rest is cut. If there is
//!    a proof after that place, however, something that was synced is gone, perhaps a vote, and the log does not open
//!    ([`StorageError::Damaged`]).
//! 3. Damage to the very last frame looks like a torn write. [`Storage::idle`] therefore writes a *sentinel*, a frame
//!    without records, as a proof. Only under load does the last frame lack one.
//! 4. Before anything new is written, the part that was cut is overwritten with zeros and synced. The bytes after the
//!    end of the stream thus come from one attempt to write, and not from several.
//! 5. The last frame may have been read from the system's memory and not from the disk, because its sync failed or was
//!    never called. It is therefore written again, unchanged, and synced before the log counts as open. After a failed
//!    write or sync the log accepts nothing more. Only opening it again, with this rule, shows what is on the disk.
//! 6. The header of a segment contains the state of the stream at that place, including the vote. Earlier segments are
//!    needed only for their entries, and are recycled or removed once those are compacted: the oldest first, each
//!    durably before the next. If entries before the oldest segment are neither compacted by the end of the
//!    stream nor in the snapshot, segments are missing. So the log is the intact segments at the end.
//! 7. A received snapshot is durable before the record of its installation is written, and everything before it in the
//!    stream is durable before the snapshot. After a crash in between, the snapshot is ahead of the log. The log then
//!    restarts after the snapshot, whose state contains everything that the log had.
//! 8. Sequence numbers only grow, so the old bytes of a recycled segment are neither frames nor proofs: the number in
//!    its header is lower than the one in its name, and its frames have lower numbers than the missing one. By rule 4
//!    they contain no torn write. One case remains: a complete older file in place of the last segment looks like a
//!    segment that was never begun.
//! 9. A sync of a removed file succeeds. So a frame counts as durable only if its segment has a name after the sync.

mod format;
mod inspect;
mod load;
mod open;
mod read;
mod record;
mod recovery;
mod salvage;
mod segments;
mod signals;
mod space;
mod truncate;

use std::fmt;
use std::io;
use std::sync::Arc;

use super::log_state::{Change, LogHead};
use super::snapshots::SnapshotFiles;
use super::{Disk, DiskLock, EntryReader, Identity, Snapshots, Storage, StorageError};
use crate::core::{DiskSpace, Op};
use crate::services::raft::Index;
use format::{FramePosition, SegmentHeader, encode_frame};
use load::SegmentReader;
use record::Kind;
use segments::{ActiveSegment, NextSegment, SegmentAllocator, SegmentIndex, file_name};

pub use inspect::{Inspection, Line, Verdict, inspect, owner};
pub use open::WalConfig;
#[doc(hidden)]
pub use salvage::{Remains, remains};
pub(super) use segments::number as segment_number;
#[doc(hidden)]
pub use signals::Signals;
#[doc(hidden)]
pub use truncate::truncate_at_damage;

/// A segmented write-ahead log on a [`Disk`]; see the [module](self).
pub struct Wal {
    disk: Arc<dyn Disk>,
    identity: Identity,
    allocator: SegmentAllocator,
    active: ActiveSegment,
    next_segment: Option<NextSegment>,
    segments: SegmentIndex,
    /// The state of the stream, without the pending records.
    head: LogHead,
    /// The base of the log before its last compaction. Segments that were obsolete then are not needed for recycling.
    previous_base: Index,
    /// The position of the next frame.
    position: FramePosition,
    /// Records that no frame contains yet.
    pending: Vec<u8>,
    /// The bytes of the last write. The buffer is reused.
    frame: Vec<u8>,
    /// Whether the last frame has records and nothing after it proves that it was synced.
    needs_sentinel: bool,
    space: Space,
    snapshots: Arc<SnapshotFiles>,
    signals: Arc<Signals>,
    poisoned: bool,
    _lock: DiskLock,
}

impl fmt::Debug for Wal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wal").field("identity", &self.identity).field("head", &self.head).finish_non_exhaustive()
    }
}

/// Whether the disk had space the last time it was needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Space {
    Free,
    /// The disk has filled up, and [`Storage::space`] has not reported it yet.
    RanOut,
    /// The disk was still full at the last check.
    Full,
}

impl Storage for Wal {
    fn append(&mut self, ops: &[Op]) -> Result<(), StorageError> {
        self.guarded(|wal| ops.iter().try_for_each(|op| wal.add(op)))
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.sync_then(&mut || {})
    }

    fn sync_then(&mut self, durable: &mut dyn FnMut()) -> Result<(), StorageError> {
        self.guarded(|wal| {
            wal.flush()?;
            durable();
            // Deleting usually waits until the log is idle, but not if space is short or a segment is of no more use.
            if wal.deletes_while_busy() {
                wal.delete_obsolete_segments(1)?;
            }
            // Allocate a further part of the next segment.
            wal.prepare_in_step()
        })
    }

    fn idle(&mut self) -> Result<(), StorageError> {
        self.guarded(|wal| {
            wal.flush()?;
            // An empty frame proves that the last one was synced (rule 3).
            wal.write_sentinel()?;
            // Only one segment, because the next batch waits for this call.
            wal.delete_obsolete_segments(1)
        })
    }

    fn has_idle_work(&self) -> bool {
        self.segments.oldest_obsolete(self.head.base_index, self.spares_kept()).is_some()
    }

    /// Whether the disk is full. After space has run out (`RanOut`), the first call reports a full disk without a
    /// check, so that the node always learns of it. Each later call (`Full`) checks whether there is space again.
    fn space(&mut self) -> DiskSpace {
        match self.space {
            Space::Free => {}
            Space::RanOut => self.space = Space::Full,
            Space::Full => {
                // Try to allocate the whole next segment. That sets `RanOut` if the disk is still full.
                self.space = Space::Free;
                // Any other error poisons the log, and the next call reports that.
                let prepared = self.guarded(|wal| wal.prepare(wal.allocator.segment_bytes));
                if prepared.is_err() || self.space == Space::RanOut {
                    self.space = Space::Full;
                }
            }
        }
        if self.space == Space::Free { DiskSpace::Free } else { DiskSpace::Full }
    }

    fn is_immediate(&self) -> bool {
        self.disk.is_immediate()
    }

    fn snapshots(&self) -> Arc<dyn Snapshots> {
        self.snapshots.clone()
    }

    fn entry_reader(&self) -> Option<Arc<dyn EntryReader>> {
        Some(Arc::new(SegmentReader { disk: self.disk.clone(), segments: self.segments.clone() }))
    }
}

/// Empties a buffer, and keeps its memory for the next write. A large one keeps that only while the writes are large
/// too.
fn empty_for_reuse(buffer: &mut Vec<u8>) {
    const KEPT_BYTES: usize = 1 << 20;
    const SPARE_FACTOR_MAX: usize = 8;
    let is_oversized = buffer.capacity() > KEPT_BYTES && buffer.capacity() / SPARE_FACTOR_MAX > buffer.len();
    if is_oversized {
        *buffer = Vec::new();
    } else {
        buffer.clear();
    }
}

impl Wal {
    /// Runs an action, unless an earlier one has failed.
    fn guarded(&mut self, action: impl FnOnce(&mut Self) -> Result<(), StorageError>) -> Result<(), StorageError> {
        if self.poisoned {
            return Err(StorageError::Poisoned { path: self.disk.path("") });
        }
        let result = action(self);
        self.poisoned = result.is_err();
        result
    }

    /// Adds an operation to the pending records. A piece of a snapshot goes to its own file instead.
    fn add(&mut self, op: &Op) -> Result<(), StorageError> {
        match op {
            Op::SnapshotPiece { .. } => self.receive(op)?,
            // The log may refer to a snapshot only once that, or a newer one, is on the disk (rule 7).
            Op::Install { snapshot, .. } => self.snapshots.require(snapshot)?,
            Op::Vote { .. } | Op::Truncate(_) | Op::Append { .. } | Op::Compact { .. } => {}
        }
        record::encode(&mut self.pending, op);
        Ok(())
    }

    /// Keeps a piece of a snapshot. If the disk is full, the snapshot is dropped, because the leader can send it again.
    fn receive(&mut self, piece: &Op) -> Result<(), StorageError> {
        // The last piece makes the snapshot durable. Everything before it in the stream must be durable first.
        if matches!(piece, Op::SnapshotPiece { last: true, .. }) {
            self.flush()?;
        }
        match self.snapshots.receive(piece) {
            Err(error) if error.is_full() => {
                self.space = Space::RanOut;
                Ok(())
            }
            other => other,
        }
    }

    /// Writes and syncs the pending records, as one frame if they fit into the segment.
    fn flush(&mut self) -> Result<(), StorageError> {
        let pending = std::mem::take(&mut self.pending);
        let mut rest = &pending[..];
        // The node has given up this segment because it may be damaged, so new records go into the next one.
        if !rest.is_empty() && self.signals.distrusts(self.active.number) {
            self.end_segment()?;
        }
        while !rest.is_empty() {
            let first = record::first(rest).expect("the log has encoded it");
            let room_for_first =
                if first.kind == Kind::Command { self.room_for_commands() } else { self.active.room() };
            // If not even one record fits, go on in the next segment, unless this one is still empty.
            if first.bytes() > room_for_first && self.active.is_begun() {
                self.begin_segment(first.bytes())?;
            }
            // A record that is larger than a segment extends the file.
            let bytes = record::bytes_within(rest, self.room_for_commands()).max(first.bytes());
            let (records, later) = rest.split_at(bytes);
            // `head` follows the records first, which panics before an invalid one reaches the disk.
            self.advance_head(records);
            self.write_frame(records)?;
            rest = later;
        }
        self.pending = pending;
        empty_for_reuse(&mut self.pending);
        Ok(())
    }

    /// The greatest length of the records in the next frame that leaves the room for elections.
    fn room_for_commands(&self) -> usize {
        self.active.room().saturating_sub(self.allocator.election_bytes())
    }

    /// Updates the state of the stream by records that are about to be written.
    fn advance_head(&mut self, mut records: &[u8]) {
        while let Some(record) = record::first(records) {
            // These records move the base. The old one tells which segments were obsolete before, and can be deleted.
            if matches!(record.kind, Kind::Compact | Kind::Install) {
                self.previous_base = self.head.base_index;
            }
            if let Err(what) = self.head.apply(Change::from(&record)) {
                // Recovery would refuse this record, and lose everything after it.
                panic!("an operation does not continue the log: {what}");
            }
            records = &records[record.bytes()..];
        }
    }

    /// Writes and syncs one frame. The first frame of a segment is written together with the segment's header.
    fn write_frame(&mut self, records: &[u8]) -> Result<(), StorageError> {
        empty_for_reuse(&mut self.frame);
        // The segment's header is `Some` only until the first frame takes it.
        self.frame.extend(self.active.header.take().unwrap_or_default());
        self.position = encode_frame(&mut self.frame, self.position, records);
        let mut write = || {
            self.active.file.write_at(&self.frame, self.active.offset)?;
            self.active.file.sync()?;
            // The sync succeeds even if somebody has deleted the file, so check for that afterwards (rule 9).
            self.active.offset += self.frame.len() as u64;
            self.active.restore_if_removed(&*self.disk)
        };
        write().map_err(StorageError::io(&*self.disk, &file_name(self.active.number)))?;
        // Only a later frame proves that these records were synced. If none follows, an empty one must (rule 3).
        self.needs_sentinel = !records.is_empty();
        Ok(())
    }

    /// Proves that the last frame was synced, by writing an empty one after it.
    fn write_sentinel(&mut self) -> Result<(), StorageError> {
        // `ActiveSegment::room` leaves space for this frame. Only a segment that a large record has extended grows once
        // more.
        if self.needs_sentinel { self.write_frame(&[]) } else { Ok(()) }
    }

    /// Leaves the active segment before it is full, if there is space for the next one.
    fn end_segment(&mut self) -> Result<(), StorageError> {
        // Allocate the whole next segment. A full disk is not an error here, but shows in `space`.
        self.prepare(self.allocator.segment_bytes)?;
        // A segment in which nothing was written yet cannot be left: it would be a gap in the stream.
        if self.space == Space::Free && self.active.is_begun() {
            self.begin_segment(0)?;
        }
        Ok(())
    }

    /// Finishes allocating the next segment and makes it the active one. Its header is written with its first frame.
    /// Fails if a full disk has left none, or too little of one for a record of this length and for elections.
    fn begin_segment(&mut self, record_bytes: usize) -> Result<(), StorageError> {
        // If somebody has deleted the file of the active segment, this is the last chance to write it again.
        self.active.restore_if_removed(&*self.disk).map_err(StorageError::io(&*self.disk, ""))?;
        self.prepare(self.allocator.segment_bytes)?;
        let election_bytes = self.allocator.election_bytes();
        let needed_bytes = self.allocator.segment_bytes.min((record_bytes + 2 * election_bytes) as u64);
        let is_usable = |next: &mut NextSegment| election_bytes == 0 || next.prepared >= needed_bytes;
        let Some(next_segment) = self.next_segment.take_if(is_usable) else {
            let path = self.disk.path(&file_name(self.active.number + 1));
            let error = io::Error::new(io::ErrorKind::StorageFull, "there is no next segment");
            return Err(StorageError::Io { path, error });
        };
        let header = SegmentHeader {
            number: next_segment.number,
            identity: self.identity.clone(),
            position: self.position,
            head: self.head.clone(),
        };
        // Note in the index after which entry the new segment begins.
        self.segments.begin(next_segment.number, self.head.last_index);
        self.active = ActiveSegment::new(next_segment, &header);
        Ok(())
    }
}
