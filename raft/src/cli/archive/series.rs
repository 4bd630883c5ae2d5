//! Which files of an archive are kept.
//!
//! Invariant: a backup is deleted only if one of the same cluster with a later revision is intact. So the backups of an
//! empty cluster that has taken the place of a lost one never push out the last real one. The log goes only up to the
//! oldest backup that is left.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use super::backups::{BackupFile, Backups, files};
use super::log_file::{self, LogFile};
use crate::cli::arguments::seconds;
use crate::cli::files::{LOCKED_WHILE_UNFINISHED, UNFINISHED};

/// An unfinished file that has not grown for this long was left by a process that was killed. Earlier releases do not
/// lock theirs.
const ABANDONED_AFTER: Duration = Duration::from_secs(60 * 60);

/// The value of `--keep`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::cli) enum Keep {
    Count(NonZeroUsize),
    Time(Duration),
}

/// Parses the value of `--keep`.
pub(in crate::cli) fn keep(text: &str) -> Result<Keep, String> {
    if text.ends_with(char::is_alphabetic) {
        // In `7M` and `7m`, months and minutes differ only by their case.
        if text.ends_with('M') {
            return Err("write months as days, such as 90d, and minutes as 30min".to_owned());
        }
        return seconds(text).map(Keep::Time);
    }
    text.parse().map(Keep::Count).map_err(|_| "write a number of backups such as 7, or a time such as 7d".to_owned())
}

/// Deletes what `keep` does not cover. `latest` has just been verified. Returns the backups that stay only as the last
/// of their clusters.
pub(in crate::cli) fn prune(directory: &Path, latest: &Path, keep: Keep) -> io::Result<Vec<PathBuf>> {
    let Backups { readable: mut backups, unreadable } = Backups::list(directory)?;
    let Some(newest) = backups.iter().find(|backup| backup.path == latest).cloned() else { return Ok(Vec::new()) };
    // Those of other clusters go first.
    backups.sort_by_key(|backup| backup.cluster_id() == newest.cluster_id());
    let is_intact = |backup: &BackupFile| backup.path == latest || backup.check().is_ok();

    let mut spared = Vec::new();
    let mut deleted = Vec::new();
    match keep {
        Keep::Count(count) => {
            for place in 0..backups.len().saturating_sub(count.get()) {
                if backups[place].path != latest && is_superseded(&backups[place..], &is_intact) {
                    deleted.push(&backups[place].path);
                } else if backups[place].cluster_id() != newest.cluster_id() {
                    spared.push(backups[place].path.clone());
                }
            }
        }
        Keep::Time(time) => {
            // One clock that is ahead must not make everything look old.
            let now = SystemTime::now().min(UNIX_EPOCH + Duration::from_millis(newest.header.time_ms));
            let start = now.checked_sub(time).unwrap_or(UNIX_EPOCH);
            // The first moments of the kept time need the last backup before it.
            let is_base = |backup: &BackupFile| backup.is_older_than(start) && is_intact(backup);
            for (place, backup) in backups.iter().enumerate() {
                if is_superseded(&backups[place..], &is_base) {
                    deleted.push(&backup.path);
                }
            }
        }
    }
    // A file without a header holds nothing. It goes with the backups of its time, so that somebody can notice it.
    let last_deleted = deleted.iter().max().copied();
    deleted.extend(unreadable.iter().map(|file| &file.path).filter(|path| Some(*path) < last_deleted));
    for path in deleted {
        remove(path)?;
    }
    prune_log(directory)?;
    Ok(spared)
}

/// Whether one of the later backups of its cluster, which `can_replace`, makes the first of these dispensable.
fn is_superseded(backups: &[BackupFile], can_replace: &impl Fn(&BackupFile) -> bool) -> bool {
    let Some((backup, later)) = backups.split_first() else { return false };
    later.iter().rev().any(|other| other.cluster_id() == backup.cluster_id() && can_replace(other))
}

