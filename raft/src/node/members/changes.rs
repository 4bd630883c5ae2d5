//! Changes of the members, as the leader makes them.

use std::time::Duration;

use tokio::time::sleep;
use traitwire::log::Excerpt;
use traitwire::{Code, RpcError};

use super::MemberService;
use super::joining::{Cluster, Joining, decide, is_at};
use super::list::addresses;
use crate::ChangeError;
use crate::core::{ChangeRefusal, MEMBERS_MAX, MembershipChange, URL_BYTES_MAX};
use crate::outbound::node_client;
use crate::services::member::{
    ChangeStep, MemberAddress, MemberChange, MemberErr, MemberIdArgs, MemberList, MemberReply, TransferReply,
};
use crate::services::raft::{Goal, IdentifyReply, Member, Membership, NodeId, Raft as _, RaftStub};
use crate::services::rsm::{Rsm as _, RsmStub, UnreachablePeer};
use crate::url::ServerUrl;

/// How long a node may take to identify itself.
const IDENTIFY_TIME: Duration = Duration::from_secs(5);
/// The longest wait for the leader to notice that a node has died.
const NOTICE_TIME_MAX: Duration = Duration::from_secs(10);

/// How long a leader waits to hear of its successor.
const SUCCESSOR_TIME: Duration = Duration::from_secs(3);

impl MemberService {
    /// Adds the node at a URL as a learner. `goal` is what it becomes once it has caught up.
    pub(super) async fn add_as_leader(&self, url: &str, goal: Goal) -> Result<MemberReply, MemberErr> {
        let url: ServerUrl = url.parse().map_err(|error| MemberErr::InvalidUrl(format!("{error}")))?;
        let node = identify(self.rsm.raft(), &url).await?;
        let joining = || {
            let membership = self.membership();
            let raft = self.rsm.raft();
            decide(&Cluster { name: raft.cluster(), membership: &membership, leader: raft.id() }, &url, &node, goal)
        };
        let changed = match joining().map_err(|refusal| refusal.into_error(&url))? {
            Joining::IsMember(id) => return Ok(unchanged(id)),
            Joining::Returns(member) => self.change(member.id, MembershipChange::Rejoin(member)).await,
            Joining::New(member) => {
                self.check_that_it_reaches_members(&member).await?;
                self.change(member.id, MembershipChange::Add(member)).await
            }
        };
        // An identical call may have added the node meanwhile. Then this one succeeds too.
        if may_have_lost_race(&changed)
            && let Ok(Joining::IsMember(id)) = joining()
        {
            return Ok(unchanged(id));
        }
        changed
    }

    /// Refuses a node that cannot call a live member. The cluster would look healthy until its leader changes.
    async fn check_that_it_reaches_members(&self, new: &Member) -> Result<(), MemberErr> {
        let raft = self.rsm.raft();
        let list = self.local_list().await?;
        let is_alive = |id| list.members.iter().any(|listed| listed.id == id && listed.reachable == Some(true));
        let mut members = self.membership().members;
        // The new node need not reach a member that is down, or the one that it replaces.
        members.retain(|member| is_alive(member.id) && new.goal != Goal::Replace(member.id));
        let node = RsmStub::new(node_client(raft.profile().http.as_ref(), raft.id(), &new.url).build());
        // If the call itself fails, as when a layer refuses it, the node is admitted without this check.
        for UnreachablePeer { id, url, reason, .. } in node.probe(members).await.unwrap_or_default() {
            // A member that has just died is still listed as reachable. If this leader cannot reach it either, the new
            // node is not at fault.
            if let Some(probe) = self.others.probe(id)
                && probe.await.is_err()
            {
                continue;
            }
            let reason = format!(
                "it cannot reach node {id} at {}: {}; fix the network or the certificate, or restart node {id} with \
                 the right URL in `--peers`",
                Excerpt(&url),
                Excerpt(&reason)
            );
            return Err(MemberErr::Unsuitable { url: new.url.clone(), reason });
        }
        Ok(())
    }

    /// Makes a learner a voter as soon as it has caught up. Succeeds without a change if that was already the plan.
    pub(super) async fn promote_as_leader(&self, args: MemberIdArgs) -> Result<MemberReply, MemberErr> {
        check_member(&self.membership(), args.id)?;
        let is_promoted = || {
            let membership = self.membership();
            membership.voters.contains(&args.id) || goal(&membership, args.id) != Goal::Learn
        };
        if is_promoted() {
            return Ok(unchanged(args.id));
        }
        let changed = self.change(args.id, MembershipChange::Promote(args.id)).await;
        if may_have_lost_race(&changed) && is_promoted() { Ok(unchanged(args.id)) } else { changed }
    }

