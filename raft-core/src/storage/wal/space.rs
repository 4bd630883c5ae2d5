//! When a log allocates its next segment, and when it gives up old ones.

use std::io::ErrorKind::NotFound;
use std::sync::atomic::Ordering;

use super::super::disk::RESERVE_NAME;
use super::super::{StorageError, remove};
use super::segments::{IDLE_SPARES, file_name};
use super::{Space, Wal};

/// After a frame of this size, the next segment is reserved instead of filled with zeros. Writing each byte twice would
/// cost such frames more than the metadata that their syncs then have to write.
const LARGE_FRAME_BYTES: usize = 256 << 10;

impl Wal {
    /// Allocates the next segment twice as fast as this one fills up. It is complete when this one is half full, and no
    /// sync has to wait for all of it.
    pub(super) fn prepare_in_step(&mut self) -> Result<(), StorageError> {
        let bytes = 2 * self.active.offset + self.allocator.head_start(self.identity.node);
        if self.space == Space::Free { self.prepare(bytes) } else { Ok(()) }
    }

    /// Allocates this many bytes of the next segment. On a full disk the reserve becomes the next segment. Without a
    /// reserve, the log notes that space has run out, which is not an error.
    pub(super) fn prepare(&mut self, bytes: u64) -> Result<(), StorageError> {
        match self.try_to_prepare(bytes) {
            Err(error) if error.is_full() => {
                if !self.recycle(RESERVE_NAME)? {
                    self.space = Space::RanOut;
                }
                Ok(())
            }
            other => other,
        }
    }

    /// Renames a file, an obsolete segment or the reserve, so that it is the next segment. False if there is no such
    /// file.
    fn recycle(&mut self, name: &str) -> Result<bool, StorageError> {
        match self.allocator.recycle(name, self.active.number + 1) {
            Ok(recycled) => {
                self.next_segment = Some(recycled);
                Ok(true)
            }
            Err(StorageError::Io { error, .. }) if error.kind() == NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Allocates at least this many bytes of the next segment, or all of it: by recycling an obsolete segment if there
    /// is one, and otherwise in a new file. A full disk is an error.
    fn try_to_prepare(&mut self, bytes: u64) -> Result<(), StorageError> {
        let is_allocated = self.next_segment.as_ref().is_some_and(|next| next.prepared >= self.allocator.segment_bytes);
        // Recycling takes neither time nor space. It helps even if a new file was begun and the disk is now full.
        if !is_allocated && let Some(spare) = self.segments.oldest_obsolete(self.head.base_index, 0) {
            // The spare leaves the index even if its file turns out to be gone.
            self.recycle(&file_name(spare))?;
            self.segments.forget_oldest();
        }
        let next_segment = match &mut self.next_segment {
            Some(next_segment) => next_segment,
            none => none.insert(self.allocator.create(self.active.number + 1)?),
        };
        // `frame` is the last write. If the disk can reserve the whole segment, `prepare` has no zeros left to write.
        if self.frame.len() >= LARGE_FRAME_BYTES {
            self.allocator.reserve(next_segment)?;
        }
        self.allocator.prepare(next_segment, bytes)
    }

    /// Whether obsolete segments must go, because space is short or the oldest one may be damaged.
    fn keeps_no_spares(&self) -> bool {
        if self.signals.is_disk_low.load(Ordering::Relaxed) {
            return true;
        }
        // The oldest segment, if all its entries are compacted. The 0 exempts none as a spare.
        let oldest = self.segments.oldest_obsolete(self.head.base_index, 0);
        oldest.is_some_and(|number| self.signals.distrusts(number))
    }

    /// How many obsolete segments the log keeps for recycling while the disk has space.
    pub(super) fn spares_kept(&self) -> usize {
        if self.keeps_no_spares() { 0 } else { IDLE_SPARES }
    }

    /// Whether a sync should delete an obsolete segment, instead of leaving that until the log is idle.
    pub(super) fn deletes_while_busy(&self) -> bool {
        if self.space != Space::Free || self.keeps_no_spares() {
            return true;
        }
        // A busy log recycles what its last compaction freed. It has no use for segments that were obsolete before.
        self.segments.oldest_obsolete(self.previous_base, 0).is_some()
    }

    /// Deletes up to `count` obsolete segments, and keeps some to recycle. On a full disk it ignores `count` and
    /// deletes all but one, because others need the space.
    pub(super) fn delete_obsolete_segments(&mut self, count: usize) -> Result<(), StorageError> {
        let (count, kept) = match self.space {
            Space::Free => (count, self.spares_kept()),
            Space::RanOut | Space::Full => (usize::MAX, 1),
        };
        for _ in 0..count {
            let Some(number) = self.segments.oldest_obsolete(self.head.base_index, kept) else { break };
            remove(&*self.disk, &file_name(number))?;
            self.segments.forget_oldest();
        }
        Ok(())
    }
}
