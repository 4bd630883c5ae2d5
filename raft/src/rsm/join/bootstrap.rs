//! Decides what a node with an empty directory does: bootstrap a cluster, return to the one that it belonged to, or
//! wait. An empty directory proves nothing, so the other nodes are asked first.
//!
//! The decision is a pure function of the answers. The task that asks is in `join.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use traitwire::log::Excerpt;

use crate::inbound::sender_check::Claim;
use crate::services::raft::{ClusterId, Goal, IdentifyReply, Incarnation, Member, Membership, NodeId};

/// What a node without a log knows of itself.
#[derive(Clone, Debug)]
pub(super) struct EmptyNode {
    pub(in crate::rsm) cluster: String,
    pub(super) protocol: u32,
    pub(in crate::rsm) id: NodeId,
    pub(in crate::rsm) incarnation: Incarnation,
    /// The cluster of the node, if it has one. Its log was lost, or has not arrived yet.
    pub(super) cluster_id: Option<ClusterId>,
    /// The URLs of all nodes, including this one.
    pub(in crate::rsm) peers: BTreeMap<NodeId, String>,
    /// Whether the node was started with `--bootstrap`.
    pub(in crate::rsm) bootstrap: bool,
    /// Whether the same nodes have been unreachable for long enough to bootstrap a cluster without them.
    pub(super) is_settled: bool,
    /// The data directory.
    pub(in crate::rsm) directory: PathBuf,
    /// Another cluster that has just taken this node for one of its members.
    pub(in crate::rsm) claim: Option<Claim>,
}

/// The result of asking another node.
#[derive(Clone, Debug)]
pub(in crate::rsm) enum IdentifyAnswer {
    Identified(IdentifyReply),
    /// A server answers that lacks `raft.identify`, such as a proxy whose node is not ready.
    NoNode,
    /// The node cannot be reached, for this reason.
    Unreachable(String),
}

/// What the node does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    /// Bootstraps a cluster with this membership, which has no cluster id yet.
    Bootstrap(Membership),
    /// Asks these nodes to take this one back into their cluster.
    Rejoin { cluster_id: Option<ClusterId>, at: Vec<NodeId> },
    /// Asks again later.
    Wait(Wait),
}

/// Why an empty node waits. The text is for operators: it names nodes with their URLs and says what to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// Nodes cannot be reached.
    Unreachable(Vec<String>),
    /// A member of another cluster calls this node, whose directory should not be empty then.
    Claimed { directory: PathBuf, claim: Claim },
    /// The named node will bootstrap the cluster.
    Bootstrapper(String),
    /// This node will bootstrap it, unless one of these can be reached by then.
    Settling(Vec<String>),
    /// Several things keep the node waiting.
    Several(Vec<Wait>),
    /// Other servers answer at the URLs of these nodes.
    NoNode(Vec<String>),
    /// Another node answers at the URL of a node.
    WrongNode { url: String, asked: NodeId, answers: NodeId },
    /// Another node has a copy of this node's directory, or its URL is that of this node.
    SameDirectory(String),
    /// A node has another cluster name.
    OtherName { node: String, theirs: String, own: String },
    /// A node speaks another version of the protocol.
    OtherProtocol { node: String, theirs: u32, own: u32 },
    /// The nodes belong to different clusters.
    DifferentClusters(Vec<String>),
    /// The nodes belong to another cluster than this one did.
    OtherCluster { own: ClusterId, others: Vec<String> },
    /// The lists of nodes differ.
    DifferentLists { own: Vec<NodeId>, others: Vec<String> },
    /// Nodes wait to be added to a cluster instead of bootstrapping one.
    Joining(Vec<String>),
    /// This node belongs to a cluster whose log nobody has.
    LogLost { cluster_id: ClusterId },
}

