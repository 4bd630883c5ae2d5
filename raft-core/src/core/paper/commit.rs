//! When entries are committed, and what clients may read.

use super::*;
use crate::services::raft::Command;

use super::super::{ClientRefusal, DiskSpace, ProposalResult, ReadResult};

/// 5.3, 5.4.2 and figure 2: a leader commits what a majority has on disk, up to an entry of its own term.
#[test]
pub(super) fn a_leader_commits_what_a_majority_has_of_its_term() {
    // The log has entries of terms 1, 2 and 2, a blank one of the leader's term 3, and a command.
    let check = |size: u64, matched: &[Index], commit: Index| {
        let mut node = Node::new(size, 2, &[1, 2, 2]);
        node.lead();
        node.step(Input::Propose(vec![Command::new("a").unwrap()]));
        assert_eq!(node.log(), [1, 2, 2, 3, 3]);
        for (id, index) in (2..).zip(matched) {
            node.matched(id, *index);
        }
        assert_eq!(node.core.commit_index(), commit, "{matched:?} of {size}");
    };
    check(1, &[], 5);
    check(2, &[3], 0);
    check(2, &[4], 4);
    check(3, &[0, 0], 0);
    check(3, &[3, 0], 0);
    check(3, &[3, 3], 0);
    check(3, &[4, 0], 4);
    check(3, &[4, 5], 5);
    check(4, &[5, 0, 0], 0);
    check(4, &[5, 4, 0], 4);
    check(5, &[5, 3, 0, 0], 0);
    check(5, &[5, 4, 0, 0], 4);
    check(5, &[3, 3, 3, 3], 0);
}

/// Dissertation, 10.2.1: the leader writes while it sends, and counts itself only for what its own disk has.
#[test]
pub(super) fn a_leader_counts_itself_once_it_has_written() {
    let mut node = Node::new(3, 2, &[]);
    node.lead();
    node.matched(2, 0);
    node.writes = false;
    let effects = node.step(Input::Propose(vec![Command::new("a").unwrap()]));
    assert_eq!(appends_to(&effects, 2)[0].entries.len(), 1);
    node.matched(2, 1);
    assert_eq!(node.core.commit_index(), 0);
    node.write();
    assert_eq!(node.core.commit_index(), 1);
    // The two others are a majority without it.
    node.step(Input::Propose(vec![Command::new("b").unwrap()]));
    node.matched(2, 2);
    assert_eq!(node.core.commit_index(), 1);
    node.matched(3, 2);
    assert_eq!(node.core.commit_index(), 2);
}

/// 5.4.2 and 8: a new leader appends a blank entry if it does not know whether all its entries are committed. Otherwise
/// it does not, so that the first command of a cluster has index 1.
#[test]
pub(super) fn a_new_leader_adds_an_entry_where_it_is_needed() {
    let check = |log: &[Term], commit: Index, expected: &[Term]| {
        let mut node = Node::new(3, 4, log);
        let last = (log.len() as Index, log.last().copied().unwrap_or(0));
        node.appends(2, append(4, last, &[], commit));
        node.lead();
        assert_eq!(node.log(), expected);
        let proposed = node.step(Input::Propose(vec![Command::new("a").unwrap()])).proposed;
        assert_eq!(proposed, Some(ProposalResult::Accepted { first: expected.len() as Index + 1, term: 5 }));
    };
    check(&[], 0, &[]);
    check(&[1, 4], 2, &[1, 4]);
    check(&[1, 4], 1, &[1, 4, 5]);
    check(&[1, 4], 0, &[1, 4, 5]);
}

/// 5.3: the followers learn of a commit soon, even if there is nothing else to send.
#[test]
pub(super) fn followers_learn_of_a_commit_soon() {
    let mut node = Node::new(3, 2, &[]);
    node.lead();
    node.matched(2, 0);
    node.matched(3, 0);
    node.step(Input::Propose(vec![Command::new("a").unwrap()]));
    node.matched(2, 1);
    let before = node.now;
    let effects = node.time_out();
    assert!(node.now.0 - before.0 <= 5 * MS);
    for id in [2, 3] {
        assert_eq!(appends_to(&effects, id)[0].commit, 1);
    }
    // It is announced only once.
    assert!(node.core.next_deadline().0 - node.now.0 > 40 * MS);
}

