//! The engine on real files: small disks and lost manifests.

mod bulk;
mod large_rows;
mod purge;
mod sweep;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use super::*;
use crate::rows::header::TableInfo;
use crate::rows::key_range::{Bytes, Direction, KeyRange};
use crate::rows::merge::{Layer, merge};
use crate::rows::totals::Totals;
use crate::test_volume::volume;

const MIB: u64 = 1 << 20;

/// An engine with a model of its rows: the index that wrote each, and its size.
struct Rig {
    engine: Engine,
    path: PathBuf,
    rows: BTreeMap<u32, (Index, usize)>,
    index: Index,
    key_bytes: usize,
    splits_values: bool,
}

/// A disk of a size that a test chooses, and the least free space that the engine has seen on it.
struct SmallDisk {
    bytes: AtomicU64,
    least_free: AtomicU64,
}

fn used(path: &Path) -> u64 {
    directory::bytes_from(path, 0)
}

fn names(path: &Path) -> Vec<String> {
    let mut names = RealDisk::view(path).list().unwrap();
    names.sort();
    names
}

#[track_caller]
fn until(what: &str, is_true: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_true() {
        assert!(began.elapsed().as_secs() < 60, "{what}");
        thread::sleep(Duration::from_millis(2));
    }
}

fn open(path: &Path, needed: RangeInclusive<Index>) -> io::Result<Engine> {
    Engine::open(path, 0, Arc::default(), &needed)
}

/// The rows of a view, which must be the same through the cache and in bulk.
fn rows_of(view: Arc<dyn BaseView>) -> BTreeMap<u32, (Index, usize)> {
    let rows = rows_in(view.clone().iter(1, &KeyRange::all(), Direction::Forward));
    assert_eq!(rows_in(view.iter_all(1)), rows);
    rows
}

fn rows_in(layer: Layer) -> BTreeMap<u32, (Index, usize)> {
    let changes = merge(vec![layer], Direction::Forward);
    let row =
        |key: Bytes, value: Bytes| (u32::from_be_bytes(*key.first_chunk().unwrap()), (value[0].into(), value.len()));
    changes.map(Result::unwrap).filter_map(|(key, value)| Some(row(key, value?))).collect()
}

impl Rig {
    fn new(path: &Path, bytes: u64) -> (Self, Arc<SmallDisk>) {
        let small = Arc::new(SmallDisk { bytes: bytes.into(), least_free: u64::MAX.into() });
        let disk = small.clone();
        let files = path.to_owned();
        let free_bytes = Box::new(move || {
            let free = disk.bytes.load(Ordering::Relaxed).saturating_sub(used(&files));
            disk.least_free.fetch_min(free, Ordering::Relaxed);
            free
        });
        let engine = Engine::new(path, 0, Arc::default(), free_bytes).unwrap();
        let rows = BTreeMap::new();
        (Self { engine, path: path.to_owned(), rows, index: 0, key_bytes: 4, splits_values: true }, small)
    }

    /// A rig that has written `count` runs, and never compacts, so all its manifests stay.
    fn with_runs(path: &Path, count: u32) -> Self {
        let (mut rig, _) = Self::new(path, u64::MAX);
        *rig.engine.compactor.lock() = Some(thread::spawn(|| ()));
        (0..count).for_each(|key| rig.write(key..key + 2, Some(10)).unwrap());
        rig
    }

    fn header(&self) -> TablesHeader {
        let bytes = self.rows.values().map(|(_, bytes)| (bytes + self.key_bytes + 8) as u64).sum();
        let table = TableInfo { key: String::new(), totals: Totals { bytes, ..Totals::default() }, gaps: Vec::new() };
        TablesHeader { last_id: 1, tables: [(1, table)].into(), base: None, splits_values: self.splits_values }
    }

