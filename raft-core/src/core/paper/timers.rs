//! When a node campaigns, when it lets others do so, and when it gives up: what keeps a cluster alive.

use super::*;
use crate::services::raft::{InstallSnapshotArgs, LinkDelay, SnapshotBytes, SnapshotMeta, StallArgs};

/// 5.2 and 9.3: each election timeout is random, and differs from node to node.
#[test]
pub(super) fn election_timeouts_are_random() {
    let draws = |id: NodeId| {
        let mut node = Node::with(config(id, 3), Restored::default());
        let mut draws = Vec::new();
        for _ in 0..50 {
            let drawn = node.core.next_deadline().0 - node.now.0;
            assert!((ELECTION..=2 * ELECTION).contains(&drawn), "{drawn} us");
            draws.push(drawn);
            node.time_out();
        }
        draws.dedup();
        assert!(draws.len() > 40, "{draws:?}");
        draws
    };
    assert_eq!(draws(1), draws(1));
    assert_ne!(draws(1), draws(2));
}

/// 5.2: an election without a winner is followed by another one.
#[test]
pub(super) fn a_campaign_without_a_winner_is_followed_by_another() {
    let mut node = Node::new(3, 0, &[]);
    node.campaign();
    node.campaign();
    assert_eq!(node.core.term(), 2);
    // A timeout that is reported too early is harmless.
    assert_eq!(node.step(Input::Timeout), Effects::default());
}

/// Beyond the paper: a pre-candidate with a shorter log hastens the campaign of a node that misses its leader too.
#[test]
fn a_candidate_that_cannot_win_hastens_a_better_one() {
    let mut node = Node::new(3, 4, &[1, 1]);
    node.ask(2, Request::Append(append(4, (2, 1), &[], 0)));
    let hastens = |node: &mut Node, last| {
        let before = node.core.next_deadline();
        node.ask(3, Request::PreVote(candidate(5, last)));
        node.core.next_deadline() < before
    };
    assert!(!hastens(&mut node, (1, 1)), "the leader is alive");
    node.wait(ELECTION);
    assert!(!hastens(&mut node, (2, 1)), "this candidate can win");
    assert!(hastens(&mut node, (1, 1)));
    assert!(!hastens(&mut node, (1, 1)), "a repeated request removes no more randomness");
}

/// 5.6: a leader that is busy with a long message may be silent for longer. That excuses neither a leader that was
/// never heard before nor the next one.
#[test]
pub(super) fn only_a_known_leader_may_be_busy() {
    let busy = |term| {
        let delay = Some(LinkDelay { round_trip_ms: 0, busy_ms: 5_000 });
        Request::Append(AppendEntriesArgs { delay, ..append(term, (2, 1), &[], 0) })
    };
    let waits_long = |node: &Node| node.core.next_deadline().0 - node.now.0 > 2 * ELECTION;
    let mut node = Node::new(3, 4, &[1, 1]);
    node.ask(2, busy(5));
    assert!(!waits_long(&node));
    node.ask(2, busy(5));
    assert!(waits_long(&node));
    assert!(!node.votes(3, candidate(6, (2, 1))));
    node.ask(3, busy(6));
    assert!(!waits_long(&node));

    // Nor does it last longer than the leadership.
    node.ask(3, busy(6));
    assert!(waits_long(&node));
    node.answer(2, Reply::PreVote(VoteReply { term: 7, granted: false }));
    assert!(!waits_long(&node));
    assert!(node.votes(2, candidate(7, (2, 1))));
}

/// Beyond the paper: a stall notice of this term's leader counts as a heartbeat, and no other one does.
#[test]
fn a_stalled_leader_is_not_replaced() {
    for (term, leads, keeps_leader) in [(4, true, true), (4, false, false), (3, true, false), (5, true, false)] {
        let mut node = Node::new(3, 4, &[1, 1]);
        node.ask(2, Request::Append(append(4, (2, 1), &[], 0)));
        // The notice is so late that this node has begun to ask for pre-votes.
        node.time_out();
        node.step(Input::Stalled { from: 2, args: StallArgs { term, leads } });
        node.answer(3, Reply::PreVote(VoteReply { term: 5, granted: true }));
        let expected = if keeps_leader { (4, Some(2)) } else { (5, None) };
        assert_eq!((node.core.term(), node.core.leader()), expected, "term {term}, leads {leads}");
        assert_eq!(node.votes(3, candidate(6, (2, 1))), !keeps_leader, "term {term}, leads {leads}");
    }
}