impl fmt::Display for Wait {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(nodes) => write!(
                formatter,
                "this node is new and waits for nodes that cannot be reached: {}; a new cluster is bootstrapped once \
                 all nodes of --peers can be reached and are empty; `--bootstrap` bootstraps it as soon as a quorum is",
                nodes.join(", ")
            ),
            Self::Claimed { directory, claim } => formatter.write_str(&claimed(directory, claim)),
            Self::Bootstrapper(node) => {
                write!(formatter, "this node is new and waits for {node} to bootstrap the cluster")
            }
            Self::Settling(missing) => formatter.write_str(&settling(missing)),
            Self::Several(waits) => {
                let texts: Vec<_> = waits.iter().map(ToString::to_string).collect();
                formatter.write_str(&texts.join("; "))
            }
            Self::NoNode(nodes) => write!(
                formatter,
                "{} does not have the method `raft.identify`: it is not a cluster node; check the URLs in --peers",
                nodes.join(", ")
            ),
            Self::WrongNode { url, asked, answers } => write!(
                formatter,
                "node {answers} answers at {}, the URL of node {asked}: check the ids and URLs in --peers",
                Excerpt(url)
            ),
            Self::SameDirectory(node) => write!(
                formatter,
                "{node} has the data directory of this node, or a copy of it: check the URLs in --peers, and give each \
                 node an empty directory of its own"
            ),
            Self::OtherName { node, theirs, own } => write!(
                formatter,
                "{node} belongs to the cluster `{}`, and this node to `{}`: check --cluster and the URLs in --peers",
                Excerpt(theirs),
                Excerpt(own)
            ),
            Self::OtherProtocol { node, theirs, own } => write!(
                formatter,
                "{node} speaks version {theirs} of the protocol, and this node version {own}: run the same version"
            ),
            Self::DifferentClusters(nodes) => write!(
                formatter,
                "this node is empty, and the nodes of --peers belong to different clusters: {}; check their URLs",
                nodes.join(", ")
            ),
            Self::OtherCluster { own, others } => write!(
                formatter,
                "this node belongs to the cluster {own} and has none of its log, but {}: check the URLs in --peers; \
                 to give it to another cluster, start it with an empty directory",
                others.join(", ")
            ),
            Self::DifferentLists { own, others } => write!(
                formatter,
                "this node is new and was started with the nodes {}, but {}: start all nodes of a new cluster with the \
                 same ids in --peers",
                ids(own),
                others.join(", ")
            ),
            Self::Joining(nodes) => write!(
                formatter,
                "{} was started with --join and waits to be added to a cluster: start it with --peers instead",
                nodes.join(", ")
            ),
            Self::LogLost { cluster_id } => write!(
                formatter,
                "this node belongs to the cluster {cluster_id} and has none of its log, and no other node has data: \
                 bring back a data directory, or move the directories of all nodes away to bootstrap a new cluster"
            ),
        }
    }
}

/// The text of [`Wait::Settling`].
fn settling(missing: &[String]) -> String {
    let missing = missing.join(", ");
    format!("this node bootstraps the cluster in a few seconds, without nodes that cannot be reached: {missing}")
}

/// The text of [`Wait::Claimed`].
fn claimed(directory: &Path, claim: &Claim) -> String {
    // `from` has sent the message, and `meant` is the id that it takes this node to have.
    let Claim { from, meant, cluster_id, .. } = claim;
    let cluster = cluster_label(*cluster_id);
    format!(
        "the data directory {} is new, but node {from} of the cluster {cluster} takes this node for its node {meant}: \
         check --data; if the data of node {meant} is lost, start it with `--id {meant}` and the URLs of all members \
         in --peers; if a new cluster is to begin at this URL, add `--bootstrap`",
        directory.display()
    )
}

/// What follows "the cluster" in a message.
pub(super) fn cluster_label(cluster_id: Option<ClusterId>) -> String {
    match cluster_id {
        Some(id) => id.to_string(),
        None => "without an id".to_owned(),
    }
}

/// Lists node ids for a message: `1, 2, 3`.
pub(in crate::rsm) fn ids<'a>(ids: impl IntoIterator<Item = &'a NodeId>) -> String {
    ids.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Decides what an empty node does, given the answers of the other nodes in its list.
pub(super) fn decide(own: &EmptyNode, answers: &BTreeMap<NodeId, IdentifyAnswer>) -> NextStep {
    let survey = Survey { own, answers };
    if let Some(wait) = survey.misconfigurations() {
        return NextStep::Wait(wait);
    }
    let with_data: Vec<_> = survey.identified().filter(|(_, reply)| has_data(reply)).collect();
    if !with_data.is_empty() {
        return survey.decide_rejoin(&with_data);
    }
    // A node with data may be behind such a server, so not even `--bootstrap` goes on without it.
    let no_nodes = survey.no_nodes();
    if !no_nodes.is_empty() {
        return NextStep::Wait(Wait::NoNode(no_nodes));
    }
    if let Some(cluster_id) = own.cluster_id {
        // This node belongs to a cluster, so it never bootstraps another. An unreachable node may still have the log.
        let unreachable = survey.unreachable();
        let wait = if unreachable.is_empty() { Wait::LogLost { cluster_id } } else { Wait::Unreachable(unreachable) };
        return NextStep::Wait(wait);
    }
    survey.decide_bootstrap()
}

/// Whether a node may have voted or acknowledged entries. A node that a cluster has admitted belongs to it even before
/// it has a log.
fn has_data(reply: &IdentifyReply) -> bool {
    reply.has_data || reply.cluster_id.is_some()
}

/// An empty node, and what the other nodes in its list have answered.
struct Survey<'a> {
    own: &'a EmptyNode,
    answers: &'a BTreeMap<NodeId, IdentifyAnswer>,
}

