//! A distributed lock, kept in one key of a versioned key-value store.
//!
//! The value of the key is empty while the lock is free. While it is held, the value is `traitwire-lock:` followed by
//! the id of the acquisition. Each acquisition has a new id, so that a read after a put of unknown outcome reveals
//! whether that put has taken the lock. The prefix distinguishes a held lock from an ordinary value: [`break_lock`] and
//! [`Lock::acquire_until`] refuse a key with an ordinary value. Earlier releases wrote only the id. Such a lock counts
//! as held, but [`break_lock`] does not free it, because an ordinary value may look the same.
//!
//! A [`Lock`] works with any store that has versions. It has no lease: a holder that dies keeps it until somebody
//! breaks it. A server that loses its keys frees the lock, which [`Lock::confirm`] and [`Lock::release`] report.
//!
//! A [`LeasedLock`] becomes free by itself when its holder dies. Its key exists only while it is held, so it refuses
//! one with an empty value, which may be somebody's data. Do not use both kinds with the same name: a free [`Lock`]
//! leaves such a key.

mod attempt;
mod guard;
mod lease;
mod leased;
mod list;
mod waiter;

use std::fmt;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use traitwire::sync::Mutex;
use traitwire::{KVError, KvClient, RpcError, Version};

use self::attempt::{Attempt, HELD_MARKER, RETRY_PAUSE, Step};
pub use self::guard::LockGuard;
pub use self::lease::Lease;
pub use self::leased::LeasedLock;
pub use self::list::{LockInfo, list_locks};
use crate::rules;
use crate::store::KEY_BYTES_MAX;

/// The number of hexadecimal digits in the id of an acquisition.
const ID_DIGITS: usize = 32;
/// How long [`Lock::acquire_until`] waits for each answer of the store.
const ANSWER_TIME: Duration = Duration::from_secs(30);
/// The longest name of a [`LeasedLock`], in bytes. The keys of waiters add `/waiting/` and a number to it.
pub const LEASED_NAME_BYTES_MAX: usize = KEY_BYTES_MAX - 36;

/// A number that grows with each acquisition of a lock. A resource that the lock protects should refuse tokens lower
/// than the last one, and so keep out a holder that has lost the lock without noticing.
pub type FencingToken = u64;

/// A handle to the lock of a name. Two handles to the same name exclude each other; share one in an `Arc` to act as a
/// single holder.
///
/// ```
/// use std::sync::Arc;
///
/// use traitwire::RpcClient;
/// use traitwire_kv::kv_single::{client::SingleKvClient, server::SingleKvServer};
/// use traitwire_kv::lock::{Lock, Released};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let kv = SingleKvClient::new(RpcClient::in_process(SingleKvServer::new()));
/// let lock = Lock::new(Arc::new(kv), "backup");
/// let first = lock.acquire().await;
/// assert_eq!(lock.release().await, Released::Freed);
/// let second = lock.acquire().await;
/// assert!(second > first, "tokens grow, so that a resource can refuse an old holder");
/// # }
/// ```
pub struct Lock {
    kv: Arc<dyn KvClient>,
    name: String,
    /// The key as this handle has written it, while it holds the lock.
    held: Mutex<Option<Holding>>,
}

/// The key of a lock while it is held.
#[derive(Clone)]
struct Holding {
    value: String,
    version: Version,
    /// Whether a put that frees it has been sent.
    may_be_freed: bool,
}

/// What has become of the key of a [`Holding`].
#[derive(PartialEq)]
enum Stored {
    Unchanged,
    Newer,
    /// The store has lost its keys.
    Forgotten,
}

/// Gives its holding back to the handle if a release is dropped before its outcome is known.
struct Releasing<'a> {
    lock: &'a Lock,
    holding: Option<Holding>,
}

impl Drop for Releasing<'_> {
    fn drop(&mut self) {
        if let Some(holding) = self.holding.take() {
            // If the handle has won the lock again meanwhile, this holding is over.
            self.lock.held().get_or_insert(holding);
        }
    }
}

/// The result of [`Lock::release`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Released {
    /// The lock was held until now, and is free.
    Freed,
    /// This handle did not hold the lock.
    NotHeld,
    /// The handle had already lost the lock: somebody broke it, or the store has lost its keys.
    Lost,
}

