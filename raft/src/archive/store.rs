//! Where the files of an archive are: on a disk, or for a test in memory.

use std::io::{self, Read, Write};
use std::path::Path;
use std::time::SystemTime;

use tokio::sync::oneshot;

use crate::publish::IfExists;

/// Files that appear whole or not at all, and the clock that dates them.
pub trait Store: Send + Sync {
    /// Passes the name of each file and subdirectory to `visit`, in any order.
    fn list(&self, directory: &Path, visit: &mut dyn FnMut(&str)) -> io::Result<()>;

    /// Fails unless a regular file is there.
    fn stamp(&self, path: &Path) -> io::Result<Stamp>;

    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + Send>>;

    /// Begins a file, and creates its directory if that is missing. The file goes unless it is published.
    fn create(&self, directory: &Path) -> io::Result<Box<dyn Unfinished>>;

    /// Succeeds if the file is gone already, since other processes may share the directory.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Deletes the unfinished files that killed processes have left in a directory.
    fn remove_abandoned(&self, directory: &Path) -> io::Result<()>;

    fn now(&self) -> SystemTime;

    /// Whether its calls may take long, so that work with many of them needs a thread.
    fn blocks(&self) -> bool;
}

/// A file without a name.
pub trait Unfinished: Write + Send {
    /// Reads what was written.
    fn read_back(&self) -> io::Result<Box<dyn Read + Send>>;

    /// Makes the file durable under this name.
    fn publish(self: Box<Self>, path: &Path, if_exists: IfExists) -> io::Result<()>;
}

/// What changes when a file is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    pub bytes: u64,
    pub modified: SystemTime,
}

/// Runs work on the files without holding up other tasks. The process can end meanwhile, which a blocking task of tokio
/// would prevent.
pub(super) async fn unblocked<T: Send + 'static>(
    store: &dyn Store,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    if !store.blocks() {
        return Ok(work());
    }
    let (sender, done) = oneshot::channel();
    // Sending fails only if nobody waits any more.
    std::thread::Builder::new().name("archive".to_owned()).spawn(move || drop(sender.send(work())))?;
    done.await.map_err(|_| io::Error::other("a thread has panicked"))
}
