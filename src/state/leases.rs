//! Leases, which expire by log time. Pure, and the same on every node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use traitwire::{RpcError, RpcResult};

use super::json_size::json_bytes;
use crate::services::kv::LeaseInfo;

/// The greatest number of leases. Each client needs one.
const LEASES_MAX: usize = 100_000;

/// The greatest number of leases of one owner, so that it leaves enough to others.
const LEASES_PER_OWNER_MAX: usize = 1_000;

/// A list copies the owner of each lease, twice on its way out. With this bound, each lease can have one of 160 bytes.
const LISTED_OWNER_BYTES_MAX: u64 = 16 << 20;

/// About how much memory a lease takes beside its owner, and a key of it beside its text.
const LEASE_BYTES: usize = 256;
const KEY_BYTES: usize = 96;

/// The leases and their keys.
#[derive(Debug, Default)]
pub(super) struct Leases {
    by_id: BTreeMap<u64, Lease>,
    /// When each lease ends, and its id.
    due: BTreeSet<(u64, u64)>,
    /// The lease of each key that has one.
    by_key: BTreeMap<Arc<str>, u64>,
    /// How many leases each owner has.
    by_owner: BTreeMap<Arc<str>, usize>,
    /// The length of all keys as JSON.
    key_bytes: u64,
    /// That of all owners.
    owner_bytes: u64,
}

#[derive(Debug)]
struct Lease {
    ttl_ms: u64,
    due_ms: u64,
    keys: BTreeSet<Arc<str>>,
    owner: Option<Arc<str>>,
}

impl Leases {
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// What the leases count toward the quota.
    pub(super) fn bytes(&self) -> u64 {
        self.key_bytes + self.owner_bytes + (LEASE_BYTES * self.by_id.len() + KEY_BYTES * self.by_key.len()) as u64
    }

    pub(super) fn has(&self, lease: u64) -> bool {
        self.by_id.contains_key(&lease)
    }

    /// How many keys a lease has, if it exists.
    pub(super) fn key_count(&self, lease: u64) -> Option<usize> {
        self.by_id.get(&lease).map(|lease| lease.keys.len())
    }

    /// Whether there is such a lease, and this owner may use it. Without an owner, every lease may be used.
    pub(super) fn is_of(&self, lease: u64, owner: Option<&str>) -> bool {
        self.by_id.get(&lease).is_some_and(|lease| owner.is_none() || lease.owner.as_deref() == owner)
    }

    /// Begins a lease that lasts for `ttl_ms` from `now_ms`. Fails if there are too many leases, in all or of this
    /// owner.
    pub(super) fn add(&mut self, lease: u64, ttl_ms: u64, now_ms: u64, owner: Option<&str>) -> RpcResult<()> {
        if self.by_id.len() >= LEASES_MAX {
            return Err(RpcError::resource_exhausted(format!("there are {LEASES_MAX} leases, the greatest number")));
        }
        let owned = owner.and_then(|owner| self.by_owner.get(owner)).copied().unwrap_or(0);
        if owned >= LEASES_PER_OWNER_MAX {
            let message = format!("this caller has {LEASES_PER_OWNER_MAX} leases, the limit per caller");
            return Err(RpcError::resource_exhausted(message));
        }
        // `restore` only inserts the lease, without an owner or keys.
        self.restore(lease, ttl_ms, now_ms.saturating_add(ttl_ms));
        if let Some(owner) = owner {
            self.set_owner(lease, owner);
        }
        Ok(())
    }

    /// Adds a lease that ends at `due_ms`.
    pub(super) fn restore(&mut self, lease: u64, ttl_ms: u64, due_ms: u64) {
        self.by_id.insert(lease, Lease { ttl_ms, due_ms, keys: BTreeSet::new(), owner: None });
        self.due.insert((due_ms, lease));
    }

    /// Sets the owner of a lease that has none.
    pub(super) fn set_owner(&mut self, lease: u64, owner: &str) {
        if let Some(lease) = self.by_id.get_mut(&lease) {
            self.owner_bytes += json_bytes(owner);
            let owner = Arc::<str>::from(owner);
            lease.owner = Some(owner.clone());
            *self.by_owner.entry(owner).or_default() += 1;
        }
    }

    /// Renews a lease for its full time to live, and returns that time. `None` if there is no such lease.
    pub(super) fn renew(&mut self, id: u64, now_ms: u64) -> Option<u64> {
        let lease = self.by_id.get_mut(&id)?;
        self.due.remove(&(lease.due_ms, id));
        lease.due_ms = now_ms.saturating_add(lease.ttl_ms);
        self.due.insert((lease.due_ms, id));
        Some(lease.ttl_ms)
    }

