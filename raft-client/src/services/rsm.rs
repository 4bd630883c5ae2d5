//! The calls of clients to the nodes of a replicated state machine.

mod backups;
mod batch;
mod binary;
mod forward;
#[doc(hidden)]
pub mod input;
mod keys;
mod overview;
mod space;
mod versions;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use traitwire::{Code, Executed, RpcError, RpcResult};

use super::raft::{ClusterId, Incarnation, Index, Member, NodeId, Term};

pub use backups::{ArchiveStatus, BackupStatus};
pub use batch::{
    BATCH_ITEMS_MAX, BATCH_REPLY_BYTES, BatchOutcome, BatchReply, NumberedCommand, QueryBatchArgs, SubmitBatchArgs,
};
pub use binary::{BinaryStatus, NodeStanding};
pub use forward::ForwardArgs;
#[doc(hidden)]
pub use forward::{CommandKey, CommandOrigin, ForwardedCommand};
pub use keys::{DropKeysArgs, KeyHolder, KeyHoldersReply, KeySpace};
pub use overview::{LoadStep, OverviewArgs, OverviewReply, SnapshotLoad, UnreachablePeer};
pub use space::{SpaceReply, TableSpace};
pub use versions::{TimerCount, VersionInfo, VersionsReply};

/// A replicated state machine: every node of the cluster applies the commands that the leader accepts, in one order.
#[traitwire::service(prefix = "rsm", compat = "backward", internal)]
pub trait Rsm: Send + Sync {
    /// Opens a session. Within it, a command takes effect once, however often it is sent.
    #[rpc(timeout = "2s")]
    async fn open_session(&self) -> Result<SessionReply, ReplyErr>;

    /// Runs a command on every node and returns its reply.
    #[rpc(timeout = "30s")]
    async fn submit(&self, args: SubmitArgs) -> Result<SubmitReply, ReplyErr>;

    /// Queries the state. The answer reflects everything that was acknowledged before the call.
    #[rpc(read_only, timeout = "2s")]
    async fn query(&self, args: QueryArgs) -> Result<QueryReply, ReplyErr>;

    /// Runs several commands of a session. If one of them is malformed, none runs.
    #[rpc(timeout = "30s")]
    async fn submit_batch(&self, args: SubmitBatchArgs) -> Result<BatchReply, ReplyErr>;

    /// Answers several queries. The answers reflect everything that was acknowledged before the call.
    #[rpc(read_only, timeout = "2s")]
    async fn query_batch(&self, args: QueryBatchArgs) -> Result<BatchReply, ReplyErr>;

    /// Returns the index up to which a node must apply the log to see everything that was acknowledged before the call.
    #[rpc(read_only, timeout = "2s")]
    async fn read_index(&self) -> Result<ReadIndexReply, ReplyErr>;

    /// Returns the role, term and progress of this node.
    #[rpc(read_only, timeout = "2s")]
    async fn status(&self) -> RpcResult<StatusReply>;

    /// Returns the versions of the services of this node.
    #[rpc(read_only, timeout = "2s")]
    async fn versions(&self) -> RpcResult<VersionsReply>;

    /// Runs the timers that have panicked again. Only for admins.
    #[rpc(timeout = "2s")]
    async fn retry_timers(&self) -> RpcResult<()>;

    /// Sets the date that commands see to the leader's system time, even if that is earlier. Only for admins.
    #[rpc(timeout = "2s")]
    async fn reset_date(&self) -> RpcResult<()>;

    /// Runs the commands that a follower has received for replicated services. Only for nodes.
    #[rpc(timeout = "30s")]
    async fn forward(&self, args: ForwardArgs) -> Result<BatchReply, ReplyErr>;

    /// Describes this node, or asks another member for a caller that cannot reach it.
    ///
    /// Fails with `failed_precondition` if that member does not answer.
    #[rpc(read_only, timeout = "10s")]
    async fn overview(&self, args: OverviewArgs) -> RpcResult<OverviewReply>;

    /// Returns the members that an empty node cannot reach. A leader asks before it adds the node. Only for nodes.
    #[rpc(timeout = "10s")]
    async fn probe(&self, members: Vec<Member>) -> RpcResult<Vec<UnreachablePeer>>;

