//! Reserved segments: a log of large frames does not write zeros first, and survives the same faults as any other.

use std::sync::Arc;

use traitwire_raft_core::core::{DiskSpace, Op};
use traitwire_raft_core::services::raft::{Command, Entry, Payload};
use traitwire_raft_core::storage::wal::WalConfig;
use traitwire_raft_core::storage::{Disk, Opened, RealDisk, StorageError, Wal};
use traitwire_testkit::disk::{FaultyDisk, Plan};

use super::{Run, identity};

const SEGMENT_BYTES: u64 = 1 << 20;
const LARGE_BYTES: usize = 300 << 10;

fn open(disk: impl Disk + 'static) -> Opened {
    Wal::open(Arc::new(disk), identity(), WalConfig { segment_bytes: SEGMENT_BYTES, ..WalConfig::default() }).unwrap()
}

fn command(bytes: usize) -> Command {
    Command::new(&"x".repeat(bytes)).unwrap()
}

fn put(run: &mut Run, command: &Command) -> Result<(), StorageError> {
    let entries = vec![Entry { term: 1, payload: Payload::Command(command.clone()) }];
    run.append(&[Op::Append { first: run.model().last_index() + 1, entries }])?;
    run.sync()
}

#[test]
fn only_small_frames_are_written_over_zeros() {
    for (bytes, writes_per_byte) in [(LARGE_BYTES, 1), (LARGE_BYTES / 10, 2)] {
        let disk = FaultyDisk::default();
        let mut run = Run::new(open(disk.clone()));
        let command = command(bytes);
        let before = disk.counts().written_bytes;
        let count = 20 * LARGE_BYTES / bytes;
        (0..count).for_each(|_| put(&mut run, &command).unwrap());
        let written = (disk.counts().written_bytes - before) as usize;
        assert_eq!(written / (count * bytes), writes_per_byte, "{written} bytes for frames of {bytes}");
    }
}

/// Large and small frames alternate, so that a segment is partly written and partly reserved.
#[test]
fn any_operation_can_fail_or_find_the_disk_full() {
    let mut rng = fastrand::Rng::with_seed(1);
    let commands = [LARGE_BYTES / 3, LARGE_BYTES].map(command);
    for is_full in [false, true] {
        for later in 1.. {
            let disk = FaultyDisk::default();
            let mut run = Run::new(open(disk.clone()));
            let at = Some(disk.counts().operations + later);
            if is_full {
                disk.plan(Plan { fails_at: None, full_at: at });
            } else {
                disk.plan(Plan { fails_at: at, full_at: None });
            }
            let is_done = commands.iter().cycle().take(7).all(|command| {
                let result = put(&mut run, command);
                assert!(result.is_ok() || !is_full, "the space was promised: {result:?}");
                result.is_ok() && run.storage.space() == DiskSpace::Free
            });
            disk.plan(Plan::default());
            let known = run.kill();
            disk.lose_power(&mut rng);
            known.check(&open(disk));
            if is_done {
                assert!(later > 20, "the work was over after {later} operations");
                break;
            }
        }
    }
}

#[test]
fn reserved_segments_of_the_file_system_are_read_back() {
    let folder = tempfile::tempdir().unwrap();
    let reopen = || open(RealDisk::new(folder.path()).unwrap());
    let mut run = Run::new(reopen());
    for bytes in [LARGE_BYTES, 10].repeat(5) {
        put(&mut run, &command(bytes)).unwrap();
        let known = run.kill();
        let found = reopen();
        known.check(&found);
        run = Run::new(found);
    }
}

#[test]
fn a_log_that_commands_have_filled_still_takes_elections() {
    let disk = FaultyDisk::default();
    let mut run = Run::new(open(disk.clone()));
    disk.plan(Plan { full_at: Some(disk.counts().operations), ..Plan::default() });
    while put(&mut run, &command(1_000)).is_ok() {}
    drop(run);

    for term in 2..40 {
        let mut run = Run::new(open(disk.clone()));
        let blank =
            Op::Append { first: run.model().last_index() + 1, entries: vec![Entry { term, payload: Payload::Blank }] };
        run.append(&[Op::Vote { term, voted_for: Some(1) }, blank]).unwrap();
        run.sync().unwrap();
    }
}
