//! One access of a call to a table, by the place where it begins.

use super::header::TableId;
use super::key_range::{Bytes, Direction, KeyRange};

/// The read of one row, or the first step of a scan.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Lookup {
    pub(super) table: TableId,
    pub(super) access: Access,
    pub(super) key: Bytes,
}

/// What a lookup reads, given its key.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Access {
    Row,
    /// The first row from the key on.
    FirstFrom,
    /// The last row below the key.
    LastBelow,
    /// The last row whose key begins with these bytes.
    LastWithPrefix,
}

impl Lookup {
    pub(super) fn row(table: TableId, key: &Bytes) -> Self {
        Self { table, access: Access::Row, key: key.clone() }
    }

    /// The first step of a scan.
    pub(super) fn scan(table: TableId, range: &KeyRange, direction: Direction) -> Self {
        if direction == Direction::Forward {
            return Self { table, access: Access::FirstFrom, key: range.start.clone() };
        }
        // The end of such a range is no key that a caller could have given.
        if *range == KeyRange::with_prefix(&range.start) {
            return Self { table, access: Access::LastWithPrefix, key: range.start.clone() };
        }
        Self { table, access: Access::LastBelow, key: range.end.clone() }
    }

    /// A scan whose first step this is. `None` for the read of one row.
    pub(super) fn as_scan(&self) -> Option<(KeyRange, Direction)> {
        let key = self.key.clone();
        match self.access {
            Access::Row => None,
            Access::FirstFrom => Some((KeyRange { start: key, ..KeyRange::all() }, Direction::Forward)),
            Access::LastBelow => Some((KeyRange { end: key, ..KeyRange::all() }, Direction::Reverse)),
            Access::LastWithPrefix => Some((KeyRange::with_prefix(&key), Direction::Reverse)),
        }
    }
}
