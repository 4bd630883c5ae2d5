//! The digests of one node between two comparisons, and how they stand with the verdicts in the log.
//!
//! A leader writes a *mark*, collects the digests of the nodes at it, and writes a *verdict*. The digest of replies
//! covers everything since the last mark on which a majority agreed. So a difference stays until a majority judges it.

use std::sync::Arc;

use traitwire::log::Excerpt;

use crate::rsm::Digest;
use crate::rsm::log::decision::{Finding, Verdict};
use crate::rsm::machine::digest::{Calls, DIGEST_FORMAT, Sums, difference, differences};
use crate::rsm::machine::version::MACHINERY;
use crate::services::raft::{Index, MarkDigests, NodeId};
use crate::services::rsm::{Agreement, StateCheck};

/// The most methods that a message names.
const NAMED_MAX: usize = 3;

#[derive(Default)]
pub(in crate::rsm) struct DigestTracker {
    /// The replies since the last mark. `None` if there were none.
    pub(in crate::rsm) recent: Option<Box<Digest>>,
    /// The replies before that mark on which no majority has agreed yet.
    earlier: Sums,
    earlier_calls: Calls,
    /// The digests at the last mark, until its verdict.
    pub(in crate::rsm) marked: Option<Arc<MarkDigests>>,
    /// The last mark on whose replies this node has agreed with a majority.
    pub(in crate::rsm) agreed: Index,
    /// Whether that has happened with replies of services, at a verdict that was new to this node.
    pub(in crate::rsm) has_agreed_on_replies: bool,
    /// How many values the state had when it was last compared.
    pub(in crate::rsm) state_values: Option<u64>,
    judged: Index,
    replies_trouble: Option<String>,
    state_trouble: Option<(Agreement, String)>,
}

/// Where the replies of a node stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::rsm) enum Standing {
    /// A majority has agreed on all of them.
    Settled,
    /// All of them are before this mark, whose verdict is to come.
    Marked(Index),
    /// The last verdict has found no majority.
    Disputed,
    /// Some need a mark.
    Open,
}

/// This node has other replies than a majority.
#[derive(Debug)]
pub(in crate::rsm) struct Mismatch {
    pub(in crate::rsm) mark: Index,
    pub(in crate::rsm) nodes: Vec<NodeId>,
    /// The methods and their entries.
    pub(in crate::rsm) calls: String,
}

impl DigestTracker {
    /// Adds what the machinery has done at an index.
    pub(in crate::rsm) fn add(&mut self, index: Index, what: &impl serde::Serialize) {
        self.recent.get_or_insert_default().add_reply(MACHINERY, index, what);
    }

    /// Forgets the replies, because the state was replaced.
    pub(in crate::rsm) fn restart(&mut self) {
        (self.recent, self.marked) = (None, None);
        self.earlier.clear();
        self.earlier_calls.clear();
    }

    pub(in crate::rsm) fn standing(&self) -> Standing {
        match &self.marked {
            _ if self.recent.is_none() && self.earlier.is_empty() => Standing::Settled,
            _ if self.replies_trouble.is_some() => Standing::Disputed,
            Some(marked) if self.recent.is_none() => Standing::Marked(marked.mark),
            Some(_) | None => Standing::Open,
        }
    }

    /// The replies on which no majority has agreed yet.
    pub(in crate::rsm) fn unsettled(&self) -> (Sums, Calls) {
        let (mut sums, mut calls) = (self.earlier.clone(), self.earlier_calls.clone());
        if let Some(recent) = &self.recent {
            recent.add_sums_to(&mut sums);
            recent.add_calls_to(&mut calls);
            // Another node may not have run a command that this one has, and only common fields are compared.
            sums.entry(MACHINERY.to_owned()).or_default();
        }
        (sums, calls)
    }

    pub(in crate::rsm) fn mark(&mut self, mark: Index, state: Option<Digest>) {
        (self.earlier, self.earlier_calls) = self.unsettled();
        self.recent = None;
        self.state_values = state.as_ref().map(Digest::values).or(self.state_values);
        let (replies, state) = (self.earlier.clone(), state.as_ref().map(Digest::sums));
        self.marked = Some(Arc::new(MarkDigests { format: DIGEST_FORMAT, mark, replies, state }));
    }

