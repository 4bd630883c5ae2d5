//! Files that differ from what was written: a torn end is cut off, all other damage is refused, and no entry is ever
//! invented.

use traitwire_raft_core::core::{Op, Restored};
use traitwire_raft_core::services::raft::{Command, Entry, Payload};
use traitwire_raft_core::storage::StorageError;
use traitwire_raft_core::storage::wal::{Verdict, inspect, owner};

use super::model::meta;
use super::{Place, Run, identity, opened};
use traitwire_testkit::disk::FaultyDisk;

/// A log over some segments, with a vote, a snapshot and a compaction. With `idle`, the last frame proves the one
/// before.
fn written(idle: bool) -> (FaultyDisk, Run) {
    let disk = FaultyDisk::default();
    let mut run = Run::start(&Place::Wal(disk.clone()));
    for term in 1..=12 {
        let payload = Payload::Command(Command::new(&"text ".repeat(120)).unwrap());
        let entries = vec![Entry { term, payload }, Entry { term, payload: Payload::Blank }];
        let first = run.model().last_index() + 1;
        run.append(&[Op::Vote { term, voted_for: Some(2) }, Op::Append { first, entries }]).unwrap();
        run.sync().unwrap();
        if term == 3 {
            run.save(&meta(5, 3)).unwrap();
            run.append(&[Op::Compact { index: 4, term: 2 }]).unwrap();
        }
    }
    run.append(&[Op::Vote { term: 20, voted_for: Some(3) }]).unwrap();
    run.sync().unwrap();
    if idle {
        run.storage.idle().unwrap();
    }
    (disk, run)
}

/// A closed log with one vote in its first segment, and an unused second one.
fn with_a_vote() -> FaultyDisk {
    let disk = FaultyDisk::default();
    let mut run = Run::start(&Place::Wal(disk.clone()));
    run.append(&[Op::Vote { term: 1, voted_for: Some(1) }]).unwrap();
    run.sync().unwrap();
    disk
}

/// The state that opening finds; `None` if the log is refused as damaged. `inspect` must come to the same verdict.
pub(crate) fn open(disk: &FaultyDisk) -> Option<Restored> {
    let inspection = inspect(disk, &mut |_, _| ()).unwrap();
    match Place::Wal(disk.clone()).open() {
        Ok(opened) => {
            assert!(!matches!(inspection.verdict, Verdict::Refused(_)), "{inspection:?}");
            Some(opened.restored)
        }
        Err(StorageError::Damaged { path, offset, what, advice }) => {
            assert!(!what.is_empty() && !advice.is_empty());
            let Verdict::Refused(StorageError::Damaged { path: seen, offset: seen_at, .. }) = inspection.verdict else {
                panic!("{path:?} at {offset}: {what}, and {inspection:?}");
            };
            assert_eq!((path, offset), (seen, seen_at));
            None
        }
        Err(error) => panic!("{error}"),
    }
}

pub(crate) fn logs(disk: &FaultyDisk) -> Vec<String> {
    disk.files().into_keys().filter(|name| name.starts_with("wal-")).collect()
}

/// One bit of each byte of each file is flipped. Opening finds the whole state or refuses the log.
#[test]
#[ignore = "slow: many cases"]
fn a_flipped_bit_is_refused_or_harmless() {
    let (disk, run) = written(true);
    let whole = run.model().restored(Some(&meta(5, 3)));
    flip(&disk, &whole);
    // What was not proven when the process ended is so when the next one has started.
    let (disk, run) = written(false);
    drop(run);
    assert_eq!(opened(&Place::Wal(disk.clone())).restored, whole);
    flip(&disk, &whole);
}

pub(crate) fn flip(disk: &FaultyDisk, whole: &Restored) {
    assert!(logs(disk).len() > 2, "{:?}", logs(disk));
    let mut refused = 0;
    for (name, bytes) in disk.files() {
        // What was not written yet is all the same.
        for place in (0..bytes.len()).filter(|place| bytes[*place] != 0 || place % 16 == 0) {
            let broken = disk.copy();
            let mut bytes = bytes.clone();
            bytes[place] ^= 1 << (place % 8);
            broken.put(&name, bytes);
            match open(&broken) {
                Some(found) => assert_eq!(found, *whole, "{name}, byte {place}"),
                None => refused += 1,
            }
        }
    }
    assert!(refused > 6_000, "{refused} were refused");
}

/// Without a later frame that proves it, the last frame may be lost unnoticed, but no other.
#[test]
fn only_the_last_frame_can_be_lost_unnoticed() {
    let (disk, run) = written(false);
    let snapshot = Some(meta(5, 3));
    let whole = run.model().restored(snapshot.as_ref());
    let before = run.known.history[run.known.history.len() - 2].restored(snapshot.as_ref());
    let name = logs(&disk).into_iter().rfind(|name| disk.files()[name].iter().any(|byte| *byte != 0)).unwrap();
    let bytes = disk.files()[&name].clone();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let mut lost = 0;
    let mut refused = 0;
    for place in 0..end {
        let broken = disk.copy();
        let mut bytes = bytes.clone();
        bytes[place] ^= 0x10;
        broken.put(&name, bytes);
        match open(&broken) {
            None => refused += 1,
            Some(found) if found == before => lost += 1,
            Some(found) => assert_eq!(found, whole, "byte {place}"),
        }
    }
    // The frame of a vote: 24 bytes of header, 24 of the record, 4 of checksum.
    assert_eq!((lost, refused > 300), (52, true), "{refused} were refused");
}

