//! How a leader brings its snapshot to a node that needs compacted entries (Raft, 7): piece by piece, each as large as
//! the link carries in about half a second.
//!
//! A snapshot may be much larger than a message, and may take longer than the time between two snapshots.
//! Each piece is therefore a message of its own, with its own reply and its own time limit. A lost piece
//! costs only that piece, and heartbeats pass between them. The entries after the snapshot stay in the log
//! until the transfer has ended, see `Node::compact`.
//!
//! The core knows only the description of a snapshot. Its bytes are on the disk, and the host adds them when
//! it sends a piece.

use super::Core;
use super::io::Request;
use super::leader::Leadership;
use super::node::Node;
use super::progress::{PieceOutcome, Progress};
use super::replication::{excuse_while_busy, measure};
use crate::services::raft::{
    Index, InstallSnapshotArgs, InstallSnapshotReply, NodeId, Round, SnapshotBytes, SnapshotProgress,
};

impl Core {
    /// Lets the next snapshots remove the entries up to an index, even if nodes that are behind lack them. Later ones
    /// stay for such nodes, up to a size.
    pub(crate) fn limit_kept_log(&mut self, index: Index, bytes: usize) {
        self.node.kept_log_bytes = bytes;
        self.node.obsolete = self.node.obsolete.max(index);
    }

    /// Lets the next snapshots keep the entries after this one for a client that reads the log, as for a member.
    pub(crate) fn keep_log_after(&mut self, index: Option<Index>) {
        self.node.slowest_reader = index;
    }
}

impl Leadership {
    /// Sends the next piece of a snapshot. Which snapshot that is, and where the piece begins, is up to
    /// `Progress::next_piece`.
    pub(super) fn send_snapshot(&mut self, node: &mut Node, to: NodeId) {
        let newest = node.snapshot.clone().expect("compacted entries are covered by a snapshot");
        let moment = self.moment(node);
        let (snapshot, offset) = self.progress_mut(to).next_piece(newest, moment);
        let round = self.next_round(node, to);
        let progress = self.progress_mut(to);
        progress.on_sent_piece(node.piece_bytes(to), node.now);
        // The node does not count as unreachable while the piece fills its link.
        excuse_while_busy(progress, node, to);
        let term = node.term;
        // The host fills in the bytes.
        let data = SnapshotBytes::default();
        let args = InstallSnapshotArgs { term, round, snapshot, offset, data, last: false };
        node.request(to, Request::Snapshot(args));
    }

    /// The host no longer has the snapshot that it should have sent. Begins to send a newer one if this node knows of
    /// one, and otherwise leaves the next attempt to the next heartbeat.
    pub(super) fn on_snapshot_gone(&mut self, node: &mut Node, to: NodeId, round: Round) {
        let moment = self.moment(node);
        let newest = node.snapshot.clone();
        let Some(progress) = self.progress.get_mut(&to) else { return };
        if progress.on_snapshot_gone(round, newest, moment) {
            self.maybe_send_append(node, to);
        }
    }

    /// The last index of the oldest snapshot that is being sent.
    pub(super) fn oldest_sent_snapshot(&self) -> Option<Index> {
        self.progress.values().filter_map(Progress::snapshot_index).min()
    }

    /// The last entry of the node that is furthest behind `index`, so that a compaction can keep what that node lacks.
    /// A node counts only if all entries that it lacks are still in the log, and take at most `kept_log_bytes`. One
    /// that is receiving a snapshot counts as if it had installed it. `None` if no node counts.
    pub(super) fn furthest_behind(&self, node: &Node, index: Index) -> Option<Index> {
        if node.kept_log_bytes == 0 {
            return None;
        }
        let last_entry = |progress: &Progress| match progress.snapshot_index() {
            Some(snapshot_index) => snapshot_index,
            None if progress.matched() > 0 => progress.matched(),
            // The node has acknowledged nothing yet, so the place of the search is all that is known.
            None => progress.next() - 1,
        };
        let is_kept_for = |last: &Index| {
            let is_in_log = (node.log.base_index()..index).contains(last);
            is_in_log && node.log.estimate_bytes_after(*last) <= node.kept_log_bytes
        };
        self.progress.values().map(last_entry).filter(is_kept_for).min()
    }

    /// A node has answered a piece of a snapshot: it names the offset that it needs next, or has installed
    /// the whole.
    pub(super) fn on_snapshot_reply(&mut self, node: &mut Node, from: NodeId, reply: &InstallSnapshotReply) {
        // Notes that the node is alive. False if this leader did not send that round to this incarnation.
        if !self.on_answer(node, from, reply.round) {
            return;
        }
        let moment = self.moment(node);
        let progress = self.progress_mut(from);
        // The reply is about a transfer that has ended or was replaced.
        if !progress.receives_snapshot(reply.last_index) {
            return;
        }
        match reply.progress {
            SnapshotProgress::Installed => {
                // No node shares more than there is, whatever a reply claims. `carried` is a sample of the link's
                // speed.
                let carried = progress.on_installed(reply.last_index.min(node.log.last_index()), moment);
                measure(node, from, carried);
                self.on_progress(node, from);
            }
            SnapshotProgress::Next(wanted) => match progress.on_piece(reply.round, wanted, node.now) {
                PieceOutcome::Taken(carried) => {
                    measure(node, from, carried);
                    self.maybe_send_append(node, from);
                }
                PieceOutcome::Outdated | PieceOutcome::Refused => {}
            },
            SnapshotProgress::OldTerm => {}
        }
    }
}