    /// Hands the leadership to a voter, and waits until this node knows its successor. If `to` does not take over, the
    /// result is still `Ok`: the reply names the leader, and its `refusal` says why.
    pub(super) async fn transfer_as_leader(&self, to: Option<NodeId>) -> Result<TransferReply, MemberErr> {
        let raft = self.rsm.raft();
        let membership = self.membership();
        let reply = |leader, refusal: Option<&str>| Ok(TransferReply::new(leader, refusal.map(str::to_owned)));
        match to {
            Some(id) if id == raft.id() => return reply(id, None),
            Some(id) if !membership.voters.contains(&id) => {
                check_member(&membership, id)?;
                return reply(raft.id(), Some("a learner cannot lead: promote it first"));
            }
            None if membership.voters.len() == 1 => return reply(raft.id(), Some("there is no other voter")),
            Some(_) => {
                // The wait below shows whether the transfer has worked.
                let _ = raft.transfer(to).await;
            }
            // The caller has named no successor, so this node chooses one.
            None => self.rsm.hand_over().await,
        }
        let successor = async {
            loop {
                match raft.status().leader {
                    Some(leader) if leader != raft.id() => return leader,
                    Some(_) | None => sleep(super::RETRY_PAUSE).await,
                }
            }
        };
        match tokio::time::timeout(SUCCESSOR_TIME, successor).await {
            Ok(leader) if to.is_some_and(|to| to != leader) => reply(leader, Some("it has won the election instead")),
            Ok(leader) => reply(leader, None),
            Err(_) if raft.status().leader == Some(raft.id()) => {
                reply(raft.id(), Some("the other node has not taken over: it may be down"))
            }
            Err(_) => {
                Err(MemberErr::NoAnswer { message: "no leader is known yet".to_owned(), submitted: true, cause: None })
            }
        }
    }

    /// Removes a member, and waits until that is committed. It first sleeps for as long as a silent node counts as
    /// alive.
    pub(super) async fn remove_as_leader(&self, args: MemberIdArgs) -> Result<MemberReply, MemberErr> {
        check_member(&self.membership(), args.id)?;
        // A node that has just died still counts as alive. A removal that needs its vote could never be completed.
        if let Some(time) = self.rsm.raft().inspect(|core| core.alive_for()).await {
            sleep(time.min(NOTICE_TIME_MAX)).await;
        }
        self.change(args.id, MembershipChange::Remove(args.id)).await
    }

    /// Adds the node at a URL, which takes over the vote of node `id` once it has caught up.
    pub(super) async fn replace_as_leader(&self, id: NodeId, url: &str) -> Result<MemberReply, MemberErr> {
        let membership = self.membership();
        let new_url = url.parse::<ServerUrl>();
        let is_new = |member: &Member| member.id != id && new_url.as_ref().is_ok_and(|url| is_at(member, url));
        // The same call may have succeeded before, and its answer was lost. Then the old node has left, or leaves with
        // the joint configuration. The new node is a member already, so `add_as_leader` only confirms that.
        let leaves = !membership.voters.contains(&id) && !membership.learners.contains(&id);
        if leaves && membership.members.iter().any(is_new) {
            return self.add_as_leader(url, Goal::Vote).await;
        }
        check_member(&membership, id)?;
        if let Some(new) = membership.members.iter().find(|member| member.goal == Goal::Replace(id) && is_new(member)) {
            return Ok(unchanged(new.id));
        }
        if !membership.voters.contains(&id) {
            let reason = format!("node {id} does not vote; remove it, and then add this one");
            return Err(MemberErr::Unsuitable { url: url.to_owned(), reason });
        }
        let reply = self.add_as_leader(url, Goal::Replace(id)).await?;
        // That also succeeds for a node that is a member already, whose goal it does not change.
        let membership = self.membership();
        if membership.voters.contains(&id) && goal(&membership, reply.id) != Goal::Replace(id) {
            let reason = format!(
                "it is node {}, a member that was not added to replace node {id}; to drop node {id}, run `traitwire \
                 member remove {id}`",
                reply.id
            );
            return Err(MemberErr::Unsuitable { url: url.to_owned(), reason });
        }
        Ok(reply)
    }

