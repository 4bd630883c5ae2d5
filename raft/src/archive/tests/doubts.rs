//! Archives whose files leave a doubt, which a command must refuse or warn of.

use std::path::Path;

use super::{DAY, FIRST, Files, WEEK};
use crate::archive::choice::Wanted;
use crate::archive::error::{ArchiveError, Doubt, Warning};
use crate::archive::moment::{HistoryId, Point, Revisions};
use crate::archive::progress::Unwatched;
use crate::archive::record::{Followed, HighWater, Record};
use crate::archive::rerun::Departures;
use crate::archive::store::Store as _;
use crate::backup::records::write_record;
use crate::services::raft::{Command, Entry, Payload};

#[test]
fn backups_whose_dates_contradict_their_revisions_get_a_warning_unless_a_log_joins_them() {
    for (series, has_log, is_warned) in [
        ("a1@1 a3@6 a9@2", false, true),
        ("a1@1 a3@6 a9@2", true, false),
        ("a1@1 a3@400 a9@2", false, false),
        ("a1@1 a3@2 a9@6", false, false),
    ] {
        let files = Files::new();
        let paths = files.add_backups(series);
        if has_log {
            files.add_log(2, 9);
        }
        let (_, warnings) = files.archive().choose(Wanted::default()).unwrap();
        let warning = Warning::OutOfOrder { lower: paths[1].clone(), higher: paths[2].clone() };
        assert_eq!(warnings.contains(&warning), is_warned, "{series}");
    }
}

