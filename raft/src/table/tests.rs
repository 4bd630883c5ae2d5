//! Tables against `BTreeMap`, through freezes, checkpoints, transfers and restarts.

mod gaps;
mod large_rows;
mod undo;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io::Read;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::rows::meter::{self, Limit};
use crate::rows::{Backend, FrozenRows, RowStore, TablesHeader, serde_context};
use crate::rsm::machine::written::{self, WriteRules};
use crate::rsm::{Digest, Snapshot};
use crate::test_volume::volume;

/// A snapshot: its index, the tables header, the plain state and the rows.
#[derive(Clone)]
struct Saved(u64, TablesHeader, Vec<u8>, Vec<u8>);

struct Node<S> {
    state: S,
    store: Arc<RowStore>,
}

fn in_directory(path: &Path) -> Backend {
    Backend::Directory { path: path.to_owned(), cache_bytes: 64 << 10 }
}

fn bytes(mut reader: impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes).unwrap();
    bytes
}

impl<S: Snapshot + Default> Node<S> {
    fn new(backend: Backend) -> Self {
        Self { state: S::default(), store: RowStore::new(backend) }
    }

    fn open(backend: Backend, Saved(index, header, rest, rows): &Saved) -> std::io::Result<Self> {
        let mut node = Self::new(backend);
        node.store.restore(*index, header, &mut &rows[..])?;
        serde_context::restore(&node.store, header, || node.state.restore(&mut &rest[..])).map(|()| node)
    }

    fn freeze(&self, index: u64) -> (Saved, FrozenRows) {
        let (rest, frozen) = serde_context::freeze(&self.store, true, || self.state.snapshot());
        let (header, rows) = frozen.checkpoint();
        (Saved(index, header, bytes(rest), bytes(rows)), frozen)
    }

    fn spill(&self, index: u64) {
        let (_, mut frozen) = serde_context::freeze(&self.store, true, || self.state.snapshot());
        frozen.release_view();
        frozen.spill(index).unwrap();
    }

    fn checkpoint(&self, index: u64) -> Saved {
        let (saved, frozen) = self.freeze(index);
        frozen.flush(index).unwrap();
        saved
    }
}

type Name = (String, i16);
type Model = [BTreeMap<Name, String>; 2];

fn name(random: &mut fastrand::Rng) -> Name {
    (["", "a", "a\0", "ab"][random.usize(..4)].to_owned(), random.i16(-20..20) * 15)
}

fn change(table: &mut Table<Name, String>, map: &mut BTreeMap<Name, String>, random: &mut fastrand::Rng) {
    let key = name(random);
    let value = random.alphabetic().to_string().repeat(random.usize(..400));
    let copy = |(key, value): (&Name, &String)| (key.clone(), value.clone());
    match random.u16(..400) {
        0..170 => assert_eq!(table.insert(key.clone(), value.clone()), map.insert(key, value)),
        170..220 => assert_eq!(table.remove(&key), map.remove(&key)),
        220..250 => assert_eq!(table.get(&key).as_ref(), map.get(&key)),
        250..270 => assert_eq!(table.get_mut(&key).map(|mut it| it.pop()), map.get_mut(&key).map(String::pop)),
        270..290 => assert_eq!(table.entry(key.clone()).or_default().pop(), map.entry(key).or_default().pop()),
        290..298 => (0..random.u8(..12)).for_each(|_| assert_eq!(table.pop_first(), map.pop_first())),
        298..306 => (0..random.u8(..12)).for_each(|_| assert_eq!(table.pop_last(), map.pop_last())),
        306..330 => assert!(table.prefix(&key.0).eq(map.iter().filter(|(it, _)| it.0 == key.0).map(copy))),
        330 => {
            table.clear();
            map.clear();
        }
        _ => {
            let mut bound =
                || [Bound::Included, Bound::Excluded, |_| Bound::Unbounded][random.usize(..3)](name(random));
            let range = (bound(), bound());
            let mut expected = map.iter().filter(|(key, _)| std::ops::RangeBounds::contains(&range, *key)).map(copy);
            let mut rows = table.range(range.clone());
            for _ in 0..random.u8(..40) {
                match random.bool() {
                    true => assert_eq!(rows.next(), expected.next()),
                    false => assert_eq!(rows.next_back(), expected.next_back()),
                }
            }
        }
    }
    assert_eq!(table.len(), map.len());
}

