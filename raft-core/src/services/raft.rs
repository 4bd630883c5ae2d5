//! The messages between the nodes of a cluster.
//!
//! Every reply can be understood without its request, so that a node recognizes replies that arrive late, twice or
//! out of order.
//!
//! [`Membership`] and [`SnapshotMeta`] are also stored, in format 1.

mod append;
mod command;
mod identify;
mod membership;
mod report;
mod snapshot_bytes;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::RpcResult;

pub use command::Command;
pub use identify::IdentifyReply;
pub use membership::Membership;
pub use report::{MarkDigests, MemoryLimits, NodeReport};
pub use snapshot_bytes::SnapshotBytes;
#[cfg(feature = "bugs")]
pub(crate) use traitwire_raft_client::services::raft::draw_ids_from_seed;
pub use traitwire_raft_client::services::raft::{ClusterId, Goal, Incarnation, Index, Member, NodeId, RunId, Term};

/// Numbers the messages of a leader. It grows with each message of a term.
pub type Round = u64;

/// The consensus protocol of the nodes (Raft), not meant for clients.
#[traitwire::service(prefix = "raft", compat = "full", internal)]
pub trait Raft: Send + Sync {
    /// Asks whether an election would be won, and changes nothing (Raft dissertation, 9.6).
    #[rpc(idempotent)]
    async fn pre_vote(&self, sender: Sender, args: VoteArgs) -> RpcResult<VoteReply>;

    /// Asks for a vote (Raft, 5.2).
    #[rpc(idempotent)]
    async fn request_vote(&self, sender: Sender, args: VoteArgs) -> RpcResult<VoteReply>;

    /// Replicates entries of the log. A message without entries is a heartbeat (Raft, 5.3).
    #[rpc(idempotent)]
    async fn append_entries(&self, sender: Sender, args: AppendEntriesArgs) -> RpcResult<AppendEntriesReply>;

    /// Sends a piece of a snapshot to a node that needs entries which the leader no longer has (Raft, 7).
    #[rpc(idempotent)]
    async fn install_snapshot(&self, sender: Sender, args: InstallSnapshotArgs) -> RpcResult<InstallSnapshotReply>;

    /// Asks a node to campaign at once, so that it takes over the leadership (Raft dissertation, 3.10).
    #[rpc(idempotent)]
    async fn timeout_now(&self, sender: Sender, args: TimeoutNowArgs) -> RpcResult<TimeoutNowReply>;

    /// Says that the sender is alive, although long work keeps it from sending and answering. It postpones elections.
    #[rpc(idempotent)]
    async fn stalled(&self, sender: Sender, args: StallArgs) -> RpcResult<()>;

    /// Asks a node for its identity, and changes nothing. A new node asks its peers before it bootstraps a cluster.
    #[rpc(read_only, timeout = "1s")]
    async fn identify(&self) -> RpcResult<IdentifyReply>;

    /// Asks a node about its state machine. A leader does so to compare the nodes, and before it raises a version.
    #[rpc(read_only, timeout = "5s")]
    async fn report(&self, sender: Sender) -> RpcResult<NodeReport>;
}

/// The sender and the receiver of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Sender {
    /// The name of the cluster, the same on all its nodes.
    pub cluster: String,
    /// The version of the protocol that the sender speaks.
    pub protocol: u32,
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The id of the sender's cluster; absent until the cluster has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<ClusterId>,
    /// The sender's incarnation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_incarnation: Option<Incarnation>,
    /// The receiver's incarnation, as the sender's membership names it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to_incarnation: Option<Incarnation>,
    /// The index of the entry from which the sender's membership comes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub membership_index: Option<Index>,
}

/// A candidate and its log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VoteArgs {
    /// The term in which the sender wants to lead.
    pub term: Term,
    /// The index of the last entry of its log.
    pub last_index: Index,
    /// The term of that entry.
    pub last_term: Term,
    /// Whether the leader itself has asked for this election. Nodes then vote although they have a leader.
    pub transfer: bool,
}

/// A vote, or a refusal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VoteReply {
    /// The term that the vote is for. If it is refused, the term of the voter.
    pub term: Term,
    /// Whether the candidate gets the vote.
    pub granted: bool,
}

