//! Finds locks among the keys of a store.

use std::collections::BTreeMap;

use traitwire::RpcResult;

use super::waiter::waited_for;
use super::{FencingToken, KeyState};
use crate::services::kv::{KeyRange, KvStub, RANGE_KEYS_MAX, Range};

/// A lock that is held or waited for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockInfo {
    /// Its name.
    pub name: String,
    /// The token of its holder. `None` while it passes to a waiter.
    pub token: Option<FencingToken>,
    /// The lease of its holder, unless it is a [`Lock`](super::Lock).
    pub lease: Option<u64>,
    /// The leases of the waiters, in the order in which they get it.
    pub waiters: Vec<u64>,
}

/// Lists the locks whose names begin with `prefix`. This reads all keys with that prefix, page by page.
///
/// # Errors
/// If the store does not answer, or refuses the caller.
pub async fn list_locks(kv: &KvStub, prefix: &str) -> RpcResult<Vec<LockInfo>> {
    let mut range = Range { limit: RANGE_KEYS_MAX, ..Range::new(KeyRange::with_prefix(prefix)) };
    let mut locks = BTreeMap::<String, LockInfo>::new();
    let mut waiters = Vec::new();
    loop {
        let page = kv.range(range.clone()).await?;
        range.after = page.entries.last().map(|last| last.key.clone());
        for entry in page.entries {
            // A key such as `NAME/waiting/7` stands for a waiter of the lock `NAME`.
            if let Some(name) = waited_for(&entry) {
                waiters.push((entry.revision, name.to_owned(), entry.lease));
            } else if matches!(KeyState::parse(entry.value.as_deref().unwrap_or_default()), KeyState::Held) {
                let lock = locks.entry(entry.key).or_default();
                // A lock without a lease counts its acquisitions by the version.
                let token = if entry.lease.is_some() { entry.revision } else { entry.version };
                lock.token = Some(token);
                lock.lease = entry.lease;
            }
        }
        if !page.more || range.after.is_none() {
            break;
        }
    }
    // Waiters get a lock in the order of the revisions at which they joined.
    waiters.sort();
    for (_, name, lease) in waiters {
        locks.entry(name).or_default().waiters.extend(lease);
    }
    Ok(locks.into_iter().map(|(name, lock)| LockInfo { name, ..lock }).collect())
}