    /// Writes rows of this size, or removes them.
    fn write(&mut self, keys: impl Iterator<Item = u32> + Clone, bytes: Option<usize>) -> io::Result<()> {
        let before = self.rows.clone();
        let mark = (self.index + 1) as u8;
        for key in keys.clone() {
            match bytes {
                Some(bytes) => self.rows.insert(key, (mark.into(), bytes)),
                None => self.rows.remove(&key),
            };
        }
        let key = |key: u32| Bytes::fused(&key.to_be_bytes(), &vec![0; self.key_bytes - 4]);
        let mut changes = keys.map(|it| Ok((1, (key(it), bytes.map(|bytes| vec![mark; bytes].into())))));
        let written = self.engine.write(self.index + 1, &self.header(), &mut changes);
        match written {
            Ok(()) => self.index += 1,
            Err(_) => self.rows = before,
        }
        written
    }

    #[track_caller]
    fn check(&self) {
        assert_eq!((self.engine.view().index(), rows_of(self.engine.view())), (self.index, self.rows.clone()));
        assert!(self.engine.inner.damage.get().is_none());
    }

    #[track_caller]
    fn restart(&mut self) {
        self.engine.close();
        self.engine = open(&self.path, self.index..=self.index).unwrap();
        self.check();
    }
}

#[test]
fn a_small_disk_is_filled_churned_and_drained_again_and_again() {
    let path = tempfile::tempdir().unwrap();
    // What 256 MiB leave beside the log and two checkpoints.
    let (mut rig, disk) = Rig::new(path.path(), 190 * MIB);
    let free = || (190 * MIB).saturating_sub(used(path.path()));
    for round in 0..volume(1, 3) {
        let first = round * 1_000;
        let mut end = first;
        while free() >= rig.engine.reserved_bytes(rig.header().totals().bytes + 2 * MIB) + 2 * MIB || end < first + 300
        {
            rig.write(end..end + 10, Some(200_000)).unwrap();
            end += 10;
        }
        assert!(end - first < 420, "{} rows", end - first);
        for step in 0..12 {
            rig.write((first + step % 5..end).step_by(5), Some(200_000)).unwrap();
        }
        rig.check();
        for key in (first..end).step_by(30) {
            rig.write(key..key + 30, None).unwrap();
        }
        until("the space returns", || used(path.path()) < 9 * MIB);
    }
    assert!(disk.least_free.load(Ordering::Relaxed) > 4 * MIB);
    assert_eq!(rig.engine.compaction_failure(), None);
    rig.restart();
}

#[test]
fn deleting_works_without_room_to_merge_the_old_files() {
    let path = tempfile::tempdir().unwrap();
    let (mut rig, disk) = Rig::new(path.path(), 21 * MIB);
    rig.write(0..400, Some(50_000)).unwrap();
    until("the move to the last level", || !path.path().join("v1").exists());
    for key in 0..300 {
        rig.write(key..key + 1, None).unwrap();
        assert!(rig.engine.inner.view().runs.len() <= 32);
    }
    rig.check();
    rig.write(300..399, None).unwrap();
    until("the space returns", || used(path.path()) < MIB);
    assert!(disk.least_free.load(Ordering::Relaxed) > MIB);
    rig.restart();
}

#[test]
fn without_any_room_runs_pile_up_as_far_as_a_manifest_can_count() {
    let path = tempfile::tempdir().unwrap();
    let (mut rig, disk) = Rig::new(path.path(), 0);
    let error = (0..300).find_map(|key| rig.write(key..key + 1, Some(1)).err()).unwrap();
    assert!(error.kind() == io::ErrorKind::StorageFull && rig.index >= 255, "{error} at {}", rig.index);
    disk.bytes.store(100 * MIB, Ordering::Relaxed);
    rig.write(0..1, None).unwrap();
    rig.restart();
}

#[test]
fn a_compaction_that_was_underestimated_gives_up_before_the_disk_is_full() {
    let path = tempfile::tempdir().unwrap();
    let (mut rig, disk) = Rig::new(path.path(), 30 * MIB);
    rig.write(0..200, Some(100_000)).unwrap();
    let honest = rig.rows.clone();
    rig.rows.retain(|key, _| *key == 0);
    rig.write(0..0, None).unwrap();
    until("an attempt", || rig.engine.inner.shared.contents.lock().measured_bytes > 0);
    until("its files go", || used(path.path()) < 20 * MIB);
    until("the end of a purge that finds no garbage", || !rig.engine.inner.flush_must_wait());
    assert!(disk.least_free.load(Ordering::Relaxed) > 4 * MIB);
    assert_eq!((rig.engine.compaction_failure(), rows_of(rig.engine.view())), (None, honest));
}

