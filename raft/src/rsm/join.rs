//! The task that makes a node a member and keeps it one. It founds a cluster, asks to be taken back after the folder
//! was wiped, and announces a new URL. It also ends a node whose folder was copied. `bootstrap.rs` decides what an empty
//! node does.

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

use self::asker::{Asker, CopyWatch};
use self::bootstrap::Answer;
use super::config::NodeConfig;
use crate::core::{MembershipChange, RaftRole};
use crate::program_name::program_name;
use crate::services::member::{MemberErr, Members as _};
use crate::services::raft::{ClusterId, Goal, Member, NodeId};
use crate::storage::{IdentityFile, NodeIdentity};
use crate::{FatalError, KnownMembership, ProblemKind, RaftHandle};

/// The pause before the other nodes are asked again. It grows while nothing changes.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// How long the cluster may take to accept a node back.
const REJOIN_TIME: Duration = Duration::from_secs(10);

/// A node that its own membership does not name waits this long for a leader before it asks to be taken back.
const NO_LEADER_AFTER: Duration = Duration::from_secs(2);

/// The task.
pub(super) struct Keeper {
    raft: Arc<RaftHandle>,
    identity: Arc<IdentityFile>,
    membership: watch::Receiver<Arc<KnownMembership>>,
    id: NodeId,
    config: NodeConfig,
    /// The URL of this node, if it is known.
    url: Option<String>,
    /// For how many election timeouts the node has listened for a cluster that knows it.
    listened: u32,
    /// When this node has founded a cluster of its own that nobody has asked for.
    founded_alone: Option<Instant>,
    asker: Asker,
    pause: Duration,
    was_member: bool,
    copy_watch: CopyWatch,
    /// The nodes that did not answer last, and since when they have been the same.
    missing: (BTreeSet<NodeId>, Instant),
}

impl Keeper {
    pub(super) fn new(raft: Arc<RaftHandle>, identity: Arc<IdentityFile>, config: &NodeConfig) -> Self {
        Self {
            membership: raft.membership(),
            raft,
            identity,
            id: config.id,
            config: config.clone(),
            url: config.peers.get(&config.id).or(config.url.as_ref()).cloned(),
            listened: 0,
            founded_alone: None,
            asker: Asker::new(config.id, config.http.clone()),
            pause: PAUSE_MIN,
            was_member: false,
            copy_watch: CopyWatch::default(),
            missing: (BTreeSet::new(), Instant::now()),
        }
    }

    /// Runs until the node ends.
    pub(super) async fn run(mut self) {
        let raft = self.raft.clone();
        tokio::select! {
            biased;
            _ended = raft.join() => {}
            () = self.keep() => {}
        }
    }

    async fn keep(&mut self) {
        loop {
            let known = self.membership.borrow_and_update().clone();
            let settled = if known.membership.nodes().is_empty() {
                self.begin().await;
                false
            } else {
                self.tend(&known).await
            };
            // A node with nothing to do here waits for the next change of the membership.
            let pause = if settled { PAUSE_MAX } else { self.pause };
            self.pause = (self.pause * 2).min(PAUSE_MAX);
            match timeout(pause, self.membership.changed()).await {
                Ok(Ok(())) => self.pause = PAUSE_MIN,
                Ok(Err(_stopped)) => return,
                Err(_late) => {}
            }
        }
    }

    /// Asks the cluster to take this node back as the member that it was.
    async fn rejoin(&mut self, cluster_id: Option<ClusterId>, urls: Vec<String>) {
        let member = self.as_member(self.url.clone().unwrap_or_default(), Goal::Vote);
        let cluster = cluster_id.map_or_else(|| "without an id".to_owned(), |it| it.to_string());
        let mut reasons = Vec::new();
        for url in urls {
            let stub = self.asker.members(&url);
            let refused = match timeout(REJOIN_TIME, stub.rejoin(member.clone())).await {
                Ok(Ok(_)) => {
                    self.wait(format!("this node rejoins the cluster {cluster}: it catches up before it votes"));
                    return;
                }
                Ok(Err(error)) => error,
                Err(_) => MemberErr::NoAnswer { message: "no answer in time".to_owned(), submitted: true, cause: None },
            };
            if let MemberErr::NoMember { .. } = refused {
                let add = self.url.as_deref().unwrap_or("URL");
                let status = self.raft.status();
                let has_data = status.term > 0 || status.last_index > 0;
                let first = if has_data { ", after starting it with an empty directory and --join" } else { "" };
                self.raft.problems().report(
                    self.id,
                    ProblemKind::Expelled,
                    format!(
                        "the cluster {cluster} has no node {}: add this one with `{} member add {}`{first}",
                        self.id,
                        program_name(),
                        Excerpt(add)
                    ),
                );
                return;
            }
            if let MemberErr::Exists { .. } = refused
                && self.raft.status().last_index > 0
            {
                self.raft.problems().report(
                    self.id,
                    ProblemKind::Expelled,
                    format!("the cluster {cluster} does not take this node back: {}", Excerpt(&refused.to_string())),
                );
                return;
            }
            reasons.push(format!("{}: {}", Excerpt(&url), Excerpt(&refused.to_string())));
        }
        if self.is_adopted() {
            return;
        }
        self.raft.problems().resolve(ProblemKind::Expelled);
        let what = match self.raft.status().last_index {
            0 => "is empty and its peers belong to",
            _ => "is not known to",
        };
        self.wait(format!(
            "this node {what} the cluster {cluster}: it waits to be taken back ({})",
            reasons.join("; ")
        ));
    }