impl Survey<'_> {
    /// The nodes that have answered, each with the id under which it was asked.
    fn identified(&self) -> impl Iterator<Item = (NodeId, &IdentifyReply)> {
        self.answers.iter().filter_map(|(id, answer)| match answer {
            IdentifyAnswer::Identified(reply) => Some((*id, reply)),
            IdentifyAnswer::NoNode | IdentifyAnswer::Unreachable(_) => None,
        })
    }

    /// The nodes at whose URLs another kind of server answers.
    fn no_nodes(&self) -> Vec<String> {
        let answers = self.answers.iter().filter(|(_, answer)| matches!(answer, IdentifyAnswer::NoNode));
        answers.map(|(id, _)| self.name(*id)).collect()
    }

    fn url(&self, id: NodeId) -> &str {
        self.own.peers.get(&id).map_or("", String::as_str)
    }

    /// A node as messages name it: with its id and its URL.
    fn name(&self, id: NodeId) -> String {
        format!("node {id} ({})", Excerpt(self.url(id)))
    }

    /// The nodes that cannot be reached, each with the reason.
    fn unreachable(&self) -> Vec<String> {
        let mut nodes = Vec::new();
        for (id, answer) in self.answers {
            if let IdentifyAnswer::Unreachable(reason) = answer {
                nodes.push(format!("node {id} ({}: {})", Excerpt(self.url(*id)), Excerpt(reason)));
            }
        }
        nodes
    }

    /// The mistakes that an operator must correct first, if there are any. The nodes that could not be checked are
    /// listed with them.
    fn misconfigurations(&self) -> Option<Wait> {
        let mut waits: Vec<_> =
            self.identified().filter_map(|(asked, reply)| self.misconfiguration(asked, reply)).collect();
        if waits.is_empty() {
            return None;
        }
        let no_nodes = self.no_nodes();
        if !no_nodes.is_empty() {
            waits.push(Wait::NoNode(no_nodes));
        }
        let unreachable = self.unreachable();
        if !unreachable.is_empty() {
            waits.push(Wait::Unreachable(unreachable));
        }
        Some(Wait::Several(waits))
    }

    /// The first mistake that shows in the reply from the URL of node `asked`.
    fn misconfiguration(&self, asked: NodeId, reply: &IdentifyReply) -> Option<Wait> {
        let own = self.own;
        // An incarnation is the random id of one data directory.
        if reply.incarnation == Some(own.incarnation) {
            return Some(Wait::SameDirectory(self.name(asked)));
        }
        if reply.cluster != own.cluster {
            let node = self.name(asked);
            return Some(Wait::OtherName { node, theirs: reply.cluster.clone(), own: own.cluster.clone() });
        }
        if reply.protocol != own.protocol {
            return Some(Wait::OtherProtocol { node: self.name(asked), theirs: reply.protocol, own: own.protocol });
        }
        if reply.id != asked {
            return Some(Wait::WrongNode { url: self.url(asked).to_owned(), asked, answers: reply.id });
        }
        None
    }

    /// The next step when some nodes have data. This node was wiped, or is new to their cluster. It asks
    /// them to take it back, unless it is unclear which cluster it belongs to.
    fn decide_rejoin(&self, with_data: &[(NodeId, &IdentifyReply)]) -> NextStep {
        let describe = |(id, reply): &(NodeId, &IdentifyReply)| match reply.cluster_id {
            Some(cluster) => format!("{} belongs to the cluster {cluster}", self.name(*id)),
            None => format!("{} belongs to a cluster without an id", self.name(*id)),
        };
        let cluster_ids: BTreeSet<_> = with_data.iter().filter_map(|(_, reply)| reply.cluster_id).collect();
        if cluster_ids.len() > 1 {
            return NextStep::Wait(Wait::DifferentClusters(with_data.iter().map(describe).collect()));
        }
        let cluster_id = cluster_ids.first().copied();
        if let Some(own) = self.own.cluster_id
            && let Some(theirs) = cluster_id
            && own != theirs
        {
            let others = with_data.iter().map(describe).collect();
            return NextStep::Wait(Wait::OtherCluster { own, others });
        }
        let at = with_data.iter().map(|(id, _)| *id).collect();
        NextStep::Rejoin { cluster_id, at }
    }

    /// The next step when no reachable node has data. The nodes must agree on their list, so that all of them choose
    /// the same node to bootstrap the cluster.
    fn decide_bootstrap(&self) -> NextStep {
        let own = self.own;
        // A node that was started with `--join` waits for an existing cluster, and takes no part in a new one.
        let joining: Vec<_> = self.identified().filter(|(_, reply)| reply.joins).map(|(id, _)| self.name(id)).collect();
        if !joining.is_empty() {
            return NextStep::Wait(Wait::Joining(joining));
        }
        let own_list: Vec<_> = own.peers.keys().copied().collect();
        let differing = self.identified().filter(|(_, reply)| reply.peers != own_list);
        let others: Vec<_> =
            differing.map(|(id, reply)| format!("{} with {}", self.name(id), ids(&reply.peers))).collect();
        if !others.is_empty() {
            return NextStep::Wait(Wait::DifferentLists { own: own_list, others });
        }

        let unreachable = self.unreachable();
        let reachable: BTreeSet<_> = self.identified().map(|(id, _)| id).chain([own.id]).collect();
        // If all nodes have answered, the lowest id bootstraps. Otherwise it takes a quorum, and a node that was
        // started with `--bootstrap`.
        let bootstrapper = if unreachable.is_empty() { reachable.first().copied() } else { self.declarer(&reachable) };
        let Some(bootstrapper) = bootstrapper else { return NextStep::Wait(Wait::Unreachable(unreachable)) };
        if bootstrapper != own.id {
            return NextStep::Wait(Wait::Bootstrapper(self.name(bootstrapper)));
        }
        // Another cluster takes this node for a member, so its directory may be the wrong one, or was wiped. With
        // `--bootstrap`, the operator has declared that a new cluster is wanted all the same.
        if let Some(claim) = &own.claim
            && !own.bootstrap
        {
            return NextStep::Wait(Wait::Claimed { directory: own.directory.clone(), claim: claim.clone() });
        }
        // An unreachable node may be just starting, and about to bootstrap the cluster itself. So this one waits until
        // the same nodes have been unreachable for a while (`is_settled`).
        if !unreachable.is_empty() && !own.is_settled {
            return NextStep::Wait(Wait::Settling(unreachable));
        }
        NextStep::Bootstrap(self.first_membership(&reachable))
    }

    /// The node that bootstraps the cluster although some nodes are unreachable: the lowest that declares a new cluster
    /// with `--bootstrap`. `None` if no node does, or if the reachable ones are not a quorum.
    fn declarer(&self, reachable: &BTreeSet<NodeId>) -> Option<NodeId> {
        let has_quorum = 2 * reachable.len() > self.own.peers.len();
        if !has_quorum {
            return None;
        }
        let mut declaring: Vec<_> = self.identified().filter(|(_, reply)| reply.bootstrap).map(|(id, _)| id).collect();
        if self.own.bootstrap {
            declaring.push(self.own.id);
        }
        declaring.into_iter().min()
    }

    /// The membership of the new cluster. Reachable nodes vote at once, the others once they have been reached.
    fn first_membership(&self, reachable: &BTreeSet<NodeId>) -> Membership {
        let own = self.own;
        let mut members = Vec::new();
        for (&id, listed_url) in &own.peers {
            // An unreachable node stays without an incarnation (the id of its data directory) until it is reached.
            let mut member = Member { id, incarnation: None, url: listed_url.clone(), goal: Goal::Vote };
            if id == own.id {
                member.incarnation = Some(own.incarnation);
            } else if let Some(IdentifyAnswer::Identified(reply)) = self.answers.get(&id) {
                member.incarnation = reply.incarnation;
                if let Some(announced_url) = &reply.url {
                    member.url.clone_from(announced_url);
                }
            }
            members.push(member);
        }
        let distinct_urls: BTreeSet<_> = members.iter().map(|member| &member.url).collect();
        if distinct_urls.len() < members.len() {
            // Several nodes announce the same URL. Those in this node's list are known to differ, so they are used.
            for (member, listed_url) in members.iter_mut().zip(own.peers.values()) {
                member.url.clone_from(listed_url);
            }
        }
        let learners = own.peers.keys().copied().filter(|id| !reachable.contains(id)).collect();
        Membership { learners, members, ..Membership::from_voters(reachable.iter().copied()) }
    }
}

#[cfg(test)]
mod tests;
