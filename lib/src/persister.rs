//! One small file that always holds a complete state: the last one that was saved or the one before it, never a
//! mixture.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use crate::directory::{create_directory, directory_of, sync_directory};
use crate::sync::Mutex;

/// Keeps a string in a file that survives a crash of the process or the machine at any moment.
///
/// A save writes a temporary file, syncs it, renames it to the actual name, and syncs the directory. So once
/// [`Persister::save`] returns, the state survives a loss of power. Saves take effect in the order in which they begin.
///
/// ```
/// use traitwire::Persister;
///
/// # fn main() -> std::io::Result<()> {
/// # let directory = tempfile::tempdir()?;
/// let persister = Persister::new(directory.path().join("state"));
/// assert_eq!(persister.try_read()?, "", "nothing has been saved yet");
/// persister.try_save("term 7")?;
/// assert_eq!(persister.try_read()?, "term 7");
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Persister {
    path: PathBuf,
    // Held during the whole save. Otherwise the rename of an earlier save could undo a later one.
    saving: Mutex<()>,
}

impl Persister {
    /// A persister for the file at `path`, which need not exist. The first save creates its directory.
    pub fn new(path: PathBuf) -> Self {
        Self { path, saving: Mutex::new(()) }
    }

    /// Replaces the state with `data`, durably.
    ///
    /// # Panics
    /// If the state cannot be written. The caller must not rely on an unsaved state, and this method cannot report the
    /// failure; [`Persister::try_save`] returns the error instead.
    pub fn save(&self, data: &str) {
        if let Err(error) = self.try_save(data) {
            panic!("cannot save {}: {error}", self.path.display());
        }
    }

    /// Replaces the state with `data`, durably.
    ///
    /// # Errors
    /// If the state cannot be written. The file then still holds the previous state, unless only the final sync of the
    /// directory failed: in that case, it may hold either state after a crash.
    pub fn try_save(&self, data: &str) -> io::Result<()> {
        let _saving = self.saving.lock();
        let directory = directory_of(&self.path);
        create_directory(directory)?;
        let mut temporary = tempfile::Builder::new().prefix(".saving-").tempfile_in(directory)?;
        temporary.write_all(data.as_bytes())?;
        temporary.as_file().sync_all()?;
        temporary.persist(&self.path).map_err(|error| error.error)?;
        sync_directory(directory).map_err(|error| {
            io::Error::new(error.kind(), format!("the state was written, but may not survive a crash: {error}"))
        })
    }

    /// The last state that was saved; empty if there is none.
    ///
    /// # Panics
    /// If the file exists but cannot be read. [`Persister::try_read`] returns the error instead.
    pub fn read(&self) -> String {
        match self.try_read() {
            Ok(data) => data,
            Err(error) => panic!("cannot read {}: {error}", self.path.display()),
        }
    }

    /// The last state that was saved; empty if there is none.
    ///
    /// # Errors
    /// If the file exists but cannot be read, is not valid UTF-8, or is not a regular file. A link to a missing file is
    /// an error too, and not an empty state.
    pub fn try_read(&self) -> io::Result<String> {
        // This does not follow links, so a link to a missing file passes here and fails below.
        match fs::symlink_metadata(&self.path) {
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
            Err(error) => return Err(error),
        }
        if !fs::metadata(&self.path)?.is_file() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "this is not a regular file"));
        }
        fs::read_to_string(&self.path)
    }
}
