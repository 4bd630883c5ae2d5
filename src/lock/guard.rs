//! A lock that becomes free when its holder dies, and that those who wait get in the order in which they came.
//!
//! All that an attempt writes has its lease. Once that is revoked, nothing is left of the attempt, and nothing of it
//! can take effect later.

use std::time::Duration;

use tokio::time::timeout;
use traitwire::stream::StreamExt;
use traitwire::{CallOptions, Code, Executed, KvClient, RpcError, RpcResult, Version};

use super::attempt::{HELD_MARKER, RETRY_PAUSE, WITHDRAW_TIME};
use super::{ANSWER_TIME, AcquireError, Broken, FencingToken, KeyState, Lease, NotALock, Released};
use crate::kv_raft::client::ClusterKvClient;
use crate::services::kv::{Condition, Fence, KeyEntry, KeyRange, KvStub, Operation, RANGE_KEYS_MAX, Range, Txn};
use crate::services::watch::{Change, KvWatch as _};

/// A lock that becomes free when its holder dies.
///
/// The holder renews a lease. If it dies or cannot reach the store, the lock is free after `ttl` at the latest. A
/// holder that is only slow can notice that too late, so every write that the lock protects should be checked by its
/// token: [`LockGuard::kv`] does that for writes to the store.
///
/// Those who wait get the lock in the order in which they came. Each has a key of its own until then,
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

/// Why [`LeasedLock::break_lock`] has failed. The lock is as it was.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BreakError {
    /// The key has an ordinary value.
    #[error(transparent)]
    NotALock(#[from] NotALock),
    /// The store refuses the call.
    #[error(transparent)]
    Refused(#[from] RpcError),
}

/// Holds a [`LeasedLock`]. If it is dropped, the lock becomes free when its lease ends.
#[derive(Debug)]
pub struct LockGuard {
    kv: ClusterKvClient,
    lease: Lease,
    held: Held,
    fence: Fence,
}

/// The key of a lock as one acquisition writes it.
#[derive(Clone, Debug)]
struct Held {
    kv: KvStub,
    name: String,
    /// No other acquisition has the same.
    value: String,
}

/// The key of a lock as it was read or reported.
struct Seen {
    /// A revision at which it was so.
    at: u64,
    /// The revision of its last change; 0 if the key does not exist.
    revision: u64,
    /// Empty if the key does not exist.
    value: String,
    /// 0 if the key does not exist.
    version: Version,
}

/// One attempt to take a lock.
struct Waiter<'a> {
    kv: &'a ClusterKvClient,
    held: &'a Held,
    lease: u64,
}

impl LeasedLock {
    /// Returns the lock `name`, which is the key of that name. A dead holder loses it after `ttl`.
    pub fn new(kv: ClusterKvClient, name: impl Into<String>, ttl: Duration) -> Self {
        Self { kv, name: name.into(), ttl }
    }

    /// Waits for the lock without a time limit.
    ///
    /// # Errors
    /// See [`AcquireError`].
    pub async fn acquire(&self) -> Result<LockGuard, AcquireError> {
        self.acquire_until(std::future::pending()).await
    }

    /// Waits for the lock until `cancelled` completes.
    ///
    /// # Errors
    /// See [`AcquireError`].
    pub async fn acquire_until(&self, cancelled: impl Future<Output = ()>) -> Result<LockGuard, AcquireError> {
        let mut cancelled = std::pin::pin!(cancelled);
        let kv = self.kv.stub().with(CallOptions::new().timeout(ANSWER_TIME));
        let lease = tokio::select! {
            lease = Lease::grant(&kv, self.ttl) => lease.map_err(given_up)?,
            // If it was granted all the same, nobody renews it.
            () = &mut cancelled => return Err(AcquireError::Cancelled),
        };
        let value = format!("{HELD_MARKER}{:032x}", fastrand::u128(..));
        let held = Held { kv, name: self.name.clone(), value };
        let waiter = Waiter { kv: &self.kv, held: &held, lease: lease.id() };
        let taken = tokio::select! {
            taken = waiter.take() => taken,
            () = cancelled => Err(AcquireError::Cancelled),
            () = lease.ends_within(Duration::ZERO) => Err(AcquireError::NoAnswer),
        };
        match taken {
            Ok(token) => {
                let fence = Fence { lock: self.name.clone(), token };
                Ok(LockGuard { kv: self.kv.clone(), lease, held, fence })
            }
            Err(error) => Err(if end(lease).await { error } else { AcquireError::Unsettled }),
        }
    }

    /// Frees the lock even if somebody else holds it. The holder finds out from [`LockGuard::confirm`], and the next
    /// one may have the lock before that. Only a resource that compares their tokens is safe from both.
    ///
    /// Waits for the store without a time limit.
    ///
    /// # Errors
    /// See [`BreakError`].
    pub async fn break_lock(&self) -> Result<Broken, BreakError> {
        let mut target = None;
        loop {
            match self.try_break(&mut target).await {
                Err(BreakError::Refused(error)) if is_silence(&error) => tokio::time::sleep(RETRY_PAUSE).await,
                ended => return ended,
            }
        }
    }

