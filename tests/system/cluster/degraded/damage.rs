//! A flipped bit is repaired without an operator, unless no node has the data.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use traitwire::KvClient;
use traitwire_raft_core::storage::wal::{Line, inspect};
use traitwire_raft_core::storage::{Disk, RealDisk};

use super::run;
use crate::common::exit;
use crate::common::machines::{Machines, PATIENCE, SMALL_DISK_BYTES};
use crate::common::wait::{soon, until};

/// So little of the log is in memory that a node reads its segments for others.
const OPTIONS: [&str; 4] = ["--snapshot-log-bytes", "200000", "--log-cache-bytes", "1"];

#[derive(Clone, Copy, Debug)]
enum Place {
    Snapshot,
    /// One of the last commands, which no snapshot contains. A frame follows it: in the last one, damage looks like a
    /// torn write.
    LastEntry,
    /// The first command, which the snapshot contains.
    FirstEntry,
    Identity,
}

/// The file and the offset. `None` if the folder has no such place yet.
fn find(folder: &Path, place: Place) -> Option<(PathBuf, u64)> {
    let mut commands = Vec::new();
    let mut whole_frames = 0;
    let mut note = |line: Line| {
        let file = folder.join(format!("wal-{:016}.log", line.segment));
        if line.kind == "command" {
            commands.push((line.frame, (file, line.offset + line.bytes / 2)));
        }
        whole_frames = if line.kind == "proof" { u64::MAX } else { line.frame };
    };
    inspect(&RealDisk::view(folder), &mut |line, _| note(line)).ok()?;
    let mut files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    match place {
        Place::Snapshot => files.find(|path| path.extension().is_some_and(|it| it == "snap")).map(|it| (it, 70_000)),
        Place::LastEntry => commands.into_iter().rev().nth(2).filter(|(frame, _)| *frame < whole_frames).map(|it| it.1),
        Place::FirstEntry => commands.into_iter().next().map(|it| it.1),
        Place::Identity => Some((folder.join("identity.json"), 70)),
    }
}

fn flip(folder: &Path, place: Place) {
    let (path, offset) = find(folder, place).unwrap();
    let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 1], offset).unwrap();
}

/// Writes some keys, and waits until each node has [`Place::LastEntry`]. A slow one writes several in one frame.
async fn write_last(machines: &mut Machines, name: &str) {
    machines.write(&machines.ids(), name).await;
    machines.settled().await;
    for id in machines.ids() {
        until(PATIENCE, "a frame after the last commands", async || find(&machines.data(id), Place::LastEntry)).await;
    }
}

/// Nodes that each have a snapshot, and entries after it.
async fn cluster(count: u64) -> Machines {
    cluster_with(count, &OPTIONS).await
}

