//! The membership in a story: incarnations, the check of senders, and changes.

use super::super::{Admission, MembershipChange, Receiver, SenderRefusal};
use super::cluster::{Cluster, Machine};
use super::disk::Disk;
use super::identity::Identity;
use super::words::node;
use crate::services::raft::{ClusterId, Goal, Incarnation, Member, Membership, NodeId, Sender};

/// The id of a cluster is this plus the id of the node that founds it.
const CLUSTERS: u128 = 0xc0;

impl Machine {
    fn member(&self, goal: Goal) -> Member {
        let id = self.config.id;
        let incarnation = self.identity.incarnation;
        Member { id, incarnation, url: format!("http://n{id}"), goal }
    }

    /// What this node says about itself in a message.
    pub(super) fn sender(&self, to: NodeId) -> Sender {
        let core = self.core.as_ref().unwrap();
        let leaving = core.leaving_members();
        let addressee = core.membership().member(to).or_else(|| leaving.iter().find(|it| it.id == to));
        Sender {
            cluster: "story".to_owned(),
            protocol: 1,
            from: self.config.id,
            to,
            cluster_id: self.identity.cluster_id.or(core.membership().cluster_id),
            from_incarnation: self.identity.incarnation,
            to_incarnation: addressee.and_then(|member| member.incarnation),
            membership_index: Some(core.membership_index()),
        }
    }

    /// Whether a message may be passed to the core. A new node joins the sender's cluster.
    pub(super) fn admit(&mut self, sender: &Sender) -> Result<(), SenderRefusal> {
        let core = self.core.as_ref().unwrap();
        let receiver = Receiver {
            cluster: "story",
            protocol: 1,
            id: self.config.id,
            incarnation: self.identity.incarnation,
            cluster_id: self.identity.cluster_id,
            membership: core.membership(),
            committed: core.committed_membership().1,
            membership_index: core.membership_index(),
            log_is_empty: core.log_is_empty(),
        };
        #[cfg(feature = "bugs")]
        let admission = receiver.admit_with_bug(sender, super::super::seeded::bug());
        #[cfg(not(feature = "bugs"))]
        let admission = receiver.admit(sender);
        match admission {
            Admission::Accepted => Ok(()),
            Admission::Adopt(cluster) => {
                self.identity.cluster_id = Some(cluster);
                Ok(())
            }
            Admission::Refused(refusal) => Err(refusal),
        }
    }

    pub(super) fn note_refusal(&mut self, refusal: &SenderRefusal) {
        self.identity.is_expelled |= refusal.expels_sender();
    }

    /// The cluster's id is certain once a committed membership names it.
    pub(super) fn note_cluster(&mut self) {
        let (_, committed) = self.core.as_ref().unwrap().committed_membership();
        self.identity.cluster_id = self.identity.cluster_id.or(committed.cluster_id);
    }
}

impl Cluster {
    /// The first membership of a new cluster.
    pub(super) fn founding(&mut self, id: NodeId, count: NodeId) -> Membership {
        let members = (1..=count).map(|id| self.machine(id).member(Goal::Vote)).collect();
        Membership {
            cluster_id: Some(ClusterId(CLUSTERS + u128::from(id))),
            members,
            ..Membership::from_voters(1..=count)
        }
    }

    pub(super) fn wipe(&mut self, id: NodeId) {
        let now = self.now;
        let machine = self.machine(id);
        let before = machine.identity.incarnation.unwrap();
        let incarnation = Some(Incarnation(before.0 + 10));
        machine.config.incarnation = incarnation;
        machine.identity = Identity { incarnation, ..Identity::default() };
        machine.disk = Disk::default();
        machine.restart_at(now);
    }

    /// The change that a command stands for.
    pub(super) fn change(&mut self, what: &str, words: &[&str]) -> MembershipChange {
        let id = node(words[0]);
        let mut member = self.machine(id).member(Goal::Vote);
        match (what, &words[1..]) {
            ("add", []) => MembershipChange::Add(member),
            ("add", ["learn"]) => MembershipChange::Add(Member { goal: Goal::Learn, ..member }),
            ("add", ["absent"]) => MembershipChange::Add(Member { incarnation: None, ..member }),
            ("add", [replace]) => {
                let old = node(replace.strip_prefix("replace=").unwrap());
                MembershipChange::Add(Member { goal: Goal::Replace(old), ..member })
            }
            ("promote", []) => MembershipChange::Promote(id),
            ("remove", []) => MembershipChange::Remove(id),
            ("rejoin", []) => MembershipChange::Rejoin(member),
            ("move", []) => {
                member.url.push_str("/moved");
                MembershipChange::Describe { cluster_id: None, members: vec![member] }
            }
            _ => panic!("there is no command {what} {words:?}"),
        }
    }
}
