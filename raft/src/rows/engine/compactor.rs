//! The thread that compacts the base, and its choice between a major and a leveled compaction.
//!
//! A view holds its files open, so a compaction may drop every old version of a row. That is why each gets
//! `SeqNo::MAX` as the sequence number below which no reader needs old versions.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use lsm_tree::compaction::Leveled;
use lsm_tree::{AbstractTree, SeqNo};

use super::EngineInner;
use crate::rows::base::BaseView;
use crate::rows::damage::is_damage;
use crate::storage::{Disk, RealDisk};

/// The size of the files that a compaction writes.
const FILE_BYTES: u64 = 32 << 20;

/// A major compaction is due once the files take this much more than twice their expected size. So a small base is not
/// rewritten for a small gain.
const GARBAGE_BYTES_MAX: u64 = 8 << 20;

/// The free space that a leveled compaction needs, unless all files together are smaller: 512 MiB.
const LEVELED_FREE_BYTES: u64 = 16 * FILE_BYTES;

/// How often a compaction is tried again after it has failed, or has found no room.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, PartialEq)]
enum Compaction {
    /// Rewrites all files, which drops all overwritten and removed rows.
    Major,
    /// Merges some files, if the engine finds any that need it.
    Leveled,
}

/// What the choice of a compaction depends on.
#[derive(Debug)]
struct DiskUsage {
    /// The size of all files of the base.
    file_bytes: u64,
    /// The size that they would have without garbage. `None` before the first flush, which brings the totals.
    expected_bytes: Option<u64>,
    free_bytes: u64,
}

/// The compaction to try next. `None` if the disk has no room for any.
///
/// With an expected size of 100 MiB, a major compaction is due above 2 * 100 + 8 = 208 MiB of files, and needs more
/// than 100 + 100 / 8 = 112.5 MiB of free space.
fn choose_compaction(usage: &DiskUsage) -> Option<Compaction> {
    if let Some(expected_bytes) = usage.expected_bytes {
        let is_mostly_garbage = usage.file_bytes.saturating_sub(GARBAGE_BYTES_MAX) / 2 > expected_bytes;
        // The old files stay until all new ones are written. The eighth is a margin, since their size is an estimate.
        if is_mostly_garbage && usage.free_bytes > expected_bytes + expected_bytes / 8 {
            return Some(Compaction::Major);
        }
    }
    // A leveled compaction rewrites only some files. So a fixed amount of room is enough, or the size of all files if
    // that is less. Whether one is due is left to the engine.
    if usage.free_bytes > usage.file_bytes.min(LEVELED_FREE_BYTES) {
        return Some(Compaction::Leveled);
    }
    None
}

/// How many bytes of files a byte of rows takes, given that a major compaction has written `compacted_bytes` for
/// `row_bytes`: 1.5 if 100 MiB of rows became 150 MiB of files. It is at least 1.
///
/// Long keys raise this, because the indexes of the files repeat them. Without this factor, their files would look like
/// garbage, and be rewritten again and again. Files of up to [`GARBAGE_BYTES_MAX`] never make a major compaction due,
/// so they need no correction.
fn measure_overhead(compacted_bytes: u64, row_bytes: u64) -> f64 {
    if compacted_bytes <= GARBAGE_BYTES_MAX {
        return 1.0;
    }
    (compacted_bytes as f64 / row_bytes as f64).max(1.0)
}

impl EngineInner {
    /// The body of the compactor's thread, which returns only once the engine is closed or damaged. While no compaction
    /// is due, it sleeps until a flush wakes it, or for [`RETRY_INTERVAL`].
    pub(super) fn run_compactor(&self) {
        // The bytes of files for each byte of rows. Each major compaction measures it again.
        let mut overhead = 1.0;
        while !self.is_closed() {
            // Dropping the views that nobody else holds deletes the files that compactions have replaced.
            self.retired_views.lock().retain(|view| Arc::strong_count(view) > 1);
            match self.compact(&mut overhead) {
                // One compaction may make the next one due.
                Ok(true) => continue,
                Ok(false) => {}
                Err(error) if is_damage(&error) => {
                    self.damage.note(&error);
                    return;
                }
                // Closing the engine interrupts a compaction with an error.
                Err(_) if self.is_closed() => {}
                Err(error) => tracing::warn!(%error, "the tables could not be compacted"),
            }
            thread::park_timeout(RETRY_INTERVAL);
        }
    }