    /// `target` is the acquisition to end, by the revision of the key. The one after it keeps the lock.
    async fn try_break(&self, target: &mut Option<u64>) -> Result<Broken, BreakError> {
        let kv = self.kv.stub();
        let mut found = kv.range(Range::new(KeyRange::only(&self.name))).await?;
        let found = found.entries.pop();
        if target.is_some_and(|target| found.as_ref().is_none_or(|found| found.revision != target)) {
            // The answer to an earlier attempt was lost.
            return Ok(Broken::WasHeld);
        }
        let Some(KeyEntry { key, value, version, revision, lease }) = found else { return Ok(Broken::NoKey) };
        let value = value.unwrap_or_default();
        match KeyState::parse(&value) {
            KeyState::Free => return Ok(Broken::WasFree),
            KeyState::Held => {}
            KeyState::HeldByEarlierVersion | KeyState::Ordinary => {
                return Err(NotALock::new(&key, &value, version).into());
            }
        }
        *target = Some(revision);
        let unchanged = Condition { key: key.clone(), version: None, revision: Some(revision) };
        let free = match lease {
            Some(_) => Operation::Delete { key },
            // A lock without a lease is free when its value is empty.
            None => Operation::Put { key, value: String::new(), lease: None },
        };
        // If the key has changed meanwhile, that acquisition has ended by itself.
        kv.txn(Txn { conditions: vec![unchanged], then: vec![free], ..Txn::default() }).await?;
        Ok(Broken::WasHeld)
    }
}

/// Ends a lease. Returns whether that is certain; if not, it ends by itself.
async fn end(lease: Lease) -> bool {
    timeout(WITHDRAW_TIME, lease.revoke()).await.is_ok_and(|revoked| revoked.is_ok())
}

/// What the failure of a call means for an attempt.
fn given_up(error: RpcError) -> AcquireError {
    // Without its lease, the attempt was not heard of for too long.
    let is_over = is_silence(&error) || error.code() == Code::NotFound;
    if is_over { AcquireError::NoAnswer } else { AcquireError::Refused(error) }
}

/// Whether the store may answer the next call.
fn is_silence(error: &RpcError) -> bool {
    matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted)
}

