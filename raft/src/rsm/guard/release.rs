//! Which binaries are in force, and when others take their place.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::services::raft::{Index, Membership, NodeId, NodeReport};
use crate::services::rsm::NodeStanding;

/// See [`binary_id`](super::binary::binary_id). Builds of one release differ, so there may be several.
pub(in crate::rsm) type Binaries = BTreeSet<u64>;

/// The release in force. Any other binary is *on trial*.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::rsm) enum Release {
    /// None is in force, because some voter has not reported since the cluster began, or since its log was raised.
    #[default]
    Unnamed,
    Named(Arc<Binaries>),
}

impl Release {
    /// Whether a binary is on trial.
    pub(in crate::rsm) fn is_on_trial(&self, binary: u64) -> bool {
        match self {
            Self::Unnamed => true,
            Self::Named(binaries) => !binaries.contains(&binary),
        }
    }

    /// Whether other binaries are in force, and may yet outvote this one and come back.
    pub(in crate::rsm) fn ranks_above(&self, binary: u64) -> bool {
        *self != Self::Unnamed && self.is_on_trial(binary)
    }

    /// Whether the node of a report is in force.
    pub(in crate::rsm) fn includes(&self, report: &NodeReport) -> bool {
        report.binary.is_some_and(|binary| !self.is_on_trial(binary))
    }

    /// Whether the node of a report is on trial, and has been outvoted under that binary. Such a node has stopped its
    /// rollout.
    pub(in crate::rsm) fn has_rejected(&self, report: &NodeReport) -> bool {
        report.standing == Some(NodeStanding::Outvoted) && report.binary.is_some_and(|binary| self.ranks_above(binary))
    }

    /// The binaries that come into force now. `None` if the release stays.
    pub(in crate::rsm) fn next(
        &self,
        reports: &BTreeMap<NodeId, NodeReport>,
        membership: &Membership,
    ) -> Option<Binaries> {
        let mut binaries = Binaries::new();
        // A voter that has lost its data may return with the binary in force.
        for node in membership.present_and_future_voters() {
            let report = reports.get(&node)?;
            let has_passed = matches!(report.standing, Some(NodeStanding::Agrees | NodeStanding::DifferedBefore));
            let allows_it = match self {
                Self::Unnamed => true,
                Self::Named(_) => has_passed && !self.includes(report),
            };
            if !allows_it {
                return None;
            }
            binaries.insert(report.binary?);
        }
        if binaries.is_empty() { None } else { Some(binaries) }
    }
}

/// The binaries in force, as a snapshot stores them.
#[derive(Serialize, Deserialize)]
pub(in crate::rsm) struct SavedRelease {
    binaries: Binaries,
    /// The last entry in the snapshot.
    index: Index,
}

impl SavedRelease {
    pub(in crate::rsm) fn new(binaries: &Binaries, index: Index) -> Self {
        Self { binaries: binaries.clone(), index }
    }

    /// The binaries in force for a state that is restored at `index`. A restore and a recovery move a snapshot to
    /// another index, where it begins a new cluster. That has none in force.
    pub(in crate::rsm) fn at(self, index: Index) -> Option<Arc<Binaries>> {
        if index == self.index { Some(Arc::new(self.binaries)) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::{Goal, Member};

    /// Each node has the digit of its binary, and `u` if it is unchecked, `d` disputed, `o` outvoted, or `b` if it
    /// differed before. `-` is a node that is not heard.
    fn reports(nodes: &str) -> BTreeMap<NodeId, NodeReport> {
        let report = |text: &str| {
            let standing = match &text[1..] {
                "u" => NodeStanding::Unchecked,
                "d" => NodeStanding::Disputed,
                "o" => NodeStanding::Outvoted,
                "b" => NodeStanding::DifferedBefore,
                _ => NodeStanding::Agrees,
            };
            let mut report = NodeReport::default();
            report.binary = text[..1].parse().ok();
            report.standing = Some(standing);
            report
        };
        let heard = (1..).zip(nodes.split(' ')).filter(|(_, text)| *text != "-");
        heard.map(|(node, text)| (node, report(text))).collect()
    }

    #[test]
    fn the_next_binaries_follow_once_every_voter_has_passed_with_one() {
        let first = Release::Named(Arc::new([1].into()));
        for (release, nodes, expected) in [
            (&Release::Unnamed, "1u 1u -", &[][..]),
            (&Release::Unnamed, "1u 2u 1u", &[1, 2]),
            (&first, "1 2 2", &[]),
            (&first, "- 2 2", &[]),
            (&first, "2u 2 2", &[]),
            (&first, "2o 2 2", &[]),
            (&first, "2d 2d 2d", &[]),
            (&first, "2b 2 3", &[2, 3]),
        ] {
            let next = release.next(&reports(nodes), &Membership::from_voters(1..=3));
            assert_eq!(Vec::from_iter(next.unwrap_or_default()), expected, "{release:?}, {nodes}");
        }
    }

    #[test]
    fn a_voter_that_has_lost_its_data_still_counts() {
        let returning = Member { id: 3, incarnation: None, url: String::new(), goal: Goal::Vote };
        let membership = Membership { learners: vec![3], members: vec![returning], ..Membership::from_voters([1, 2]) };
        assert_eq!(Release::Named(Arc::new([1].into())).next(&reports("2 2 1"), &membership), None);
    }

    #[test]
    fn a_snapshot_that_begins_a_new_cluster_has_no_binaries_in_force() {
        let saved = || SavedRelease::new(&[7].into(), 20);
        assert_eq!((saved().at(20), saved().at(1 << 24)), (Some(Arc::new([7].into())), None));
    }
}
