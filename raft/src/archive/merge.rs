//! Merges small log files, of which an archiver writes one every two seconds.
//!
//! A merged file has the usual format, and readers take each entry from any file that has it. Its parts go in a later
//! round, once it has been read back. So a kill at any point leaves each entry in some file.

use std::path::Path;
use std::time::{Duration, SystemTime};

use super::error::{ArchiveError, Obstacle};
use super::history::History;
use super::log_file::FULL_BYTES;
use super::moment::Revisions;
use crate::backup::records::write_record;
use crate::services::raft::Index;

/// Only files of this age are merged.
const MERGE_AFTER: Duration = Duration::from_secs(60 * 60);

/// A copy that has listed the directory before a file appeared may still need the others this long.
pub(super) const COPY_TIME_MAX: Duration = Duration::from_secs(30 * 60);

/// Fewer files are merged only if that makes a full one, since each merged file is copied again.
const PARTS_MIN: usize = 8;

/// How much of a merged file is written at once.
const WRITE_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq)]
struct File {
    revisions: Revisions,
    bytes: u64,
    age: Duration,
}

#[derive(Debug, Default, PartialEq)]
struct Plan {
    /// The files to write.
    merges: Vec<Revisions>,
    /// Files that are old enough to replace others, with those.
    replacements: Vec<(Revisions, Vec<Revisions>)>,
}

/// `files` are ordered by their first entries, and the longer of two first.
fn plan(files: &[File]) -> Plan {
    let mut plan = Plan::default();
    let mut group: Vec<File> = Vec::new();
    let mut group_bytes = 0;
    let mut rest = files;
    while let Some((file, later)) = rest.split_first() {
        let parts = later.iter().take_while(|other| other.revisions.last <= file.revisions.last);
        let parts: Vec<_> = parts.map(|part| part.revisions).collect();
        rest = &later[parts.len()..];
        if !parts.is_empty() && file.age >= COPY_TIME_MAX {
            plan.replacements.push((file.revisions, parts));
        }
        let is_small_and_old = file.bytes < FULL_BYTES && file.age >= MERGE_AFTER;
        let follows = group.last().is_none_or(|last| file.revisions.first <= last.revisions.last + 1);
        if !is_small_and_old || !follows {
            plan.merges.extend(merge_of_small_group(&std::mem::take(&mut group)));
            group_bytes = 0;
        }
        if is_small_and_old {
            group.push(*file);
            group_bytes += file.bytes;
        }
        if group_bytes >= FULL_BYTES {
            plan.merges.extend(range_of(&std::mem::take(&mut group)));
            group_bytes = 0;
        }
    }
    plan.merges.extend(merge_of_small_group(&group));
    plan
}

/// Leaves out the first files while they outweigh the others. So a byte is rewritten only to a file of twice the size.
fn merge_of_small_group(mut group: &[File]) -> Option<Revisions> {
    let mut bytes: u64 = group.iter().map(|file| file.bytes).sum();
    while let Some((first, others)) = group.split_first()
        && first.bytes > bytes - first.bytes
    {
        bytes -= first.bytes;
        group = others;
    }
    if group.len() >= PARTS_MIN { range_of(group) } else { None }
}

fn range_of(group: &[File]) -> Option<Revisions> {
    Some(Revisions { first: group.first()?.revisions.first, last: group.last()?.revisions.last })
}

/// A file from the future would otherwise never be merged. Within a minute, the clock of a file server may be ahead.
fn age(modified: SystemTime, now: SystemTime) -> Duration {
    match now.duration_since(modified) {
        Ok(age) => age,
        Err(ahead) if ahead.duration() > Duration::from_secs(60) => Duration::MAX,
        Err(_) => Duration::ZERO,
    }
}

impl History {
    /// A revision that even a slow copy has, whose `archive.json` is newer than its list of files. It goes by the ages
    /// of the files, so it does not matter how long an archiver has been running.
    pub(super) fn end_in_every_copy(&self) -> Index {
        let log = self.log();
        let now = log.store.now();
        let is_old = |path: &Path| log.store.stamp(path).is_ok_and(|stamp| age(stamp.modified, now) >= COPY_TIME_MAX);
        let log_end = self.log_files.iter().rfind(|file| is_old(&log.path(**file))).map_or(0, |file| file.last);
        let backup = self.backups.iter().rfind(|backup| is_old(&backup.path)).map_or(0, |backup| backup.revision());
        log_end.max(backup)
    }

    /// One round. A damaged file stays as it is, and neither replaces others nor stops the round.
    pub(super) fn merge(&self) -> Result<(), ArchiveError> {
        let log = self.log();
        let now = log.store.now();
        let mut files = Vec::new();
        for revisions in self.log_files.iter().copied() {
            if let Ok(stamp) = log.store.stamp(&log.path(revisions)) {
                files.push(File { revisions, bytes: stamp.bytes, age: age(stamp.modified, now) });
            }
        }
        files.sort_unstable_by_key(|file| (file.revisions.first, std::cmp::Reverse(file.revisions.last)));
        while let Some(damaged) = self.carry_out(&plan(&files), &mut files)? {
            files.retain(|file| file.revisions != damaged);
        }
        Ok(())
    }