/// Beyond the paper: a stalled follower keeps its leader from stepping down, but confirms no entry and no read.
#[test]
fn a_leader_waits_for_its_stalled_followers() {
    let mut node = Node::new(3, 4, &[1, 1]);
    node.lead();
    node.step(Input::Read(9));
    let mut leads_after_a_second = |from, term| {
        let end = node.now.after_us(1_000 * MS);
        while node.now < end && node.core.role() == RaftRole::Leader {
            let effects = node.step(Input::Stalled { from, args: StallArgs { term, leads: false } });
            assert_eq!(effects, Effects::default());
            node.time_out();
        }
        assert_eq!(node.core.commit_index(), 0);
        node.core.role() == RaftRole::Leader
    };
    assert!(leads_after_a_second(2, 5));
    assert!(!leads_after_a_second(2, 4), "the notices are of an old term");
}

/// 5.2, figure 2, rules for followers: only a message from this term's leader and a granted vote restart the timer.
/// Otherwise candidates that cannot win would keep others from trying.
#[test]
pub(super) fn only_the_leader_and_a_given_vote_restart_the_election_timer() {
    let check = |what: &str, request: Request, restarts: bool| {
        let mut node = Node::new(3, 4, &[1, 1]);
        let deadline = node.core.next_deadline();
        // This is later than any timer that started before.
        node.now = deadline;
        node.ask(2, request);
        assert_eq!(node.core.next_deadline() > deadline, restarts, "{what}");
    };
    let snapshot = SnapshotMeta { last_index: 9, last_term: 1, membership: Box::new(Membership::from_voters(1..=3)) };
    let data = SnapshotBytes::default();
    let piece = InstallSnapshotArgs { term: 4, round: 1, snapshot, offset: 0, data, last: false };
    check("entries", Request::Append(append(4, (2, 1), &[4], 0)), true);
    check("a sign of life", Request::Append(append(4, (2, 1), &[], 0)), true);
    check("entries that do not fit", Request::Append(append(4, (9, 4), &[4], 0)), true);
    check("entries of an old term", Request::Append(append(3, (2, 1), &[], 0)), false);
    check("a piece of a snapshot", Request::Snapshot(piece), true);
    check("a vote given", Request::Vote(candidate(4, (2, 1))), true);
    check("a vote refused", Request::Vote(candidate(4, (1, 1))), false);
    check("a vote refused in a new term", Request::Vote(candidate(5, (1, 1))), false);
    check("a vote of an old term", Request::Vote(candidate(3, (2, 1))), false);
    check("a pre-vote", Request::PreVote(candidate(5, (2, 1))), false);
}

/// 5.2: a leader sends heartbeats to all nodes, long before their election timeouts.
#[test]
pub(super) fn a_leader_sends_heartbeats() {
    let mut node = Node::new(3, 0, &[]);
    node.lead();
    let mut heard = [node.now; 2];
    while node.now < Time(5 * ELECTION) {
        let effects = node.time_out();
        for (heard, id) in heard.iter_mut().zip(2..) {
            if appends_to(&effects, id).is_empty() {
                continue;
            }
            assert!(node.now.0 - heard.0 <= ELECTION / 4);
            *heard = node.now;
            node.matched(id, 0);
        }
    }
    assert!(heard.iter().all(|heard| node.now.0 - heard.0 <= ELECTION / 4));
}

/// Dissertation, 9.6: a pre-vote changes neither terms nor votes.
#[test]
pub(super) fn a_pre_vote_changes_nothing() {
    let mut asks = Node::new(3, 4, &[1]);
    for _ in 0..5 {
        let effects = asks.time_out();
        assert_eq!((asks.core.role(), asks.core.term()), (RaftRole::PreCandidate, 4));
        assert_eq!(effects.requests[0], (2, Request::PreVote(candidate(5, (1, 1)))));
    }
    let mut answers = Node::new(3, 4, &[1]);
    assert!(answers.ask(2, Request::PreVote(candidate(7, (1, 1)))).is_some());
    assert_eq!((answers.core.term(), answers.core.voted_for()), (4, None));
    assert_eq!((asks.ops, answers.ops), (vec![], vec![]));
}

/// Dissertation, 9.6: a node campaigns only with a majority of pre-votes. A pre-vote for another term does not count.
#[test]
pub(super) fn a_campaign_needs_a_majority_of_pre_votes() {
    let check = |answers: &[(NodeId, Term, bool)], expected: RaftRole| {
        let mut node = Node::new(5, 4, &[1]);
        node.time_out();
        for (from, term, granted) in answers {
            node.answer(*from, Reply::PreVote(VoteReply { term: *term, granted: *granted }));
        }
        assert_eq!(node.core.role(), expected, "{answers:?}");
    };
    check(&[(2, 5, true)], RaftRole::PreCandidate);
    check(&[(2, 5, true), (2, 5, true)], RaftRole::PreCandidate);
    check(&[(2, 5, true), (3, 4, false)], RaftRole::PreCandidate);
    check(&[(2, 5, true), (3, 6, true)], RaftRole::PreCandidate);
    check(&[(2, 5, true), (3, 5, true)], RaftRole::Candidate);
}

