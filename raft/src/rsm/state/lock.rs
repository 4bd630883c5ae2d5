//! The lock around the state. The node gets it before queries on other threads, since its heartbeats wait meanwhile.

use std::sync::MutexGuard;

use traitwire::sync::{Mutex, RwLock};

pub(in crate::rsm) struct StateLock<T> {
    state: Mutex<T>,
    /// Held by all that wait for the state. New queries wait behind the node, which writes.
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

    /// Locks the state if it `is_available`. A query never waits for a holder that made this false before it locked.
    pub(in crate::rsm) fn lock_for_query(&self, is_available: impl Fn() -> bool) -> Option<MutexGuard<'_, T>> {
        is_available().then_some(())?;
        let _passing = self.turnstile.read();
        is_available().then(|| self.state.lock()).filter(|_| is_available())
    }
}
