//! The digests of one node, and how they stand with the consistency checks in the log.
//!
//! The digest of replies covers everything since the last confirmed check. So a difference stays in it until a quorum
//! has compared it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::rows::RowSums;
use crate::rsm::Digest;
use crate::rsm::guard::Findings;
use crate::rsm::guard::differences::{Compared, Difference};
use crate::rsm::guard::dispute::{Dispute, Refusals, Side};
use crate::rsm::log::decision::{CheckResult, Comparison};
use crate::rsm::machine::digest::{Calls, DIGEST_FORMAT, Sums, differences};
use crate::rsm::machine::supported::SupportedVersions;
use crate::rsm::machine::version::MACHINERY;
use crate::rsm::runner::RunDigests;
use crate::services::raft::{Index, MarkDigests, NodeId};

/// A message names at most this many methods, so that it stays one readable line.
const NAMED_METHODS_MAX: usize = 3;

/// Invariant: each reply since the last confirmed check is in either `since_check` or `before_check`.
#[derive(Default)]
pub(in crate::rsm) struct DigestTracker {
    /// The replies and the changes to rows since the last check began.
    pub(in crate::rsm) since_check: RunDigests,
    /// The replies before that check which no quorum has confirmed yet.
    before_check: ReplyDigests,
    /// The changes to rows before that check which no quorum has matched.
    row_sums: RowSums,
    /// What this node reports for the check that has begun, until its result.
    pub(in crate::rsm) open_check: Option<Arc<MarkDigests>>,
    /// The last check that has confirmed the replies of this node.
    pub(in crate::rsm) confirmed_check: Index,
    /// How many values the state had when it was last hashed.
    pub(in crate::rsm) state_values: Option<u64>,
    /// The state when it was last hashed.
    pub(in crate::rsm) hashed_state: Option<HashedState>,
    /// The last check that has ended; 0 if none has.
    pub(in crate::rsm) ended_check: Index,
    /// Those since the last confirmed check.
    refusals: Option<Refusals>,
    /// The last check before which the state may have changed, and the last one that has compared it.
    changed_before: Index,
    pub(in crate::rsm) compared_at: Index,
}

/// The digests of some replies, by method.
#[derive(Clone, Default)]
pub(in crate::rsm) struct ReplyDigests {
    pub(in crate::rsm) sums: Sums,
    /// The first and the last entry of each method.
    pub(in crate::rsm) calls: Calls,
}

