//! The state of the key-value service: the keys, their order, the leases, and the latest changes for watchers. The
//! single server and the nodes of a cluster share this implementation of [`Kv`].
//!
//! - Revisions only grow, also across restores from a backup.
//! - The version of a key grows with each put, and begins again only after the key was removed.
//! - A lease expires by log time, which the leader writes into its entries, never by the clock of a node. So every node
//!   expires it at the same entry. One timer expires all leases; `kv_raft/old_leases.rs` does that until a cluster has
//!   version 3.

#[cfg(test)]
mod backup_tests;
mod change;
mod events;
mod json_size;
pub(crate) mod key_set;
mod leases;
mod reflected;
mod scans;
mod snapshot;
#[cfg(test)]
mod tests;
mod watchers;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use compact_str::CompactString;
use traitwire::{KVError, RpcError, RpcResult, Version};
use traitwire_raft::rsm::{ApplyContext, Digest};

use self::change::Changes;
pub use self::events::{Events, KEPT_BYTES_MAX, Page, View, Watcher};
use self::json_size::{escapes, json_bytes};
use self::leases::Leases;
use crate::services::kv::{
    Condition, DeleteReply, Fence, GetReply, KeyEntry, KeyRange, Kv, KvContext, LEASE_KEYS_MAX, LeaseInfo, LeaseReply,
    Operation, OperationResult, PutReply, Range, RangeReply, TXN_READ_BYTES_MAX, Txn, TxnReply, no_lease,
};
use crate::store::{Found, Store};

/// A page of keys ends once its keys and values have this many bytes.
const PAGE_BYTES: usize = 1 << 20;

/// About how much memory a key takes besides its text and its value.
const KEY_OVERHEAD_BYTES: usize = 96;

/// The order of the keys has a copy of each. Up to this length, the room that the quota leaves covers it.
const SHORT_KEY_BYTES: usize = 128;

/// Longer keys are not prefetched. This bounds the work for calls that have not been checked yet.
const PREFETCHED_KEY_BYTES_MAX: usize = 256;

/// From this version of the service on, a lease has at most [`LEASE_KEYS_MAX`] keys.
const LEASE_KEYS_LIMIT_VERSION: u32 = 2;

/// From this version on, a timer expires the leases.
pub(crate) const LEASE_TIMER_VERSION: u32 = 3;

/// From this version on, a command expires leases only until it has removed [`TURN_ITEMS`] leases and keys. The others
/// last until their turn.
const LEASE_TURNS_VERSION: u32 = 4;

/// Bounds the work that expired leases add to one command. The keys of a lease always go together, so the last lease
/// of a turn can exceed this.
const TURN_ITEMS: usize = 1_000;

/// The state that every node has.
///
/// Invariants: `names` has exactly the keys of `store`. A key with a lease is in the store, and the lease in `leases`.
/// From version 3 on, the only timer is set to the end of the first lease.
#[derive(Debug, Default)]
pub struct KvState {
    store: Store,
    /// The keys in order. Only keys that are new or removed change it, so that most puts cost nothing here.
    /// Short keys are in the nodes of the tree, where comparing them causes no further cache miss.
    names: BTreeSet<CompactString>,
    leases: Leases,
    /// The wrapping sum of [`record_hash`] over all keys. Nodes compare it in place of the keys.
    sum: u64,
    /// How much longer the keys and values are as JSON, as a snapshot has them.
    escape_bytes: u64,
    /// The sum of [`long_part`] over all keys.
    long_key_bytes: u64,
    /// The revision of the last command.
    revision: u64,
    /// What this node reports to watchers. It is not a part of the replicated state.
    events: Arc<Events>,
    /// The changes of the current command, which are added to `events` together when it has finished.
    changes: Changes,
}

impl KvState {
    /// The changes that this node reports to watchers.
    pub fn events(&self) -> &Arc<Events> {
        &self.events
    }

    /// The keys.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// When the next lease ends, by the time of the log.
    pub(crate) fn next_lease_due(&self) -> Option<Duration> {
        self.leases.next_due_ms().map(Duration::from_millis)
    }