fn live(backend: &Backend, mut random: fastrand::Rng) {
    let mut node = Node::<[Table<Name, String>; 2]>::new(backend.clone());
    let mut model = Model::default();
    let mut newest = (node.checkpoint(1), model.clone());
    let mut unflushed = None;
    let mut backup = None;
    for round in 2..60 {
        let index = 2 * round;
        for side in std::iter::repeat_n([0, 1], random.usize(..40)).flatten() {
            change(&mut node.state[side], &mut model[side], &mut random);
        }
        // The last checkpoint may still wait for its flush.
        if random.u8(..4) == 0 {
            node.spill(index - 1);
            change(&mut node.state[0], &mut model[0], &mut random);
        }
        // Commands have gone on since the freeze. Some flushes fail.
        if let Some(frozen) = unflushed.take()
            && random.u8(..5) > 0
        {
            FrozenRows::flush(&frozen, newest.0.0).unwrap();
        }
        match random.u8(..16) {
            0..9 => {
                let (saved, frozen) = node.freeze(index);
                (newest, unflushed) = ((saved, model.clone()), Some(frozen));
            }
            9 | 10 => backup = Some((node.freeze(index), model.clone())),
            11 => {
                node.state.swap(0, 1);
                model.swap(0, 1);
            }
            kind => {
                if let Some(((saved, frozen), model)) = backup.take()
                    && kind == 12
                {
                    let (header, rows) = frozen.full_snapshot();
                    newest = (Saved(index, header, saved.2, bytes(rows)), model);
                }
                drop(node);
                (node, model) = (Node::open(backend.clone(), &newest.0).unwrap(), newest.1.clone());
            }
        }
        if round % 4 == 3 {
            for (table, map) in node.state.iter().zip(&model) {
                assert_eq!(&table.iter().collect::<BTreeMap<_, _>>(), map);
                assert_eq!(table.raw.totals(), table.clone().raw.totals());
            }
        }
    }
}

type Mixed = (Reverse<(Vec<u8>, i8)>, i128, String, u64, bool);

fn mixed() -> impl Strategy<Value = Mixed> {
    let bytes = prop::collection::vec(prop::sample::select(&[0_u8, 1, 254, 255][..]), 0..3);
    let wide = (any::<i128>(), 0..128).prop_map(|(number, shift)| number >> shift);
    ((bytes, -2_i8..2).prop_map(Reverse), prop_oneof![wide, -1_i128..1], "[\0aé]{0,2}", any::<u64>(), any::<bool>())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(volume(1, 16)))]

    #[test]
    fn a_table_is_a_btree_map_through_checkpoints_and_restarts(seed: u64) {
        live(&Backend::Memory, fastrand::Rng::with_seed(seed));
        live(&in_directory(tempfile::tempdir().unwrap().path()), fastrand::Rng::with_seed(seed));
    }

    #[test]
    fn keys_come_back_in_their_order(keys in prop::collection::btree_set(mixed(), 600)) {
        prop_assert!(keys.iter().cloned().collect::<TableSet<_>>().iter().eq(keys));
    }
}

#[test]
fn to_others_it_is_a_map_or_a_set() {
    type Maps = (BTreeMap<u32, String>, BTreeSet<String>);
    type Tables = (Table<u32, String>, TableSet<String>);
    let json = r#"[{"7":"x","10":"y"},["ab","ac","b"]]"#;
    let maps: Maps = serde_json::from_str(json).unwrap();
    let tables: Tables = serde_json::from_str(json).unwrap();
    assert_eq!(serde_json::to_string(&tables).unwrap(), json);
    assert_eq!(bytes(tables.snapshot()), bytes(maps.snapshot()));
    assert_eq!(schemars::schema_for!(Tables), schemars::schema_for!(Maps));
    assert_eq!(tables.1.prefix("a").rev().collect::<Vec<_>>(), ["ac", "ab"]);
}

