//! The snapshots of a node, as files of a [`Disk`]: the newest one, older ones that are still being read, and those
//! that are being written.

use std::io::{self, Read};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};

use traitwire::sync::Mutex;

use super::readable::Readable;
use super::snapshot_file::{Reader, Writer};
use super::{Completed, Disk, SnapshotCheck, Snapshots, StorageError, not_read_back};
use crate::core::Op;
use crate::services::raft::{SnapshotBytes, SnapshotMeta};

/// The end of the name of a file that is being written.
const UNFINISHED: &str = ".tmp";

/// How much of a state is copied at once: a block of its file.
const BUFFER_BYTES: usize = 64 << 10;

/// The snapshots on a [`Disk`].
///
/// A snapshot is written and synced under a temporary name and then renamed. Older ones are removed once the new name
/// is durable. A file with the name of a snapshot is therefore complete. An older snapshot that is being read stays
/// open, so that the file system keeps its bytes until the last reader is done.
pub(super) struct SnapshotFiles {
    disk: Arc<dyn Disk>,
    /// Locked while a snapshot becomes the newest one, so that an older one never replaces a newer one.
    publishing: Mutex<()>,
    readable: Mutex<Readable<Arc<Reader>>>,
    /// The number of the next temporary name.
    begun: AtomicU64,
    receiving: Mutex<Receiving>,
}

/// The snapshot that a leader is sending.
#[derive(Default)]
struct Receiving {
    /// The snapshot so far, while more pieces are expected.
    writer: Option<Writer>,
    /// The snapshot whose last piece has come, while it is being checked.
    completing: Option<SnapshotMeta>,
}

impl SnapshotFiles {
    /// Finds the newest snapshot in a directory. Removes older and unfinished ones.
    ///
    /// # Errors
    /// If the newest snapshot is damaged or has a newer format, or the disk fails.
    pub(super) fn open(disk: Arc<dyn Disk>) -> Result<Arc<Self>, StorageError> {
        let names = disk.list().map_err(StorageError::io(&*disk, ""))?;
        for name in names.iter().filter(|name| name.starts_with("snapshot-") && name.ends_with(UNFINISHED)) {
            disk.remove(name).map_err(StorageError::io(&*disk, name))?;
        }
        let newest = newest_in(&*disk)?.map(Arc::new);
        let files = Self {
            disk,
            publishing: Mutex::default(),
            readable: Mutex::default(),
            begun: AtomicU64::new(0),
            receiving: Mutex::default(),
        };
        if let Some(newest) = newest {
            // An earlier process may have renamed the file without syncing its name.
            files.disk.sync_names().map_err(StorageError::io(&*files.disk, ""))?;
            files.remove_older(&file_name(&newest.meta))?;
            // This only notes in memory which snapshot is the newest.
            files.readable().publish(newest.meta.clone(), newest);
        }
        Ok(Arc::new(files))
    }

    /// The newest snapshot.
    pub(super) fn newest_meta(&self) -> Option<SnapshotMeta> {
        self.readable().newest_meta().cloned()
    }

    /// Checks that this snapshot or a newer one is on the disk.
    pub(super) fn require(&self, meta: &SnapshotMeta) -> Result<(), StorageError> {
        if self.covers(meta) {
            return Ok(());
        }
        let error = io::Error::other("this snapshot was not received as a whole");
        Err(StorageError::Io { path: self.disk.path(&file_name(meta)), error })
    }

    /// Whether the newest snapshot is this one or a newer one.
    fn covers(&self, meta: &SnapshotMeta) -> bool {
        self.newest_meta().is_some_and(|newest| newest.last_index >= meta.last_index)
    }

    /// Adds a piece, an [`Op::SnapshotPiece`]. The last piece makes the snapshot the newest one, unless
    /// [`Snapshots::complete`] has done so before.
    ///
    /// A piece of a snapshot that is no newer than the newest one is ignored. Any other piece that does not continue
    /// the received part discards that part. It then begins a new one if its offset is 0, and is dropped otherwise.
    pub(super) fn receive(&self, piece: &Op) -> Result<(), StorageError> {
        let Op::SnapshotPiece { snapshot, offset, data, last } = piece else { return Ok(()) };
        if self.covers(snapshot) {
            return Ok(());
        }
        let mut receiving = self.receiving.lock();
        let is_first = *offset == 0;
        let is_next = |writer: &Writer| !is_first && writer.meta == *snapshot && writer.bytes() == *offset;
        if let Some(stale) = receiving.writer.take_if(|writer| !is_next(writer)) {
            self.give_up(&stale);
        }
        let mut writer = match receiving.writer.take() {
            Some(writer) => writer,
            None if is_first => self.begin(snapshot)?,
            None => return Ok(()),
        };
        // After an error, `give_up` removes the file. Otherwise the writer is put back while more pieces are expected.
        let mut written = writer.write(&data.0);
        if *last {
            written = written.and_then(|()| writer.finish()).and_then(|()| self.publish(&writer));
        }
        if written.is_err() {
            self.give_up(&writer);
        } else if !last {
            receiving.writer = Some(writer);
        }
        written
    }

