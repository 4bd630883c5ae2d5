//! Keeps a new release from outvoting the previous one.
//!
//! Halfway through a rollout, a quorum may run a binary that gives a command another result. But callers have got that
//! of the previous release, which leads for as long as it can. So if only newer binaries contradict the node with the
//! oldest one, the *senior*, its digests count, and a rollback restores the others.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::{BTreeMap, BTreeSet};

use super::rows::with_unwritten_tables;
use crate::rsm::log::decision::Comparison;
use crate::rsm::machine::digest::{Sums, difference};
use crate::services::raft::{Membership, NodeId, NodeReport};

/// The digests of one kind that the voters have reported.
pub(super) type Digests<'a> = BTreeMap<NodeId, &'a Sums>;

type Reports = BTreeMap<NodeId, NodeReport>;

/// A senior that has reported its digests, and the members that cannot outvote it.
pub(super) struct Seniority<'a> {
    senior: NodeId,
    /// They have newer binaries, or are in doubt.
    juniors: BTreeSet<NodeId>,
    /// Whether the senior's binary is known to have a table.
    has_table: &'a dyn Fn(NodeId, &str) -> bool,
}

/// Whether a node has got another binary after the node of `own` got its one.
pub(in crate::rsm) fn has_newer_binary(report: &NodeReport, own: &NodeReport) -> bool {
    let came_later = report.binary_since.zip(own.binary_since).is_some_and(|(other, own)| other > own);
    report.binary != own.binary && came_later
}

/// The voters that run the previous release while others have a newer one. One that is in doubt is no senior, or it
/// could stop the rollout that replaces it.
///
/// A senior from `before` stays one while it has no report. It also does while others are in doubt, even with their
/// binary: its snapshot may hold the results of the previous release.
pub(in crate::rsm) fn seniors(reports: &Reports, membership: &Membership, before: &[NodeId]) -> Vec<NodeId> {
    let trusted = reports.iter().filter(|(node, report)| membership.is_voter(**node) && !report.is_in_doubt);
    let oldest = trusted.map(|(_, report)| report).min_by_key(|report| report.binary_since);
    let is_any_in_doubt = reports.values().any(|report| report.is_in_doubt);
    let is_senior = |node: &NodeId| {
        let Some(report) = reports.get(node) else { return before.contains(node) };
        let has_oldest_binary = oldest.is_some_and(|oldest| oldest.binary == report.binary);
        let is_older = has_oldest_binary && reports.values().any(|other| has_newer_binary(other, report));
        !report.is_in_doubt && (is_older || is_any_in_doubt && before.contains(node))
    };
    membership.nodes().into_iter().filter(|node| membership.is_voter(*node) && is_senior(node)).collect()
}

impl<'a> Seniority<'a> {
    /// `senior` is one of the [`seniors`], and has a report.
    pub(super) fn new(senior: NodeId, reports: &Reports, has_table: &'a dyn Fn(NodeId, &str) -> bool) -> Self {
        let is_junior = |report: &NodeReport| report.is_in_doubt || has_newer_binary(report, &reports[&senior]);
        let juniors = reports.iter().filter(|(_, report)| is_junior(report));
        Self { senior, juniors: juniors.map(|(node, _)| *node).collect(), has_table }
    }

    /// Corrects what a majority has `found` about the replies. A node exits if agreed replies are not its own, and most
    /// nodes must not do that. So this is a dispute, which says what the senior has.
    pub(super) fn decide_replies(&self, digests: &Digests<'_>, found: Comparison) -> Comparison {
        let Some(own) = digests.get(&self.senior) else { return found };
        let has_quorum = matches!(&found, Comparison::Agreed { nodes, .. } if nodes.contains(&self.senior));
        if has_quorum || !self.only_juniors_differ(digests, own) {
            return found;
        }
        match digests.values().find_map(|sums| difference(own, sums)) {
            Some(field) => Comparison::Disputed { field: field.to_owned(), older: Some((*own).clone()) },
            None => found,
        }
    }

    /// Corrects what a majority has `found` about the plain states.
    pub(super) fn decide_state(&self, digests: &Digests<'_>, found: Comparison) -> Comparison {
        let upheld = digests.get(&self.senior).and_then(|own| self.uphold(digests, own, Some(&found)));
        upheld.unwrap_or(found)
    }

    /// Corrects what a majority has `found` about the rows. A node reports only the tables that it has written, so
    /// there may be no quorum for a write that one release leaves out.
    pub(super) fn decide_rows(&self, digests: &Digests<'_>, found: Option<Comparison>) -> Option<Comparison> {
        let written = digests.get(&self.senior).map(|own| (*own).clone()).unwrap_or_default();
        let mut own = written.clone();
        for sums in digests.values() {
            own.extend(with_unwritten_tables(written.clone(), sums, |table| (self.has_table)(self.senior, table)));
        }
        if own.is_empty() {
            return found;
        }
        self.uphold(digests, &own, found.as_ref()).or(found)
    }

    /// The senior's sums as the agreed ones, with those of a quorum for the fields that the senior lacks. `None` if
    /// what was `found` must stay.
    fn uphold(&self, digests: &Digests<'_>, own: &Sums, found: Option<&Comparison>) -> Option<Comparison> {
        if !self.only_juniors_differ(digests, own) {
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

    /// A node with the senior's own binary that differs shows that the release is not the cause.
    fn only_juniors_differ(&self, digests: &Digests<'_>, own: &Sums) -> bool {
        digests.iter().all(|(node, sums)| self.juniors.contains(node) || difference(own, sums).is_none())
    }
}
