//! What a leader asks about another node. Nothing here changes anything.

use super::super::io::Time;
use super::{Inflights, Progress, ProgressState, Wait};
use crate::services::raft::{Incarnation, Index, Round};

impl Progress {
    pub(in super::super) fn state(&self) -> &ProgressState {
        &self.state
    }

    /// The last entry that the node shares with the leader.
    pub(in super::super) fn matched(&self) -> Index {
        self.matched
    }

    /// The first entry of the next message.
    pub(in super::super) fn next(&self) -> Index {
        self.next
    }

    /// The newest round that the node has answered.
    pub(in super::super) fn answered(&self) -> Round {
        self.answered
    }

    /// When the node last answered.
    pub(in super::super) fn answered_at(&self) -> Time {
        self.answered_at
    }

    /// How long replies to messages with entries take; 0 before the first one.
    pub(in super::super) fn rtt_us(&self) -> u64 {
        self.rtt_us
    }

    /// When the next message is due.
    pub(in super::super) fn deadline(&self) -> Time {
        self.heartbeat_at.min(self.flush_at)
    }

    /// In `Probe` and `Snapshot`: whether the next message may be sent.
    pub(in super::super) fn is_ready(&self) -> bool {
        self.waits_for == Wait::Nothing
    }

    /// In `Probe` and `Snapshot`: whether the reply to a message is still to come.
    pub(in super::super) fn awaits_reply(&self) -> bool {
        matches!(self.waits_for, Wait::Reply(_))
    }

    /// Whether the node is receiving the snapshot that ends with this entry.
    pub(in super::super) fn receives_snapshot(&self, last_index: Index) -> bool {
        self.snapshot_index() == Some(last_index)
    }

    /// The last entry of the snapshot that the node is receiving.
    pub(in super::super) fn snapshot_index(&self) -> Option<Index> {
        match &self.state {
            ProgressState::Snapshot { snapshot, .. } => Some(snapshot.last_index),
            ProgressState::Probe | ProgressState::Replicate => None,
        }
    }

    /// Whether a membership means another incarnation, which is another node. An incarnation that merely was not known
    /// before belongs to the same node.
    pub(in super::super) fn is_replaced_by(&self, incarnation: Option<Incarnation>) -> bool {
        self.incarnation.is_some() && incarnation.is_some() && self.incarnation != incarnation
    }

    /// When the node counts as unreachable, if it stays silent. It cannot answer while messages of this leader fill its
    /// link.
    pub(in super::super) fn unreachable_at(&self, timeout_us: u64) -> Time {
        self.answered_at.after_us(timeout_us).max(self.busy_until)
    }

    /// Whether this incarnation of the node has answered at all, and is not unreachable.
    pub(in super::super) fn is_active(&self, timeout_us: u64, now: Time) -> bool {
        self.answered > self.born && self.unreachable_at(timeout_us) > now
    }

    /// Whether the node has answered this leader within the time before `now`.
    pub(in super::super) fn has_answered_within(&self, us: u64, now: Time) -> bool {
        self.answered > 0 && self.answered_at.after_us(us) > now
    }

    /// The messages that are in flight.
    pub(in super::super) fn inflight(&self) -> &Inflights {
        &self.inflight
    }

    /// Checks the invariants.
    pub(in super::super) fn check(&self, newest_round: Round) {
        assert!(self.matched < self.next, "an entry is sent that the node already has");
        assert!(self.answered <= newest_round, "a node has answered a message that was never sent");
        self.inflight.check();
    }
}
