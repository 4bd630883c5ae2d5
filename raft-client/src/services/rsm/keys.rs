//! How much the idempotency keys take, who holds them, and how an operator frees them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How much the idempotency keys take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct KeySpace {
    /// The number of keys.
    pub keys: u64,
    /// Their size, with their replies.
    pub bytes: u64,
    /// The size at which new keys are refused.
    pub limit_bytes: u64,
}

impl KeySpace {
    #[doc(hidden)]
    pub fn new(keys: u64, bytes: u64, limit_bytes: u64) -> Self {
        Self { keys, bytes, limit_bytes }
    }
}

/// The idempotency keys of one caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct KeyHolder {
    /// The name of the caller; null for all callers without a name.
    pub caller: Option<String>,
    /// The number of its keys.
    pub keys: u64,
    /// Their size, with their replies.
    pub bytes: u64,
}

impl KeyHolder {
    #[doc(hidden)]
    pub fn new(caller: Option<String>, keys: u64, bytes: u64) -> Self {
        Self { caller, keys, bytes }
    }
}

/// The callers whose idempotency keys take the most.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct KeyHoldersReply {
    /// The callers, largest first.
    pub holders: Vec<KeyHolder>,
}

impl KeyHoldersReply {
    #[doc(hidden)]
    pub fn new(holders: Vec<KeyHolder>) -> Self {
        Self { holders }
    }
}

/// Whose idempotency keys to drop. Exactly one field must be set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(example = DropKeysArgs::of(Some("reports".to_owned())))]
#[non_exhaustive]
pub struct DropKeysArgs {
    /// The name of the caller.
    #[serde(default)]
    pub caller: Option<String>,
    /// Drops the keys of all callers without a name.
    // A missing `caller` does not say this, so that a misspelled field drops nothing.
    #[serde(default)]
    pub anonymous: bool,
}

impl DropKeysArgs {
    /// The keys of the caller with this name, or of all callers without one.
    pub fn of(caller: Option<String>) -> Self {
        Self { anonymous: caller.is_none(), caller }
    }
}
