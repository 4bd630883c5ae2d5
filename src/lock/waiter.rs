//! One attempt to take a leased lock: it joins the line, waits for its turn, and claims the key.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use traitwire::stream::StreamExt;
use traitwire::{Code, Executed, RpcError, RpcResult};

use super::attempt::RETRY_PAUSE;
use super::guard::{Held, Seen};
use super::{FencingToken, KeyState, LockError, NotALock};
use crate::kv_raft::client::ClusterKvClient;
use crate::rules;
use crate::services::kv::{Condition, KeyEntry, KeyRange, Operation, RANGE_KEYS_MAX, Range, Txn};
use crate::services::watch::{Change, KvWatch as _};

/// How often a waiter reads the key that it watches.
const READ_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// The key of a waiter is the name of the lock, this, and the number of its lease.
const LINE: &str = "/waiting/";

/// The name of the lock if `entry` is the key of a waiter: `backup` for `backup/waiting/7` with lease 7 and an empty
/// value. `None` for any other key.
pub(super) fn waited_for(entry: &KeyEntry) -> Option<&str> {
    let lease = entry.lease?.to_string();
    let name = entry.key.strip_suffix(&lease)?.strip_suffix(LINE)?;
    let has_empty_value = entry.value.as_deref() == Some("");
    has_empty_value.then_some(name)
}

/// One attempt to take a lock.
pub(super) struct Waiter<'a> {
    pub(super) kv: &'a ClusterKvClient,
    /// The name of the lock, the unique value with which this attempt claims it, and the stub for its calls.
    pub(super) held: &'a Held,
    pub(super) lease: u64,
    pub(super) began: Instant,
    /// How long after `began` it stops waiting for others.
    pub(super) time: Duration,
}

