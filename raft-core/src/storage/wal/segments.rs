//! The files of the log: their names, the active segment, and the allocation of the next one.

use std::collections::VecDeque;
use std::ops::{Range, RangeBounds};
use std::sync::Arc;

use traitwire::sync::Mutex;

use super::super::disk::{RESERVE_NAME, TEMPORARY_SEGMENT_NAME};
use super::super::{Disk, DiskFile, StorageError, read_all};
use super::format::{FRAME_BYTES_MIN, SegmentHeader, written_end};
use crate::services::raft::{Index, NodeId};

/// How to deal with a damaged directory.
const ADVICE: &str = "If the cluster has other nodes, start this one while they have a leader: it then fetches their \
    data. Otherwise restore a backup, or keep the log up to the damage with `debug recover --truncate-log`. An older \
    copy of the directory may break what this node has promised. The command `debug wal` shows what is there";

/// A new segment is written in this many steps, each with a sync, so that none of them delays the log for long.
const STEPS: u64 = 8;

/// The number of consecutive node ids that take these steps at different moments.
const PHASES: u64 = 5;

/// The zeros of a new segment are written in pieces of this size. Linux caches a file in units as large as the writes
/// that created them, and each later sync inspects the whole unit around its frame.
static ZEROS: [u8; 32 << 10] = [0; _];

/// The number of obsolete segments that an idle log keeps for recycling: with the default settings, the log of a small
/// state has this many between two snapshots. Each start of the node reads them like all others.
pub(super) const IDLE_SPARES: usize = 8;

/// Commands leave this much of each whole MiB of a segment unused, at its end. With 8 MiB, that takes the votes and
/// blank entries of some hundred elections, so a node can start and lead without a next segment.
const ELECTION_BYTES_PER_MIB: usize = 8 << 10;

/// The name of a segment's file.
pub(super) fn file_name(number: u64) -> String {
    format!("wal-{number:016}.log")
}

/// The number of the segment with this name.
pub(crate) fn number(name: &str) -> Option<u64> {
    let number = name.strip_prefix("wal-")?.strip_suffix(".log")?.parse().ok()?;
    // `parse` also accepts other spellings, such as `+7`.
    (file_name(number) == name).then_some(number)
}

/// The numbers of the existing segments in a range, in order.
pub(super) fn numbers(disk: &dyn Disk, range: impl RangeBounds<u64>) -> Result<Vec<u64>, StorageError> {
    let names = disk.list().map_err(StorageError::io(disk, ""))?;
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| number(name)).collect();
    numbers.retain(|number| range.contains(number));
    numbers.sort_unstable();
    Ok(numbers)
}

pub(super) fn damaged(disk: &dyn Disk, number: u64, offset: usize, what: String) -> StorageError {
    let path = disk.path(&file_name(number));
    StorageError::Damaged { path, offset: offset as u64, what, advice: ADVICE }
}

/// Knows which entries each segment contains, and so which segments are obsolete. Clones share that knowledge.
#[derive(Clone, Default)]
pub(super) struct SegmentIndex(Arc<Mutex<VecDeque<IndexedSegment>>>);

struct IndexedSegment {
    number: u64,
    /// The index of the last entry in earlier segments.
    before: Index,
}

impl SegmentIndex {
    /// Adds a segment that begins after the entry `last_index`.
    pub(super) fn begin(&self, number: u64, last_index: Index) {
        self.0.lock().push_back(IndexedSegment { number, before: last_index });
    }

    /// The oldest segment, if more than `kept` segments are obsolete: they contain only entries up to `base`.
    pub(super) fn oldest_obsolete(&self, base: Index, kept: usize) -> Option<u64> {
        let segments = self.0.lock();
        // A segment ends where its successor begins, so the last segment is never obsolete.
        let successors = segments.iter().skip(1);
        let obsolete = successors.take_while(|next| next.before <= base).take(kept + 1).count();
        (obsolete > kept).then(|| segments[0].number)
    }