    /// Checks a node that has a membership. Returns whether there is nothing to do until that changes.
    async fn tend(&mut self, known: &KnownMembership) -> bool {
        if !known.is_member {
            return self.tend_non_member(known).await;
        }
        self.was_member = true;
        self.report_rival(known);
        let stored = known.membership.member(self.id).map(|own| own.url.clone()).unwrap_or_default();
        let moved = self.url.clone().filter(|url| *url != stored && self.announces(known));
        if self.meets_copy(known, &stored, moved.is_some()).await {
            return false;
        }
        self.raft.problems().resolve(ProblemKind::Waiting);
        // The cluster has added the node after it had refused it, or has undone its removal.
        self.raft.problems().resolve(ProblemKind::Expelled);
        self.remember(known).await;
        if known.membership.cluster_id.is_none() {
            return self.give_id(known).await;
        }
        match moved {
            Some(url) => {
                self.announce(known, url).await;
                false
            }
            None => true,
        }
    }

    /// Ends this node if another process answers as this one, with a copy of its folder, where the cluster reaches it.
    /// The cluster would take both for one node, which would vote twice, and acknowledge what only the other one has.
    async fn meets_copy(&mut self, known: &KnownMembership, stored: &str, has_moved: bool) -> bool {
        let Some(run) = self.raft.profile().run else { return false };
        let status = self.raft.status();
        let looks_again = self.copy_watch.has_looked();
        if !self.copy_watch.begin(&status, has_moved, Instant::now()) {
            return false;
        }
        let mut urls = Vec::new();
        if status.leader.is_none() && looks_again {
            // The node may have moved, and the cluster may know the new URL.
            urls = self.asker.elsewhere(self.id, stored, self.urls_of_others(known)).await;
        }
        if !stored.is_empty() && self.config.url.as_deref() != Some(stored) {
            urls.push(stored.to_owned());
        }
        for url in urls {
            if self.asker.is_copy(&url, (self.identity.ids().0, run)).await {
                self.raft.end(FatalError::Copied { url: Excerpt(&url).to_string() }).await;
                return true;
            }
        }
        false
    }

    fn urls_of_others(&self, known: &KnownMembership) -> Vec<String> {
        let others = known.membership.members.iter().filter(|member| member.id != self.id);
        others.map(|it| self.config.peers.get(&it.id).unwrap_or(&it.url).clone()).collect()
    }

    /// Whether to use the URL that this node knows for itself: it is from the command line, this node needs no other,
    /// or the cluster has none.
    fn announces(&self, known: &KnownMembership) -> bool {
        let is_nowhere = known.membership.member(self.id).is_some_and(|own| own.url.is_empty());
        self.config.peers.contains_key(&self.id) || known.membership.nodes().len() == 1 || is_nowhere
    }

    /// Acts for a node whose membership does not name it, names another incarnation, or may be undone.
    async fn tend_non_member(&mut self, known: &KnownMembership) -> bool {
        let cluster_id = known.cluster_id.or(known.membership.cluster_id);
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
        if self.hears_leader().await.is_some() {
            // The node is still applying entries from before it was a member.
            self.wait("this node is not a member yet: it catches up with its cluster".to_owned());
            return false;
        }
        self.rejoin(cluster_id, self.urls_of_others(known)).await;
        false
    }

    /// The leader, if there is one in time.
    async fn hears_leader(&self) -> Option<NodeId> {
        let mut status = self.raft.watch();
        let hears = timeout(NO_LEADER_AFTER, status.wait_for(|status| status.leader.is_some())).await;
        hears.ok()?.ok()?.leader
    }