/// 5.1: only a leader accepts commands. Other nodes name the leader.
#[test]
pub(super) fn only_a_leader_takes_commands() {
    let mut node = Node::new(3, 4, &[]);
    let propose = || Input::Propose(vec![Command::new("a").unwrap()]);
    let refused = |leader| Some(ProposalResult::Refused(ClientRefusal::NotLeader(leader)));
    assert_eq!(node.step(propose()).proposed, refused(None));
    node.appends(3, append(4, (0, 0), &[], 0));
    assert_eq!(node.step(propose()).proposed, refused(Some(3)));
    node.campaign();
    assert_eq!(node.step(propose()).proposed, refused(None));
    assert_eq!(node.core.last_index(), 0);
}

/// A leader refuses commands while too many bytes are uncommitted, and accepts them again after the commit.
#[test]
pub(super) fn a_leader_holds_a_bounded_amount() {
    let mut config = config(1, 3);
    config.uncommitted_bytes_max = 1_000;
    let mut node = Node::with(config, Restored::default());
    node.lead();
    node.matched(2, 0);
    let command = Command::new(&"x".repeat(400)).unwrap();
    let propose = |node: &mut Node| node.step(Input::Propose(vec![command.clone()])).proposed.unwrap();
    assert_eq!(propose(&mut node), ProposalResult::Accepted { first: 1, term: 1 });
    assert_eq!(propose(&mut node), ProposalResult::Accepted { first: 2, term: 1 });
    assert_eq!(propose(&mut node), ProposalResult::Refused(ClientRefusal::TooMuch));
    node.matched(2, 1);
    assert_eq!(propose(&mut node), ProposalResult::Accepted { first: 3, term: 1 });
    assert_eq!(propose(&mut node), ProposalResult::Refused(ClientRefusal::TooMuch));
}

/// A node with a full disk accepts neither commands nor entries, but still votes.
#[test]
pub(super) fn a_full_disk_takes_no_entries() {
    let mut node = Node::new(3, 4, &[4]);
    node.step(Input::Disk(DiskSpace::Full));
    assert_eq!(node.appends(2, append(4, (1, 4), &[4], 2)), AppendOutcome::Matched(1));
    assert_eq!((node.log(), node.core.commit_index()), (vec![4], 1));
    node.wait(ELECTION);
    assert!(node.votes(3, candidate(5, (1, 4))));
    node.step(Input::Disk(DiskSpace::Free));
    assert_eq!(node.appends(3, append(5, (1, 4), &[5], 2)), AppendOutcome::Matched(2));
}

/// The result of a read at a leader of three nodes, after `before` has prepared that leader.
fn read(node: &mut Node) -> Vec<ReadResult> {
    let effects = node.step(Input::Read(1));
    effects.reads.into_iter().map(|(_, outcome)| outcome).collect()
}

fn confirmed(effects: &Effects) -> Vec<ReadResult> {
    effects.reads.iter().map(|(_, outcome)| *outcome).collect()
}

/// Dissertation, 6.4: a read waits until a majority has answered a message that was sent after it. Earlier messages do
/// not confirm it.
#[test]
pub(super) fn a_read_is_confirmed_by_a_majority_after_it() {
    let mut node = Node::new(5, 4, &[]);
    node.lead();
    for id in 2..=5 {
        node.matched(id, 0);
    }
    node.wait(50 * MS);
    node.step(Input::Timeout);
    let old_rounds = node.rounds.clone();
    assert_eq!(read(&mut node), []);
    for (id, round) in old_rounds {
        let outcome = AppendOutcome::Matched(0);
        let reply = Reply::Append(AppendEntriesReply { term: 5, round, outcome });
        assert_eq!(confirmed(&node.answer(id, reply)), []);
    }
    assert_eq!(confirmed(&node.matched(2, 0)), []);
    assert_eq!(confirmed(&node.matched(2, 0)), []);
    assert_eq!(confirmed(&node.matched(3, 0)), [ReadResult::Ready(0)]);
}