/// The digest of the state at an index. The applied marker saves it, so the names of the fields are stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::rsm) struct HashedState {
    pub(in crate::rsm) index: Index,
    pub(in crate::rsm) sums: Sums,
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
        self.since_check.replies.get_or_insert_default().add_reply(MACHINERY, index, step);
    }

    /// Notes that the command at an index was refused for lack of memory. Under version 5 of `rsm`, nodes may differ in
    /// that, and an operator must then know where.
    pub(in crate::rsm) fn note_refusal(&mut self, index: Index) {
        let refusals = self.refusals.get_or_insert(Refusals { first: index, last: index, count: 0 });
        refusals.last = index;
        refusals.count += 1;
    }

    /// Forgets the replies, because a snapshot has replaced the state. A snapshot holds only confirmed
    /// ones. It has its own sums of rows.
    pub(in crate::rsm) fn reset(&mut self, row_sums: RowSums) {
        self.replace_row_sums(row_sums);
        self.refusals = None;
        self.changed_before = 0;
        self.since_check.replies = None;
        self.before_check = ReplyDigests::default();
        self.open_check = None;
    }

    /// All changes to rows that no quorum has matched. `supported` names the tables.
    pub(in crate::rsm) fn row_sums(&self, supported: &SupportedVersions) -> RowSums {
        let mut sums = self.row_sums.clone();
        if let Some(written) = &self.since_check.rows {
            written.add_sums_to(&mut sums.since_check, |row_type| supported.table_name(row_type));
        }
        sums
    }

    pub(in crate::rsm) fn replace_row_sums(&mut self, sums: RowSums) {
        self.row_sums = sums;
        if let Some(written) = &mut self.since_check.rows {
            written.clear_sums();
        }
    }

    /// Whether a quorum has confirmed this node's replies so far, and if not, what they wait for.
    pub(in crate::rsm) fn check_state(&self) -> CheckState {
        let has_new_replies = self.since_check.replies.is_some();
        if !has_new_replies && self.before_check.sums.is_empty() {
            return CheckState::Confirmed;
        }
        if self.ended_check != self.confirmed_check {
            return CheckState::Disputed;
        }
        // An open check covers only the replies before its `mark`, the index at which it has begun.
        match &self.open_check {
            Some(digests) if !has_new_replies => CheckState::AwaitingResult(digests.mark),
            Some(_) | None => CheckState::Unchecked,
        }
    }

    /// Whether a check has compared the state as it was when the last check began.
    pub(in crate::rsm) fn is_state_compared(&self) -> bool {
        self.compared_at >= self.changed_before
    }

    /// The index up to which checks have compared the replies and the data, for a state at the index `applied`.
    pub(in crate::rsm) fn compared_index(&self, applied: Index) -> Index {
        if self.since_check.replies.is_none() && self.is_state_compared() { applied } else { self.compared_at }
    }

    /// The replies that no quorum has confirmed yet.
    pub(in crate::rsm) fn unconfirmed(&self) -> ReplyDigests {
        let mut replies = self.before_check.clone();
        if let Some(digest) = &self.since_check.replies {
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
        if self.since_check.replies.is_some() {
            self.changed_before = check;
        }
        self.since_check.replies = None;
        if let Some(state) = &state {
            self.state_values = Some(state.values());
        }
        let mut digests = MarkDigests::of_replies(DIGEST_FORMAT, check, self.before_check.sums.clone());
        digests.state = state.as_ref().map(Digest::sums);
        digests.rows = if rows.is_empty() { None } else { Some(rows) };
        self.open_check = Some(Arc::new(digests));
    }

    /// Compares this node's digests with the result of a check.
    ///
    /// # Errors
    /// If a quorum has other replies, unless `on_mismatch` accepts that.
    pub(in crate::rsm) fn end_check(
        &mut self,
        result: CheckResult,
        on_mismatch: OnMismatch,
        supported: &SupportedVersions,
    ) -> Result<Findings, Mismatch> {
        let CheckResult { check, digest_format, replies, state, rows, .. } = result;
        // A release with another format of digests has written this result. It cannot be held against this node.
        let is_comparable = digest_format == DIGEST_FORMAT;
        let rows = if is_comparable { rows } else { None };
        // A snapshot is taken where a check begins. A node that has restored it meets the result without digests.
        let own = self.open_check.take_if(|digests| digests.mark == check);
        if own.is_some()
            && let Some(Comparison::Agreed { sums, .. }) = &rows
        {
            self.row_sums.add_unwritten_tables(sums, |table| supported.has_table(table));
        }
        let rows = self.compare_rows(check, rows);
        let mut findings = Findings { check, replies: Compared::Not, state: Compared::Not, rows };
        let Some(own) = own else { return Ok(findings) };
        self.ended_check = check;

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
                self.refusals = self.refusals.filter(|refusals| refusals.last > check);
                findings.replies = Compared::Equal;
            }
            Comparison::Disputed { field, upheld } => {
                let side = Side::new(&own.replies, upheld.as_ref());
                findings.replies = Compared::Differs(Dispute { check, field, side, refusals: self.refusals });
            }
        }
        if is_comparable
            && let Some(comparison) = state
            && let Some(own_state) = &own.state
        {
            self.compared_at = check;
            findings.state = Difference::find(check, comparison, own_state);
        }
        Ok(findings)
    }

    /// Compares the changes to rows with the result of a check.
    fn compare_rows(&mut self, check: Index, comparison: Option<Comparison>) -> Compared<Difference> {
        let agreed = match comparison {
            Some(Comparison::Disputed { field, .. }) => {
                return Compared::Differs(Difference { check, field, is_disputed: true });
            }
            Some(Comparison::Agreed { sums, .. }) => sums,
            None => Sums::new(),
        };
        self.row_sums.end_check(check, &agreed);
        self.row_difference(check).map_or(Compared::Equal, Compared::Differs)
    }

    /// How the rows of this node differ from the right ones, as found at this index.
    pub(in crate::rsm) fn row_difference(&self, check: Index) -> Option<Difference> {
        let field = self.row_sums.first_difference()?;
        Some(Difference { check, field: field.to_owned(), is_disputed: false })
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
