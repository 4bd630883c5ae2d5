//! Pruning, merging and reading, on files in memory whose entries and states mean nothing.

mod doubts;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use traitwire::sync::Mutex;

use super::backup_file::name;
use super::choice::Wanted;
use super::error::{ArchiveError, Obstacle};
use super::history::{Archive, History};
use super::memory::MemoryStore;
use super::merge::COPY_TIME_MAX;
use super::moment::{HistoryId, Point, Revisions};
use super::progress::Unwatched;
use super::record::{Followed, HighWater, Keep, Record};
use super::store::Store as _;
use crate::backup::Writer;
use crate::backup::records::write_record;
use crate::services::backup::BackupHeader;
use crate::services::raft::{ClusterId, Command, Entry, Index, Membership, Payload};

const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);
const WEEK: Keep = Keep::Time(Duration::from_secs(7 * 86_400));
const FIRST: HistoryId = HistoryId { cluster_id: Some(ClusterId(b'a' as u128)), fork: 0 };

fn count(count: usize) -> Keep {
    Keep::Count(NonZeroUsize::new(count).unwrap())
}

#[derive(Clone)]
struct Files {
    store: MemoryStore,
    now: Arc<Mutex<Duration>>,
}

impl Files {
    /// It is day 10.
    fn new() -> Self {
        let now = Arc::new(Mutex::new(10 * DAY));
        let clock = now.clone();
        Self { store: MemoryStore::new(move || UNIX_EPOCH + *clock.lock()), now }
    }

    fn copy(&self) -> Self {
        Self { store: self.store.copy(), now: self.now.clone() }
    }

    fn pass(&self, time: Duration) {
        *self.now.lock() += time;
    }

    fn archive(&self) -> Archive {
        Archive::new(Arc::new(self.store.clone()), Path::new("archive"))
    }

    fn history(&self) -> History {
        self.archive().history(FIRST).unwrap()
    }