/// Dissertation, 6.4: until an entry of its own term is committed, a leader does not know what earlier leaders have
/// committed.
#[test]
pub(super) fn a_read_waits_until_the_leader_knows_what_is_committed() {
    let mut node = Node::new(3, 4, &[1, 1]);
    node.lead();
    assert_eq!(read(&mut node), []);
    assert_eq!(confirmed(&node.matched(2, 2)), []);
    assert_eq!(confirmed(&node.matched(2, 3)), [ReadResult::Ready(3)]);
    // A leader that knows it from the beginning serves the read at once.
    let mut node = Node::new(3, 4, &[1, 1]);
    node.appends(2, append(4, (2, 1), &[], 2));
    node.lead();
    assert_eq!(read(&mut node), []);
    assert_eq!(confirmed(&node.matched(2, 2)), [ReadResult::Ready(2)]);
}

/// Dissertation, 6.4: a node that does not lead, or no longer does, serves no reads.
#[test]
pub(super) fn a_read_is_refused_without_leadership() {
    let refused = |leader| [ReadResult::Refused(ClientRefusal::NotLeader(leader))];
    let mut node = Node::new(3, 4, &[]);
    assert_eq!(read(&mut node), refused(None));
    node.lead();
    assert_eq!(read(&mut node), []);
    let effects = node.step(Input::Request { from: 3, token: 1, request: Request::Append(append(6, (0, 0), &[], 0)) });
    assert_eq!(confirmed(&effects), refused(None));
    assert_eq!(read(&mut node), refused(Some(3)));
}

/// Dissertation, 6.4: reads that arrive during a confirmation share the next one.
#[test]
pub(super) fn reads_share_a_confirmation() {
    let mut node = Node::new(3, 4, &[]);
    node.lead();
    node.matched(2, 0);
    let first = node.step(Input::Read(1));
    assert_eq!(first.requests.len(), 2);
    for token in 2..=9 {
        assert_eq!(node.step(Input::Read(token)), Effects::default());
    }
    let effects = node.matched(2, 0);
    assert_eq!((effects.reads.len(), effects.requests.len()), (1, 2));
    let effects = node.matched(2, 0);
    assert_eq!((effects.reads.len(), effects.requests.len()), (8, 0));
}

/// Dissertation, 6.4: a confirmed read that waits for an entry of the leader's term causes no further messages. If the
/// leader alone is the majority, each reply would otherwise cause another message to every learner.
#[test]
pub(super) fn a_confirmed_read_waits_without_more_questions() {
    let membership = Membership { learners: vec![2, 3], ..Membership::from_voters([1]) };
    let payload = Payload::Membership(Box::new(membership));
    let restored = Restored { entries: vec![Entry { term: 4, payload }], ..restored(4, &[]) };
    let mut node = Node::with(config(1, 1), restored);
    node.writes = false;
    node.time_out();
    // The disk has the vote, but not the first entry of the term.
    node.step(Input::Durable(node.given));
    assert_eq!((node.core.role(), node.core.commit_index()), (RaftRole::Leader, 0));
    assert_eq!(confirmed(&node.step(Input::Read(1))), []);
    for _ in 0..2 {
        node.matched(2, 2);
        node.matched(3, 2);
    }
    for from in [2, 3, 2, 3] {
        assert_eq!(node.matched(from, 2).requests, []);
    }
    assert_eq!(confirmed(&node.write()), [ReadResult::Ready(2)]);
}

/// Dissertation, 10.2.1: a leader writes while its followers do. Its disk matters once it would complete a majority.
#[test]
fn a_leader_needs_its_disk_only_to_complete_a_majority() {
    for size in [3, 5, 7] {
        let mut node = Node::new(size, 0, &[]);
        assert!(!node.core.awaits_followers(), "a follower answers as soon as its disk has written");
        node.lead();
        node.writes = false;
        node.step(Input::Propose(vec![crate::services::raft::Command::new(&1).unwrap()]));
        let last = node.core.last_index();
        for follower in 2..=size / 2 + 1 {
            assert!(node.core.awaits_followers());
            node.matched(follower, last);
        }
        assert!(!node.core.awaits_followers() && node.core.commit_index() < last);
        node.write();
        assert!(!node.core.awaits_followers() && node.core.commit_index() == last);
    }
}
