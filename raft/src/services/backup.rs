//! Backups of a running cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcResult, RpcStream};

use super::raft::{ClusterId, Index, Membership, NodeId, SnapshotBytes, Term};
use super::rsm::StateCheck;

/// Backups of a running cluster. Any node that follows the leader takes these calls, and reads a backup from its own
/// state.
///
/// A backup is one consistent state, which has everything that was acknowledged before the call of `backup.begin`.
/// Commands go on while it is read. A backup belongs to the node that has begun it and ends with that node, when its
/// last piece was read and nobody asks for it again, or when no piece is read for half a minute.
///
/// With the header `x-traitwire-consistency: stale`, a backup has whatever its node has, and needs no leader.
#[traitwire::service(prefix = "backup", compat = "backward", grpc = "traitwire.backup.v1", numbers = "numbers.json")]
pub trait Backup: Send + Sync {
    /// Begins a backup. A node that has too many of them under way refuses.
    #[rpc(timeout = "10s")]
    async fn begin(&self) -> RpcResult<BackupReply>;

    /// Reads the next piece of a backup, or the one that was read last once more.
    #[rpc(idempotent, timeout = "30s")]
    async fn read(&self, args: ReadBackupArgs) -> RpcResult<BackupPiece>;

    /// Ends a backup, read or not, so that its node keeps it no longer. Ending a backup that has ended succeeds.
    #[rpc(idempotent, timeout = "2s")]
    async fn end(&self, args: EndBackupArgs) -> RpcResult<()>;

    /// Sends a whole backup file in one reply, and so works through a load balancer. A stream that is incomplete ends
    /// with an error.
    #[rpc(heartbeat = "5s")]
    async fn download(&self) -> RpcResult<RpcStream<BackupChunk>>;

    /// Reports that a whole backup has been saved. The node notes the time for its metrics.
    #[rpc(idempotent, timeout = "2s")]
    async fn confirm(&self) -> RpcResult<()>;

    /// Sends the entries that this node has applied, as far back as its log has them. The first chunk comes at once,
    /// and then at least one in each second. The stream fails with `unavailable` if the node falls behind its cluster.
    async fn log(&self, args: ReadLogArgs) -> RpcResult<RpcStream<LogChunk>>;

    /// Says how far this node has come, and how far the cluster has. An archiver chooses its node by that.
    #[rpc(read_only, timeout = "5s")]
    async fn position(&self) -> RpcResult<LogPosition>;

    /// Reports the state of an archive. The node keeps it in memory, for its metrics and its overview.
    #[rpc(idempotent, timeout = "2s")]
    async fn report_archive(&self, report: ArchiveReport) -> RpcResult<()>;
}

/// How far a node and its cluster have come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LogPosition {
    /// The cluster of the node.
    pub cluster_id: Option<ClusterId>,
    /// The last entry that the node has applied.
    pub applied: Index,
    /// The log has all that was acknowledged before this call up to here. Null if no quorum has confirmed that.
    pub read_index: Option<Index>,
    /// Whether the node leads.
    pub is_leader: bool,
    /// Whether it keeps up with its leader, and has a sound disk and the right data.
    pub is_ready: bool,
    /// Its clock, in milliseconds since 1970-01-01 00:00 UTC.
    pub time_ms: u64,
}

/// What an archiver says about its archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ArchiveReport {
    /// Tells it from other archives of the cluster. It is the path of its directory.
    pub name: String,
    /// What it can restore. Null while that is not proven.
    pub reach: Option<ArchiveReach>,
    /// When its newest intact backup was taken, in milliseconds since 1970-01-01 00:00 UTC.
    pub backup_time_ms: Option<u64>,
    /// How many milliseconds ago this archiver has last found a gap, if it has.
    pub gap_age_ms: Option<u64>,
    /// The same for a fork: a cluster that has gone back to an earlier state.
    pub fork_age_ms: Option<u64>,
    /// What keeps the archiver from working, if anything does.
    pub problem: Option<String>,
    /// Whether the archiver is stopping on request, with all calls saved.
    pub is_last: bool,
    /// When this report was sent, by the clock of the node that gets it. Its ages count from then, however late it
    /// arrives.
    #[serde(default)]
    pub sent_ms: Option<u64>,
}

/// The last moment that an archive is known to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ArchiveReach {
    /// Its revision.
    pub revision: Index,
    /// It has all calls that were acknowledged until this many milliseconds ago.
    pub age_ms: u64,
}

/// Which entries to read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ReadLogArgs {
    /// The last entry that the caller has. If the next one has left the log, the oldest one comes first.
    #[serde(default)]
    pub after: Index,
    /// Whether to go on with new entries. Otherwise the stream ends at the last one that the node has now.
    #[serde(default)]
    pub follow: bool,
}

/// A batch of consecutive entries, or a part of one. A batch without entries says that the node is alive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LogChunk {
    /// The cluster whose log this is.
    pub cluster_id: Option<ClusterId>,
    /// The entry before the batch.
    pub after: Index,
    /// The last entry of the batch.
    pub last: Index,
    /// The next bytes of its entries, as the files of an archive hold them.
    pub data: SnapshotBytes,
    /// Whether the next chunk continues the batch.
    pub more: bool,
    /// The last entry that the node has applied.
    pub applied: Index,
    /// The log before this revision is not the whole history, so an archive needs a backup of it or of a later one.
    pub history_from: Index,
    /// The dates of the entries around the node's newest snapshot, if it knows them.
    pub calendar: Option<LogCalendar>,
}

/// What turns the log time of entries into dates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LogCalendar {
    /// The entry after which this holds.
    pub revision: Index,
    /// The date at which log time was 0, in milliseconds since 1970-01-01 00:00 UTC.
    pub offset_ms: u64,
}

/// A part of a backup file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BackupChunk {
    /// Describes the backup. Only the first chunk has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub head: Option<BackupReply>,
    /// The next bytes of the file. The first chunk has none.
    pub data: SnapshotBytes,
}

/// A backup that has begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupReply {
    /// Names the backup in later calls.
    pub backup: u64,
    /// What it is a backup of.
    pub header: BackupHeader,
    /// About how many bytes the state has; null if the node cannot tell without reading it.
    pub state_bytes_estimate: Option<u64>,
    /// How the state of the node compares with those of the others; absent until they are compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_check: Option<StateCheck>,
}

/// What a backup is a backup of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupHeader {
    /// The name of the cluster.
    pub cluster: String,
    /// The index of the last entry of the log that the state contains.
    pub revision: Index,
    /// The term of that entry.
    pub term: Term,
    /// The members of the cluster after that entry, with the cluster's id.
    pub membership: Membership,
    /// The node whose state it is.
    pub node: NodeId,
    /// When the backup began, by the node's clock, in milliseconds since 1970-01-01 00:00 UTC.
    pub time_ms: u64,
}

/// Which piece of a backup to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReadBackupArgs {
    /// Which backup.
    pub backup: u64,
    /// How many bytes of the state come before the piece: those of all pieces so far, or, to read the last piece once
    /// more, of all but that one.
    pub offset: u64,
}

/// Which backup to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EndBackupArgs {
    /// Which backup.
    pub backup: u64,
}

/// A piece of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupPiece {
    /// The bytes of this piece.
    pub data: SnapshotBytes,
    /// The CRC-32 of all bytes of the state up to the end of this piece.
    pub crc: u32,
    /// Whether this is the last piece.
    pub last: bool,
}
