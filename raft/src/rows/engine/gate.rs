//! Lets a flush and a compaction commit in turn, and neither after a commit has failed.
//!
//! The engine commits by writing the manifest `v8` and renaming `current` to name it. If the sync after that fails, its
//! memory stays at `v7`. Its next commit would then truncate `v8`, which is the live manifest on the disk.

use std::io;
use std::sync::{Condvar, PoisonError};

use traitwire::sync::Mutex;

/// Who changes the files. At most one of each runs at a time.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Writer {
    Flush,
    Compaction,
}

/// A lock without a guard, because a compaction takes and releases it in different calls from the engine.
#[derive(Default)]
pub(super) struct CommitGate {
    state: Mutex<State>,
    left: Condvar,
}

#[derive(Default)]
struct State {
    holder: Option<Writer>,
    /// Whether a commit has failed, so that the disk may have another manifest than the memory.
    is_barred: bool,
}

impl CommitGate {
    /// Waits until the other writer has left. Fails if the gate is barred.
    pub(super) fn enter(&self, writer: Writer) -> io::Result<()> {
        let waited = self.left.wait_while(self.state.lock(), |state| state.holder.is_some());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        if state.is_barred {
            return Err(barred());
        }
        state.holder = Some(writer);
        Ok(())
    }

    /// Lets the other writer in. Does nothing if `writer` has not entered.
    pub(super) fn leave(&self, writer: Writer) {
        self.state.lock().holder.take_if(|holder| *holder == writer);
        self.left.notify_all();
    }

    /// Bars the gate if `writer`, which has failed, was committing.
    pub(super) fn note_failure(&self, writer: Writer) {
        let mut state = self.state.lock();
        if state.holder == Some(writer) {
            state.is_barred = true;
        }
    }

    /// Fails if the gate is barred.
    pub(super) fn check(&self) -> io::Result<()> {
        if self.state.lock().is_barred { Err(barred()) } else { Ok(()) }
    }

    /// Allows commits again. The disk and the memory must agree.
    pub(super) fn unbar(&self) {
        self.state.lock().is_barred = false;
    }
}

fn barred() -> io::Error {
    interrupted("the manifest of the tables could not be written")
}

/// The error of work that was given up, and has not failed itself.
pub(super) fn interrupted(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Interrupted, reason)
}