#[test]
fn until_version_5_nodes_notice_other_rows_but_not_other_releases() {
    fn differ<A: Value + Send + 'static, B: Value + Send + 'static>(one: A, other: B) -> bool {
        let digest = |state: &dyn Snapshot| {
            let (mut digest, totals) = Digest::without_rows(|digest| state.add_to_digest(digest));
            digest.add_table_totals(&totals);
            digest
        };
        digest(&one).difference(&digest(&other)).is_some()
    }
    let row = |value| Table::from([(1_u8, value)]);
    let seats = || row(serde_json::json!({ "seats": 1, "price": 2 }));
    assert!(differ(seats(), row(serde_json::json!({ "seats": 2, "price": 1 }))));
    assert!(differ(TableSet::from([1_u8]), TableSet::from([2_u8])));
    assert!(!differ(seats(), row(serde_json::json!({ "seats": 1, "price": 2, "new": 3 }))));
    assert!(differ(seats(), row(serde_json::json!({ "seats": 1, "price": 3, "new": false }))));
    assert!(!differ(seats(), seats().iter().collect::<BTreeMap<_, _>>()));
    let unordered =
        || Table::from([(1_u8, (0..9_u8).map(|it| (it, (0..it).collect())).collect::<HashMap<_, HashSet<_>>>())]);
    assert!(!differ(unordered(), unordered()));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn the_digest_of_changes_depends_only_on_the_rows_in_the_end(seed: u64) {
        let sums = |command: &mut dyn FnMut()| {
            let mut rows = None;
            let mut sums = BTreeMap::new();
            written::run(&mut rows, WriteRules { refuses_unreadable_rows: true, digests_changes: true }, command);
            rows.unwrap().add_sums_to(&mut sums, |_| "table".to_owned());
            sums.retain(|_, sum| *sum != 0);
            sums
        };
        let mut table = Table::<u8, BTreeMap<u8, Vec<u8>>>::new();
        let mut random = fastrand::Rng::with_seed(seed);
        let by_many_writes = sums(&mut || {
            for _ in 0..300 {
                let key = random.u8(..20);
                let value = BTreeMap::from([(random.u8(..3), vec![random.u8(..); 2])]);
                match random.u8(..12) {
                    0..3 => drop(table.insert(key, value)),
                    3 => table.set(key, value),
                    4 => drop(table.remove(&key)),
                    5 => drop(table.delete(&key)),
                    6 => drop(table.pop_first()),
                    7 => drop(table.remove_range(key.., 2)),
                    8 => drop(table.get_mut(&key)),
                    9 => table.entry(key).or_default().extend(value),
                    10 => drop(table.entry(key).and_modify(BTreeMap::clear).or_insert(value)),
                    _ => drop(RowMut::remove(table.entry(key).insert_entry(value))),
                }
            }
            table.set(99, BTreeMap::from([(0, Vec::new())]));
        });
        prop_assert!(!by_many_writes.is_empty());
        prop_assert_eq!(by_many_writes, sums(&mut || drop(table.clone())));
    }
}