    /// Takes back a member that has a new data directory or a new URL, after the node has confirmed its identity. The
    /// *incarnation* identifies a data directory. With a new one, a voter becomes a learner until it has caught up.
    pub(super) async fn rejoin_as_leader(&self, member: Member) -> Result<MemberReply, MemberErr> {
        let url: ServerUrl = member.url.parse().map_err(|error| MemberErr::InvalidUrl(format!("{error}")))?;
        let membership = self.membership();
        check_member(&membership, member.id)?;
        let known = membership.member(member.id);
        let is_same = |other: &Member| other.incarnation == member.incarnation && other.url == member.url;
        // There is nothing to do if the record is up to date, or if a joint configuration already brings this member
        // back (`incoming`): it then becomes a learner by itself.
        if known.is_some_and(is_same) || membership.incoming.as_deref().is_some_and(is_same) {
            return Ok(unchanged(member.id));
        }
        // Anybody can make this call. Only the node itself can confirm its identity: at the URL that it announces, or
        // else at the one that this leader uses for it.
        let node = match identify(self.rsm.raft(), &url).await {
            Ok(node) => node,
            Err(error) => self.identify_where_it_is_reached(member.id, &url).await.ok_or(error)?,
        };
        let unsuitable = |reason: String| MemberErr::Unsuitable { url: url.to_string(), reason };
        let is_confirmed = node.id == member.id && node.incarnation.is_some() && node.incarnation == member.incarnation;
        if !is_confirmed {
            return Err(unsuitable(format!("it is not node {} with that data directory", member.id)));
        }
        let has_other_cluster_id = node.cluster_id.is_some() && node.cluster_id != membership.cluster_id;
        if node.cluster != self.rsm.raft().cluster() || has_other_cluster_id {
            return Err(unsuitable("it belongs to another cluster".to_owned()));
        }
        match known {
            // The same data directory at another URL: the node has moved, and keeps its vote.
            Some(known) if known.incarnation == member.incarnation => {
                self.check_that_it_runs_once(known, &node).await?;
                let members = vec![Member { url: member.url, ..known.clone() }];
                // `Describe` only updates the records of members.
                self.change(member.id, MembershipChange::Describe { cluster_id: None, members }).await
            }
            // A new data directory: the node has forgotten its votes, and so must not vote before it has caught up.
            known => {
                // With another URL as well, the caller may be a second node that uses the id of a member.
                if let Some(known) = known
                    && known.incarnation.is_some()
                    && known.url != member.url
                {
                    // A caller with data has not lost its directory. It was removed, and its id belongs to a new voter
                    // since, which may just be restarting.
                    let was_removed = node.has_data && membership.voters.contains(&member.id);
                    if was_removed {
                        let reason = format!("it has another data directory, and its URL is {}", known.url);
                        return Err(MemberErr::Exists { id: known.id, reason });
                    }
                    self.check_that_old_node_is_gone(known).await?;
                }
                self.change(member.id, MembershipChange::Rejoin(member)).await
            }
        }
    }

    /// Calls a member at its new URL from now on, if it confirms its identity there, and no longer runs at the old one.
    /// Only a leader can record that URL, and the election of one may need this member's vote.
    pub(super) async fn follow_moved_member(&self, member: &Member) -> Result<(), MemberErr> {
        let membership = self.membership();
        let Some(known) = membership.member(member.id) else { return Ok(()) };
        let has_moved =
            known.incarnation.is_some() && known.incarnation == member.incarnation && known.url != member.url;
        if !has_moved || member.id == self.rsm.raft().id() {
            return Ok(());
        }
        let url: ServerUrl = member.url.parse().map_err(|error| MemberErr::InvalidUrl(format!("{error}")))?;
        let node = identify(self.rsm.raft(), &url).await?;
        if node.id == known.id && node.incarnation == known.incarnation {
            self.check_that_it_runs_once(known, &node).await?;
            self.rsm.raft().redirect(member.id, &member.url);
            self.others.redirect(member.id, &member.url, &membership);
        }
        Ok(())
    }

    /// Identifies a member at the URL that this node uses for it, which may come from the command line. `None` if that
    /// URL is unknown or equals `announced`, which the caller has tried already, or if the member does not answer.
    async fn identify_where_it_is_reached(&self, id: NodeId, announced: &ServerUrl) -> Option<IdentifyReply> {
        let url: ServerUrl = self.others.urls().get(&id)?.parse().ok()?;
        if url == *announced {
            return None;
        }
        identify(self.rsm.raft(), &url).await.ok()
    }