#[test]
fn a_log_with_a_later_date_than_the_backup_after_its_gap_gets_a_warning() {
    for (series, is_warned) in [("a1@1 a9@2", true), ("a1@1 a9@6", false)] {
        let files = Files::new();
        let paths = files.add_backups(series);
        let wall = (4 * DAY).as_millis();
        let call = Command::from_json(format!(r#"{{"id":1,"at":9,"wall":{wall},"action":"timer"}}"#)).unwrap();
        let mut record = Vec::new();
        write_record(&Entry { term: 1, payload: Payload::Command(call) }, &mut record);
        files.history().log().write(Revisions { first: 2, last: 2 }, &record).unwrap();
        let (_, warnings) = files.archive().choose(Wanted::default()).unwrap();
        let warning = Warning::LogOutOfOrder { lower: 2, higher: paths[1].clone() };
        assert_eq!(warnings.contains(&warning), is_warned, "{series}");
    }
}

#[test]
fn a_copy_without_its_log_does_not_pass_for_a_series() {
    let files = Files::new();
    files.add_backups("a5@1 a9@2");
    let warnings = || files.archive().choose(Wanted::default()).unwrap().1;
    assert_eq!(warnings(), []);
    let followed = Followed { history: FIRST, high_water: HighWater::default() };
    Record::new(WEEK, Some(followed)).write(&files.store, Path::new("archive")).unwrap();
    assert_eq!(warnings(), [Warning::NoLogFiles]);
}

#[test]
fn a_fork_whose_backups_are_gone_gets_a_warning() {
    let files = Files::new();
    files.add_backups("a5@1");
    files.store.write(Path::new("archive/fork-1/compressed.gz"), vec![7]);
    let (_, warnings) = files.archive().choose(Wanted::default()).unwrap();
    assert_eq!(warnings, [Warning::EmptyFork("archive/fork-1".into())]);
}

#[test]
fn a_rerun_says_so_if_it_cannot_begin_at_the_first_backup() {
    let files = Files::new();
    files.add_backups("a5@1 a9@2");
    let route = files.history().route_for_rerun(None, &Departures::default(), &Unwatched).unwrap();
    assert_eq!(route.warnings, [Warning::RerunBeginsAfter(9)]);
}

#[test]
fn a_time_just_before_a_fork_is_not_one_of_that_fork() {
    let files = Files::new();
    files.add_backups("a9@1 A5@2");
    let fork = files.archive().history(HistoryId { fork: 1, ..FIRST }).unwrap();
    let begin_ms = (2 * DAY).as_millis() as u64;
    assert_eq!([begin_ms - 1, begin_ms].map(|date_ms| fork.begins_after(date_ms)), [true, false]);
}

#[test]
fn a_time_at_which_another_cluster_had_the_latest_calls_is_refused() {
    let files = Files::new();
    // Cluster `a` has rested from day 2 to day 6, and `b` has run meanwhile.
    files.add_backups("a1@1 a2@2 b3@3 a6@6 a8@8");
    for (day, is_refused) in [(2, false), (4, true), (7, false)] {
        let until = Some(Point::Date((day * DAY).as_millis() as u64));
        let chosen = files.archive().choose(Wanted { until, ..Wanted::default() });
        assert_eq!(chosen.is_err(), is_refused, "day {day}");
    }
}

#[test]
fn a_copy_that_lacks_all_of_a_young_fork_does_not_pass_for_the_archive() {
    let files = Files::new();
    files.add_backups("a5@1");
    let followed = Followed { history: HistoryId { fork: 1, ..FIRST }, high_water: HighWater::default() };
    Record::new(WEEK, Some(followed)).write(&files.store, Path::new("archive")).unwrap();
    let refusal = files.archive().choose(Wanted::default()).err();
    assert!(matches!(refusal, Some(ArchiveError::WhichHistory { doubt: Doubt::LacksLatestCall, .. })), "{refusal:?}");
    let (history, _) = files.archive().choose(Wanted { fork: Some(0), ..Wanted::default() }).unwrap();
    assert_eq!(history.id, FIRST);
}

#[test]
fn a_backup_with_another_name_gets_a_warning_if_the_archive_lacks_its_moment() {
    for (backup, is_warned) in [("a7@3", false), ("a12@3", true), ("b7@3", true)] {
        let files = Files::new();
        files.add_backups("a5@1");
        files.add_log(6, 9);
        let path = files.add_backups(backup).remove(0);
        let renamed = path.with_file_name("before-upgrade");
        files.store.write(&renamed, files.store.read(&path).unwrap());
        files.store.remove(&path).unwrap();
        files.store.write(&path.with_file_name("notes.txt"), b"no backup".to_vec());
        let (_, warnings) = files.archive().choose(Wanted::default()).unwrap();
        let expected = if is_warned { vec![Warning::RenamedBackup(renamed)] } else { Vec::new() };
        assert_eq!(warnings, expected, "{backup}");
    }
}

#[test]
fn a_file_with_a_suffix_gets_a_warning_unless_the_archive_has_it_without() {
    for is_original_kept in [false, true] {
        let files = Files::new();
        files.add_backups("a5@1");
        files.add_log(6, 9);
        let mut expected = Vec::new();
        for path in [files.add_backups("a12@3").remove(0), files.add_log(9, 12)] {
            let packed = path.with_added_extension("gz");
            files.store.write(&packed, vec![7]);
            if !is_original_kept {
                files.store.remove(&path).unwrap();
                expected.push(Warning::Suffixed(packed));
            }
        }
        assert_eq!(files.archive().choose(Wanted::default()).unwrap().1, expected);
    }
}

#[test]
fn the_name_of_a_backup_means_its_revision_although_another_history_has_run_then() {
    let files = Files::new();
    let paths = files.add_backups("a1@1 b3@3 a6@6");
    let resolve = |name: &str| files.archive().resolve_name(name, Wanted::default()).unwrap();
    let wanted = resolve(paths[1].file_name().unwrap().to_str().unwrap()).unwrap();
    let (history, _) = files.archive().choose(wanted).unwrap();
    assert_eq!((history.end(), wanted.until), (3, Some(Point::Revision(3))));
    assert!(resolve("1970-01-05T000000.000Z.backup").is_none());
}

#[test]
fn a_time_does_not_mean_a_backup_that_happens_to_be_named_after_it() {
    let files = Files::new();
    files.add_backups("a1@1 a5@3");
    let until = Some(Point::Date((3 * DAY).as_millis() as u64));
    assert!(matches!(files.history().route(until, &Unwatched), Err(ArchiveError::OutOfReach(_))));
}

#[test]
fn a_time_just_before_the_first_backup_is_refused_if_another_cluster_has_run_last() {
    let files = Files::new();
    files.add_backups("b3@3 a6@6 a8@8");
    let until = Some(Point::Date((6 * DAY).as_millis() as u64 - 500));
    let refusal = files.archive().choose(Wanted { until, ..Wanted::default() }).err();
    assert!(matches!(refusal, Some(ArchiveError::WhichHistory { doubt: Doubt::FitsSeveral, .. })), "{refusal:?}");
}

#[test]
fn a_damaged_backup_gets_its_dates_from_an_intact_one_of_its_revision() {
    let files = Files::new();
    let paths = files.add_backups("a5@1 a5@2");
    files.store.rot(&paths[1], |bytes| bytes[1_000] ^= 1);
    let history = files.history();
    let damaged = history.backup_at(5).unwrap();
    assert!(damaged.check_clocks().is_err());
    assert_eq!(history.dates_at(damaged).unwrap().last_ms, Some(DAY.as_millis() as u64));
}

#[test]
fn a_time_is_refused_if_the_files_of_the_cluster_that_ran_then_begin_later() {
    let files = Files::new();
    // Cluster `b` has run from day 3 to day 5, and only its last backup is left.
    files.add_backups("a1@1 a2@2 b5@5 a6@6");
    let until = Some(Point::Date((4 * DAY).as_millis() as u64));
    let refusal = files.archive().choose(Wanted { until, ..Wanted::default() }).err();
    assert!(matches!(refusal, Some(ArchiveError::WhichHistory { doubt: Doubt::FitsSeveral, .. })), "{refusal:?}");
}