/// Why a [`Lock`] or a [`LeasedLock`] was not acquired, or why [`LeasedLock::break_lock`] has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LockError {
    /// The caller stopped waiting. This attempt does not hold the lock.
    #[error("the wait for the lock was cancelled")]
    Cancelled,
    /// Somebody else held the [`LeasedLock`], or was ahead in line, and the time to wait for them is over.
    #[error("the lock did not become free in time")]
    Busy,
    /// The store did not answer in time. This attempt does not hold the lock.
    #[error("the store did not answer in time")]
    NoAnswer,
    /// The store refuses the caller, the name or the time of the lock, or does not know leases.
    #[error(transparent)]
    Refused(RpcError),
    /// The attempt has ended, but may still hold the lock, because the store did not answer in time.
    #[error("the attempt has ended, but may still hold the lock, because the store did not answer")]
    Unsettled,
    /// The key has an ordinary value.
    #[error(transparent)]
    NotALock(#[from] NotALock),
}

/// The error for a name whose key has an ordinary value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the key `{}` has {} value, not a lock (version {version}, {bytes} bytes); it was not changed",
    traitwire::log::Excerpt(name),
    if *bytes == 0 { "an empty" } else { "an ordinary" }
)]
pub struct NotALock {
    /// The key.
    pub name: String,
    /// Its version.
    pub version: Version,
    /// The length of its value.
    pub bytes: usize,
    /// Whether a lock can look the same: one that an earlier release holds, or a [`Lock`] that is free.
    pub may_be_lock: bool,
}

/// The result of [`break_lock`] and [`LeasedLock::break_lock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broken {
    /// The lock was held, and is now free.
    WasHeld,
    /// The lock was already free.
    WasFree,
    /// The key of the lock does not exist.
    NoKey,
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_held = self.held().is_some();
        f.debug_struct("Lock").field("name", &self.name).field("is_held", &is_held).finish_non_exhaustive()
    }
}

impl Lock {
    /// Returns a handle to the lock `name`, which is the key of that name in `kv`.
    pub fn new(kv: Arc<dyn KvClient>, name: impl Into<String>) -> Self {
        Self { kv, name: name.into(), held: Mutex::new(None) }
    }

    /// Waits until this handle holds the lock. There is no time limit, and any value in the key counts as somebody
    /// else's lock.
    ///
    /// If the future is dropped, a background task ensures that the abandoned attempt does not take the lock later.
    /// [`Lock::acquire_until`] waits for that instead.
    pub async fn acquire(&self) -> FencingToken {
        let mut attempt = Attempt::new(self.kv.clone(), &self.name);
        loop {
            // A step reads the key, and tries once to take the lock if it is free.
            match attempt.step().await {
                Step::Won(version) => return self.record_win(&attempt, version),
                Step::Again => {}
                Step::Occupied { .. } => attempt.pause().await,
            }
        }
    }

    /// Waits until this handle holds the lock or `cancelled` completes. An attempt that ends without the lock cannot
    /// take it later.
    ///
    /// # Errors
    /// See [`LockError`].
    pub async fn acquire_until(&self, cancelled: impl Future<Output = ()>) -> Result<FencingToken, LockError> {
        let mut attempt = Attempt::new(self.kv.clone(), &self.name);
        let taken = async {
            loop {
                let step = tokio::time::timeout(ANSWER_TIME, attempt.step()).await;
                match step.map_err(|_| LockError::NoAnswer)? {
                    Step::Won(version) => return Ok(version),
                    Step::Again => {}
                    Step::Occupied { value, version } => {
                        // The key has somebody's data, which no release would ever free.
                        if KeyState::parse(&value) == KeyState::Ordinary {
                            return Err(NotALock::new(&self.name, &value, version).into());
                        }
                        attempt.pause().await;
                    }
                }
            }
        };
        let outcome = tokio::select! {
            taken = taken => taken,
            () = cancelled => Err(LockError::Cancelled),
        };
        match outcome {
            Ok(version) => Ok(self.record_win(&attempt, version)),
            Err(error) => {
                // A put of this attempt may still be under way, and must not take the lock after the caller has left.
                let is_withdrawn = attempt.withdraw().await;
                if is_withdrawn { Err(error) } else { Err(LockError::Unsettled) }
            }
        }
    }

    /// Asks the store whether this handle still holds the lock. Waits for the answer without a time limit.
    pub async fn confirm(&self) -> bool {
        let Some(holding) = self.held().clone() else { return false };
        self.look(&holding).await == Stored::Unchanged
    }

