//! What the reports of the nodes allow a leader to decide. A quorum of the voters is taken to be right, except
//! where the guard of rollouts corrects that.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::{BTreeMap, BTreeSet};

use crate::rsm::guard::precedence::{Digests, Precedence};
use crate::rsm::guard::release::Release;
use crate::rsm::log::decision::{CheckResult, Comparison, Decision};
use crate::rsm::machine::digest::{DIGEST_FORMAT, Sums, difference};
use crate::services::raft::{Index, Membership, NodeId, NodeReport};

type Reports = BTreeMap<NodeId, NodeReport>;

/// The result of a check so far.
pub(in crate::rsm) struct Tally {
    pub(in crate::rsm) result: CheckResult,
    /// If no quorum is behind the result: the voters that have not reported, and may still change that.
    pub(in crate::rsm) awaited: Vec<NodeId>,
}

/// What a leader knows of a rollout.
pub(in crate::rsm) struct Rollout<'a> {
    pub(in crate::rsm) release: &'a Release,
    /// Whether the binary of a node is known to have a table.
    pub(in crate::rsm) has_table: &'a dyn Fn(NodeId, &str) -> bool,
}

/// Decides about the first command that has panicked on some node: `Abort` if it has panicked on a quorum, and `Ran` if
/// a quorum has applied it. `None` while the reports show neither.
///
/// Commands up to `settled` are decided already. A node reports their panics again when it replays the log.
pub(in crate::rsm) fn decide_panic(reports: &Reports, membership: &Membership, settled: Index) -> Option<Decision> {
    let panicked: BTreeSet<Index> = reports.values().filter_map(|report| report.panicked).collect();
    for index in panicked.into_iter().filter(|index| *index > settled) {
        if let Some(nodes) = quorum_where(reports, membership, |report| report.panicked == Some(index)) {
            return Some(Decision::Abort { index, nodes });
        }
        if quorum_where(reports, membership, |report| report.applied >= index).is_some() {
            return Some(Decision::Ran { index });
        }
    }
    None
}

/// The voters whose report meets a condition, if they are a quorum.
fn quorum_where(
    reports: &Reports,
    membership: &Membership,
    meets: impl Fn(&NodeReport) -> bool,
) -> Option<Vec<NodeId>> {
    let voters = reports.iter().filter(|(node, report)| membership.is_voter(**node) && meets(report));
    let nodes: Vec<NodeId> = voters.map(|(node, _)| *node).collect();
    membership.has_quorum(|node| nodes.contains(&node)).then_some(nodes)
}

/// Compares the digests that the voters have reported for a check. `None` until a quorum has reported. If no quorum is
/// behind the result, `awaited` lists the voters that have not reported, since their digests may still change it.
pub(in crate::rsm) fn tally_check(
    reports: &Reports,
    membership: &Membership,
    check: Index,
    rollout: Rollout<'_>,
) -> Option<Tally> {
    let mut reported = BTreeMap::new();
    let mut reply_sums = BTreeMap::new();
    let mut state_sums = BTreeMap::new();
    let mut row_sums = BTreeMap::new();
    for (node, report) in reports {
        let Some(digests) = &report.digests else { continue };
        // `mark` is the index of the check that the digests are for. Those of another format cannot be compared.
        if membership.is_voter(*node) && digests.mark == check && digests.format == DIGEST_FORMAT {
            reported.insert(*node, report);
            reply_sums.insert(*node, &digests.replies);
            if let Some(state) = &digests.state {
                state_sums.insert(*node, state);
            }
            if let Some(rows) = &digests.rows {
                row_sums.insert(*node, rows);
            }
        }
    }
    let by_quorum = compare(&reply_sums, membership)?;
    let precedence = Precedence::new(rollout.release, &reported, rollout.has_table);
    let (replies, state, rows) = match precedence.undecided() {
        Some(undecided) => (undecided, None, None),
        None => (
            precedence.decide_replies(&reply_sums, by_quorum),
            // Not every check compares the states, so there is a result even without this one.
            compare(&state_sums, membership).map(|found| precedence.decide_state(&state_sums, found)),
            precedence.decide_rows(&row_sums, compare(&row_sums, membership)),
        ),
    };

    let mut awaited = Vec::new();
    let lacks_quorum = |comparison: &Comparison| match comparison {
        Comparison::Agreed { nodes, .. } => !membership.has_quorum(|node| nodes.contains(&node)),
        Comparison::Disputed { .. } => true,
    };
    if [Some(&replies), state.as_ref(), rows.as_ref()].into_iter().flatten().any(lacks_quorum) {
        awaited = membership.nodes();
        awaited.retain(|node| membership.is_voter(*node) && !reply_sums.contains_key(node));
    }
    Some(Tally { result: CheckResult { check, digest_format: DIGEST_FORMAT, replies, state, rows }, awaited })
}

