//! The task that makes a node a member and keeps it one. It bootstraps a cluster, asks to be taken back after the data
//! directory was wiped, and announces a new URL. `bootstrap.rs` decides what an empty node does.
//!
//! - The data directory determines a node's identity. A node with an empty directory never bootstraps a cluster, votes
//!   or acknowledges entries on behalf of the node that had its id before.
//! - Two processes with copies of one directory look like one node. So each node calls its own URL to see who answers,
//!   and the process that the cluster does not reach exits. This is a safeguard, not a proof: while neither process
//!   reaches the other, both may vote.
//! - A cluster from the first release has no id until all its nodes are upgraded. Then its leader assigns one.

pub(super) mod asker;
mod begin;
pub(super) mod bootstrap;
pub(super) mod identity;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use traitwire::log::Excerpt;

use self::asker::{Asker, CopyCheckSchedule};
use self::bootstrap::{IdentifyAnswer, cluster_label};
use super::config::NodeConfig;
use crate::core::{MembershipChange, RaftRole};
use crate::program_name::program_name;
use crate::services::member::{MemberErr, Members as _};
use crate::services::raft::{ClusterId, Goal, Incarnation, Member, NodeId};
use crate::storage::{IdentityFile, NodeIdentity};
use crate::{FatalError, KnownMembership, ProblemKind, RaftHandle};

/// The pause before the other nodes are asked again. It grows while nothing changes.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long the cluster may take to accept a node back.
const REJOIN_TIME: Duration = Duration::from_secs(10);

/// A node that its own membership does not name waits this long for a leader before it asks to be taken back.
const NO_LEADER_AFTER: Duration = Duration::from_secs(2);

/// What a node reports while a leader sends it the entries or the snapshot that make it a member.
const CATCHES_UP: &str = "this node is not a member yet: it catches up with its cluster";

/// The task that keeps this node a member of its cluster.
pub(super) struct MembershipKeeper {
    raft: Arc<RaftHandle>,
    identity: Arc<IdentityFile>,
    membership: watch::Receiver<Arc<KnownMembership>>,
    id: NodeId,
    config: NodeConfig,
    /// The URL of this node, if it is known.
    url: Option<String>,
    /// For how many election timeouts the node has listened for a cluster that knows it.
    listened_timeouts: u32,
    /// When this node bootstrapped a cluster of one without `--bootstrap`.
    bootstrapped_alone_at: Option<Instant>,
    asker: Asker,
    /// The wait before the next attempt, from [`PAUSE_MIN`] to [`PAUSE_MAX`].
    pause: Duration,
    /// Whether the node has been a member since it started. If it is not one now, it was removed.
    was_member: bool,
    copy_checks: CopyCheckSchedule,
    /// The nodes that did not answer the last attempt.
    unreachable: BTreeSet<NodeId>,
    /// When `unreachable` last changed.
    unreachable_since: Instant,
}

impl MembershipKeeper {
    pub(super) fn new(raft: Arc<RaftHandle>, identity: Arc<IdentityFile>, config: &NodeConfig) -> Self {
        Self {
            membership: raft.membership(),
            raft,
            identity,
            id: config.id,
            config: config.clone(),
            url: config.peers.get(&config.id).or(config.url.as_ref()).cloned(),
            listened_timeouts: 0,
            bootstrapped_alone_at: None,
            asker: Asker::new(config.id, config.http.clone()),
            pause: PAUSE_MIN,
            was_member: false,
            copy_checks: CopyCheckSchedule::default(),
            unreachable: BTreeSet::new(),
            unreachable_since: Instant::now(),
        }
    }

    /// Maintains the membership until the node stops. `raft.join()` waits for that stop, as one joins a thread.
    pub(super) async fn run(mut self) {
        let raft = self.raft.clone();
        tokio::select! {
            biased;
            _ = raft.join() => {}
            () = self.maintain_membership() => {}
        }
    }