#[test]
fn an_idle_base_drops_its_garbage_after_a_restart() {
    let path = tempfile::tempdir().unwrap();
    let mut rig = Rig::with_runs(path.path(), 0);
    rig.write(0..100, Some(100_000)).unwrap();
    rig.write(1..100, None).unwrap();
    rig.restart();
    rig.engine.resume(rig.index, &rig.header()).unwrap();
    until("the space returns", || used(path.path()) < MIB);
    rig.check();
}

#[test]
fn a_replaced_file_that_could_not_be_deleted_goes_later() {
    let path = tempfile::tempdir().unwrap();
    let (mut rig, _) = Rig::new(path.path(), u64::MAX);
    let first_file = path.path().join("tables/0");
    rig.write(0..100, Some(100_000)).unwrap();
    rig.write(1..100, None).unwrap();
    until("a compaction", || !first_file.exists());

    fs::write(&first_file, "as if it had never been deleted").unwrap();
    rig.write(1..2, Some(10)).unwrap();
    until("its removal", || !first_file.exists());
    rig.restart();
}

#[test]
fn long_keys_are_counted_and_do_not_stay_in_memory() {
    let path = tempfile::tempdir().unwrap();
    let mut rig = Rig { key_bytes: 4_096, ..Rig::with_runs(path.path(), 0) };
    rig.write(0..200, Some(1)).unwrap();
    let first = rig.engine.inner.view().sizes();
    assert!(first.file_bytes > 2 * first.data_bytes && used(path.path()) - first.file_bytes < 1_000);
    rig.write(200..2_200, Some(1)).unwrap();
    assert!(rig.engine.inner.view().sizes().top_index_bytes - first.top_index_bytes < 2_000 * 4_096 / 30);
    rig.restart();
}

#[test]
fn our_manifest_is_that_of_the_engine() {
    let path = tempfile::tempdir().unwrap();
    let rig = Rig::with_runs(path.path(), 3);
    assert_eq!(Manifest::read_current(path.path()).unwrap(), Manifest::of(&rig.engine.inner.tree.read().lsm));
}

#[test]
fn a_start_rebuilds_a_lost_or_torn_current() {
    let path = tempfile::tempdir().unwrap();
    let mut rig = Rig::with_runs(path.path(), 3);
    let current = path.path().join("current");
    let sound = fs::read(&current).unwrap();
    let flipped = |at| sound.iter().enumerate().map(|(it, byte)| byte ^ u8::from(it == at)).collect();
    for content in (0..25).map(flipped).chain([vec![], sound[..9].to_vec(), vec![0; 25]]).map(Some).chain([None]) {
        content.map_or_else(|| fs::remove_file(&current), |content| fs::write(&current, content)).unwrap();
        fs::write(path.path().join(".tmpAb12Cd"), "").unwrap();
        rig.restart();
        assert_eq!(fs::read(&current).unwrap(), sound);
        assert_eq!(names(path.path()), ["current", "v3"]);
    }
}

