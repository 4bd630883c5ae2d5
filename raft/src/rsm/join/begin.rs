//! What a node without a membership does to get one, and what becomes of a cluster that it has bootstrapped alone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{CATCHES_UP, MembershipKeeper, waits_to_be_added};
use crate::outbound::protocol::Protocols;
use crate::rsm::join::bootstrap::{EmptyNode, IdentifyAnswer, NextStep, decide, ids};
use crate::services::raft::{ClusterId, Membership, NodeId};
use crate::storage::{NodeIdentity, Standing};
use crate::{KnownMembership, ProblemKind};

/// A new node that was started without peers listens for this many election timeouts before it bootstraps a cluster
/// alone. If it was started with the wrong directory, its cluster calls it in that time: a leader at each heartbeat,
/// and a candidate at least every second election timeout. The rest is for members that are just starting too.
const ELECTION_TIMEOUTS_BEFORE_BOOTSTRAP: u32 = 5;

/// A cluster is bootstrapped without unreachable nodes only after they have been unreachable for this long. A node that
/// is just starting may be about to bootstrap a cluster with the same nodes. This delay lets it finish, and leaves time
/// to find that out: asking takes up to two seconds.
const SETTLE_TIME: Duration = Duration::from_secs(4);

/// How long after bootstrapping a cluster alone a node still reports other clusters that claim it as a member.
const RIVAL_TIME: Duration = Duration::from_secs(600);

impl MembershipKeeper {
    /// One attempt of a node without a membership to get one. It asks its peers who they are, and then bootstraps a
    /// cluster, asks to rejoin theirs, or reports why it waits. A node that was started with `--join` only waits to be
    /// added.
    pub(super) async fn seek_membership(&mut self) {
        let identity = self.identity.get();
        // The identity file records a start with `--join` as `Joining`.
        if identity.standing == Standing::Joining {
            // A node that has been added knows its leader long before a large snapshot brings the membership.
            let text = if self.is_adopted() {
                CATCHES_UP.to_owned()
            } else {
                waits_to_be_added(identity.cluster_id, self.url.as_deref())
            };
            self.report_waiting(text);
            return;
        }
        // A node without other peers and without `--bootstrap` would bootstrap a cluster alone. But it may have lost
        // its directory, so it first gives its old cluster time to call.
        if self.bootstraps_by_default() {
            self.listen_for_old_cluster().await;
        }
        let mut own = self.describe_empty_node(&identity);
        let answers = self.identify_peers(&own.peers).await;
        // A leader may have reached this node while it asked.
        if self.is_adopted() {
            return;
        }
        self.note_unreachable(&answers);
        // A cluster is bootstrapped without unreachable nodes only once the same ones have been missing for a while.
        own.is_settled = self.unreachable_since.elapsed() >= SETTLE_TIME;
        match decide(&own, &answers) {
            NextStep::Bootstrap(membership) => self.bootstrap(membership).await,
            NextStep::Rejoin { cluster_id, at: nodes_to_ask } => {
                let urls = nodes_to_ask.iter().filter_map(|id| own.peers.get(id).cloned()).collect();
                self.rejoin(cluster_id, urls).await;
            }
            NextStep::Wait(wait) => self.report_waiting(wait.to_string()),
        }
    }

    /// Whether the command line names no other node and does not declare a new cluster. Then the node may have lost its
    /// directory, and must not be too quick to bootstrap a cluster alone.
    fn bootstraps_by_default(&self) -> bool {
        self.config.peers.keys().all(|id| *id == self.id) && !self.config.bootstrap
    }

    /// Sleeps for a few election timeouts before this node may bootstrap a cluster alone. If the node has lost its
    /// directory, its old cluster calls it in that time. The node's Raft server notes such a call as a *claim*, which
    /// then prevents the bootstrap.
    ///
    /// Only the first call sleeps, because `listened_timeouts` is never reset.
    async fn listen_for_old_cluster(&mut self) {
        // The node sleeps in steps, so that a stall in which it hears nothing counts as one timeout at most.
        while self.listened_timeouts < ELECTION_TIMEOUTS_BEFORE_BOOTSTRAP {
            sleep(self.config.election_timeout).await;
            self.listened_timeouts += 1;
        }
    }

