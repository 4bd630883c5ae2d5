//! What the header of a snapshot says about its tables. The names of all fields are stored, as JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::totals::Totals;
use crate::services::raft::Index;

/// A node numbers its tables from 1 as it first stores them. No id is used twice in one base.
pub(crate) type TableId = u64;

/// Lists the stored tables of a snapshot, and names the base that it needs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct TablesHeader {
    /// The highest id that has been assigned, or 0. A table up to this id that `tables` lacks has been dropped.
    pub(super) last_id: TableId,
    pub(super) tables: BTreeMap<TableId, TableInfo>,
    /// With a base, the snapshot is a checkpoint: it holds only changes, and is of use only on its own node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) base: Option<NeededBase>,
}

/// What is known of a stored table without reading its rows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct TableInfo {
    /// The kind of its keys, such as `(text, integer)`.
    pub(super) key: String,
    pub(super) totals: Totals,
}

/// The base to which the changes of a checkpoint apply.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct NeededBase {
    /// The random number in the name of the base.
    pub(super) number: u32,
    /// The checkpoint holds the changes after this index, so the base must not be older.
    pub(super) after: Index,
}

impl TablesHeader {
    /// Whether the snapshot holds all rows, and so needs no base.
    pub(crate) fn is_full(&self) -> bool {
        self.base.is_none()
    }

    /// The totals of all tables together.
    pub(crate) fn totals(&self) -> Totals {
        self.tables.values().fold(Totals::default(), |sum, table| sum.plus(table.totals))
    }
}