    /// The keys in these ranges with their values; without any range, all keys. `None` if they take more than
    /// `bytes_max` bytes of memory.
    pub(crate) fn few_keys(&self, ranges: &[KeyRange], bytes_max: usize) -> Option<BTreeMap<&str, Found<'_>>> {
        let mut keys = BTreeMap::new();
        let mut bytes = 0;
        for range in key_set::or_all(ranges) {
            for key in self.names_in(range, None) {
                let found = self.store.find(key)?;
                bytes += KEY_OVERHEAD_BYTES + key.len() + found.value.len();
                if bytes > bytes_max {
                    return None;
                }
                keys.insert(key, found);
            }
        }
        Some(keys)
    }

    /// The keys of a range in order, after a key if one is given.
    fn names_in<'a>(&'a self, range: &KeyRange, after: Option<&str>) -> impl Iterator<Item = &'a str> {
        let first = range.prefix.as_deref().or(range.start.as_deref()).unwrap_or_default();
        let first = match after {
            Some(after) if after >= first => Bound::Excluded(after),
            _ => Bound::Included(first),
        };
        // The keys of a prefix or before an end are next to each other.
        self.names.range::<str, _>((first, Bound::Unbounded)).map(|key| &**key).take_while(|key| range.contains(key))
    }

    /// The number of leases.
    pub fn lease_count(&self) -> usize {
        self.leases.len()
    }

    /// Prefetches the keys that calls with these JSON arguments will probably use.
    pub(crate) fn prefetch(&self, arguments: &mut dyn Iterator<Item = &str>) {
        self.store.prefetch(arguments.filter_map(leading_key));
    }

    /// Whether a call with these JSON arguments cannot make the store larger: a transaction without puts, or a put of a
    /// shorter value, which is how a plain lock is released.
    pub(crate) fn frees_space(&self, method: &str, arguments: &str) -> bool {
        #[derive(serde::Deserialize)]
        struct Put {
            key: String,
            value: String,
            lease: Option<u64>,
        }
        let is_shorter = |put: Put| {
            let Some((current, _)) = self.store.get(&put.key) else { return false };
            // A key with a lease takes more space than one without.
            let gains_lease = put.lease.is_some() && self.leases.lease_of(&put.key).is_none();
            json_bytes(&put.value) < json_bytes(current) && !gains_lease
        };
        let is_put = |operation: &Operation| matches!(operation, Operation::Put { .. });
        let has_no_puts = |txn: Txn| !txn.then.iter().chain(&txn.otherwise).any(is_put);
        match method {
            "put" => serde_json::from_str(arguments).is_ok_and(is_shorter),
            "txn" => serde_json::from_str(arguments).is_ok_and(has_no_puts),
            _ => false,
        }
    }

    /// Whether a lease exists, and belongs to this owner.
    pub(crate) fn is_lease_of(&self, lease: u64, owner: &str) -> bool {
        self.leases.has(lease) && self.leases.is_of(lease, Some(owner))
    }

    /// The keys of a lease.
    pub(crate) fn keys_of(&self, lease: u64) -> impl Iterator<Item = &str> {
        self.leases.keys_of(lease)
    }

    /// Runs a command, and reports its changes. Expired leases are removed first, on every node alike.
    fn command<T>(&mut self, cx: &ApplyContext, run: impl FnOnce(&mut Self) -> T) -> T {
        self.command_after_leases(cx, |state, _| run(state))
    }

    /// Runs a command in four steps: removes expired leases, calls `run` with their number, reports all changes to
    /// watchers, and updates the lease timer.
    fn command_after_leases<T>(&mut self, cx: &ApplyContext, run: impl FnOnce(&mut Self, u64) -> T) -> T {
        let due_before = self.leases.next_due_ms();
        self.revision = cx.revision();
        let expired = self.expire_due_leases(cx);
        let reply = run(self, expired);
        self.events.add(self.changes.finish());
        // If leases have expired, the timer may have just fired. It is needed again even if the next lease is due at
        // the same time, as when more have expired than one command removes.
        if self.leases.next_due_ms() != due_before || expired > 0 {
            self.set_lease_timer(cx);
        }
        reply
    }

    /// Sets the timer to when the first lease is due, or cancels it if there is no lease.
    fn set_lease_timer(&self, cx: &ApplyContext) {
        if cx.version() >= LEASE_TIMER_VERSION {
            // `lend` supplies the typed context that timers need: the released methods of `Kv` take only the plain one.
            cx.lend(|cx: &KvContext| match self.next_lease_due() {
                Some(due) => cx.timer("leases").at(due).end_leases(),
                None => cx.timer("leases").cancel(),
            });
        }
    }

    /// Removes expired leases with their keys, and returns the number of those leases. From `LEASE_TURNS_VERSION` on,
    /// it stops after about `TURN_ITEMS` leases and keys, and leaves the rest to later commands.
    fn expire_due_leases(&mut self, cx: &ApplyContext) -> u64 {
        let mut expired = 0;
        let mut removed_items = 0;
        while let Some(lease) = self.leases.first_due(log_time_ms(cx)) {
            if removed_items >= TURN_ITEMS && cx.version() >= LEASE_TURNS_VERSION {
                break;
            }
            removed_items += 1 + self.leases.key_count(lease).unwrap_or(0);
            self.remove_lease(lease);
            expired += 1;
        }
        expired
    }

    /// Removes a lease with its keys. Returns whether it existed.
    fn remove_lease(&mut self, lease: u64) -> bool {
        let Some(keys) = self.leases.remove(lease) else { return false };
        for key in keys {
            self.remove_detached(&key);
        }
        true
    }

    /// Looks up a key for a read. Before `LEASE_TURNS_VERSION`, a key whose lease has expired counts as missing,
    /// because the next command is certain to remove it.
    fn find(&self, cx: &ApplyContext, key: &str) -> Option<Found<'_>> {
        let found = self.store.find(key)?;
        // In later versions, an expired lease may outlast the next command. A hidden key would then reappear.
        if cx.version() < LEASE_TURNS_VERSION && self.leases.has_expired_lease(key, log_time_ms(cx)) {
            return None;
        }
        Some(found)
    }

    /// The version of a key; 0 if it does not exist.
    fn version(&self, key: &str) -> Version {
        self.store.get(key).map_or(0, |(_, version)| version)
    }

    /// Writes a key if it has the `expected` version, and gives it `lease`, or none. This also notes the change for
    /// watchers, and updates everything that is derived from the keys. The reply says whether the put was refused.
    fn write(&mut self, key: &str, value: &str, expected: Version, lease: Option<u64>) -> PutReply {
        let Self { store, changes, revision, sum, escape_bytes, .. } = self;
        // The closure runs only if the put succeeds, and gets the value that it replaces.
        let (version, result) = store.put_at(*revision, key, value, expected, |previous| {
            changes.push(*revision, key, expected + 1, Some(value), previous);
            *sum = sum.wrapping_add(record_hash(key, value, expected + 1));
            // `escapes` is the number of bytes that JSON adds to a text.
            *escape_bytes += escapes(value);
            match previous {
                Some(previous) => {
                    *sum = sum.wrapping_sub(record_hash(key, previous, expected));
                    *escape_bytes -= escapes(previous);
                }
                None => *escape_bytes += escapes(key),
            }
        });
        if result.is_ok() {
            let is_new_key = version == 1;
            if is_new_key {
                self.names.insert(key.into());
                self.long_key_bytes += long_part(key);
            }
            self.leases.attach(key, lease);
        }
        PutReply { version, err: result.err() }
    }

    /// Removes a key, and notes the change for watchers. Returns the version that it had; 0 if it did not exist.
    fn remove(&mut self, key: &str) -> Version {
        // This detaches the key from its lease, if it has one.
        self.leases.attach(key, None);
        self.remove_detached(key)
    }

    /// The same for a key without a lease.
    fn remove_detached(&mut self, key: &str) -> Version {
        let Self { store, changes, revision, sum, escape_bytes, .. } = self;
        let version = store.remove(key, |value, version| {
            changes.push(*revision, key, 0, None, Some(value));
            *sum = sum.wrapping_sub(record_hash(key, value, version));
            *escape_bytes -= escapes(key) + escapes(value);
        });
        if self.names.remove(key) {
            self.long_key_bytes -= long_part(key);
        }
        version
    }

    /// Fails if `lease` does not exist, or has no room for `key`. All puts of a transaction are checked before any of
    /// them runs, so together they can exceed the limit a little.
    fn check_lease(&self, cx: &ApplyContext, key: &str, lease: Option<u64>) -> RpcResult<()> {
        let Some(lease) = lease else { return Ok(()) };
        let keys = self.leases.key_count(lease).ok_or_else(|| no_lease(lease))?;
        let is_full = cx.version() >= LEASE_KEYS_LIMIT_VERSION && keys >= LEASE_KEYS_MAX;
        // A key that already has this lease does not add to it.
        if is_full && self.leases.lease_of(key) != Some(lease) {
            let message =
                format!("lease {lease} has {keys} keys, and the limit is {LEASE_KEYS_MAX}: use another lease");
            return Err(RpcError::resource_exhausted(message).not_executed());
        }
        Ok(())
    }

    fn check_fence(&self, fence: Option<Fence>) -> RpcResult<()> {
        let Some(fence) = fence else { return Ok(()) };
        if self.is_held(&fence) { Ok(()) } else { Err(fence.broken()) }
    }

    /// Whether the key of the lock is unchanged since the acquisition, whose revision is the fencing token.
    fn is_held(&self, fence: &Fence) -> bool {
        self.store.find(&fence.lock).is_some_and(|found| found.revision == fence.token)
    }

    /// Fails if a put names a lease that is missing or full, or if the gets would read too much. This runs before any
    /// operation does, so that a transaction never stops halfway.
    fn check_operations(&self, cx: &ApplyContext, operations: &[Operation]) -> RpcResult<()> {
        let mut read_bytes = 0;
        for operation in operations {
            match operation {
                Operation::Get { key } => read_bytes += self.store.get(key).map_or(0, |(value, _)| value.len()),
                Operation::Put { key, lease, .. } => self.check_lease(cx, key, *lease)?,
                Operation::Delete { .. } => {}
            }
        }
        if read_bytes > TXN_READ_BYTES_MAX {
            let message =
                format!("the transaction reads {read_bytes} bytes; at most {TXN_READ_BYTES_MAX} are possible");
            return Err(RpcError::resource_exhausted(message).not_executed());
        }
        Ok(())
    }

    /// Whether everything that a condition of a transaction asks is true now.
    fn is_met(&self, condition: &Condition) -> bool {
        let Condition { key, version, revision, absent, fence, unknown: _ } = condition;
        if fence.as_ref().is_some_and(|fence| !self.is_held(fence)) {
            return false;
        }
        let Some(found) = self.store.find(key) else {
            // A condition with nothing but a key asks that it exists. So does a version or a revision above 0.
            let has_number = version.is_some() || revision.is_some();
            let is_bare = !*absent && fence.is_none() && !has_number;
            let must_exist = is_bare || version.unwrap_or(0) > 0 || revision.unwrap_or(0) > 0;
            return !must_exist;
        };
        let has_version = version.is_none_or(|version| found.version == version);
        // Revision 0 asks for a missing key. A key from an earlier release's snapshot has revision 0 too, but exists.
        let has_revision = revision.is_none_or(|revision| revision > 0 && found.revision == revision);
        !*absent && has_version && has_revision
    }

    /// Runs one operation of a transaction that has passed [`check_operations`](Self::check_operations).
    fn run_operation(&mut self, cx: &ApplyContext, operation: Operation) -> OperationResult {
        match operation {
            Operation::Get { key } => OperationResult::Get(Kv::get(self, cx, &key)),
            Operation::Put { key, value, lease } => {
                let current = self.version(&key);
                let written = self.write(&key, &value, current, lease);
                OperationResult::Put { version: written.version }
            }
            Operation::Delete { key } => OperationResult::Delete { version: self.remove(&key) },
        }
    }

    fn entry(&self, key: &str, found: Found<'_>, keys_only: bool) -> KeyEntry {
        KeyEntry {
            key: key.to_owned(),
            value: if keys_only { None } else { Some(found.value.to_owned()) },
            version: found.version,
            revision: found.revision,
            lease: self.leases.lease_of(key),
        }
    }
}

