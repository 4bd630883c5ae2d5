//! The lock around the state. The node gets it before queries on other threads, since its heartbeats wait meanwhile.

use std::sync::MutexGuard;

use traitwire::sync::{Mutex, RwLock};

pub(in crate::rsm) struct StateLock<T> {
    state: Mutex<T>,
    /// Held by all that wait for the state: shared by queries, and alone by the node. So once the node waits, no
    /// further query gets ahead of it.
    turnstile: RwLock<()>,
}

impl<T> StateLock<T> {
    pub(in crate::rsm) fn new(state: T) -> Self {
        Self { state: Mutex::new(state), turnstile: RwLock::new(()) }
    }

    pub(in crate::rsm) fn lock(&self) -> MutexGuard<'_, T> {
        let _closed = self.turnstile.write();
        self.state.lock()
    }

    /// Locks the state for a query. Returns `None` unless it `is_available`.
    ///
    /// A restore makes that false, and then holds the lock for seconds. So it is asked before each wait, and once more
    /// under the lock, since a command may have panicked meanwhile.
    pub(in crate::rsm) fn lock_for_query(&self, is_available: impl Fn() -> bool) -> Option<MutexGuard<'_, T>> {
        if !is_available() {
            return None;
        }
        // This blocks while the node waits for the state, so that no further query gets ahead of it.
        let _passing = self.turnstile.read();
        if !is_available() {
            return None;
        }
        let state = self.state.lock();
        if !is_available() {
            return None;
        }
        Some(state)
    }
}
