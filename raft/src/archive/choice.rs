//! Which history of an archive a command means. It takes one only if that is no guess.

use std::path::{Path, PathBuf};

use super::backup_file::{self, BackupFile};
use super::error::{ArchiveError, Doubt, Summary, Warning};
use super::history::{Archive, Contents, History};
use super::log_file;
use super::moment::{HistoryId, Moment, Point, Revisions};
use crate::backup::REVISION_JUMP_MIN;
use crate::rules;
use crate::services::raft::{ClusterId, Index};

/// What an operator has said about the history and the moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wanted {
    pub cluster_id: Option<ClusterId>,
    pub fork: Option<u32>,
    pub until: Option<Point>,
}

impl Wanted {
    fn names(self, id: HistoryId) -> bool {
        let is_its_cluster = self.cluster_id.is_none() || self.cluster_id == id.cluster_id;
        is_its_cluster && self.fork.is_none_or(|fork| fork == id.fork)
    }
}

/// What the choice needs to know about a history.
#[derive(Clone, Copy, Debug)]
struct Outline {
    id: HistoryId,
    has_backup: bool,
    /// Whether it has the moment that is wanted, by its first backup and its end.
    fits: bool,
    end: Index,
    /// The last date at which it ran.
    seen_ms: u64,
    /// The last date at which somebody has wanted it.
    used_ms: u64,
}

impl Archive {
    /// The history that is wanted, and what an operator should know about the rest of the directory.
    pub fn choose(&self, wanted: Wanted) -> Result<(History, Vec<Warning>), ArchiveError> {
        let Contents { histories, followed, damaged_record, mut without_header, renamed, last_fork } =
            self.contents()?;
        if histories.iter().all(|history| history.backups.is_empty()) {
            let damaged = without_header.pop().map(|(_, unreadable)| ArchiveError::Unreadable(unreadable));
            return Err(damaged.unwrap_or_else(|| ArchiveError::NoBackup(self.root.clone())));
        }
        let mut warnings = Vec::from_iter(log_file::find_stray(&*self.store, &self.root).map(Warning::StrayLogFile));
        warnings.extend(damaged_record.map(Warning::Unreadable));
        let (history, others) = self.choose_among(&histories, followed, wanted)?;
        warnings.extend(others.into_iter().map(Warning::OtherHistory));
        for (fork, unreadable) in without_header {
            // It may be all that shows a later history.
            if fork > history.id.fork && wanted.fork.is_none() && !history.outline(wanted.until).0.fits {
                return Err(unreadable.into());
            }
            warnings.push(Warning::Unreadable(unreadable));
        }
        let suffixed = history.suffixed_files();
        let is_missed = |path: &PathBuf| !suffixed.contains(path) && history.lacks_moment_of(path);
        warnings.extend(renamed.into_iter().filter(is_missed).map(Warning::RenamedBackup));
        warnings.extend(suffixed.into_iter().map(Warning::Suffixed));
        warnings.extend(history.backups_out_of_order().or_else(|| history.log_out_of_order()));
        if wanted.fork.is_none() && histories.iter().all(|history| history.id.fork < last_fork) {
            warnings.push(Warning::EmptyFork(self.directory(last_fork)));
        }
        if history.log_files.is_empty() && followed == Some(history.id) {
            warnings.push(Warning::NoLogFiles);
        }
        Ok((history.clone(), warnings))
    }

