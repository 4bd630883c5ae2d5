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
            Err(error) if error.is_full() => {
                if !self.recycle(RESERVE_NAME)? {
                    self.space = Space::RanOut;
                }
                Ok(())
            }
            other => other,
        }
    }

    /// Makes a file the next segment. False if there is no such file.
    fn recycle(&mut self, name: &str) -> Result<bool, StorageError> {
        match self.allocator.recycle(name, self.active.number + 1) {
            Err(StorageError::Io { error, .. }) if error.kind() == NotFound => return Ok(false),
            recycled => self.next_segment = Some(recycled?),
        }
        Ok(true)
    }

    fn try_to_prepare(&mut self, bytes: u64) -> Result<(), StorageError> {
        // Recycling takes neither time nor space. It helps even if a new file was begun and the disk is now full.
        if self.next_segment.as_ref().is_none_or(|next_segment| next_segment.prepared < self.allocator.segment_bytes)
            && let Some(spare) = self.segments.spare(self.head.base_index, 0)
        {
            self.recycle(&file_name(spare))?;
            self.segments.forget_oldest();
        }
        let next_segment = match &mut self.next_segment {
            Some(next_segment) => next_segment,
            none => none.insert(self.allocator.create(self.active.number + 1)?),
        };
        if self.frame.len() >= LARGE_FRAME_BYTES {
            self.allocator.reserve(next_segment)?;
        }
        self.allocator.prepare(next_segment, bytes)
    }

    pub(super) fn keeps_no_spares(&self) -> bool {
        let is_suspect = || self.segments.spare(self.head.base_index, 0).is_some_and(|it| self.signals.distrusts(it));
        self.signals.is_short.load(Ordering::Relaxed) || is_suspect()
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