impl Kv for KvState {
    fn get(&self, cx: &ApplyContext, key: &str) -> GetReply {
        match self.find(cx, key) {
            Some(Found { value, version, .. }) => GetReply { value: value.to_owned(), version, err: None },
            None => GetReply { value: String::new(), version: 0, err: Some(KVError::NoKey) },
        }
    }

    fn put(
        &mut self,
        cx: &ApplyContext,
        key: &str,
        value: &str,
        version: Version,
        lease: Option<u64>,
        fence: Option<Fence>,
    ) -> RpcResult<PutReply> {
        self.command(cx, |state| {
            state.check_fence(fence)?;
            state.check_lease(cx, key, lease)?;
            Ok(state.write(key, value, version, lease))
        })
    }

    fn delete(
        &mut self,
        cx: &ApplyContext,
        key: &str,
        version: Version,
        fence: Option<Fence>,
    ) -> RpcResult<DeleteReply> {
        let revision = cx.revision();
        self.command(cx, |state| {
            state.check_fence(fence)?;
            let current = state.version(key);
            if current == 0 {
                return Ok(DeleteReply { revision, version: 0, err: Some(KVError::NoKey) });
            }
            if current != version {
                return Ok(DeleteReply { revision, version: current, err: Some(KVError::Version) });
            }
            state.remove(key);
            Ok(DeleteReply { revision, version: 0, err: None })
        })
    }

