//! The versioned key-value service.

mod condition;
mod messages;
mod parse;

use std::collections::BTreeMap;

use traitwire::{RpcError, RpcResult, Version};
use traitwire_raft::rsm::ApplyContext;

pub use self::condition::{Condition, UnknownFields};
pub use self::messages::*;
use crate::store::KEY_BYTES_MAX;

/// The greatest number of keys in the reply to `range`.
pub const RANGE_KEYS_MAX: u32 = 1_000;
/// The greatest number of conditions and operations in a transaction. Its fence counts as a condition.
pub const TXN_PARTS_MAX: usize = 128;
/// The greatest size of all stored values that a transaction reads, and of those that it reads after writing them.
/// Every node keeps the reply until the client has it.
pub const TXN_READ_BYTES_MAX: usize = 4 << 20;
/// The shortest time to live of a lease, in milliseconds.
pub const TTL_MS_MIN: u64 = 100;
/// The longest time to live of a lease, in milliseconds: a day.
pub const TTL_MS_MAX: u64 = 24 * 60 * 60 * 1_000;

/// The greatest number of keys of one lease, from version 2 on. They all go in one step, which holds up every node.
pub const LEASE_KEYS_MAX: usize = 20_000;

/// A versioned key-value store: a put names the version it expects, so that nothing is overwritten unseen.
///
/// Each command has a *revision*, a number that only grows and is the same on every node.
#[traitwire::service(
    replicated,
    version = 4,
    compat = "backward",
    unknown_fields = "typos",
    grpc = "traitwire.kv.v1",
    numbers = "numbers.json"
)]
pub trait Kv {
    /// Reads a key.
    #[rpc(timeout = "2s", tool = "opt-in")]
    fn get(
        &self,
        cx: &ApplyContext,
        /// The key, of 1 to 65,536 bytes.
        #[rpc(check = check_key)]
        #[schemars(length(min = 1, max = 65_536), extend("x-length-unit" = "bytes"), example = &"colour")]
        key: &str,
    ) -> GetReply;

    /// Writes a key if its version is the one given; 0 creates a key that does not exist.
    ///
    /// If `err` in the reply is not null, nothing has changed: a server never answers `Maybe`. `get` returns the
    /// current version.
    #[rpc(timeout = "2s", tool = "opt-in")]
    fn put(
        &mut self,
        cx: &ApplyContext,
        /// The key, of 1 to 65,536 bytes.
        #[rpc(check = check_key)]
        #[schemars(length(min = 1, max = 65_536), extend("x-length-unit" = "bytes"), example = &"colour")]
        key: &str,
        /// The new value.
        #[schemars(example = &"blue")]
        value: &str,
        /// The version that the key must have; 0 when it must not exist.
        version: Version,
        /// The lease with which the key disappears. Without one, the key stays.
        #[rpc(default)]
        #[schemars(example = None::<u64>)]
        lease: Option<u64>,
        /// A lock that the writer must still hold.
        #[rpc(default)]
        #[schemars(example = None::<Fence>)]
        fence: Option<Fence>,
    ) -> RpcResult<PutReply>;

    /// Removes a key if its version is the one given. If it is created again, its versions begin with 1.
    ///
    /// If `err` in the reply is not null, nothing has changed: a server never answers `Maybe`. `get` returns the
    /// current version.
    #[rpc(timeout = "2s", frees_space, tool = "opt-in")]
    fn delete(
        &mut self,
        cx: &ApplyContext,
        /// The key, of 1 to 65,536 bytes.
        #[rpc(check = check_key)]
        #[schemars(length(min = 1, max = 65_536), extend("x-length-unit" = "bytes"), example = &"colour")]
        key: &str,
        /// The version that the key must have.
        #[schemars(example = 1)]
        version: Version,
        /// A lock that the writer must still hold.
        #[rpc(default)]
        #[schemars(example = None::<Fence>)]
        fence: Option<Fence>,
    ) -> RpcResult<DeleteReply>;

