//! Clients compete for one distributed lock. It never has more than one holder, and the fencing tokens only rise.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use traitwire_kv::lock::{LeasedLock, Lock, LockGuard};

use super::wait::{promised, within};

/// How long a client holds the lock. The pause gives a second holder the time to be noticed.
const HOLD: Duration = Duration::from_millis(2);
/// How long the last cycles may take once the time is over.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// A handle to a lock, of either kind.
pub(crate) trait Handle: Send + Sync + 'static {
    /// What the holder has.
    type Guard: Send;

    /// Waits for the lock, and returns the fencing token of the acquisition.
    fn acquire(&self) -> impl Future<Output = (u64, Self::Guard)> + Send;

    fn release(&self, guard: Self::Guard) -> impl Future<Output = ()> + Send;
}

impl Handle for Lock {
    type Guard = ();

    async fn acquire(&self) -> (u64, ()) {
        (Self::acquire(self).await, ())
    }

    async fn release(&self, (): ()) {
        Self::release(self).await;
    }
}

impl Handle for LeasedLock {
    type Guard = LockGuard;

    async fn acquire(&self) -> (u64, LockGuard) {
        loop {
            // An attempt can fail on a bad network.
            if let Ok(guard) = Self::acquire(self).await {
                return (guard.token(), guard);
            }
        }
    }

    async fn release(&self, guard: LockGuard) {
        guard.release().await;
    }
}

/// Lets each lock handle acquire and release for `time`, and returns how many cycles each of them completed. That is at
/// least one, since a cycle that has begun is completed.
pub(crate) async fn contend<L: Handle>(locks: Vec<L>, time: Duration) -> Vec<u64> {
    let observer = Arc::new(Observer::default());
    let end = Instant::now() + time;
    let mut cycles_by_client = vec![0; locks.len()];
    let mut contenders = JoinSet::new();
    for (client, lock) in locks.into_iter().enumerate() {
        let observer = Arc::clone(&observer);
        contenders.spawn(async move {
            let mut cycles = 0_u64;
            loop {
                let (token, guard) = lock.acquire().await;
                observer.enter(token);
                tokio::time::sleep(HOLD).await;
                observer.leave();
                lock.release(guard).await;
                cycles += 1;
                if Instant::now() >= end {
                    break;
                }
            }
            (client, cycles)
        });
    }
    // The results come in the order in which the clients finish.
    let results = within(time + DRAIN_TIMEOUT, "every client to release the lock", contenders.join_all()).await;
    for (client, cycles) in results {
        cycles_by_client[client] = cycles;
    }
    cycles_by_client
}

/// Watches the critical section that the lock protects.
#[derive(Default)]
struct Observer {
    is_occupied: AtomicBool,
    last_token: AtomicU64,
}

impl Observer {
    fn enter(&self, token: u64) {
        let was_occupied = self.is_occupied.swap(true, Ordering::SeqCst);
        promised!(!was_occupied, "two clients hold the lock");
        let last_token = self.last_token.swap(token, Ordering::SeqCst);
        promised!(token > last_token, "token {token} came after {last_token}");
    }

    fn leave(&self) {
        self.is_occupied.store(false, Ordering::SeqCst);
    }
}