/// Dissertation, 4.2.3: a node that hears from its leader does not vote, unless the leader itself wants the election
/// (3.10).
#[test]
pub(super) fn a_live_leader_is_not_replaced() {
    let check = |silence_us: u64, transfer: bool, granted: bool| {
        let mut node = Node::new(3, 4, &[1]);
        node.appends(3, append(4, (1, 1), &[], 0));
        node.wait(silence_us);
        let args = VoteArgs { transfer, ..candidate(5, (1, 1)) };
        if !transfer {
            let term = if granted { 5 } else { 4 };
            let reply = node.ask(2, Request::PreVote(args.clone()));
            assert_eq!(reply, Some(Reply::PreVote(VoteReply { term, granted })));
        }
        assert_eq!(node.votes(2, args), granted, "{silence_us} {transfer}");
        assert_eq!(node.core.term(), if granted { 5 } else { 4 });
    };
    check(0, false, false);
    check(0, true, true);
    check(ELECTION - 1, false, false);
    check(ELECTION, false, true);
}

/// Dissertation, 6.2: a leader steps down, without a new term, if no majority has answered it for a while.
#[test]
pub(super) fn a_leader_without_a_majority_steps_down() {
    let check = |size: u64, answering: &[NodeId], leads: bool| {
        let mut node = Node::new(size, 4, &[]);
        node.lead();
        let end = node.now.after_us(4 * ELECTION);
        while node.now < end && node.core.role() == RaftRole::Leader {
            node.time_out();
            for id in answering {
                node.matched(*id, 0);
            }
        }
        let expected = if leads { RaftRole::Leader } else { RaftRole::Follower };
        assert_eq!((node.core.role(), node.core.term()), (expected, 5), "{answering:?} of {size}");
    };
    check(1, &[], true);
    check(2, &[], false);
    check(3, &[3], true);
    check(5, &[2], false);
    check(5, &[2, 5], true);
}

/// Dissertation, 3.10: the successor campaigns at once, and its requests for votes say that the leader wants the
/// election.
#[test]
pub(super) fn a_node_campaigns_when_its_leader_asks() {
    let check = |from: NodeId, term: Term, campaigns: bool| {
        let mut node = Node::new(3, 4, &[1]);
        node.appends(3, append(4, (1, 1), &[], 0));
        let effects =
            node.step(Input::Request { from, token: 7, request: Request::TimeoutNow(TimeoutNowArgs { term }) });
        let args = VoteArgs { transfer: true, ..candidate(5, (1, 1)) };
        let asks = effects.requests.contains(&(2, Request::Vote(args)));
        assert_eq!((asks, node.core.role() == RaftRole::Candidate), (campaigns, campaigns), "{from} {term}");
    };
    check(3, 4, true);
    check(2, 4, false);
    check(3, 3, false);
}

/// Dissertation, 3.10: a leader hands over as soon as the successor has the whole log, and accepts no commands
/// meanwhile.
#[test]
pub(super) fn a_leader_hands_over_to_a_complete_log() {
    const NOBODY: [NodeId; 0] = [];
    let asked = |effects: &Effects| -> Vec<NodeId> {
        let is_timeout_now = |(_, request): &&(NodeId, Request)| matches!(request, Request::TimeoutNow(_));
        effects.requests.iter().filter(is_timeout_now).map(|(to, _)| *to).collect()
    };
    let mut node = Node::new(3, 4, &[1, 1]);
    node.lead();
    node.matched(2, 2);
    // The leader does not choose a node that has not answered, and waits until the successor has the whole log.
    assert_eq!(asked(&node.step(Input::Transfer(Some(3)))), NOBODY);
    assert_eq!(asked(&node.step(Input::Transfer(None))), NOBODY);
    let refused = super::super::ProposalResult::Refused(super::super::ClientRefusal::Transferring);
    let command = crate::services::raft::Command::new("a").unwrap();
    assert_eq!(node.step(Input::Propose(vec![command])).proposed, Some(refused));
    assert_eq!(asked(&node.matched(2, 3)), [2]);
    // It is asked again only if the first request has failed.
    assert_eq!(asked(&node.matched(2, 3)), NOBODY);
    let sent = Sent::TimeoutNow(5);
    assert_eq!(asked(&node.step(Input::Failed { to: 2, sent })), [2]);
}
