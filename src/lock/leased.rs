//! A lock that becomes free when its holder dies. Waiters acquire it in order of arrival.
//!
//! Every key that an attempt writes is attached to its lease. Once that is revoked, nothing is left of the attempt, and
//! nothing of it can take effect later.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use traitwire::CallOptions;

use super::attempt::{HELD_MARKER, RETRY_PAUSE, WITHDRAW_TIME};
use super::guard::{Held, LockGuard};
use super::waiter::{Waiter, is_transient, lock_error};
use super::{ANSWER_TIME, Broken, KeyState, Lease, LockError, NotALock};
use crate::kv_raft::client::ClusterKvClient;
use crate::services::kv::{Condition, KeyEntry, KeyRange, Operation, Range, Txn};

/// How long an attempt waits for answers of the store beyond its time limit.
const OVERTIME: Duration = Duration::from_secs(10);

/// A lock that becomes free when its holder dies.
///
/// The holder renews a lease. If it dies or cannot reach the store, the lock is free after `ttl` at the latest. A
/// holder that is only slow can notice that too late, so every write that the lock protects should be checked by its
/// token: [`LockGuard::kv`] does that for writes to the store.
///
/// Waiters get the lock in order of arrival. Each has a key of its own until then,
/// `NAME/waiting/LEASE`.
///
/// ```
/// use std::time::Duration;
///
/// use traitwire::KvClient;
/// use traitwire_kv::kv_raft::client::ClusterKvClient;
/// use traitwire_kv::lock::LeasedLock;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
/// # let url = format!("http://{}", listener.local_addr()?);
/// # let services = traitwire_kv::kv_single::server::services();
/// # tokio::spawn(traitwire::serve(listener, services, std::future::pending()));
/// let lock = LeasedLock::new(ClusterKvClient::new([url], 1), "backup", Duration::from_secs(10));
/// let guard = lock.acquire().await?;
/// let kv = guard.kv();
/// tokio::select! {
///     written = kv.put("last-backup", "today", 0) => written?,
///     () = guard.lost() => println!("somebody else may have the lock now"),
/// }
/// guard.release().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct LeasedLock {
    kv: ClusterKvClient,
    name: String,
    ttl: Duration,
}

impl LeasedLock {
    /// Returns the lock `name`, which is the key of that name. A dead holder loses it after `ttl`.
    pub fn new(kv: ClusterKvClient, name: impl Into<String>, ttl: Duration) -> Self {
        Self { kv, name: name.into(), ttl }
    }

    /// Waits for the lock without a time limit.
    ///
    /// # Errors
    /// See [`LockError`].
    pub async fn acquire(&self) -> Result<LockGuard, LockError> {
        self.acquire_until(std::future::pending()).await
    }

    /// Takes the lock without waiting for others: [`acquire_within`](Self::acquire_within) a time of zero.
    ///
    /// # Errors
    /// [`LockError::Busy`] if somebody else holds the lock or is ahead in line. See [`LockError`] for others.
    pub async fn try_acquire(&self) -> Result<LockGuard, LockError> {
        self.acquire_within(Duration::ZERO).await
    }

    /// Waits up to `time` for others who hold the lock or are ahead in line.
    ///
    /// A free lock is acquired even if the store needs longer than `time` to answer. A store that does not answer ends
    /// the attempt at most 15 s after `time`.
    ///
    /// # Errors
    /// [`LockError::Busy`] if the lock did not become free in time. See [`LockError`] for others.
    pub async fn acquire_within(&self, time: Duration) -> Result<LockGuard, LockError> {
        self.acquire_within_or_until(time, std::future::pending()).await
    }

    /// Waits for the lock until `cancelled` completes.
    ///
    /// # Errors
    /// See [`LockError`].
    pub async fn acquire_until(&self, cancelled: impl Future<Output = ()>) -> Result<LockGuard, LockError> {
        self.acquire_within_or_until(Duration::MAX, cancelled).await
    }

