//! Holds back a node that is asked to stop while its cluster needs it for the quorum.
//!
//! The node says in its overview that it waits, and polls the overviews of the other voters. No node grants anything,
//! so this works without a leader too.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::time::{sleep, timeout};

use super::DynNode;
use crate::services::raft::{Membership, NodeId};
use crate::services::rsm::{OverviewArgs, OverviewReply, Rsm as _, SpaceReply};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a voter may take to answer.
const ANSWER_TIME: Duration = Duration::from_secs(3);

/// The number of consecutive polls that must allow the stop. If two nodes are asked to stop at the same time, the
/// first poll may not yet show that the other node is waiting too.
const POLLS_TO_AGREE: u32 = 2;

/// A smaller cluster loses its quorum with any node, so waiting would never end.
const VOTERS_MIN: usize = 3;

/// The name of the problem that a node has while it waits.
const PROBLEM: &str = "waits to stop";

/// What another voter has answered.
#[derive(Clone, Copy, Debug)]
struct Answer {
    is_ready: bool,
    waits_to_stop: bool,
    /// Whether its disk has room. A node without room is ready, so that callers can reach it to delete data.
    has_room: bool,
}

impl Answer {
    /// Whether `node`, which gave this answer, still serves once `own` has stopped.
    fn serves_after(self, node: NodeId, own: NodeId) -> bool {
        // Of the nodes that wait, those with higher ids go first.
        let stops_first = self.waits_to_stop && node > own;
        self.is_ready && !stops_first
    }
}

/// Whether the node `own` may stop. `answers` are those of the other voters that can be reached.
fn may_stop(own: NodeId, own_has_room: bool, membership: &Membership, answers: &BTreeMap<NodeId, Answer>) -> bool {
    let size = membership.present_and_future_voters().len();
    if !membership.is_voter(own) || size < VOTERS_MIN {
        return true;
    }
    let remains = |node| answers.get(&node).is_some_and(|answer| answer.serves_after(node, own));
    let has_room = |node| answers.get(&node).is_some_and(|answer| answer.has_room);
    // Writes need a quorum with room. If there is none even now, waiting would hold up the rollout of larger disks.
    let takes_writes_now = membership.has_quorum(|node| if node == own { own_has_room } else { has_room(node) });
    let is_spared = membership.has_quorum(|node| remains(node) && (has_room(node) || !takes_writes_now));
    let has_quorum_now = membership.has_quorum(|node| node == own || answers.contains_key(&node));
    let is_whole_cluster_stopping = answers.values().all(|answer| answer.waits_to_stop);
    is_spared || !has_quorum_now || is_whole_cluster_stopping
}

fn has_room(space: &SpaceReply) -> bool {
    space.disk_missing_bytes.is_none()
}

impl DynNode {
    /// Waits until this node can stop without costing its cluster the quorum. The node serves as usual meanwhile.
    pub(crate) fn wait_until_spared(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.freshness.begin_to_wait_for_stop();
            let raft = self.rsm.raft();
            let mut agreeing_polls = 0;
            loop {
                let membership = raft.membership().borrow().membership.clone();
                let answers = self.poll_voters(&membership).await;
                let is_spared = may_stop(raft.id(), has_room(&self.rsm.space()), &membership, &answers);
                let problem = "this node was asked to stop, and waits until the others are a quorum without it";
                raft.problems().set_named(raft.id(), PROBLEM, (!is_spared).then(|| problem.to_owned()));
                agreeing_polls = if is_spared { agreeing_polls + 1 } else { 0 };
                if agreeing_polls == POLLS_TO_AGREE {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }
        })
    }

    async fn poll_voters(&self, membership: &Membership) -> BTreeMap<NodeId, Answer> {
        let ask = async |node: NodeId| {
            let stub = self.others.rsm(node)?;
            let overview = timeout(ANSWER_TIME, stub.overview(OverviewArgs::default())).await.ok()?.ok()?;
            let OverviewReply { is_ready, waits_to_stop, space, .. } = overview;
            Some((node, Answer { is_ready, waits_to_stop, has_room: has_room(&space) }))
        };
        let mut polls = Vec::new();
        for node in membership.nodes() {
            if membership.is_voter(node) && node != self.rsm.raft().id() {
                polls.push(ask(node));
            }
        }
        join_all(polls).await.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::raft::{Goal, Member};

    /// Reads one letter for each node from 1 on: this node (`*`, or `#` with a full disk), ready, starting, waiting to
    /// stop, full, or down (`-`).
    fn decide(nodes: &str, membership: &Membership) -> bool {
        let mut own = 0;
        let mut answers = BTreeMap::new();
        for (node, letter) in (1..).zip(nodes.chars()) {
            match letter {
                '*' | '#' => own = node,
                '-' => {}
                _ => {
                    let answer =
                        Answer { is_ready: letter != 's', waits_to_stop: letter == 'w', has_room: letter != 'f' };
                    answers.insert(node, answer);
                }
            }
        }
        may_stop(own, !nodes.contains('#'), membership, &answers)
    }

    #[test]
    fn a_node_waits_only_while_that_keeps_the_quorum() {
        for (nodes, expected) in [
            ("rr*", true),
            ("-r*", false),
            ("sr*", false),
            ("rw*", true),
            ("r*w", false),
            ("*ww", true),
            ("-w*", true),
            ("--*", true),
            ("r*", true),
            ("-rrr*", true),
            ("--rr*", false),
            ("---r*", true),
            ("rrw*w", true),
            ("rr*ww", false),
            ("fr*", false),
            ("rr#", true),
            ("fr#", true),
            ("ff*", true),
            ("-f*", false),
            ("frrr*", true),
            ("ffrr*", false),
        ] {
            let membership = Membership::from_voters(1..=nodes.len() as u64);
            assert_eq!(decide(nodes, &membership), expected, "{nodes}");
        }
    }

    #[test]
    fn a_voter_waits_for_a_node_that_has_lost_its_data_and_a_learner_for_nobody() {
        let returning = Member { id: 3, incarnation: None, url: String::new(), goal: Goal::Vote };
        let membership = Membership { learners: vec![3], members: vec![returning], ..Membership::from_voters([1, 2]) };
        assert!(!decide("r*", &membership));
        assert!(decide("r-*", &membership));
    }
}