    /// Makes this node a member, and keeps it one. It acts whenever the membership changes, and otherwise after pauses
    /// that double. Returns only once the node has stopped.
    async fn maintain_membership(&mut self) {
        loop {
            let known = self.membership.borrow_and_update().clone();
            // Each branch makes one attempt. The node is idle if nothing is left to do until the membership changes.
            let is_idle = if known.membership.nodes().is_empty() {
                // The node knows no cluster yet. It bootstraps one, asks to rejoin one, or waits.
                self.seek_membership().await;
                false
            } else if known.is_member {
                self.act_as_member(&known).await
            } else {
                self.act_as_non_member(&known).await
            };
            let pause = if is_idle { PAUSE_MAX } else { self.pause };
            self.pause = (self.pause * 2).min(PAUSE_MAX);
            match timeout(pause, self.membership.changed()).await {
                Ok(Ok(())) => self.pause = PAUSE_MIN,
                // The node has stopped.
                Ok(Err(_)) => return,
                // The pause is over, and nothing has changed.
                Err(_) => {}
            }
        }
    }

    /// Asks the nodes at `urls` in turn to take this node back as the member that it was, until one accepts or refuses
    /// for good. Reports the result among the node's problems, so that an operator sees what it waits for.
    async fn rejoin(&mut self, cluster_id: Option<ClusterId>, urls: Vec<String>) {
        // With `Goal::Vote`, the node asks to become a voter again once it has caught up.
        let member = self.as_member(self.url.clone().unwrap_or_default(), Goal::Vote);
        let cluster = cluster_label(cluster_id);
        let mut reasons = Vec::new();
        for url in urls {
            let stub = self.asker.members_stub(&url);
            let refusal = match timeout(REJOIN_TIME, stub.rejoin(member.clone())).await {
                Ok(Ok(_)) => {
                    let text = format!("this node rejoins the cluster {cluster}: it catches up before it votes");
                    self.report_waiting(text);
                    return;
                }
                Ok(Err(error)) => error,
                Err(_) => MemberErr::NoAnswer { message: "no answer in time".to_owned(), submitted: true, cause: None },
            };
            if let Some(text) = self.explain_final_refusal(&refusal, &cluster) {
                self.raft.problems().report(self.id, ProblemKind::Expelled, text);
                return;
            }
            reasons.push(format!("{}: {}", Excerpt(&url), Excerpt(&refusal.to_string())));
        }
        // Nobody has accepted. But if a leader has reached this node meanwhile, there is nothing to report.
        if self.is_adopted() {
            return;
        }
        // No node has refused for good this time, so any earlier report of that is withdrawn.
        self.raft.problems().resolve(ProblemKind::Expelled);
        let has_entries = self.raft.status().last_index > 0;
        let situation = if has_entries { "is not known to" } else { "is empty and its peers belong to" };
        self.report_waiting(format!(
            "this node {situation} the cluster {cluster}: it waits to be taken back ({})",
            reasons.join("; ")
        ));
    }

    /// The message for a refusal that only an operator can resolve. `None` if asking again may succeed.
    fn explain_final_refusal(&self, refusal: &MemberErr, cluster: &str) -> Option<String> {
        match refusal {
            // No member has this node's id. An operator must add the node, and can add only an empty one.
            MemberErr::NoMember { .. } => {
                let status = self.raft.status();
                let has_data = status.term > 0 || status.last_index > 0;
                let precondition = if has_data { ", after starting it with an empty directory and --join" } else { "" };
                Some(format!(
                    "the cluster {cluster} has no node {}: add this one with `{} member add {}`{precondition}",
                    self.id,
                    program_name(),
                    Excerpt(self.url.as_deref().unwrap_or("URL"))
                ))
            }
            // Another process holds this node's place. An empty node keeps asking, because it can take that place once
            // the other process is gone. One with entries may have been removed, and its id given to a new node.
            MemberErr::Exists { .. } if self.raft.status().last_index > 0 => {
                Some(format!("the cluster {cluster} does not take this node back: {}", Excerpt(&refusal.to_string())))
            }
            _ => None,
        }
    }