#[test]
fn a_start_uses_the_newest_intact_manifest_that_the_checkpoint_allows() {
    let truncate = |path: &Path| fs::write(path.join("v3"), "").unwrap();
    let flip = |path: &Path, name, at: usize| {
        let mut bytes = fs::read(path.join(name)).unwrap();
        bytes[at] ^= 1;
        fs::write(path.join(name), bytes).unwrap();
    };
    let lose = |path: &Path, name| ["current", name].iter().for_each(|it| fs::remove_file(path.join(it)).unwrap());
    type Harm<'a> = &'a dyn Fn(&Path);
    let cases: [(Harm<'_>, _, _); 7] = [
        (&truncate, 2..=3, Some(2)),
        (&truncate, 3..=3, None),
        // This is a sequence number, which only the checksum in `current` covers.
        (&|path| flip(path, "v3", 41), 1..=3, Some(2)),
        (&|path| lose(path, "v0"), 1..=2, Some(2)),
        (&|path| lose(path, "tables/2"), 1..=3, Some(2)),
        (&|path| lose(path, "tables/0"), 0..=3, None),
        (&|path| [truncate(path), flip(path, "tables/1", 40)][0], 1..=3, Some(1)),
    ];
    for (case, (harm, needed, index)) in cases.into_iter().enumerate() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        drop(Rig::with_runs(path, 3));
        harm(path);
        let before = (names(path), used(path));
        #[cfg(feature = "cli")]
        assert_eq!(check(path, &needed).is_ok(), index.is_some(), "{case}");
        assert_eq!((names(path), used(path)), before, "{case}");
        match open(path, needed) {
            Ok(engine) => assert_eq!(Some(rows_of(engine.view()).len() - 1), index, "{case}"),
            Err(error) => {
                assert!(index.is_none() && is_damage(&error), "{case}: {error}");
                assert_eq!((names(path), used(path)), before, "{case}");
            }
        }
    }
}

#[test]
fn a_running_engine_writes_a_lost_manifest_again() {
    let path = tempfile::tempdir().unwrap();
    let (mut rig, _) = Rig::new(path.path(), u64::MAX);
    rig.write(0..9, Some(9)).unwrap();
    until("the move to the last level", || !path.path().join("v1").exists());
    let old_view = rig.engine.view();
    for name in ["current", "v2"] {
        fs::remove_file(path.path().join(name)).unwrap();
        until(name, || rig.engine.file_verifiers().is_ok() && Manifest::read_current(path.path()).is_ok());
    }
    let old_rows = rig.rows.clone();
    (0..9).for_each(|key| rig.write(key..key + 1, None).unwrap());
    assert_eq!(rows_of(old_view), old_rows);
    rig.restart();
}

#[test]
fn a_lasting_failure_of_compactions_is_reported_until_it_ends() {
    let path = tempfile::tempdir().unwrap();
    let mut rig = Rig::with_runs(path.path(), 4);
    rig.restart();
    let obstacle = path.path().join("v5");
    fs::create_dir(&obstacle).unwrap();
    rig.engine.resume(rig.index, &rig.header()).unwrap();
    until("a report", || rig.engine.compaction_failure().is_some());
    assert!(rig.write(0..1, None).is_err());
    rig.check();
    fs::remove_dir(obstacle).unwrap();
    until("its end", || rig.engine.compaction_failure().is_none());
    rig.write(0..1, None).unwrap();
    rig.restart();
}

#[test]
fn no_compaction_commits_after_a_commit_has_failed() {
    let path = tempfile::tempdir().unwrap();
    let mut rig = Rig::with_runs(path.path(), 4);
    let inner = &rig.engine.inner;
    let before = names(path.path());
    let compacted = inner.change_files(Writer::Compaction, |tree| {
        let failed = inner.shared.gate.enter(Writer::Flush);
        inner.shared.gate.note_failure(Writer::Flush);
        inner.shared.gate.leave(Writer::Flush);
        failed?;
        tree.lsm.major_compact(MIB, u64::MAX)
    });
    assert_eq!((compacted.unwrap_err().kind(), names(path.path())), (io::ErrorKind::Interrupted, before));
    rig.write(0..1, None).unwrap();
    rig.restart();
}

#[test]
fn a_file_that_cannot_be_opened_is_not_verified() {
    let path = tempfile::tempdir().unwrap();
    let damage = Arc::<Damage>::default();
    fs::write(path.path().join("file"), "").unwrap();
    for name in ["absent", "file/below"] {
        let verifier = || FileVerifier::new(&path.path().join(name), 0, damage.clone());
        assert!(verifier().verify_all().is_err() && verifier().step().is_none() && damage.get().is_none());
    }
}
