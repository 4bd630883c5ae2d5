//! Changes of the membership: the callers that wait for them, and the parts of the node that follow them.

use std::sync::Arc;

use tokio::sync::{oneshot, watch};

use super::Driver;
use crate::core::{ChangeResult, Input, MembershipChange, Token};
use crate::services::raft::{Index, Membership, NodeId};
use crate::{KnownMembership, ProblemKind};

/// Notified when the newest membership changes.
pub(super) type MembershipWatch = watch::Receiver<Arc<KnownMembership>>;

impl Driver {
    /// Asks the core for a change of the membership. `answer` gets the result, usually in a later step.
    pub(super) fn change(&mut self, change: MembershipChange, answer: oneshot::Sender<ChangeResult>) {
        let token = self.new_token();
        self.changes.insert(token, answer);
        self.step(Input::Change { token, change });
    }

    /// Bootstraps a cluster, and answers whether the core has accepted that.
    pub(super) fn bootstrap(&mut self, membership: Membership, answer: oneshot::Sender<bool>) {
        let was_empty = self.core.log_is_empty();
        self.step(Input::Found(membership));
        // The caller may have stopped waiting.
        let _ = answer.send(was_empty && !self.core.log_is_empty());
    }

    pub(super) fn answer_changes(&mut self, changes: Vec<(Token, ChangeResult)>) {
        for (token, changed) in changes {
            if let Some(answer) = self.changes.remove(&token) {
                // The caller may have stopped waiting.
                let _ = answer.send(changed);
            }
        }
    }

    /// Passes the newest membership to the transport and to everything that watches it.
    pub(super) fn follow_membership(&mut self) {
        let known = KnownMembership::new(&self.core);
        // Updates the set of nodes that can be called, and yields those that are no longer in it.
        let removed = self.peers.follow(&self.core.peers(), &known);
        for node in removed {
            self.metrics.forget(node);
        }
        for node in known.membership.nodes().into_iter().filter(|node| !known.membership.is_voter(*node)) {
            // It no longer votes, so its loss does no harm.
            self.problems.resolve(ProblemKind::LostData(node));
        }
        if known.is_member {
            // The task that has reported this may not run for seconds, while the node restores a large snapshot.
            self.problems.resolve(ProblemKind::Waiting);
        }
        self.membership.send_if_modified(|old| {
            let has_changed = **old != known;
            if has_changed {
                *old = Arc::new(known);
            }
            has_changed
        });
    }

    pub(super) fn report_lost_data(&self, node: NodeId) {
        let text = format!(
            "node {node} has less of the log than it has acknowledged: its disk has lost \
             data, so it does not vote until it has caught up"
        );
        self.problems.report(self.core.id(), ProblemKind::LostData(node), text);
    }

    pub(super) fn report_contradiction(&self, index: Index) {
        let leader = match self.core.leader() {
            Some(leader) => format!("its leader, node {leader}"),
            None => "its leader".to_owned(),
        };
        let text = format!(
            "this node has committed another entry at index {index} than {leader}: one of them has lost data, and this \
             node cannot follow. Stop it, keep a copy of its directory, and start it with an empty one to let it rejoin"
        );
        self.problems.report(self.core.id(), ProblemKind::Contradiction, text);
    }
}