    /// Also returns the others that the operator may have meant.
    fn choose_among<'a>(
        &self,
        histories: &'a [History],
        followed: Option<HistoryId>,
        wanted: Wanted,
    ) -> Result<(&'a History, Vec<Summary>), ArchiveError> {
        let candidates = Vec::from_iter(histories.iter().filter(|history| wanted.names(history.id)));
        if let [only] = candidates[..]
            && !only.backups.is_empty()
        {
            return Ok((only, Vec::new()));
        }
        let is_candidate = |id: HistoryId| candidates.iter().any(|history| history.id == id);
        let (mut outlines, mut summaries): (Vec<_>, Vec<_>) =
            histories.iter().map(|history| history.outline(wanted.until)).unzip();
        outlines.retain(|outline| is_candidate(outline.id));
        let chosen = choose(&outlines, followed).and_then(|id| {
            let history = histories.iter().find(|history| history.id == id).expect("it is one of them");
            let is_interrupted = outlines.iter().any(|other| history.has_given_way_to(other, wanted.until));
            if is_interrupted { Err(Doubt::FitsSeveral) } else { Ok(history) }
        });
        match chosen {
            Ok(history) => {
                summaries.retain(|summary| summary.id != history.id && is_candidate(summary.id));
                Ok((history, summaries))
            }
            Err(doubt) => Err(ArchiveError::WhichHistory { directory: self.root.clone(), doubt, histories: summaries }),
        }
    }

    /// What the name of a backup means, if a wanted history has that file: its revision, whatever else ran at its time.
    pub(crate) fn resolve_name(&self, name: &str, wanted: Wanted) -> Result<Option<Wanted>, ArchiveError> {
        for history in self.histories()?.iter().filter(|history| wanted.names(history.id)) {
            if let Some(backup) = history.backups.iter().find(|backup| backup.path.ends_with(name)) {
                let HistoryId { cluster_id, fork } = history.id;
                return Ok(Some(Wanted {
                    cluster_id,
                    fork: Some(fork),
                    until: Some(Point::Revision(backup.revision())),
                }));
            }
        }
        Ok(None)
    }

    /// The last entry of a cluster's log in the directory itself, if it has one.
    pub(crate) fn log_end(&self, cluster_id: Option<ClusterId>) -> Option<Index> {
        let files = self.empty_history(HistoryId { cluster_id, fork: 0 }).log().files().ok()?;
        files.iter().map(|file| file.last).max()
    }
}

impl History {
    /// Whether a file is a backup of a moment that this history lacks.
    fn lacks_moment_of(&self, path: &Path) -> bool {
        let Ok(backup) = backup_file::open(&*self.archive.store, path) else { return false };
        let header = backup.header();
        let is_restorable =
            self.segments().iter().any(|segment| (segment.after..=segment.last).contains(&header.revision));
        header.membership.cluster_id != self.id.cluster_id || !is_restorable
    }

    /// Whether another history has ended between the two entries of this one around a time, as when a restore was
    /// tried and given up. That one may have the latest calls up to then, even if its files begin later.
    fn has_given_way_to(&self, other: &Outline, until: Option<Point>) -> bool {
        let Some(Point::Date(until_ms)) = until else { return false };
        // One that has begun between the other's end and that time is the other's successor.
        let successor_ms = other.seen_ms..=until_ms;
        let is_successor = self.backups.first().is_none_or(|first| successor_ms.contains(&first.header.time_ms));
        // An earlier time is simply not one of this history.
        let is_rival = other.id != self.id && other.has_backup && !is_successor && !self.begins_after(until_ms);
        is_rival && !self.has_moment_in(other.seen_ms.min(until_ms)..=other.seen_ms.max(until_ms))
    }

    fn outline(&self, until: Option<Point>) -> (Outline, Summary) {
        let end = self.end();
        let newest = self.backups.last();
        let backup_ms = newest.map_or(0, |backup| backup.header.time_ms);
        let survey = |backup: &BackupFile| {
            self.survey(backup.revision(), self.dates_at(backup).unwrap_or_else(|_| backup.dates()), end)
        };
        let reached = newest.map(|backup| survey(backup).reached);
        let last_call_ms = |backup: &BackupFile| survey(backup).last_call?.date_ms;
        // An operator has started a restored cluster on purpose. A fork may be an accident, so only its calls count.
        let used_ms = if self.id.fork == 0 {
            newest.and_then(last_call_ms).unwrap_or(0).max(backup_ms)
        } else {
            self.backups.iter().rev().find_map(last_call_ms).unwrap_or(0)
        };
        let seen_ms = reached.and_then(|reached| reached.date_ms).unwrap_or(0).max(backup_ms);
        // Only the record may know the end, and it has no date.
        let last = reached.filter(|reached| reached.revision == end).unwrap_or(Moment { revision: end, date_ms: None });
        let fits = self.backups.first().is_some_and(|first| match until {
            Some(Point::Revision(revision)) => Revisions { first: first.revision(), last: end }.contains(revision),
            Some(Point::Date(date_ms)) => !self.begins_after(date_ms) && date_ms <= seen_ms,
            None => false,
        });
        let outline = Outline { id: self.id, has_backup: newest.is_some(), fits, end, seen_ms, used_ms };
        (outline, Summary { id: self.id, newest_backup: newest.map(|backup| backup.path.clone()), last })
    }
}

