//! What goes into the core and what comes out of it.
//!
//! Each input is one event, and each effect is one task. The host may process inputs in any order and at any
//! time, because the algorithm assumes only that the disk confirms positions in order. Everything else, such
//! as messages that are lost, late or repeated, is part of the algorithm.

mod change;
mod restored;

use crate::services::raft::{
    AppendEntriesArgs, AppendEntriesReply, Command, Entry, Index, InstallSnapshotArgs, InstallSnapshotReply,
    Membership, NodeId, Round, SnapshotBytes, SnapshotMeta, StallArgs, Term, TimeoutNowArgs, TimeoutNowReply, VoteArgs,
    VoteReply,
};

pub use change::{ChangeRefusal, ChangeResult, MembershipChange};
pub use restored::{EntrySpan, Evicted, Restored};

/// A time, in microseconds since an origin that the host chooses and keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(pub u64);

impl Time {
    /// A time that never comes.
    pub const NEVER: Self = Self(u64::MAX);

    /// The time this many microseconds later.
    #[must_use]
    pub fn after_us(self, us: u64) -> Self {
        Self(self.0.saturating_add(us))
    }
}

/// Identifies a request that waits for its reply, a read or a change. The host chooses it.
pub type Token = u64;

/// Counts the steps of the ordered stream that the host persists.
pub type Position = u64;

/// A message that expects a reply.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// `raft.pre_vote`.
    PreVote(VoteArgs),
    /// `raft.request_vote`.
    Vote(VoteArgs),
    /// `raft.append_entries`.
    Append(AppendEntriesArgs),
    /// `raft.install_snapshot`. The core sends it without bytes: see [`Effects::requests`].
    Snapshot(InstallSnapshotArgs),
    /// `raft.timeout_now`.
    TimeoutNow(TimeoutNowArgs),
}

/// The reply to a [`Request`].
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// To [`Request::PreVote`].
    PreVote(VoteReply),
    /// To [`Request::Vote`].
    Vote(VoteReply),
    /// To [`Request::Append`].
    Append(AppendEntriesReply),
    /// To [`Request::Snapshot`].
    Snapshot(InstallSnapshotReply),
    /// To [`Request::TimeoutNow`].
    TimeoutNow(TimeoutNowReply),
}

/// Identifies a request that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// A pre-vote for this term.
    PreVote(Term),
    /// A vote for this term.
    Vote(Term),
    /// Entries of this term and round.
    Append(Term, Round),
    /// A piece of a snapshot, of this term and round.
    Snapshot(Term, Round),
    /// The request to campaign, of this term.
    TimeoutNow(Term),
}

impl Request {
    /// What identifies this request if it fails.
    pub fn sent(&self) -> Sent {
        match self {
            Self::PreVote(args) => Sent::PreVote(args.term),
            Self::Vote(args) => Sent::Vote(args.term),
            Self::Append(args) => Sent::Append(args.term, args.round),
            Self::Snapshot(args) => Sent::Snapshot(args.term, args.round),
            Self::TimeoutNow(args) => Sent::TimeoutNow(args.term),
        }
    }

    /// Whether it carries entries or a piece of a snapshot. How long it takes then depends on more than the round trip.
    pub fn is_bulk(&self) -> bool {
        match self {
            Self::Append(args) => !args.entries.is_empty(),
            Self::Snapshot(_) => true,
            Self::PreVote(_) | Self::Vote(_) | Self::TimeoutNow(_) => false,
        }
    }
}

/// What happens to a node.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// [`Core::next_deadline`](super::Core::next_deadline) has passed. Saying so too early is harmless.
    Timeout,
    /// A node of the cluster has sent a request. The reply is an effect of this or a later step.
    Request {
        /// The sender.
        from: NodeId,
        /// Identifies the request in [`Effects::replies`].
        token: Token,
        /// The request.
        request: Request,
    },
    /// A node has replied. Late, repeated and reordered replies are harmless.
    Reply {
        /// The sender.
        from: NodeId,
        /// The reply.
        reply: Reply,
    },
    /// A node is alive, but long work keeps it from sending and answering.
    Stalled {
        /// The sender.
        from: NodeId,
        /// Its term and role.
        args: StallArgs,
    },
    /// A request will get no reply. It may have been received.
    Failed {
        /// The receiver.
        to: NodeId,
        /// The request.
        sent: Sent,
    },
    /// The round trip of a request that carried neither entries nor a piece of a snapshot. The host reports it before
    /// the reply itself.
    RoundTrip {
        /// The node that has replied.
        with: NodeId,
        /// The time from the request to the reply, in microseconds.
        us: u64,
    },
    /// A piece of a snapshot was not sent, because the host no longer has that snapshot.
    SnapshotGone {
        /// The intended receiver.
        to: NodeId,
        /// The request.
        sent: Sent,
    },
    /// The host has read entries for [`Effects::loads`].
    Loaded {
        /// The node that needs them.
        to: NodeId,
        /// What the core has asked for.
        span: EntrySpan,
        /// The first entries of the span. Empty if they were compacted or truncated meanwhile.
        entries: Vec<Entry>,
    },
    /// Clients propose these commands; see [`Effects::proposed`].
    Propose(Vec<Command>),
    /// A client wants to read; see [`Effects::reads`].
    Read(Token),
    /// The disk has synced everything up to this position.
    Durable(Position),
    /// The disk has synced this snapshot of the node's own state, so the entries that it covers can go.
    SnapshotSaved(SnapshotMeta),
    /// The disk has lost the received part of a snapshot, so the node needs it from the beginning.
    SnapshotGivenUp,
    /// The disk has become full, or has space again.
    Disk(DiskSpace),
    /// An operator, or a node of the cluster, requests a change of the membership; see [`Effects::changes`].
    Change {
        /// Identifies the change in [`Effects::changes`].
        token: Token,
        /// The change.
        change: MembershipChange,
    },
    /// Bootstraps a cluster with this membership, which must name this node as a voter. A node that has a log, a term
    /// or a membership ignores it.
    Found(Membership),
    /// Makes a leader hand over, to this node or to the one with the longest matching log.
    Transfer(Option<NodeId>),
}