    /// Returns the callers whose idempotency keys take the most. Only for admins.
    #[rpc(read_only, timeout = "2s")]
    async fn key_holders(&self) -> RpcResult<KeyHoldersReply>;

    /// Drops the idempotency keys of one caller, so that retries of its commands run again. Returns what it held just
    /// before. Only for admins.
    #[rpc(timeout = "2s")]
    async fn drop_keys(&self, args: DropKeysArgs) -> RpcResult<KeyHolder>;

    /// Has the cluster refuse a command as not executed or hold a timer or a task, or run it again. Only for admins.
    #[rpc(timeout = "2s")]
    async fn pause(&self, args: PauseArgs) -> RpcResult<()>;
}

/// Which method to pause or to resume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PauseArgs {
    /// The name of a command, a timer or a task on the wire, or `*` for all of them.
    pub method: String,
    /// The reason that refused callers get, in at most 256 bytes. Null resumes the method.
    pub reason: Option<String>,
}

impl PauseArgs {
    /// Pauses a method, and tells its callers this reason.
    pub fn pause(method: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { method: method.into(), reason: Some(reason.into()) }
    }

    /// Resumes a method.
    pub fn resume(method: impl Into<String>) -> Self {
        Self { method: method.into(), reason: None }
    }
}

/// An open session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionReply {
    /// Names the session in request ids.
    pub session: u64,
}

/// A command, with a request id if it may be sent again.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SubmitArgs {
    /// Identifies the command within a session. Without a request id, a command takes effect each time it is sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ticket: Option<Ticket>,
    /// The command, in the format of the state machine.
    pub command: Box<RawValue>,
}

/// Identifies a command within a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Ticket {
    /// The session.
    pub session: u64,
    /// The number of the command, counted from 1. A client uses each number once.
    pub number: u64,
    /// The client has received the replies to all commands below this number. The nodes may forget them.
    pub answered_below: u64,
}

/// The reply of the state machine.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SubmitReply {
    /// The reply, in the format of the state machine.
    pub reply: Box<RawValue>,
}

/// A query.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryArgs {
    /// The query, in the format of the state machine.
    pub question: Box<RawValue>,
}

/// The answer to a query.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct QueryReply {
    /// The answer, in the format of the state machine.
    // If the JSON begins with this field, clients assume that it is the only one. So a new field must precede it.
    pub answer: Box<RawValue>,
}

/// The index up to which the log must be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReadIndexReply {
    /// The index.
    pub index: Index,
}

/// The role, term and progress of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StatusReply {
    /// The node.
    pub id: NodeId,
    /// Its role in its term.
    pub role: NodeRole,
    /// Its term.
    pub term: Term,
    /// The leader of the term; null when it is not known.
    pub leader: Option<NodeId>,
    /// The last index that is known to be committed.
    pub commit_index: Index,
    /// The last index that the state machine has applied.
    pub applied_index: Index,
    /// The index of the last entry of the log.
    pub last_log_index: Index,
    /// The last index in the newest snapshot; 0 without one.
    pub snapshot_index: Index,
    /// How the state of this node compares with those of the others; absent until they are compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_check: Option<StateCheck>,
    /// The id of the node's cluster. Absent until the node belongs to one, and in clusters without an id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<ClusterId>,
    /// Identifies the node's data directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incarnation: Option<Incarnation>,
    /// The names of the commands that the node's version understands. Absent if they have no names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<String>,
    /// What keeps the node from taking part, or what it has noticed that needs an operator, and what to do. Absent if
    /// all is well.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// How the state of a node compares with those of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StateCheck {
    /// The index of the entry after which the states were compared.
    pub index: Index,
    /// The result of the comparison.
    pub agreement: Agreement,
}

/// The result of comparing the states of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Agreement {
    /// A majority has the same state as this node.
    Agreed,
    /// No majority has the same state, so the right one is unknown.
    Disputed,
    /// A majority has another state than this node. If its replies differ too, the node stops.
    Differs,
}

