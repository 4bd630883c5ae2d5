//! The `rsm` methods of a node, which clients of the cluster call. They are answered by this node alone: a client
//! follows the hints in the errors to the leader. Only those for operators are forwarded.

use std::sync::Arc;

use traitwire::{RpcError, RpcResult};

use super::backups::Backups;
use super::freshness::Freshness;
use super::leader::{DynLeaderClient, Route};
use super::metrics::Noted;
use super::others::Others;
use crate::access::caller_name::{self, CALLER_BYTES_MAX};
use crate::core::RaftRole;
use crate::rsm::DynRsm;
use crate::services::raft::Member;
use crate::services::rsm::{
    BatchReply, DropKeysArgs, ForwardArgs, KeyHolder, KeyHoldersReply, NodeRole, OverviewArgs, OverviewReply,
    PauseArgs, QueryArgs, QueryBatchArgs, QueryReply, ReadIndexReply, ReplyErr, Rsm, RsmStub, SessionReply, SpaceReply,
    StatusReply, SubmitArgs, SubmitBatchArgs, SubmitReply, UnreachablePeer, VersionsReply,
};

/// Serves the state machine and its backups.
#[derive(Clone)]
pub(crate) struct NodeService {
    pub(super) rsm: Arc<DynRsm>,
    pub(super) leader: DynLeaderClient,
    pub(super) others: Arc<Others>,
    pub(super) backups: Arc<Backups>,
    pub(super) freshness: Arc<Freshness>,
    pub(super) noted: Arc<Noted>,
}

/// What a node answers at `/status`.
#[derive(serde::Serialize)]
pub(super) struct StatusPage {
    #[serde(flatten)]
    status: StatusReply,
    #[serde(flatten)]
    versions: VersionsReply,
    #[serde(flatten)]
    space: SpaceReply,
    pending_timers: usize,
    next_timer_ms: Option<u128>,
}

pub(super) fn status_page(rsm: &DynRsm) -> StatusPage {
    let pending_timers = rsm.effects().timer_count();
    let next_timer_ms = rsm.next_timer_in().map(|wait| wait.as_millis());
    StatusPage { status: status(rsm), versions: rsm.versions(), space: rsm.space(), pending_timers, next_timer_ms }
}

/// The status of a node.
pub(super) fn status(rsm: &DynRsm) -> StatusReply {
    let raft = rsm.raft();
    let status = raft.status();
    let role = match status.role {
        RaftRole::Leader => NodeRole::Leader,
        // In the core a learner is a follower without a vote, and operators need to tell them apart.
        _ if !status.is_voter => NodeRole::Learner,
        RaftRole::Follower => NodeRole::Follower,
        RaftRole::PreCandidate | RaftRole::Candidate => NodeRole::Candidate,
    };
    let (incarnation, cluster_id) = raft.profile().ids();
    StatusReply {
        id: raft.id(),
        role,
        term: status.term,
        leader: status.leader,
        commit_index: status.commit_index,
        applied_index: rsm.applied_index(),
        last_log_index: status.last_index,
        snapshot_index: status.snapshot_index,
        state_check: rsm.state_check(),
        cluster_id,
        incarnation,
        commands: (rsm.machine_type().command_names)().into_iter().map(str::to_owned).collect(),
        problem: raft.problems().all(),
    }
}

#[traitwire::async_trait]
impl Rsm for NodeService {
    async fn open_session(&self) -> Result<SessionReply, ReplyErr> {
        Ok(SessionReply { session: self.rsm.open_session().await? })
    }

    async fn submit(&self, args: SubmitArgs) -> Result<SubmitReply, ReplyErr> {
        // An entry stays in the log of every node, so `submit_raw` checks the command before it gets there.
        Ok(SubmitReply { reply: self.rsm.submit_raw(&args.command, args.ticket).await? })
    }

    async fn query(&self, args: QueryArgs) -> Result<QueryReply, ReplyErr> {
        Ok(QueryReply { answer: self.rsm.query_raw(&args.question).await? })
    }

    async fn submit_batch(&self, args: SubmitBatchArgs) -> Result<BatchReply, ReplyErr> {
        Ok(BatchReply { outcomes: self.rsm.submit_batch(args).await? })
    }

    async fn query_batch(&self, args: QueryBatchArgs) -> Result<BatchReply, ReplyErr> {
        Ok(BatchReply { outcomes: self.rsm.query_batch(&args.questions).await? })
    }

    async fn read_index(&self) -> Result<ReadIndexReply, ReplyErr> {
        Ok(ReadIndexReply { index: self.rsm.read_index().await? })
    }

    async fn status(&self) -> RpcResult<StatusReply> {
        Ok(status(&self.rsm))
    }

    async fn versions(&self) -> RpcResult<VersionsReply> {
        Ok(self.rsm.versions())
    }

    async fn overview(&self, args: OverviewArgs) -> RpcResult<OverviewReply> {
        self.overview_of(args).await
    }

    async fn probe(&self, members: Vec<Member>) -> RpcResult<Vec<UnreachablePeer>> {
        self.probe_members(members).await
    }

    async fn key_holders(&self) -> RpcResult<KeyHoldersReply> {
        Ok(KeyHoldersReply::new(self.rsm.key_holders()))
    }

    async fn drop_keys(&self, args: DropKeysArgs) -> RpcResult<KeyHolder> {
        if args.anonymous == args.caller.is_some() {
            return Err(RpcError::invalid_argument("set either `caller` or `anonymous`"));
        }
        // The name goes into the log.
        if args.caller.as_ref().is_some_and(|name| name.len() > CALLER_BYTES_MAX) {
            return Err(RpcError::invalid_argument(format!("a caller's name has at most {CALLER_BYTES_MAX} bytes")));
        }
        let args = &args;
        let ask = |route: Route<RsmStub>| async move {
            match route {
                Route::Local => self.rsm.drop_keys(args.caller.clone()).await,
                Route::Remote(stub) => Ok(stub.drop_keys(args.clone()).await?),
            }
        };
        // The 0 is the size of the command, by which the time limit grows.
        Ok(self.leader.call(0, ask).await?)
    }

    async fn pause(&self, args: PauseArgs) -> RpcResult<()> {
        let args = &args;
        let ask = |route: Route<RsmStub>| async move {
            match route {
                Route::Local => self.rsm.pause(args, caller_name::current(self.rsm.raft().cluster())).await,
                Route::Remote(stub) => Ok(stub.pause(args.clone()).await?),
            }
        };
        // The 0 is the size of the command, by which the time limit grows.
        Ok(self.leader.call(0, ask).await?)
    }

    /// On a node with replicated services, `Layered` answers this instead.
    async fn forward(&self, _: ForwardArgs) -> Result<BatchReply, ReplyErr> {
        Err(ReplyErr::Failed(RpcError::unimplemented("this node has no replicated services").not_executed()))
    }

    async fn retry_timers(&self) -> RpcResult<()> {
        let ask = |route: Route<RsmStub>| async move {
            match route {
                Route::Local => self.rsm.retry_timers().await,
                Route::Remote(stub) => Ok(stub.retry_timers().await?),
            }
        };
        // The 0 is the size of the command, by which the time limit grows.
        Ok(self.leader.call(0, ask).await?)
    }

    async fn reset_date(&self) -> RpcResult<()> {
        let ask = |route: Route<RsmStub>| async move {
            match route {
                Route::Local => self.rsm.reset_date().await,
                Route::Remote(stub) => Ok(stub.reset_date().await?),
            }
        };
        // The 0 is the size of the command, by which the time limit grows.
        Ok(self.leader.call(0, ask).await?)
    }
}