async fn cluster_with(count: u64, options: &[&str]) -> Machines {
    let mut machines = Machines::new(count).await;
    machines.start_all(options).await;
    let ids = machines.ids();
    let kv = machines.client(machines.ids());
    machines.write(&ids, "early").await;
    soon(kv.put("large", &"v".repeat(1 << 20), 0)).await.unwrap();
    for id in &ids {
        machines.status_when(*id, "one with a snapshot", |status| status.snapshot_index > 0).await;
    }
    write_last(&mut machines, "late").await;
    machines
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_finds_damage_at_its_start_fetches_the_data() {
    let mut machines = cluster(3).await;
    for (place, is_leader) in [(Place::Snapshot, true), (Place::LastEntry, false), (Place::Identity, true)] {
        write_last(&mut machines, &format!("{place:?}")).await;
        let leader = machines.leader().await;
        let id = if is_leader { leader } else { leader % 3 + 1 };
        let before = machines.status_of(id).await.incarnation;
        machines.kill(id).await;
        flip(&machines.data(id), place);
        // Nothing but the folder says who the node and its peers are.
        machines.start(id, &OPTIONS).await;
        machines.settled().await;
        assert_ne!(machines.status_of(id).await.incarnation, before, "{place:?}: it may have lost a promise");
        // The repaired node is a part of the majority.
        let other = id % 3 + 1;
        machines.kill(other).await;
        machines.check(&machines.ids_running()).await;
        machines.start(other, &OPTIONS).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_have_all_lost_the_same_entry_stop_and_keep_their_files() {
    let mut machines = cluster(3).await;
    machines.kill_all().await;
    machines.ids().into_iter().for_each(|id| flip(&machines.data(id), Place::LastEntry));
    let start = |id| machines.fails_to_start(id, &[]);
    for (code, said) in <[_; 3]>::from(tokio::join!(start(1), start(2), start(3))) {
        assert!(
            code == exit::FAILED && said.contains("damaged at byte") && said.contains("have no leader"),
            "{code}: {said}"
        );
    }
    assert!(machines.ids().into_iter().all(|id| find(&machines.data(id), Place::Snapshot).is_some()));
}

/// It has no peers, so its next start shows that the files are whole again.
#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_finds_damage_and_repairs_it_from_memory() {
    let repaired = async |place| {
        let mut machines = cluster(1).await;
        flip(&machines.data(1), place);
        let said = if matches!(place, Place::Identity) { "is written again" } else { "the damage is repaired" };
        machines.process(1).logged(&[said]).await;
        machines.write(&[1], "after").await;
        machines.settled().await;
        machines.crash_and_restart(1).await;
        machines.check(&[1]).await;
    };
    tokio::join!(repaired(Place::Snapshot), repaired(Place::LastEntry), repaired(Place::Identity));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_node_replaces_files_that_were_removed() {
    // With the usual cache: a new entry that is neither in memory nor in a file is lost, and its node has to end.
    let mut machines = cluster_with(1, &OPTIONS[..2]).await;
    for prefix in ["snapshot-0", "wal-", "identity.json", "reserve", "answers.json"] {
        machines.remove_files(1, prefix);
        machines.write(&[1], prefix).await;
        until(PATIENCE, prefix, async || names(&machines.data(1), prefix).pop()).await;
        machines.status_when(1, "one without a problem", |status| status.problem.is_none()).await;
        machines.crash_and_restart(1).await;
        machines.check(&[1]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: damages each file in turn"]
async fn either_of_the_only_two_copies_is_repaired_while_a_follower_is_behind() {
    let mut machines = cluster_with(3, &OPTIONS[..2]).await;
    machines.kill(3).await;
    let removals = ["snapshot-0", "wal-", "identity.json", "reserve", "answers.json"].map(Ok);
    let flips = [Place::Snapshot, Place::LastEntry, Place::Identity].map(Err);
    for (harm, is_leader) in removals.into_iter().chain(flips).flat_map(|harm| [(harm, true), (harm, false)]) {
        println!("{harm:?}, at the leader: {is_leader}");
        machines.write(&[1, 2], &format!("before {harm:?} {is_leader}")).await;
        let leader = machines.leader().await;
        let id = if is_leader { leader } else { 3 - leader };
        let folder = machines.data(id);
        match harm {
            Ok(prefix) => machines.remove_files(id, prefix),
            Err(place) => {
                until(PATIENCE, "the place", async || find(&folder, place)).await;
                flip(&folder, place);
            }
        }
        machines.write(&[1, 2], &format!("after {harm:?} {is_leader}")).await;
        until(4 * PATIENCE, "sound files", async || {
            let is_sound = run("", &["debug", "wal", folder.to_str().unwrap()]).await.0 == exit::SUCCESS;
            if is_sound { names(&folder, harm.unwrap_or_default()).pop() } else { None }
        })
        .await;
        machines.crash_and_restart(1).await;
        machines.crash_and_restart(2).await;
        machines.check(&[1, 2]).await;
    }
}

#[test]
fn a_directory_stays_locked_without_its_lock_file() {
    let folder = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(folder.path()).unwrap();
    let first = disk.lock().unwrap();
    disk.remove("lock").unwrap();
    assert_eq!(disk.lock().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    drop(first);
    disk.lock().unwrap();
}

/// The names of the files that begin with a prefix, in order.
fn names(folder: &Path, prefix: &str) -> Vec<String> {
    let mut names = RealDisk::view(folder).list().unwrap();
    names.retain(|name| name.starts_with(prefix));
    names.sort();
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_to_a_removed_segment_survives_a_crash() {
    let mut machines = Machines::bootstrapped(1).await;
    machines.write(&[1], "before").await;
    machines.remove_files(1, "wal-");
    machines.write(&[1], "after").await;
    machines.crash_and_restart(1).await;
    machines.check(&[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_in_the_log_is_repaired_and_ignored_once_a_snapshot_covers_it() {
    let mut machines = Machines::bootstrapped(1).await;
    let kv = machines.client([1]);
    let folder = machines.data(1);
    for version in 0..10 {
        soon(kv.put("large", &"v".repeat(2 << 20), version)).await.unwrap();
    }
    let segments = names(&folder, "wal-");
    let first = std::fs::read(folder.join(&segments[0])).unwrap();
    machines.remove_files(1, &segments[1]);
    machines.process(1).logged(&["the damage is repaired"]).await;
    machines.write(&[1], "after").await;
    until(PATIENCE, "no old segment", async || (names(&folder, "wal-")[0] > segments[2]).then_some(())).await;
    machines.kill(1).await;
    // As after a crash before the old segments were deleted.
    std::fs::write(folder.join(&segments[0]), first).unwrap();
    machines.start(1, &[]).await;
    machines.check(&[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_its_identity_fetches_the_data() {
    let mut machines = Machines::bootstrapped(3).await;
    machines.write(&[1, 2, 3], "before").await;
    machines.settled().await;
    machines.kill(3).await;
    machines.remove_files(3, "identity.json");
    assert_eq!(run("", &["debug", "wal", machines.data(3).to_str().unwrap()]).await.0, exit::FAILED);
    machines.start(3, &[]).await;
    machines.settled().await;
    machines.check(&[3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn debug_wal_finds_damage_in_the_snapshot() {
    let mut machines = cluster(1).await;
    machines.kill(1).await;
    flip(&machines.data(1), Place::Snapshot);
    let (code, verdict) = run("", &["debug", "wal", machines.data(1).to_str().unwrap()]).await;
    assert!(code == exit::FAILED && verdict["file"].as_str().unwrap().ends_with(".snap"), "{code}: {verdict}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn a_damaged_node_keeps_the_second_of_two_copies() {
    let mut machines = Machines::new(3).await;
    machines.mount_small_disks().await;
    machines.start_all(&[]).await;
    let leader = machines.leader().await;
    let kv = machines.client(1..=3);
    let full = leader % 3 + 1;
    let damaged = (leader + 1) % 3 + 1;
    std::fs::write(machines.data(full).join("other"), vec![0; SMALL_DISK_BYTES]).unwrap_err();
    for key in 0..9 {
        soon(kv.put(&key.to_string(), &"v".repeat(1 << 20), 0)).await.unwrap();
    }
    machines.problem(full, &["the log takes no entries"]).await;
    machines.write(&[leader], "on two nodes").await;
    machines.kill(damaged).await;
    flip(&machines.data(damaged), Place::Identity);
    let before = names(&machines.data(damaged), "wal-");
    let (code, said) = machines.fails_to_start(damaged, &[]).await;
    assert!(code == exit::FAILED && said.contains("can commit without this one"), "{code}: {said}");
    assert_eq!(names(&machines.data(damaged), "wal-"), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_damaged_files_brings_a_wiped_follower_back() {
    for (place, megabytes) in [(Place::Snapshot, 1), (Place::FirstEntry, 0)] {
        let mut machines = Machines::new(3).await;
        machines.start_all(&OPTIONS).await;
        machines.write(&[1, 2, 3], "early").await;
        for version in 0..megabytes {
            soon(machines.client(1..=3).put("large", &"v".repeat(1 << 20), version)).await.unwrap();
        }
        machines.settled().await;
        let leader = machines.leader().await;
        let folder = machines.data(leader);
        until(PATIENCE, "the file", async || find(&folder, place)).await;
        let wiped = leader % 3 + 1;
        machines.kill(wiped).await;
        machines.wipe(wiped);
        flip(&folder, place);
        machines.start_with_peers(wiped, &machines.peers(1..=3), &OPTIONS).await;
        machines.process(leader).logged(&["the damage is repaired"]).await;
        machines.settled().await;
        machines.kill(leader).await;
        machines.check(&machines.ids_running()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_a_segment_that_nobody_needs_costs_nothing() {
    let mut machines = cluster(1).await;
    let kv = machines.client([1]);
    for version in 1.. {
        assert!(version < 100, "no snapshot contains the oldest segment");
        soon(kv.put("large", &"v".repeat(1 << 20), version)).await.unwrap();
        let mut beginnings = Vec::new();
        let mut note = |line: Line| {
            if line.kind == "segment" {
                beginnings.extend(line.index);
            }
        };
        // This may fail, because the node is still writing its log.
        let _ = inspect(&RealDisk::view(&machines.data(1)), &mut |line, _| note(line));
        let saved = machines.status_of(1).await.snapshot_index;
        if beginnings.get(1).is_some_and(|second| *second < saved) {
            break;
        }
    }
    machines.kill(1).await;
    flip(&machines.data(1), Place::FirstEntry);
    machines.start(1, &[]).await;
    machines.process(1).logged(&["is damaged, and the snapshot replaces it"]).await;
    machines.check(&[1]).await;
}
