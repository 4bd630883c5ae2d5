//! Opens a log: reads it, repairs its end, and continues from there.

use std::io;
use std::sync::Arc;

use super::super::disk::SEGMENT_BYTES;
use super::super::log_state::LogHead;
use super::super::snapshots::SnapshotFiles;
use super::super::{Disk, DiskFile, Identity, Opened, StorageError, Unfinished, lock, remove};
use super::format::{FramePosition, SegmentHeader};
use super::read::{End, Tail};
use super::recovery::{Recovered, recover};
use super::segments::{ActiveSegment, NextSegment, SegmentAllocator, file_name, numbers, zero_from};
use super::{Signals, Space, Wal};
use crate::core::{LOG_CACHE_BYTES, Op};

/// The settings of a [`Wal`].
#[derive(Clone, Copy, Debug)]
pub struct WalConfig {
    /// The size of a segment, 8 MiB by default. A larger entry gets a larger segment.
    pub segment_bytes: u64,
    /// The most bytes of entries that [`Wal::open`] brings into memory, 128 MiB by default. Older ones are
    /// [evicted](crate::core::Restored::evicted).
    pub cache_bytes: usize,
}

impl Default for WalConfig {
    fn default() -> Self {
        Self { segment_bytes: SEGMENT_BYTES, cache_bytes: LOG_CACHE_BYTES }
    }
}

impl WalConfig {
    /// The settings of a node on this disk.
    #[doc(hidden)]
    pub fn for_disk(disk: &dyn Disk) -> Self {
        Self { segment_bytes: disk.segment_bytes(), ..Self::default() }
    }
}

impl Wal {
    /// Opens the log in a directory, or creates one.
    ///
    /// # Errors
    /// - [`StorageError::InUse`] if another process has the log open.
    /// - [`StorageError::Foreign`] if it belongs to another node or cluster, or has an unknown version of the format.
    /// - [`StorageError::Damaged`] if something that was synced is missing.
    /// - [`StorageError::Io`] if the disk fails.
    pub fn open(disk: Arc<dyn Disk>, identity: Identity, options: WalConfig) -> Result<Opened, StorageError> {
        Unfinished::refuse(&*disk)?;
        Self::open_with(disk, identity, options, Arc::default())
    }

    /// Locks a directory, reads and repairs its log, and makes it ready for writing. Creates the log if there is none.
    /// This also opens a directory that a restore or a recovery has marked as unfinished. Through `signals`, the node
    /// tells the log about damage and short space.
    #[doc(hidden)]
    pub fn open_with(
        disk: Arc<dyn Disk>,
        identity: Identity,
        options: WalConfig,
        signals: Arc<Signals>,
    ) -> Result<Opened, StorageError> {
        let guard = lock(&*disk)?;
        // `recover` only reads. `first` is the oldest segment that is still needed. `head` is the state at the end of
        // the stream, and `state` the one after `reconciled`, the operation that makes the log fit the snapshot.
        let Recovered { first, segments, end, head, reconciled, state } =
            recover(&*disk, Some(&identity), options.cache_bytes)?;
        for name in numbers(&*disk, ..first)?.into_iter().map(file_name) {
            tracing::warn!(
                "removes {}: it or a later segment is damaged, and the snapshot replaces it",
                disk.path(&name).display()
            );
            remove(&*disk, &name)?;
        }
        let snapshots = SnapshotFiles::open(disk.clone())?;
        let newest = snapshots.newest_meta();
        // An earlier process may have created names without syncing them.
        disk.sync_names().map_err(StorageError::io(&*disk, ""))?;

        let allocator = SegmentAllocator { disk: disk.clone(), segment_bytes: options.segment_bytes };
        // `tail` is the segment with the last whole frame. A new log has none.
        let position = end.tail.as_ref().map_or(FramePosition::START, |tail| tail.position);
        let needs_sentinel = end.tail.as_ref().is_some_and(|tail| tail.needs_sentinel);
        let (active, next_segment) = open_files(&allocator, &identity, end)?;
        // Clones of the index share their content, so the node sees later segments too.
        *signals.segments.lock() = segments.clone();
        let mut wal = Self {
            disk,
            identity,
            allocator,
            active,
            next_segment,
            segments,
            previous_base: head.base_index,
            head,
            position,
            pending: Vec::new(),
            frame: Vec::new(),
            needs_sentinel,
            space: Space::Free,
            snapshots,
            signals,
            poisoned: false,
            _lock: guard,
        };
        wal.start(reconciled)?;
        Ok(Opened { storage: Box::new(wal), restored: state.restored(newest) })
    }

    /// Makes a log that was just opened ready for use. Writes the header of a new log, the operation `reconciled` that
    /// makes the log fit its snapshot, and a sentinel (an empty frame that proves the last sync). Then deletes surplus
    /// segments, and begins to allocate the next one.
    fn start(&mut self, reconciled: Option<Op>) -> Result<(), StorageError> {
        if !self.active.is_begun() {
            self.segments.begin(self.active.number, self.head.last_index);
            // Once the header is synced, a lost vote shows as damage and not as a new directory.
            self.write_frame(&[])?;
        }
        if let Some(op) = &reconciled {
            self.add(op)?;
        }
        self.flush()?;
        self.write_sentinel()?;
        self.delete_obsolete_segments(usize::MAX)?;
        self.prepare_in_step()
    }
}

/// Opens the files for writing: the active segment, and the next one if it exists. Zeroes what a torn write has left in
/// them, and removes any further unused segments. Creates the first segment of a new log.
fn open_files(
    allocator: &SegmentAllocator,
    identity: &Identity,
    end: End,
) -> Result<(ActiveSegment, Option<NextSegment>), StorageError> {
    // `tail` is the segment with the last whole frame, and `unused` has the numbers of the segments after it.
    let End { tail, mut unused } = end;
    let disk = &*allocator.disk;
    // Keep only the first unused segment. There are more only if a whole segment was lost, and nothing later on the
    // disk shows that it was ever synced.
    while let [_, .., last] = unused[..] {
        remove(disk, &file_name(last))?;
        unused.pop();
    }
    let next_segment = unused.first().map(|number| allocator.reuse(*number)).transpose()?;
    if let Some(tail) = tail {
        let file = repaired(disk, &tail).map_err(StorageError::io(disk, &file_name(tail.number)))?;
        let active = ActiveSegment {
            number: tail.number,
            file,
            offset: tail.offset as u64,
            capacity: tail.bytes.len() as u64,
            header: None,
        };
        return Ok((active, next_segment));
    }
    // The log is new.
    let mut first = match next_segment {
        Some(unused) => unused,
        None => allocator.create(1)?,
    };
    allocator.prepare(&mut first, allocator.segment_bytes)?;
    let header = SegmentHeader {
        number: first.number,
        identity: identity.clone(),
        position: FramePosition::START,
        head: LogHead::default(),
    };
    Ok((ActiveSegment::new(first, &header), None))
}

/// Opens the last segment, repeats its last write, zeroes everything after that, and syncs the file.
///
/// The last write may have reached only the system's cache (rule 5 of `wal`). The zeros keep the remains of a torn
/// write from mixing with those of a later one (rule 4).
fn repaired(disk: &dyn Disk, tail: &Tail) -> io::Result<Box<dyn DiskFile>> {
    let file = disk.open(&file_name(tail.number))?;
    // `bytes` is the whole file, `last` the range of its last write, and `offset` the end of the stream.
    file.write_at(&tail.bytes[tail.last.clone()], tail.last.start as u64)?;
    zero_from(&*file, &tail.bytes, tail.offset)?;
    file.sync()?;
    Ok(file)
}
