//! The entries that a leader writes on its own.
//!
//! An entry is `{"format":7,"term":3,"at":1500,"nonce":…,"decision":{…}}`. It counts only if it is in the log with that
//! term: the leader knew the whole log before it, and nobody else has written since.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::rsm::effects::EndedAttempt;
use crate::rsm::legacy;
use crate::rsm::machine::digest::Sums;
use crate::rsm::machine::parts::Layout;
use crate::services::raft::{Command, Entry, Index, MemoryLimits, NodeId, Payload, SnapshotBytes, Term};

const FORMAT: u32 = 7;

/// How the text of a decision begins.
const PREFIX: &str = r#"{"format":7,"term":"#;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Envelope {
    format: u32,
    term: Term,
    /// The log time, in milliseconds.
    at: u64,
    /// See [`super::nonce`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    nonce: Option<u64>,
    decision: Decision,
}

/// What a leader has decided.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(in crate::rsm) enum Decision {
    /// A new cluster begins with these versions, and with an initial state that cannot be saved.
    Begin(BTreeMap<String, u32>),
    /// All members know the next version of a service, of a table or of `rsm`.
    Raise {
        service: String,
        to: u32,
        /// The binaries that they run, if the upgrade method may be aborted.
        #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
        binaries: BTreeSet<u64>,
    },
    /// A consistency check begins: each node keeps its digests at this entry, for the leader to collect.
    #[serde(rename = "mark")]
    BeginCheck { with_state: bool },
    /// A consistency check ends with this result.
    #[serde(rename = "verdict")]
    EndCheck(CheckResult),
    /// The command or upgrade at this index has panicked on these nodes, which are a quorum. It has no effect.
    #[serde(rename = "void")]
    Abort { index: Index, nodes: Vec<NodeId> },
    /// A quorum has run the command at this index without a panic.
    Ran { index: Index },
    /// Like `Begin`, with the initial state. If that is too large for an entry, the nodes take a snapshot instead.
    Bootstrap {
        versions: BTreeMap<String, u32>,
        state: Option<InitialState>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        limits: Option<MemoryLimits>,
        /// As in `InForce`, if all voters have reported.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        in_force: Option<BTreeSet<u64>>,
    },
    /// Sessions that were last used up to this index drop their replies.
    ExpireReplies { index: Index },
    /// Some idempotency keys that have expired are freed.
    FreeKeys,
    /// All panics are forgotten: the failed timers and tasks are due again, and so is a failed upgrade.
    RetryTimers,
    /// The date is this one, in milliseconds since 1970, even if commands have seen a later one.
    ResetDate { wall: u64 },
    /// These limits apply to the commands that follow.
    Limits(MemoryLimits),
    /// The idempotency keys of this caller, or of all without a name, are forgotten.
    DropKeys { caller: Option<String> },
    /// These methods are paused from now on: commands are refused, and timers and tasks wait. Without a reason, they
    /// run again.
    Hold {
        methods: MethodNames,
        reason: Option<String>,
        /// The name of the operator, in a cluster that knows its callers.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        by: Option<String>,
        /// Only a pause from an old log lets timers run.
        #[serde(default, skip_serializing)]
        spares_timers: bool,
    },
    /// These binaries are in force from now on, and all others on trial.
    InForce { binaries: BTreeSet<u64> },
    /// These attempts of tasks have ended.
    Attempts(Vec<EndedAttempt>),
}

/// The names of methods on the wire, each with its aliases.
pub(crate) type MethodNames = BTreeMap<String, Vec<String>>;

/// The state with which a cluster begins.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::rsm) struct InitialState {
    pub(in crate::rsm) parts: Option<Layout>,
    pub(in crate::rsm) bytes: SnapshotBytes,
}

/// The result of a consistency check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::rsm) struct CheckResult {
    /// The index of the entry that has begun the check.
    #[serde(rename = "mark")]
    pub(in crate::rsm) check: Index,
    #[serde(rename = "digests")]
    pub(in crate::rsm) digest_format: u32,
    pub(in crate::rsm) replies: Comparison,
    /// `None` if the check did not include the states, or no quorum has reported one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::rsm) state: Option<Comparison>,
    /// The changes to the rows of tables. `None` if no quorum has reported any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::rsm) rows: Option<Comparison>,
}

/// What the digests of the nodes say about replies, or about states.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(in crate::rsm) enum Comparison {
    /// These nodes have these sums. They are a quorum, or only nodes on trial have other data.
    Agreed { nodes: Vec<NodeId>, sums: Sums },
    /// No quorum agrees about this field.
    Disputed {
        field: String,
        /// The replies of the nodes in force, if only nodes on trial have others. It is empty if only outvoted nodes
        /// have reported.
        #[serde(default, rename = "older", skip_serializing_if = "Option::is_none")]
        upheld: Option<Sums>,
    },
}

