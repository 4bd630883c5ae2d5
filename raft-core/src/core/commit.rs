//! How a leader takes commands into its log, and when entries are committed (Raft, 5.3 and 5.4.2).
//!
//! An entry is committed once it can never be lost again: every future leader will have it. That holds as
//! soon as a majority has it on disk and it is of the leader's own term. A later leader needs votes of a
//! majority, at least one of these voters has the entry, and that voter refuses candidates whose logs lack
//! it.
//!
//! For an entry of an earlier term this is not true. Figure 8 of the paper shows how a node with a later last
//! term, but without the entry, can still win an election and overwrite it.

use super::io::{ClientRefusal, DiskSpace, ProposalResult};
use super::leader::Leadership;
use super::node::Node;
use super::progress::Progress;
use super::size::entry_bytes;
use super::{Core, State};
use crate::services::raft::{Command, Entry, Index, Payload};

impl Core {
    /// Clients propose commands. Only a leader can accept them (Raft, 5.1); other nodes name the leader, so
    /// that the client finds it without trying all of them.
    pub(super) fn on_propose(&mut self, commands: Vec<Command>) {
        let result = match &mut self.state {
            State::Leader(leadership) => leadership.propose(&mut self.node, commands),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => {
                ProposalResult::Refused(ClientRefusal::NotLeader(self.node.leader))
            }
        };
        self.node.effects.proposed = Some(result);
    }
}

impl Leadership {
    /// Appends commands to the log and replicates them, or refuses them.
    fn propose(&mut self, node: &mut Node, commands: Vec<Command>) -> ProposalResult {
        if self.transfer.is_some() {
            // The successor must catch up with the whole log, so the log must not grow.
            return ProposalResult::Refused(ClientRefusal::Transferring);
        }
        if node.disk == DiskSpace::Full {
            return ProposalResult::Refused(ClientRefusal::DiskFull);
        }
        let term = node.term;
        let entry = |command| Entry { term, payload: Payload::Command(command) };
        let entries: Vec<_> = commands.into_iter().map(entry).collect();
        let bytes: usize = entries.iter().map(entry_bytes).sum();
        let pending = self.uncommitted_bytes;
        // One proposal is always accepted, however large it is.
        if pending > 0 && pending + bytes > node.config.uncommitted_bytes_max {
            return ProposalResult::Refused(ClientRefusal::TooMuch);
        }
        // The client learns the index and the term at once. Together they identify the entry, and the term
        // tells later whether the entry at that index is still the same one.
        let first = node.log.last_index() + 1;
        if !entries.is_empty() {
            // Appending and sending are one step. The followers' disks and the leader's own write at the same
            // time.
            self.uncommitted_bytes += bytes;
            node.append(entries);
            self.replicate(node);
        }
        ProposalResult::Accepted { first, term }
    }

    /// The highest index that a majority has if the leader's own disk has `own` (Raft, figure 2, last rule for
    /// leaders).
    pub(super) fn quorum_match(&self, node: &Node, own: Index) -> Index {
        node.quorum_value(|id| if id == node.id() { own } else { self.progress.get(&id).map_or(0, Progress::matched) })
    }

    /// Commits what a majority has on its disks. Then serves the reads and continues the change of the membership that
    /// may have waited for it.
    pub(super) fn advance_commit(&mut self, node: &mut Node) {
        let rules = node.rules();
        // The leader's own disk counts like any other: it writes while the messages are on their way
        // (Raft dissertation, 10.2.1).
        let reached = self.quorum_match(node, rules.own_match(&node.log));
        // A majority commits an entry only if it is of this leader's term. All entries before it are committed with it.
        if reached > node.commit && rules.commits_by_counting(node.log.term_at(reached), node.term) {
            self.uncommitted_bytes -= node.log.bytes(node.commit, reached);
            node.commit = reached;
            // The followers learn of it with the next message, which comes soon even if there are no new entries.
            let flush_at = node.now.after_us(node.config.commit_delay_us());
            for progress in self.progress.values_mut() {
                progress.flush_by(flush_at);
            }
        }
        // Both may have waited for this commit: reads, for the first entry of the leader's term; changes of
        // the membership, for the entry that decides them.
        self.release_reads(node);
        self.settle(node);
    }
}
