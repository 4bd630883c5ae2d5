//! Whose messages a node accepts.
//!
//! A voter is an id together with an incarnation. A node whose data directory was wiped has another incarnation, so it
//! cannot vote, or acknowledge anything, on behalf of the node that it was.
//!
//! The check is a pure function of the [`Sender`] of a message and of its [`Receiver`]. The host applies it before a
//! message reaches the core.

use traitwire::log::Excerpt;

#[cfg(feature = "bugs")]
use super::bugs::Bug;
use super::rules::Rules;
use crate::services::raft::{ClusterId, Incarnation, Index, Membership, NodeId, Sender};

/// What a node knows about itself when it receives a message.
#[derive(Clone, Copy, Debug)]
pub struct Receiver<'a> {
    /// The name of its cluster.
    pub cluster: &'a str,
    /// Its version of the protocol.
    pub protocol: u32,
    /// Its id.
    pub id: NodeId,
    /// Its incarnation, if its directory has one.
    pub incarnation: Option<Incarnation>,
    /// The id of its cluster, once that is certain: because the node bootstrapped the cluster, was admitted to it or
    /// started to join it, or because a committed entry names it. An uncommitted entry may be removed, so its id does
    /// not belong here.
    pub cluster_id: Option<ClusterId>,
    /// The newest membership in its log or snapshot, committed or not.
    pub membership: &'a Membership,
    /// The index of the entry with that membership.
    pub membership_index: Index,
    /// The newest membership that it knows to be committed. The node also accepts messages from its members: one of
    /// them may become leader and replace the newest membership, which removes it.
    pub committed: &'a Membership,
    /// Whether its directory has neither entries nor a snapshot.
    pub log_is_empty: bool,
}

/// Whether a receiver accepts a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The message may be passed to the core.
    Accepted,
    /// The receiver is new and joins this cluster. The message may be passed to the core once the cluster's id is on
    /// the receiver's disk.
    Adopt(ClusterId),
    /// The message must not be passed to the core.
    Refused(SenderRefusal),
}

/// Why a message must not be passed to the core.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SenderRefusal {
    /// The nodes belong to clusters with different names.
    #[error("this node belongs to the cluster `{own}`, not to `{theirs}`")]
    ClusterName {
        /// The name of the receiver's cluster.
        own: String,
        /// The name in the message, shortened.
        theirs: String,
    },
    /// The nodes speak different versions of the protocol.
    #[error("this node speaks version {own} of the protocol, not {theirs}")]
    Protocol {
        /// The version of the receiver.
        own: u32,
        /// The version of the message.
        theirs: u32,
    },
    /// The message is for another node.
    #[error("this is node {own}, not node {meant}: check the URLs of the peers")]
    Receiver {
        /// The receiver.
        own: NodeId,
        /// The node that the message is for.
        meant: NodeId,
    },
    /// The sender claims to be the receiver.
    #[error("this is node {id} itself: another node uses its id")]
    OwnId {
        /// The receiver.
        id: NodeId,
    },
    /// The message is for another incarnation of this node.
    #[error(
        "node {id} does not have the data directory that the message is for (incarnation {meant}): it was wiped or \
         replaced, and must rejoin the cluster"
    )]
    OtherIncarnation {
        /// The receiver.
        id: NodeId,
        /// The incarnation that the message is for.
        meant: Incarnation,
    },
    /// The message does not name the receiver's incarnation, although its sender or its receiver requires that.
    #[error("the message does not say for which incarnation of node {id} it is: the node is not a member yet")]
    NoIncarnation {
        /// The receiver.
        id: NodeId,
    },
    /// The nodes belong to different clusters.
    #[error(
        "this node belongs to the cluster {own}, and node {from} to {}: check the URLs of the peers",
        named(*theirs)
    )]
    OtherCluster {
        /// The receiver's cluster.
        own: ClusterId,
        /// The sender.
        from: NodeId,
        /// The sender's cluster.
        theirs: Option<ClusterId>,
    },
    /// The sender is not a member: it was removed, or never added.
    #[error("node {from} is not a member of the cluster: it was removed, or has not been added")]
    NotMember {
        /// The sender.
        from: NodeId,
    },
    /// A member has the sender's id and another incarnation: the sender was wiped, or another node has taken its place.
    #[error("node {from} has been replaced: the member with this id has another incarnation")]
    Replaced {
        /// The sender.
        from: NodeId,
    },
}