impl Decision {
    /// The entry of a leader in `term`, at the log time `at`.
    pub(in crate::rsm) fn encode(self, term: Term, at: u64, nonce: Option<u64>) -> Command {
        let envelope = Envelope { format: FORMAT, term, at, nonce, decision: self };
        Command::new(&envelope).expect("it has string keys and no other way to fail")
    }

    /// Whether an entry begins like a decision. This is asked of every entry, so it parses nothing.
    pub(in crate::rsm) fn is_in(command: &Command) -> bool {
        command.json().starts_with(PREFIX) || legacy::read::is_old_decision(command.json())
    }

    /// Reads an entry that is in the log with this term. Returns the decision and its log time, or `None` if it was
    /// written for another term, and so does not count.
    pub(in crate::rsm) fn read(command: &Command, term: Term) -> serde_json::Result<Option<(Self, u64)>> {
        let envelope: Envelope = serde_json::from_str(&legacy::read::decision(command.json())?)?;
        if envelope.term != term {
            return Ok(None);
        }
        Ok(Some((envelope.decision, envelope.at)))
    }

    /// The decision in an entry that is not applied yet. One that cannot be read stops the node when it is applied, so
    /// it is ignored here.
    pub(in crate::rsm) fn peek(entry: &Entry) -> Option<Self> {
        let Payload::Command(command) = &entry.payload else { return None };
        if !Self::is_in(command) {
            return None;
        }
        match Self::read(command, entry.term) {
            Ok(Some((decision, _))) => Some(decision),
            Ok(None) | Err(_) => None,
        }
    }

    /// The index up to which a quorum has run or aborted all commands, if this decision shows that.
    pub(in crate::rsm) fn settled_index(&self) -> Option<Index> {
        match self {
            // A quorum that agrees about the replies up to a check has got past all commands before it.
            Self::EndCheck(CheckResult { check: index, replies: Comparison::Agreed { .. }, .. })
            | Self::Abort { index, .. }
            | Self::Ran { index } => Some(*index),
            Self::Begin(_)
            | Self::Raise { .. }
            | Self::BeginCheck { .. }
            | Self::EndCheck(_)
            | Self::Bootstrap { .. }
            | Self::ExpireReplies { .. }
            | Self::FreeKeys
            | Self::RetryTimers
            | Self::ResetDate { .. }
            | Self::Limits(_)
            | Self::DropKeys { .. }
            | Self::Hold { .. }
            | Self::InForce { .. }
            | Self::Attempts(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rsm::effects::TaskNumber;
    use crate::rsm::machine::task::Verdict;

    #[test]
    fn a_decision_counts_only_in_its_term() {
        let raise = |binaries: &[u64]| Decision::Raise {
            service: "seats".into(),
            to: 2,
            binaries: binaries.iter().copied().collect(),
        };
        for decision in [Decision::BeginCheck { with_state: true }, raise(&[]), raise(&[7, u64::MAX])] {
            let entry = decision.clone().encode(7, 1_500, None);
            assert!(Decision::is_in(&entry));
            assert_eq!(Decision::read(&entry, 7).unwrap(), Some((decision, 1_500)));
            assert_eq!(Decision::read(&entry, 8).unwrap(), None);
        }
    }

    #[test]
    fn decisions_keep_their_stored_names() {
        let replies = Comparison::Disputed { field: "a".into(), upheld: None };
        let result = CheckResult { check: 5, digest_format: 2, replies, state: None, rows: None };
        for (decision, stored) in [
            (Decision::BeginCheck { with_state: true }, r#"{"mark":{"with_state":true}}"#),
            (Decision::EndCheck(result), r#"{"verdict":{"mark":5,"digests":2,"replies":{"disputed":{"field":"a"}}}}"#),
            (Decision::InForce { binaries: [7].into() }, r#"{"in_force":{"binaries":[7]}}"#),
            (
                Decision::Attempts(vec![EndedAttempt {
                    task: TaskNumber { revision: 9, place: 1 },
                    attempt: 2,
                    verdict: Verdict::Then { method: "a".into(), outcome: "7".into() },
                }]),
                concat!(
                    r#"{"attempts":[{"task":{"revision":9,"place":1},"attempt":2,"#,
                    r#""verdict":{"then":{"method":"a","outcome":"7"}}}]}"#
                ),
            ),
            (Decision::DropKeys { caller: None }, r#"{"drop_keys":{"caller":null}}"#),
            (
                Decision::Limits(MemoryLimits::new(1, 2, Some(3))),
                r#"{"limits":{"key_bytes":1,"reply_bytes":2,"timer_bytes":3}}"#,
            ),
            (Decision::Abort { index: 7, nodes: vec![1] }, r#"{"void":{"index":7,"nodes":[1]}}"#),
        ] {
            assert_eq!(serde_json::to_string(&decision).unwrap(), stored);
        }
    }
}
