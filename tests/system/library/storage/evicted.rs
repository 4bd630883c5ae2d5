//! Entries that stay on the disk, and are read when they are needed.

use std::collections::BTreeMap;
use std::sync::Arc;

use traitwire_raft::{ApplyStream, FatalError, RaftHandle};
use traitwire_raft_core::RpcTransport;
use traitwire_raft_core::core::{Committed, EntrySpan, Op, RaftConfig};
use traitwire_raft_core::services::raft::{Command, Entry, Index, Membership, Payload};
use traitwire_raft_core::storage::wal::WalConfig;
use traitwire_raft_core::storage::{Opened, StorageError, Wal};
use traitwire_testkit::disk::FaultyDisk;

use super::model::{Model, entry, meta};
use super::{OPTIONS, identity};
use crate::common::wait::soon;

const FIRST_SEGMENT: &str = "wal-0000000000000001.log";

fn open(disk: &FaultyDisk, cache_bytes: usize) -> Opened {
    Wal::open(Arc::new(disk.clone()), identity(), WalConfig { cache_bytes, ..OPTIONS }).unwrap()
}

fn command(index: Index) -> Command {
    Command::new(&format!("{index:0100}")).unwrap()
}

/// A disk with 200 commands of term 1, in several segments.
fn filled() -> FaultyDisk {
    let disk = FaultyDisk::default();
    let mut storage = open(&disk, 0).storage;
    storage.append(&[Op::Vote { term: 1, voted_for: None }]).unwrap();
    for first in 1..=200 {
        let entries = vec![Entry { term: 1, payload: Payload::Command(command(first)) }];
        storage.append(&[Op::Append { first, entries }]).unwrap();
        storage.sync().unwrap();
    }
    disk
}

fn flip_a_bit(disk: &FaultyDisk, offset: usize) {
    let mut bytes = disk.take(FIRST_SEGMENT);
    bytes[offset] ^= 1;
    disk.put(FIRST_SEGMENT, bytes);
}

/// Truncations leave replaced entries in the segments, and recycling leaves those of an earlier use.
#[test]
fn the_entries_of_the_log_are_read_and_no_others() {
    for seed in 0..30 {
        let mut random = fastrand::Rng::with_seed(seed);
        let disk = FaultyDisk::default();
        let mut model = Model::default();
        let mut covered = 0;
        let mut storage = open(&disk, 0).storage;
        for _ in 0..60 {
            let last = model.last_index();
            let term = model.term;
            let index = random.u64(covered..=last);
            let ops = match random.u8(..8) {
                0 => vec![Op::Vote { term: term + 1, voted_for: None }, Op::Truncate(index + 1)],
                1 if index > covered => {
                    let term = model.term_at(index).unwrap();
                    storage.snapshots().save(&meta(index, term), &mut &b"state"[..]).unwrap();
                    covered = index;
                    vec![Op::Compact { index, term }]
                }
                _ => {
                    let entries = (0..random.u8(1..20)).map(|_| entry(term, &mut random)).collect();
                    vec![Op::Append { first: last + 1, entries }]
                }
            };
            ops.iter().for_each(|op| model.apply(op));
            storage.append(&ops).unwrap();
            storage.sync().unwrap();

            let whole = model.restored(storage.snapshots().newest().as_ref());
            let expected: Vec<_> = (whole.base_index + 1..).zip(whole.entries.iter().cloned()).collect();
            if let Some((first, entry)) = random.choice(&expected) {
                let span = EntrySpan { first: *first, last: *first, term: entry.term };
                assert_eq!(
                    storage.entry_reader().unwrap().read(span).unwrap(),
                    std::slice::from_ref(entry),
                    "seed {seed}"
                );
            }
            let opened = open(&disk.copy(), random.usize(..2_000));
            assert_eq!(opened.entries_from(0).map(Result::unwrap).collect::<Vec<_>>(), expected, "seed {seed}");
            assert!(opened.restored.memberships().eq(whole.memberships()), "seed {seed}");
            assert_eq!(opened.restored.last_term(), whole.last_term(), "seed {seed}");
        }
    }
}

#[test]
fn only_the_newest_entries_are_brought_into_memory() {
    let restored = open(&filled(), 1_500).restored;
    assert_eq!((restored.first_in_memory(), restored.last_index()), (191, 200));
}

#[test]
fn damage_after_the_start_is_an_error_and_never_a_wrong_entry() {
    for offset in (0..3_500).step_by(37) {
        let disk = filled();
        let opened = open(&disk, 0);
        flip_a_bit(&disk, offset);
        let mut read: Vec<_> = opened.entries_from(1).collect();
        // The padding of a frame has no checksum.
        let error = read.pop_if(|last| last.is_err());
        assert!(matches!(error, Some(Err(StorageError::Damaged { .. }))) || read.len() == 200, "{offset}: {error:?}");
        for (index, entry) in read.into_iter().map(Result::unwrap) {
            assert_eq!(entry.payload, Payload::Command(command(index)));
        }
    }
}

fn start(opened: Opened) -> (Arc<RaftHandle>, ApplyStream) {
    let config = RaftConfig::new(1, Membership::from_voters([1]), 1);
    RaftHandle::start("test", config, opened, Arc::new(RpcTransport::new("test", 1, &BTreeMap::new()))).unwrap()
}

#[tokio::test]
async fn a_node_applies_and_returns_evicted_commands() {
    let (raft, mut applied) = start(open(&filled(), 1_500));
    let mut payloads = Vec::new();
    while payloads.len() < 200 {
        let Some(Committed::Entries { first, entries }) = soon(applied.next()).await else { panic!("no entries") };
        assert_eq!(first, payloads.len() as u64 + 1);
        payloads.extend(entries.into_iter().map(|entry| entry.payload));
    }
    for (index, payload) in (1..=200).zip(payloads) {
        assert_eq!(payload, Payload::Command(command(index)));
        assert_eq!(raft.get_committed(index).await, Some(command(index)));
    }
}

#[tokio::test]
async fn a_node_that_cannot_read_its_log_stops() {
    let disk = filled();
    let opened = open(&disk, 0);
    flip_a_bit(&disk, 200);
    let (raft, _applied) = start(opened);
    let Err(FatalError::Disk(error)) = soon(raft.join()).await else { panic!("the disk was not blamed") };
    let error = error.to_string();
    assert!(error.contains(&format!("{FIRST_SEGMENT}: damaged at byte ")) && error.contains(": entry 1 "), "{error}");
}

#[tokio::test]
async fn a_node_applies_intact_entries_behind_a_damaged_header() {
    let disk = filled();
    let opened = open(&disk, 0);
    flip_a_bit(&disk, 20);
    let (_raft, mut applied) = start(opened);
    let Some(Committed::Entries { first: 1, entries }) = soon(applied.next()).await else { panic!("no entries") };
    assert_eq!(entries[0].payload, Payload::Command(command(1)));
}
