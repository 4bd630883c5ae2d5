//! Proposals that wait at the same time are combined: one write, and one message to each node.

use tokio::sync::mpsc;
use traitwire::task::after_others;

use super::inbox::ProposalCallback;
use super::{Driver, Inbound, MESSAGES_PER_ROUND};
use crate::core::{ClientRefusal, Input, ProposalResult, ReadResult, Token};
use crate::services::raft::Command;
use crate::shared::batched_oneshot::Answer;

/// Proposals that are made in one step.
pub(super) struct Proposals {
    commands: Vec<Command>,
    /// The callers, each with the number of its commands.
    callbacks: Vec<(ProposalCallback, u64)>,
}

impl Proposals {
    pub(super) fn first(commands: Vec<Command>, callback: ProposalCallback) -> Self {
        let callbacks = vec![(callback, commands.len() as u64)];
        Self { commands, callbacks }
    }

    pub(super) fn add(&mut self, commands: Vec<Command>, callback: ProposalCallback) {
        self.callbacks.push((callback, commands.len() as u64));
        self.commands.extend(commands);
    }
}

/// Lets other callers that are ready add their proposals and reads to a round. A runtime with several threads runs the
/// driver right after the caller that wakes it, so that each round would carry a single one.
pub(super) async fn gather(inbox: &mut mpsc::Receiver<Inbound>, round: &mut Vec<Inbound>) {
    if matches!(round.last(), Some(Inbound::Propose { .. } | Inbound::Read { .. })) {
        // Yield, so that the tasks that are ready to run come first.
        after_others().await;
        let room = MESSAGES_PER_ROUND.saturating_sub(round.len());
        round.extend(std::iter::from_fn(|| inbox.try_recv().ok()).take(room));
    }
}

impl Driver {
    /// Sends the result of each read to all callers that share its token.
    pub(super) fn answer_reads(&mut self, reads: Vec<(Token, ReadResult)>) {
        if reads.is_empty() {
            return;
        }
        let answers = reads.into_iter().flat_map(|(token, result)| {
            let callers = self.reads.remove(&token).unwrap_or_default();
            callers.into_iter().map(move |answer| (answer, result))
        });
        Answer::send_all(answers);
    }

    /// Proposes all commands in one step, and tells each caller the index of its own first command.
    pub(super) fn propose(&mut self, proposals: Proposals) {
        let now = self.clock.now();
        let effects = self.core.step(now, Input::Propose(proposals.commands));
        // The core gives a result for every proposal, so the refusal is only a fallback.
        let proposed = effects.proposed.unwrap_or(ProposalResult::Refused(ClientRefusal::NotLeader(None)));
        // The number of commands of earlier callers.
        let mut before = 0;
        for (callback, count) in proposals.callbacks {
            let own = match proposed {
                ProposalResult::Accepted { first, term } => ProposalResult::Accepted { first: first + before, term },
                ProposalResult::Refused(refusal) => ProposalResult::Refused(refusal),
            };
            before += count;
            callback(own);
        }
        self.take_effects(effects);
    }
}
