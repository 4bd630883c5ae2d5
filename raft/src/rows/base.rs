//! The lowest layer: all rows at the index of one snapshot.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use xxhash_rust::xxh3::Xxh3;

use super::header::{TableId, TablesHeader};
use super::merge::{Bytes, Direction, Source, Span};
use super::stream::{Row, require};
use crate::services::raft::Index;
use crate::storage::{EIO, StorageError};

/// A file in the directory of a base. It makes the next start check every byte.
pub(super) const SUSPECT_NAME: &str = "suspect";

/// How much of a file is checked at once.
const SCAN_BYTES: u64 = 1 << 20;

const ADVICE: &str = "If the cluster has other nodes, start this one while they have a leader, and again if it \
    exits: it then fetches their data. Otherwise restore a backup";

pub(super) type Rows<'a> = &'a mut dyn Iterator<Item = io::Result<Row>>;

pub(super) trait Base: Send + Sync {
    /// The rows as they are now. This never waits for the disk.
    fn view(&self) -> Arc<dyn View>;

    /// Applies sorted changes, durably and all or none, and drops the tables that the outline lacks.
    fn write(&self, index: Index, outline: &TablesHeader, changes: Rows<'_>) -> io::Result<()>;

    /// Checks that no file is missing, and returns them for a closer look.
    fn file_verifiers(&self) -> io::Result<Vec<FileVerifier>> {
        Ok(Vec::new())
    }

    /// Stops all work in the background. Views stay readable.
    fn close(&self) {}
}

/// Rows that never change.
pub(super) trait View: Send + Sync {
    fn index(&self) -> Index;

    fn get(&self, table: TableId, key: &Bytes) -> io::Result<Option<Bytes>>;

    /// The newest first.
    fn sources(&self, table: TableId, span: &Span, direction: Direction) -> Vec<Source>;

    fn file_bytes(&self) -> u64 {
        0
    }
}

/// The first error in reading a base. Only another copy of the rows can repair it.
#[derive(Default)]
pub(super) struct Damage {
    pub(super) folder: Option<PathBuf>,
    what: OnceLock<String>,
}

impl Damage {
    pub(super) fn new(folder: Option<PathBuf>) -> Arc<Self> {
        Arc::new(Self { folder, what: OnceLock::new() })
    }

    pub(super) fn note(&self, error: &io::Error) {
        if let (Ok(()), Some(folder)) = (self.what.set(error.to_string()), &self.folder) {
            let _found_again_by_the_scrub = File::create(folder.join(SUSPECT_NAME));
        }
    }

    pub(super) fn get(&self) -> Option<StorageError> {
        self.what.get().map(|what| damaged(self.folder.clone().unwrap_or_default(), what))
    }
}

pub(super) fn damaged(path: PathBuf, what: &dyn std::fmt::Display) -> StorageError {
    StorageError::Damaged { path, offset: 0, what: format!("its rows cannot be read: {what}"), advice: ADVICE }
}

/// Whether an error means that bytes are lost, and not that space, rights or descriptors are lacking.
pub(super) fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, InvalidInput, NotFound, UnexpectedEof};
    matches!(error.kind(), InvalidData | InvalidInput | NotFound | UnexpectedEof) || error.raw_os_error() == Some(EIO)
}

/// Checks a file against its checksum, piece by piece.
pub(crate) struct FileVerifier {
    path: PathBuf,
    checksum: u128,
    reading: Option<Box<(File, Xxh3)>>,
    damage: Arc<Damage>,
}

impl FileVerifier {
    pub(super) fn new(path: &Path, checksum: u128, damage: Arc<Damage>) -> Self {
        Self { path: path.to_owned(), checksum, reading: None, damage }
    }

    /// Checks the next piece, and notes damage. `None` if it was the last one.
    pub(crate) fn step(mut self) -> Option<Self> {
        self.read().inspect_err(|error| self.damage.note(error)).is_ok_and(|has_more| has_more).then_some(self)
    }

    pub(super) fn read(&mut self) -> io::Result<bool> {
        let open = || File::open(&self.path).map(|file| Box::new((file, Xxh3::new())));
        let reading = match self.reading.take().map_or_else(open, Ok) {
            // A compaction may have replaced the file, and a lack of descriptors says nothing about it.
            Err(error) if error.raw_os_error() != Some(EIO) => return Ok(false),
            reading => reading?,
        };
        let ((file, hasher), mut piece) =
            (&mut **self.reading.insert(reading), Vec::with_capacity(SCAN_BYTES as usize));
        if file.take(SCAN_BYTES).read_to_end(&mut piece)? > 0 {
            hasher.update(&piece);
            return Ok(true);
        }
        let name = self.path.file_name().unwrap_or_default().display();
        require(hasher.digest128() == self.checksum, &format!("the checksum of file {name} does not match"))
            .map(|()| false)
    }
}
