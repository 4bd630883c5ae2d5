//! The size of a node's state, and what limits it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The size of a node's state, and what limits it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SpaceReply {
    /// The estimated size of the state, or else that in its last snapshot, or before the first one that of its log.
    pub state_bytes: u64,
    /// How large the state may get. A leader reports the lowest quota of all members. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
    /// The free space on the disk of the node, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// Whether the node, as a leader, accepts only commands that free space.
    pub refuses_growth: bool,
    /// Absent if the state has no tables on disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tables: Option<TableSpace>,
    /// About how much the state can grow until the disk of the node refuses writes, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_room_bytes: Option<u64>,
    /// How much more free space the node needs until it takes any command again. Absent while its disk has room.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_missing_bytes: Option<u64>,
}

/// The size of all tables of a state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TableSpace {
    /// The number of rows.
    pub rows: u64,
    /// Their size, which is a part of that of the state.
    pub row_bytes: u64,
    /// The size of their files, which lack the latest changes and may hold old rows.
    pub file_bytes: u64,
}

impl TableSpace {
    #[doc(hidden)]
    pub fn new(rows: u64, row_bytes: u64, file_bytes: u64) -> Self {
        Self { rows, row_bytes, file_bytes }
    }
}