    /// Takes the received part of a snapshot, if it ends at `offset`, and notes that it is being completed. The error
    /// is the answer of [`Snapshots::complete`].
    fn take_received(&self, meta: &SnapshotMeta, offset: u64) -> Result<Writer, Completed> {
        let mut receiving = self.receiving.lock();
        if receiving.completing.is_some() {
            return Err(Completed::Busy);
        }
        let writer = receiving.writer.take_if(|writer| writer.meta == *meta && writer.bytes() == offset);
        let writer = writer.ok_or(Completed::Incomplete)?;
        receiving.completing = Some(meta.clone());
        Ok(writer)
    }

    /// Writes the last piece, checks the whole snapshot and makes it the newest one.
    fn complete_received(
        &self,
        writer: &mut Writer,
        data: &[u8],
        check: SnapshotCheck<'_>,
    ) -> Result<Completed, StorageError> {
        writer.write(data)?;
        writer.finish()?;
        // `?` passes on an error of the disk. The inner result is the verdict of `check`.
        match self.read_back(writer, check)? {
            Ok(()) => self.publish(writer).map(|()| Completed::Published),
            Err(error) => Ok(Completed::Refused(error)),
        }
    }

    /// Lets `check` read a finished file, and checks all its checksums. The inner error is that of `check`.
    fn read_back(&self, writer: &Writer, check: SnapshotCheck<'_>) -> Result<io::Result<()>, StorageError> {
        let mut state = Stream::new(Reader::open(&*self.disk, &writer.name)?);
        let mut buffered = io::BufReader::with_capacity(BUFFER_BYTES, &mut state);
        let checked = check(&mut buffered).and_then(|()| io::copy(&mut buffered, &mut io::sink()));
        // If the file could not be read, that is the cause of whatever `check` has reported.
        if let Some(error) = state.failed {
            return Err(error);
        }
        Ok(checked.map(|_| ()))
    }

    /// Saves a snapshot that this node has taken. With a `check`, the file is read back first, and is published only if
    /// the check accepts it. After an error, the unfinished file is removed.
    fn save_own(
        &self,
        meta: &SnapshotMeta,
        state: &mut dyn Read,
        check: Option<SnapshotCheck<'_>>,
    ) -> Result<(), StorageError> {
        let mut writer = self.begin(meta)?.in_background();
        let path = self.disk.path(&writer.name);
        let failed = |error| StorageError::Io { path: path.clone(), error };
        let mut save = || {
            // The outer error is one of reading the state, the inner one of writing the file.
            copy(state, &mut writer).map_err(failed)??;
            writer.finish()?;
            if let Some(check) = check {
                // The outer error is one of the disk, the inner one the check's refusal.
                self.read_back(&writer, check)?.map_err(not_read_back).map_err(failed)?;
            }
            self.publish(&writer)
        };
        let saved = save();
        if saved.is_err() {
            self.give_up(&writer);
        }
        saved
    }

    /// Creates a file under a new temporary name.
    fn begin(&self, meta: &SnapshotMeta) -> Result<Writer, StorageError> {
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        Writer::create(&*self.disk, format!("snapshot-{number}{UNFINISHED}"), meta)
    }

    /// Makes a complete snapshot the newest one, unless a newer one exists by now. Removes the files that this makes
    /// obsolete: those of older snapshots, or else that of `writer`.
    fn publish(&self, writer: &Writer) -> Result<(), StorageError> {
        let _publishing = self.publishing.lock();
        if self.covers(&writer.meta) {
            self.give_up(writer);
            return Ok(());
        }
        let name = file_name(&writer.meta);
        let rename = || {
            self.disk.rename(&writer.name, &name)?;
            self.disk.sync_names()
        };
        rename().map_err(StorageError::io(&*self.disk, &name))?;
        let reader = Reader::open(&*self.disk, &name)?;
        self.readable().publish(reader.meta.clone(), Arc::new(reader));
        self.remove_older(&name)
    }

    /// Removes a file that will not become a snapshot. If that fails, the next start does it.
    fn give_up(&self, writer: &Writer) {
        let _ = self.disk.remove(&writer.name);
    }

    /// Removes the snapshots before the one with this name.
    fn remove_older(&self, newest: &str) -> Result<(), StorageError> {
        let names = self.disk.list().map_err(StorageError::io(&*self.disk, ""))?;
        for name in names.iter().filter(|name| is_snapshot(name) && name.as_str() < newest) {
            self.disk.remove(name).map_err(StorageError::io(&*self.disk, name))?;
        }
        Ok(())
    }

