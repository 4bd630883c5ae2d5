//! How the changes that a node has made to rows compare with those of a quorum.
//!
//! Each sum is the net change of one field in all rows of a table. A check subtracts the quorum's sum, so what is left
//! is by how much this node's rows differ. That goes back to zero once the rows are equal again.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use serde::{Deserialize, Serialize};

use crate::rsm::guard::differences::with_unwritten_tables;
use crate::rsm::machine::digest::Sums;
use crate::services::raft::Index;

/// The sums that no quorum has matched. Snapshots save them, so the names of the fields are stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::rsm) struct RowSums {
    /// By how much this node differed from the quorum at the last check that had one. No sum is zero.
    differences: Sums,
    /// The changes from that check up to the one at the index `check`.
    before_check: Sums,
    check: Index,
    /// The changes after that, except those that are still in the digests of the process.
    pub(in crate::rsm) since_check: Sums,
}

impl RowSums {
    /// Begins the check at this index, and returns what the node reports for it.
    pub(in crate::rsm) fn begin_check(&mut self, check: Index) -> Sums {
        self.before_check = added(std::mem::take(&mut self.since_check), &self.before_check);
        self.check = check;
        added(self.before_check.clone(), &self.differences)
    }

    /// All changes that no quorum has matched.
    pub(in crate::rsm) fn total(self) -> Sums {
        added(added(self.since_check, &self.before_check), &self.differences)
    }

    /// Notes that this node has not changed the tables that only `agreed` has; see [`with_unwritten_tables`].
    pub(in crate::rsm) fn add_unwritten_tables(&mut self, agreed: &Sums, has_table: impl Fn(&str) -> bool) {
        self.before_check = with_unwritten_tables(std::mem::take(&mut self.before_check), agreed, has_table);
    }

    /// Subtracts the sums on which a quorum has agreed for a check. Does nothing if that is not the last one to begin.
    pub(in crate::rsm) fn end_check(&mut self, check: Index, agreed: &Sums) {
        if check != self.check {
            return;
        }
        let own = added(std::mem::take(&mut self.before_check), &self.differences);
        let mut differences = Sums::new();
        for (path, own_sum) in own {
            let difference = match agreed.get(&path) {
                Some(agreed_sum) => own_sum.wrapping_sub(*agreed_sum),
                // The others have not written this field since they started, which does not end a difference.
                None if self.differences.contains_key(&path) => own_sum,
                // Their release may lack the field. Forgetting it lets all nodes start even once they have it.
                None => 0,
            };
            if difference != 0 {
                differences.insert(path, difference);
            }
        }
        self.differences = differences;
    }

    /// A field in which this node's rows differ from those of a quorum.
    pub(in crate::rsm) fn first_difference(&self) -> Option<&str> {
        self.differences.keys().next().map(String::as_str)
    }

    /// These sums as a snapshot saves them. `None` if all are zero.
    ///
    /// A zero says that this binary has the field, which may not hold for the one that restores the snapshot.
    pub(in crate::rsm) fn into_saved(mut self) -> Option<Self> {
        self.before_check.retain(|_, sum| *sum != 0);
        self.since_check.retain(|_, sum| *sum != 0);
        let is_empty = self.differences.is_empty() && self.before_check.is_empty() && self.since_check.is_empty();
        if is_empty { None } else { Some(self) }
    }
}

fn added(mut sums: Sums, other: &Sums) -> Sums {
    for (path, sum) in other {
        let total = sums.entry(path.clone()).or_default();
        *total = total.wrapping_add(*sum);
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sums such as `a1 b-2`.
    fn sums(text: &str) -> Sums {
        let sum = |word: &str| (word[..1].to_owned(), word[1..].parse::<i32>().unwrap().cast_unsigned());
        text.split_whitespace().map(sum).collect()
    }

    #[test]
    fn a_table_that_only_the_others_have_written_counts_as_unchanged() {
        let paths = |paths: &[&str]| -> Sums { paths.iter().map(|path| ((*path).to_owned(), 7)).collect() };
        let other = paths(&["written/new", "unwritten/cents", "unknown/cents"]);
        let own = with_unwritten_tables(paths(&["written/old"]), &other, |table| table != "unknown");
        assert_eq!(own, Sums::from([("unwritten/cents".to_owned(), 0), ("written/old".to_owned(), 7)]));
    }

    #[test]
    fn a_difference_stays_until_the_rows_are_equal_again() {
        // Each round has this node's changes, and the quorum's if there is one.
        for (case, rounds, expected) in [
            ("equal changes", &[("a1 b2", Some("a1 b2"))][..], None),
            ("another change", &[("a1 b2", Some("a1 b3"))], Some("b")),
            ("no change here", &[("a0", Some("a5"))], Some("a")),
            ("later equal changes", &[("a2", Some("a3")), ("a7", Some("a7"))], Some("a")),
            ("the others have restarted", &[("a2", Some("a3")), ("", Some(""))], Some("a")),
            ("the row is rewritten", &[("a2", Some("a3")), ("a-2", Some("a-3"))], None),
            ("only this release has a field", &[("a1 b2", Some("a1")), ("b4", Some("b4"))], None),
            ("only theirs has one", &[("a1", Some("a1 b2")), ("b4", Some("b4"))], None),
            ("a check without a quorum", &[("a1", None), ("a1", Some("a2"))], None),
            ("a difference within it", &[("a1", None), ("a1", Some("a1"))], Some("a")),
            ("all have restored this state", &[("a2", Some("a3")), ("", Some("a-1"))], None),
        ] {
            let mut rows = RowSums::default();
            for (check, (own, agreed)) in (1..).zip(rounds) {
                rows.since_check = sums(own);
                rows.begin_check(check);
                if let Some(agreed) = agreed {
                    rows.end_check(check, &sums(agreed));
                }
                rows = rows.into_saved().unwrap_or_default();
            }
            assert_eq!(rows.first_difference(), expected, "{case}");
        }
    }
}
