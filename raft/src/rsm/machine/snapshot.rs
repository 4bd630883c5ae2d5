//! [`Snapshot`]: how a state is saved and restored.

use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::cbor::{self, Survey};
use crate::reflect::Reflect;
use crate::rsm::Digest;

/// How a state is saved and restored.
///
/// States that implement serde's `Serialize` and `Deserialize` get this trait for free: their snapshot is made while
/// commands wait. It is CBOR, and [`Snapshot::restore`] also reads JSON.
///
/// A large state keeps its data in tables (the feature `tables`), or implements this trait itself, so that commands
/// continue while its snapshot is read.
pub trait Snapshot: Send + 'static {
    /// The whole state as it is now. It is read while commands continue to change the state.
    fn snapshot(&self) -> Box<dyn Read + Send>;

    /// About how many bytes [`Snapshot::snapshot`] will give, if that is known without reading it. People who wait for
    /// a backup see it as the size to expect, and a large state that has shrunk gets its next snapshot sooner. This is
    /// called often, and must be quick.
    fn snapshot_bytes_estimate(&self) -> Option<u64> {
        None
    }

    /// Replaces the state by a snapshot, which may come from another node.
    ///
    /// # Errors
    /// If the snapshot cannot be read, or holds a different kind of state. The node then exits.
    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()>;

    /// Tells a state that was just restored the revision of its snapshot. In a cluster that begins with a backup, that
    /// is far above the revision of the last command.
    fn note_restored(&mut self, revision: u64) {
        let _ = revision;
    }

    /// Checks that [`Snapshot::restore`] will accept a snapshot: a new one before it replaces the log, and one of
    /// another node before it replaces the state. It may read only a part: checksums cover the whole snapshot in any
    /// case.
    ///
    /// # Errors
    /// If `restore` would fail. The snapshot is discarded then, and the node continues. The default accepts everything,
    /// so a snapshot of something else makes the node exit.
    fn check_snapshot(snapshot: &mut dyn Read) -> io::Result<()>
    where
        Self: Sized,
    {
        let _ = snapshot;
        Ok(())
    }

    /// Adds the state to the digest by which the nodes compare their states. Commands wait meanwhile. The default adds
    /// nothing, so that only replies are compared.
    fn add_to_digest(&self, digest: &mut Digest) {
        let _ = digest;
    }

    /// Like [`Snapshot::check_snapshot`], and compares the saved fields with those of this type, if it knows them.
    #[doc(hidden)]
    fn survey_snapshot(snapshot: &mut dyn Read) -> io::Result<Survey>
    where
        Self: Sized,
    {
        Self::check_snapshot(snapshot)?;
        Ok(Survey::default())
    }

    /// Shows the state to an operator, if serde can write it.
    #[doc(hidden)]
    fn reflect_state(&self, show: &mut dyn FnMut(&dyn Reflect)) {
        let _ = show;
    }

    /// The state before a command that may be undone.
    #[doc(hidden)]
    fn savepoint(&self) -> io::Result<Vec<u8>> {
        read_now(|| self.snapshot())
    }

    /// The inverse of [`Snapshot::savepoint`].
    #[doc(hidden)]
    fn return_to_savepoint(&mut self, mut saved: &[u8]) -> io::Result<()> {
        self.restore(&mut saved)
    }

    /// Whether a snapshot copies the whole state at once.
    #[doc(hidden)]
    fn is_copied_by_snapshots(&self) -> bool {
        false
    }

    /// Whether a local server keeps a snapshot, to undo a command that panics.
    #[doc(hidden)]
    fn needs_undo(&self) -> bool {
        true
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Snapshot for T {
    fn snapshot(&self) -> Box<dyn Read + Send> {
        Box::new(cbor::save(self))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        *self = cbor::load(snapshot)?;
        Ok(())
    }

    fn check_snapshot(snapshot: &mut dyn Read) -> io::Result<()> {
        cbor::check::<Self>(snapshot)
    }

    fn survey_snapshot(snapshot: &mut dyn Read) -> io::Result<Survey> {
        cbor::survey::<Self>(snapshot)
    }

    fn add_to_digest(&self, digest: &mut Digest) {
        digest.add("state", self);
    }

    fn reflect_state(&self, show: &mut dyn FnMut(&dyn Reflect)) {
        show(self);
    }

    fn savepoint(&self) -> io::Result<Vec<u8>> {
        cbor::save_row(self)
    }

    fn return_to_savepoint(&mut self, saved: &[u8]) -> io::Result<()> {
        *self = cbor::load_row(saved)?;
        Ok(())
    }

    fn is_copied_by_snapshots(&self) -> bool {
        true
    }
}

/// Takes a snapshot and reads it at once. A panic is an error.
pub(crate) fn read_now<R: Read>(snapshot: impl FnOnce() -> R) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match catch_unwind(AssertUnwindSafe(|| snapshot().read_to_end(&mut bytes))) {
        Ok(Ok(_)) => Ok(bytes),
        Ok(Err(error)) => Err(error),
        Err(_panic) => Err(io::Error::other("the snapshot has panicked")),
    }
}

/// Passes a snapshot through, and sets `total_bytes` to its size once it has been read to its end.
pub(crate) fn measured<R: Read>(snapshot: R, total_bytes: Arc<AtomicUsize>) -> impl Read {
    Measured { snapshot, read_bytes: 0, total_bytes }
}

struct Measured<R> {
    snapshot: R,
    read_bytes: usize,
    total_bytes: Arc<AtomicUsize>,
}

impl<R: Read> Read for Measured<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.snapshot.read(buffer)?;
        self.read_bytes += count;
        let has_ended = count == 0 && !buffer.is_empty();
        if has_ended {
            self.total_bytes.store(self.read_bytes, Ordering::Relaxed);
        }
        Ok(count)
    }
}
