//! How the data of a node differs from that which counts as right.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use traitwire::log::Excerpt;

use super::standing::{Onset, Verdict};
use crate::error::SEE_GUIDE;
use crate::rsm::log::decision::Comparison;
use crate::rsm::machine::digest::{Sums, difference};
use crate::services::raft::Index;

/// Why states or rows differ.
const CAUSE: &str = "A command depends on its node, or stores something else than before without a new `version`";

/// What one check has found about the replies, the state or the rows of a node.
#[derive(Clone, Debug)]
pub(in crate::rsm) enum Compared<T> {
    /// What was known before stays.
    Not,
    Equal,
    Differs(T),
}

/// A field in which a check has found different data.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::rsm) struct Difference {
    pub(in crate::rsm) check: Index,
    pub(in crate::rsm) field: String,
    /// Whether no data counts as right. Otherwise that of a quorum does, or that of the nodes in force.
    pub(in crate::rsm) is_disputed: bool,
}

impl Difference {
    /// Compares the digest of a node's state with the result of a check.
    pub(in crate::rsm) fn find(check: Index, result: Comparison, own: &Sums) -> Compared<Self> {
        match result {
            Comparison::Agreed { sums, .. } => match difference(own, &sums) {
                Some(field) => Compared::Differs(Self { check, field: field.to_owned(), is_disputed: false }),
                None => Compared::Equal,
            },
            Comparison::Disputed { field, .. } => Compared::Differs(Self { check, field, is_disputed: true }),
        }
    }
}

/// Adds a zero to `own` for each field of a table that `other` has written, and that this node has and has not written.
///
/// Only the fields that both have are compared, and a node learns the fields of a table by writing it. So without this,
/// a release that leaves out the only write of a table would look equal.
pub(in crate::rsm) fn with_unwritten_tables(mut own: Sums, other: &Sums, has_table: impl Fn(&str) -> bool) -> Sums {
    let table_of = |path: &'_ str| path.split('/').next().unwrap_or_default().to_owned();
    let written: BTreeSet<String> = own.keys().map(|path| table_of(path)).collect();
    for path in other.keys() {
        let table = table_of(path);
        if !written.contains(&table) && has_table(&table) {
            own.insert(path.clone(), 0);
        }
    }
    own
}

/// Which data a check compares.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Data {
    State,
    Rows,
}

/// The differences that last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::rsm) struct Differences {
    /// It stays until a later check compares the states again.
    state: Option<Difference>,
    rows: Option<Difference>,
}

impl Differences {
    pub(in crate::rsm) fn is_empty(&self) -> bool {
        self.first().is_none()
    }

    pub(super) fn note(&mut self, data: Data, found: Compared<Difference>) {
        let known = match data {
            Data::State => &mut self.state,
            Data::Rows => &mut self.rows,
        };
        let was_outvoted = known.as_ref().is_some_and(|difference| !difference.is_disputed);
        match found {
            Compared::Not => {}
            Compared::Equal => *known = None,
            // A result turns into a dispute as soon as one of the nodes behind it is down. That makes no data right.
            Compared::Differs(difference) if difference.is_disputed && was_outvoted => {}
            Compared::Differs(difference) => *known = Some(difference),
        }
    }

    pub(super) fn verdict(&self) -> Verdict {
        match self.first() {
            None => Verdict::Equal,
            Some((_, difference)) if difference.is_disputed => Verdict::Disputed,
            Some(_) => Verdict::Outvoted,
        }
    }

    /// The difference to report. An outvoted one comes before a dispute, since its remedy is clear.
    fn first(&self) -> Option<(Data, &Difference)> {
        let state = self.state.as_ref().map(|difference| (Data::State, difference));
        let rows = self.rows.as_ref().map(|difference| (Data::Rows, difference));
        [state, rows].into_iter().flatten().min_by_key(|(_, difference)| difference.is_disputed)
    }

    /// The check that has found the difference to report.
    pub(super) fn check(&self) -> Option<Index> {
        self.first().map(|(_, difference)| difference.check)
    }

    /// A field in which other data counts as right.
    pub(in crate::rsm) fn outvoted_field(&self) -> Option<&str> {
        let (_, difference) = self.first()?;
        if difference.is_disputed { None } else { Some(&difference.field) }
    }

    /// A message for the operator. `keeps_snapshot` says whether the node has one from before the difference.
    pub(super) fn describe(&self, is_on_trial: bool, keeps_snapshot: bool) -> Option<String> {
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
        } else if keeps_snapshot && is_on_trial {
            "This node keeps its snapshot from before: start the release that is in force. If the nodes that are ready \
             have this binary too, start this node with an empty directory"
        } else if keeps_snapshot {
            "This node keeps its snapshot from before. If the others are on trial, their release has won: keep this \
             directory, and read \"When a rollout stops\". Otherwise start this node with an empty directory"
        } else {
            "Correct that, and start this node with an empty directory"
        };
        Some(format!("at index {check} {what}. {CAUSE}. {remedy}. {SEE_GUIDE}"))
    }
}

/// The differences in the applied marker, which stores the names of the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(in crate::rsm) struct SavedDifferences {
    state: Option<Difference>,
    rows: Option<Difference>,
    /// The check that has first found one, if that was under the marker's binary.
    began_at: Option<Index>,
}

impl SavedDifferences {
    pub(super) fn new(differences: Differences, began_at: Option<Index>) -> Self {
        let began_at = if differences.is_empty() { None } else { began_at };
        Self { state: differences.state, rows: differences.rows, began_at }
    }

    pub(in crate::rsm) fn is_empty(&self) -> bool {
        self.state.is_none() && self.rows.is_none()
    }

    /// What another binary inherits, if the newest snapshot has this index. It replays the log after that snapshot, and
    /// so leaves behind a difference that began there.
    pub(in crate::rsm) fn for_next_binary(self, snapshot: Index) -> Self {
        let is_after_snapshot = self.began_at.is_some_and(|began_at| snapshot < began_at);
        if is_after_snapshot { Self::default() } else { Self { began_at: None, ..self } }
    }

    pub(super) fn into_parts(self) -> (Differences, Onset) {
        let onset = self.began_at.map_or(Onset::BeforeBinary, Onset::Check);
        (Differences { state: self.state, rows: self.rows }, onset)
    }
}