    /// The numbers of the segments that may contain the entry at `index`: the last one that was begun while the log
    /// ended before `index`, and all later ones, where a truncation may have replaced the entry. Empty if no segment
    /// was begun that early.
    pub(super) fn candidates(&self, index: Index) -> Range<u64> {
        let segments = self.0.lock();
        let end = segments.back().map_or(0, |last| last.number + 1);
        match segments.iter().rfind(|segment| segment.before < index) {
            Some(first) => first.number..end,
            None => end..end,
        }
    }

    /// Removes the oldest segment from the index.
    pub(super) fn forget_oldest(&self) {
        self.0.lock().pop_front();
    }
}

/// The segment to which the log writes.
pub(super) struct ActiveSegment {
    pub(super) number: u64,
    pub(super) file: Box<dyn DiskFile>,
    /// The offset of the next frame.
    pub(super) offset: u64,
    /// The number of allocated bytes.
    pub(super) capacity: u64,
    /// The header, until it is written together with the first frame.
    pub(super) header: Option<Vec<u8>>,
}

impl ActiveSegment {
    /// Begins to write an allocated segment.
    pub(super) fn new(next_segment: NextSegment, header: &SegmentHeader) -> Self {
        let NextSegment { number, file, prepared } = next_segment;
        Self { number, file, offset: 0, capacity: prepared, header: Some(header.encode()) }
    }

    /// Whether the header and a first frame have been written.
    pub(super) fn is_begun(&self) -> bool {
        self.header.is_none()
    }

    /// Brings the file back if another process has removed it. The open handle still has all its bytes.
    pub(super) fn restore_if_removed(&mut self, disk: &dyn Disk) -> std::io::Result<()> {
        if !self.file.is_removed() {
            return Ok(());
        }
        let name = file_name(self.number);
        tracing::error!("{} was removed, and is written again", disk.path(&name).display());
        let mut bytes = vec![0; self.capacity.max(self.offset) as usize];
        self.file.read_at(&mut bytes, 0)?;
        // Files are often removed because the disk is full, so the copy goes into the reserve if there is one.
        let reserve = disk.rename(RESERVE_NAME, TEMPORARY_SEGMENT_NAME).and_then(|()| disk.sync_names());
        let copy = match reserve {
            Ok(()) => disk.open(TEMPORARY_SEGMENT_NAME)?,
            Err(_) => disk.create(TEMPORARY_SEGMENT_NAME)?,
        };
        copy.write_at(&bytes, 0)?;
        copy.sync()?;
        disk.rename(TEMPORARY_SEGMENT_NAME, &name)?;
        self.file = disk.open(&name)?;
        disk.sync_names()
    }

    /// The greatest length of the records in the next frame that leaves space for a sentinel after it.
    pub(super) fn room(&self) -> usize {
        let header = self.header.as_ref().map_or(0, Vec::len);
        // The header, checksum and padding of a frame take less than an empty frame and 8 bytes.
        let taken = self.offset + (header + 2 * FRAME_BYTES_MIN + 8) as u64;
        usize::try_from(self.capacity.saturating_sub(taken)).unwrap_or(usize::MAX)
    }
}

/// The segment after the active one: a file of zeros, or a recycled segment with its old bytes.
pub(super) struct NextSegment {
    pub(super) number: u64,
    pub(super) file: Box<dyn DiskFile>,
    /// The number of bytes that were written or reserved, and synced.
    pub(super) prepared: u64,
}

/// Allocates segments before the log needs them.
pub(super) struct SegmentAllocator {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) segment_bytes: u64,
}

impl SegmentAllocator {
    /// The end of each segment that commands leave to elections.
    pub(super) fn election_bytes(&self) -> usize {
        (self.segment_bytes >> 20) as usize * ELECTION_BYTES_PER_MIB
    }

    /// How many bytes earlier than others a node takes each step. All nodes write the same entries, and would otherwise
    /// pause at the same moment, which delays the quorum. With 8 MiB segments a step is 1 MiB, and nodes 1 to 5 are
    /// each a fifth of that ahead of the one before.
    pub(super) fn head_start(&self, node: NodeId) -> u64 {
        let phase = node.saturating_sub(1) % PHASES;
        let step_bytes = self.segment_bytes / STEPS;
        phase * (step_bytes / PHASES)
    }