    fn range(&self, cx: &ApplyContext, range: Range) -> RangeReply {
        let Range { prefix, start, end, after, limit, keys_only } = range;
        let keys = KeyRange { prefix, start, end };
        let mut page = RangeReply { revision: cx.revision(), entries: Vec::new(), more: false };
        let mut bytes = 0;
        for key in self.names_in(&keys, after.as_deref()) {
            // `find` may hide a key whose lease has expired.
            let Some(found) = self.find(cx, key) else { continue };
            if page.entries.len() >= limit as usize || bytes >= PAGE_BYTES {
                page.more = true;
                break;
            }
            bytes += key.len();
            if !keys_only {
                bytes += found.value.len();
            }
            page.entries.push(self.entry(key, found, keys_only));
        }
        page
    }

    fn txn(&mut self, cx: &ApplyContext, txn: Txn) -> RpcResult<TxnReply> {
        self.command(cx, |state| {
            state.check_fence(txn.fence)?;
            let succeeded = txn.conditions.iter().all(|condition| state.is_met(condition));
            let operations = if succeeded { txn.then } else { txn.otherwise };
            state.check_operations(cx, &operations)?;
            let results = operations.into_iter().map(|operation| state.run_operation(cx, operation)).collect();
            Ok(TxnReply { revision: cx.revision(), succeeded, results })
        })
    }