/// Entries of a leader's log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AppendEntriesArgs {
    /// The leader's term.
    pub term: Term,
    /// Numbers this message; the reply repeats it.
    pub round: Round,
    /// The index of the entry before the first of `entries`.
    pub prev_index: Index,
    /// The term of that entry.
    pub prev_term: Term,
    /// The entries after `prev_index`, in order.
    // They are read in place, which needs `from_str` or `from_slice`.
    #[serde(deserialize_with = "append::entries")]
    pub entries: Vec<Entry>,
    /// The last committed index.
    pub commit: Index,
    /// The delay of the leader's links, if it is so long that elections must wait longer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<LinkDelay>,
}

/// The delay of a leader's links, as it was measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LinkDelay {
    /// The round trip to a majority in milliseconds; 0 if it is short.
    pub round_trip_ms: u64,
    /// The additional time in milliseconds for which the leader may be silent, because large messages are in transit.
    pub busy_ms: u64,
}

/// The reply of a follower to entries or a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppendEntriesReply {
    /// The term that the follower is in.
    pub term: Term,
    /// The round of the message that this answers.
    pub round: Round,
    /// Whether the follower's log contained the entry before the sent ones.
    pub outcome: AppendOutcome,
}

/// Whether the follower's log contained the entry before the sent ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AppendOutcome {
    /// It did. Up to this index its log is the same as the leader's, and on its disk.
    Matched(Index),
    /// It did not.
    Conflict(Conflict),
    /// The message is from an old term and was ignored.
    OldTerm,
}

/// Where the log of a follower differs from the leader's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Conflict {
    /// The `prev_index` that did not match.
    pub prev_index: Index,
    /// The term of the follower's entry there; 0 if its log is shorter.
    pub term: Term,
    /// The first index at which the follower has an entry of that term. If its log is shorter, the index after its last
    /// entry.
    pub first_index: Index,
}

/// A piece of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InstallSnapshotArgs {
    /// The leader's term.
    pub term: Term,
    /// Numbers this message; the reply repeats it.
    pub round: Round,
    /// The snapshot.
    pub snapshot: SnapshotMeta,
    /// The position of this piece in the snapshot, in bytes.
    pub offset: u64,
    /// The bytes of this piece.
    pub data: SnapshotBytes,
    /// Whether this is the last piece.
    pub last: bool,
}

/// The progress of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InstallSnapshotReply {
    /// The term that the follower is in.
    pub term: Term,
    /// The round of the message that this answers.
    pub round: Round,
    /// The last index of the snapshot that this answers.
    pub last_index: Index,
    /// The piece that the follower needs next.
    pub progress: SnapshotProgress,
}

/// The piece of a snapshot that a follower needs next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotProgress {
    /// The one that begins after this many bytes.
    Next(u64),
    /// None: the follower has the complete snapshot on its disk.
    Installed,
    /// The message is from an old term and was ignored.
    OldTerm,
}

/// A request to campaign at once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TimeoutNowArgs {
    /// The leader's term.
    pub term: Term,
}

/// Whether the node campaigns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TimeoutNowReply {
    /// The current term of the node.
    pub term: Term,
    /// Whether it campaigns.
    pub campaigns: bool,
}

/// The term and role of a stalled node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StallArgs {
    /// Its term.
    pub term: Term,
    /// Whether it leads in that term.
    pub leads: bool,
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Entry {
    /// The term of the leader that appended it.
    pub term: Term,
    /// Its content.
    pub payload: Payload,
}

impl Entry {
    /// The length of its command; 0 if it has none.
    #[doc(hidden)]
    pub fn command_bytes(&self) -> usize {
        match &self.payload {
            Payload::Command(command) => command.bytes(),
            Payload::Blank | Payload::Membership(_) => 0,
        }
    }
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Payload {
    /// Nothing. A new leader commits the entries before it with this one (Raft, 8).
    Blank,
    /// A command to the state machine.
    Command(Command),
    /// The members of the cluster from this entry on.
    Membership(Box<Membership>),
}

/// Describes the state in a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotMeta {
    /// The index of the last entry that it contains.
    pub last_index: Index,
    /// The term of that entry.
    pub last_term: Term,
    /// The members of the cluster after that entry.
    pub membership: Box<Membership>,
}