impl Waiter<'_> {
    /// Joins the line, waits for this waiter's turn and then until the lock is free, and takes it. Fails with `Busy` if
    /// others are still in the way after `time`.
    pub(super) async fn take(&self) -> Result<FencingToken, LockError> {
        // `line` is the prefix of the keys of all waiters, and `place` is the key of this one.
        let line = format!("{}{LINE}", self.held.name);
        let place = format!("{line}{}", self.lease);
        self.join(&place).await.map_err(lock_error)?;
        // The key of the lock, if a wait has already shown it. That saves a read.
        let mut known = match self.wait_in_line(&line, &place).await {
            Err(LockError::Busy) => {
                // The others may be in line for a key that is not a lock. `is_held` then fails, and its error is more
                // useful than `Busy`.
                let seen = self.held.read().await.map_err(lock_error)?;
                self.is_held(&seen)?;
                return Err(LockError::Busy);
            }
            waited => waited?,
        };
        loop {
            let seen = match known.take() {
                Some(seen) => seen,
                None => self.held.read().await.map_err(lock_error)?,
            };
            if seen.value == self.held.value {
                // The answer to an earlier transaction was lost.
                return Ok(seen.revision);
            }
            if self.is_held(&seen)? {
                // Waits until the key changes after `seen.at`, the revision at which it was seen held.
                known = self.in_time(self.change_of(&self.held.name, seen.at)).await?;
                continue;
            }
            match self.claim(seen.version, &place).await {
                Ok(Some(token)) => return Ok(token),
                // Somebody else was faster.
                Ok(None) => {}
                // The next look shows whether it was carried out.
                Err(error) if is_unanswered(&error) => {}
                Err(error) => return Err(lock_error(error)),
            }
        }
    }

    /// Waits until nobody is ahead of this waiter, by watching the key of the one directly ahead until it is removed.
    ///
    /// After each such departure it reads the key of the lock. It returns the last state that it has read if the lock
    /// was free, or taken by the departing waiter. With `None`, the caller must read the key itself.
    async fn wait_in_line(&self, line: &str, place: &str) -> Result<Option<Seen>, LockError> {
        let mut free = None;
        while let Some((ahead, revision)) = self.last_before(line, place).await? {
            // Without news from the watch, the line is read again.
            let Some(departure) = self.in_time(self.change_of(&ahead, revision)).await? else { continue };
            let lock = self.held.read().await.map_err(lock_error)?;
            // If the revisions are equal, one transaction has removed that waiter and written the lock. So it was first
            // in line, and now this one is.
            if departure.revision == lock.revision {
                return Ok(Some(lock));
            }
            // This needs no second look: the claim fails if the lock is no longer free.
            let is_free = lock.version == 0;
            free = if is_free { Some(lock) } else { None };
        }
        Ok(free)
    }

    /// Applies the time limit to a wait for somebody else. Other calls are exempt, so that a slow store does not make a
    /// free lock look busy.
    async fn in_time<T>(&self, wait: impl Future<Output = T>) -> Result<T, LockError> {
        let left = self.time.saturating_sub(self.began.elapsed());
        if left.is_zero() {
            return Err(LockError::Busy);
        }
        timeout(left, wait).await.map_err(|_| LockError::Busy)
    }

    /// Whether somebody holds the lock. Fails if its key is not a lock.
    fn is_held(&self, seen: &Seen) -> Result<bool, NotALock> {
        match KeyState::parse(&seen.value) {
            KeyState::Held | KeyState::HeldByEarlierRelease => Ok(true),
            KeyState::Free if seen.version == 0 => Ok(false),
            // An empty value is somebody's data, or a lock without a lease has left it.
            KeyState::Free | KeyState::Ordinary => Err(NotALock::new(&self.held.name, &seen.value, seen.version)),
        }
    }

    /// Joins the line by creating the key `place`, unless it exists. Repeats a call that may have been applied, without
    /// a time limit.
    async fn join(&self, place: &str) -> RpcResult<()> {
        let absent = Condition::version(place, 0);
        let wait = Operation::Put { key: place.to_owned(), value: String::new(), lease: Some(self.lease) };
        let join = Txn { conditions: vec![absent], then: vec![wait], ..Txn::default() };
        loop {
            match self.held.kv.txn(join.clone()).await {
                Err(error) if is_unanswered(&error) => tokio::time::sleep(RETRY_PAUSE).await,
                joined => return joined.map(drop),
            }
        }
    }

    /// The key of the waiter directly ahead of this one, and a revision from which to watch it. `None` if this waiter
    /// is first. The line is ordered by the revisions at which its keys were written.
    async fn last_before(&self, line: &str, place: &str) -> Result<Option<(String, u64)>, LockError> {
        let all = KeyRange::with_prefix(line);
        // With values, which are empty: etcd 3.7 leaves out the leases otherwise.
        let mut range = Range { limit: RANGE_KEYS_MAX, ..Range::new(all) };
        let mut waiting = Vec::new();
        // The revision of the oldest page, so that a watch from there misses no change of any waiter.
        let mut revision = u64::MAX;
        loop {
            let page = self.held.kv.range(range.clone()).await.map_err(lock_error)?;
            revision = revision.min(page.revision);
            range.after = page.entries.last().map(|last| last.key.clone());
            let in_line = page.entries.into_iter().filter(|entry| waited_for(entry) == Some(&self.held.name));
            waiting.extend(in_line.map(|entry| (entry.revision, entry.key)));
            if !page.more {
                break;
            }
        }
        // This waiter's key is gone if its lease has expired.
        let Some(&(own_joined, _)) = waiting.iter().find(|(_, key)| key == place) else {
            return Err(LockError::NoAnswer);
        };
        let directly_ahead = waiting.into_iter().filter(|(joined, _)| *joined < own_joined).max();
        Ok(directly_ahead.map(|(_, key)| (key, revision)))
    }

    /// Takes the lock and leaves the line in one transaction, if the key of the lock still has `version`. Returns the
    /// fencing token, or `None` if somebody else was faster.
    async fn claim(&self, version: u64, place: &str) -> RpcResult<Option<FencingToken>> {
        let Held { kv, name, value } = self.held.clone();
        let free = Condition::version(name.clone(), version);
        let take = Operation::Put { key: name, value, lease: Some(self.lease) };
        let leave = Operation::Delete { key: place.to_owned() };
        let claimed = kv.txn(Txn { conditions: vec![free], then: vec![take, leave], ..Txn::default() }).await?;
        Ok(claimed.succeeded.then_some(claimed.revision))
    }

    /// Polls a key until it is gone or was written after `revision`, which may be never. This backs up a watch, because
    /// a proxy that buffers streams keeps the watch open and passes nothing on.
    async fn read_change_of(&self, key: &str, revision: u64) {
        loop {
            tokio::time::sleep(READ_AGAIN_AFTER).await;
            let range = Range { keys_only: true, ..Range::new(KeyRange::only(key)) };
            let Ok(page) = self.held.kv.range(range).await else { continue };
            if page.entries.first().is_none_or(|entry| entry.revision > revision) {
                return;
            }
        }
    }

    /// Waits until a key that existed at a revision has changed, and returns its new state. `None` means that the
    /// caller must read the key: the watch has failed, or has stayed silent about a change.
    async fn change_of(&self, key: &str, revision: u64) -> Option<Seen> {
        // The watch asks neither for the current keys nor for previous values.
        let watched = async {
            let after = rules::waiter_watches_after(revision);
            let mut reports = self.kv.watcher().watch(vec![KeyRange::only(key)], after, false, false).await?;
            while let Some(report) = reports.next().await {
                if let Some(Change { revision, value, version, .. }) = report?.changes.last().cloned() {
                    return Ok(Seen { at: revision, revision, value: value.unwrap_or_default(), version });
                }
            }
            Err(RpcError::unavailable("the stream has closed"))
        };
        let changed = tokio::select! {
            biased;
            changed = watched => changed,
            () = self.read_change_of(key, revision) => return None,
        };
        match changed {
            Ok(seen) => Some(seen),
            Err(_) => {
                tokio::time::sleep(RETRY_PAUSE).await;
                None
            }
        }
    }
}

/// What the failure of a call means for an attempt.
pub(super) fn lock_error(error: RpcError) -> LockError {
    // A missing lease means that the store has not heard from this attempt for too long.
    let is_over = matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded | Code::NotFound);
    if is_over { LockError::NoAnswer } else { LockError::Refused(error) }
}

/// Whether a write may have been applied, and is worth another look. A full store would give the same answer again.
fn is_unanswered(error: &RpcError) -> bool {
    error.executed() == Executed::Unknown && error.code() != Code::ResourceExhausted
}

/// Whether the store may answer the next call.
pub(super) fn is_transient(error: &RpcError) -> bool {
    matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted)
}
