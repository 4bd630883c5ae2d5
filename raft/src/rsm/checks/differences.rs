//! How the data of a node differs from that of the others, and what follows for its readiness and its snapshots.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use serde::{Deserialize, Serialize};
use traitwire::log::Excerpt;

use crate::error::SEE_GUIDE;
use crate::services::raft::Index;
use crate::services::rsm::Agreement;

/// Why states or rows differ.
const CAUSE: &str = "A command depends on its node, or stores something else than before without a new `version`";

/// A field in which a check has found different data.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::rsm) struct Difference {
    pub(in crate::rsm) check: Index,
    pub(in crate::rsm) field: String,
    /// Whether no data counts as right. Otherwise that of a quorum does, or that of the previous release.
    pub(in crate::rsm) is_disputed: bool,
}

/// Which data a check compares.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::rsm) enum Data {
    State,
    Rows,
}

/// The differences that last. The applied marker saves them, so the names of the fields are stored.
///
/// Invariant: without a difference, this is the default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::rsm) struct Differences {
    /// It stays until a later check compares the states again.
    state: Option<Difference>,
    rows: Option<Difference>,
    /// The check that has first found one, if that was under this binary. `None` if they are older, or were accepted.
    began_at: Option<Index>,
}

impl Differences {
    pub(in crate::rsm) fn is_empty(&self) -> bool {
        self.first().is_none()
    }

    /// Notes what a check has found. A first difference counts against this binary, and further ones follow from it.
    pub(in crate::rsm) fn set(&mut self, data: Data, found: Option<Difference>) {
        if self.is_empty() {
            self.began_at = found.as_ref().map(|difference| difference.check);
        }
        let known = match data {
            Data::State => &mut self.state,
            Data::Rows => &mut self.rows,
        };
        // A quorum's result turns into a dispute as soon as one of its nodes is down. That makes no data right.
        let is_dispute = found.as_ref().is_some_and(|difference| difference.is_disputed);
        let was_outvoted = known.as_ref().is_some_and(|difference| !difference.is_disputed);
        if !(is_dispute && was_outvoted) {
            *known = found;
        }
        if self.is_empty() {
            self.began_at = None;
        }
    }

    /// Notes that this binary is not the cause of the present differences.
    pub(in crate::rsm) fn mark_as_older(&mut self) {
        self.began_at = None;
    }

    /// What another binary inherits, if the newest snapshot has this index. It replays the log after that snapshot, and
    /// so leaves behind a difference that began there.
    pub(in crate::rsm) fn for_next_binary(&self, snapshot: Index) -> Self {
        if self.is_after(snapshot) { Self::default() } else { Self { began_at: None, ..self.clone() } }
    }

    /// Whether the data began to differ after the snapshot at this index, which can then bring the right data back.
    pub(in crate::rsm) fn is_after(&self, snapshot: Index) -> bool {
        self.began_at.is_some_and(|began_at| snapshot < began_at)
    }

    /// Whether a quorum agrees against this node.
    pub(in crate::rsm) fn is_outvoted(&self) -> bool {
        self.first().is_some_and(|(_, difference)| !difference.is_disputed)
    }

    /// The index from which this node's snapshots hold data that a quorum has outvoted. A node that installed one would
    /// have that data too, and two of three would then outvote the right one.
    pub(in crate::rsm) fn outvoted_from(&self) -> Option<Index> {
        if self.is_outvoted() { Some(self.began_at.unwrap_or(0)) } else { None }
    }

    /// Whether the node is not ready, so that a rollout stops. A dispute or an older difference must not do that, or
    /// a split cluster could not be rolled.
    pub(in crate::rsm) fn fails_readiness(&self) -> bool {
        self.began_at.is_some() && self.is_outvoted()
    }