    /// Does one compaction, if one is due and has room. Returns whether the files have changed.
    ///
    /// `overhead` is the bytes of files that a byte of rows is expected to take. A major compaction updates it.
    fn compact(&self, overhead: &mut f64) -> io::Result<bool> {
        let file_bytes = self.view().file_bytes();
        // The engine gives each set of files a new version.
        let version_before = self.lsm.current_version().id();
        // The tables header of the last flush. Until the first flush of this process, it is empty, with 0 as its
        // highest table id, so the size of the rows is unknown.
        let header = self.live_tables.header.lock().clone();
        let has_flushed = header.last_id > 0;
        // The overhead is divided by this, so it must not be zero.
        let row_bytes = header.totals().bytes.max(1);
        let usage = DiskUsage {
            file_bytes,
            expected_bytes: has_flushed.then_some((row_bytes as f64 * *overhead) as u64),
            free_bytes: RealDisk::view(&self.directory).free_bytes().unwrap_or(u64::MAX),
        };
        // `change_files` runs the compaction, and then lets readers see its result.
        match choose_compaction(&usage) {
            Some(Compaction::Major) => {
                self.change_files(|| self.lsm.major_compact(FILE_BYTES, SeqNo::MAX))?;
                // The oldest run is the result. A flush may have added newer ones meanwhile.
                *overhead = measure_overhead(self.view().oldest_run_bytes(), row_bytes);
            }
            Some(Compaction::Leveled) => {
                let strategy = Arc::new(Leveled::default().with_table_target_size(FILE_BYTES));
                self.change_files(|| self.lsm.compact(strategy, SeqNo::MAX))?;
            }
            None => {}
        }
        Ok(self.lsm.current_version().id() != version_before)
    }
}

#[cfg(test)]
mod tests {
    use super::Compaction::{Leveled, Major};
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_compaction_depends_on_garbage_and_free_space() {
        for (case, file_mib, expected_mib, free_mib, compaction) in [
            ("no garbage", 100, Some(100), 1_000, Some(Leveled)),
            ("garbage at the limit", 208, Some(100), 1_000, Some(Leveled)),
            ("garbage above the limit", 209, Some(100), 1_000, Some(Major)),
            ("a small base that is all garbage", 8, Some(0), 1_000, Some(Leveled)),
            ("no totals yet", 209, None, 1_000, Some(Leveled)),
            ("just enough room for a major compaction", 209, Some(100), 113, Some(Major)),
            ("no room for either", 209, Some(100), 112, None),
            ("room only for a leveled compaction", 3_000, Some(1_000), 513, Some(Leveled)),
            ("a large base needs 512 MiB", 3_000, Some(3_000), 512, None),
            ("a small base needs its own size", 100, Some(100), 101, Some(Leveled)),
            ("a small base without that much room", 100, Some(100), 100, None),
        ] {
            let usage = DiskUsage {
                file_bytes: file_mib * MIB,
                expected_bytes: expected_mib.map(|mib| mib * MIB),
                free_bytes: free_mib * MIB,
            };
            assert_eq!(choose_compaction(&usage), compaction, "{case}: {usage:?}");
        }
    }

    #[test]
    fn the_overhead_is_at_least_one_and_ignores_small_bases() {
        for (compacted_mib, row_mib, overhead) in [(300, 100, 3.0), (50, 100, 1.0), (8, 1, 1.0), (9, 1, 9.0)] {
            let measured = measure_overhead(compacted_mib * MIB, row_mib * MIB);
            assert!((measured - overhead).abs() < 1e-9, "{compacted_mib} MiB for {row_mib} MiB: {measured}");
        }
    }
}
