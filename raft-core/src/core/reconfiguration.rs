//! What a leader knows about changes of the membership that are in progress.

use std::collections::{BTreeMap, BTreeSet};

use super::io::{Time, Token};
use super::node::Node;
use crate::services::raft::{Index, NodeId};

/// The changes in progress.
///
/// Invariant: while the newest membership is joint or not committed, `is_unsettled` is true.
#[derive(Clone, Debug, Default)]
pub(super) struct Reconfiguration {
    /// Whether the newest membership requires something of the leader: it is joint or not committed, it does not name
    /// this node as a voter, or a node has to be promoted or demoted. Otherwise there is nothing to settle.
    pub(super) is_unsettled: bool,
    /// The requests that wait for the end of the change in progress. Only a bug allows several.
    pub(super) waiting: Vec<Token>,
    /// The learners that will become voters.
    pub(super) catch_ups: BTreeMap<NodeId, CatchUp>,
    /// The voters that have lost data and are not demoted yet.
    pub(super) lost: BTreeSet<NodeId>,
    /// How many other nodes receive the log.
    pub(super) peers: usize,
    /// The leader is no longer a voter and has tried to hand over.
    pub(super) hands_over: bool,
    /// The leader is no longer a voter and must stop leading.
    pub(super) has_left: bool,
}

/// How a learner catches up (Raft dissertation, 4.2.1).
///
/// It does so in rounds, each of which replicates what the log contained when the round began. Once a round takes less
/// than an election timeout, the learner can become a voter without holding up the others.
#[derive(Clone, Copy, Debug)]
pub(super) struct CatchUp {
    /// The last entry of the log when the current round began.
    target: Index,
    began_at: Time,
    is_done: bool,
}

impl CatchUp {
    pub(super) fn begin(node: &Node) -> Self {
        Self { target: node.log.last_index(), began_at: node.now, is_done: false }
    }

    /// Returns whether a learner that has the log up to `matched` has caught up: it has reached `target`, which was the
    /// end of the leader's log at `began_at`, in less than an election timeout. If that took longer, it tries again
    /// with the current end as its target. A learner that had caught up, and is no longer active, starts over.
    pub(super) fn advance(&mut self, node: &Node, matched: Index, is_active: bool) -> bool {
        if self.is_done && !is_active {
            *self = Self::begin(node);
        }
        while !self.is_done && matched >= self.target && is_active {
            let took_us = node.now.0.saturating_sub(self.began_at.0);
            let is_done = took_us < node.election_timeout_us();
            *self = Self { is_done, ..Self::begin(node) };
        }
        self.is_done
    }
}