    async fn look(&self, holding: &Holding) -> Stored {
        loop {
            match self.kv.get(&self.name).await {
                Ok((value, version)) if value == holding.value && version == holding.version => {
                    return Stored::Unchanged;
                }
                Ok((_, version)) if version > holding.version => return Stored::Newer,
                Ok(_) | Err(KVError::NoKey) => return Stored::Forgotten,
                // These are not answers to a get.
                Err(KVError::Version | KVError::Maybe) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Frees the lock if this handle holds it, and returns whether it still did. Waits for the store without a time
    /// limit.
    ///
    /// If the future is dropped, the lock may still be held. Call this again.
    pub async fn release(&self) -> Released {
        let held = self.held().take();
        let mut releasing = Releasing { lock: self, holding: held };
        let Some(holding) = &mut releasing.holding else { return Released::NotHeld };
        let released = self.free(holding).await;
        releasing.holding = None;
        released
    }

    async fn free(&self, holding: &mut Holding) -> Released {
        loop {
            // This also comes before the first put. After a lost reply, nothing tells that put from `break_lock`.
            match self.look(holding).await {
                Stored::Unchanged => {}
                // `break_lock` may have been faster, but the lock was held when the release began.
                Stored::Newer if holding.may_be_freed => return Released::Freed,
                Stored::Newer | Stored::Forgotten => return Released::Lost,
            }
            let is_repeated = std::mem::replace(&mut holding.may_be_freed, true);
            if is_repeated {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            match rules::free_lock(&*self.kv, &self.name, holding.version).await {
                Ok(()) => return Released::Freed,
                Err(KVError::Version | KVError::NoKey) if !is_repeated => return Released::Lost,
                // This put or an earlier one may have been applied. The next look shows it.
                Err(KVError::Maybe | KVError::Version | KVError::NoKey) => {}
            }
        }
    }

    /// Records that an attempt has won. The version of the key is the fencing token, since it grows with each put.
    fn record_win(&self, attempt: &Attempt, version: Version) -> FencingToken {
        *self.held() = Some(Holding { value: attempt.value().to_owned(), version, may_be_freed: false });
        version
    }

    fn held(&self) -> MutexGuard<'_, Option<Holding>> {
        self.held.lock()
    }
}

/// Frees the [`Lock`] `name` even if somebody else holds it. The holder finds out from [`Lock::confirm`] or
/// [`Lock::release`]. Waits for the store without a time limit.
///
/// # Errors
/// If the value of the key is not certainly that of a lock. The key is unchanged then.
pub async fn break_lock(kv: &dyn KvClient, name: &str) -> Result<Broken, NotALock> {
    loop {
        match kv.get(name).await {
            Err(KVError::NoKey) => return Ok(Broken::NoKey),
            Ok((value, version)) => match KeyState::parse(&value) {
                KeyState::Free => return Ok(Broken::WasFree),
                KeyState::Held => {
                    let freed = kv.put(name, "", version).await;
                    if freed.is_ok() {
                        return Ok(Broken::WasHeld);
                    }
                    // Either the holder has changed, or this put was applied all the same. The next read shows which.
                }
                KeyState::Ordinary | KeyState::HeldByEarlierRelease => {
                    return Err(NotALock::new(name, &value, version));
                }
            },
            // These are not answers to a get.
            Err(KVError::Version | KVError::Maybe) => {}
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

impl NotALock {
    fn new(name: &str, value: &str, version: Version) -> Self {
        let may_be_lock = KeyState::parse(value) != KeyState::Ordinary;
        Self { name: name.to_owned(), version, bytes: value.len(), may_be_lock }
    }
}

/// The state of a lock, according to the value of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyState {
    Free,
    Held,
    /// The value is an id, as earlier releases wrote it. It may also be an ordinary value.
    HeldByEarlierRelease,
    Ordinary,
}

impl KeyState {
    fn parse(value: &str) -> Self {
        let is_id =
            |text: &str| text.len() == ID_DIGITS && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        match value.strip_prefix(HELD_MARKER) {
            Some(id) if is_id(id) => Self::Held,
            None if value.is_empty() => Self::Free,
            None if is_id(value) => Self::HeldByEarlierRelease,
            Some(_) | None => Self::Ordinary,
        }
    }
}

#[cfg(test)]
mod tests;
