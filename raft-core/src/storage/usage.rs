//! How much of its disk a node takes, and the reserve that it keeps there.

use std::io;

use super::Disk;
use super::disk::{RESERVE_NAME, TEMPORARY_RESERVE_NAME};
use super::snapshots::is_snapshot;
use super::wal::segment_number;

/// A log always has an active segment and the next one.
const SEGMENTS_MIN: u64 = 2;

/// What the files of a data directory take, and what is left.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// The free space, and that of snapshots that are being written. `None` if the disk does not tell.
    pub free_bytes: Option<u64>,
    /// The size of the newest snapshot's file.
    pub snapshot_bytes: u64,
    /// The segments that a new snapshot would free.
    pub old_log_bytes: u64,
    /// Whether the file of [`make_reserve`] is missing.
    pub lacks_reserve: bool,
}

impl Usage {
    /// Measures the directory now. A file that cannot be opened, such as one that was just removed, counts as empty.
    ///
    /// Unfinished snapshots count as free space, so the result does not shrink while one is written. The old log is
    /// all segments except the active one and the next, which always stay.
    pub fn measure(disk: &dyn Disk) -> io::Result<Self> {
        let names = disk.list()?;
        let bytes = |name: &String| disk.open(name).and_then(|file| file.bytes()).unwrap_or(0);
        let snapshots = names.iter().filter(|name| name.starts_with("snapshot-"));
        // `is_snapshot` accepts only complete snapshots, so these are the temporary files.
        let unfinished: u64 = snapshots.clone().filter(|name| !is_snapshot(name)).map(bytes).sum();
        let segments = names.iter().filter_map(|name| segment_number(name)).count() as u64;
        Ok(Self {
            free_bytes: disk.free_bytes().map(|free| free + unfinished),
            // Names sort like the snapshots, so the greatest is the newest.
            snapshot_bytes: snapshots.filter(|name| is_snapshot(name)).max().map_or(0, bytes),
            old_log_bytes: segments.saturating_sub(SEGMENTS_MIN) * disk.segment_bytes(),
            lacks_reserve: !names.iter().any(|name| name == RESERVE_NAME),
        })
    }
}

/// Gives the space of the reserve back to the disk.
pub fn spend_reserve(disk: &dyn Disk) {
    // The log may just have taken it.
    if disk.remove(RESERVE_NAME).is_ok() {
        tracing::warn!("gives up its reserve, so that a snapshot can free the space of deleted data");
    }
}

/// Sets aside a file of zeros, which becomes the next segment of the log if others fill the disk. A failure is only
/// logged.
pub fn make_reserve(disk: &dyn Disk) {
    let make = || {
        let file = disk.create(TEMPORARY_RESERVE_NAME)?;
        // `reserve` returns false if the disk cannot allocate space without writing it.
        if !file.reserve(disk.segment_bytes())? {
            file.write_at(&vec![0; disk.segment_bytes() as usize], 0)?;
        }
        file.sync()?;
        disk.rename(TEMPORARY_RESERVE_NAME, RESERVE_NAME)
    };
    if let Err(error) = make() {
        tracing::debug!(%error, "the node has no reserve on its disk yet");
        // If this fails, the next attempt reuses the name.
        let _ = disk.remove(TEMPORARY_RESERVE_NAME);
    }
}
