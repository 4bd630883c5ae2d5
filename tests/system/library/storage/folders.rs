//! The folder of a log: its owner, its files, and which of them are removed.

use std::sync::Arc;

use traitwire_raft_core::core::Op;
use traitwire_raft_core::services::raft::{Entry, Payload};
use traitwire_raft_core::storage::{Identity, Opened, PersisterStorage, StorageError, Wal};

use super::model::meta;
use super::{OPTIONS, Place, Run, opened};
use traitwire_testkit::disk::FaultyDisk;

fn refusal(result: Result<Opened, StorageError>) -> StorageError {
    result.expect_err("it should have been refused")
}

#[test]
fn a_folder_opens_for_its_owner_alone() {
    let disk = FaultyDisk::default();
    drop(opened(&Place::Wal(disk.clone())));
    let folder = tempfile::tempdir().unwrap();
    let persister = Place::Persister(folder);
    drop(opened(&persister));
    let Place::Persister(folder) = &persister else { unreachable!() };
    for (cluster, node) in [("test", 2), ("other", 1), ("", 0)] {
        let identity = Identity { cluster: cluster.to_owned(), node };
        for refused in [
            Wal::open(Arc::new(disk.clone()), identity.clone(), OPTIONS),
            PersisterStorage::open(folder.path(), identity.clone()),
        ] {
            let error = refusal(refused);
            assert!(matches!(error, StorageError::Foreign { .. }), "{error}");
            assert!(error.to_string().contains("node 1 of cluster `test`"), "{error}");
        }
    }
}

#[test]
fn a_folder_opens_once_at_a_time() {
    for place in Place::all() {
        if matches!(place, Place::Memory(_)) {
            continue;
        }
        let first = opened(&place);
        assert!(matches!(refusal(place.open()), StorageError::InUse { .. }));
        drop(first);
        opened(&place);
    }
}

/// A new log whose first segment says that it has this version of the format.
fn log_of_version(version: u32) -> Place {
    let disk = FaultyDisk::default();
    drop(opened(&Place::Wal(disk.clone())));
    let (name, mut bytes) = disk.files().into_iter().find(|(name, _)| name.starts_with("wal-")).unwrap();
    assert_eq!(bytes[8..12], 2_u32.to_le_bytes(), "the version that this program writes");
    bytes[8..12].copy_from_slice(&version.to_le_bytes());
    let crc = crc32(&bytes[..12]);
    bytes[12..16].copy_from_slice(&crc.to_le_bytes());
    let header_bytes = u32::from_le_bytes(bytes[16..20].try_into().unwrap()) as usize;
    let crc = crc32(&[&bytes[..20], &bytes[24..header_bytes]].concat());
    bytes[20..24].copy_from_slice(&crc.to_le_bytes());
    disk.put(&name, bytes);
    Place::Wal(disk)
}

#[test]
fn an_unknown_version_of_the_format_is_refused_by_its_number() {
    for version in [0, 3, u32::MAX] {
        let error = refusal(log_of_version(version).open());
        assert!(matches!(error, StorageError::Foreign { .. }), "{error}");
        assert!(error.to_string().contains(&format!("format {version},")), "{error}");
    }
}

/// Version 1 has the same layout. Programs that write it cannot read segments that were used before.
#[test]
fn a_log_of_the_first_version_opens() {
    drop(opened(&log_of_version(1)));
}

/// CRC-32 (IEEE), bit by bit: the format is what the documentation says, and not what a library does.
fn crc32(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(u32::MAX, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ (0xEDB8_8320 & (crc & 1).wrapping_neg()))
    })
}

/// A snapshot shows that there was a log, and a compaction that there was a snapshot.
#[test]
fn a_log_and_its_snapshot_belong_together() {
    let disk = FaultyDisk::default();
    let mut run = Run::start(&Place::Wal(disk.clone()));
    let entries = vec![Entry { term: 1, payload: Payload::Blank }; 5];
    run.append(&[Op::Append { first: 1, entries }]).unwrap();
    run.save(&meta(4, 1)).unwrap();
    run.append(&[Op::Compact { index: 3, term: 1 }]).unwrap();
    run.sync().unwrap();
    drop(run);
    for (gone, says) in [("wal-", "no log"), ("snapshot-", "no snapshot")] {
        let disk = disk.copy();
        let names: Vec<_> = disk.files().into_keys().filter(|name| name.starts_with(gone)).collect();
        assert!(!names.is_empty());
        names.iter().for_each(|name| drop(disk.take(name)));
        let error = refusal(Place::Wal(disk).open());
        assert!(matches!(error, StorageError::Damaged { .. }), "{error}");
        assert!(error.to_string().contains(says), "{error}");
    }
}

/// Segments are recycled when their entries are compacted or replaced, so the folder stays small.
#[test]
fn old_segments_are_recycled_or_removed() {
    let disk = FaultyDisk::default();
    let mut run = Run::start(&Place::Wal(disk.clone()));
    for round in 0..200_u64 {
        let entries = vec![Entry { term: 1, payload: Payload::Blank }; 20];
        let last = run.model().last_index();
        run.append(&[Op::Append { first: last + 1, entries }]).unwrap();
        run.sync().unwrap();
        if round % 3 == 0 {
            run.append(&[Op::Truncate(last + 11)]).unwrap();
        }
        if round % 5 == 4 {
            run.save(&meta(last, 1)).unwrap();
            run.append(&[Op::Compact { index: last - 10, term: 1 }]).unwrap();
        }
        run.sync().unwrap();
        assert!(disk.files().len() <= 5, "{:?}", disk.files().keys());
    }
    assert!(disk.files().keys().any(|name| name.contains("0000002")), "many segments were written");
    drop(run.storage);
    run.known.check(&opened(&Place::Wal(disk.clone())));
    // A restart does not create another segment.
    let before = disk.files().len();
    drop(opened(&Place::Wal(disk.clone())));
    assert_eq!(disk.files().len(), before);
}