/// Whether no quorum can report digests for a check any more. A node that has installed a later snapshot has none.
pub(in crate::rsm) fn is_lost(reports: &Reports, membership: &Membership, check: Index) -> bool {
    !membership.has_quorum(|node| may_report(reports, node, check))
}

/// A node may still report if it has not been heard, has the digests of this check, or has yet to reach it.
fn may_report(reports: &Reports, node: NodeId, check: Index) -> bool {
    reports.get(&node).is_none_or(|report| report.has_digests_for(check) || report.applied < check)
}

/// Compares the digests of nodes, each of which has a hash (a sum) for each field. They are `Agreed` if one quorum has
/// the same sums in all fields, and `Disputed` otherwise. `None` if these nodes are too few to be a quorum.
///
/// A field that only a minority has, as during an upgrade, is left out unless those nodes differ in it.
fn compare(digests: &Digests<'_>, membership: &Membership) -> Option<Comparison> {
    if !membership.has_quorum(|node| digests.contains_key(&node)) {
        return None;
    }
    let fields: BTreeSet<&String> = digests.values().flat_map(|sums| sums.keys()).collect();
    let mut agreed = Sums::new();
    for field in fields {
        let sum_of = |node: &NodeId| digests.get(node)?.get(field).copied();
        let candidates: BTreeSet<_> = digests.keys().filter_map(sum_of).collect();
        let winner = candidates.iter().find(|sum| membership.has_quorum(|node| sum_of(&node) == Some(**sum)));
        if let Some(sum) = winner {
            agreed.insert(field.clone(), *sum);
        } else if candidates.len() > 1 {
            return Some(Comparison::Disputed { field: field.clone(), upheld: None });
        }
    }

    let mut agreeing = Vec::new();
    let mut first_difference = None;
    for (node, sums) in digests {
        // This is the first field that both have, and in which they differ.
        match difference(sums, &agreed) {
            None => agreeing.push(*node),
            Some(field) => first_difference = first_difference.or(Some(field)),
        }
    }
    // Each field may have its quorum although every node is wrong in another one. All of them would then exit.
    if let Some(field) = first_difference
        && !membership.has_quorum(|node| agreeing.contains(&node))
    {
        return Some(Comparison::Disputed { field: field.to_owned(), upheld: None });
    }
    Some(Comparison::Agreed { nodes: agreeing, sums: agreed })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::services::raft::MarkDigests;
    use crate::services::rsm::NodeStanding;

    fn sums(text: &str) -> Sums {
        let fields = text.chars().enumerate().filter(|(_, letter)| *letter != '.');
        fields.map(|(field, letter)| (field.to_string(), letter.into())).collect()
    }

    fn described(comparison: Option<Comparison>) -> String {
        let letters = |sums: Sums| -> String { sums.into_values().map(|sum| char::from(sum.max(48) as u8)).collect() };
        match comparison {
            None => "open".to_owned(),
            Some(Comparison::Disputed { field, upheld: None }) => format!("disputed {field}"),
            Some(Comparison::Disputed { upheld: Some(sums), .. }) => format!("upheld {}", letters(sums)),
            Some(Comparison::Agreed { nodes, sums }) => format!("{nodes:?} {}", letters(sums)),
        }
    }

    /// The digests of nodes 1, 2 and so on, with a letter for each field. `.` is a field that a node lacks, and `-` a
    /// node that is not heard.
    fn found(digests: &str) -> String {
        let all: Vec<_> = digests.split(' ').map(|text| (text != "-").then(|| sums(text))).collect();
        let heard = (1..).zip(&all).filter_map(|(node, sums)| Some((node, sums.as_ref()?))).collect();
        described(compare(&heard, &Membership::from_voters(1..=all.len() as u64)))
    }

    /// The digests are as for `found`, and stand for the replies, the state and the rows alike. A `+` marks a node on
    /// trial, a `?` one that differed before, and a `!` one that is outvoted.
    fn reported(digests: &str) -> (Reports, Membership) {
        let mut reports = Reports::new();
        for (node, text) in (1..).zip(digests.split(' ')).filter(|(_, text)| *text != "-") {
            let own = sums(text.trim_start_matches(['+', '?', '!']));
            let mut digests = MarkDigests::of_replies(DIGEST_FORMAT, 7, own.clone());
            digests.rows = Some(own.clone()).filter(|rows| !rows.is_empty());
            digests.state = Some(own);
            let standing = match text.trim_start_matches('+').chars().next() {
                Some('?') => NodeStanding::DifferedBefore,
                Some('!') => NodeStanding::Outvoted,
                _ => NodeStanding::Agrees,
            };
            let report = reports.entry(node).or_default();
            report.binary = Some(u64::from(text.starts_with('+')));
            report.standing = Some(standing);
            report.is_in_doubt = standing != NodeStanding::Agrees;
            report.digests = Some(digests);
        }
        (reports, Membership::from_voters(1..=digests.split(' ').count() as u64))
    }

    /// The binary of node 1 is known to have all tables.
    fn tallied(digests: &str) -> Tally {
        let (reports, membership) = reported(digests);
        let release = &Release::Named(Arc::new([0].into()));
        tally_check(&reports, &membership, 7, Rollout { release, has_table: &|node, _| node == 1 }).unwrap()
    }

    #[test]
    fn outvoted_nodes_second_a_result_but_make_none() {
        for (digests, replies, state) in [
            ("- +!b +!b", "upheld ", "open"),
            ("- +!b +!c", "upheld ", "open"),
            ("+a +!b +!b", "disputed 0", "disputed 0"),
            ("+a !b !b", "disputed 0", "disputed 0"),
            ("- +b +!b", "[2, 3] b", "[2, 3] b"),
            ("a +!a -", "[1, 2] a", "[1, 2] a"),
            ("- +?b +?b", "[2, 3] b", "[2, 3] b"),
        ] {
            let result = tallied(digests).result;
            assert_eq!([Some(result.replies), result.state].map(described), [replies, state], "{digests}");
        }
    }

    #[test]
    fn nodes_in_force_outvote_those_on_trial() {
        for (digests, replies, state, rows) in [
            ("a +a +a", "[1, 2, 3] a", "[1, 2, 3] a", "[1, 2, 3] a"),
            ("a +b +b", "upheld a", "[1] a", "[1] a"),
            ("a +b -", "upheld a", "[1] a", "[1] a"),
            ("a +b a", "[1, 3] a", "[1, 3] a", "[1, 3] a"),
            ("a a +b +b +b", "upheld a", "[1, 2] a", "[1, 2] a"),
            // A node with the same binary contradicts it too, or it differed before.
            ("a +b b", "[2, 3] b", "[2, 3] b", "[2, 3] b"),
            ("?a +b +b", "[2, 3] b", "[2, 3] b", "[2, 3] b"),
            // The leader has the newer binary.
            ("+a b b", "[2, 3] b", "[2, 3] b", "[2, 3] b"),
            ("+a +a b", "upheld b", "[3] b", "[3] b"),
            ("+ax +ax a.", "[1, 2, 3] ax", "[1, 2, 3] ax", "[1, 2, 3] ax"),
            // One release has another field, or writes a table that the other leaves alone.
            ("a. +ax +ax", "[1, 2, 3] ax", "[1, 2, 3] ax", "[1] a0"),
            ("a. +ax +ay", "disputed 1", "disputed 1", "[1] a0"),
            ("a +. +.", "[1, 2, 3] ", "[1, 2, 3] a", "[1] a"),
        ] {
            let result = tallied(digests).result;
            let found = [Some(result.replies), result.state, result.rows].map(described);
            assert_eq!(found, [replies, state, rows], "{digests}");
        }
        assert_eq!(tallied("a +b -").awaited, [3], "the third may have the leader's binary, and contradict it");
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

    fn report((applied, panicked): (Index, Option<Index>)) -> NodeReport {
        let mut report = NodeReport::default();
        report.applied = applied;
        report.panicked = panicked;
        report
    }

    #[test]
    fn a_check_is_lost_once_a_majority_has_passed_it_without_digests() {
        let is_lost = |applied: &[Index]| {
            let reports = (1..).zip(applied).map(|(node, applied)| (node, report((*applied, None))));
            is_lost(&reports.collect(), &Membership::from_voters(1..=3), 7)
        };
        assert!(!is_lost(&[7]) && !is_lost(&[7, 6, 6]) && is_lost(&[7, 8]));
    }

    #[test]
    fn a_command_ends_as_on_a_majority() {
        let ending = |nodes: [Option<(Index, Option<Index>)>; 3], settled| {
            let reports = (1..).zip(nodes).filter_map(|(node, it)| Some((node, report(it?)))).collect();
            decide_panic(&reports, &Membership::from_voters(1..=3), settled)
        };
        let panicked = Some((6, Some(7)));
        let ran = Some((9, None));
        let behind = Some((5, None));
        assert_eq!(ending([panicked, ran, panicked], 0), Some(Decision::Abort { index: 7, nodes: vec![1, 3] }));
        assert_eq!(ending([panicked, ran, ran], 0), Some(Decision::Ran { index: 7 }));
        assert_eq!((ending([panicked, ran, None], 0), ending([panicked, behind, behind], 0)), (None, None));
        assert_eq!(ending([ran, panicked, panicked], 7), None, "they replay what was decided before");
    }
}