    /// The duties of a member: it looks for a copy of itself, saves the id of its cluster, and announces a new URL. If
    /// the cluster has no id, the leader first assigns one. If another process runs with a copy of this node's data
    /// directory, this stops the node.
    ///
    /// Returns whether nothing is left to do until the membership changes.
    async fn act_as_member(&mut self, known: &KnownMembership) -> bool {
        self.was_member = true;
        // A node that has just bootstrapped a cluster alone warns if another cluster takes it for a member.
        self.report_rival_cluster(known);
        let stored_url = known.membership.member(self.id).map(|own| own.url.clone()).unwrap_or_default();
        let new_url = self.url_to_announce(known, &stored_url);
        if let Some(url) = self.find_copy(known, &stored_url, new_url.as_deref()).await {
            // The cluster would take both processes for one node, which would vote twice, and acknowledge what only the
            // other one has.
            self.raft.end(FatalError::Copied { url: Excerpt(&url).to_string() }).await;
            return false;
        }
        // The node is a member now, so any earlier report that it waits, was refused or was removed is withdrawn.
        self.raft.problems().resolve(ProblemKind::Waiting);
        self.raft.problems().resolve(ProblemKind::Expelled);
        self.save_cluster_id(known).await;
        // Only a cluster from the first release has no id.
        if known.membership.cluster_id.is_none() {
            self.assign_cluster_id(known).await;
            return false;
        }
        if let Some(url) = new_url {
            self.announce_url(known, url).await;
            return false;
        }
        true
    }

    /// Looks for another process with a copy of this node's data directory, at the URLs that the cluster has for this
    /// node, and returns the URL at which one answers. `None` also if no check is due.
    ///
    /// `stored_url` is this node's URL in the membership. `new_url` is set if the node has moved, which makes a check
    /// due at once.
    async fn find_copy(&mut self, known: &KnownMembership, stored_url: &str, new_url: Option<&str>) -> Option<String> {
        // Only the run id tells this process from another one with the same directory, so a check needs it.
        let own_run = self.raft.profile().run?;
        let status = self.raft.status();
        let has_checked_before = self.copy_checks.has_checked();
        let has_moved = new_url.is_some();
        if !self.copy_checks.begin_if_due(&status, has_moved, Instant::now()) {
            return None;
        }
        let mut urls = Vec::new();
        if status.leader.is_none() && has_checked_before {
            // No leader reaches this process, and it has not just started, as at the first check. A copy may have
            // announced a URL of its own, which the others know.
            urls = self.asker.other_urls_of(self.id, stored_url, self.urls_of_others(known)).await;
        }
        // The cluster calls this node at `stored_url`, so a copy may answer there. That URL is left out if the setting
        // `url` declares it to be this process's own.
        if !stored_url.is_empty() && self.config.url.as_deref() != Some(stored_url) {
            urls.push(stored_url.to_owned());
        }
        for url in urls {
            if self.asker.is_copy(&url, self.incarnation(), own_run).await {
                return Some(url);
            }
        }
        None
    }

    /// The URLs of the other members. One from `--peers` takes precedence over the one in the membership.
    fn urls_of_others(&self, known: &KnownMembership) -> Vec<String> {
        let others = known.membership.members.iter().filter(|member| member.id != self.id);
        others.map(|member| self.config.peers.get(&member.id).unwrap_or(&member.url).clone()).collect()
    }

    /// This node's configured URL, if it should replace a different `stored_url` in the membership. A URL from
    /// `--peers` always does. One from the setting `url` does only if this node is the only member, or if the
    /// membership has no URL for it.
    fn url_to_announce(&self, known: &KnownMembership, stored_url: &str) -> Option<String> {
        let url = self.url.as_ref()?;
        if url == stored_url {
            return None;
        }
        let is_from_peers = self.config.peers.contains_key(&self.id);
        let is_alone = known.membership.nodes().len() == 1;
        let has_no_stored_url = known.membership.member(self.id).is_some_and(|own| own.url.is_empty());
        if is_from_peers || is_alone || has_no_stored_url { Some(url.clone()) } else { None }
    }

