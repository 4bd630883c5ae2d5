//! The `member` methods of a node, which list and change the members of the cluster.

mod changes;
mod joining;
mod list;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use traitwire::RpcStream;

use self::list::list;
use super::leader::Route;
use super::others::Others;
use crate::access::permissions::WatchPermit;
use crate::rsm::{DynRsm, deadline_within};
use crate::services::member::{
    AddMemberArgs, MemberErr, MemberIdArgs, MemberList, MemberReply, Members, MembersStub, ReplaceMemberArgs,
    TransferArgs, TransferReply,
};
use crate::services::raft::{Goal, Member};

/// The pause before the leader is called again, if there was none or it was not ready.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How long such a call is repeated. The caller may go on for longer.
const RETRY_TIME: Duration = Duration::from_secs(3);

/// How long a change may take, unless the caller sets an earlier deadline.
const CHANGE_TIME: Duration = Duration::from_secs(30);
/// How often the members are polled for callers that watch them.
const WATCH_PAUSE: Duration = Duration::from_millis(500);
/// How long a list may take.
const LIST_TIME: Duration = Duration::from_secs(2);

/// Serves the `member` methods. A node that does not lead forwards them to the leader.
pub(super) struct MemberService {
    pub(super) rsm: Arc<DynRsm>,
    pub(super) others: Arc<Others>,
}

impl MemberService {
    /// Calls `local` if this node leads, and otherwise `remote` with a stub of the leader. Repeats the call for a while
    /// if it had no effect and may soon succeed. All of this takes at most `time`. Fails at once if this node knows
    /// that it will not soon reach a leader, for example because it is no longer a member.
    async fn at_leader<T, F, G>(
        &self,
        time: Duration,
        local: impl Fn() -> F,
        remote: impl Fn(MembersStub) -> G,
    ) -> Result<T, MemberErr>
    where
        F: Future<Output = Result<T, MemberErr>>,
        G: Future<Output = Result<T, MemberErr>>,
    {
        let end = deadline_within(time);
        let retry_until = end.min(Instant::now() + RETRY_TIME);
        loop {
            if let Some(message) = self.reason_for_no_leader() {
                return Err(MemberErr::NoAnswer { message, submitted: false, cause: None });
            }
            let call = async {
                match self.leader() {
                    Some(Route::Local) => local().await,
                    Some(Route::Remote(stub)) => remote(stub).await,
                    None => Err(MemberErr::NotLeader { leader: None }),
                }
            };
            let error = match timeout_at(end, call).await {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(error)) => error,
                Err(_) => MemberErr::NoAnswer { message: "no answer in time".to_owned(), submitted: true, cause: None },
            };
            // A new leader is ready once it has committed an entry of its own term, which takes a round trip.
            if !error.is_transient() || Instant::now() + RETRY_PAUSE >= retry_until {
                return Err(error);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Why this node will not soon reach a leader: it is not a member, or its URL for the leader is wrong. `None` if
    /// it knows no such reason.
    fn reason_for_no_leader(&self) -> Option<String> {
        let raft = self.rsm.raft();
        let is_outside = raft.status().leader.is_none() && !raft.membership().borrow().is_member;
        // `own` is the problem that keeps this node from taking part in its cluster.
        if is_outside { raft.problems().own() } else { raft.problems().leader_in_other_cluster(raft.status().leader) }
    }

    /// The leader, as far as this node knows.
    fn leader(&self) -> Option<Route<MembersStub>> {
        let leader = self.rsm.raft().status().leader?;
        if leader == self.rsm.raft().id() {
            return Some(Route::Local);
        }
        self.others.members(leader).map(Route::Remote)
    }

    /// The members as this node sees them.
    async fn local_list(&self) -> Result<MemberList, MemberErr> {
        let raft = self.rsm.raft();
        let cluster = raft.cluster().to_owned();
        let urls = self.others.urls();
        // The task that owns the Raft core runs the closure. `None` means that it has stopped.
        let listed = raft.inspect(move |core| list(cluster, core, |node| urls.get(&node).cloned())).await;
        listed.ok_or_else(stopping)
    }
}

fn stopping() -> MemberErr {
    MemberErr::NoAnswer { message: "the node is stopping".to_owned(), submitted: false, cause: None }
}

#[traitwire::async_trait]
impl Members for MemberService {
    async fn list(&self) -> Result<MemberList, MemberErr> {
        // Without a leader, an operator needs the list most. The view of this node is better than none.
        if self.rsm.raft().status().leader.is_none() {
            return self.local_list().await;
        }
        let remote = |stub: MembersStub| async move { stub.list().await };
        match self.at_leader(LIST_TIME, || self.local_list(), remote).await {
            Err(MemberErr::NotLeader { .. } | MemberErr::NoAnswer { .. }) => self.local_list().await,
            listed => listed,
        }
    }

    async fn watch(&self) -> Result<RpcStream<MemberList>, MemberErr> {
        let service = Self { rsm: self.rsm.clone(), others: self.others.clone() };
        // The stream sends the list whenever it differs, and closes if the caller's permissions change.
        Ok(WatchPermit::generate(async move |lists| {
            let mut last = None;
            loop {
                let list = service.list().await?;
                if last.as_ref() != Some(&list) {
                    last = Some(list.clone());
                    lists.send(list).await?;
                }
                sleep(WATCH_PAUSE).await;
            }
        }))
    }

    async fn add(&self, args: AddMemberArgs) -> Result<MemberReply, MemberErr> {
        let goal = if args.learner { Goal::Learn } else { Goal::Vote };
        let remote = |stub: MembersStub| {
            let args = args.clone();
            async move { stub.add(args).await }
        };
        self.at_leader(CHANGE_TIME, || self.add_as_leader(&args.url, goal), remote).await
    }

    async fn promote(&self, args: MemberIdArgs) -> Result<MemberReply, MemberErr> {
        let remote = |stub: MembersStub| async move { stub.promote(args).await };
        self.at_leader(CHANGE_TIME, || self.promote_as_leader(args), remote).await
    }

    async fn remove(&self, args: MemberIdArgs) -> Result<MemberReply, MemberErr> {
        let remote = |stub: MembersStub| async move { stub.remove(args).await };
        self.at_leader(CHANGE_TIME, || self.remove_as_leader(args), remote).await
    }

    async fn replace(&self, args: ReplaceMemberArgs) -> Result<MemberReply, MemberErr> {
        let remote = |stub: MembersStub| {
            let args = args.clone();
            async move { stub.replace(args).await }
        };
        self.at_leader(CHANGE_TIME, || self.replace_as_leader(args.id, &args.url), remote).await
    }

    async fn rejoin(&self, member: Member) -> Result<MemberReply, MemberErr> {
        if self.rsm.raft().status().leader.is_none() {
            // If this fails, the member may still be reached at a URL of the command line.
            let _ = self.follow_moved_member(&member).await;
        }
        let remote = |stub: MembersStub| {
            let member = member.clone();
            async move { stub.rejoin(member).await }
        };
        self.at_leader(CHANGE_TIME, || self.rejoin_as_leader(member.clone()), remote).await
    }

    async fn transfer(&self, args: TransferArgs) -> Result<TransferReply, MemberErr> {
        let remote = |stub: MembersStub| async move { stub.transfer(args).await };
        self.at_leader(CHANGE_TIME, || self.transfer_as_leader(args.id), remote).await
    }
}