/// The last frame is torn at each of its bytes: the file ends there, or is followed by zeros, or by noise.
#[test]
fn a_torn_tail_is_cut() {
    let (disk, run) = written(false);
    let snapshot = Some(meta(5, 3));
    let whole = run.model().restored(snapshot.as_ref());
    let before = run.known.history[run.known.history.len() - 2].restored(snapshot.as_ref());
    let name = logs(&disk).into_iter().rfind(|name| disk.files()[name].iter().any(|byte| *byte != 0)).unwrap();
    let bytes = disk.files()[&name].clone();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let mut rng = fastrand::Rng::with_seed(1);
    for cut in end - 52..=end {
        let mut zeros = bytes.clone();
        zeros[cut..].fill(0);
        let mut noise = bytes.clone();
        rng.fill(&mut noise[cut..]);
        for torn in [bytes[..cut].to_vec(), zeros, noise] {
            let disk = disk.copy();
            disk.put(&name, torn);
            let found = open(&disk).unwrap();
            assert_eq!(found, if cut == end { &whole } else { &before }.clone(), "cut at {cut} of {end}");
            // The log continues from there, and nothing of the torn frame is left.
            let mut run = Run::start(&Place::Wal(disk.clone()));
            run.append(&[Op::Vote { term: 21, voted_for: None }]).unwrap();
            run.sync().unwrap();
            disk.lose_power(&mut rng);
            let known = run.kill();
            known.check(&opened(&Place::Wal(disk.clone())));
            let verdict = inspect(&disk, &mut |_, _| ()).unwrap().verdict;
            assert!(matches!(verdict, Verdict::Sound), "{verdict:?}");
        }
    }
}

/// The write that begins a new segment is torn, so that a segment that was only prepared contains noise.
#[test]
fn a_torn_begin_of_a_segment_is_cut() {
    let (disk, run) = written(true);
    let name = logs(&disk).pop().unwrap();
    let whole = run.model().restored(Some(&meta(5, 3)));
    let mut noise = disk.files()[&name].clone();
    assert!(noise.iter().all(|byte| *byte == 0), "the last segment is only prepared");
    fastrand::Rng::with_seed(1).fill(&mut noise);
    disk.put(&name, noise);
    drop(run);
    assert_eq!(open(&disk), Some(whole));
    let verdict = inspect(&disk, &mut |_, _| ()).unwrap().verdict;
    assert!(matches!(verdict, Verdict::Sound), "{verdict:?}");
}

/// The disk has acknowledged a write and lost it. The earlier bytes are intact, but belong to another history.
#[test]
fn a_lost_write_is_refused() {
    let disk = FaultyDisk::default();
    let mut run = Run::start(&Place::Wal(disk.clone()));
    let before = disk.copy();
    let name = logs(&disk).remove(0);
    let mut other = Run::start(&Place::Wal(before.clone()));
    for (run, node) in [(&mut run, 1), (&mut other, 2)] {
        run.append(&[Op::Vote { term: 1, voted_for: Some(node) }]).unwrap();
        run.sync().unwrap();
    }
    let old = before.files()[&name].clone();
    let end = old.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    run.append(&[Op::Vote { term: 2, voted_for: Some(1) }]).unwrap();
    run.sync().unwrap();
    drop(run);
    let mut bytes = disk.files()[&name].clone();
    assert_eq!(open(&disk.copy()).unwrap().term, 2);
    bytes[..end].copy_from_slice(&old[..end]);
    disk.put(&name, bytes);
    assert_eq!(open(&disk), None);
}

/// The last frame of a segment is damaged, and only the header of the next segment is left.
#[test]
fn the_header_of_a_segment_proves_what_was_before() {
    let (disk, run) = written(true);
    drop(run);
    let names = logs(&disk);
    let mut bytes = disk.files()[&names[0]].clone();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[end] ^= 1;
    disk.put(&names[0], bytes);
    names[2..].iter().for_each(|name| drop(disk.take(name)));
    let mut next = disk.files()[&names[1]].clone();
    next[104..].fill(0);
    disk.put(&names[1], next.clone());
    assert_eq!(open(&disk), None);
    // Without it, it could be a write that was torn.
    next.fill(0);
    disk.put(&names[1], next);
    assert!(open(&disk).is_some());
}

