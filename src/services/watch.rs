//! Changes of keys as they happen.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::stream::Shared;
use traitwire::{Code, RpcError, RpcResult, RpcStream, Version};

use super::kv::KeyRange;

/// The greatest number of ranges of one watch. A node compares each change with them.
pub const WATCH_RANGES_MAX: usize = 128;

/// Reports changes of keys. Any node of a cluster answers.
#[traitwire::service(compat = "backward", unknown_fields = "typos", grpc = "traitwire.kv.v1", numbers = "numbers.json")]
pub trait KvWatch: Send + Sync {
    /// Reports the changes after a revision, or from now on.
    ///
    /// Changes come in order, each once, and those of one revision together. After a broken connection, the stream
    /// continues at any node. If a node no longer has the changes after `after`, the call fails with `out_of_range`:
    /// begin again with `initial`. The same holds if the store has not reached that revision.
    #[rpc(read_only, resume(after = revision), heartbeat = "5s")]
    async fn watch(
        &self,
        /// The keys, in up to 128 ranges. Without any range, all keys.
        #[rpc(default)]
        ranges: Vec<KeyRange>,
        /// Begins after this revision.
        #[rpc(default)]
        #[schemars(example = None::<u64>)]
        after: Option<u64>,
        /// Begins with the current keys, unless there is an `after`.
        #[rpc(default)]
        initial: bool,
        /// Reports the value that each key had before, too.
        #[rpc(default)]
        previous: bool,
    ) -> RpcResult<RpcStream<Changes>>;
}

/// Changes of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Changes {
    /// Everything up to this revision has been reported. Absent until all current keys have been.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Whether the current keys begin here: forget what came before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart: bool,
    /// The changes. Without any, this only reports the revision.
    pub changes: Shared<Vec<Change>>,
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Change {
    /// The revision of the change.
    pub revision: u64,
    /// Whether the key was written or removed.
    pub kind: ChangeKind,
    /// The key.
    pub key: String,
    /// Its new value; null when the key was removed.
    pub value: Option<String>,
    /// Its new version; 0 when the key was removed.
    pub version: Version,
    /// The value before, if `previous` was asked for and the key existed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<String>,
}

/// What has happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// It was written, or is one of the current keys.
    Put,
    /// It was deleted, or its lease has ended.
    Delete,
}

impl ChangeKind {
    /// The kind of the change that leaves a key with this version.
    pub fn from_version(version: Version) -> Self {
        if version == 0 { Self::Delete } else { Self::Put }
    }
}

/// Refuses too many ranges, and a range that can hold no key.
pub(crate) fn check_ranges(ranges: &[KeyRange]) -> RpcResult<()> {
    let count = ranges.len();
    if count > WATCH_RANGES_MAX {
        let message = format!("`ranges` has at most {WATCH_RANGES_MAX} items, not {count}: watch a common prefix");
        return Err(RpcError::invalid_argument(message));
    }
    ranges.iter().try_for_each(KeyRange::check)
}

/// The error of a watch after a revision that the store has not reached.
pub(crate) fn future_revision(after: u64, latest: u64) -> RpcError {
    let message = format!("revision {after} is in the future; the latest one is {latest}: begin again with `initial`");
    RpcError::new(Code::OutOfRange, message).with_detail(serde_json::json!({ "latest": latest }))
}