    /// Writes backups such as `a7@3!`: revision 7 of cluster `a`, taken on day 3, and with `!` damaged. Its term is its
    /// revision, and its log time as many days. `A` is the first fork of `a`.
    fn add_backups(&self, series: &str) -> Vec<PathBuf> {
        let write = |word: &str| {
            let (revision, day) = word[1..].trim_end_matches('!').split_once('@').unwrap();
            let time = DAY * day.parse().unwrap();
            let letter = word.as_bytes()[0];
            let cluster_id = Some(ClusterId(letter.to_ascii_lowercase().into()));
            let membership = Membership { cluster_id, ..Membership::default() };
            let revision = revision.parse().unwrap();
            let time_ms = time.as_millis() as u64;
            let header = BackupHeader { cluster: "c".into(), revision, term: revision, membership, node: 1, time_ms };
            let clocks = format!(r#"{{"time_ms":{}}}"#, revision * DAY.as_millis() as u64);
            let mut writer = Writer::new(Vec::new(), &header).unwrap();
            writer.write(&[&(clocks.len() as u64).to_le_bytes(), clocks.as_bytes(), &[7; 70_000]].concat()).unwrap();
            let (mut bytes, _) = writer.finish().unwrap();
            bytes[69_000] ^= u8::from(word.ends_with('!'));
            let path = self.archive().directory(letter.is_ascii_uppercase().into()).join(name(UNIX_EPOCH + time));
            self.store.write(&path, bytes);
            path
        };
        series.split(' ').map(write).collect()
    }

    /// Each entry has its index as its term.
    fn add_log(&self, first: Index, last: Index) -> PathBuf {
        let mut records = Vec::new();
        (first..=last).for_each(|term| write_record(&Entry { term, payload: Payload::Blank }, &mut records));
        let log = self.archive().empty_history(FIRST).log();
        log.write(Revisions { first, last }, &records).unwrap();
        log.path(Revisions { first, last })
    }

    fn left(&self, series: &str, paths: &[PathBuf]) -> String {
        let words = series.split(' ').zip(paths).filter(|(_, path)| self.store.stamp(path).is_ok());
        words.map(|(word, _)| word).collect::<Vec<_>>().join(" ")
    }

    /// The first and the last revision of each span, if `verify` finds nothing wrong.
    fn spans(&self) -> Vec<(Index, Index)> {
        let report = self.history().verify(&Unwatched).unwrap();
        assert!(report.gaps.is_empty() && report.damaged.is_empty(), "{:?}, {:?}", report.gaps, report.damaged);
        report.spans.iter().map(|(first, last)| (first.revision, last.revision)).collect()
    }

    /// What an archiver does now and then. It fails once it is killed.
    fn tidy(&self, keep: Keep) -> Result<(), ArchiveError> {
        self.archive().prune(&[keep], None, None)?;
        self.history().merge()
    }
}

/// How far the log can be read, and why not further.
fn read(history: &History, after: Index) -> (Index, Obstacle) {
    let mut entries = history.entries_after(after);
    let terms: Vec<_> = entries.by_ref().map(|(_, entry)| entry.term).collect();
    assert_eq!(terms, Vec::from_iter(after + 1..=entries.last_index()));
    (entries.last_index(), entries.obstacle())
}

#[test]
fn entries_are_admitted_only_where_no_file_contradicts_them() {
    let files = Files::new();
    files.add_backups("a30@1");
    files.add_log(11, 20);
    // The entry with the index `odd` has another term than in the log file or the backup.
    for (first, last, odd, expected) in [
        (11, 25, 0, true),
        (5, 12, 12, false),
        (15, 25, 20, false),
        (15, 25, 21, true),
        (21, 31, 0, true),
        (21, 31, 30, false),
    ] {
        let mut records = Vec::new();
        for index in first..=last {
            write_record(&Entry { term: if index == odd { 1 } else { index }, payload: Payload::Blank }, &mut records);
        }
        assert_eq!(files.history().admits(Revisions { first, last }, &records), expected, "{first} to {last}, {odd}");
    }
}

#[test]
fn a_seam_shows_the_files_of_two_histories_to_all_work_that_crosses_it() {
    let files = Files::new();
    files.add_log(11, 20);
    let mut records = Vec::new();
    (20..=30).for_each(|_| write_record(&Entry { term: 30, payload: Payload::Blank }, &mut records));
    files.history().log().write(Revisions { first: 20, last: 30 }, &records).unwrap();
    for (base, last, expected) in [(10, 30, true), (20, 30, true), (21, 30, false), (10, 19, false)] {
        assert_eq!(files.history().contradiction(base, last).is_some(), expected, "from {base} to {last}");
    }
}

#[test]
fn a_backup_may_have_the_log_time_of_an_entry_in_an_earlier_file() {
    let record = |term, day: u32| {
        let at = (day * DAY).as_millis();
        let json = format!(r#"{{"id":1,"at":{at},"action":{{"run":{{"command":null}}}}}}"#);
        let mut record = Vec::new();
        write_record(&Entry { term, payload: Payload::Command(Command::from_json(json).unwrap()) }, &mut record);
        record
    };
    for (earlier_day, expected) in [(3, true), (2, false)] {
        let files = Files::new();
        files.add_backups("a1@1 a3@3");
        files.history().log().write(Revisions { first: 2, last: 2 }, &record(2, earlier_day)).unwrap();
        assert_eq!(files.history().admits(Revisions { first: 3, last: 3 }, &record(3, 2)), expected, "{earlier_day}");
    }
}

#[test]
fn a_tail_reaches_back_over_blank_entries_to_one_with_a_log_time() {
    let files = Files::new();
    let command = Command::from_json(r#"{"format":4,"term":1,"at":9,"decision":"free_keys"}"#.to_owned()).unwrap();
    let mut record = Vec::new();
    write_record(&Entry { term: 1, payload: Payload::Command(command) }, &mut record);
    files.archive().empty_history(FIRST).log().write(Revisions { first: 10, last: 10 }, &record).unwrap();
    files.add_log(11, 40);
    let tail = |first| files.history().last_entries(first, 40).map(|(checksums, witness)| (checksums.len(), witness));
    assert_eq!([tail(10), tail(11), tail(5)], [Some((31, Some(10))), Some((16, None)), None]);
}

#[test]
fn a_clock_that_has_jumped_ahead_and_back_between_two_backups_hides_no_call() {
    let files = Files::new();
    files.add_backups("a1@1 a5@4");
    let mut records = Vec::new();
    for day in [2, 8, 3, 4, 5, 9] {
        let wall = (day * DAY).as_millis();
        let json = format!(r#"{{"id":1,"at":0,"wall":{wall},"action":{{"run":{{"command":null}}}}}}"#);
        write_record(&Entry { term: 1, payload: Payload::Command(Command::from_json(json).unwrap()) }, &mut records);
    }
    files.archive().empty_history(FIRST).log().write(Revisions { first: 2, last: 7 }, &records).unwrap();

    let history = files.history();
    let day_6 = (6 * DAY).as_millis() as u64;
    assert_eq!(history.first_since(Point::Date(day_6)), Some(3));
    assert_eq!(history.end_for_date(day_6), Some(7));
    assert!(matches!(history.place_of(day_6), Err(ArchiveError::TwoReadings { .. })));
}

#[test]
fn a_damaged_file_ends_the_log_unless_another_one_has_its_entries() {
    let files = Files::new();
    let paths = [(1, 4), (3, 6), (5, 8), (12, 13)].map(|(first, last)| files.add_log(first, last));
    assert_eq!(read(&files.history(), 1), (8, Obstacle::Missing(Revisions { first: 9, last: 11 })));
    assert_eq!(read(&files.history(), 11), (13, Obstacle::EndsBefore));
    files.store.write(&paths[2], Vec::new());
    assert!(matches!(read(&files.history(), 0), (6, Obstacle::Unreadable(file)) if file.path == paths[2]));
}

#[test]
fn a_backup_goes_only_if_a_later_intact_one_of_its_history_covers_what_is_kept() {
    for (case, series, keep, expected) in [
        ("the oldest go", "a1@1 a2@2 a3@3", count(2), "a2@2 a3@3"),
        ("a clock was ahead", "a8@400 a9@2 a18@3", count(2), "a9@2 a18@3"),
        ("a clock is behind", "a1@15 a2@16 a3@10", count(1), "a3@10"),
        ("it was behind", "a1@5 a2@6 a3@1 a4@7", count(1), "a4@7"),
        ("a copy has collected two histories", "a1@1 a2@5 a3@6 a9@2", count(1), "a3@6 a9@2"),
        ("the last of a lost cluster stays", "a8@1 a9@2 b1@3 b2@4", count(1), "a9@2 b2@4"),
        ("unless it is damaged", "a8@1 a9@2! b1@3", count(1), "a8@1 a9@2! b1@3"),
        ("a fork replaces nothing before it", "a8@1 a9@2 A12@3 A13@4", count(1), "a9@2 A13@4"),
        ("the kept time needs one before it", "a1@1 a2@2 a5@5 a10@10", WEEK, "a2@2 a5@5 a10@10"),
        ("which is intact", "a1@1 a2@2! a5@5 a10@10", WEEK, "a1@1 a2@2! a5@5 a10@10"),
        ("age counts from the newest intact one", "a1@1 a2@2 a5@5 a10@10!", WEEK, "a1@1 a2@2 a5@5 a10@10!"),
        ("one from the future goes too", "a1@400 a2@2 a10@10", WEEK, "a2@2 a10@10"),
        ("all clocks have jumped ahead", "a1@1 a2@2 a3@10", WEEK, "a1@1 a2@2 a3@10"),
        ("a lost cluster ages with its successor", "a1@1 a2@2 b2@3 b9@10", WEEK, "a2@2 b2@3 b9@10"),
    ] {
        let files = Files::new();
        let paths = files.add_backups(series);
        let histories = files.archive().histories().unwrap();
        files.archive().prune(&[keep], histories.last().map(|history| history.id), None).unwrap();
        assert_eq!(files.left(series, &paths), expected, "{case}");
    }
}

#[test]
fn another_command_deletes_only_what_the_archiver_would() {
    let series = "a1@1 a2@2 a5@5 a10@10";
    for (case, recorded, has_log, expected, is_held_back) in [
        ("a plain series", None, false, "a10@10", false),
        ("an archive of release 0.1.5", None, true, "a2@2 a5@5 a10@10", true),
        ("a recorded count", Some(count(2)), true, "a5@5 a10@10", true),
        ("a short time", Some(Keep::Time(HOUR)), true, "a5@5 a10@10", true),
    ] {
        let files = Files::new();
        let paths = files.add_backups(series);
        if has_log {
            files.add_log(2, 10);
        }
        if let Some(keep) = recorded {
            Record::new(keep, None).write(&files.store, Path::new("archive")).unwrap();
        }
        files.store.leave_free(Some(0));
        let pruned = files.archive().prune_series(count(1), None).unwrap();
        assert_eq!((files.left(series, &paths).as_str(), pruned.is_held_back), (expected, is_held_back), "{case}");
    }
}

#[test]
fn no_backup_is_given_up_unless_that_makes_enough_room_with_its_log() {
    let series = "a1@1 a5000@2 a5001@3";
    for (missing_bytes, expected) in
        [(1, "a5000@2 a5001@3"), (130_000, "a5000@2 a5001@3"), (200_000, "a5001@3"), (210_000, series)]
    {
        let files = Files::new();
        let paths = files.add_backups(series);
        let log = files.add_log(2, 4_999);
        assert_eq!(files.archive().make_room(missing_bytes).unwrap().is_some(), expected != series);
        assert_eq!(
            (files.left(series, &paths).as_str(), files.store.stamp(&log).is_ok()),
            (expected, expected == series)
        );
    }
}

#[test]
fn files_that_the_archiver_has_recorded_are_missed() {
    let files = Files::new();
    files.add_backups("a5@1");
    files.add_log(6, 9);
    let followed = Followed { history: FIRST, high_water: HighWater { revision: 12, last_nonce: None } };
    Record::new(WEEK, Some(followed)).write(&files.store, Path::new("archive")).unwrap();
    let (history, _) = files.archive().choose(Wanted::default()).unwrap();
    let missing = Revisions { first: 10, last: 12 };
    assert_eq!(history.verify(&Unwatched).unwrap().gaps, [missing]);
    let Err(ArchiveError::OutOfReach(error)) = history.route(None, &Unwatched) else { panic!("it has a route") };
    assert_eq!((error.obstacle, error.before.unwrap().revision), (Obstacle::Missing(missing), 9));
    assert!(history.route(Some(Point::Revision(9)), &Unwatched).is_ok());
}

#[test]
fn every_copy_has_the_files_that_are_older_than_a_copy_takes() {
    let files = Files::new();
    files.add_backups("a5@1");
    let mut ends = Vec::new();
    for last in [6, 7, 8, 9] {
        files.add_log(last, last);
        ends.push(files.history().end_in_every_copy());
        files.pass(COPY_TIME_MAX / 2);
    }
    assert_eq!(ends, [0, 0, 6, 7]);
}

/// Three backups, and the log up to revision 60 in small files. A second archiver has cut it elsewhere.
fn old_archive() -> Files {
    let files = Files::new();
    files.add_backups("a1@1 a20@2 a40@10");
    (1..30).for_each(|number| drop(files.add_log(2 * number + 1, 2 * number + 2)));
    (0..9).for_each(|number| drop(files.add_log(5 * number + 2, 5 * number + 6)));
    files.pass(HOUR);
    assert_eq!(files.spans(), [(1, 60)]);
    files
}

#[test]
fn a_kill_at_any_point_of_pruning_and_merging_loses_nothing_and_the_next_round_finishes() {
    for changes in 0.. {
        let files = old_archive();
        files.store.kill_after(Some(changes));
        let killed = files.tidy(WEEK).and_then(|()| {
            files.pass(COPY_TIME_MAX);
            files.tidy(WEEK)
        });
        assert!(matches!(files.spans()[..], [(1 | 20, 60)]), "after {changes} changes");
        files.store.kill_after(None);
        for _ in 0..2 {
            files.tidy(WEEK).unwrap();
            files.pass(COPY_TIME_MAX);
        }
        assert_eq!((files.spans(), files.history().log_files.len()), (vec![(20, 60)], 1), "after {changes} changes");
        if killed.is_ok() {
            assert!(changes > 30);
            break;
        }
    }
}

#[test]
fn readers_and_a_second_archiver_go_on_whenever_the_parts_of_a_merged_file_vanish() {
    let old = old_archive();
    for calls in 0..crate::test_volume::volume(60, 300) {
        let intruded = || {
            let files = old.copy();
            let other = files.clone();
            files.store.intrude_after(calls, move || {
                other.tidy(count(3)).unwrap();
                other.pass(COPY_TIME_MAX);
                other.tidy(count(3)).unwrap();
            });
            files
        };
        assert_eq!(intruded().spans(), [(1, 60)], "after {calls} calls");
        assert_eq!(read(&intruded().history(), 1), (60, Obstacle::EndsBefore), "after {calls} calls");
        assert_eq!(intruded().history().route(None, &Unwatched).unwrap().target().revision, 60);
        let files = intruded();
        files.tidy(count(3)).unwrap();
        assert_eq!(files.spans(), [(1, 60)], "after {calls} calls");
    }
}

#[test]
fn a_copy_finds_each_file_that_it_has_listed_or_one_in_its_place() {
    let files = old_archive();
    let mut listings = Vec::new();
    for _ in 0..8 {
        listings.push(files.store.paths());
        files.tidy(count(3)).unwrap();
        files.pass(COPY_TIME_MAX / 3);
        for listing in listings.iter().rev().take(3) {
            let copy = Files::new();
            for path in listing {
                files.store.read(path).into_iter().for_each(|bytes| copy.store.write(path, bytes));
            }
            assert_eq!(copy.spans(), [(1, 60)]);
        }
    }
    assert_eq!(files.history().log_files.len(), 1);
}

#[test]
fn a_merged_file_that_is_damaged_replaces_nothing_and_is_written_again() {
    let files = old_archive();
    files.tidy(count(3)).unwrap();
    let merged = files.history().log().path(Revisions { first: 2, last: 60 });
    let with_parts = files.history().log_files;
    files.store.rot(&merged, |bytes| bytes[100] ^= 1);
    files.pass(COPY_TIME_MAX);
    files.tidy(count(3)).unwrap();
    assert_eq!(files.history().log_files, with_parts);
    assert_eq!(files.spans(), [(1, 60)]);
}