/// The names of the files in a folder.
fn files_of(folder: &std::path::Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap());
    let mut names: Vec<_> = entries.map(|entry| entry.file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

/// Opens the storage in a thread, since opening a pipe would block.
fn refused_soon(place: impl Fn() -> Result<Opened, StorageError> + Send + 'static) -> String {
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(place().err().map(|error| error.to_string())));
    let outcome = receiver.recv_timeout(std::time::Duration::from_secs(10)).expect("the start hangs");
    outcome.expect("it should have been refused")
}

/// A start refuses anything but a regular file under the name of one of its files. It names the file, and changes
/// nothing.
#[test]
fn what_is_not_a_regular_file_is_refused() {
    for is_wal in [true, false] {
        let open = move |folder: &std::path::Path| {
            if is_wal {
                let disk = Arc::new(
                    super::RealDisk::new(folder)
                        .map_err(|error| StorageError::Io { path: folder.to_owned(), error })?,
                );
                Wal::open(disk, super::identity(), OPTIONS)
            } else {
                PersisterStorage::open(folder, super::identity())
            }
        };
        let folder = tempfile::tempdir().unwrap();
        let opened = open(folder.path()).unwrap();
        opened.storage.snapshots().save(&meta(3, 1), &mut super::state_of(&meta(3, 1)).as_slice()).unwrap();
        drop(opened);
        let mut names = files_of(folder.path());
        // The name of the next temporary file.
        names.push("snapshot-0.tmp".to_owned());
        for name in names {
            for kind in ["link", "dangling", "pipe", "folder"] {
                let copy = tempfile::tempdir().unwrap();
                for name in files_of(folder.path()) {
                    std::fs::copy(folder.path().join(&name), copy.path().join(&name)).unwrap();
                }
                let elsewhere = tempfile::tempdir().unwrap();
                let path = copy.path().join(&name);
                let target = elsewhere.path().join("precious");
                // This creates the file if it is missing. If there still is none, the next step fails.
                let _ = std::fs::write(&path, "x");
                if kind == "link" {
                    std::fs::rename(&path, &target).unwrap();
                } else {
                    std::fs::remove_file(&path).unwrap();
                }
                let before = std::fs::read(&target).ok();
                match kind {
                    "pipe" => {
                        let made = std::process::Command::new("mkfifo").arg(&path).status().unwrap();
                        assert!(made.success());
                    }
                    "folder" => std::fs::create_dir(&path).unwrap(),
                    _ => std::os::unix::fs::symlink(&target, &path).unwrap(),
                }
                let at = copy.path().to_owned();
                let error = refused_soon(move || open(&at));
                assert!(error.contains(&name) && error.contains("not a regular file"), "{kind} {name}: {error}");
                assert_eq!(std::fs::read(&target).ok(), before, "{kind} {name}: the target was touched");
            }
        }
    }
}

/// The folder itself may be a symbolic link.
#[test]
fn the_folder_may_be_a_link() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let link = folder.path().join("link");
    std::fs::create_dir(&data).unwrap();
    std::os::unix::fs::symlink(&data, &link).unwrap();
    drop(PersisterStorage::open(&link, super::identity()).unwrap());
    assert!(files_of(&data).contains(&"state.json".to_owned()));
    std::fs::remove_dir_all(&data).unwrap();
    assert!(PersisterStorage::open(&link, super::identity()).is_err(), "a link to nothing is not an empty folder");
}

/// Only the owner can access the files of a node, including those that an earlier version has created.
#[test]
fn only_the_owner_can_use_the_files() {
    use std::os::unix::fs::PermissionsExt;
    let mode = |path: &std::path::Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("above/data");
    let open = || {
        let disk = Arc::new(super::RealDisk::new(&data).unwrap());
        let opened = Wal::open(disk, super::identity(), OPTIONS).unwrap();
        opened.storage.snapshots().save(&meta(3, 1), &mut super::state_of(&meta(3, 1)).as_slice()).unwrap();
    };
    open();
    let check = || {
        assert_eq!(mode(&data), 0o700);
        for name in files_of(&data) {
            assert_eq!(mode(&data.join(&name)), 0o600, "{name}");
        }
    };
    check();
    for name in files_of(&data) {
        std::fs::set_permissions(data.join(name), PermissionsExt::from_mode(0o666)).unwrap();
    }
    std::fs::set_permissions(&data, PermissionsExt::from_mode(0o777)).unwrap();
    open();
    check();
    // The permissions of a folder with other files are left as they are.
    std::fs::write(data.join("notes.txt"), "").unwrap();
    std::fs::set_permissions(&data, PermissionsExt::from_mode(0o755)).unwrap();
    open();
    assert_eq!((mode(&data), mode(&data.join("lock"))), (0o755, 0o600));
}
