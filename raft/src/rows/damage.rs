//! Finds and records damage to a base. A node has no second copy of its base, so only other nodes can repair it.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use traitwire::sync::Mutex;
use xxhash_rust::xxh3::Xxh3;

use super::stream::require;
use crate::storage::{EIO, StorageError};

/// A file in the directory of a base. It makes the next start check every byte.
pub(super) const SUSPECT_NAME: &str = "suspect";

/// How much of a file is verified at once. The scrub pauses between two steps.
const VERIFY_STEP_BYTES: u64 = 1 << 20;

const ADVICE: &str = "If the cluster has other nodes, start this one while they have a leader, and again if it \
    exits: it then fetches their data. The only node checks all rows at its next start, and continues if they are \
    intact. Otherwise restore a backup";

/// A process forgets at most this many errors. A disk that has more is failing, even if each read succeeds later.
const PASSING_ERRORS_MAX: u32 = 3;

/// The first error in reading a base or its forks, if there has been one.
#[derive(Default)]
pub(super) struct Damage(Mutex<Record>);

#[derive(Default)]
struct Record {
    /// The directories of the base and its forks, the oldest first.
    directories: Vec<PathBuf>,
    first_error: Option<String>,
    /// Whether another error has come since the files began to be verified.
    has_recurred: bool,
    /// How often the files have been verified after an error.
    recheck_count: u32,
}

impl Record {
    /// Has the next start check every byte. If this fails, the scrub finds the damage again after that start.
    fn mark_as_suspect(&self) {
        for directory in &self.directories {
            let _ = File::create(directory.join(SUSPECT_NAME));
        }
    }
}

impl Damage {
    /// Adds the directory of a base or a fork.
    pub(super) fn extend_to(&self, directory: PathBuf) {
        let mut record = self.0.lock();
        record.directories.retain(|earlier| earlier.exists());
        record.directories.push(directory);
        if record.first_error.is_some() {
            record.mark_as_suspect();
        }
    }

    /// Records an error if it is the first, and marks the base as suspect for the next start.
    pub(super) fn note(&self, error: &io::Error) {
        let mut record = self.0.lock();
        record.has_recurred = true;
        if record.first_error.is_none() {
            record.first_error = Some(error.to_string());
            record.mark_as_suspect();
        }
    }

    /// The recorded error, with advice for the operator.
    pub(super) fn get(&self) -> Option<StorageError> {
        let record = self.0.lock();
        let error = record.first_error.as_ref()?;
        Some(damaged(record.directories.last().cloned().unwrap_or_default(), error))
    }

    /// Notes that all files are about to be verified. Returns false if the error is no longer worth that.
    pub(super) fn begin_recheck(&self) -> bool {
        let mut record = self.0.lock();
        if record.first_error.is_none() || record.recheck_count >= PASSING_ERRORS_MAX {
            return false;
        }
        record.recheck_count += 1;
        record.has_recurred = false;
        true
    }

    /// Forgets the error, unless another has come since [`Damage::begin_recheck`]. Then it stays for good.
    pub(super) fn end_recheck(&self) {
        let mut record = self.0.lock();
        if record.has_recurred {
            record.recheck_count = PASSING_ERRORS_MAX;
            return;
        }
        record.first_error = None;
        for directory in &record.directories {
            // A marker that stays only makes the next start slow.
            let _ = std::fs::remove_file(directory.join(SUSPECT_NAME));
        }
    }
}

/// The error that reports the base at `path` as damaged.
pub(super) fn damaged(path: PathBuf, cause: &dyn std::fmt::Display) -> StorageError {
    StorageError::Damaged { path, offset: 0, what: format!("its rows cannot be read: {cause}"), advice: ADVICE }
}

/// Whether an error in reading means that bytes are lost, and not that space, permissions or file descriptors are
/// lacking.
pub(super) fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, InvalidInput, NotFound, UnexpectedEof};
    matches!(error.kind(), InvalidData | InvalidInput | NotFound | UnexpectedEof) || error.raw_os_error() == Some(EIO)
}

/// Marks an error as one in writing or syncing. That loses no row, so even `EIO` then does not count as damage.
pub(super) fn write_error(error: io::Error) -> io::Error {
    if error.raw_os_error() == Some(EIO) { io::Error::other(error) } else { error }
}

/// Checks one file of a base against its checksum, in steps.
pub(crate) struct FileVerifier {
    path: PathBuf,
    checksum: u128,
    /// `None` before the first step, so that verifiers that wait for their turn hold no file descriptor.
    open_file: Option<Box<OpenFile>>,
    damage: Arc<Damage>,
}

struct OpenFile {
    file: File,
    read_bytes: u64,
    /// Has hashed all bytes that were read so far.
    hasher: Xxh3,
}

impl FileVerifier {
    pub(super) fn new(path: &Path, checksum: u128, damage: Arc<Damage>) -> Self {
        Self { path: path.to_owned(), checksum, open_file: None, damage }
    }

    /// Verifies the next piece, and records any damage. Returns the verifier if there is more to verify.
    pub(crate) fn step(mut self) -> Option<Self> {
        match self.verify_piece() {
            Ok(true) => Some(self),
            Ok(false) => None,
            // A compaction has replaced the file. One that is missing otherwise shows when the files are listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) if is_damage(&error) => {
                self.damage.note(&error);
                None
            }
            // A lack of permissions or file descriptors says nothing about the content. The next round tries again.
            Err(error) => {
                tracing::warn!(%error, "cannot verify {}", self.path.display());
                None
            }
        }
    }

    /// Verifies the whole file. Fails if it is damaged, or cannot be opened.
    pub(super) fn verify_all(mut self) -> io::Result<()> {
        while self.verify_piece()? {}
        Ok(())
    }

    /// Hashes the next piece, or compares the checksum at the end of the file. Returns whether to call this again.
    fn verify_piece(&mut self) -> io::Result<bool> {
        let open_file = match &mut self.open_file {
            Some(open_file) => open_file,
            None => {
                let file = File::open(&self.path)?;
                self.open_file.insert(Box::new(OpenFile { file, read_bytes: 0, hasher: Xxh3::new() }))
            }
        };
        // File systems report lost bytes with many codes.
        let piece = open_file.read_piece().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        if !piece.is_empty() {
            open_file.hasher.update(&piece);
            return Ok(true);
        }
        let name = self.path.file_name().unwrap_or_default().display();
        let is_intact = open_file.hasher.digest128() == self.checksum;
        require(is_intact, &format!("the checksum of file {name} does not match"))?;
        Ok(false)
    }
}

impl OpenFile {
    /// Reads the next piece from the disk. A copy in the system's cache would hide damage.
    fn read_piece(&mut self) -> io::Result<Vec<u8>> {
        // Evicting the whole file would slow the reads of rows for seconds. But the cache has pages of up to 2 MiB, and
        // drops only whole ones.
        #[cfg(target_os = "linux")]
        {
            let evicted_bytes = std::num::NonZero::new(2 * VERIFY_STEP_BYTES);
            // This is only advice.
            let _ = rustix::fs::fadvise(&self.file, self.read_bytes, evicted_bytes, rustix::fs::Advice::DontNeed);
        }
        let mut piece = Vec::with_capacity(VERIFY_STEP_BYTES as usize);
        self.read_bytes += (&mut self.file).take(VERIFY_STEP_BYTES).read_to_end(&mut piece)? as u64;
        Ok(piece)
    }
}
