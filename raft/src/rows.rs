//! The rows of tables, as bytes. `crate::table` gives them types.
//!
//! A row is looked up in three layers: the table's current changes (`raw`), changes that were frozen for a checkpoint
//! or a backup (`store`), and the base on disk (`base`). Commands write only to the first.
//!
//! A checkpoint is a snapshot whose file holds the frozen changes in place of all rows. Once that file is durable, the
//! changes go into the base. A start that finds the base behind takes them from the file.
//!
//! Invariants:
//! - The base holds the rows at the index of one snapshot, which is not after the newest one.
//! - The newest snapshot holds every change that the base lacks.
//! - Frozen changes stay in memory until the base has them. So a newer base never changes what a table reads.

mod backend;
mod base;
#[cfg(feature = "tables")]
mod engine;
mod frozen;
mod gaps;
mod header;
mod memory;
mod merge;
pub(crate) mod meter;
mod raw;
pub(crate) mod serde_context;
mod store;
mod stream;

pub(crate) use backend::Backend;
pub(crate) use base::FileVerifier;
pub(crate) use frozen::FrozenRows;
pub(crate) use header::{TablesHeader, Totals};
#[cfg(feature = "tables")]
pub(crate) use merge::{Bytes, Direction, Span};
#[cfg(feature = "tables")]
pub(crate) use raw::{RawScan, RawTable};
pub(crate) use store::RowStore;
pub(crate) use stream::read_rows;