/// The role of a node in its term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    /// It accepts commands.
    Leader,
    /// It follows a leader, or waits for one.
    Follower,
    /// It campaigns.
    Candidate,
    /// It receives the log but does not vote.
    Learner,
}

/// Why there is no reply, and whether the command may still take effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum ReplyErr {
    /// The node does not lead.
    #[error("{}", wrong_leader(*leader))]
    WrongLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
        /// Whether the command may be in the log, and take effect.
        submitted: bool,
    },
    /// The session does not exist or has ended. This copy of the command has not taken effect; an earlier one may have.
    #[error("the session has ended: open a new one")]
    NoSession,
    /// The session has too many commands whose replies the client may still need. This one has not taken effect.
    #[error("too many commands of the session are not answered")]
    TooManyUnanswered,
    /// The node is overloaded, or its disk is full. The command has not taken effect.
    #[error("{0}")]
    Exhausted(String),
    /// The command is invalid. It has not taken effect.
    #[error("{0}")]
    Invalid(String),
    /// Some voter runs a version that does not know the command yet. The command has not taken effect.
    #[error("{0}")]
    NotYetKnown(String),
    /// The query has returned this error, the command has panicked, or the caller may not make the call.
    #[error(transparent)]
    Failed(RpcError),
    /// There was no reply in time, or the node is stopping.
    #[error("{message}")]
    NoAnswer {
        /// What happened.
        message: String,
        /// Whether the command may be in the log, and take effect.
        submitted: bool,
        /// The error of the call, if the call itself has failed. It is not sent.
        #[serde(skip)]
        cause: Option<RpcError>,
    },
    /// The server has no replicated state machine. Only clients create this, from the error of such a server.
    #[error("{}", .0.message())]
    #[serde(skip)]
    Unimplemented(RpcError),
}

/// The reason of [`ReplyErr::NoSession`] while it travels as an [`RpcError`].
pub(crate) const NO_SESSION: &str = "no_session";

/// How the error for a reused key begins in every release. [`ReplyErr`] cannot get a variant for it.
const KEY_REUSED: &str = "this idempotency key was used with another method or other arguments";

fn wrong_leader(leader: Option<NodeId>) -> String {
    match leader {
        Some(leader) => format!("node {leader} leads, not the one that was asked"),
        None => "no leader is known: a quorum of the nodes may be down or out of reach".to_owned(),
    }
}

impl ReplyErr {
    /// Whether the command may be in the log, and take effect.
    pub fn may_be_submitted(&self) -> bool {
        match self {
            Self::WrongLeader { submitted, .. } | Self::NoAnswer { submitted, .. } => *submitted,
            Self::NoSession
            | Self::TooManyUnanswered
            | Self::Exhausted(_)
            | Self::Invalid(_)
            | Self::NotYetKnown(_) => false,
            Self::Failed(error) | Self::Unimplemented(error) => error.executed() == Executed::Unknown,
        }
    }

    /// The error for an idempotency key that belongs to another command.
    #[doc(hidden)]
    pub fn key_reused() -> Self {
        Self::Invalid(format!(
            "{KEY_REUSED}, and that earlier command has run. To get its reply, send it again unchanged. Use a new key \
             only if this is a further command"
        ))
    }

    #[doc(hidden)]
    pub fn is_key_reused(&self) -> bool {
        matches!(self, Self::Invalid(message) if message.starts_with(KEY_REUSED))
    }

    /// Turns the error of an earlier step, such as opening a session, into that of a command that was not sent yet.
    #[doc(hidden)]
    pub fn not_submitted(self) -> Self {
        match self {
            Self::WrongLeader { leader, .. } => Self::WrongLeader { leader, submitted: false },
            Self::NoAnswer { message, cause, .. } => Self::NoAnswer { message, submitted: false, cause },
            Self::Failed(error) => Self::Failed(error.not_executed()),
            other => other,
        }
    }

    /// The error of one node as an error of its cluster. However the call to that node has failed, another node may
    /// answer, so the cluster is `unavailable` and callers try again.
    #[doc(hidden)]
    pub fn for_cluster(self) -> Self {
        match self {
            Self::NoAnswer { message, submitted, .. } => Self::NoAnswer { message, submitted, cause: None },
            other => other,
        }
    }
}

