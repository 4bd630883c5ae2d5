//! Keeps a new release from outvoting the leader that runs the previous one.
//!
//! Halfway through a rollout, a quorum may run a binary that gives a command another result. But callers have got the
//! leader's. So if only newer binaries contradict a leader, its digests count, and a rollback restores the others.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::{BTreeMap, BTreeSet};

use super::rows::with_unwritten_tables;
use crate::rsm::log::decision::Comparison;
use crate::rsm::machine::digest::{Sums, difference};
use crate::services::raft::{NodeId, NodeReport};

/// The digests of one kind that the voters have reported.
pub(super) type Digests<'a> = BTreeMap<NodeId, &'a Sums>;

/// A leader whose results no check has put in doubt, beside members with newer binaries.
pub(in crate::rsm) struct Seniority<'a> {
    leader: NodeId,
    newer: BTreeSet<NodeId>,
    /// Whether the leader's binary has a table.
    has_table: &'a dyn Fn(&str) -> bool,
}

/// Whether a node has got another binary after the node of `own` got its one.
pub(in crate::rsm) fn has_newer_binary(report: &NodeReport, own: &NodeReport) -> bool {
    let came_later = report.binary_since.zip(own.binary_since).is_some_and(|(other, own)| other > own);
    report.binary != own.binary && came_later
}

impl<'a> Seniority<'a> {
    /// `None` if no member has a newer binary than the leader.
    pub(in crate::rsm) fn new(
        leader: NodeId,
        reports: &BTreeMap<NodeId, NodeReport>,
        has_table: &'a dyn Fn(&str) -> bool,
    ) -> Option<Self> {
        let own = reports.get(&leader)?;
        let newer = reports.iter().filter(|(_, report)| has_newer_binary(report, own));
        let newer: BTreeSet<NodeId> = newer.map(|(node, _)| *node).collect();
        if newer.is_empty() { None } else { Some(Self { leader, newer, has_table }) }
    }

    /// Corrects what a majority has `found` about the replies. A node exits if agreed replies are not its own, and most
    /// nodes must not do that. So this is a dispute, which says what the leader has.
    pub(super) fn decide_replies(&self, digests: &Digests<'_>, found: Comparison) -> Comparison {
        let Some(own) = digests.get(&self.leader) else { return found };
        let has_quorum = matches!(&found, Comparison::Agreed { nodes, .. } if nodes.contains(&self.leader));
        if has_quorum || !self.only_newer_differ(digests, own) {
            return found;
        }
        match digests.values().find_map(|sums| difference(own, sums)) {
            Some(field) => Comparison::Disputed { field: field.to_owned(), older: Some((*own).clone()) },
            None => found,
        }
    }

    /// Corrects what a majority has `found` about the plain states.
    pub(super) fn decide_state(&self, digests: &Digests<'_>, found: Comparison) -> Comparison {
        let upheld = digests.get(&self.leader).and_then(|own| self.uphold(digests, own, Some(&found)));
        upheld.unwrap_or(found)
    }

    /// Corrects what a majority has `found` about the rows. A node reports only the tables that it has written, so
    /// there may be no quorum for a write that one release leaves out.
    pub(super) fn decide_rows(&self, digests: &Digests<'_>, found: Option<Comparison>) -> Option<Comparison> {
        let written = digests.get(&self.leader).map(|own| (*own).clone()).unwrap_or_default();
        let mut own = written.clone();
        for sums in digests.values() {
            own.extend(with_unwritten_tables(written.clone(), sums, self.has_table));
        }
        if own.is_empty() {
            return found;
        }
        self.uphold(digests, &own, found.as_ref()).or(found)
    }

    /// The leader's sums as the agreed ones, with those of a quorum for the fields that the leader lacks. `None` if
    /// what was `found` must stay.
    fn uphold(&self, digests: &Digests<'_>, own: &Sums, found: Option<&Comparison>) -> Option<Comparison> {
        if !self.only_newer_differ(digests, own) {
            return None;
        }
        let mut sums = match found {
            Some(Comparison::Agreed { sums, .. }) => sums.clone(),
            // The newer binaries differ among themselves.
            Some(Comparison::Disputed { field, .. }) if !own.contains_key(field) => return None,
            Some(Comparison::Disputed { .. }) | None => Sums::new(),
        };
        sums.extend(own.clone());
        let agreeing = digests.iter().filter(|(_, other)| difference(other, &sums).is_none());
        Some(Comparison::Agreed { nodes: agreeing.map(|(node, _)| *node).collect(), sums })
    }

    /// A node with the leader's own binary that differs shows that the release is not the cause.
    fn only_newer_differ(&self, digests: &Digests<'_>, own: &Sums) -> bool {
        digests.iter().all(|(node, sums)| self.newer.contains(node) || difference(own, sums).is_none())
    }
}