    fn grant_lease(&mut self, cx: &ApplyContext, ttl_ms: u64, owner: Option<String>) -> RpcResult<LeaseReply> {
        // The revision is a number that no other lease has.
        let lease = cx.revision();
        self.command(cx, |state| state.leases.add(lease, ttl_ms, log_time_ms(cx), owner.as_deref()))?;
        Ok(LeaseReply { lease, ttl_ms })
    }

    fn renew_lease(&mut self, cx: &ApplyContext, lease: u64, owner: Option<String>) -> RpcResult<LeaseReply> {
        let renewed = self.command(cx, |state| {
            // The lease of another owner counts as missing. A call without an owner may use any lease.
            if !state.leases.is_of(lease, owner.as_deref()) {
                return None;
            }
            state.leases.renew(lease, log_time_ms(cx))
        });
        let ttl_ms = renewed.ok_or_else(|| no_lease(lease))?;
        Ok(LeaseReply { lease, ttl_ms })
    }

    fn revoke_lease(&mut self, cx: &ApplyContext, lease: u64, owner: Option<String>) -> bool {
        self.command(cx, |state| {
            // The lease of another owner counts as missing. A call without an owner may use any lease.
            if !state.leases.is_of(lease, owner.as_deref()) {
                return false;
            }
            state.remove_lease(lease)
        })
    }

    fn list_leases(&self, cx: &ApplyContext) -> RpcResult<Vec<LeaseInfo>> {
        self.leases.list(log_time_ms(cx))
    }

    fn expire_leases(&mut self, cx: &ApplyContext) -> u64 {
        self.command_after_leases(cx, |_, expired| expired)
    }

    fn upgrade(&mut self, cx: &ApplyContext, _: u32) {
        self.set_lease_timer(cx);
    }
}

/// The hash of a key for consistency checks. It leaves out the revision, which old snapshots lack.
fn record_hash(key: &str, value: &str, version: Version) -> u64 {
    Digest::hash(Digest::hash(version, key.as_bytes()), value.as_bytes())
}

/// What a key counts a second time, for its copy.
fn long_part(key: &str) -> u64 {
    key.len().saturating_sub(SHORT_KEY_BYTES) as u64
}

/// The key in the arguments of a call, if it is short and comes first, as our clients write it. Escapes are not
/// decoded: a wrong key only wastes a prefetch.
fn leading_key(arguments: &str) -> Option<&str> {
    let rest = arguments.strip_prefix(r#"{"key":""#)?;
    let closing_quote = rest.bytes().take(PREFETCHED_KEY_BYTES_MAX + 1).position(|byte| byte == b'"')?;
    rest.get(..closing_quote)
}

/// The log time of the current entry, by which leases expire.
fn log_time_ms(cx: &ApplyContext) -> u64 {
    u64::try_from(cx.entry_time().as_millis()).unwrap_or(u64::MAX)
}