    /// Acts for a node that knows a membership, but is not a member: the newest membership or the committed one lacks
    /// this node, or names an earlier data directory with its id. A node that has been a member since it started tells
    /// the operator that it was removed. Any other waits for a leader, and asks to be taken back if it hears of none.
    ///
    /// Returns whether nothing is left to do until the membership changes.
    async fn act_as_non_member(&mut self, known: &KnownMembership) -> bool {
        if self.was_member {
            let text = format!(
                "this node is not a member of its cluster any more: it was removed. Stop it; to add it again, start it \
                 with an empty directory and `--join`, and run `{} member add {}`",
                program_name(),
                Excerpt(self.url.as_deref().unwrap_or("URL"))
            );
            self.raft.problems().report(self.id, ProblemKind::Expelled, text);
            return true;
        }
        if self.wait_for_leader().await.is_some() {
            // The node is still applying entries from before it was a member.
            self.report_waiting(CATCHES_UP.to_owned());
            return false;
        }
        // The id in the committed membership, or else that in the newest one, which may not be committed.
        let cluster_id = known.cluster_id.or(known.membership.cluster_id);
        self.rejoin(cluster_id, self.urls_of_others(known)).await;
        false
    }

    /// The leader, if this node learns of one within [`NO_LEADER_AFTER`].
    async fn wait_for_leader(&self) -> Option<NodeId> {
        let mut status = self.raft.watch();
        match timeout(NO_LEADER_AFTER, status.wait_for(|status| status.leader.is_some())).await {
            Ok(Ok(status)) => status.leader,
            Ok(Err(_)) | Err(_) => None,
        }
    }

    /// The random number that tells this node's data directory from earlier ones with the same node id.
    fn incarnation(&self) -> Incarnation {
        let (incarnation, _) = self.identity.ids();
        incarnation
    }

    /// This node as a member of its cluster.
    fn as_member(&self, url: String, goal: Goal) -> Member {
        Member { id: self.id, incarnation: Some(self.incarnation()), url, goal }
    }

    /// Writes the id of the cluster to the identity file, once it is certain. The file then drops the list of members
    /// that stood in for the membership in a cluster from the first release.
    async fn save_cluster_id(&self, known: &KnownMembership) {
        // `known.cluster_id` is from a committed membership, so it cannot be undone.
        let Some(cluster_id) = known.cluster_id else { return };
        let saved = self.identity.get();
        if saved.cluster_id == Some(cluster_id) && saved.static_members.is_empty() {
            return;
        }
        self.update_identity(move |identity| {
            identity.cluster_id = Some(cluster_id);
            identity.static_members.clear();
        })
        .await;
    }

    /// Makes one attempt to get a new URL of this node into the membership. A leader changes the membership itself. Any
    /// other node sends `rejoin` with its new URL: to the leader, or to each member in turn if it knows none.
    async fn announce_url(&mut self, known: &KnownMembership, url: String) {
        // The goal says whether the member is to vote or to stay a learner. A move does not change it.
        let goal = known.membership.member(self.id).map_or(Goal::Vote, |own| own.goal);
        let member = self.as_member(url, goal);
        if self.raft.status().role == RaftRole::Leader {
            // `Describe` updates the listed members, but not who votes. `None` leaves the id of the cluster as it is.
            let describe = MembershipChange::Describe { cluster_id: None, members: vec![member] };
            if let Err(error) = self.raft.change(describe).await {
                tracing::debug!(id = self.id, %error, "the cluster does not know the new URL of this node yet");
            }
            return;
        }
        let recipients = match self.wait_for_leader().await {
            Some(leader) => {
                let stored_url = known.membership.member(leader).map(|leader| &leader.url);
                let leader_url = self.config.peers.get(&leader).or(stored_url);
                Vec::from_iter(leader_url.cloned())
            }
            // The leader may not reach this node before it knows the new URL.
            None => self.urls_of_others(known),
        };
        for at in recipients {
            let stub = self.asker.members_stub(&at);
            match timeout(REJOIN_TIME, stub.rejoin(member.clone())).await {
                Ok(Ok(_)) => return,
                Ok(Err(error)) => {
                    tracing::debug!(id = self.id, at, %error, "the cluster does not know the new URL of this node yet");
                }
                Err(_) => {}
            }
        }
    }

