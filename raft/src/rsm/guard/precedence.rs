//! Corrects what a quorum has found: nodes in force outvote those on trial, and outvoted ones decide nothing.
//!
//! Halfway through a rollout, a quorum may run a binary that gives a command another result. But callers have got that
//! of the release in force, which leads for as long as it can.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::{BTreeMap, BTreeSet};

use super::differences::with_unwritten_tables;
use super::release::Release;
use crate::rsm::log::decision::Comparison;
use crate::rsm::machine::digest::{Sums, difference};
use crate::rsm::machine::version::MACHINERY;
use crate::services::raft::{NodeId, NodeReport};
use crate::services::rsm::NodeStanding;

/// The digests of one kind that the voters have reported.
pub(in crate::rsm) type Digests<'a> = BTreeMap<NodeId, &'a Sums>;

/// The weight of each voter that has reported its digests.
pub(in crate::rsm) struct Precedence<'a> {
    /// The nodes in force. It is empty if one of them is in doubt: a release that is not deterministic must not stop
    /// the rollout that replaces it.
    in_force: BTreeSet<NodeId>,
    /// These nodes can second a result, but cannot make one. Otherwise two that were outvoted would confirm each other
    /// as soon as the node that has outvoted them is down.
    rejected: BTreeSet<NodeId>,
    reported_count: usize,
    /// Whether the binary of a node is known to have a table.
    has_table: &'a dyn Fn(NodeId, &str) -> bool,
}

impl<'a> Precedence<'a> {
    pub(in crate::rsm) fn new(
        release: &Release,
        reported: &BTreeMap<NodeId, &NodeReport>,
        has_table: &'a dyn Fn(NodeId, &str) -> bool,
    ) -> Self {
        let mut in_force = BTreeSet::new();
        let mut rejected = BTreeSet::new();
        for (node, report) in reported {
            if release.includes(report) {
                in_force.insert(*node);
            }
            if *release != Release::Unnamed && report.standing == Some(NodeStanding::Outvoted) {
                rejected.insert(*node);
            }
        }
        if in_force.iter().any(|node| reported[node].is_in_doubt) {
            in_force.clear();
        }
        Self { in_force, rejected, reported_count: reported.len(), has_table }
    }

    /// The result for the replies if no node that can decide has reported. The check then says nothing of the data.
    pub(in crate::rsm) fn undecided(&self) -> Option<Comparison> {
        if self.rejected.len() < self.reported_count {
            return None;
        }
        Some(Comparison::Disputed { field: MACHINERY.to_owned(), upheld: Some(Sums::new()) })
    }

    /// A node exits if agreed replies are not its own, and most nodes must not do that. So replies that only the nodes
    /// in force have make a dispute, which holds their digests.
    pub(in crate::rsm) fn decide_replies(&self, digests: &Digests<'_>, found: Comparison) -> Comparison {
        let Some((node, own)) = self.agreed_in_force(digests) else { return self.without_rejected(digests, found) };
        if matches!(&found, Comparison::Agreed { nodes, .. } if nodes.contains(&node)) {
            return found;
        }
        match digests.values().find_map(|sums| difference(own, sums)) {
            Some(field) => Comparison::Disputed { field: field.to_owned(), upheld: Some(own.clone()) },
            None => found,
        }
    }

    pub(in crate::rsm) fn decide_state(&self, digests: &Digests<'_>, found: Comparison) -> Comparison {
        match self.agreed_in_force(digests) {
            Some((_, own)) => uphold(digests, own, Some(found)),
            None => self.without_rejected(digests, found),
        }
    }

    /// A node reports only the tables that it has written, so there may be no quorum for a write that one release
    /// leaves out.
    pub(in crate::rsm) fn decide_rows(&self, digests: &Digests<'_>, found: Option<Comparison>) -> Option<Comparison> {
        let by_quorum = |found: Option<Comparison>| found.map(|found| self.without_rejected(digests, found));
        let Some(node) = self.in_force.first() else { return by_quorum(found) };
        let written = digests.get(node).map(|own| (*own).clone()).unwrap_or_default();
        let mut own = written.clone();
        for sums in digests.values() {
            own.extend(with_unwritten_tables(written.clone(), sums, |table| (self.has_table)(*node, table)));
        }
        if own.is_empty() {
            return found;
        }
        if self.do_all_in_force_have(digests, &own) { Some(uphold(digests, &own, found)) } else { by_quorum(found) }
    }

    /// A node in force and its digests. `None` if none has any, or if they differ: the release is then not the cause.
    fn agreed_in_force<'d>(&self, digests: &Digests<'d>) -> Option<(NodeId, &'d Sums)> {
        let (node, own) = digests.iter().find(|(node, _)| self.in_force.contains(node))?;
        if self.do_all_in_force_have(digests, own) { Some((*node, *own)) } else { None }
    }

    fn do_all_in_force_have(&self, digests: &Digests<'_>, own: &Sums) -> bool {
        self.in_force.iter().filter_map(|node| digests.get(node)).all(|sums| difference(own, sums).is_none())
    }

    /// Turns an agreement that only rejected nodes have against another node into a dispute.
    fn without_rejected(&self, digests: &Digests<'_>, found: Comparison) -> Comparison {
        let Comparison::Agreed { nodes, sums } = &found else { return found };
        if !nodes.iter().all(|node| self.rejected.contains(node)) {
            return found;
        }
        let field = digests.values().find_map(|other| difference(other, sums));
        let field = field.or(sums.keys().next().map(String::as_str)).unwrap_or(MACHINERY);
        Comparison::Disputed { field: field.to_owned(), upheld: None }
    }
}

/// The sums of the nodes in force as the agreed ones, with those of a quorum for the fields that they lack.
fn uphold(digests: &Digests<'_>, own: &Sums, found: Option<Comparison>) -> Comparison {
    let mut sums = match found {
        Some(Comparison::Agreed { sums, .. }) => sums,
        // A dispute about a field that only nodes on trial have stays, unless the nodes in force outvote one.
        Some(Comparison::Disputed { field, upheld })
            if !own.contains_key(&field) && digests.values().all(|other| difference(own, other).is_none()) =>
        {
            return Comparison::Disputed { field, upheld };
        }
        Some(Comparison::Disputed { .. }) | None => Sums::new(),
    };
    sums.extend(own.clone());
    let agreeing = digests.iter().filter(|(_, other)| difference(other, &sums).is_none());
    Comparison::Agreed { nodes: agreeing.map(|(node, _)| *node).collect(), sums }
}