fn named(cluster: Option<ClusterId>) -> String {
    cluster.map_or_else(|| "one without an id".to_owned(), |id| id.to_string())
}

impl SenderRefusal {
    /// A short name of the reason, which logs and counters use.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::ClusterName { .. } => "cluster",
            Self::Protocol { .. } => "protocol",
            Self::Receiver { .. } => "receiver",
            Self::OwnId { .. } => "own_id",
            Self::OtherIncarnation { .. } => "incarnation",
            Self::NoIncarnation { .. } => "no_incarnation",
            Self::OtherCluster { .. } => "cluster_id",
            Self::NotMember { .. } => "not_member",
            Self::Replaced { .. } => "replaced",
        }
    }

    /// Whether this tells the sender that it is no longer a member of the cluster.
    pub fn expels_sender(&self) -> bool {
        match self {
            Self::NotMember { .. } | Self::Replaced { .. } => true,
            Self::ClusterName { .. }
            | Self::Protocol { .. }
            | Self::Receiver { .. }
            | Self::OwnId { .. }
            | Self::OtherIncarnation { .. }
            | Self::NoIncarnation { .. }
            | Self::OtherCluster { .. } => false,
        }
    }
}

impl Receiver<'_> {
    /// Whether a message from `sender` may be passed to the core.
    pub fn admit(&self, sender: &Sender) -> Admission {
        self.admit_by(sender, Rules::default())
    }

    /// Whether a message from `sender` may be passed to the core of a node with a seeded bug that tests must find.
    #[cfg(feature = "bugs")]
    pub fn admit_with_bug(&self, sender: &Sender, bug: Option<Bug>) -> Admission {
        self.admit_by(sender, Rules::with_bug(bug))
    }

    /// Decides about a message. `rules` differ from the default only in tests with a seeded bug.
    fn admit_by(&self, sender: &Sender, rules: Rules) -> Admission {
        if let Some(refusal) = self.refusal(sender, rules) {
            return Admission::Refused(refusal);
        }
        // The first cluster that reaches an empty node gets it. From then on, no other cluster can use it by mistake.
        let is_unclaimed = self.cluster_id.is_none() && self.log_is_empty;
        match sender.cluster_id {
            Some(theirs) if is_unclaimed => Admission::Adopt(theirs),
            Some(_) | None => Admission::Accepted,
        }
    }

    /// The first reason to refuse a message, if there is one.
    fn refusal(&self, sender: &Sender, rules: Rules) -> Option<SenderRefusal> {
        if let Some(refusal) = self.wrong_address(sender) {
            return Some(refusal);
        }
        // The cluster comes first: if it differs, everything else does, too, and the cluster is what an operator needs
        // to know.
        if let Some(refusal) = self.wrong_cluster(sender)
            && rules.separate_clusters()
        {
            return Some(refusal);
        }
        if let Some(refusal) = self.wrong_incarnation(sender).or_else(|| self.wrong_sender(sender))
            && rules.separate_incarnations()
        {
            return Some(refusal);
        }
        None
    }

    /// Whether the message was sent to the wrong process, as happens after a mistake in a list of URLs.
    fn wrong_address(&self, sender: &Sender) -> Option<SenderRefusal> {
        if sender.cluster != self.cluster {
            let theirs = Excerpt(&sender.cluster).to_string();
            return Some(SenderRefusal::ClusterName { own: self.cluster.to_owned(), theirs });
        }
        if sender.protocol != self.protocol {
            return Some(SenderRefusal::Protocol { own: self.protocol, theirs: sender.protocol });
        }
        if sender.to != self.id {
            return Some(SenderRefusal::Receiver { own: self.id, meant: sender.to });
        }
        if sender.from == self.id {
            return Some(SenderRefusal::OwnId { id: self.id });
        }
        None
    }

    /// Whether the message is for a node that had this id before. That node may have voted, or acknowledged
    /// entries, which this one knows nothing about.
    fn wrong_incarnation(&self, sender: &Sender) -> Option<SenderRefusal> {
        let id = self.id;
        match sender.to_incarnation {
            Some(meant) if self.incarnation != Some(meant) => Some(SenderRefusal::OtherIncarnation { id, meant }),
            // A sender with a cluster id must name the incarnation. Earlier versions name neither, and mean any node
            // with this id. A new node refuses those too: it may have been wiped, and must not answer for its old self.
            None if sender.cluster_id.is_some() || self.is_new() => Some(SenderRefusal::NoIncarnation { id }),
            Some(_) | None => None,
        }
    }

    /// Whether the sender belongs to another cluster. Two clusters may well have the same name and the same
    /// ids, if their operators kept the defaults.
    fn wrong_cluster(&self, sender: &Sender) -> Option<SenderRefusal> {
        let own = self.cluster_id?;
        if sender.cluster_id == Some(own) {
            return None;
        }
        Some(SenderRefusal::OtherCluster { own, from: sender.from, theirs: sender.cluster_id })
    }

    /// Whether the sender is not a member, or no longer. A removed node that does not know it would otherwise
    /// disturb the cluster with its campaigns (Raft, 6, third issue). This node cannot judge that, and refuses nobody,
    /// if it has no membership yet, or the sender's membership is at least as new as its own.
    fn wrong_sender(&self, sender: &Sender) -> Option<SenderRefusal> {
        let from = sender.from;
        // This node may not have the change yet that added its leader. And a leader that the newest membership removes
        // still replicates that membership until it is committed. In both cases the sender's membership is at least as
        // new.
        let is_behind = sender.membership_index.is_some_and(|theirs| theirs >= self.membership_index);
        if self.is_new() || is_behind {
            return None;
        }
        if is_member(self.membership, sender) || is_member(self.committed, sender) {
            return None;
        }
        // `has` compares only ids, so a match here is a member with another incarnation.
        Some(if self.membership.has(from) {
            SenderRefusal::Replaced { from }
        } else {
            SenderRefusal::NotMember { from }
        })
    }

    /// Whether the node knows of no cluster that it belongs to.
    fn is_new(&self) -> bool {
        self.membership.nodes().is_empty()
    }
}

