//! What a node without a membership does to get one, and what becomes of a cluster that it has founded alone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Keeper, waits_to_be_added};
use crate::outbound::protocol::Protocols;
use crate::rsm::join::bootstrap::{Answer, Decision, Own, decide, ids};
use crate::services::raft::{ClusterId, Membership, NodeId};
use crate::storage::{NodeIdentity, Standing};
use crate::{KnownMembership, ProblemKind};

/// A new node that was started without peers listens for this many election timeouts before it founds a cluster alone.
/// If it was started with the wrong folder, its cluster calls it in that time: a leader at each heartbeat, and a
/// candidate at least every second election timeout. The rest is for members that are just starting too.
const ELECTION_TIMEOUTS_BEFORE_FOUNDING: u32 = 5;

/// A cluster is founded without missing nodes only after they have been missing for this long. A node that is just
/// starting may be about to found a cluster with the same nodes. This delay lets it finish, and leaves time to find
/// that out: asking takes up to two seconds.
const SETTLE_TIME: Duration = Duration::from_secs(4);

/// How long after founding a cluster alone a node still reports other clusters that claim it as a member.
const RIVAL_TIME: Duration = Duration::from_secs(600);

impl Keeper {
    /// One attempt of a node without a membership to get one.
    pub(super) async fn begin(&mut self) {
        let identity = self.identity.get();
        if identity.standing == Standing::Joining {
            self.wait(waits_to_be_added(identity.cluster_id, self.url.as_deref()));
            return;
        }
        let listens_for = ELECTION_TIMEOUTS_BEFORE_FOUNDING * self.config.election_timeout;
        // In steps, so that the time in which a busy node hears nothing counts as one at most.
        while self.begins_unasked() && self.listened < ELECTION_TIMEOUTS_BEFORE_FOUNDING {
            sleep(self.config.election_timeout).await;
            self.listened += 1;
        }
        let own_url = self.url.clone().unwrap_or_default();
        let mut own = Own {
            cluster: self.config.cluster.clone(),
            protocol: Protocols::OWN.oldest,
            id: self.id,
            incarnation: identity.incarnation,
            cluster_id: identity.cluster_id,
            peers: if self.config.peers.is_empty() { [(self.id, own_url)].into() } else { self.config.peers.clone() },
            bootstrap: self.config.bootstrap,
            is_settled: false,
            folder: self.config.data.clone(),
            claim: self.raft.service().claim().filter(|claim| claim.at.elapsed() < listens_for),
        };
        let answers = self.asker.ask(&own.peers, 4 * self.pause).await;
        if self.is_adopted() {
            return;
        }
        own.is_settled = self.is_settled(&answers);
        match decide(&own, &answers) {
            Decision::Found(membership) => self.found(membership).await,
            Decision::Rejoin { cluster_id, at } => {
                let urls = at.iter().filter_map(|id| own.peers.get(id).cloned()).collect();
                self.rejoin(cluster_id, urls).await;
            }
            Decision::Wait(wait) => self.wait(wait.to_string()),
        }
    }

    /// Whether the command line names no other node and does not declare a new cluster. Then the node may have lost its
    /// folder, and must not be too quick to found a cluster alone.
    fn begins_unasked(&self) -> bool {
        self.config.peers.keys().all(|id| *id == self.id) && !self.config.bootstrap
    }

    /// Whether the same nodes have been missing for long enough to found a cluster without them.
    fn is_settled(&mut self, answers: &BTreeMap<NodeId, Answer>) -> bool {
        let missing = answers.iter().filter(|(_, answer)| matches!(answer, Answer::Unreachable(_)));
        let missing: BTreeSet<_> = missing.map(|(id, _)| *id).collect();
        if missing != self.missing.0 {
            self.missing = (missing, Instant::now());
        }
        self.missing.1.elapsed() >= SETTLE_TIME
    }

    /// Whether a leader has begun to send the membership to this node.
    pub(super) fn is_adopted(&self) -> bool {
        self.raft.status().leader.is_some() || !self.membership.borrow().membership.nodes().is_empty()
    }

    async fn found(&mut self, membership: Membership) {
        let id = self.id;
        let cluster_id = ClusterId::random();
        // This comes first, so that every later promise of the node is to this cluster.
        let bind = move |identity: &mut NodeIdentity| {
            identity.cluster_id.get_or_insert(cluster_id);
        };
        if !self.note(bind).await || self.identity.ids().1 != Some(cluster_id) {
            // Another cluster has adopted the node first.
            return;
        }
        let members = ids(&membership.nodes());
        if self.begins_unasked() {
            self.founded_alone = Some(Instant::now());
        }
        if self.raft.found(Membership { cluster_id: Some(cluster_id), ..membership }).await {
            // The log is no longer empty, so an empty one will mean that it was lost.
            self.note(|identity| identity.standing = Standing::Member).await;
            tracing::info!(id, %cluster_id, members, "bootstrapped the cluster");
        }
    }

    /// Reports that another cluster takes this node, which has just founded one alone, for a member. Its folder was
    /// most likely wiped while the others were down, and their clients write to both clusters. It goes on all the same:
    /// anybody can send such a message.
    pub(super) fn report_rival(&self, known: &KnownMembership) {
        let is_alone = known.membership.nodes().len() == 1;
        let Some(founded) = self.founded_alone.filter(|at| is_alone && at.elapsed() < RIVAL_TIME) else { return };
        let Some(claim) = self.raft.service().claim().filter(|claim| claim.at > founded) else { return };
        let Some(cluster_id) = claim.cluster_id else { return };
        let node = claim.meant;
        let text = format!(
            "the cluster {cluster_id} takes this node for its node {node}, but this node has bootstrapped a cluster of \
             its own, and clients may write to both. If the data of node {node} was lost, stop this one, move its data \
             directory away, and start it with `--id {node}` and the URLs of all members in --peers"
        );
        self.raft.problems().report(self.id, ProblemKind::OtherCluster(claim.from), text);
    }
}