    /// Refuses to replace a member by another node with the same id while that member answers.
    async fn check_that_old_node_is_gone(&self, known: &Member) -> Result<(), MemberErr> {
        let Ok(old) = known.url.parse() else { return Ok(()) };
        // A missing answer does not prove that the node is gone. Waiting for one would block the replacement of a dead
        // machine.
        match identify(self.rsm.raft(), &old).await {
            Ok(node) if node.id == known.id && node.incarnation == known.incarnation => {
                let reason = format!("it is alive at {old}; start the other node with a different `--id`");
                Err(MemberErr::Exists { id: known.id, reason })
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Refuses a new URL for a node that also runs at its old one. One of the two uses a copy of the data directory.
    async fn check_that_it_runs_once(&self, known: &Member, node: &IdentifyReply) -> Result<(), MemberErr> {
        let Ok(old) = known.url.parse() else { return Ok(()) };
        match identify(self.rsm.raft(), &old).await {
            // A `run` identifies one process. A copy has the same incarnation and another run.
            Ok(there) if node.incarnation.is_some_and(|own| there.is_copy_of(own, node.run)) => {
                let reason = format!("another process uses a copy of its data directory at {old}");
                Err(MemberErr::Exists { id: known.id, reason })
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// The newest membership that this node knows.
    fn membership(&self) -> Membership {
        self.rsm.raft().membership().borrow().membership.clone()
    }

    /// Makes a change that concerns the member `id`, and waits until it is committed.
    async fn change(&self, id: NodeId, change: MembershipChange) -> Result<MemberReply, MemberErr> {
        match self.rsm.raft().change(change).await {
            Ok(index) => Ok(MemberReply { id, index }),
            Err(error @ ChangeError::Unknown) => {
                Err(MemberErr::NoAnswer { message: error.to_string(), submitted: true, cause: None })
            }
            Err(ChangeError::Refused(refusal)) => Err(refused(id, refusal, &self.local_list().await?)),
        }
    }
}

/// Asks the node at a URL to identify itself.
async fn identify(raft: &crate::RaftHandle, url: &ServerUrl) -> Result<IdentifyReply, MemberErr> {
    let client = node_client(raft.profile().http.as_ref(), raft.id(), url.as_str()).build();
    // Only an option of the call replaces the timeout that the method declares.
    let options = traitwire::CallOptions::new().timeout(IDENTIFY_TIME);
    RaftStub::new(client).with(options).identify().await.map_err(|error: RpcError| {
        let url = url.to_string();
        match error.code() {
            Code::Unimplemented | Code::NotFound => MemberErr::Unsuitable {
                url,
                reason: "it does not answer `raft.identify`, so it is another kind of server, or a server with \
                         --memory: check the URL, and start the node with `serve --join URL`"
                    .to_owned(),
            },
            _ => MemberErr::Unreachable { url, reason: error.message().to_owned() },
        }
    })
}

/// The reply to a call that finds its change already made. Callers repeat calls whose answers were lost.
fn unchanged(id: NodeId) -> MemberReply {
    MemberReply { id, index: 0 }
}

/// Whether an identical concurrent call can have caused this refusal. Which refusal it causes depends on how far its
/// change has come.
fn may_have_lost_race(changed: &Result<MemberReply, MemberErr>) -> bool {
    matches!(changed, Err(MemberErr::InProgress(_) | MemberErr::Exists { .. } | MemberErr::NoMember { .. }))
}

fn check_member(membership: &Membership, id: NodeId) -> Result<(), MemberErr> {
    if membership.has(id) {
        return Ok(());
    }
    Err(MemberErr::NoMember { id, members: membership.nodes() })
}

/// What a learner becomes once it has caught up. `Goal::Learn`, to stay a learner, if the membership is from an
/// earlier version and does not say.
fn goal(membership: &Membership, id: NodeId) -> Goal {
    membership.member(id).map_or(Goal::Learn, |member| member.goal)
}

/// The error for a change of the member `id` that the Raft core has refused. `list` supplies details such as URLs:
/// `addresses` returns one entry for each id, even an unknown one.
fn refused(id: NodeId, refusal: ChangeRefusal, list: &MemberList) -> MemberErr {
    match refusal {
        ChangeRefusal::NotLeader(leader) => {
            let leader = leader.map(|leader| addresses(list, &[leader])[0].clone());
            MemberErr::NotLeader { leader }
        }
        ChangeRefusal::NotReady | ChangeRefusal::Transferring => MemberErr::NotReady,
        ChangeRefusal::InProgress { node } => {
            // The list adds details, unless it shows a change of another node than the core has named.
            let known = list.in_progress.filter(|change| node.is_none() || change.id == node);
            let step = known.map_or(ChangeStep::Committing, |change| change.step);
            MemberErr::InProgress(MemberChange { id: node.or(known.and_then(|change| change.id)), step })
        }
        ChangeRefusal::NoMember(id) => {
            MemberErr::NoMember { id, members: list.members.iter().map(|member| member.id).collect() }
        }
        ChangeRefusal::Exists(id) => {
            let reason = addresses(list, &[id])[0].url.clone().unwrap_or_default();
            MemberErr::Exists { id, reason }
        }
        ChangeRefusal::LastVoter => MemberErr::LastVoter { id },
        ChangeRefusal::NoMajority { missing } => {
            let missing: Vec<MemberAddress> = addresses(list, &missing);
            MemberErr::NoMajority { missing }
        }
        ChangeRefusal::DiskFull => MemberErr::DiskFull,
        ChangeRefusal::TooLarge => MemberErr::Unsuitable {
            url: addresses(list, &[id])[0].url.clone().unwrap_or_default(),
            reason: format!(
                "a cluster can have {MEMBERS_MAX} nodes, each with a URL of up to {URL_BYTES_MAX} bytes; remove a \
                 member first, or \
                 use a shorter URL"
            ),
        },
    }
}