/// Segments are known by their names, and what they say must agree.
#[test]
fn a_segment_under_another_name_is_refused() {
    let disk = with_a_vote();
    let [first, second] = logs(&disk).try_into().unwrap();
    let reserve = disk.take(&second);
    let segment = disk.take(&first);
    disk.put("wal-0000000000000003.log", segment);
    assert_eq!(open(&disk), None);
    // A segment that was only prepared is not the begin of a log, unless it is the first.
    disk.take("wal-0000000000000003.log");
    disk.put(&second, reserve.clone());
    assert_eq!(open(&disk), None);
    disk.take(&second);
    disk.put(&first, reserve);
    assert_eq!(open(&disk), Some(Restored::default()));
}

/// Only the file that is prepared for later may be missing.
#[test]
fn a_missing_file_is_refused() {
    let (disk, run) = written(true);
    let mut prepared = 0;
    for (name, bytes) in disk.files() {
        let disk = disk.copy();
        disk.take(&name);
        if bytes.iter().all(|byte| *byte == 0) {
            prepared += 1;
            assert_eq!(open(&disk), Some(run.model().restored(Some(&meta(5, 3)))), "without {name}");
        } else {
            assert_eq!(open(&disk), None, "without {name}");
        }
    }
    assert_eq!(prepared, 1, "{:?}", disk.files().keys());
}

/// Each subset of the closed segments is lost, under each snapshot.
#[test]
fn the_log_is_the_intact_segments_that_continue_the_snapshot() {
    let mut salvaged = 0;
    for index in 6..=24 {
        let (disk, mut run) = written(true);
        let snapshot = meta(index, index.div_ceil(2));
        run.save(&snapshot).unwrap();
        let whole = run.model().restored(Some(&snapshot));
        drop(run);
        let names = logs(&disk);
        let mut begins_after = Vec::new();
        inspect(&disk, &mut |line, _| {
            if line.kind == "segment" {
                begins_after.extend(line.index);
            }
        })
        .unwrap();
        for (lost, is_removed) in (1..1_u32 << (begins_after.len() - 1)).flat_map(|it| [(it, true), (it, false)]) {
            let disk = disk.copy();
            let first = lost.ilog2() as usize + 1;
            for (_, name) in names.iter().enumerate().filter(|(place, _)| lost >> place & 1 == 1) {
                let mut bytes = disk.take(name);
                if !is_removed {
                    bytes[200] ^= 1;
                    disk.put(name, bytes);
                }
            }
            let case = format!("snapshot {index}, lost {lost:b}, removed: {is_removed}");
            let before = disk.files();
            if begins_after[first] >= index {
                assert_eq!((open(&disk), disk.files()), (None, before), "{case}");
                // `debug recover --truncate-log` cuts there, so it must not be a segment that the snapshot covers.
                let covered = begins_after.iter().rposition(|it| *it < index).unwrap();
                let said = Place::Wal(disk).open().unwrap_err().to_string();
                assert!(
                    lost >> covered & 1 == 1 || !names[..covered].iter().any(|it| said.contains(it)),
                    "{case}: {said}"
                );
                continue;
            }
            assert_eq!(owner(&disk).unwrap(), Some(identity()), "{case}");
            let found = open(&disk).expect(&case);
            assert_eq!((found.term, found.voted_for, found.base_index), (20, Some(3), index), "{case}");
            assert_eq!(found.entries, whole.entries[(index - whole.base_index) as usize..], "{case}");
            assert!(logs(&disk)[0] >= names[first], "{case}");
            salvaged += 1;
        }
    }
    assert!(salvaged > 20, "{salvaged}");
}

#[test]
fn the_only_used_segment_is_named_if_it_is_missing() {
    let disk = with_a_vote();
    let used = logs(&disk).remove(0);
    disk.take(&used);
    let said = Place::Wal(disk).open().unwrap_err().to_string();
    assert!(said.contains(&format!("{used} is missing")), "{said}");
}

/// The state file of the simple storage, torn or with a flipped bit.
#[test]
fn a_state_file_is_whole_or_refused() {
    let place = Place::Persister(tempfile::tempdir().unwrap());
    let Place::Persister(folder) = &place else { unreachable!() };
    let mut run = Run::start(&place);
    let entries = vec![Entry { term: 1, payload: Payload::Command(Command::new("value").unwrap()) }];
    run.append(&[Op::Vote { term: 1, voted_for: Some(1) }, Op::Append { first: 1, entries }]).unwrap();
    run.sync().unwrap();
    drop(run);
    let whole = opened(&place).restored;
    let path = folder.path().join("state.json");
    let bytes = std::fs::read(&path).unwrap();
    let check = |broken: &[u8]| {
        std::fs::write(&path, broken).unwrap();
        match place.open() {
            Ok(found) => assert_eq!(found.restored, whole, "{}", String::from_utf8_lossy(broken)),
            Err(StorageError::Damaged { path: named, .. } | StorageError::Foreign { path: named, .. }) => {
                assert_eq!(named, path);
            }
            Err(error) => panic!("{error}"),
        }
        place.open().is_err()
    };
    for cut in 0..bytes.len() {
        assert!(check(&bytes[..cut]), "cut at {cut}");
    }
    for place in 0..bytes.len() {
        let mut broken = bytes.clone();
        broken[place] ^= 1 << (place % 8);
        check(&broken);
    }
    assert!(!check(&bytes));
}
