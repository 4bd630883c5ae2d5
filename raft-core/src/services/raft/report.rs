//! What the state machine of a node reports to its leader.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Index;
use traitwire_raft_client::services::rsm::NodeStanding;

/// The progress of a node's state machine, and what it is ready for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct NodeReport {
    /// The last index that it has applied.
    pub applied: Index,
    /// The version up to which the leader may raise each service. It is 1 for a service that is absent.
    pub offers: BTreeMap<String, u32>,
    /// The index of a command that has panicked. The node waits for the leader's decision about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub panicked: Option<Index>,
    /// Its digests for the last consistency check, until the leader has compared them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digests: Option<MarkDigests>,
    /// The size of the largest state that it can hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
    /// How many bytes its disk can take, beside the space that it keeps for a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub room_bytes: Option<u64>,
    /// How much memory it has for what commands leave behind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<MemoryLimits>,
    /// Whether its disk keeps failing, or its rows are damaged. Such a node is not chosen as the next leader.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_disk_fault: bool,
    /// A checksum of its binary. An upgrade that has failed is not tried again with the same binaries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binary: Option<u64>,
    /// Whether a consistency check has found that its replies or its data may be wrong.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_in_doubt: bool,
    /// A checksum of the variants that the arguments of its commands can have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variants: Option<u32>,
    /// Whether it waits for a consistency check that compares the states.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wants_state_check: bool,
    /// How many bytes its disk can take by commands that free space. Absent while `room_bytes` is above 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub marked_room_bytes: Option<u64>,
    /// The size of its state, for a node that receives its snapshot. Absent until that is measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_bytes: Option<u64>,
    /// What the consistency checks have found about it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standing: Option<NodeStanding>,
    /// How many milliseconds its last reads of rows have taken on average. Absent if it does not measure them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub row_read_ms: Option<u32>,
}

impl NodeReport {
    /// Whether it has the digests of the check that began at this index.
    #[doc(hidden)]
    pub fn has_digests_for(&self, check: Index) -> bool {
        self.digests.as_ref().is_some_and(|digests| digests.mark == check)
    }
}

/// How much memory the nodes give to what commands leave behind. The leader writes the lowest limits of all members
/// into the log, and each node enforces those.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MemoryLimits {
    /// For all idempotency keys, with their replies.
    pub key_bytes: u64,
    /// For the replies that sessions keep.
    pub reply_bytes: u64,
    /// For all timers. They have no limit if this is absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timer_bytes: Option<u64>,
}

impl MemoryLimits {
    #[doc(hidden)]
    pub fn new(key_bytes: u64, reply_bytes: u64, timer_bytes: Option<u64>) -> Self {
        Self { key_bytes, reply_bytes, timer_bytes }
    }

    /// The lower of each pair of limits.
    #[doc(hidden)]
    pub fn lowered_to(self, other: Option<Self>) -> Self {
        let Some(other) = other else { return self };
        Self {
            key_bytes: self.key_bytes.min(other.key_bytes),
            reply_bytes: self.reply_bytes.min(other.reply_bytes),
            timer_bytes: [self.timer_bytes, other.timer_bytes].into_iter().flatten().min(),
        }
    }
}

/// The digests of a node for one consistency check. Each has a checksum for each field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MarkDigests {
    /// The version of the rules by which they are computed.
    pub format: u32,
    /// The index of the log entry that started the check.
    pub mark: Index,
    /// The digest of the replies since the nodes last agreed.
    pub replies: BTreeMap<String, u32>,
    /// The digest of the state, if the check asks for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<BTreeMap<String, u32>>,
    /// The digest of the changes to the rows of tables since the nodes last agreed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<BTreeMap<String, u32>>,
}

impl MarkDigests {
    /// The digests of a check that has compared only replies.
    #[doc(hidden)]
    pub fn of_replies(format: u32, mark: Index, replies: BTreeMap<String, u32>) -> Self {
        Self { format, mark, replies, state: None, rows: None }
    }
}
