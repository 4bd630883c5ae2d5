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

    /// Allocates this many bytes of the next segment. A full disk is not an error here, but noted.
    pub(super) fn prepare(&mut self, bytes: u64) -> Result<(), StorageError> {
        match self.try_to_prepare(bytes) {
            Err(error) if error.is_full() && self.has_reserve() => {
                self.next_segment = Some(self.allocator.recycle(RESERVE_NAME, self.active.number + 1)?);
                Ok(())
            }
            Err(error) if error.is_full() => {
                self.space = Space::RanOut;
                Ok(())
            }
            other => other,
        }
    }

    fn try_to_prepare(&mut self, bytes: u64) -> Result<(), StorageError> {
        let number = self.active.number + 1;
        let whole = self.allocator.segment_bytes;
        // Recycling takes neither time nor space. It helps even if a new file was begun and the disk is now full.
        if self.next_segment.as_ref().is_none_or(|next_segment| next_segment.prepared < whole)
            && let Some(spare) = self.segments.spare(self.head.base_index, 0)
        {
            match self.allocator.recycle(&file_name(spare), number) {
                Err(StorageError::Io { error, .. }) if error.kind() == NotFound => {}
                recycled => self.next_segment = Some(recycled?),
            }
            self.segments.forget_oldest();
        }
        let next_segment = match &mut self.next_segment {
            Some(next_segment) => next_segment,
            none => none.insert(self.allocator.create(number)?),
        };
        if self.frame.len() >= LARGE_FRAME_BYTES {
            self.allocator.reserve(next_segment)?;
        }
        self.allocator.prepare(next_segment, bytes)
    }

    fn has_reserve(&self) -> bool {
        self.signals.keeps_reserve && self.disk.open(RESERVE_NAME).is_ok()
    }

    pub(super) fn keeps_no_spares(&self) -> bool {
        let is_suspect = || self.segments.spare(self.head.base_index, 0).is_some_and(|it| it < self.trusted_from);
        self.signals.is_short.load(Ordering::Relaxed) || (self.trusted_from > 0 && is_suspect())
    }

    /// Deletes up to `count` obsolete segments, and keeps some to recycle. On a full disk it deletes all but one,
    /// because others need the space.
    pub(super) fn delete_obsolete_segments(&mut self, count: usize) -> Result<(), StorageError> {
        let (count, kept) = match self.space {
            Space::Free => (count, if self.keeps_no_spares() { 0 } else { IDLE_SPARES }),
            Space::RanOut | Space::Full => (usize::MAX, 1),
        };
        for _ in 0..count {
            let Some(number) = self.segments.spare(self.head.base_index, kept) else { break };
            remove(&*self.disk, &file_name(number))?;
            self.segments.forget_oldest();
        }
        Ok(())
    }
}
