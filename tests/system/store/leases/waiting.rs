//! The wait for a leased lock on a slow store, in virtual time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use traitwire::{Bytes, Call, InProcessTransport, KvClient, Layer, Next, RpcClient, RpcError, RpcResult};
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::kv_single::server::services;
use traitwire_kv::lock::{LeasedLock, LockError, LockGuard, Released};
use traitwire_kv::services::kv::{KeyRange, Range};

use crate::common::wait::soon;

/// How long each call takes.
const DELAY: Duration = Duration::from_millis(50);
/// Time enough for all calls of an attempt.
const WAIT: Duration = Duration::from_secs(3);
/// No lease ends or is renewed during a test.
const TTL: Duration = Duration::from_secs(3_600);

/// Delays calls, and lets only a number of those that a lock makes pass.
struct Slow {
    calls: Arc<AtomicUsize>,
    calls_max: usize,
}

#[traitwire::async_trait]
impl Layer for Slow {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        sleep(DELAY).await;
        let is_counted = matches!(&*call.method, "lease.grant" | "lease.revoke" | "txn" | "range" | "watch");
        if is_counted && self.calls.fetch_add(1, Ordering::SeqCst) >= self.calls_max {
            return Err(RpcError::unavailable("the store is gone"));
        }
        next.run(call).await
    }
}

/// A lock on a store that is gone after `calls_max` calls, its client, and the number of calls so far.
fn slow_lock(calls_max: usize) -> (LeasedLock, ClusterKvClient, Arc<AtomicUsize>) {
    let calls = Arc::new(AtomicUsize::new(0));
    let transport = Arc::new(InProcessTransport::new(Arc::new(services())));
    let client = RpcClient::with_transport(transport).layer(Slow { calls: calls.clone(), calls_max }).build();
    let kv = ClusterKvClient::with_clients([client]);
    (LeasedLock::new(kv.clone(), "lock", TTL), kv, calls)
}

/// Starts a waiter, and lets it join the line.
async fn line_up(lock: &LeasedLock, time: Duration) -> JoinHandle<Result<LockGuard, LockError>> {
    let lock = lock.clone();
    let waiter = tokio::spawn(async move { lock.acquire_within(time).await });
    sleep(WAIT).await;
    waiter
}

#[tokio::test(start_paused = true)]
async fn a_free_lock_is_acquired_whatever_the_limit_is() {
    let (lock, ..) = slow_lock(usize::MAX);
    for time in [Duration::ZERO, DELAY / 2, 3 * DELAY, Duration::MAX] {
        let guard = soon(lock.acquire_within(time)).await.unwrap();
        assert_eq!(soon(guard.release()).await, Released::Freed);
    }
}

#[tokio::test(start_paused = true)]
async fn an_ordinary_key_is_never_busy() {
    let (lock, kv, _) = slow_lock(usize::MAX);
    soon(kv.put("lock", "mine", 0)).await.unwrap();
    // One of them finds the other ahead in line.
    let tries = [lock.clone(), lock].map(|lock| tokio::spawn(async move { lock.try_acquire().await }));
    for tried in tries {
        let error = soon(tried).await.unwrap().unwrap_err();
        assert!(matches!(error, LockError::NotALock(_)), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_held_lock_is_busy_when_the_time_is_over() {
    let (lock, kv, _) = slow_lock(usize::MAX);
    let _guard = soon(lock.try_acquire()).await.unwrap();
    for ahead in 0..2 {
        for time in [Duration::ZERO, 10 * WAIT] {
            let began = Instant::now();
            assert_eq!(soon(lock.acquire_within(time)).await.unwrap_err(), LockError::Busy);
            assert!((time..time + WAIT).contains(&began.elapsed()), "{:?}", began.elapsed());
        }
        let line = soon(kv.stub().range(Range::new(KeyRange::with_prefix("lock/waiting/")))).await.unwrap();
        assert_eq!(line.entries.len(), ahead, "an attempt has stayed in line");
        let _waiter = line_up(&lock, Duration::MAX).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_gives_up_changes_nothing_for_the_others() {
    let (lock, ..) = slow_lock(usize::MAX);
    let mut guard = soon(lock.try_acquire()).await.unwrap();
    let first = line_up(&lock, TTL).await;
    let impatient = line_up(&lock, 3 * WAIT).await;
    let last = line_up(&lock, TTL).await;
    assert_eq!(soon(impatient).await.unwrap().unwrap_err(), LockError::Busy);
    for waiter in [first, last] {
        sleep(WAIT).await;
        assert!(!waiter.is_finished());
        assert_eq!(soon(guard.release()).await, Released::Freed);
        guard = soon(waiter).await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn two_hundred_waiters_are_served_in_order_of_arrival() {
    const WAITERS: usize = 200;
    let (lock, _, calls) = slow_lock(usize::MAX);
    let mut guard = soon(lock.try_acquire()).await.unwrap();
    let mut waiters = Vec::new();
    for _ in 0..WAITERS {
        waiters.push(line_up(&lock, TTL).await);
    }
    calls.store(0, Ordering::SeqCst);
    for waiter in waiters {
        assert!(!waiter.is_finished());
        assert_eq!(soon(guard.release()).await, Released::Freed);
        // A waiter that is served too early keeps the lock, so that this wait fails.
        guard = soon(waiter).await.unwrap().unwrap();
    }
    let calls = calls.load(Ordering::SeqCst);
    assert!(calls <= 10 * WAITERS, "{calls} calls for {WAITERS} handovers");
}

/// The one ahead in line is gone without holding the lock, as after a very short turn.
#[tokio::test(start_paused = true)]
async fn a_lock_that_was_seen_free_is_not_read_again() {
    let (lock, kv, calls) = slow_lock(usize::MAX);
    let lease = soon(kv.stub().grant_lease(3_600_000, None)).await.unwrap().lease;
    soon(kv.with_lease(lease).put(&format!("lock/waiting/{lease}"), "", 0)).await.unwrap();
    let waiter = line_up(&lock, TTL).await;
    calls.store(0, Ordering::SeqCst);
    assert!(soon(kv.stub().revoke_lease(lease, None)).await.unwrap());
    let _guard = soon(waiter).await.unwrap().unwrap();
    assert_eq!(calls.load(Ordering::SeqCst), 4, "the revocation, reads of the lock and of the line, and the claim");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_gone_ends_the_attempt() {
    // A free lock takes five calls.
    for calls_max in 0..5 {
        let (lock, ..) = slow_lock(calls_max);
        let began = Instant::now();
        let error = soon(lock.try_acquire()).await.unwrap_err();
        assert_eq!(error, if calls_max == 0 { LockError::NoAnswer } else { LockError::Unsettled });
        assert!(began.elapsed() <= Duration::from_secs(15) + DELAY, "{:?}", began.elapsed());
    }
}
