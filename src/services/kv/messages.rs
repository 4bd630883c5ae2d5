//! What the key-value service takes and returns.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{Code, KVError, RpcError, RpcResult, Version};

use super::{Condition, UnknownFields};

/// What was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(example = GetReply { value: "blue".to_owned(), version: 1, err: None })]
pub struct GetReply {
    /// The value; empty when the key does not exist.
    pub value: String,
    /// How often the key has been put; 0 when it does not exist.
    pub version: Version,
    /// `NoKey` when the key does not exist, otherwise null.
    pub err: Option<KVError>,
}

/// Whether it was written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(example = PutReply { version: 1, err: None })]
pub struct PutReply {
    /// The version that the server holds now, also when it refuses.
    pub version: Version,
    /// Why nothing was written; null when it was.
    pub err: Option<KVError>,
}

/// Whether it was removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(example = DeleteReply { revision: 7, version: 0, err: None })]
pub struct DeleteReply {
    /// The revision of the call.
    pub revision: u64,
    /// The version that the server holds now: 0 when the key does not exist.
    pub version: Version,
    /// Why nothing was removed; null when it was.
    pub err: Option<KVError>,
}

/// A lock that the writer must still hold: the key of the lock must have the revision at which the writer took it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Fence {
    /// The key of the lock.
    pub lock: String,
    /// The revision at which the writer took the lock, which is its fencing token.
    pub token: u64,
}

/// The keys with a prefix, or those from `start` up to but not including `end`. Without any of these, all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(example = KeyRange::with_prefix("colour/"))]
pub struct KeyRange {
    /// What the keys begin with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The first key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// The first key after the range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
}

/// What to list, in pages: either the keys with a `prefix`, or those from `start` to `end`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(example = Range::new(KeyRange::with_prefix("colour/")))]
pub struct Range {
    /// What the keys begin with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The first key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// The first key after the range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    /// Begins after this key: the last one of the page before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// The greatest number of keys in the reply, from 1 to 1,000.
    #[serde(default = "default_limit")]
    #[schemars(range(min = 1, max = 1_000))]
    pub limit: u32,
    /// Leaves out the values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keys_only: bool,
}

/// A page of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RangeReply {
    /// The revision at which the keys were like this.
    pub revision: u64,
    /// The keys in order.
    pub entries: Vec<KeyEntry>,
    /// Whether there are more keys: ask again with the last key as `after`.
    pub more: bool,
}

/// A key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyEntry {
    /// Its name.
    pub key: String,
    /// Its value; absent from lists of keys only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// How often it has been put.
    pub version: Version,
    /// The revision of the last put.
    pub revision: u64,
    /// The lease with which it disappears.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<u64>,
}

/// A transaction: conditions, and what to do if all of them are met, or else. It has up to 128 parts, including
/// its fence. Unknown fields are refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(example = Txn::example(), extend("x-unknown-fields" = "deny"))]
pub struct Txn {
    /// The conditions.
    #[serde(rename = "if", default)]
    #[schemars(length(max = 128))]
    pub conditions: Vec<Condition>,
    /// What to do if all of them are met.
    #[serde(default)]
    #[schemars(length(max = 128))]
    pub then: Vec<Operation>,
    /// What to do otherwise.
    #[serde(rename = "else", default)]
    #[schemars(length(max = 128))]
    pub otherwise: Vec<Operation>,
    /// A lock that the writer must still hold. Otherwise the call fails, and neither `then` nor `else` is carried out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<Fence>,
    /// Empty in a valid transaction.
    #[serde(flatten)]
    #[schemars(skip)]
    pub unknown: UnknownFields,
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Reads a key.
    Get {
        /// The key.
        #[schemars(length(min = 1, max = 65_536), extend("x-length-unit" = "bytes"))]
        key: String,
    },
    /// Writes a key, whatever version it has.
    Put {
        /// The key.
        #[schemars(length(min = 1, max = 65_536), extend("x-length-unit" = "bytes"))]
        key: String,
        /// The new value.
        value: String,
        /// The lease with which the key disappears.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lease: Option<u64>,
    },
    /// Removes a key, whatever version it has.
    Delete {
        /// The key.
        #[schemars(length(min = 1, max = 65_536), extend("x-length-unit" = "bytes"))]
        key: String,
    },
}

