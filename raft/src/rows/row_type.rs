//! The types of a table's rows, which only `crate::table` knows, as functions.

use std::collections::BTreeMap;

use super::header::TableId;

/// What a node knows of the types of a table's keys and values.
#[derive(Clone, Copy)]
pub(crate) struct RowType {
    /// The names of both types.
    pub(crate) name: &'static str,
    /// Names the encoding of the keys, such as `(text, integer)`.
    pub(crate) key_kind: fn() -> String,
    /// Decodes a key and a value. The error says why that fails.
    pub(crate) check: fn(&[u8], &[u8]) -> Result<(), String>,
}

/// The stored tables of a state.
pub(crate) type RowTypes = BTreeMap<TableId, RowType>;