impl Outline {
    /// Whether this history has taken the place of another. A restore jumps far ahead of its backup. Without such a
    /// lead, an empty cluster may have taken the place of a lost one, and only the operator knows.
    fn succeeds(&self, other: &Self) -> bool {
        if self.id.cluster_id == other.id.cluster_id {
            return self.id.fork > other.id.fork;
        }
        self.end.saturating_sub(other.end) >= REVISION_JUMP_MIN
    }
}

/// The only history with the wanted moment, or else the newest one. `followed` is the last that an archiver has read.
fn choose(outlines: &[Outline], followed: Option<HistoryId>) -> Result<HistoryId, Doubt> {
    match outlines.iter().filter(|outline| outline.fits).collect::<Vec<_>>()[..] {
        [] => {}
        [only] => return Ok(only.id),
        _ => return Err(Doubt::FitsSeveral),
    }
    let restorable: Vec<_> = outlines.iter().filter(|outline| outline.has_backup).collect();
    if restorable.is_empty() {
        return Err(Doubt::NoSuchHistory);
    }
    let is_newest = |own: &&&Outline| restorable.iter().all(|other| other.id == own.id || own.succeeds(other));
    let newest = restorable.iter().find(is_newest).ok_or(Doubt::Unrelated)?;
    let has_later_calls = |other: &Outline| {
        let is_unsaved_successor = other.succeeds(newest) && followed != Some(newest.id);
        followed == Some(other.id) || is_unsaved_successor || other.seen_ms > newest.used_ms
    };
    let is_given_up = outlines.iter().any(|other| other.id != newest.id && has_later_calls(other));
    if !rules::archive::newest_history_is_meant(is_given_up) {
        return Err(Doubt::LacksLatestCall);
    }
    Ok(newest.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A history such as `a0:5`: fork 0 of cluster `a`, last used and seen at 5. Cluster `r` is a restored one. With
    /// `*` it has the wanted moment, with `-` no backup, and with `>` the archiver has followed it last.
    fn outline(word: &str) -> Outline {
        let letter = word.as_bytes()[0];
        let id = HistoryId { cluster_id: Some(ClusterId(letter.into())), fork: word[1..2].parse().unwrap() };
        let date_ms = word[3..4].parse().unwrap();
        let end = if letter == b'r' { 1 << 40 } else { 18 };
        Outline {
            id,
            has_backup: !word.contains('-'),
            fits: word.contains('*'),
            end,
            seen_ms: date_ms,
            used_ms: date_ms,
        }
    }

    #[test]
    fn a_history_is_chosen_only_if_that_is_no_guess() {
        use Doubt::{FitsSeveral, LacksLatestCall, NoSuchHistory, Unrelated};
        for (case, words, expected) in [
            ("a restore", "a0:1 r0:2>", Ok("r0:2")),
            ("the same by release 0.1.5", "a0:1 r0:2", Ok("r0:2")),
            ("one that was given up", "a0:3 r0:2", Err(LacksLatestCall)),
            ("the same with a wrong clock", "a0:3> r0:9", Err(LacksLatestCall)),
            ("an empty cluster in the place of a lost one", "a0:1 b0:2>", Err(Unrelated)),
            ("a restore after that", "a0:1 b0:2 r0:3>", Ok("r0:3")),
            ("a fork with calls", "a0:1 a1:2>", Ok("a1:2")),
            ("one without", "a0:1 a1:0>", Err(LacksLatestCall)),
            ("its backup is yet to come", "a0:1 a1:0-", Err(LacksLatestCall)),
            ("a log that was left behind", "a0:1> r0:0-", Ok("a0:1")),
            ("a moment before the restore", "a0:1* r0:2>", Ok("a0:1")),
            ("a moment of both", "a0:3* r0:2*", Err(FitsSeveral)),
            ("only a log", "a0:0-", Err(NoSuchHistory)),
        ] {
            let outlines: Vec<_> = words.split(' ').map(outline).collect();
            let followed = words.split(' ').find(|word| word.contains('>')).map(|word| outline(word).id);
            assert_eq!(choose(&outlines, followed), expected.map(|word| outline(word).id), "{case}");
        }
    }
}
