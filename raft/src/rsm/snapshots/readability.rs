//! How many stored rows a node's binary cannot decode, and when they must be counted again.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::services::raft::Index;

pub(in crate::rsm) struct Readability {
    /// `None` if that is unknown. Until the first audit, it is the count of the binary that has saved the snapshot.
    pub(in crate::rsm) unreadable_rows: Option<u64>,
    pub(in crate::rsm) due_audit: Option<DueAudit>,
    /// How many audits have become due. It is 0 until the first restore, because the initial rows were all read back.
    due_count: u64,
}

/// An audit that has yet to count the rows.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::rsm) struct DueAudit {
    /// An audit sees only frozen rows. So its count holds only if a snapshot had this entry when it began.
    pub(in crate::rsm) index: Index,
    number: u64,
}

impl Default for Readability {
    fn default() -> Self {
        Self { unreadable_rows: Some(0), due_audit: None, due_count: 0 }
    }
}

impl Readability {
    /// Notes that the rows are those of the snapshot at `index`, with the count that it has saved.
    pub(in crate::rsm) fn note_new_rows(&mut self, index: Index, saved_count: Option<u64>) {
        self.unreadable_rows = saved_count;
        self.make_audit_due(index);
    }

    /// Whether this process has had no stored rows from elsewhere so far.
    pub(in crate::rsm) fn is_untouched(&self) -> bool {
        self.due_count == 0
    }

    /// Whether every stored row is known to be readable.
    pub(in crate::rsm) fn are_all_readable(&self) -> bool {
        self.unreadable_rows == Some(0) && self.due_audit.is_none()
    }

    /// Notes that this binary has found all rows readable when it last ran. Only another one can make them unreadable,
    /// so its own checkpoint needs no audit.
    pub(in crate::rsm) fn trust_own_rows(&mut self) {
        self.due_count += 1;
    }

    /// Notes that the command at `index` has stored an unreadable row.
    pub(in crate::rsm) fn note_unreadable_row(&mut self, index: Index) {
        self.note_new_rows(index, None);
    }

    pub(in crate::rsm) fn make_audit_due(&mut self, index: Index) {
        self.due_count += 1;
        self.due_audit = Some(DueAudit { index, number: self.due_count });
    }

    /// Takes the count of an audit, unless a later one has become due meanwhile.
    pub(in crate::rsm) fn end_audit(&mut self, audit: DueAudit, unreadable_rows: u64) {
        if self.due_audit == Some(audit) {
            self.due_audit = None;
            self.unreadable_rows = Some(unreadable_rows);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_audit_counts_only_if_no_row_has_become_unreadable_meanwhile() {
        let mut readability = Readability::default();
        readability.note_new_rows(5, Some(0));
        let first = readability.due_audit.unwrap();
        readability.note_unreadable_row(6);
        readability.end_audit(first, 0);
        assert_eq!(readability.unreadable_rows, None);
        readability.end_audit(readability.due_audit.unwrap(), 1);
        assert!(readability.unreadable_rows == Some(1) && readability.due_audit.is_none());
    }
}
