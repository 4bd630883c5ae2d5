//! What `status` shows of a node, and which members a node cannot reach.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{Code, RpcResult};

use super::{BackupStatus, BinaryStatus, KeySpace, Rsm as _, RsmStub, SpaceReply, StatusReply, VersionsReply};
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
#[non_exhaustive]
pub struct OverviewReply {
    /// Its role and progress.
    pub status: StatusReply,
    /// Its versions; null if it does not report them.
    pub versions: Option<VersionsReply>,
    /// Its sizes; null if it does not report them.
    pub space: Option<SpaceReply>,
    /// The peers that have failed the probe, if there was one.
    pub unreachable: Vec<UnreachablePeer>,
    /// The snapshot that it needs before it can apply entries, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<SnapshotLoad>,
    /// How much its idempotency keys take. Absent if it does not report that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idempotency_keys: Option<KeySpace>,
    /// Whether it knows a leader, keeps up with it, and has a sound disk. Absent if it does not report that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_ready: Option<bool>,
    /// Whether it was asked to stop, and waits until the others are a quorum without it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub waits_to_stop: bool,
    /// How many bytes of its plain state an atomic command has last copied. Absent if none has run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_bytes: Option<u64>,
    /// Its binary, and those that are in force. Absent if it does not report that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binary: Option<BinaryStatus>,
    /// What it was told about backups and archives since its start. Absent if it does not report that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupStatus>,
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

impl OverviewReply {
    /// An overview with only the parts that every release reports.
    #[doc(hidden)]
    pub fn new(status: StatusReply, versions: Option<VersionsReply>, space: Option<SpaceReply>) -> Self {
        Self {
            status,
            versions,
            space,
            unreachable: Vec::new(),
            snapshot: None,
            idempotency_keys: None,
            is_ready: None,
            waits_to_stop: false,
            copied_bytes: None,
            binary: None,
            backups: None,
        }
    }

    /// Asks a node about itself. With `probe_ms`, the node also calls its peers, and waits that long for their answers.
    ///
    /// A node without `rsm.overview` is asked for its status, versions and space instead, and calls no peers.
    #[doc(hidden)]
    pub async fn fetch(node: &RsmStub, probe_ms: Option<u32>) -> RpcResult<Self> {
        match node.overview(OverviewArgs { id: None, probe_ms }).await {
            // A node without this method may also answer `PermissionDenied`: it lets no token call an unknown method.
            Err(error) if matches!(error.code(), Code::Unimplemented | Code::PermissionDenied) => {
                let status = node.status().await?;
                let (versions, space) = tokio::join!(biased; node.versions(), node.space());
                Ok(Self::new(status, versions.ok(), space.ok()))
            }
            answer => answer,
        }
    }
}