    /// What [`decide`] needs to know of this node. The caller sets `is_settled` once the others have been asked.
    fn describe_empty_node(&self, identity: &NodeIdentity) -> EmptyNode {
        let mut peers = self.config.peers.clone();
        // Without `--peers`, the node is a cluster of one.
        if peers.is_empty() {
            peers.insert(self.id, self.url.clone().unwrap_or_default());
        }
        // A claim is the last message from another cluster that takes this node for a member. A cluster that still does
        // so calls again within this time, so an older claim is ignored.
        let claim_lifetime = ELECTION_TIMEOUTS_BEFORE_BOOTSTRAP * self.config.election_timeout;
        EmptyNode {
            cluster: self.config.cluster.clone(),
            // Nodes identify themselves with the oldest version of the protocol that they speak.
            protocol: Protocols::OWN.oldest,
            id: self.id,
            incarnation: identity.incarnation,
            cluster_id: identity.cluster_id,
            peers,
            bootstrap: self.config.bootstrap,
            is_settled: false,
            directory: self.config.data.clone(),
            claim: self.raft.service().claim().filter(|claim| claim.at.elapsed() < claim_lifetime),
        }
    }

    /// Notes which nodes did not answer. [`SETTLE_TIME`] begins again if they are not the same as before.
    fn note_unreachable(&mut self, answers: &BTreeMap<NodeId, IdentifyAnswer>) {
        let failed = answers.iter().filter(|(_, answer)| matches!(answer, IdentifyAnswer::Unreachable(_)));
        let unreachable: BTreeSet<_> = failed.map(|(id, _)| *id).collect();
        if unreachable != self.unreachable {
            self.unreachable = unreachable;
            self.unreachable_since = Instant::now();
        }
    }

    /// Whether a leader has begun to send the membership to this node.
    pub(super) fn is_adopted(&self) -> bool {
        self.raft.status().leader.is_some() || !self.membership.borrow().membership.nodes().is_empty()
    }

    /// Bootstraps a cluster with this membership and a random id. Gives up if another cluster adopts the node first, or
    /// if the id cannot be saved.
    async fn bootstrap(&mut self, membership: Membership) {
        let id = self.id;
        let cluster_id = ClusterId::random();
        // The id is saved first, so that every later vote or acknowledgement of the node is bound to this cluster.
        let bind = move |identity: &mut NodeIdentity| {
            identity.cluster_id.get_or_insert(cluster_id);
        };
        let is_saved = self.update_identity(bind).await;
        if !is_saved {
            return;
        }
        let (_, saved_cluster_id) = self.identity.ids();
        if saved_cluster_id != Some(cluster_id) {
            // Another cluster has adopted the node first.
            return;
        }
        // The ids as text, for the log line below.
        let members = ids(&membership.nodes());
        // A node that bootstraps alone and without `--bootstrap` may have lost its directory. So `report_rival_cluster`
        // watches for its old cluster from now on.
        if self.bootstraps_by_default() {
            self.bootstrapped_alone_at = Some(Instant::now());
        }
        // `found` bootstraps the cluster, unless the node has got a log, a term or a membership meanwhile, or has
        // stopped.
        let is_bootstrapped = self.raft.found(Membership { cluster_id: Some(cluster_id), ..membership }).await;
        if is_bootstrapped {
            // The log is no longer empty, so an empty one will mean that it was lost.
            self.update_identity(|identity| identity.standing = Standing::Member).await;
            tracing::info!(id, %cluster_id, members, "bootstrapped the cluster");
        }
    }

    /// Reports that another cluster takes this node, which has just bootstrapped one alone, for a member. Its directory
    /// was most likely wiped while the others were down, and their clients write to both clusters. The node keeps
    /// running, because anybody can send such a message.
    pub(super) fn report_rival_cluster(&self, known: &KnownMembership) {
        let Some(bootstrapped_at) = self.bootstrapped_alone_at else { return };
        let is_alone = known.membership.nodes().len() == 1;
        if !is_alone || bootstrapped_at.elapsed() >= RIVAL_TIME {
            return;
        }
        // The claim is the last message from another cluster whose sender takes this node for a member.
        let Some(claim) = self.raft.service().claim() else { return };
        if claim.at <= bootstrapped_at {
            return;
        }
        let Some(cluster_id) = claim.cluster_id else { return };
        // The id that this node has in the other cluster.
        let node = claim.meant;
        let text = format!(
            "the cluster {cluster_id} takes this node for its node {node}, but this node has bootstrapped a cluster of \
             its own, and clients may write to both. If the data of node {node} was lost, stop this one, move its data \
             directory away, and start it with `--id {node}` and the URLs of all members in --peers"
        );
        self.raft.problems().report(self.id, ProblemKind::OtherCluster(claim.from), text);
    }
}
