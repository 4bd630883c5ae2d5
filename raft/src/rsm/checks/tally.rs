//! What the reports of the nodes allow a leader to decide. A majority of the voters is taken to be right.

use std::collections::{BTreeMap, BTreeSet};

use crate::rsm::log::decision::{Decision, Finding, Verdict};
use crate::rsm::machine::digest::{DIGEST_FORMAT, Sums, difference};
use crate::services::raft::{Index, MarkDigests, Membership, NodeId, NodeReport};

type Reports = BTreeMap<NodeId, NodeReport>;

/// How a command after `settled` that has panicked on some node has ended on a majority.
pub(in crate::rsm) fn ending(reports: &Reports, membership: &Membership, settled: Index) -> Option<Decision> {
    let majority = |has: &dyn Fn(&NodeReport) -> bool| {
        let voters = reports.iter().filter(|(node, report)| membership.is_voter(**node) && has(report));
        let nodes: Vec<_> = voters.map(|(node, _)| *node).collect();
        membership.has_quorum(|node| nodes.contains(&node)).then_some(nodes)
    };
    let panicked: BTreeSet<_> = reports.values().filter_map(|report| report.panicked).collect();
    panicked.into_iter().filter(|index| *index > settled).find_map(|index| {
        let void = majority(&|report| report.panicked == Some(index)).map(|nodes| Decision::Void { index, nodes });
        void.or_else(|| majority(&|report| report.applied >= index).map(|_| Decision::Ran { index }))
    })
}

/// The verdict for a mark, once a majority has reported. If it disputes something, also the voters that may still
/// change that.
pub(in crate::rsm) fn verdict(
    reports: &Reports,
    membership: &Membership,
    mark: Index,
) -> Option<(Verdict, Vec<NodeId>)> {
    let digests: BTreeMap<NodeId, &MarkDigests> = reports
        .iter()
        .filter_map(|(node, report)| Some((*node, report.digests.as_ref()?)))
        .filter(|(node, it)| membership.is_voter(*node) && it.mark == mark && it.format == DIGEST_FORMAT)
        .collect();
    let replies = find(&digests.iter().map(|(node, it)| (*node, &it.replies)).collect(), membership)?;
    let state = find(&digests.iter().filter_map(|(node, it)| Some((*node, it.state.as_ref()?))).collect(), membership);
    let is_disputed = state.iter().chain([&replies]).any(|finding| matches!(finding, Finding::Disputed { .. }));
    let mut missing = membership.nodes();
    missing.retain(|node| is_disputed && membership.is_voter(*node) && !digests.contains_key(node));
    Some((Verdict { mark, digests: DIGEST_FORMAT, replies, state }, missing))
}

/// Whether no majority can report digests for a mark any more.
pub(in crate::rsm) fn is_lost(reports: &Reports, membership: &Membership, mark: Index) -> bool {
    let lacks =
        |report: &NodeReport| report.applied >= mark && report.digests.as_ref().is_none_or(|it| it.mark != mark);
    !membership.has_quorum(|node| !reports.get(&node).is_some_and(lacks))
}

