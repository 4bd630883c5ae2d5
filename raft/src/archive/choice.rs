//! Which history of an archive a command means. It takes one only if that is no guess.

use super::backup_file::{BackupFile, Backups};
use super::error::{ArchiveError, Doubt, Summary, Warning};
use super::history::{Archive, History};
use super::log_file;
use super::moment::{HistoryId, Moment, Point, Revisions};
use crate::backup::REVISION_JUMP_MIN;
use crate::bugs::archive::ArchiveBug;
use crate::services::raft::{ClusterId, Index};

/// What an operator has said about the history and the moment.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wanted {
    pub cluster_id: Option<ClusterId>,
    pub fork: Option<u32>,
    pub until: Option<Point>,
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
        let (history, mut warnings) = self.choose_among_readable(wanted)?;
        for (fork, unreadable) in self.backups_without_header()? {
            // It may be all that shows a later history.
            if fork > history.id.fork && wanted.fork.is_none() && !history.outline(wanted.until).0.fits {
                return Err(unreadable.into());
            }
            warnings.push(Warning::Unreadable(unreadable));
        }
        warnings.extend(history.backups_out_of_order());
        let followed = self.record().ok().flatten().and_then(|record| record.followed);
        if history.log_files.is_empty() && followed.is_some_and(|followed| followed.history == history.id) {
            warnings.push(Warning::NoLogFiles);
        }
        Ok((history, warnings))
    }

    fn choose_among_readable(&self, wanted: Wanted) -> Result<(History, Vec<Warning>), ArchiveError> {
        let mut histories = self.histories()?;
        if histories.iter().all(|history| history.backups.is_empty()) {
            return Err(self.no_backup());
        }
        let mut warnings = Vec::from_iter(log_file::find_stray(&*self.store, &self.root).map(Warning::StrayLogFile));
        let record = self.record().unwrap_or_else(|unreadable| {
            warnings.push(Warning::Unreadable(unreadable));
            None
        });
        let followed = record.and_then(|record| record.followed).map(|followed| followed.history);
        // A copy may lack all files of the history that has the latest calls.
        if let Some(followed) = followed
            && histories.iter().all(|history| history.id != followed)
        {
            histories.push(self.empty_history(followed));
        }
        let is_named = |id: HistoryId| {
            let is_its_cluster = wanted.cluster_id.is_none() || wanted.cluster_id == id.cluster_id;
            is_its_cluster && wanted.fork.is_none_or(|fork| fork == id.fork)
        };
        let named: Vec<_> = (0..histories.len()).filter(|place| is_named(histories[*place].id)).collect();
        if let [only] = named[..]
            && !histories[only].backups.is_empty()
        {
            return Ok((histories.swap_remove(only), warnings));
        }
        let (mut outlines, mut summaries): (Vec<_>, Vec<_>) =
            histories.iter().map(|history| history.outline(wanted.until)).unzip();
        outlines.retain(|outline| is_named(outline.id));
        let is_interrupted = |id: HistoryId| {
            let history = histories.iter().find(|history| history.id == id).expect("it is one of them");
            outlines.iter().any(|other| history.has_given_way_to(other, wanted.until))
        };
        let id = match choose(&outlines, followed) {
            Ok(id) if is_interrupted(id) => Err(Doubt::FitsSeveral),
            chosen => chosen,
        };
        let id = match id {
            Ok(id) => id,
            Err(doubt) => {
                return Err(ArchiveError::WhichHistory { directory: self.root.clone(), doubt, histories: summaries });
            }
        };
        summaries.retain(|summary| summary.id != id && is_named(summary.id));
        warnings.extend(summaries.into_iter().map(Warning::OtherHistory));
        let chosen = histories.into_iter().find(|history| history.id == id).expect("it is one of them");
        Ok((chosen, warnings))
    }

    fn no_backup(&self) -> ArchiveError {
        let unreadable = Backups::list(&self.store, &self.root).ok().and_then(|mut backups| backups.unreadable.pop());
        unreadable.map_or_else(|| ArchiveError::NoBackup(self.root.clone()), ArchiveError::Unreadable)
    }

    /// The last entry of a cluster's log in the directory itself, if it has one.
    pub(crate) fn log_end(&self, cluster_id: Option<ClusterId>) -> Option<Index> {
        let files = self.empty_history(HistoryId { cluster_id, fork: 0 }).log().files().ok()?;
        files.iter().map(|file| file.last).max()
    }
}

impl History {
    /// Whether another history has run since this one's last entry before a time, as while a restore was being tried.
    /// That one has the latest calls up to then.
    fn has_given_way_to(&self, other: &Outline, until: Option<Point>) -> bool {
        let Some(Point::Date(until_ms)) = until else { return false };
        let has_begun = self.backups.first().is_some_and(|first| first.header.time_ms < other.seen_ms);
        let is_between = other.id != self.id && other.has_backup && has_begun && other.seen_ms <= until_ms;
        is_between && !self.has_moment_in(other.seen_ms..=until_ms)
    }

    fn outline(&self, until: Option<Point>) -> (Outline, Summary) {
        let end = self.end();
        let newest = self.backups.last();
        let backup_ms = newest.map_or(0, |backup| backup.header.time_ms);
        let survey = |backup: &BackupFile| {
            self.survey(backup.revision(), self.dates_at(backup).unwrap_or_else(|_| backup.dates()), end)
        };
        let last = Moment { revision: end, date_ms: newest.and_then(|backup| survey(backup).reached.date_ms) };
        let last_call_ms = |backup: &BackupFile| survey(backup).last_call?.date_ms;
        // An operator has started a restored cluster on purpose. A fork may be an accident, so only its calls count.
        let used_ms = if self.id.fork == 0 {
            newest.and_then(last_call_ms).unwrap_or(0).max(backup_ms)
        } else {
            self.backups.iter().rev().find_map(last_call_ms).unwrap_or(0)
        };
        let seen_ms = last.date_ms.unwrap_or(0).max(backup_ms);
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
    if is_given_up && !ArchiveBug::HighestRevisionWins.is_seeded() {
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
