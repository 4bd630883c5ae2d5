//! A leased lock while it is held: its token, its confirmation and its release.

use std::time::Duration;

use traitwire::{Code, Executed, KvClient, RpcResult, Version};

use super::attempt::RETRY_PAUSE;
use super::{FencingToken, Lease, Released};
use crate::kv_raft::client::ClusterKvClient;
use crate::services::kv::{Fence, KeyEntry, KeyRange, KvStub, Range};

/// Holds a [`LeasedLock`](super::LeasedLock). If it is dropped, the lock becomes free when its lease ends.
#[derive(Debug)]
pub struct LockGuard {
    kv: ClusterKvClient,
    lease: Lease,
    held: Held,
    fence: Fence,
}

/// The key of a lock as one acquisition writes it.
#[derive(Clone, Debug)]
pub(super) struct Held {
    pub(super) kv: KvStub,
    pub(super) name: String,
    /// No other acquisition has the same.
    pub(super) value: String,
}

/// The key of a lock as it was read or reported.
pub(super) struct Seen {
    /// A revision at which the key had this state.
    pub(super) at: u64,
    /// The revision of its last change; 0 if the key does not exist.
    pub(super) revision: u64,
    /// Empty if the key does not exist.
    pub(super) value: String,
    /// 0 if the key does not exist.
    pub(super) version: Version,
}

impl Held {
    /// Reads the key of the lock. In the result, `at` is the revision of the store, and `revision` that of the key's
    /// last change. A missing key has an empty value, and 0 as its revision and version.
    pub(super) async fn read(&self) -> RpcResult<Seen> {
        let mut page = self.kv.range(Range::new(KeyRange::only(&self.name))).await?;
        let at = page.revision;
        Ok(match page.entries.pop() {
            Some(KeyEntry { revision, value, version, .. }) => {
                Seen { at, revision, value: value.unwrap_or_default(), version }
            }
            None => Seen { at, revision: 0, value: String::new(), version: 0 },
        })
    }

    /// Reads the key of the lock, and repeats the call after any error, without a time limit.
    async fn read_until_answered(&self) -> Seen {
        let mut has_warned = false;
        loop {
            match self.read().await {
                Ok(found) => return found,
                // The permissions may come back in time. If not, this is the only hint why the lock was lost.
                Err(error) if !has_warned && matches!(error.code(), Code::PermissionDenied | Code::Unauthenticated) => {
                    tracing::warn!(%error, "cannot confirm a lock");
                    has_warned = true;
                }
                Err(_) => {}
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

impl LockGuard {
    pub(super) fn new(kv: ClusterKvClient, lease: Lease, held: Held, token: FencingToken) -> Self {
        let fence = Fence { lock: held.name.clone(), token };
        Self { kv, lease, held, fence }
    }

    /// A number that grows with each acquisition of the lock. A resource outside the store should refuse lower numbers
    /// than the last one that it has seen.
    pub fn token(&self) -> FencingToken {
        self.fence.token
    }

    /// The fence for deletes and transactions, which the store then refuses once this guard has lost the lock.
    pub fn fence(&self) -> Fence {
        self.fence.clone()
    }

    /// Completes when it is no longer certain that this guard holds the lock.
    pub async fn lost(&self) {
        self.lease.ends_within(Duration::ZERO).await;
    }

    /// A client whose puts fail with [`KVError::Version`](traitwire::KVError::Version) once this guard has lost the
    /// lock, however late it notices.
    pub fn kv(&self) -> impl KvClient + use<> {
        self.kv.with_fence(self.fence())
    }

    /// The lease of the lock.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Asks the store whether this guard still holds the lock. Waits for the answer without a time limit.
    pub async fn confirm(&self) -> bool {
        self.is_own(&self.held.read_until_answered().await)
    }

    /// Whether the key is as this acquisition has written it. Any other put invalidates the fencing token.
    fn is_own(&self, seen: &Seen) -> bool {
        seen.value == self.held.value && seen.revision == self.fence.token
    }

    /// Frees the lock by revoking its lease. Returns [`Released::Lost`] if this guard no longer held it, or if the
    /// store has not answered by the time that the lease may have expired.
    pub async fn release(self) -> Released {
        let freed = async {
            // The revocation cannot replace this read. The lease outlives a lock that was broken, and a store that has
            // lost its keys may have given the number of the lease to somebody else.
            let seen = self.held.read_until_answered().await;
            if !self.is_own(&seen) {
                // Somebody has put the same value again, perhaps without the lease, and nobody else would remove it.
                if seen.value == self.held.value {
                    let _ = Box::pin(self.kv.delete_if_revision(&self.held.name, seen.revision)).await;
                }
                return Released::Lost;
            }
            // The key of the lock disappears with the lease.
            self.lease.stop_renewing();
            let mut is_repeated = false;
            loop {
                match self.held.kv.revoke_lease(self.lease.id(), None).await {
                    // A missing lease counts too if an earlier attempt, whose answer was lost, may have revoked it.
                    Ok(was_held) if was_held || is_repeated => return Released::Freed,
                    Ok(_) => return Released::Lost,
                    Err(error) => is_repeated |= error.executed() == Executed::Unknown,
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            freed = freed => freed,
            // If no answer has arrived by then, the lock is no longer held anyway.
            () = self.lost() => Released::Lost,
        }
    }
}
