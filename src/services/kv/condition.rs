//! The conditions of a transaction, and the checks that keep a mistake from disabling one.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};
use traitwire::log::Excerpt;
use traitwire::{RpcError, RpcResult, Version};

use super::{Fence, check_key};

/// What must be true of a key. With nothing but `key`, it must exist. Unknown fields are refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-unknown-fields" = "deny"))]
pub struct Condition {
    /// The key.
    #[schemars(length(min = 1, max = 65_536), extend("x-length-unit" = "bytes"))]
    pub key: String,
    /// Its version; 0 when it must not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<Version>,
    /// The revision of its last put; 0 when it must not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// If true, the key must not exist.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub absent: bool,
    /// A lock that must still be held. This asks nothing of `key`, which is usually the key of the lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<Fence>,
    /// Empty in a valid condition.
    #[serde(flatten)]
    #[schemars(skip)]
    pub unknown: UnknownFields,
}

impl Condition {
    /// The key exists.
    pub fn exists(key: impl Into<String>) -> Self {
        let unknown = UnknownFields::default();
        Self { key: key.into(), version: None, revision: None, absent: false, fence: None, unknown }
    }

    /// The key does not exist.
    pub fn absent(key: impl Into<String>) -> Self {
        Self { absent: true, ..Self::exists(key) }
    }

    /// The key has this version; 0 if it does not exist.
    pub fn version(key: impl Into<String>, version: Version) -> Self {
        Self { version: Some(version), ..Self::exists(key) }
    }

    /// The key was last put at this revision; 0 if it does not exist.
    pub fn revision(key: impl Into<String>, revision: u64) -> Self {
        Self { revision: Some(revision), ..Self::exists(key) }
    }

    /// The lock is still held with this token.
    pub fn fence(fence: Fence) -> Self {
        let lock = fence.lock.clone();
        Self { fence: Some(fence), ..Self::exists(lock) }
    }

    /// Refuses invalid keys, unknown fields, and fields that contradict `absent`.
    pub(super) fn check(&self) -> RpcResult<()> {
        let Self { key, version, revision, absent, fence, unknown } = self;
        unknown.check("a condition has `key`, `version`, `revision`, `absent` and `fence`")?;
        check_key(key)?;
        if let Some(fence) = fence {
            check_key(&fence.lock)?;
        }
        // A fence on the key itself asks that it exists, because a lock is held only while its key does.
        let is_lock = fence.as_ref().is_some_and(|fence| fence.lock == *key);
        let must_exist = is_lock || version.unwrap_or(0) > 0 || revision.unwrap_or(0) > 0;
        if *absent && must_exist {
            return Err(RpcError::invalid_argument(format!(
                "`{}` cannot be `absent` and have a `version`, `revision` or `fence`: remove one of them",
                Excerpt(key)
            )));
        }
        Ok(())
    }
}

/// The fields of a message that this version does not know. One of them could be a misspelled guard.
///
/// They are refused before a command enters the log. The parser accepts them, because it also reads older logs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UnknownFields(BTreeMap<String, Skipped>);

/// Any value, which is not kept: it could take many times the memory of its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Skipped;

impl<'de> Deserialize<'de> for Skipped {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        IgnoredAny::deserialize(deserializer).map(|_| Self)
    }
}

impl UnknownFields {
    /// Adds the unknown fields of a part of the message.
    pub(super) fn add_nested(&mut self, part: &str, nested: Self) {
        self.0.extend(nested.0.into_keys().map(|name| (format!("{part}.{name}"), Skipped)));
    }

    /// Refuses the first unknown field, if there is any.
    pub(super) fn check(&self, advice: &str) -> RpcResult<()> {
        let Some(name) = self.0.keys().next() else { return Ok(()) };
        Err(RpcError::invalid_argument(format!("unknown field `{}`: {advice}", Excerpt(name))))
    }
}