    /// Lists keys in order, as they are at one revision.
    #[rpc(timeout = "2s", tool = "opt-in")]
    fn range(&self, cx: &ApplyContext, #[rpc(check = check_range)] range: Range) -> RangeReply;

    /// Carries out operations together if all conditions are met, and others if not. Nobody sees a part of them.
    #[rpc(timeout = "2s")]
    fn txn(&mut self, cx: &ApplyContext, #[rpc(check = check_txn)] txn: Txn) -> RpcResult<TxnReply>;

    /// Begins a lease. Keys written with it disappear when it ends: if it is revoked, or not renewed in time.
    #[rpc(name = "lease.grant", timeout = "2s")]
    fn grant_lease(
        &mut self,
        cx: &ApplyContext,
        /// How long the lease lasts without being renewed, in milliseconds: 100 to 86,400,000.
        #[rpc(check = check_ttl)]
        #[schemars(range(min = 100, max = 86_400_000), example = 10_000)]
        ttl_ms: u64,
        /// Whose lease it is. Servers set this for callers with limited permissions, who renew and end only their own.
        #[rpc(default, check = check_owner)]
        #[schemars(example = None::<String>)]
        owner: Option<String>,
    ) -> RpcResult<LeaseReply>;

    /// Lets a lease last for its whole time again.
    #[rpc(name = "lease.renew", timeout = "2s", urgent, frees_space)]
    fn renew_lease(
        &mut self,
        cx: &ApplyContext,
        lease: u64,
        /// Renews the lease only if it is of this owner.
        #[rpc(default)]
        #[schemars(example = None::<String>)]
        owner: Option<String>,
    ) -> RpcResult<LeaseReply>;

    /// Ends a lease, and removes its keys. Returns whether there was such a lease.
    #[rpc(name = "lease.revoke", timeout = "2s", frees_space)]
    fn revoke_lease(
        &mut self,
        cx: &ApplyContext,
        lease: u64,
        /// Ends the lease only if it is of this owner.
        #[rpc(default)]
        #[schemars(example = None::<String>)]
        owner: Option<String>,
    ) -> bool;

    /// Lists all leases.
    #[rpc(name = "lease.list", timeout = "2s")]
    fn list_leases(&self, cx: &ApplyContext) -> RpcResult<Vec<LeaseInfo>>;

    /// Ends the leases whose time is over, and returns how many. The nodes do that by themselves.
    #[rpc(name = "lease.expire", timeout = "2s", frees_space)]
    fn expire_leases(&mut self, cx: &ApplyContext) -> u64;

    /// Runs when the first lease is due, from version 3 on.
    #[rpc(name = "lease.due", timer)]
    fn end_leases(&mut self, cx: &ApplyContext) {
        self.expire_leases(cx);
    }

    /// Runs when the version of the service rises.
    #[rpc(upgrade)]
    fn upgrade(&mut self, _cx: &ApplyContext, _to: u32) {}
}

/// Refuses a key whose length no server accepts.
pub(crate) fn check_key(key: &str) -> RpcResult<()> {
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        let bytes = key.len();
        let message = format!("`key` must have 1 to {KEY_BYTES_MAX} bytes, not {bytes}");
        return Err(RpcError::invalid_argument(message));
    }
    Ok(())
}

pub(crate) fn check_range(range: &Range) -> RpcResult<()> {
    if !(1..=RANGE_KEYS_MAX).contains(&range.limit) {
        return Err(RpcError::invalid_argument(format!("`limit` must be from 1 to {RANGE_KEYS_MAX}")));
    }
    let Range { prefix, start, end, .. } = range.clone();
    KeyRange { prefix, start, end }.check()
}

pub(crate) fn check_ttl(ttl_ms: &u64) -> RpcResult<()> {
    if (TTL_MS_MIN..=TTL_MS_MAX).contains(ttl_ms) {
        return Ok(());
    }
    Err(RpcError::invalid_argument(format!("`ttl_ms` must be from {TTL_MS_MIN} to {TTL_MS_MAX}, not {ttl_ms}")))
}

fn check_owner(owner: &Option<String>) -> RpcResult<()> {
    /// The longest name of a caller.
    const OWNER_BYTES_MAX: usize = 1_024;
    let bytes = owner.as_ref().map_or(0, String::len);
    if bytes > OWNER_BYTES_MAX {
        return Err(RpcError::invalid_argument(format!("`owner` may have {OWNER_BYTES_MAX} bytes, not {bytes}")));
    }
    Ok(())
}

/// Refuses a transaction with unknown fields, too many parts, or an invalid key, condition or branch. Nothing here
/// depends on the state.
pub(crate) fn check_txn(txn: &Txn) -> RpcResult<()> {
    txn.unknown.check("a transaction has `if`, `then`, `else` and `fence`, and its conditions belong in `if`")?;
    let parts = usize::from(txn.fence.is_some()) + txn.conditions.len() + txn.then.len() + txn.otherwise.len();
    if parts > TXN_PARTS_MAX {
        let message = format!("a transaction has at most {TXN_PARTS_MAX} conditions and operations, not {parts}");
        return Err(RpcError::invalid_argument(message));
    }
    if let Some(fence) = &txn.fence {
        check_key(&fence.lock)?;
    }
    txn.conditions.iter().try_for_each(Condition::check)?;
    // What the schema refuses is named before a rule that the schema cannot state.
    txn.then.iter().chain(&txn.otherwise).try_for_each(|operation| check_key(operation.key()))?;
    check_branch(&txn.then)?;
    check_branch(&txn.otherwise)
}

/// Refuses a branch, `then` or `else`, that writes a key twice, or reads back too much of what it has written.
fn check_branch(operations: &[Operation]) -> RpcResult<()> {
    // The size of the new value of each key that the branch has written so far.
    let mut written: BTreeMap<&str, usize> = BTreeMap::new();
    // Reads of those new values are limited here, because the state counts only the values from before the transaction.
    let mut read_bytes = 0_usize;
    for operation in operations {
        let key = operation.key();
        let bytes = match operation {
            Operation::Get { .. } => {
                read_bytes += written.get(key).copied().unwrap_or(0);
                continue;
            }
            Operation::Put { value, .. } => value.len(),
            Operation::Delete { .. } => 0,
        };
        if written.insert(key, bytes).is_some() {
            let key = traitwire::log::Excerpt(key);
            return Err(RpcError::invalid_argument(format!("the transaction writes `{key}` twice")));
        }
    }
    if read_bytes > TXN_READ_BYTES_MAX {
        return Err(RpcError::invalid_argument(format!(
            "the transaction reads {read_bytes} bytes of its own values; at most {TXN_READ_BYTES_MAX} are possible"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;

    #[test]
    fn an_invalid_key_is_named_before_one_that_is_written_twice() {
        let delete = |key| json!({ "delete": { "key": key } });
        for (txn, expected) in [
            (json!({ "then": [delete("d"), delete("d")] }), "writes `d` twice"),
            (json!({ "then": [delete("d"), delete("d"), delete("")] }), "`key` must have"),
            (json!({ "then": [delete("d"), delete("d")], "else": [delete("")] }), "`key` must have"),
        ] {
            let error = check_txn(&serde_json::from_str(&txn.to_string()).unwrap()).unwrap_err();
            assert!(error.message().contains(expected), "{txn}: {error}");
        }
    }
}
