//! What `status` shows of a node, and which members a node cannot reach.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{BackupStatus, BinaryStatus, KeySpace, SpaceReply, StatusReply, VersionsReply};
use crate::services::raft::{Index, NodeId};

/// Which node to describe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(example = OverviewArgs::default())]
#[non_exhaustive]
pub struct OverviewArgs {
    /// The member. By default, the node that receives the call.
    #[serde(default)]
    pub id: Option<NodeId>,
    /// If set, the node calls each of its peers, and waits this many milliseconds for them, but at most 5,000.
    #[serde(default)]
    pub probe_ms: Option<u32>,
}

impl OverviewArgs {
    #[doc(hidden)]
    pub fn new(id: Option<NodeId>, probe_ms: Option<u32>) -> Self {
        Self { id, probe_ms }
    }
}

/// The status, versions and sizes of one node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OverviewReply {
    /// Its role and progress.
    pub status: StatusReply,
    /// Its versions.
    pub versions: VersionsReply,
    /// Its sizes.
    pub space: SpaceReply,
    /// The peers that have failed the probe, if there was one.
    pub unreachable: Vec<UnreachablePeer>,
    /// The snapshot that it needs before it can apply entries, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SnapshotLoad>,
    /// How much its idempotency keys take.
    pub idempotency_keys: KeySpace,
    /// Whether it knows a leader, keeps up with it, and has a sound disk.
    pub is_ready: bool,
    /// Whether it was asked to stop, and waits until the others are a quorum without it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits_to_stop: bool,
    /// How many bytes of its plain state an atomic command has last copied. Absent if none has run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_bytes: Option<u64>,
    /// Its binary, and those that are in force.
    pub binary: BinaryStatus,
    /// What it was told about backups and archives since its start.
    pub backups: BackupStatus,
}

/// How far a node has come with a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SnapshotLoad {
    /// The last index that the snapshot contains.
    pub index: Index,
    /// What the node does with it.
    pub step: LoadStep,
    /// How many of its bytes have passed that step.
    pub bytes: u64,
}

impl SnapshotLoad {
    #[doc(hidden)]
    pub fn new(index: Index, step: LoadStep, bytes: u64) -> Self {
        Self { index, step, bytes }
    }
}

/// What a node does with a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LoadStep {
    /// It receives the snapshot from its leader, and checks it.
    Receiving,
    /// It builds its state from the snapshot.
    Loading,
}

/// A member that a node cannot reach.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct UnreachablePeer {
    /// The member.
    pub id: NodeId,
    /// The URL that the node has tried.
    pub url: String,
    /// Why the call has failed.
    pub reason: String,
}

impl UnreachablePeer {
    #[doc(hidden)]
    pub fn new(id: NodeId, url: String, reason: String) -> Self {
        Self { id, url, reason }
    }
}