/// Whether a membership names a sender with its incarnation.
fn is_member(membership: &Membership, sender: &Sender) -> bool {
    let known = membership.member(sender.from).and_then(|member| member.incarnation);
    // In a cluster without an id, the members may come from a version without incarnations.
    let is_same = known == sender.from_incarnation || (known.is_none() && membership.cluster_id.is_none());
    membership.has(sender.from) && is_same
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::Member;

    const OWN: Incarnation = Incarnation(1);
    const CLUSTER: ClusterId = ClusterId(0xc);

    fn member(id: NodeId, incarnation: u128) -> Member {
        let goal = crate::services::raft::Goal::Vote;
        Member { id, incarnation: Some(Incarnation(incarnation)), url: String::new(), goal }
    }

    /// Nodes 1, 2 and 3 with the incarnations 1, 2 and 3.
    fn membership() -> Membership {
        let members = (1..=3).map(|id| member(id, id.into())).collect();
        Membership { cluster_id: Some(CLUSTER), members, ..Membership::from_voters(1..=3) }
    }

    /// Node 1, whose newest membership is from entry 5.
    fn node(membership: &Membership) -> Receiver<'_> {
        Receiver {
            cluster: "name",
            protocol: 1,
            id: 1,
            incarnation: Some(OWN),
            cluster_id: membership.cluster_id,
            membership,
            membership_index: 5,
            committed: membership,
            log_is_empty: false,
        }
    }

    /// Node 1 with a new directory.
    fn new_node(none: &Membership) -> Receiver<'_> {
        Receiver { cluster_id: None, membership_index: 0, log_is_empty: true, ..node(none) }
    }

    /// From node 2 to node 1, both as the membership names them.
    fn sender() -> Sender {
        Sender {
            cluster: "name".to_owned(),
            protocol: 1,
            from: 2,
            to: 1,
            cluster_id: Some(CLUSTER),
            from_incarnation: Some(Incarnation(2)),
            to_incarnation: Some(OWN),
            membership_index: Some(5),
        }
    }

    /// A sender of a version without incarnations.
    fn earlier_sender() -> Sender {
        Sender { cluster_id: None, from_incarnation: None, to_incarnation: None, membership_index: None, ..sender() }
    }

    fn kind(receiver: &Receiver<'_>, sender: &Sender) -> &'static str {
        match receiver.admit(sender) {
            Admission::Accepted => "accepted",
            Admission::Adopt(_) => "adopt",
            Admission::Refused(refusal) => refusal.kind(),
        }
    }

    #[test]
    fn a_message_for_another_node_is_refused() {
        let membership = membership();
        let node = node(&membership);
        assert_eq!(node.admit(&sender()), Admission::Accepted);
        let check = |sender: Sender, expected: &str| assert_eq!(kind(&node, &sender), expected);
        check(Sender { cluster: "other".to_owned(), ..sender() }, "cluster");
        check(Sender { protocol: 2, ..sender() }, "protocol");
        check(Sender { to: 3, ..sender() }, "receiver");
        check(Sender { from: 1, from_incarnation: Some(OWN), ..sender() }, "own_id");
        check(Sender { cluster_id: Some(ClusterId(0xd)), ..sender() }, "cluster_id");
        check(Sender { cluster_id: None, ..sender() }, "cluster_id");
    }

    /// A node with a new directory is a different node: it answers for neither its predecessor nor its successor.
    #[test]
    fn a_message_for_another_incarnation_is_refused() {
        let membership = membership();
        let none = Membership::default();
        let other = |to_incarnation| Sender { to_incarnation, ..sender() };
        for receiver in [node(&membership), new_node(&none)] {
            assert_eq!(kind(&receiver, &other(Some(Incarnation(9)))), "incarnation");
            assert_eq!(kind(&receiver, &other(None)), "no_incarnation");
        }
        let without = Receiver { incarnation: None, ..node(&membership) };
        assert_eq!(kind(&without, &sender()), "incarnation");
    }

    #[test]
    fn a_new_node_belongs_to_the_first_cluster_that_names_its_incarnation() {
        let none = Membership::default();
        let node = new_node(&none);
        assert_eq!(node.admit(&sender()), Admission::Adopt(CLUSTER));
        let bound = Receiver { cluster_id: Some(CLUSTER), ..node };
        assert_eq!(bound.admit(&sender()), Admission::Accepted);
        let other = Sender { cluster_id: Some(ClusterId(0xd)), ..sender() };
        assert_eq!(kind(&bound, &other), "cluster_id");
    }

    #[test]
    fn a_sender_must_be_the_member_that_it_claims_to_be() {
        let membership = membership();
        let node = node(&membership);
        let from = |from, incarnation, index| Sender {
            from,
            from_incarnation: Some(Incarnation(incarnation)),
            membership_index: index,
            ..sender()
        };
        assert_eq!(kind(&node, &from(3, 3, Some(5))), "accepted");
        assert_eq!(kind(&node, &from(3, 3, None)), "accepted");
        assert_eq!(kind(&node, &from(4, 4, Some(4))), "not_member");
        assert_eq!(kind(&node, &from(4, 4, None)), "not_member");
        assert_eq!(kind(&node, &from(3, 9, Some(4))), "replaced");
        let nameless = Sender { from_incarnation: None, membership_index: Some(4), ..sender() };
        assert_eq!(kind(&node, &nameless), "replaced");
        // The sender knows a later change, which may have added it.
        assert_eq!(kind(&node, &from(4, 4, Some(6))), "accepted");
        assert_eq!(kind(&node, &from(3, 9, Some(6))), "accepted");
    }

    /// A leader that has removed itself still has to bring that change to the others.
    #[test]
    fn a_leader_that_the_newest_membership_removes_is_accepted() {
        let before = membership();
        let after = Membership { members: vec![member(1, 1), member(3, 3)], ..Membership::from_voters([1, 3]) };
        let after = Membership { cluster_id: Some(CLUSTER), ..after };
        let node = |committed| Receiver { committed, ..node(&after) };
        let from_2 = |index| Sender { membership_index: Some(index), ..sender() };
        assert_eq!(kind(&node(&after), &from_2(5)), "accepted");
        assert_eq!(kind(&node(&after), &from_2(4)), "not_member");
        // Node 2 may lead a later term without the change, which then goes.
        assert_eq!(kind(&node(&before), &from_2(4)), "accepted");
    }

    /// Messages of a learner whose incarnation is unknown are refused, since any node could use its id.
    #[test]
    fn a_member_without_an_incarnation_is_refused() {
        let mut membership = membership();
        membership.members[1].incarnation = None;
        let node = node(&membership);
        let behind = Sender { membership_index: Some(4), ..sender() };
        assert_eq!(kind(&node, &behind), "replaced");
        let nameless = Sender { from_incarnation: None, ..sender() };
        assert_eq!(kind(&node, &nameless), "accepted");
    }

    /// Nodes of an earlier version name no incarnations and have no cluster id. Their cluster goes on until it is given
    /// one.
    #[test]
    fn nodes_of_an_earlier_version_understand_each_other_until_their_cluster_has_an_id() {
        let legacy = Membership::from_voters(1..=3);
        let node = Receiver { membership_index: 0, ..node(&legacy) };
        assert_eq!(kind(&node, &earlier_sender()), "accepted");
        assert_eq!(kind(&node, &Sender { from: 4, ..earlier_sender() }), "not_member");
        // A leader of a new version brings the entry that gives the cluster its id. It counts once it is committed.
        assert_eq!(kind(&node, &sender()), "accepted");
        let undecided = Receiver { cluster_id: None, ..self::node(&membership()) }.admit(&Sender {
            cluster_id: None,
            membership_index: Some(0),
            ..sender()
        });
        assert_eq!(undecided, Admission::Accepted);
        let named = membership();
        assert_eq!(kind(&self::node(&named), &earlier_sender()), "cluster_id");
    }

    /// An empty directory in a cluster of an earlier version proves nothing either.
    #[test]
    fn a_new_node_refuses_messages_without_its_incarnation() {
        let none = Membership::default();
        assert_eq!(kind(&new_node(&none), &earlier_sender()), "no_incarnation");
        let named = Sender { to_incarnation: Some(OWN), ..earlier_sender() };
        assert_eq!(kind(&new_node(&none), &named), "accepted");
    }

    #[test]
    fn a_refusal_quotes_a_long_name_in_part() {
        let membership = membership();
        let long = Sender { cluster: "x".repeat(100_000), ..sender() };
        let Admission::Refused(refusal) = node(&membership).admit(&long) else { panic!("it is accepted") };
        assert!(refusal.to_string().len() < 1_000, "{refusal}");
    }

    #[test]
    fn a_sender_learns_that_it_was_removed_or_replaced() {
        let membership = membership();
        let expels = |sender| match node(&membership).admit(&sender) {
            Admission::Refused(refusal) => refusal.expels_sender(),
            Admission::Accepted | Admission::Adopt(_) => false,
        };
        let behind = || Sender { membership_index: Some(4), ..sender() };
        assert!(expels(Sender { from: 4, ..behind() }));
        assert!(expels(Sender { from_incarnation: Some(Incarnation(9)), ..behind() }));
        assert!(!expels(Sender { cluster_id: Some(ClusterId(0xd)), ..sender() }));
        assert!(!expels(sender()));
    }

    #[cfg(feature = "bugs")]
    #[test]
    fn a_bug_lets_in_what_must_stay_out() {
        let membership = membership();
        let node = node(&membership);
        let wiped = Sender { to_incarnation: Some(Incarnation(9)), ..sender() };
        let stranger = Sender { cluster_id: Some(ClusterId(0xd)), ..sender() };
        let admits = |sender: &Sender, bug| node.admit_with_bug(sender, bug) == Admission::Accepted;
        assert!(admits(&wiped, Some(Bug::AcceptOtherIncarnation)) && !admits(&wiped, None));
        assert!(admits(&stranger, Some(Bug::AcceptOtherCluster)) && !admits(&stranger, None));
    }
}