#[test]
fn mistakes_name_their_remedy() {
    let panic = |call: &mut dyn FnMut()| *meter::run(Limit::Command, call).0.unwrap_err().downcast::<String>().unwrap();
    assert!(panic(&mut || drop(Table::from([(1_u8, TableSet::<u8>::new())]))).contains("tuple of both keys"));
    assert!(panic(&mut || drop(TableSet::from(["k".repeat(KEY_BYTES_MAX)]))).contains("split the row"));
    assert!(panic(&mut || drop(Table::from_iter((0..32_u8).map(|it| (it, "v".repeat(1 << 20)))))).contains("in steps"));

    #[derive(serde::Serialize, serde::Deserialize)]
    #[serde(tag = "kind")]
    enum Money {
        Cash { cents: i128 },
    }
    assert!(panic(&mut || drop(Table::from([(1_u8, Money::Cash { cents: 1 })]))).contains("could not be read back"));

    let node = Node { state: Table::from([(300_u16, "text".to_owned())]), store: RowStore::new(Backend::Memory) };
    let saved = node.checkpoint(1);
    assert_eq!(Node::<Table<i64, String>>::open(Backend::Memory, &saved).unwrap().state.get(&300).unwrap(), "text");
    let other = Node::<Table<u16, u8>>::open(Backend::Memory, &saved).unwrap();
    assert!(panic(&mut || assert_eq!(other.state.get(&300), None)).contains("#[serde(default)]"));
    let error = Node::<Table<String, String>>::open(Backend::Memory, &saved).err().unwrap();
    assert!(error.to_string().contains("keep its key type"), "{error}");
    let error = Node::<BTreeMap<u16, String>>::open(Backend::Memory, &saved).err().unwrap();
    assert!(error.to_string().contains("keep this a `Table`"), "{error}");
    let endless = meter::query("all", || while node.state.contains_key(&300) {}).unwrap_err();
    assert!(endless.message().contains("a page at a time"), "{endless}");
}

#[test]
fn a_stream_that_is_cut_or_changed_is_refused_without_a_panic() {
    let node = Node { state: TableSet::from([1_u8, 2, 3]), store: RowStore::new(Backend::Memory) };
    let saved = node.checkpoint(1);
    let open = |rows| Node::<TableSet<u8>>::open(Backend::Memory, &Saved(1, saved.1.clone(), saved.2.clone(), rows));
    assert!((0..saved.3.len()).all(|length| open(saved.3[..length].to_vec()).is_err()));
    let table = &saved.3[..14];
    let row = |number: usize| &saved.3[14 + 9 * number..][..9];
    let with = |rows: &[usize]| {
        open([table, &rows.iter().flat_map(|it| row(*it)).copied().collect::<Vec<_>>(), &saved.3[41..]].concat())
    };
    assert!(with(&[0, 1, 2]).is_ok() && with(&[0, 2, 1]).is_err() && with(&[0, 2]).is_err());
}

#[test]
fn removed_rows_and_dropped_tables_give_their_space_back() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = Node::<[Table<u32, String>; 2]>::new(in_directory(directory.path()));
    node.state.iter_mut().for_each(|table| table.extend((0..100).map(|key| (key, "v".repeat(60_000)))));
    node.checkpoint(1);
    assert!(node.store.file_bytes() > 12_000_000);
    node.state[0].clear();
    (1..100).for_each(|key| drop(node.state[1].remove(&key)));
    node.checkpoint(2);
    let began = std::time::Instant::now();
    while node.store.file_bytes() > 100_000 {
        assert!(began.elapsed().as_secs() < 60, "no compaction");
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    assert_eq!(node.state[1].keys().collect::<Vec<_>>(), [0]);
}

#[test]
fn a_spill_shares_the_files_of_the_base_which_goes_with_the_next_checkpoint() {
    let directory = tempfile::tempdir().unwrap();
    let backend = in_directory(directory.path());
    let bases = || std::fs::read_dir(directory.path()).unwrap().count();
    let mut node = Node::<Table<u32, String>>::new(backend.clone());
    node.state.extend((0..100).map(|key| (key, "old".repeat(1_000))));
    node.checkpoint(1);
    let before = node.checkpoint(2);
    node.state.extend((0..50).map(|key| (key, "new".repeat(1_000))));
    node.spill(3);
    assert_eq!(bases(), 2);

    // No checkpoint has the spilled changes.
    drop(node);
    node = Node::open(backend.clone(), &before).unwrap();
    assert_eq!((node.state.get(&0), bases()), (Some("old".repeat(1_000)), 1));

    node.state.extend((0..50).map(|key| (key, "new".repeat(1_000))));
    node.spill(3);
    let after = node.checkpoint(4);
    assert!(after.3.len() < 100 && bases() == 1, "the checkpoint has copied the spill, or kept the old base");
    drop(node);
    node = Node::open(backend, &after).unwrap();
    assert_eq!(node.state.iter().filter(|(_, value)| value.starts_with("new")).count(), 50);
}