    /// Ends a lease, and returns its keys, which the caller must remove from the store. `None` if there is no such
    /// lease.
    pub(super) fn remove(&mut self, id: u64) -> Option<BTreeSet<Arc<str>>> {
        let lease = self.by_id.remove(&id)?;
        self.due.remove(&(lease.due_ms, id));
        if let Some(owner) = &lease.owner
            && let Some(owned) = self.by_owner.get_mut(owner)
        {
            *owned -= 1;
            if *owned == 0 {
                self.by_owner.remove(owner);
            }
        }
        for key in &lease.keys {
            self.by_key.remove(key);
        }
        self.owner_bytes -= lease.owner.as_deref().map_or(0, json_bytes);
        self.key_bytes -= lease.keys.iter().map(|key| json_bytes(key)).sum::<u64>();
        Some(lease.keys)
    }

    /// The lease that has expired first, if any has.
    pub(super) fn first_due(&self, now_ms: u64) -> Option<u64> {
        let &(due_ms, lease) = self.due.first()?;
        (due_ms <= now_ms).then_some(lease)
    }

    /// When the next lease ends.
    pub(super) fn next_due_ms(&self) -> Option<u64> {
        self.due.first().map(|(due_ms, _)| *due_ms)
    }

    pub(super) fn keys_of(&self, lease: u64) -> impl Iterator<Item = &str> {
        self.by_id.get(&lease).into_iter().flat_map(|lease| &lease.keys).map(|key| &**key)
    }

    /// The lease of a key.
    pub(super) fn lease_of(&self, key: &str) -> Option<u64> {
        self.by_key.get(key).copied()
    }

    /// Whether a key has a lease that has expired.
    pub(super) fn has_expired_lease(&self, key: &str, now_ms: u64) -> bool {
        let Some(id) = self.lease_of(key) else { return false };
        self.by_id.get(&id).is_some_and(|lease| lease.due_ms <= now_ms)
    }

    /// Gives a key this lease, or none, in place of the one that it has.
    pub(super) fn attach(&mut self, key: &str, lease: Option<u64>) {
        // A shortcut for the puts of a store in which no key has a lease.
        if lease.is_none() && self.by_key.is_empty() {
            return;
        }
        let previous_id = self.by_key.remove(key);
        if let Some(id) = previous_id
            && let Some(before) = self.by_id.get_mut(&id)
        {
            before.keys.remove(key);
            self.key_bytes -= json_bytes(key);
        }
        if let Some(id) = lease
            && let Some(lease) = self.by_id.get_mut(&id)
        {
            self.key_bytes += json_bytes(key);
            let key = Arc::<str>::from(key);
            lease.keys.insert(key.clone());
            self.by_key.insert(key, id);
        }
    }

    pub(super) fn list(&self, now_ms: u64) -> RpcResult<Vec<LeaseInfo>> {
        let owner_bytes = self.owner_bytes;
        if owner_bytes > LISTED_OWNER_BYTES_MAX {
            return Err(RpcError::resource_exhausted(format!(
                "the owners of all leases have {owner_bytes} bytes, and a list may have {LISTED_OWNER_BYTES_MAX}: use \
                 shorter owners"
            )));
        }
        let leases = self.by_id.iter().map(|(id, lease)| LeaseInfo {
            lease: *id,
            ttl_ms: lease.ttl_ms,
            left_ms: lease.due_ms.saturating_sub(now_ms),
            keys: lease.keys.len() as u64,
            owner: lease.owner.as_deref().map(str::to_owned),
        });
        Ok(leases.collect())
    }

    /// All leases: id, time to live, and when it ends.
    pub(super) fn all(&self) -> impl Iterator<Item = (u64, u64, u64)> {
        self.by_id.iter().map(|(id, lease)| (*id, lease.ttl_ms, lease.due_ms))
    }

    /// What the consistency check compares of each lease: its id, its times, the number of its keys and its owner.
    pub(super) fn digest_input(&self) -> Vec<(u64, u64, u64, usize, Option<&str>)> {
        self.by_id
            .iter()
            .map(|(id, lease)| (*id, lease.ttl_ms, lease.due_ms, lease.keys.len(), lease.owner.as_deref()))
            .collect()
    }

    /// The owner of each lease that has one.
    pub(super) fn owners(&self) -> impl Iterator<Item = (u64, Arc<str>)> {
        self.by_id.iter().filter_map(|(id, lease)| Some((*id, lease.owner.clone()?)))
    }

    /// The lease of each key that has one.
    pub(super) fn keys(&self) -> impl Iterator<Item = (u64, Arc<str>)> {
        self.by_key.iter().map(|(key, id)| (*id, key.clone()))
    }
}