    /// Creates the file, and makes its name durable.
    pub(super) fn create(&self, number: u64) -> Result<NextSegment, StorageError> {
        let name = file_name(number);
        let create = || {
            let file = self.disk.create(&name)?;
            self.disk.sync_names()?;
            Ok(file)
        };
        let file = create().map_err(StorageError::io(&*self.disk, &name))?;
        Ok(NextSegment { number, file, prepared: 0 })
    }

    /// Renames the file `spare`, an obsolete segment or the reserve, so that it becomes segment `number`. Old frames
    /// stay in the file. Recovery ignores them, because their sequence numbers are too low.
    pub(super) fn recycle(&self, spare: &str, number: u64) -> Result<NextSegment, StorageError> {
        let name = file_name(number);
        let recycle = || {
            self.disk.rename(spare, &name)?;
            // The old name must be gone before the next segment is recycled, or a gap could appear after a crash.
            // Therefore even a full disk is an error here.
            // `Error::other` hides the kind of the error, by which callers would recognize a full disk and go on.
            self.disk.sync_names().map_err(std::io::Error::other)?;
            let file = self.disk.open(&name)?;
            let prepared = file.bytes()?;
            Ok(NextSegment { number, file, prepared })
        };
        recycle().map_err(StorageError::io(&*self.disk, &name))
    }

    /// Takes an existing file that was never used, and removes the remains of torn writes.
    pub(super) fn reuse(&self, number: u64) -> Result<NextSegment, StorageError> {
        let name = file_name(number);
        let bytes = read_all(&*self.disk, &name)?;
        let reuse = || {
            let file = self.disk.open(&name)?;
            zero_from(&*file, &bytes, 0)?;
            file.sync()?;
            Ok(file)
        };
        let file = reuse().map_err(StorageError::io(&*self.disk, &name))?;
        Ok(NextSegment { number, file, prepared: bytes.len() as u64 })
    }

    /// Allocates the rest of the segment without writing it, if the disk can do that.
    pub(super) fn reserve(&self, next_segment: &mut NextSegment) -> Result<(), StorageError> {
        let mut reserve = || {
            // The file's `reserve` returns false if the disk cannot do that.
            if next_segment.prepared < self.segment_bytes && next_segment.file.reserve(self.segment_bytes)? {
                next_segment.file.sync()?;
                next_segment.prepared = self.segment_bytes;
            }
            Ok(())
        };
        reserve().map_err(StorageError::io(&*self.disk, &file_name(next_segment.number)))
    }

    /// Writes zeros until at least `bytes` of the segment are allocated, or all of it. A sync that later overwrites
    /// them writes no metadata, and finds space.
    pub(super) fn prepare(&self, next_segment: &mut NextSegment, bytes: u64) -> Result<(), StorageError> {
        let step = self.segment_bytes.div_ceil(STEPS);
        let mut write = || {
            while next_segment.prepared < bytes.min(self.segment_bytes) {
                let end = self.segment_bytes.min(next_segment.prepared + step);
                for offset in (next_segment.prepared..end).step_by(ZEROS.len()) {
                    let count = (end - offset).min(ZEROS.len() as u64) as usize;
                    next_segment.file.write_at(&ZEROS[..count], offset)?;
                }
                next_segment.file.sync()?;
                next_segment.prepared = end;
            }
            Ok(())
        };
        write().map_err(StorageError::io(&*self.disk, &file_name(next_segment.number)))
    }
}

/// Overwrites everything after `from` with zeros. `bytes` is the present content of the file.
pub(super) fn zero_from(file: &dyn DiskFile, bytes: &[u8], from: usize) -> std::io::Result<()> {
    let end = written_end(bytes, from);
    if end > from { file.write_at(&vec![0; end - from], from as u64) } else { Ok(()) }
}
