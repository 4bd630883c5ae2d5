//! A directory of backups that are named after their times, of which the newest are kept.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io};

/// How the name of a backup begins until it is complete.
pub(super) const UNFINISHED: &str = ".traitwire-backup-";

/// An unfinished file that has not grown for this long was left by a process that was killed.
const ABANDONED_AFTER: Duration = Duration::from_secs(60 * 60);

/// The name of a backup. Names sort by time.
pub(super) fn name(time: SystemTime) -> String {
    let time = rcgen::date_time_ymd(1970, 1, 1) + time.duration_since(UNIX_EPOCH).unwrap_or_default();
    let (hour, minute, second, milli) = time.to_hms_milli();
    format!("{}T{hour:02}{minute:02}{second:02}.{milli:03}Z.backup", time.date())
}

/// The backups of a directory, oldest first. Files with other names are not part of the series.
pub(in crate::cli) fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    // The names of all backups are equal apart from their digits.
    let shape = |name: &str| name.replace(|character: char| character.is_ascii_digit(), "0");
    files(directory, |file| shape(file) == shape(&name(UNIX_EPOCH)))
}

/// Deletes the oldest backups until `keep` are left. `latest` is always one of them, even if the clock was set back.
pub(super) fn prune(directory: &Path, latest: &Path, keep: NonZeroUsize) -> io::Result<()> {
    let backups = list(directory)?;
    let others_newest_first = backups.iter().rev().filter(|file| *file != latest);
    for file in others_newest_first.skip(keep.get() - 1) {
        fs::remove_file(file)?;
    }
    Ok(())
}

/// Deletes the unfinished backups that killed processes have left.
pub(super) fn remove_abandoned(directory: &Path) -> io::Result<()> {
    for file in files(directory, |name| name.starts_with(UNFINISHED))? {
        if time_since_modified(&file).is_some_and(|time| time > ABANDONED_AFTER) {
            fs::remove_file(file)?;
        }
    }
    Ok(())
}

fn time_since_modified(file: &Path) -> Option<Duration> {
    let modified = file.metadata().ok()?.modified().ok()?;
    modified.elapsed().ok()
}

/// The regular files of a directory whose names are wanted, sorted by name.
fn files(directory: &Path, is_wanted: impl Fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_name().to_str().is_some_and(&is_wanted) && path.is_file() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_oldest_backups_and_abandoned_files_are_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let day = |day: u64| name(UNIX_EPOCH + Duration::from_millis(day * 86_400_000 + 3_723_004));
        assert_eq!(day(31), "1970-02-01T010203.004Z.backup");
        let kept = [format!("{UNFINISHED}new"), day(1), day(10), day(400), format!("mine-{}", day(3))];
        let create = |name: &String| fs::File::create(directory.path().join(name)).unwrap();
        kept.iter().chain(&[day(2), day(9)]).for_each(|name| drop(create(name)));
        create(&format!("{UNFINISHED}old")).set_modified(UNIX_EPOCH).unwrap();
        assert!(list(directory.path()).unwrap().last().unwrap().ends_with(day(400)));
        remove_abandoned(directory.path()).unwrap();
        prune(directory.path(), &directory.path().join(day(1)), NonZeroUsize::new(3).unwrap()).unwrap();
        let mut left: Vec<_> =
            fs::read_dir(&directory).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
        left.sort();
        assert_eq!(left, kept);
    }
}