    /// Compares this node with a verdict. With `is_lenient`, its replies count as right. Returns whether it
    /// has agreed on replies of services.
    pub(in crate::rsm) fn judge(&mut self, verdict: Verdict, is_lenient: bool) -> Result<bool, Mismatch> {
        let Verdict { mark, digests, replies, state } = verdict;
        // A snapshot is taken at a mark, so its verdict can follow without one.
        let Some(own) = self.marked.take_if(|marked| marked.mark == mark) else { return Ok(false) };
        let is_comparable = digests == DIGEST_FORMAT;
        let has_replies = self.earlier_calls.keys().any(|method| method != MACHINERY);
        self.judged = mark;
        self.replies_trouble = match replies {
            Finding::Agreed { nodes, sums } => {
                let calls = changed_calls(&own.replies, &self.earlier_calls, &sums);
                if let Some(calls) = calls.filter(|_| is_comparable && !is_lenient) {
                    return Err(Mismatch { mark, nodes, calls });
                }
                self.agreed = mark;
                self.earlier.clear();
                self.earlier_calls.clear();
                None
            }
            Finding::Disputed { field } => Some(format!(
                "up to index {mark} the nodes have different replies (`{}`), and no majority has the same. No node \
                 takes snapshots: start the missing nodes, or the binary that all ran before, or restore a backup. If \
                 all run one binary, that method is not deterministic",
                Excerpt(&field)
            )),
        };
        if let Some((finding, own)) = state.zip(own.state.as_ref()).filter(|_| is_comparable) {
            self.state_trouble = judge_state(mark, finding, own);
        }
        Ok(has_replies && self.agreed == mark)
    }

    /// The result of the last comparison, and what is wrong.
    pub(in crate::rsm) fn check(&self) -> Option<(StateCheck, Option<&str>)> {
        let (agreement, trouble) = match (&self.replies_trouble, &self.state_trouble) {
            (Some(trouble), _) => (Agreement::Disputed, Some(trouble.as_str())),
            (None, Some((agreement, trouble))) => (*agreement, Some(trouble.as_str())),
            (None, None) => (Agreement::Agreed, None),
        };
        (self.judged > 0).then_some((StateCheck { index: self.judged, agreement }, trouble))
    }
}

fn judge_state(mark: Index, finding: Finding, own: &Sums) -> Option<(Agreement, String)> {
    const CAUSE: &str = "A command depends on its node, or stores something else than before without a new `version`";
    Some(match finding {
        Finding::Agreed { nodes, sums } => {
            let field = Excerpt(difference(own, &sums)?);
            let text = format!(
                "at index {mark} the state of this node differs in `{field}` from that of the nodes {nodes:?}, which \
                 are a majority. {CAUSE}: correct that, and start this node with an empty directory"
            );
            (Agreement::Differs, text)
        }
        Finding::Disputed { field } => {
            let field = Excerpt(&field);
            let text = format!(
                "at index {mark} the states of the nodes differ in `{field}`, and no majority has the same. {CAUSE}: \
                 correct that, and restore a backup of the right node"
            );
            (Agreement::Disputed, text)
        }
    })
}

/// Names the methods whose replies differ from recorded ones, and their entries.
pub(in crate::rsm) fn changed_calls(own: &Sums, calls: &Calls, recorded: &Sums) -> Option<String> {
    let paths: Vec<_> = differences(own, recorded).collect();
    let is_changed = |method: &str| {
        paths.iter().any(|path| path.strip_prefix(method).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
    };
    // The machinery alone differs if one side has not run a command.
    let is_known = calls.keys().any(|method| method != MACHINERY && is_changed(method));
    let named = calls.iter().filter(|(method, _)| !is_known || is_changed(method)).take(NAMED_MAX).map(
        |(method, (first, last))| {
            if first == last {
                format!("`{method}` in entry {first}")
            } else {
                format!("`{method}` in entries {first} to {last}")
            }
        },
    );
    (!paths.is_empty()).then(|| named.collect::<Vec<_>>().join(", "))
}