#[test]
fn damage_is_forgotten_if_the_files_verify() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node { state: Table::<u8, u8>::from([(1, 10)]), store: RowStore::new(in_directory(directory.path())) };
    node.checkpoint(1);
    let file = std::fs::read_dir(directory.path()).unwrap().next().unwrap().unwrap().path().join("tables/0");
    let sound = std::fs::read(&file).unwrap();
    let verify = |content: &[u8]| {
        std::fs::write(&file, content).unwrap();
        for verifier in node.store.file_verifiers() {
            assert!(verifier.step().and_then(|it| it.step()).is_none());
        }
    };
    let flipped: Vec<u8> = sound.iter().map(|byte| !byte).collect();
    for (content, is_forgotten) in [(&sound, true), (&flipped, false)] {
        verify(&flipped);
        assert!(node.store.damage().is_some() && node.store.begin_recheck());
        verify(content);
        node.store.end_recheck();
        assert_eq!(node.store.damage().is_none(), is_forgotten);
    }
    assert!(!node.store.begin_recheck());
}

#[test]
fn no_flipped_bit_in_the_files_gives_a_wrong_row() {
    let directory = tempfile::tempdir().unwrap();
    let backend = in_directory(directory.path());
    let rows = [(1, 10), (2, 20)];
    let node = Node { state: Table::<u8, u8>::from(rows), store: RowStore::new(backend.clone()) };
    node.checkpoint(1);
    let saved = node.freeze(2).0;
    let list = |path: &Path| std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()).collect::<Vec<_>>();
    let base = list(directory.path()).remove(0);
    // The compactor moves the file to the last level, and then has nothing more to do.
    while base.join("v1").exists() {
        std::thread::yield_now();
    }
    drop(node);
    drop(Node::<Table<u8, u8>>::open(backend.clone(), &saved).unwrap());
    // A damaged `current` is rebuilt, which the tests of the engine show.
    for path in [base.join("v2"), base.join("tables/0")] {
        let sound = std::fs::read(&path).unwrap();
        let mut file = std::fs::File::options().write(true).open(&path).unwrap();
        let mut write = |offset: usize, byte| {
            std::io::Seek::seek(&mut file, std::io::SeekFrom::Start(offset as u64)).unwrap();
            std::io::Write::write_all(&mut file, &[byte]).unwrap();
        };
        for (offset, byte) in sound.iter().enumerate() {
            write(offset, byte ^ 0x40);
            match Node::<Table<u8, u8>>::open(backend.clone(), &saved) {
                Ok(node) => {
                    let (read, meter) = meter::run(Limit::Command, || (node.state.get(&2), node.state.iter().eq(rows)));
                    assert!(meter.has_read_error || read.unwrap() == (Some(20), true), "{path:?} at {offset}");
                    node.store
                        .file_verifiers()
                        .into_iter()
                        .for_each(|file| assert!(file.step().and_then(|it| it.step()).is_none()));
                    assert!(node.store.damage().is_some(), "{path:?} at {offset}");
                    std::fs::remove_file(base.join("suspect")).unwrap();
                }
                Err(error) => assert!(error.to_string().contains("damaged"), "{path:?} at {offset}: {error}"),
            }
            write(offset, *byte);
        }
    }
}

#[test]
fn a_table_that_serde_skips_while_it_is_empty_stays_empty() {
    #[derive(Default, serde::Serialize, serde::Deserialize)]
    struct Sets {
        other: TableSet<u8>,
        #[serde(default, skip_serializing_if = "TableSet::is_empty")]
        skipped: TableSet<u8>,
    }
    let directory = tempfile::tempdir().unwrap();
    let mut node = Node::<Sets>::new(in_directory(directory.path()));
    node.state.skipped.extend([1, 2]);
    node.checkpoint(1);
    node.state.skipped.remove(&1);
    node.freeze(2);
    node.state.skipped.remove(&2);
    node.checkpoint(3);
    assert_eq!(node.state.skipped.first(), None);
}
