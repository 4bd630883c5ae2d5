//! Tests for every storage of a Raft log: random work compared with a model, restarts and power failures at any point,
//! torn writes, flipped bits, failing operations and full disks.
mod damage;
mod evicted;
mod faults;
mod folders;
mod identity;
mod model;
mod received;
mod recycled;
mod reserved;
mod snapshots;

use std::sync::Arc;

use model::{Model, Work, state_of, work};
use tempfile::TempDir;
use traitwire_raft_core::core::Op;
use traitwire_raft_core::services::raft::SnapshotMeta;
use traitwire_raft_core::storage::wal::WalConfig;
use traitwire_raft_core::storage::{
    Disk, Identity, Memory, Opened, PersisterStorage, RealDisk, Snapshots, Storage, StorageError, Wal,
};
use traitwire_testkit::disk::FaultyDisk;

/// Small segments, so that a short test fills many of them.
const OPTIONS: WalConfig = WalConfig { segment_bytes: 4_096, cache_bytes: usize::MAX };

fn identity() -> Identity {
    Identity { cluster: "test".to_owned(), node: 1 }
}

/// A place to keep a log in, of each kind.
enum Place {
    Wal(FaultyDisk),
    RealWal(TempDir),
    Persister(TempDir),
    Memory(Memory),
}

impl Place {
    fn all() -> [Self; 4] {
        [
            Self::Wal(FaultyDisk::default()),
            Self::RealWal(tempfile::tempdir().unwrap()),
            Self::Persister(tempfile::tempdir().unwrap()),
            Self::Memory(Memory::default()),
        ]
    }

    fn open(&self) -> Result<Opened, StorageError> {
        match self {
            Self::Wal(disk) => Wal::open(Arc::new(disk.clone()), identity(), OPTIONS),
            Self::RealWal(folder) => {
                let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(folder.path()).unwrap());
                Wal::open(disk, identity(), OPTIONS)
            }
            Self::Persister(folder) => PersisterStorage::open(folder.path(), identity()),
            Self::Memory(memory) => Ok(memory.open()),
        }
    }
}

/// A storage in use, and what is known of its state.
struct Run {
    storage: Box<dyn Storage>,
    known: Known,
}

/// What was appended to the storage.
struct Known {
    /// The states since the storage was opened, one after each operation.
    history: Vec<Model>,
    /// The place in `history` that is certain to be on the disk.
    synced: usize,
    /// The snapshots that were completely received, each with the place in `history` that it came after.
    received: Vec<(usize, SnapshotMeta)>,
}

impl Run {
    fn start(place: &Place) -> Self {
        Self::new(opened(place))
    }

    fn new(opened: Opened) -> Self {
        let history = vec![Model::from_restored(&opened.restored)];
        Self { storage: opened.storage, known: Known { history, synced: 0, received: Vec::new() } }
    }

    /// Drops the storage without a sync, as when the process is killed.
    fn kill(self) -> Known {
        self.known
    }

    fn model(&self) -> &Model {
        self.known.history.last().unwrap()
    }

    fn newest(&self) -> Option<SnapshotMeta> {
        self.storage.snapshots().newest()
    }

    fn append(&mut self, ops: &[Op]) -> Result<(), StorageError> {
        for op in ops {
            // Only an entry is sure to be on the disk as a whole.
            if let Op::Append { first, entries } = op {
                for (index, entry) in (*first..).zip(entries) {
                    self.known.follow(&Op::Append { first: index, entries: vec![entry.clone()] });
                }
            } else {
                self.known.follow(op);
            }
        }
        self.storage.append(ops)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        let result = self.storage.sync();
        if result.is_ok() {
            self.known.synced = self.known.history.len() - 1;
        }
        result
    }

    fn save(&mut self, meta: &SnapshotMeta) -> Result<(), StorageError> {
        self.storage.snapshots().save(meta, &mut state_of(meta).as_slice())
    }

    /// Does some work. A restart only syncs.
    fn perform(&mut self, work: &Work) -> Result<(), StorageError> {
        match work {
            Work::Append(ops) => self.append(ops),
            Work::Save(meta) => self.save(meta),
            Work::Sync | Work::Restart => self.sync(),
            Work::Idle => {
                self.sync()?;
                self.storage.idle()
            }
        }
    }
}