/// An [`RpcError`] keeps its code, its message and `executed` if it is converted back.
impl From<RpcError> for ReplyErr {
    /// Classifies the error of a call. A refusal gets the variant for its reason, or `Failed` if there is none. Any
    /// other error becomes `NoAnswer`, which says whether the command may still take effect.
    fn from(error: RpcError) -> Self {
        match error.code() {
            // A proxy's redirect is no node's refusal, and its own error says more.
            Code::FailedPrecondition if error.refusal().is_some() => Self::Failed(error),
            // `Invalid`, `NotYetKnown` and `Exhausted` promise that the command has not taken effect, hence the guards.
            // Their codes are those that the opposite conversion gives them.
            Code::InvalidArgument if error.executed() == Executed::No => Self::Invalid(error.message().to_owned()),
            Code::FailedPrecondition if error.executed() == Executed::No => {
                Self::NotYetKnown(error.message().to_owned())
            }
            Code::Unimplemented => Self::Unimplemented(error),
            Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated => Self::Failed(error),
            // A layer has refused the call, as it would on every other node.
            Code::NotFound if error.executed() == Executed::No => Self::Failed(error),
            Code::ResourceExhausted if error.executed() == Executed::No => Self::Exhausted(error.message().to_owned()),
            _ => {
                let submitted = error.executed() == Executed::Unknown;
                // Only the message is sent on, so it names every code that says more than "no answer".
                let message = match error.code() {
                    Code::Unavailable | Code::DeadlineExceeded => error.message().to_owned(),
                    _ => error.to_string(),
                };
                Self::NoAnswer { message, submitted, cause: Some(error) }
            }
        }
    }
}

impl From<ReplyErr> for RpcError {
    fn from(error: ReplyErr) -> Self {
        let message = error.to_string();
        let converted = match &error {
            ReplyErr::Exhausted(_) | ReplyErr::TooManyUnanswered => Self::resource_exhausted(message),
            ReplyErr::Invalid(_) if error.is_key_reused() => {
                Self::invalid_argument(message).with_reason("idempotency_key_reused")
            }
            ReplyErr::Invalid(_) => Self::invalid_argument(message),
            ReplyErr::NotYetKnown(_) => Self::new(Code::FailedPrecondition, message),
            // `submitted` decides below whether the command may have run, so what the cause says of it is reset.
            ReplyErr::NoAnswer { cause: Some(cause), .. } => cause.clone().maybe_executed(),
            ReplyErr::Failed(error) | ReplyErr::Unimplemented(error) => return error.clone(),
            ReplyErr::NoSession => Self::unavailable(message).with_reason(NO_SESSION),
            ReplyErr::WrongLeader { .. } | ReplyErr::NoAnswer { .. } => Self::unavailable(message),
        };
        // Without `not_executed`, the command counts as possibly executed.
        if error.may_be_submitted() { converted } else { converted.not_executed() }
    }
}

#[cfg(test)]
mod tests {
    use traitwire::{Code, Executed, RpcError};

    use super::ReplyErr;
    use crate::services::member::MemberErr;

    #[test]
    fn conversions_keep_the_code_the_message_and_whether_the_call_was_executed() {
        assert_eq!(Code::ALL.len(), 16);
        for &code in Code::ALL {
            let error = RpcError::new(code, "why");
            for error in [error.clone().not_executed(), error.maybe_executed()] {
                let reply = ReplyErr::from(error.clone());
                assert_eq!(reply.may_be_submitted(), error.executed() == Executed::Unknown, "{error:?}");
                assert_eq!(RpcError::from(reply), error);
                assert_eq!(RpcError::from(MemberErr::from(error.clone())), error);
            }
        }
    }

    #[test]
    fn a_cluster_is_unavailable_if_a_call_to_its_node_fails() {
        let error = ReplyErr::from(RpcError::internal("why")).for_cluster();
        assert_eq!(RpcError::from(error), RpcError::unavailable("internal: why"));
    }
}
