//! The digests of one node, and how they stand with the consistency checks in the log.
//!
//! The digest of replies covers everything since the last confirmed check. So a difference stays in it until a quorum
//! has compared it.

use std::sync::Arc;

use traitwire::log::Excerpt;

use super::rows::RowSums;
use crate::rsm::Digest;
use crate::rsm::log::decision::{CheckResult, Comparison};
use crate::rsm::machine::digest::{Calls, DIGEST_FORMAT, Sums, difference, differences};
use crate::rsm::machine::supported::SupportedVersions;
use crate::rsm::machine::version::MACHINERY;
use crate::rsm::machine::written::WrittenRows;
use crate::services::raft::{Index, MarkDigests, NodeId};
use crate::services::rsm::{Agreement, StateCheck};

/// A message names at most this many methods, so that it stays one readable line.
const NAMED_METHODS_MAX: usize = 3;

/// Why states or rows differ.
const CAUSE: &str = "A command depends on its node, or stores something else than before without a new `version`";

/// Invariant: each reply since the last confirmed check is in either `since_check` or `before_check`.
#[derive(Default)]
pub(in crate::rsm) struct DigestTracker {
    /// The replies since the last check began. `None` if there were none.
    pub(in crate::rsm) since_check: Option<Box<Digest>>,
    /// The replies before that check which no quorum has confirmed yet.
    before_check: ReplyDigests,
    /// The changes to rows since the last check began. `None` until a command has run.
    pub(in crate::rsm) written_rows: Option<Box<WrittenRows>>,
    /// The earlier ones that no quorum has matched.
    row_sums: RowSums,
    /// What this node reports for the check that has begun, until its result.
    pub(in crate::rsm) open_check: Option<Arc<MarkDigests>>,
    /// The last check that has confirmed the replies of this node.
    pub(in crate::rsm) confirmed_check: Index,
    /// Whether a check has confirmed replies of services since this process started. The binary is then the right one.
    pub(in crate::rsm) is_binary_confirmed: bool,
    /// How many values the state had when it was last hashed.
    pub(in crate::rsm) state_values: Option<u64>,
    /// The digest of format 1: the CRC-32 of the text of all replies. Snapshots keep it while everything has version 1,
    /// because the first release continues it.
    pub(in crate::rsm) first_format_crc: u32,
    findings: Findings,
}

/// The digests of some replies, by method.
#[derive(Clone, Default)]
pub(in crate::rsm) struct ReplyDigests {
    pub(in crate::rsm) sums: Sums,
    /// The first and the last entry of each method.
    pub(in crate::rsm) calls: Calls,
}

/// What the checks so far have found.
#[derive(Default)]
struct Findings {
    /// The last check that has ended; 0 if none has.
    check: Index,
    /// Describes a dispute about the replies.
    replies: Option<String>,
    /// Describes a difference in the states. It stays until a later check compares them again.
    state: Option<(Agreement, String)>,
    /// Describes a difference in the rows of tables.
    rows: Option<(Agreement, String)>,
}

/// Where the replies of a node stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::rsm) enum CheckState {
    /// A quorum has confirmed all of them.
    Confirmed,
    /// The check at this index covers all of them, and its result is to come.
    AwaitingResult(Index),
    /// The last check has found no quorum with the same replies.
    Disputed,
    /// No check covers the latest ones.
    Unchecked,
}

/// What to do with replies that differ from those of a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::rsm) enum OnMismatch {
    Fail,
    /// An operator has said that the replies of this binary are the right ones.
    Accept,
}

/// This node has other replies than a quorum.
#[derive(Debug)]
pub(in crate::rsm) struct Mismatch {
    pub(in crate::rsm) check: Index,
    pub(in crate::rsm) quorum: Vec<NodeId>,
    /// Names the methods and their entries.
    pub(in crate::rsm) calls: String,
}

impl DigestTracker {
    /// Adds what Traitwire itself has done at an index, such as skipping a command. Nodes must agree on that too.
    pub(in crate::rsm) fn add_own_step(&mut self, index: Index, step: &impl serde::Serialize) {
        self.since_check.get_or_insert_default().add_reply(MACHINERY, index, step);
    }

    /// Forgets the replies, because a snapshot has replaced the state. A snapshot holds only confirmed ones. It has its
    /// own sums of rows.
    pub(in crate::rsm) fn reset(&mut self, row_sums: RowSums) {
        self.replace_row_sums(row_sums);
        self.since_check = None;
        self.before_check = ReplyDigests::default();
        self.open_check = None;
    }