/// Deletes the log that no backup leads to. The entries after a gap come before their backup, and are the newest.
fn prune_log(directory: &Path) -> io::Result<()> {
    let mut oldest = BTreeMap::new();
    for backup in Backups::list(directory)?.readable {
        oldest.entry(backup.cluster_id()).or_insert(backup.revision());
    }
    for file in LogFile::list(directory)? {
        if oldest.get(&Some(file.cluster_id)).is_some_and(|revision| file.last <= *revision) {
            remove(&file.path)?;
        }
    }
    Ok(())
}

/// Deletes the oldest dispensable backups until they have freed this much, and returns them. Deletes none, and returns
/// `None`, if all of them would free less.
pub(in crate::cli) fn make_room(directory: &Path, missing_bytes: u64) -> io::Result<Option<Vec<PathBuf>>> {
    let backups = Backups::list(directory)?.readable;
    let mut chosen = Vec::new();
    let mut freed_bytes = 0;
    for (place, backup) in backups.iter().enumerate() {
        if freed_bytes < missing_bytes && is_superseded(&backups[place..], &|other| other.check().is_ok()) {
            chosen.push(backup.path.clone());
            freed_bytes += backup.bytes;
        }
    }
    if freed_bytes < missing_bytes {
        return Ok(None);
    }
    for path in &chosen {
        remove(path)?;
    }
    Ok(Some(chosen))
}

/// Deletes the unfinished files that killed processes have left.
pub(in crate::cli) fn remove_abandoned(directory: &Path) -> io::Result<()> {
    let is_unfinished = |name: &str| name.starts_with(UNFINISHED);
    let mut unfinished = files(directory, is_unfinished)?;
    // There is no such subdirectory without an archiver.
    unfinished.extend(files(&directory.join(log_file::DIRECTORY), is_unfinished).unwrap_or_default());
    for path in unfinished {
        if is_abandoned(&path).unwrap_or(false) {
            remove(&path)?;
        }
    }
    Ok(())
}

fn is_abandoned(path: &Path) -> io::Result<bool> {
    let file = fs::File::open(path)?;
    let metadata = file.metadata()?;
    if metadata.modified()?.elapsed().is_ok_and(|time| time > ABANDONED_AFTER) {
        return Ok(true);
    }
    // Its writer locks it before the first byte.
    let was_locked = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(LOCKED_WHILE_UNFINISHED));
    Ok(was_locked && metadata.len() > 0 && file.try_lock().is_ok())
}

