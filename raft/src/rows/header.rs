//! What the header of a snapshot says about its tables. The names of all fields are stored, as JSON.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::{Deserialize, Serialize};

use super::key_range::Bytes;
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
    /// Whether a base that takes these rows stores large values in chunks. It is false before format 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) splits_values: bool,
}

/// What is known of a stored table without reading its rows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct TableInfo {
    /// The kind of its keys, such as `(text, integer)`.
    pub(super) key: String,
    pub(super) totals: Totals,
    /// The gaps with the most tombstones. Only a checkpoint of format 5 or later has any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) gaps: Vec<SavedGap>,
}

/// The keys from `start` up to, but without, `end` have no row.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SavedGap {
    pub(super) start: SavedKey,
    pub(super) end: SavedKey,
    /// The samples among its tombstones, each with its weight.
    pub(super) samples: Vec<(SavedKey, u64)>,
}

/// An encoded key, which is saved in base64.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct SavedKey(pub(super) Bytes);

impl From<SavedKey> for String {
    fn from(key: SavedKey) -> Self {
        STANDARD_NO_PAD.encode(&*key.0)
    }
}

impl TryFrom<String> for SavedKey {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = STANDARD_NO_PAD.decode(text)?;
        Ok(Self(bytes.into()))
    }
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

    /// Whether a table has been dropped. One with an id above `last_id` is newer than this header, or is the reserved
    /// one that holds the index of a base.
    #[cfg(feature = "tables")]
    pub(super) fn has_dropped(&self, table: TableId) -> bool {
        table <= self.last_id && !self.tables.contains_key(&table)
    }

    /// Leaves out the gaps of all tables, which costs only time.
    pub(crate) fn forget_gaps(&mut self) {
        for table in self.tables.values_mut() {
            table.gaps.clear();
        }
    }

    /// The totals of a table, which are zero if there is no such table.
    pub(crate) fn totals_of(&self, table: TableId) -> Totals {
        self.tables.get(&table).map(|info| info.totals).unwrap_or_default()
    }

    /// The totals of all tables together.
    pub(crate) fn totals(&self) -> Totals {
        self.tables.values().fold(Totals::default(), |sum, table| sum.plus(table.totals))
    }
}