    /// Gives a cluster from the first release an id, and records the incarnation and the URL of each member. Does
    /// nothing unless this node leads, and all the others identify themselves as the members that it expects.
    async fn assign_cluster_id(&mut self, known: &KnownMembership) {
        if self.raft.status().role != RaftRole::Leader {
            return;
        }
        // The log of such a cluster has no URLs. They come from `--peers`, or else from the list in the identity file.
        let static_members = self.identity.get().static_members;
        let mut urls = BTreeMap::new();
        for id in known.membership.nodes() {
            let url = self.config.peers.get(&id).or(static_members.get(&id));
            urls.insert(id, url.cloned().unwrap_or_default());
        }
        let answers = self.identify_peers(&urls).await;
        let mut members = Vec::new();
        for (id, url) in urls {
            let Some(answer) = answers.get(&id) else {
                // Only this node itself was not asked.
                members.push(self.as_member(url, Goal::Vote));
                continue;
            };
            let IdentifyAnswer::Identified(reply) = answer else { return };
            let is_expected = reply.id == id && reply.cluster == self.config.cluster && reply.cluster_id.is_none();
            if !is_expected {
                return;
            }
            // An empty node is recorded without its incarnation (the id of its data directory), so it does not vote
            // until it has rejoined.
            let incarnation = if reply.has_data { reply.incarnation } else { None };
            members.push(Member { id, incarnation, url: reply.url.clone().unwrap_or(url), goal: Goal::Vote });
        }
        let cluster_id = ClusterId::random();
        // `Describe` records the id and the details of the members, and does not change who votes.
        let describe = MembershipChange::Describe { cluster_id: Some(cluster_id), members };
        if self.raft.change(describe).await.is_ok() {
            tracing::info!(id = self.id, %cluster_id, "assigned an id to this cluster from an earlier version");
        }
    }

    /// Asks the other nodes in `urls` who they are. The time limit grows with the pause: a lost answer costs little at
    /// first, and a slow link gets enough time later.
    async fn identify_peers(&mut self, urls: &BTreeMap<NodeId, String>) -> BTreeMap<NodeId, IdentifyAnswer> {
        self.asker.identify_all(urls, 4 * self.pause).await
    }

    /// Changes the identity file. Returns whether the change is on the disk.
    async fn update_identity(&self, change: impl FnOnce(&mut NodeIdentity) + Send + 'static) -> bool {
        let file = self.identity.clone();
        // The inner result is that of the write.
        match self.raft.on_blocking_thread(move || file.update(change)).await {
            Ok(Ok(())) => true,
            Ok(Err(error)) => {
                tracing::error!(id = self.id, "cannot write the identity of this node: {error}");
                false
            }
            // The runtime is shutting down.
            Err(_) => false,
        }
    }

    /// Shows an operator what this node waits for.
    fn report_waiting(&self, text: String) {
        self.raft.problems().report(self.id, ProblemKind::Waiting, text);
    }
}

/// The message of a node that was started with `--join`.
fn waits_to_be_added(cluster_id: Option<ClusterId>, url: Option<&str>) -> String {
    let cluster = cluster_id.map_or_else(String::new, |id| format!(" {id}"));
    let url = url.unwrap_or("URL");
    format!(
        "this node waits to be added to the cluster{cluster}: run `{program} member add {url}`, or `{program} member \
         replace ID {url}` if it takes the place of node ID, and name one of the cluster's nodes with --endpoints",
        program = program_name(),
        url = Excerpt(url)
    )
}
