//! Entries that are on the disk and not in memory. The paper leaves that to implementations.

use super::super::{EntrySpan, Evicted};
use super::*;
use crate::services::raft::{Command, SnapshotMeta};

/// Node 1 of three in term 4, which has found these entries and left all of them on its disk.
fn restarted(log: &[Entry]) -> Node {
    let mut evicted = Evicted::default();
    (1..).zip(log).for_each(|(index, entry)| evicted.push(index, entry));
    Node::with(config(1, 3), Restored { evicted, ..restored(4, &[]) })
}

/// A leader whose entries 1 to 5 are evicted, and the span that it loads because node 2 has none of them.
fn loading_leader() -> (Node, EntrySpan) {
    let mut node = restarted(&entries(&[1, 1, 1, 3, 3]));
    node.lead();
    let outcome = AppendOutcome::Conflict(Conflict { prev_index: 5, term: 0, first_index: 1 });
    let reply = AppendEntriesReply { term: 5, round: node.rounds[&2], outcome };
    let effects = node.answer(2, Reply::Append(reply));
    let span = EntrySpan { first: 1, last: 3, term: 1 };
    assert_eq!((sent(&effects), effects.loads), (vec![], vec![(2, span)]));
    (node, span)
}

/// The previous index and the number of entries of each append to node 2.
fn sent(effects: &Effects) -> Vec<(Index, usize)> {
    appends_to(effects, 2).iter().map(|args| (args.prev_index, args.entries.len())).collect()
}

#[test]
fn a_node_that_is_far_behind_gets_entries_from_the_disk_and_then_from_memory() {
    let (mut node, span) = loading_leader();
    // The host reads less than it was asked for.
    assert_eq!(sent(&node.step(Input::Loaded { to: 2, span, entries: entries(&[1, 1]) })), [(0, 2)]);
    let span = EntrySpan { first: 3, ..span };
    assert_eq!(node.matched(2, 2).loads, [(2, span)]);
    let effects = node.step(Input::Loaded { to: 2, span, entries: entries(&[1]) });
    let span = EntrySpan { first: 4, last: 5, term: 3 };
    assert_eq!((sent(&effects), effects.loads), (vec![(2, 1)], vec![(2, span)]));
    let effects = node.step(Input::Loaded { to: 2, span, entries: entries(&[3, 3]) });
    assert_eq!((sent(&effects), effects.loads), (vec![(3, 2), (5, 1)], vec![]));
}

#[test]
fn a_node_catches_up_although_entries_are_evicted_during_each_load() {
    for commits_per_load in 1..=5 {
        let mut node = Node::with(RaftConfig { log_cache_bytes: 500, ..config(1, 3) }, restored(4, &[]));
        node.lead();
        let command = Command::new(&0).unwrap();
        let commit = |node: &mut Node, count| {
            node.step(Input::Propose(vec![command.clone(); count]));
            node.matched(3, node.core.last_index());
        };
        commit(&mut node, 100);
        let mut loads = node.matched(2, 0).loads;
        let mut count = 0;
        while let Some((to, span)) = loads.pop() {
            count += 1;
            assert_eq!(count, 1, "{commits_per_load} commits during each load");
            commit(&mut node, commits_per_load);
            let entry = Entry { term: span.term, payload: Payload::Command(command.clone()) };
            let entries = (span.first..=span.last).map(|_| entry.clone()).collect();
            let effects = node.step(Input::Loaded { to, span, entries });
            let (before, entries) = *sent(&effects).last().unwrap();
            loads = [effects.loads, node.matched(2, before + entries as u64).loads].concat();
        }
        assert_eq!((count, node.core.progress(2).unwrap().0), (1, node.core.last_index()));
    }
}

#[test]
fn heartbeats_go_on_during_a_load_and_begin_no_other_one() {
    let (mut node, _) = loading_leader();
    for _ in 0..3 {
        let effects = node.time_out();
        assert_eq!((sent(&effects), effects.loads), (vec![(0, 0)], vec![]));
        assert_eq!(node.matched(2, 0).loads, []);
    }
}

#[test]
fn entries_that_are_compacted_during_a_load_give_way_to_the_snapshot() {
    let (mut node, span) = loading_leader();
    node.matched(3, 6);
    node.core.node.config.trailing_entries = 0;
    let membership = Box::new(node.core.membership().clone());
    node.step(Input::SnapshotSaved(SnapshotMeta { last_index: 4, last_term: 3, membership }));
    let effects = node.step(Input::Loaded { to: 2, span, entries: Vec::new() });
    assert!(matches!(effects.requests[..], [(2, Request::Snapshot(_))]), "{effects:?}");
}

#[test]
fn entries_of_a_log_that_has_changed_since_their_load_are_not_sent() {
    let (mut node, span) = loading_leader();
    let outdated = EntrySpan { last: 4, ..span };
    let effects = node.step(Input::Loaded { to: 2, span: outdated, entries: entries(&[1, 1, 1, 1]) });
    assert_eq!((sent(&effects), effects.loads), (vec![], vec![(2, span)]));
}

#[test]
fn an_evicted_membership_applies_until_it_is_truncated() {
    let payload = Payload::Membership(Box::new(Membership::from_voters(1..=5)));
    let mut node = restarted(&[entries(&[1]), vec![Entry { term: 2, payload }], entries(&[2])].concat());
    assert_eq!((node.core.membership_index(), node.core.others()), (2, vec![2, 3, 4, 5]));
    assert_eq!(node.appends(2, append(5, (1, 1), &[5], 0)), AppendOutcome::Matched(2));
    assert_eq!((node.core.membership_index(), node.core.others()), (0, vec![2, 3]));
    assert_eq!((node.core.evicted(2), node.core.last_index()), (None, 2));
}

#[test]
fn an_entry_is_evicted_only_once_it_is_committed_and_durable() {
    let mut node = Node::with(RaftConfig { log_cache_bytes: 0, ..config(1, 3) }, restored(4, &[4, 4]));
    let evicted = |node: &mut Node| {
        node.step(Input::Timeout);
        (1..=4).rfind(|index| node.core.evicted(*index).is_some())
    };
    assert_eq!(evicted(&mut node), None);
    node.writes = false;
    node.ask(2, Request::Append(append(4, (2, 4), &[4, 4], 3)));
    assert_eq!(evicted(&mut node), Some(2));
    node.write();
    assert_eq!(evicted(&mut node), Some(3));
}