/// A field that only a minority has, as during an upgrade, is left out unless those nodes differ in it.
fn find(digests: &BTreeMap<NodeId, &Sums>, membership: &Membership) -> Option<Finding> {
    if !membership.has_quorum(|node| digests.contains_key(&node)) {
        return None;
    }
    let mut agreed = Sums::new();
    for field in digests.values().flat_map(|sums| sums.keys()).collect::<BTreeSet<_>>() {
        let sum_of = |node: &NodeId| digests.get(node).and_then(|sums| sums.get(field)).copied();
        let sums: BTreeSet<_> = digests.keys().filter_map(sum_of).collect();
        match sums.iter().find(|sum| membership.has_quorum(|node| sum_of(&node) == Some(**sum))) {
            Some(sum) => drop(agreed.insert(field.clone(), *sum)),
            None if sums.len() > 1 => return Some(Finding::Disputed { field: field.clone() }),
            None => {}
        }
    }
    let agrees = |(_, sums): &(&NodeId, &&Sums)| difference(sums, &agreed).is_none();
    let nodes: Vec<_> = digests.iter().filter(agrees).map(|(node, _)| *node).collect();
    // If each node is wrong in another field, all would stop.
    match digests.values().find_map(|sums| difference(sums, &agreed)) {
        Some(field) if !membership.has_quorum(|node| nodes.contains(&node)) => {
            Some(Finding::Disputed { field: field.to_owned() })
        }
        Some(_) | None => Some(Finding::Agreed { nodes, sums: agreed }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The digests of nodes 1, 2 and so on, with a letter for each field. `.` is a field that a node lacks, and `-` a
    /// node that is not heard.
    fn found(digests: &str) -> String {
        let sums = |text: &str| -> Sums {
            let fields = text.chars().enumerate().filter(|(_, letter)| *letter != '.');
            fields.map(|(field, letter)| (field.to_string(), letter.into())).collect()
        };
        let all: Vec<_> = digests.split(' ').map(|text| (text != "-").then(|| sums(text))).collect();
        let heard = (1..).zip(&all).filter_map(|(node, sums)| Some((node, sums.as_ref()?))).collect();
        match find(&heard, &Membership::from_voters(1..=all.len() as u64)) {
            None => "open".to_owned(),
            Some(Finding::Disputed { field }) => format!("disputed {field}"),
            Some(Finding::Agreed { nodes, sums }) => {
                format!("{nodes:?} {}", sums.values().filter_map(|sum| char::from_u32(*sum)).collect::<String>())
            }
        }
    }

    #[test]
    fn a_majority_decides_each_field() {
        for (digests, expected) in [
            ("a", "[1] a"),
            ("a - -", "open"),
            ("a a -", "[1, 2] a"),
            ("b a a", "[2, 3] a"),
            ("a b -", "disputed 0"),
            ("a b c", "disputed 0"),
            ("a a b b", "disputed 0"),
            ("a b a c a", "[1, 3, 5] a"),
            ("ax a. a.", "[1, 2, 3] a"),
            ("ax ax a.", "[1, 2, 3] ax"),
            ("ax ay a.", "disputed 1"),
            ("baa aba aab", "disputed 0"),
        ] {
            assert_eq!(found(digests), expected, "{digests}");
        }
    }

    #[test]
    fn a_mark_is_lost_once_a_majority_has_passed_it_without_digests() {
        let is_lost = |applied: &[Index]| {
            let reports =
                (1..).zip(applied).map(|(node, it)| (node, NodeReport { applied: *it, ..Default::default() }));
            is_lost(&reports.collect(), &Membership::from_voters(1..=3), 7)
        };
        assert!(!is_lost(&[7]) && !is_lost(&[7, 6, 6]) && is_lost(&[7, 8]));
    }

    #[test]
    fn a_command_ends_as_on_a_majority() {
        let ending = |nodes: [Option<(Index, Option<Index>)>; 3], settled| {
            let report = |(applied, panicked)| NodeReport { applied, panicked, ..NodeReport::default() };
            let reports = (1..).zip(nodes).filter_map(|(node, it)| Some((node, report(it?)))).collect();
            ending(&reports, &Membership::from_voters(1..=3), settled)
        };
        let (panicked, ran, behind) = (Some((6, Some(7))), Some((9, None)), Some((5, None)));
        assert_eq!(ending([panicked, ran, panicked], 0), Some(Decision::Void { index: 7, nodes: vec![1, 3] }));
        assert_eq!(ending([panicked, ran, ran], 0), Some(Decision::Ran { index: 7 }));
        assert_eq!((ending([panicked, ran, None], 0), ending([panicked, behind, behind], 0)), (None, None));
        assert_eq!(ending([ran, panicked, panicked], 7), None, "they replay what was decided before");
    }
}