    /// The difference to report. One against a quorum comes before a dispute, since its remedy is clear.
    fn first(&self) -> Option<(Data, &Difference)> {
        let state = self.state.as_ref().map(|difference| (Data::State, difference));
        let rows = self.rows.as_ref().map(|difference| (Data::Rows, difference));
        [state, rows].into_iter().flatten().min_by_key(|(_, difference)| difference.is_disputed)
    }

    /// The check that has found the difference to report, and what it has found.
    pub(in crate::rsm) fn result(&self) -> Option<(Index, Agreement)> {
        let (_, difference) = self.first()?;
        Some((difference.check, if difference.is_disputed { Agreement::Disputed } else { Agreement::Differs }))
    }

    /// The field of the difference to report.
    pub(in crate::rsm) fn field(&self) -> Option<&str> {
        self.first().map(|(_, difference)| difference.field.as_str())
    }

    /// A message for the operator of a node whose newest snapshot has this index.
    pub(in crate::rsm) fn describe(&self, snapshot: Index) -> Option<String> {
        let (data, Difference { check, field, is_disputed }) = self.first()?;
        let field = Excerpt(field);
        let what = match (data, is_disputed) {
            (Data::State, false) => format!("the state of this node differs in `{field}` from that of the others"),
            (Data::Rows, false) => format!("the rows of this node differ in `{field}` from those of the others"),
            (Data::State, true) => format!("the states of the nodes differ in `{field}`, and no majority has the same"),
            (Data::Rows, true) => format!("the rows of the nodes differ in `{field}`, and no majority has the same"),
        };
        let remedy = if *is_disputed {
            "Start the missing nodes, or the release that all ran before. If that does not help, keep the right node"
        } else if self.is_after(snapshot) {
            "This node keeps its snapshot from before: start the release of the nodes that are ready. If it has \
             that already, start it with an empty directory"
        } else {
            "Correct that, and start this node with an empty directory"
        };
        Some(format!("at index {check} {what}. {CAUSE}. {remedy}. {SEE_GUIDE}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(check: Index, is_disputed: bool) -> Option<Difference> {
        Some(Difference { check, field: "a".to_owned(), is_disputed })
    }

    #[test]
    fn only_a_new_difference_against_a_quorum_fails_readiness() {
        let mut differences = Differences::default();
        for (case, data, difference, fails_readiness, is_after_snapshot_at_15) in [
            ("agreement", Data::Rows, None, false, false),
            ("a dispute", Data::Rows, found(20, true), false, true),
            ("a quorum ends it", Data::Rows, found(30, false), true, true),
            ("a node of that quorum is down", Data::Rows, found(35, true), true, true),
            ("the state is disputed too", Data::State, found(40, true), true, true),
            ("the rows are rewritten", Data::Rows, None, false, true),
            ("all is equal again", Data::State, None, false, false),
            ("one that the snapshot has", Data::State, found(15, false), true, false),
        ] {
            differences.set(data, difference);
            assert_eq!(differences.fails_readiness(), fails_readiness, "{case}");
            assert_eq!(differences.is_after(15), is_after_snapshot_at_15, "{case}");
        }
    }

    #[test]
    fn only_snapshots_with_outvoted_data_are_withheld() {
        let mut differences = Differences::default();
        assert_eq!(differences.outvoted_from(), None);
        differences.set(Data::Rows, found(20, true));
        assert_eq!(differences.outvoted_from(), None, "in a dispute, no data is known to be wrong");
        differences.set(Data::Rows, found(30, false));
        assert_eq!(differences.outvoted_from(), Some(20));
        differences.mark_as_older();
        assert_eq!(differences.outvoted_from(), Some(0));
    }

    #[test]
    fn the_next_binary_inherits_only_what_the_snapshot_has() {
        let mut differences = Differences::default();
        differences.set(Data::State, found(20, false));
        assert!(differences.for_next_binary(19).is_empty());
        let mut inherited = differences.for_next_binary(20);
        inherited.set(Data::Rows, found(30, false));
        assert!(!inherited.is_empty() && !inherited.fails_readiness() && !inherited.is_after(20));
    }
}