    fn readable(&self) -> MutexGuard<'_, Readable<Arc<Reader>>> {
        self.readable.lock()
    }
}

impl Snapshots for SnapshotFiles {
    fn save(&self, meta: &SnapshotMeta, state: &mut dyn Read) -> Result<(), StorageError> {
        self.save_own(meta, state, None)
    }

    fn save_checked(
        &self,
        meta: &SnapshotMeta,
        state: &mut dyn Read,
        check: SnapshotCheck<'_>,
    ) -> Result<(), StorageError> {
        self.save_own(meta, state, Some(check))
    }

    fn read(
        &self,
        meta: &SnapshotMeta,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Option<(SnapshotBytes, bool)>, StorageError> {
        let Some(reader) = self.readable().read(meta) else { return Ok(None) };
        let (bytes, last) = reader.read(offset, bytes_max)?;
        Ok(Some((SnapshotBytes(bytes.into()), last)))
    }

    fn disk(&self) -> Option<Arc<dyn Disk>> {
        Some(self.disk.clone())
    }

    fn release(&self) {
        self.readable().release();
    }

    fn newest(&self) -> Option<SnapshotMeta> {
        self.newest_meta()
    }

    fn complete(
        &self,
        meta: &SnapshotMeta,
        offset: u64,
        data: &[u8],
        check: SnapshotCheck<'_>,
    ) -> Result<Completed, StorageError> {
        // This snapshot or a newer one is there already.
        if self.covers(meta) {
            return Ok(Completed::Published);
        }
        // The error is the answer: `Busy` while another snapshot is checked, or `Incomplete` if pieces are missing.
        let mut writer = match self.take_received(meta, offset) {
            Ok(writer) => writer,
            Err(completed) => return Ok(completed),
        };
        // `take_received` has set `completing`, so other calls get `Busy` until this guard is dropped.
        let completing = Completing(&self.receiving);
        let completed = self.complete_received(&mut writer, data, check);
        drop(completing);
        if !matches!(completed, Ok(Completed::Published)) {
            self.give_up(&writer);
        }
        completed
    }
}

/// Clears `completing`, even if the check panics.
struct Completing<'a>(&'a Mutex<Receiving>);

impl Drop for Completing<'_> {
    fn drop(&mut self) {
        self.0.lock().completing = None;
    }
}

/// Reads the state in a file from beginning to end.
pub(super) struct Stream {
    reader: Reader,
    offset: u64,
    /// Why the last failed read has failed. `Read` can return only its text.
    failed: Option<StorageError>,
}

impl Stream {
    pub(super) fn new(reader: Reader) -> Self {
        Self { reader, offset: 0, failed: None }
    }

    pub(super) fn meta(&self) -> &SnapshotMeta {
        &self.reader.meta
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    pub(super) fn take_failure(&mut self) -> Option<StorageError> {
        self.failed.take()
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        /// The bytes pass through a vector, so a large buffer would take its memory twice.
        const READ_BYTES_MAX: usize = 256 << 10;
        match self.reader.read(self.offset, buffer.len().min(READ_BYTES_MAX)) {
            Ok((bytes, _)) => {
                buffer[..bytes.len()].copy_from_slice(&bytes);
                self.offset += bytes.len() as u64;
                Ok(bytes.len())
            }
            Err(error) => {
                let shown = io::Error::other(error.to_string());
                self.failed = Some(error);
                Err(shown)
            }
        }
    }
}

/// The newest snapshot in a directory.
pub(super) fn newest_in(disk: &dyn Disk) -> Result<Option<Reader>, StorageError> {
    let names = disk.list().map_err(StorageError::io(disk, ""))?;
    let newest = names.iter().filter(|name| is_snapshot(name)).max();
    newest.map(|name| Reader::open(disk, name)).transpose()
}

/// Copies a state. The outer error is one of reading, the inner one of writing.
fn copy(state: &mut dyn Read, writer: &mut Writer) -> io::Result<Result<(), StorageError>> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match state.read(&mut buffer) {
            Ok(0) => return Ok(Ok(())),
            Ok(bytes) => {
                if let Err(error) = writer.write(&buffer[..bytes]) {
                    return Ok(Err(error));
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// The name of a snapshot. Names sort like the snapshots.
pub fn file_name(meta: &SnapshotMeta) -> String {
    format!("snapshot-{:020}-{:020}.snap", meta.last_index, meta.last_term)
}

pub(super) fn is_snapshot(name: &str) -> bool {
    name.starts_with("snapshot-") && name.ends_with(".snap")
}