impl Known {
    fn follow(&mut self, op: &Op) {
        if let Op::SnapshotPiece { snapshot, last: true, .. } = op {
            self.received.push((self.history.len() - 1, snapshot.clone()));
        }
        let mut model = self.history.last().unwrap().clone();
        model.apply(op);
        self.history.push(model);
    }

    /// Asserts that a restart has found a valid state: one between what was synced and what was appended, and an intact
    /// snapshot.
    fn check(&self, opened: &Opened) {
        let found = &opened.restored;
        let snapshots = opened.storage.snapshots();
        assert_eq!(snapshots.newest(), found.snapshot);
        if let Some(meta) = &found.snapshot {
            assert_eq!(read_all(&*snapshots, meta), state_of(meta), "the bytes of snapshot {meta:?}");
        }
        let snapshot = found.snapshot.as_ref();
        // What came before a received snapshot in the stream is there if the snapshot is.
        let received = self.received.iter().filter(|(_, meta)| Some(meta) == snapshot).map(|(place, _)| *place);
        let certain = received.max().unwrap_or(0).max(self.synced);
        let possible = &self.history[certain..];
        assert!(
            possible.iter().any(|model| model.restored(snapshot) == *found),
            "found {}, with snapshot {snapshot:?}, which is none of {:#?}",
            Model::from_restored(found),
            possible.iter().map(ToString::to_string).collect::<Vec<_>>()
        );
    }
}

/// All bytes of a snapshot, in pieces.
fn read_all(snapshots: &dyn Snapshots, meta: &SnapshotMeta) -> Vec<u8> {
    let mut bytes = Vec::new();
    loop {
        let (piece, last) = snapshots.read(meta, bytes.len() as u64, 40_000).unwrap().unwrap();
        bytes.extend(&piece.0);
        if last {
            return bytes;
        }
    }
}

fn opened(place: &Place) -> Opened {
    place.open().unwrap_or_else(|error| panic!("{error}"))
}

/// Random work without failures. `crash` is called before each restart.
fn work_and_restart(place: &Place, seed: u64, steps: usize, crash: &dyn Fn(&mut fastrand::Rng)) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut run = Run::start(place);
    for _ in 0..steps {
        let newest = run.newest();
        match work(run.model(), newest.as_ref(), &mut rng) {
            Work::Restart => {
                let known = run.kill();
                crash(&mut rng);
                let found = opened(place);
                assert_eq!(found.restored.snapshot, newest, "seed {seed}");
                known.check(&found);
                run = Run::new(found);
            }
            work => run.perform(&work).unwrap(),
        }
    }
}

#[test]
fn every_storage_remembers_what_was_synced() {
    for seed in 0..30 {
        for place in Place::all() {
            // Real disks are slow, and few seeds are enough for them.
            let is_real = matches!(place, Place::RealWal(_) | Place::Persister(_));
            if !is_real || seed < 3 {
                work_and_restart(&place, seed, 60, &|_| ());
            }
        }
    }
}

/// What `sync_then` reports has been written and synced by then. The next segment is allocated afterwards,
/// and by no two nodes during the same sync.
#[test]
fn a_sync_is_reported_before_the_next_segment_is_allocated() {
    let config = WalConfig { segment_bytes: 32 << 10, ..OPTIONS };
    let mut allocated_at = std::collections::BTreeSet::new();
    for node in 1..=3 {
        let open = |disk: FaultyDisk| Wal::open(Arc::new(disk), Identity { node, ..identity() }, config).unwrap();
        let disk = FaultyDisk::default();
        let mut storage = open(disk.clone()).storage;
        storage.sync().unwrap();
        for term in 1..=100 {
            storage.append(&[Op::Vote { term, voted_for: None }]).unwrap();
            let before = disk.counts().syncs;
            let mut reported = None;
            storage.sync_then(&mut || reported = Some((disk.counts().syncs, disk.copy()))).unwrap();
            let (syncs, written) = reported.unwrap();
            assert_eq!(syncs, before + 1);
            assert_eq!(open(written).restored.term, term);
            if term > 1 && disk.counts().syncs > syncs {
                assert!(allocated_at.insert(term), "two nodes allocate during sync {term}");
            }
        }
    }
    assert!(allocated_at.len() >= 3, "{allocated_at:?}");
}
