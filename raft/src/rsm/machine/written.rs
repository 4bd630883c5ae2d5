//! What commands have written to tables: a digest of the changes, and whether a row was unreadable.
//!
//! A table's methods take no context, so the node lends them this through a thread-local while a command runs. Outside
//! of a command, a write is checked like that of any command, and enters no digest.

use std::cell::Cell;
use std::collections::BTreeSet;

use serde::Serialize;

use super::digest::{Digest, Sign, Sums};
use crate::rows::RowHashes;

/// Which rules the writes of a command follow.
#[derive(Clone, Copy, Default)]
pub(crate) struct WriteRules {
    /// Whether a write panics if its row could not be read back. Otherwise the row is stored.
    pub(crate) refuses_unreadable_rows: bool,
    /// Whether changes enter the digests. Otherwise the totals of each table hash its values.
    pub(crate) digests_changes: bool,
}

/// The writes of one node.
#[derive(Default)]
pub(crate) struct WrittenRows {
    rules: WriteRules,
    /// A digest for each type of rows. Each keeps its fields while the process lives, because only those that two nodes
    /// both know are compared.
    digests: Vec<(&'static str, Digest)>,
    /// Whether the last command has stored a row that cannot be read.
    pub(crate) has_stored_unreadable: bool,
    /// Whether it has replaced or removed such a row.
    pub(crate) has_repaired: bool,
    /// What the last command has written. It is kept only once somebody has set it, as a rerun does.
    pub(crate) trace: Option<RowTrace>,
}

/// The writes of one command, as hashes.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RowTrace {
    pub(crate) keys: BTreeSet<u64>,
    /// The new rows minus the old ones. It is 0 if every row is as it was.
    pub(crate) change: u64,
}

impl RowTrace {
    fn add<V: Serialize>(&mut self, row_type: &str, key: &[u8], value: &V, sign: Sign) {
        let key_hash = Digest::hash(Digest::hash(0, row_type.as_bytes()), key);
        let mut digest = Digest::default();
        digest.add_row(key, value, Sign::Plus);
        // The key counts too, because the rows of a set have no value.
        let row_hash = key_hash.wrapping_add(digest.total());
        self.keys.insert(key_hash);
        self.change = match sign {
            Sign::Plus => self.change.wrapping_add(row_hash),
            Sign::Minus => self.change.wrapping_sub(row_hash),
        };
    }
}

thread_local! {
    static CURRENT: Cell<Option<Box<WrittenRows>>> = const { Cell::new(None) };
}

/// Runs a command whose writes follow `rules`, and go into `written`. The command must catch its own panics.
pub(crate) fn run<T>(written: &mut Option<Box<WrittenRows>>, rules: WriteRules, command: impl FnOnce() -> T) -> T {
    let mut lent = written.take().unwrap_or_default();
    lent.rules = rules;
    lent.forget_last_command();
    let outer = CURRENT.replace(Some(lent));
    let result = command();
    *written = CURRENT.replace(outer);
    result
}

/// Calls `work` if a command runs. The user's `Serialize` may use a table meanwhile, which then finds no command.
fn with_current<T>(work: impl FnOnce(&mut WrittenRows) -> T) -> Option<T> {
    let mut written = CURRENT.take()?;
    let result = work(&mut written);
    CURRENT.set(Some(written));
    Some(result)
}

/// Adds the value of a row to the digest of its type, or subtracts it.
pub(crate) fn add_row<V: Serialize>(row_type: &'static str, key: &[u8], value: &V, sign: Sign) {
    with_current(|written| {
        if written.rules.digests_changes {
            written.digest_of(row_type).add_row(key, value, sign);
        }
        if let Some(trace) = &mut written.trace {
            trace.add(row_type, key, value, sign);
        }
    });
}

/// Notes that a table loses all its rows, which nobody reads for that.
#[cfg(feature = "tables")]
pub(crate) fn note_cleared(row_type: &'static str, row_count: usize) {
    with_current(|written| {
        if let Some(trace) = &mut written.trace
            && row_count > 0
        {
            trace.add(row_type, &[], &row_count, Sign::Minus);
        }
    });
}

pub(crate) fn refuses_unreadable_rows() -> bool {
    with_current(|written| written.rules.refuses_unreadable_rows).unwrap_or(true)
}

/// What the totals of a table must hash of a row that is written now.
pub(crate) fn row_hashes() -> RowHashes {
    let digests_changes = with_current(|written| written.rules.digests_changes).unwrap_or(false);
    if digests_changes { RowHashes::Key } else { RowHashes::KeyAndValue }
}

pub(crate) fn note_unreadable_row() {
    with_current(|written| written.has_stored_unreadable = true);
}

pub(crate) fn note_repaired_row() {
    with_current(|written| written.has_repaired = true);
}

/// Notes the digests before a command that may be undone.
pub(super) fn take_savepoint() {
    with_current(|written| {
        for (_, digest) in &mut written.digests {
            digest.take_savepoint();
        }
    });
}

/// Forgets what the command has written.
pub(super) fn return_to_savepoint() {
    with_current(|written| {
        for (_, digest) in &mut written.digests {
            digest.return_to_savepoint();
        }
        written.forget_last_command();
    });
}

impl WrittenRows {
    fn forget_last_command(&mut self) {
        self.has_stored_unreadable = false;
        self.has_repaired = false;
        if let Some(trace) = &mut self.trace {
            *trace = RowTrace::default();
        }
    }

    fn digest_of(&mut self, row_type: &'static str) -> &mut Digest {
        let known = self.digests.iter().position(|(name, _)| *name == row_type);
        let position = known.unwrap_or_else(|| {
            self.digests.push((row_type, Digest::default()));
            self.digests.len() - 1
        });
        &mut self.digests[position].1
    }

    /// Adds the sum of each field to `sums`, under a path such as `table:shop.orders/cents`. `name` gives the start of
    /// that for a type of rows.
    pub(crate) fn add_sums_to(&self, sums: &mut Sums, name: impl Fn(&str) -> String) {
        for (row_type, digest) in &self.digests {
            digest.add_sums_below(&name(row_type), sums);
        }
    }

    pub(crate) fn clear_sums(&mut self) {
        for (_, digest) in &mut self.digests {
            digest.clear_sums();
        }
    }
}
