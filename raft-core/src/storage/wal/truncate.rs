//! Gives up the end of a damaged log, for `debug recover --truncate-log`.

use std::io;
use std::path::PathBuf;

use super::super::{Disk, StorageError, Unfinished, lock, read_all, remove};
use super::read::walk;
use super::recovery::{Recovery, damaged_segment, recover};
use super::segments::{file_name, numbers, zero_from};

/// Drops the log from the first damage that matters, and returns that file and offset. `None` if there is no need.
/// `keep` gets the name of each file before it is changed or removed, so that the caller can save a copy.
///
/// The node forgets votes and entries that it has promised to keep. So the directory is marked first, and opens again
/// only after a recovery has made it a new cluster.
pub fn truncate_at_damage(
    disk: &dyn Disk,
    mut keep: impl FnMut(&str) -> io::Result<()>,
) -> Result<Option<(PathBuf, u64)>, StorageError> {
    let _lock = lock(disk)?;
    // An interrupted recovery may be repeated, but half of a restore is not a log to recover.
    if Unfinished::read(disk)? == Some(Unfinished::Restore) {
        // This fails, with the advice to finish the restore.
        Unfinished::refuse(disk)?;
    }
    // The file and the offset of the last truncation.
    let mut end = None;
    // `walk` fails for any damage, and `recover` only for damage that the snapshot does not cover. Both only read.
    // This may take several rounds, because a missing segment is reported before damage in earlier ones.
    while walk(disk, None, 0, &mut Recovery::default()).is_err()
        && let Err(damage) = recover(disk, None, 0)
    {
        // The number is 0 if the damaged file is not a segment.
        let segment = damaged_segment(&damage).unwrap_or(0);
        let StorageError::Damaged { path, offset, what, .. } = damage else { return Err(damage) };
        let place = Some((path.clone(), offset));
        let is_repeated = place == end;
        end = place;
        // Give up if the last truncation has not helped, or if this one would leave nothing of the log.
        if is_repeated || (offset == 0 && numbers(disk, ..segment)?.is_empty()) {
            let advice = "The log cannot be truncated here: restore a backup";
            return Err(StorageError::Damaged { path, offset, what, advice });
        }
        for name in numbers(disk, segment..)?.into_iter().map(file_name) {
            keep(&name).map_err(StorageError::io(disk, &name))?;
        }
        truncate(disk, segment, offset as usize)?;
    }
    Ok(end)
}

/// Marks the directory, removes the later segments, and zeroes this one from `offset` on. At offset 0 it goes too.
fn truncate(disk: &dyn Disk, segment: u64, offset: usize) -> Result<(), StorageError> {
    let name = file_name(segment);
    let kept = if offset > 0 { Some(read_all(disk, &name)?) } else { None };
    // From here on, the directory opens only after a recovery has finished.
    Unfinished::Recovery.mark(disk)?;
    let first_dropped = if kept.is_some() { segment + 1 } else { segment };
    // The newest goes first, so that a crash leaves no gap.
    for number in numbers(disk, first_dropped..)?.into_iter().rev() {
        remove(disk, &file_name(number))?;
    }
    disk.sync_names().map_err(StorageError::io(disk, ""))?;
    let Some(bytes) = kept else { return Ok(()) };
    let zero_the_rest = || {
        let file = disk.open(&name)?;
        zero_from(&*file, &bytes, offset)?;
        file.sync()
    };
    zero_the_rest().map_err(StorageError::io(disk, &name))
}