    /// All changes to rows that no quorum has matched. `supported` names the tables.
    pub(in crate::rsm) fn row_sums(&self, supported: &SupportedVersions) -> RowSums {
        let mut sums = self.row_sums.clone();
        if let Some(written) = &self.written_rows {
            written.add_sums_to(&mut sums.since_check, |row_type| supported.table_name(row_type));
        }
        sums
    }

    fn replace_row_sums(&mut self, sums: RowSums) {
        self.row_sums = sums;
        if let Some(written) = &mut self.written_rows {
            written.clear_sums();
        }
    }

    /// Whether a quorum has confirmed this node's replies so far, and if not, what they wait for.
    pub(in crate::rsm) fn check_state(&self) -> CheckState {
        let has_new_replies = self.since_check.is_some();
        if !has_new_replies && self.before_check.sums.is_empty() {
            return CheckState::Confirmed;
        }
        if self.findings.replies.is_some() {
            return CheckState::Disputed;
        }
        // An open check covers only the replies before its `mark`, the index at which it has begun.
        match &self.open_check {
            Some(digests) if !has_new_replies => CheckState::AwaitingResult(digests.mark),
            Some(_) | None => CheckState::Unchecked,
        }
    }

    /// The replies that no quorum has confirmed yet.
    pub(in crate::rsm) fn unconfirmed(&self) -> ReplyDigests {
        let mut replies = self.before_check.clone();
        if let Some(digest) = &self.since_check {
            digest.add_sums_to(&mut replies.sums);
            digest.add_calls_to(&mut replies.calls);
            // Only sums that both nodes have are compared. A node that has skipped a command has a sum under
            // `MACHINERY`, and none for the method. So a node that has run it needs that sum too, or no difference
            // would show.
            replies.sums.entry(MACHINERY.to_owned()).or_default();
        }
        replies
    }

    /// Keeps the digests that this node reports for the check that begins at the index `check`. `state` is the digest
    /// of the state, if the check compares states too.
    pub(in crate::rsm) fn begin_check(&mut self, check: Index, state: Option<Digest>, supported: &SupportedVersions) {
        self.replace_row_sums(self.row_sums(supported));
        let rows = self.row_sums.begin_check(check);
        self.before_check = self.unconfirmed();
        self.since_check = None;
        if let Some(state) = &state {
            self.state_values = Some(state.values());
        }
        self.open_check = Some(Arc::new(MarkDigests {
            format: DIGEST_FORMAT,
            mark: check,
            replies: self.before_check.sums.clone(),
            state: state.as_ref().map(Digest::sums),
            rows: if rows.is_empty() { None } else { Some(rows) },
        }));
    }

    /// Compares this node's digests with the result of a check, and records what that finds. Returns whether the check
    /// has confirmed replies of services, and not only Traitwire's own steps.
    ///
    /// # Errors
    /// If a quorum has other replies, unless `on_mismatch` accepts that. A different state is only recorded.
    pub(in crate::rsm) fn end_check(&mut self, result: CheckResult, on_mismatch: OnMismatch) -> Result<bool, Mismatch> {
        let CheckResult { check, digest_format, replies, state, rows } = result;
        // A release with another format of digests has written this result. It cannot be held against this node.
        let is_comparable = digest_format == DIGEST_FORMAT;
        self.compare_rows(check, if is_comparable { rows } else { None });
        // A snapshot is taken where a check begins. A node that has restored it meets the result without digests.
        let Some(own) = self.open_check.take_if(|digests| digests.mark == check) else { return Ok(false) };
        // Traitwire's own steps are recorded under the name `MACHINERY`.
        let has_service_replies = self.before_check.calls.keys().any(|method| method != MACHINERY);
        self.findings.check = check;

        match replies {
            Comparison::Agreed { nodes, sums } => {
                if is_comparable
                    && on_mismatch == OnMismatch::Fail
                    && let Some(calls) = self.before_check.describe_changes(&sums)
                {
                    return Err(Mismatch { check, quorum: nodes, calls });
                }
                self.confirmed_check = check;
                self.before_check = ReplyDigests::default();
                self.findings.replies = None;
            }
            Comparison::Disputed { field } => self.findings.replies = Some(describe_dispute(check, &field)),
        }
        if is_comparable
            && let Some(comparison) = state
            && let Some(own_state) = &own.state
        {
            self.findings.state = describe_state_difference(check, comparison, own_state);
        }
        Ok(has_service_replies && self.confirmed_check == check)
    }