/// What a transaction has done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(example = TxnReply::example())]
pub struct TxnReply {
    /// The revision of the transaction, which is that of all its writes.
    pub revision: u64,
    /// Whether all conditions were met.
    pub succeeded: bool,
    /// The results of the operations that were carried out.
    pub results: Vec<OperationResult>,
}

/// What an operation of a transaction has done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationResult {
    /// What was read.
    Get(GetReply),
    /// The key was written.
    Put {
        /// Its new version.
        version: Version,
    },
    /// The key was removed.
    Delete {
        /// The version that it had; 0 if it did not exist.
        version: Version,
    },
}

/// A lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaseReply {
    /// Names the lease.
    pub lease: u64,
    /// How long it lasts without being renewed, in milliseconds.
    pub ttl_ms: u64,
}

/// A lease and what it holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaseInfo {
    /// Names the lease.
    pub lease: u64,
    /// How long it lasts without being renewed, in milliseconds.
    pub ttl_ms: u64,
    /// How much of that was left at the last command, in milliseconds.
    pub left_ms: u64,
    /// The number of keys that disappear with it.
    pub keys: u64,
    /// The caller with limited permissions whose lease it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

impl Fence {
    /// The error of a write whose lock is no longer held.
    pub(crate) fn broken(&self) -> RpcError {
        let Self { lock, token } = self;
        let message = format!("the lock `{}` is no longer held with token {token}", traitwire::log::Excerpt(lock));
        RpcError::new(Code::FailedPrecondition, message).not_executed()
    }
}

/// The error of a call with a lease that does not exist.
pub(crate) fn no_lease(lease: u64) -> RpcError {
    RpcError::new(Code::NotFound, format!("lease {lease} does not exist, or has ended")).not_executed()
}

impl KeyRange {
    /// The keys that begin with `prefix`.
    pub fn with_prefix(prefix: impl Into<String>) -> Self {
        Self { prefix: Some(prefix.into()), ..Self::default() }
    }

    /// This key alone.
    pub fn only(key: &str) -> Self {
        Self { prefix: None, start: Some(key.to_owned()), end: Some(format!("{key}\0")) }
    }

    /// Whether a key is in one of these ranges. Without any range, all keys are.
    pub fn any_contains(ranges: &[Self], key: &str) -> bool {
        ranges.is_empty() || ranges.iter().any(|range| range.contains(key))
    }

    /// Whether a key is in the range.
    pub fn contains(&self, key: &str) -> bool {
        self.prefix.as_ref().is_none_or(|prefix| key.starts_with(prefix.as_str()))
            && self.start.as_ref().is_none_or(|start| key >= start.as_str())
            && self.end.as_ref().is_none_or(|end| key < end.as_str())
    }

    /// Refuses a range that can hold no key.
    pub(crate) fn check(&self) -> RpcResult<()> {
        let has_bounds = self.start.is_some() || self.end.is_some();
        if self.prefix.is_some() && has_bounds {
            return Err(RpcError::invalid_argument("use either `prefix`, or `start` and `end`"));
        }
        let start = self.start.as_deref().unwrap_or_default();
        if self.end.as_deref().is_some_and(|end| start >= end) {
            return Err(RpcError::invalid_argument("`start` must come before `end`"));
        }
        Ok(())
    }
}

impl Txn {
    /// Creates a key if it does not exist.
    fn example() -> Self {
        let free = Condition::absent("colour");
        let put = Operation::Put { key: "colour".to_owned(), value: "blue".to_owned(), lease: None };
        Self { conditions: vec![free], then: vec![put], ..Self::default() }
    }
}

impl TxnReply {
    /// The reply to the example of a transaction.
    fn example() -> Self {
        Self { revision: 7, succeeded: true, results: vec![OperationResult::Put { version: 1 }] }
    }
}

impl Range {
    /// All of these keys.
    pub fn new(keys: KeyRange) -> Self {
        let KeyRange { prefix, start, end } = keys;
        Self { prefix, start, end, after: None, limit: default_limit(), keys_only: false }
    }
}

fn default_limit() -> u32 {
    100
}

impl Operation {
    pub(crate) fn key(&self) -> &str {
        match self {
            Self::Get { key } | Self::Put { key, .. } | Self::Delete { key } => key,
        }
    }
}