    /// This node as a member of its cluster.
    fn as_member(&self, url: String, goal: Goal) -> Member {
        Member { id: self.id, incarnation: Some(self.identity.ids().0), url, goal }
    }

    /// Writes the cluster of the node to the identity file, once it is certain.
    async fn remember(&self, known: &KnownMembership) {
        let identity = self.identity.get();
        if let Some(cluster_id) = known.cluster_id
            && (identity.cluster_id != Some(cluster_id) || !identity.static_members.is_empty())
        {
            self.note(move |identity| {
                identity.cluster_id = Some(cluster_id);
                identity.static_members.clear();
            })
            .await;
        }
    }

    /// Announces the URL of this node to the cluster.
    async fn announce(&mut self, known: &KnownMembership, url: String) {
        let goal = known.membership.member(self.id).map_or(Goal::Vote, |own| own.goal);
        let member = self.as_member(url, goal);
        if self.raft.status().role == RaftRole::Leader {
            let describe = MembershipChange::Describe { cluster_id: None, members: vec![member] };
            if let Err(error) = self.raft.change(describe).await {
                tracing::debug!(id = self.id, %error, "the cluster does not know the new URL of this node yet");
            }
            return;
        }
        // The leader may not reach this node before it knows the new URL.
        let url_of = |leader| self.config.peers.get(&leader).or(known.membership.member(leader).map(|it| &it.url));
        let at = match self.hears_leader().await {
            Some(leader) => url_of(leader).cloned().into_iter().collect(),
            None => self.urls_of_others(known),
        };
        for at in at {
            let stub = self.asker.members(&at);
            match timeout(REJOIN_TIME, stub.rejoin(member.clone())).await {
                Ok(Ok(_)) => return,
                Ok(Err(error)) => {
                    tracing::debug!(id = self.id, at, %error, "the cluster does not know the new URL of this node yet");
                }
                Err(_) => {}
            }
        }
    }

    /// Gives a cluster from an earlier version its id, as its leader, once all nodes have answered.
    async fn give_id(&mut self, known: &KnownMembership) -> bool {
        if self.raft.status().role != RaftRole::Leader {
            return false;
        }
        let nodes = known.membership.nodes();
        let static_members = self.identity.get().static_members;
        let url = |id: &NodeId| self.config.peers.get(id).or(static_members.get(id)).cloned().unwrap_or_default();
        let urls: BTreeMap<_, _> = nodes.iter().map(|id| (*id, url(id))).collect();
        let answers = self.asker.ask(&urls, 4 * self.pause).await;
        let mut members = Vec::new();
        for (id, url) in urls {
            let (incarnation, url) = match answers.get(&id) {
                None => (Some(self.identity.ids().0), url),
                Some(Answer::Identified(reply))
                    if reply.id == id && reply.cluster == self.config.cluster && reply.cluster_id.is_none() =>
                {
                    // An empty node does not vote until it has rejoined.
                    (reply.incarnation.filter(|_| reply.has_data), reply.url.clone().unwrap_or(url))
                }
                Some(_) => return false,
            };
            members.push(Member { id, incarnation, url, goal: Goal::Vote });
        }
        let cluster_id = ClusterId::random();
        let describe = MembershipChange::Describe { cluster_id: Some(cluster_id), members };
        if self.raft.change(describe).await.is_ok() {
            tracing::info!(id = self.id, %cluster_id, "assigned an id to this cluster from an earlier version");
        }
        false
    }

    /// Changes the identity file. Returns whether that is on the disk.
    async fn note(&self, change: impl FnOnce(&mut NodeIdentity) + Send + 'static) -> bool {
        let file = self.identity.clone();
        match self.raft.with_disk(move || file.update(change)).await {
            Ok(Ok(())) => true,
            Ok(Err(error)) => {
                tracing::error!(id = self.id, "cannot write the identity of this node: {error}");
                false
            }
            // The runtime is shutting down.
            Err(_) => false,
        }
    }

    fn wait(&self, text: String) {
        self.raft.problems().report(self.id, ProblemKind::Waiting, text);
    }
}

fn waits_to_be_added(cluster_id: Option<ClusterId>, url: Option<&str>) -> String {
    let cluster = cluster_id.map_or_else(String::new, |it| format!(" {it}"));
    let url = url.unwrap_or("URL");
    format!(
        "this node waits to be added to the cluster{cluster}: run `{program} member add {url}`, or `{program} member \
         replace ID {url}` if it takes the place of node ID, and name one of the cluster's nodes with --endpoints",
        program = program_name(),
        url = Excerpt(url)
    )
}