/// Another process that shares the directory may have deleted the file already.
fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::backup::Writer;
    use crate::cli::archive::backups::name;
    use crate::cli::files::unfinished_file;
    use crate::services::backup::BackupHeader;
    use crate::services::raft::{ClusterId, Membership};

    const DAY: Duration = Duration::from_secs(86_400);

    /// Writes backups such as `a7@3!`: revision 7 of cluster `a`, taken on day 3, and with `!` damaged.
    fn write_series(directory: &Path, series: &str) -> Vec<PathBuf> {
        let write = |word: &str| {
            let (revision, day) = word[1..].trim_end_matches('!').split_once('@').unwrap();
            let time = DAY * day.parse().unwrap();
            let cluster_id = Some(ClusterId(word.as_bytes()[0].into()));
            let membership = Membership { cluster_id, ..Membership::default() };
            let revision = revision.parse().unwrap();
            let time_ms = time.as_millis() as u64;
            let header = BackupHeader { cluster: "c".into(), revision, term: 1, membership, node: 1, time_ms };
            let mut writer = Writer::new(Vec::new(), &header).unwrap();
            writer.write(&[7; 10_000]).unwrap();
            let (mut bytes, _) = writer.finish().unwrap();
            bytes[5_000] ^= u8::from(word.ends_with('!'));
            let path = directory.join(name(UNIX_EPOCH + time));
            fs::write(&path, bytes).unwrap();
            path
        };
        series.split(' ').map(write).collect()
    }

    fn left(series: &str, paths: &[PathBuf]) -> String {
        let words = series.split(' ').zip(paths).filter(|(_, path)| path.exists());
        words.map(|(word, _)| word).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_backup_goes_only_if_a_later_intact_one_of_its_cluster_covers_what_is_kept() {
        for (case, series, kept, expected) in [
            ("the oldest go", "a1@1 a2@2 a3@3", "2", "a2@2 a3@3"),
            ("a clock was ahead", "a8@400 a9@2 a18@3", "2", "a9@2 a18@3"),
            ("a clock is behind", "a1@5 a2@6 a3@1", "1", "a3@1"),
            ("the last of a lost cluster stays", "a8@1 a9@2 b1@3 b2@4", "1", "a9@2 b2@4"),
            ("unless it is damaged", "a8@1 a9@2! b1@3", "1", "a8@1 a9@2! b1@3"),
            ("the kept time needs one before it", "a1@1 a2@2 a3@5 a4@10", "7d", "a2@2 a3@5 a4@10"),
            ("which is intact", "a1@1 a2@2! a3@5 a4@10", "7d", "a1@1 a2@2! a3@5 a4@10"),
            ("one from the future goes too", "a1@400 a2@2 a4@10", "7d", "a2@2 a4@10"),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let paths = write_series(directory.path(), series);
            prune(directory.path(), paths.last().unwrap(), keep(kept).unwrap()).unwrap();
            assert_eq!(left(series, &paths), expected, "{case}");
        }
    }

    #[test]
    fn the_log_goes_only_up_to_the_oldest_backup_of_its_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let paths = write_series(directory.path(), "a10@1 a20@2 a30@3");
        let files = [(b'a', 11, 20), (b'a', 18, 21), (b'b', 1, 5)].map(|(cluster, first, last)| {
            let file = LogFile::new(directory.path(), ClusterId(cluster.into()), first, last);
            file.write(b"").unwrap();
            file
        });
        prune(directory.path(), &paths[2], keep("2").unwrap()).unwrap();
        assert_eq!(files.map(|file| file.path.exists()), [false, true, true]);
    }

    #[test]
    fn no_backup_is_given_up_unless_that_makes_enough_room() {
        let series = "a1@1 a2@2 a3@3";
        for (missing_bytes, expected) in [(1, "a2@2 a3@3"), (15_000, "a3@3"), (25_000, series)] {
            let directory = tempfile::tempdir().unwrap();
            let paths = write_series(directory.path(), series);
            assert_eq!(make_room(directory.path(), missing_bytes).unwrap().is_some(), expected != series);
            assert_eq!(left(series, &paths), expected);
        }
    }

    #[test]
    fn an_unfinished_file_goes_as_soon_as_its_writer_is_gone() {
        let directory = tempfile::tempdir().unwrap();
        let [running, killed] = [(); 2].map(|()| {
            let mut file = unfinished_file(directory.path()).unwrap();
            file.write_all(b"begun").unwrap();
            file
        });
        let (killed_file, killed_path) = killed.keep().unwrap();
        // A process that another test forks may keep the descriptor for a moment.
        killed_file.unlock().unwrap();
        let [recent, old] = ["new", "old"].map(|name| directory.path().join(format!("{UNFINISHED}{name}")));
        fs::write(&recent, "of an earlier release").unwrap();
        fs::File::create(&old).unwrap().set_modified(UNIX_EPOCH).unwrap();
        remove_abandoned(directory.path()).unwrap();
        assert_eq!([running.path(), &killed_path, &recent, &old].map(Path::exists), [true, false, true, false]);
    }

    #[test]
    fn a_number_counts_backups_and_a_unit_makes_it_a_time() {
        assert_eq!(keep("7"), Ok(Keep::Count(NonZeroUsize::new(7).unwrap())));
        assert_eq!(keep("7d"), Ok(Keep::Time(7 * DAY)));
        assert_eq!(keep("2 weeks"), Ok(Keep::Time(14 * DAY)));
        for refused in ["0", "0d", "1.5", "3M", "-1", "soon", ""] {
            assert!(keep(refused).is_err(), "{refused}");
        }
    }
}
