//! The lock around the state. The node gets it before queries on other threads, since its heartbeats wait meanwhile.

use std::sync::MutexGuard;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use traitwire::sync::{Mutex, RwLock};

/// The node waits for at most one query, however many threads run them. And one query may run between two turns of the
/// node, so a busy node does not starve them.
pub(in crate::rsm) struct StateLock<T> {
    state: Mutex<T>,
    /// Held by all that wait for the state: shared by queries, and alone by the node. So once the node waits, no
    /// further query gets ahead of it.
    turnstile: RwLock<()>,
    /// How many calls of [`StateLock::lock`] wait. It tells the queries that have passed the turnstile to give way.
    node_waiters: AtomicUsize,
    /// Whether a query has had the state since the node last had it. It is used only under the lock of the state.
    has_query_run: AtomicBool,
}

impl<T> StateLock<T> {
    pub(in crate::rsm) fn new(state: T) -> Self {
        Self {
            state: Mutex::new(state),
            turnstile: RwLock::new(()),
            node_waiters: AtomicUsize::new(0),
            has_query_run: AtomicBool::new(false),
        }
    }

    pub(in crate::rsm) fn lock(&self) -> MutexGuard<'_, T> {
        self.node_waiters.fetch_add(1, Ordering::Relaxed);
        let _closed = self.turnstile.write();
        let state = self.state.lock();
        self.node_waiters.fetch_sub(1, Ordering::Relaxed);
        self.has_query_run.store(false, Ordering::Relaxed);
        state
    }

    /// Locks the state for a query. Returns `None` unless it `is_available`.
    ///
    /// A restore makes that false, and then holds the lock for seconds. So it is asked before each wait, and once more
    /// under the lock, since a command may have panicked meanwhile.
    pub(in crate::rsm) fn lock_for_query(&self, is_available: impl Fn() -> bool) -> Option<MutexGuard<'_, T>> {
        loop {
            if !is_available() {
                return None;
            }
            // This blocks while the node waits for the state, so that no further query gets ahead of it.
            let passing = self.turnstile.read();
            if !is_available() {
                return None;
            }
            let state = self.state.lock();
            if !is_available() {
                return None;
            }
            let is_turn_of_node =
                self.node_waiters.load(Ordering::Relaxed) > 0 && self.has_query_run.load(Ordering::Relaxed);
            if !is_turn_of_node {
                self.has_query_run.store(true, Ordering::Relaxed);
                return Some(state);
            }
            drop(state);
            drop(passing);
            // The node may not have closed the turnstile yet, and needs a core for that.
            std::thread::yield_now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_waits_only_for_the_running_query() {
        let lock = StateLock::new(Vec::new());
        let checks = AtomicUsize::new(0);
        let wait_for = |counter: &AtomicUsize, count| {
            while counter.load(Ordering::Relaxed) < count {
                std::thread::yield_now();
            }
        };
        let is_available = || checks.fetch_add(1, Ordering::Relaxed) < usize::MAX;
        std::thread::scope(|scope| {
            let running = lock.lock_for_query(|| true);
            for _ in 0..4 {
                scope.spawn(|| lock.lock_for_query(is_available).unwrap().push("query"));
            }
            // Each query makes its second check behind the turnstile.
            wait_for(&checks, 8);
            scope.spawn(|| lock.lock().push("node"));
            wait_for(&lock.node_waiters, 1);
            drop(running);
        });
        assert_eq!(*lock.lock(), ["node", "query", "query", "query", "query"]);
    }
}