/// Whether the disk has space for entries. Votes always have space, in a reserve that the storage keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskSpace {
    /// There is space.
    Free,
    /// The disk is full.
    Full,
}

/// What the host must do after a step, in any order.
///
/// Messages that must wait for the disk are not among them: the core holds these until [`Input::Durable`] names their
/// position. So the host cannot send anything too early.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Effects {
    /// Write and sync this, after everything before it, and then report [`Input::Durable`].
    pub persist: Option<Persist>,
    /// Send these. The host fills in `data` and `last` of a [`Request::Snapshot`], from the snapshot's bytes at
    /// `offset`.
    pub requests: Vec<(NodeId, Request)>,
    /// Read these evicted entries from the disk for these nodes, and report [`Input::Loaded`] for each.
    pub loads: Vec<(NodeId, EntrySpan)>,
    /// Send these replies.
    pub replies: Vec<(Token, Reply)>,
    /// The result of [`Input::Propose`].
    pub proposed: Option<ProposalResult>,
    /// The results of reads, perhaps from earlier steps.
    pub reads: Vec<(Token, ReadResult)>,
    /// The results of changes of the membership, perhaps from earlier steps.
    pub changes: Vec<(Token, ChangeResult)>,
    /// Events for tasks that wait for entries or watch the node.
    pub events: Vec<Event>,
}

/// One step of the ordered stream to the disk.
#[derive(Clone, Debug, PartialEq)]
pub struct Persist {
    /// One more than that of the previous `Persist`.
    pub position: Position,
    /// What to write, in order; all or nothing if the disk can do that.
    pub ops: Vec<Op>,
}

/// What to write to the disk.
#[derive(Clone, Debug, PartialEq)]
pub enum Op {
    /// The term and the vote in it.
    Vote {
        /// The term that the node is in.
        term: Term,
        /// The candidate that has the node's vote in that term.
        voted_for: Option<NodeId>,
    },
    /// Remove the entries from this index on.
    Truncate(Index),
    /// Add entries at the end of the log.
    Append {
        /// The index of the first one, one after the last entry of the log.
        first: Index,
        /// At least one.
        entries: Vec<Entry>,
    },
    /// Keep a piece of a snapshot that is being received. Offset 0 starts over.
    SnapshotPiece {
        /// Which snapshot.
        snapshot: SnapshotMeta,
        /// The offset of the piece in the snapshot.
        offset: u64,
        /// The piece.
        data: SnapshotBytes,
        /// Whether this piece completes the snapshot.
        last: bool,
    },
    /// Replace the state with the received snapshot.
    Install {
        /// Which snapshot.
        snapshot: SnapshotMeta,
        /// Whether the log keeps the entries after the snapshot; otherwise it becomes empty.
        keep_suffix: bool,
    },
    /// Remove the entries up to this one, which a snapshot covers.
    Compact {
        /// The last entry to remove.
        index: Index,
        /// The term of that entry.
        term: Term,
    },
}

/// The result of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalResult {
    /// The commands are in this node's log and may be committed.
    Accepted {
        /// The index of the first command.
        first: Index,
        /// The term of their entries. An entry of another term at the same index is a different one.
        term: Term,
    },
    /// The commands are in no log, and never will be.
    Refused(ClientRefusal),
}

/// The result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadResult {
    /// A state machine that has applied the log up to this index has everything that was committed when the read was
    /// requested.
    Ready(Index),
    /// This node cannot serve the read.
    Refused(ClientRefusal),
}

/// Why a client's proposal or read was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientRefusal {
    /// This node does not lead. The leader, if it is known, does.
    #[error("this node is not the leader{}", .0.map(|id| format!(": node {id} is")).unwrap_or_default())]
    NotLeader(Option<NodeId>),
    /// This node is handing its leadership over.
    #[error("this node is handing its leadership over")]
    Transferring,
    /// Too much is pending: [`RaftConfig::uncommitted_bytes_max`](super::RaftConfig::uncommitted_bytes_max) or
    /// [`RaftConfig::reads_max`](super::RaftConfig::reads_max).
    #[error("too many commands or reads are pending")]
    TooMuch,
    /// The disk is full.
    #[error("the disk is full")]
    DiskFull,
}

/// A change in a node, for tasks that wait for entries or watch the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The node's role, its term or the leader that it follows has changed.
    State {
        /// The node's role.
        role: RaftRole,
        /// Its term.
        term: Term,
        /// The leader of that term, if it is known.
        leader: Option<NodeId>,
    },
    /// The newest membership in the log has changed, or is now known to be committed; see
    /// [`Core::membership`](super::Core::membership).
    Membership,
    /// Another node has lost entries that it had acknowledged: its disk has lost data.
    LostData(NodeId),
    /// The leader has a different entry at this index than the one that this node knows to be committed. One of the two
    /// has lost data, and this node cannot follow any longer.
    Contradicted {
        /// The index of the entry.
        index: Index,
    },
    /// Entries up to this index are committed.
    Committed(Index),
    /// The entries from this index on were removed from this node's log. They were not committed, but another node may
    /// have them and still get them committed. So a client that waits for one of them has learned nothing.
    Truncated(Index),
}

/// The role of a node in its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftRole {
    /// It follows a leader or waits for one.
    Follower,
    /// It asks whether it would win an election.
    PreCandidate,
    /// It asks for votes.
    Candidate,
    /// It leads.
    Leader,
}
