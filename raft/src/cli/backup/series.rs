//! A directory of backups that are named after their times, of which the newest are kept.

use std::num::NonZeroUsize;
use std::path::Path;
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

/// Deletes the oldest backups beside `latest`, which stays even if the clock was set back.
pub(super) fn prune(latest: &Path, keep: NonZeroUsize) -> io::Result<()> {
    let shape = |name: &str| name.replace(|it: char| it.is_ascii_digit(), "0");
    let mut others = Vec::new();
    for entry in fs::read_dir(latest.with_file_name("."))? {
        let entry = entry?;
        let (file, Ok(metadata)) = (entry.file_name(), entry.metadata()) else { continue };
        let Some(text) = file.to_str().filter(|_| metadata.is_file() && Some(&*file) != latest.file_name()) else {
            continue;
        };
        if shape(text) == shape(&name(UNIX_EPOCH)) {
            others.push(entry.path());
        } else if text.starts_with(UNFINISHED) && metadata.modified()?.elapsed().is_ok_and(|age| age > ABANDONED_AFTER)
        {
            fs::remove_file(entry.path())?;
        }
    }
    others.sort();
    others.iter().rev().skip(keep.get() - 1).try_for_each(fs::remove_file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_oldest_backups_and_abandoned_files_are_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let day = |day: u64| name(UNIX_EPOCH + Duration::from_millis(day * 86_400_000 + 3_723_004));
        assert_eq!(day(31), "1970-02-01T010203.004Z.backup");
        let kept = [format!("{UNFINISHED}new"), day(1), day(10), day(400), "mine.backup".to_owned()];
        let create = |name: &String| fs::File::create(directory.path().join(name)).unwrap();
        kept.iter().chain(&[day(2), day(9)]).for_each(|name| drop(create(name)));
        create(&format!("{UNFINISHED}old")).set_modified(UNIX_EPOCH).unwrap();
        prune(&directory.path().join(day(1)), NonZeroUsize::new(3).unwrap()).unwrap();
        let mut left: Vec<_> =
            fs::read_dir(&directory).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
        left.sort();
        assert_eq!(left, kept);
    }
}
