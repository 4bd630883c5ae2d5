//! The entries that a leader writes of its own accord, from version 2 of the machinery on.
//!
//! An entry is `{"format":2,"term":7,"at":1500,"decision":{…}}`. It counts only if it is in the log with that term: the
//! leader knew the whole log before it, and nobody else has written since.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::rsm::machine::digest::Sums;
use crate::rsm::machine::parts::Layout;
use crate::services::raft::{Command, Entry, Index, NodeId, Payload, SnapshotBytes, Term};

/// How decisions begin. Each has the lowest format that knows its kind.
const BEGINNINGS: [&str; 2] = [r#"{"format":2,"#, r#"{"format":4,"term":"#];

/// Programs that know only format 1 skip an entry that they cannot read, but stop at a command that they cannot read.
/// So an entry that raises a version ends like this. No type accepts the number.
const STOPS_FORMAT_1: &str =
    r#","id":0,"action":{"run":{"command":{"the log has format 2, and this program reads format 1":1e999}}}}"#;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope {
    format: u32,
    term: Term,
    /// The time of the log, in milliseconds.
    at: u64,
    decision: Decision,
}

/// What a leader has decided.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(in crate::rsm) enum Decision {
    /// A new cluster begins with these versions.
    Begin(BTreeMap<String, u32>),
    /// All members know the next version of a service.
    Raise { service: String, to: u32 },
    /// Each node keeps its digests at this entry, for the leader to collect.
    Mark { with_state: bool },
    /// What the digests at a mark have shown.
    Verdict(Verdict),
    /// The command at this index has panicked on these nodes, which are a majority. It has no effect.
    Void { index: Index, nodes: Vec<NodeId> },
    /// A majority has run the command at this index without a panic.
    Ran { index: Index },
    /// Like `Begin`, with the initial state. If that is too large for an entry, the nodes take a snapshot instead.
    Bootstrap { versions: BTreeMap<String, u32>, state: Option<InitialState> },
    /// Sessions that were last used up to this index drop their replies.
    ExpireReplies { index: Index },
    /// Some idempotency keys that have expired are freed.
    FreeKeys,
    /// The failed timers are due again.
    RetryTimers,
    /// The date is this one, in milliseconds since 1970, even if commands have seen a later one.
    ResetDate { wall: u64 },
}

/// The state with which a cluster begins.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::rsm) struct InitialState {
    pub(in crate::rsm) parts: Option<Layout>,
    pub(in crate::rsm) bytes: SnapshotBytes,
}

/// The result of a comparison.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::rsm) struct Verdict {
    pub(in crate::rsm) mark: Index,
    /// The format of the digests.
    pub(in crate::rsm) digests: u32,
    pub(in crate::rsm) replies: Finding,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::rsm) state: Option<Finding>,
}

/// What the digests of the nodes say about replies, or about states.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(in crate::rsm) enum Finding {
    /// These nodes, a majority, have these sums.
    Agreed { nodes: Vec<NodeId>, sums: Sums },
    /// No majority agrees about this field.
    Disputed { field: String },
}

impl Decision {
    /// The entry of a leader in `term`, whose clock shows `at`.
    pub(in crate::rsm) fn encode(self, term: Term, at: u64) -> Command {
        let raises = matches!(self, Self::Begin(_) | Self::Bootstrap { .. } | Self::Raise { .. });
        let is_new = matches!(
            self,
            Self::Bootstrap { .. }
                | Self::ExpireReplies { .. }
                | Self::FreeKeys
                | Self::RetryTimers
                | Self::ResetDate { .. }
        );
        let envelope = Envelope { format: if is_new { 4 } else { 2 }, term, at, decision: self };
        let mut json = serde_json::to_string(&envelope).expect("it has string keys and no other way to fail");
        if raises {
            json.pop();
            json.push_str(STOPS_FORMAT_1);
        }
        Command::from_json(json).expect("both parts are JSON")
    }

    /// Whether an entry is written as a decision is.
    pub(in crate::rsm) fn is_in(command: &Command) -> bool {
        command.json().starts_with(BEGINNINGS[0]) || command.json().starts_with(BEGINNINGS[1])
    }

    /// Reads an entry of the log with this term. Returns the decision and its time, unless it does not count.
    pub(in crate::rsm) fn read(command: &Command, term: Term) -> serde_json::Result<Option<(Self, u64)>> {
        let envelope: Envelope = match command.json().strip_suffix(STOPS_FORMAT_1) {
            Some(begun) => serde_json::from_str(&format!("{begun}}}"))?,
            None => serde_json::from_str(command.json())?,
        };
        Ok((envelope.term == term).then_some((envelope.decision, envelope.at)))
    }

    /// The decision in an entry that is not applied yet. One that cannot be read stops the node when it is applied.
    pub(in crate::rsm) fn ahead(entry: &Entry) -> Option<Self> {
        match &entry.payload {
            Payload::Command(command) if Self::is_in(command) => Some(Self::read(command, entry.term).ok()??.0),
            Payload::Command(_) | Payload::Blank | Payload::Membership(_) => None,
        }
    }

    /// The index up to which a majority has finished all commands, if this decision shows that.
    pub(in crate::rsm) fn settles(&self) -> Option<Index> {
        match self {
            Self::Verdict(Verdict { mark: index, replies: Finding::Agreed { .. }, .. })
            | Self::Void { index, .. }
            | Self::Ran { index } => Some(*index),
            Self::Begin(_)
            | Self::Raise { .. }
            | Self::Mark { .. }
            | Self::Verdict(_)
            | Self::Bootstrap { .. }
            | Self::ExpireReplies { .. }
            | Self::FreeKeys
            | Self::RetryTimers
            | Self::ResetDate { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::entry::{self, Action};
    use super::*;

    #[test]
    fn a_decision_counts_only_in_its_term() {
        for decision in [Decision::Mark { with_state: true }, Decision::Raise { service: "seats".into(), to: 2 }] {
            let entry = decision.clone().encode(7, 1_500);
            assert!(Decision::is_in(&entry));
            assert_eq!(Decision::read(&entry, 7).unwrap(), Some((decision, 1_500)));
            assert_eq!(Decision::read(&entry, 8).unwrap(), None);
        }
    }

    #[test]
    fn to_a_reader_of_format_1_a_raise_is_a_command_that_nobody_understands() {
        let entry = Decision::Begin([("rsm".to_owned(), 2)].into()).encode(1, 0);
        let entry::Entry { action: Action::Run { command, .. }, .. } = serde_json::from_str(entry.json()).unwrap()
        else {
            panic!("{entry:?} would be skipped");
        };
        assert!(serde_json::from_str::<serde_json::Value>(command.get()).is_err());
    }
}