    /// Compares the changes to rows with the result of a check, and records what that finds.
    fn compare_rows(&mut self, check: Index, comparison: Option<Comparison>) {
        let agreed = match comparison {
            Some(Comparison::Disputed { field }) => {
                let text = format!(
                    "at index {check} the rows of the nodes differ in `{}`, and no majority has the same. {CAUSE}: \
                     correct that, and rewrite those rows, or else restore a backup of the right node",
                    Excerpt(&field)
                );
                self.findings.rows = Some((Agreement::Disputed, text));
                return;
            }
            Some(Comparison::Agreed { sums, .. }) => sums,
            None => Sums::new(),
        };
        self.row_sums.end_check(check, &agreed);
        self.findings.rows = self.row_sums.first_difference().map(|field| {
            let field = Excerpt(field);
            let text = format!(
                "at index {check} the rows of this node differ in `{field}` from those of a majority. {CAUSE}: correct \
                 that, and rewrite those rows, or else start this node with an empty directory"
            );
            (Agreement::Differs, text)
        });
    }

    /// The result of the last check, for the status. `None` before the first.
    pub(in crate::rsm) fn last_result(&self) -> Option<StateCheck> {
        if self.findings.check == 0 {
            return None;
        }
        let agreement = self.problem().map_or(Agreement::Agreed, |(agreement, _)| agreement);
        Some(StateCheck { index: self.findings.check, agreement })
    }

    /// What the checks have found wrong. Disputed replies come first, since they also stop all snapshots.
    pub(in crate::rsm) fn problem(&self) -> Option<(Agreement, &str)> {
        if let Some(text) = &self.findings.replies {
            return Some((Agreement::Disputed, text));
        }
        let (agreement, text) = self.findings.state.as_ref().or(self.findings.rows.as_ref())?;
        Some((*agreement, text))
    }
}

impl ReplyDigests {
    /// Names the methods whose replies differ from recorded ones, and their entries. `None` if nothing differs.
    pub(in crate::rsm) fn describe_changes(&self, recorded: &Sums) -> Option<String> {
        let changed_paths: Vec<&str> = differences(&self.sums, recorded).collect();
        if changed_paths.is_empty() {
            return None;
        }
        let has_changed = |method: &str| changed_paths.iter().any(|path| is_path_of(method, path));
        // If one side has skipped a command, only Traitwire's own sum (`MACHINERY`) differs. Any method may then be the
        // cause.
        let knows_method = self.calls.keys().any(|method| method != MACHINERY && has_changed(method));
        let suspects = self.calls.iter().filter(|(method, _)| !knows_method || has_changed(method));

        let mut named = Vec::new();
        for (method, (first, last)) in suspects.take(NAMED_METHODS_MAX) {
            if first == last {
                named.push(format!("`{method}` in entry {first}"));
            } else {
                named.push(format!("`{method}` in entries {first} to {last}"));
            }
        }
        Some(named.join(", "))
    }
}

/// Whether the path of a sum is that of a method's replies, such as `jobs.take`, or of a field, such as `jobs.take/id`.
fn is_path_of(method: &str, path: &str) -> bool {
    path.strip_prefix(method).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn describe_dispute(check: Index, field: &str) -> String {
    format!(
        "up to index {check} the nodes have different replies (`{}`), and no majority has the same. No node takes \
         snapshots: start the missing nodes, or the binary that all ran before, or restore a backup. If all run one \
         binary, that method is not deterministic",
        Excerpt(field)
    )
}

/// How the state of this node differs, with a message for the operator. `None` if it is that of a quorum.
fn describe_state_difference(check: Index, comparison: Comparison, own: &Sums) -> Option<(Agreement, String)> {
    match comparison {
        Comparison::Agreed { nodes, sums } => {
            // Without a field that differs, this node agrees with the quorum.
            let field = Excerpt(difference(own, &sums)?);
            let text = format!(
                "at index {check} the state of this node differs in `{field}` from that of the nodes {nodes:?}, which \
                 are a majority. {CAUSE}: correct that, and start this node with an empty directory"
            );
            Some((Agreement::Differs, text))
        }
        Comparison::Disputed { field } => {
            let field = Excerpt(&field);
            let text = format!(
                "at index {check} the states of the nodes differ in `{field}`, and no majority has the same. {CAUSE}: \
                 correct that, and restore a backup of the right node"
            );
            Some((Agreement::Disputed, text))
        }
    }
}