    /// Keeps `files` up to date. Returns the first damaged file that it meets.
    fn carry_out(&self, plan: &Plan, files: &mut Vec<File>) -> Result<Option<Revisions>, ArchiveError> {
        let log = self.log();
        let within =
            |outer: Revisions, file: &File| outer.contains(file.revisions.first) && outer.contains(file.revisions.last);
        for (whole, parts) in &plan.replacements {
            if log.check(*whole, |_, _| {}).is_err() {
                return Ok(Some(*whole));
            }
            for path in parts.iter().map(|part| log.path(*part)) {
                log.store.remove(&path).map_err(ArchiveError::writing(&path))?;
            }
            files.retain(|file| file.revisions == *whole || !within(*whole, file));
        }
        for merged in plan.merges.iter().copied() {
            match self.write_merged(merged) {
                Ok(()) => files.retain(|file| !within(merged, file)),
                Err(ArchiveError::Interrupted(Obstacle::Unreadable(unreadable))) => {
                    return Ok(files.iter().map(|file| file.revisions).find(|file| log.path(*file) == unreadable.path));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    fn write_merged(&self, merged: Revisions) -> Result<(), ArchiveError> {
        let log = self.log();
        let cannot_write = ArchiveError::writing(&log.directory);
        let mut writer = log.begin(merged).map_err(&cannot_write)?;
        let mut entries = self.entries_after(merged.first - 1);
        let mut records = Vec::new();
        for index in merged.first..=merged.last {
            let (_, entry) = entries.next().ok_or_else(|| entries.obstacle())?;
            write_record(&entry, &mut records);
            if records.len() >= WRITE_BYTES || index == merged.last {
                writer.add(&records).map_err(&cannot_write)?;
                records.clear();
            }
        }
        writer.finish().map_err(&cannot_write)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An archiver that writes a file every 2 s, or at 16 MiB, and merges every 10 minutes. Returns the most files that
    /// it had beyond one for each 16 MiB, and how often it has written each byte.
    fn steady_week(bytes_per_s: u64) -> (u64, u64) {
        const ROUND: Duration = Duration::from_secs(600);
        let file_bytes = (2 * bytes_per_s).min(FULL_BYTES);
        let mut files: Vec<File> = Vec::new();
        let mut count = 0;
        let mut extra_files_max = 0;
        let mut merged_bytes = 0;
        let mut full_files = 0;
        for _ in 0..7 * 24 * 6 {
            files.iter_mut().for_each(|file| file.age += ROUND);
            for _ in 0..ROUND.as_secs() * bytes_per_s / file_bytes {
                count += 1;
                let revisions = Revisions { first: count, last: count };
                files.push(File { revisions, bytes: file_bytes, age: Duration::ZERO });
            }
            let Plan { merges, replacements } = plan(&files);
            for revisions in merges {
                let bytes = (revisions.last - revisions.first + 1) * file_bytes;
                files.push(File { revisions, bytes, age: Duration::ZERO });
                merged_bytes += bytes;
            }
            let file_count = full_files + files.len() as u64;
            extra_files_max = extra_files_max.max(file_count.saturating_sub(count * file_bytes / FULL_BYTES));
            let replaced: Vec<_> = replacements.into_iter().flat_map(|(_, parts)| parts).collect();
            files.retain(|file| replaced.binary_search_by_key(&order(file.revisions), |part| order(*part)).is_err());
            files.sort_by_key(|file| order(file.revisions));
            // Full files that have replaced their parts never change again, and would only slow this down.
            let done = files.iter().take_while(|file| file.bytes >= FULL_BYTES && file.age > MERGE_AFTER).count();
            files.drain(..done);
            full_files += done as u64;
        }
        (extra_files_max, 1 + merged_bytes.div_ceil(count * file_bytes))
    }

    fn order(file: Revisions) -> (u64, std::cmp::Reverse<u64>) {
        (file.first, std::cmp::Reverse(file.last))
    }

    #[test]
    fn a_week_of_steady_calls_leaves_few_files_and_rewrites_each_byte_only_a_few_times() {
        let rates: &[u64] = &[3_000, 100, 20_000, 100_000, 3_000_000, 5_000_000];
        for bytes_per_s in &rates[..crate::test_volume::volume(1, rates.len())] {
            let (extra_files, writes) = steady_week(*bytes_per_s);
            assert!(extra_files <= 5_000 && writes <= 8, "{bytes_per_s} bytes a second: {extra_files}, {writes}");
        }
    }
}