impl Waiter<'_> {
    async fn take(&self) -> Result<FencingToken, AcquireError> {
        let line = format!("{}/waiting/", self.held.name);
        let place = format!("{line}{}", self.lease);
        self.join(&place).await.map_err(given_up)?;
        let mut changed = None;
        while let Some((last, revision)) = self.last_before(&line, &place).await? {
            let left = self.change_of(&last, revision).await;
            let lock = self.held.look().await.map_err(given_up)?;
            // The last one has left the line with the lock, so nobody is before this waiter any more.
            if left.is_some_and(|left| left.revision == lock.revision) {
                changed = Some(lock);
                break;
            }
        }
        loop {
            let Seen { at, revision, value, version } = match changed.take() {
                Some(seen) => seen,
                None => self.held.look().await.map_err(given_up)?,
            };
            if value == self.held.value {
                // The answer to an earlier transaction was lost.
                return Ok(revision);
            }
            match KeyState::parse(&value) {
                // Somebody has written an empty value, or a lock without a lease has left it.
                KeyState::Free if version > 0 => return Err(NotALock::new(&self.held.name, &value, version).into()),
                KeyState::Free => match self.claim(version, &place).await {
                    Ok(Some(token)) => return Ok(token),
                    Ok(None) => {}
                    // The next look shows whether it was carried out.
                    Err(error) if error.executed() == Executed::Unknown => {}
                    Err(error) => return Err(given_up(error)),
                },
                KeyState::Held | KeyState::HeldByEarlierVersion => {
                    changed = self.change_of(&self.held.name, at).await;
                }
                KeyState::Ordinary => return Err(NotALock::new(&self.held.name, &value, version).into()),
            }
        }
    }

    /// Stands in line, once.
    async fn join(&self, place: &str) -> RpcResult<()> {
        let absent = Condition { key: place.to_owned(), version: Some(0), revision: None };
        let wait = Operation::Put { key: place.to_owned(), value: String::new(), lease: Some(self.lease) };
        let join = Txn { conditions: vec![absent], then: vec![wait], ..Txn::default() };
        loop {
            match self.held.kv.txn(join.clone()).await {
                Err(error) if error.executed() == Executed::Unknown => tokio::time::sleep(RETRY_PAUSE).await,
                joined => return joined.map(drop),
            }
        }
    }

    /// The last of those who came before this waiter and still wait, and a revision at which that was so.
    async fn last_before(&self, line: &str, place: &str) -> Result<Option<(String, u64)>, AcquireError> {
        let all = KeyRange::with_prefix(line);
        let mut range = Range { keys_only: true, limit: RANGE_KEYS_MAX, ..Range::new(all) };
        let (mut waiting, mut revision) = (Vec::new(), u64::MAX);
        loop {
            let page = self.held.kv.range(range.clone()).await.map_err(given_up)?;
            revision = revision.min(page.revision);
            range.after = page.entries.last().map(|last| last.key.clone());
            // A key without a lease is somebody's data, and would never leave.
            let in_line = page.entries.into_iter().filter(|entry| entry.lease.is_some());
            waiting.extend(in_line.map(|entry| (entry.revision, entry.key)));
            if !page.more {
                // The key is gone if the lease has ended.
                let own = waiting.iter().find(|(_, key)| key == place).ok_or(AcquireError::NoAnswer)?.0;
                let before = waiting.into_iter().filter(|(joined, _)| *joined < own).max();
                return Ok(before.map(|(_, key)| (key, revision)));
            }
        }
    }

    /// Takes the lock, and leaves the line, unless somebody was faster.
    async fn claim(&self, version: u64, place: &str) -> RpcResult<Option<FencingToken>> {
        let Held { kv, name, value } = self.held.clone();
        let free = Condition { key: name.clone(), version: Some(version), revision: None };
        let take = Operation::Put { key: name, value, lease: Some(self.lease) };
        let leave = Operation::Delete { key: place.to_owned() };
        let claimed = kv.txn(Txn { conditions: vec![free], then: vec![take, leave], ..Txn::default() }).await?;
        Ok(claimed.succeeded.then_some(claimed.revision))
    }

    /// Waits until a key has changed after a revision. Returns `None` if it may have changed.
    async fn change_of(&self, key: &str, revision: u64) -> Option<Seen> {
        let changed = async {
            let mut reports = self.kv.watcher().watch(vec![KeyRange::only(key)], Some(revision), false, false).await?;
            while let Some(report) = reports.next().await {
                if let Some(Change { revision, value, version, .. }) = report?.changes.last().cloned() {
                    return Ok(Seen { at: revision, revision, value: value.unwrap_or_default(), version });
                }
            }
            Err(RpcError::unavailable("the stream has ended"))
        };
        match changed.await {
            Ok(seen) => Some(seen),
            Err(_) => {
                tokio::time::sleep(RETRY_PAUSE).await;
                None
            }
        }
    }
}

impl Held {
    /// The key as it is.
    async fn look(&self) -> RpcResult<Seen> {
        let mut page = self.kv.range(Range::new(KeyRange::only(&self.name))).await?;
        let at = page.revision;
        Ok(match page.entries.pop() {
            Some(KeyEntry { revision, value, version, .. }) => {
                Seen { at, revision, value: value.unwrap_or_default(), version }
            }
            None => Seen { at, revision: 0, value: String::new(), version: 0 },
        })
    }

    /// Whether the key is as this acquisition has written it. Waits for the answer.
    async fn is_kept(&self) -> bool {
        loop {
            match self.look().await {
                Ok(found) => return found.value == self.value,
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }
}

impl LockGuard {
    /// A number that grows with each acquisition of the lock. A resource outside the store should refuse lower numbers
    /// than the last one that it has seen.
    pub fn token(&self) -> FencingToken {
        self.fence.token
    }

    /// Completes when it is no longer certain that this guard holds the lock.
    pub async fn lost(&self) {
        self.lease.ends_within(Duration::ZERO).await;
    }

    /// A client whose puts fail with [`KVError::Version`](traitwire::KVError::Version) once this guard has lost the
    /// lock, however late it notices.
    pub fn kv(&self) -> impl KvClient + use<> {
        self.kv.with_fence(self.fence.clone())
    }

    /// The lease of the lock.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Asks the store whether this guard still holds the lock. Waits for the answer without a time limit.
    pub async fn confirm(&self) -> bool {
        self.held.is_kept().await
    }

    /// Frees the lock.
    pub async fn release(self) -> Released {
        let freed = async {
            // A store that has lost its keys may have given the number of the lease to somebody else.
            if !self.held.is_kept().await {
                return Released::Lost;
            }
            // The key of the lock disappears with the lease.
            self.lease.let_end();
            let mut is_repeated = false;
            loop {
                match self.held.kv.revoke_lease(self.lease.id(), None).await {
                    // The first time, it was carried out, and only the answer was lost.
                    Ok(was_held) if was_held || is_repeated => return Released::Freed,
                    Ok(_) => return Released::Lost,
                    Err(error) => is_repeated |= error.executed() == Executed::Unknown,
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        tokio::select! {
            freed = freed => freed,
            // Without an answer until then, the lock is no longer held either.
            () = self.lost() => Released::Lost,
        }
    }
}