    /// Acquires the lock. Waits up to `time` for others who hold it or are ahead in line, and gives up sooner if
    /// `cancelled` completes. A store that does not answer ends the attempt at most 15 s after `time`.
    ///
    /// # Errors
    /// See [`LockError`].
    pub async fn acquire_within_or_until(
        &self,
        time: Duration,
        cancelled: impl Future<Output = ()>,
    ) -> Result<LockGuard, LockError> {
        let began = Instant::now();
        // Completes with the reason to give up. The waiter enforces `time` itself, except while the store is silent.
        let stopped = async move {
            match timeout(time.saturating_add(OVERTIME), cancelled).await {
                Ok(()) => LockError::Cancelled,
                Err(_) => LockError::NoAnswer,
            }
        };
        let mut stopped = std::pin::pin!(stopped);
        let kv = self.kv.stub().with(CallOptions::new().timeout(ANSWER_TIME));
        let lease = tokio::select! {
            biased;
            lease = Lease::grant(&kv, self.ttl) => lease.map_err(lock_error)?,
            // If it was granted all the same, nobody renews it.
            error = &mut stopped => return Err(error),
        };
        // The random id lets this attempt recognize its own put if the answer is lost.
        let value = format!("{HELD_MARKER}{:032x}", fastrand::u128(..));
        // Nothing is held yet: this is the key as the attempt will write it.
        let held = Held { kv, name: self.name.clone(), value };
        let waiter = Waiter { kv: &self.kv, held: &held, lease: lease.id(), began, time };
        let taken = tokio::select! {
            biased;
            taken = Box::pin(waiter.take()) => taken,
            error = stopped => Err(error),
            // The lease was not renewed in time, so the place in line may be gone.
            () = lease.ends_within(Duration::ZERO) => Err(LockError::NoAnswer),
        };
        match taken {
            Ok(token) => Ok(LockGuard::new(self.kv.clone(), lease, held, token)),
            Err(error) => {
                // This removes the attempt's place in line, and the lock too if a put without an answer has taken it.
                let is_revoked = revoke_in_time(lease).await;
                if is_revoked { Err(error) } else { Err(LockError::Unsettled) }
            }
        }
    }

    /// Frees the lock even if somebody else holds it. The holder finds out from [`LockGuard::confirm`], and the next
    /// one may have the lock before that. Only a resource that compares their tokens is safe from both.
    ///
    /// Waits for the store without a time limit.
    ///
    /// # Errors
    /// [`LockError::NotALock`] or [`LockError::Refused`]. The lock is unchanged then.
    pub async fn break_lock(&self) -> Result<Broken, LockError> {
        let mut target = None;
        loop {
            match self.try_break(&mut target).await {
                Err(LockError::Refused(error)) if is_transient(&error) => sleep(RETRY_PAUSE).await,
                ended => return ended,
            }
        }
    }

    /// One attempt to break the lock. The first attempt stores the revision of the key in `target`, so that a retry
    /// breaks only that acquisition, and not the next holder's.
    async fn try_break(&self, target: &mut Option<u64>) -> Result<Broken, LockError> {
        let kv = self.kv.stub();
        let mut found = kv.range(Range::new(KeyRange::only(&self.name))).await.map_err(LockError::Refused)?;
        let found = found.entries.pop();
        let current_revision = found.as_ref().map(|found| found.revision);
        if target.is_some() && current_revision != *target {
            // The acquisition has ended since an earlier attempt, which may have broken it and lost the answer.
            return Ok(Broken::WasHeld);
        }
        let Some(KeyEntry { key, value, version, revision, lease }) = found else { return Ok(Broken::NoKey) };
        let value = value.unwrap_or_default();
        match KeyState::parse(&value) {
            KeyState::Free => return Ok(Broken::WasFree),
            KeyState::Held => {}
            KeyState::HeldByEarlierRelease | KeyState::Ordinary => {
                return Err(NotALock::new(&key, &value, version).into());
            }
        }
        *target = Some(revision);
        let unchanged = Condition::revision(key.clone(), revision);
        let free = match lease {
            Some(_) => Operation::Delete { key },
            // A lock without a lease is free when its value is empty.
            None => Operation::Put { key, value: String::new(), lease: None },
        };
        // If the key has changed meanwhile, that acquisition has ended by itself.
        let txn = Txn { conditions: vec![unchanged], then: vec![free], ..Txn::default() };
        kv.txn(txn).await.map_err(LockError::Refused)?;
        Ok(Broken::WasHeld)
    }
}

/// Revokes a lease. Returns whether that is certain; if not, it expires by itself.
async fn revoke_in_time(lease: Lease) -> bool {
    timeout(WITHDRAW_TIME, lease.revoke()).await.is_ok_and(|revoked| revoked.is_ok())
}
