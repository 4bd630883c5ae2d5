//! The rows of tables, as bytes. `crate::table` gives them types, and `docs/internals/tables.md` explains the design.
//!
//! A row is looked up in three layers: the table's current changes (`raw`), changes that were frozen for a checkpoint
//! or a backup (`layers`), and the base on disk (`base`). Commands write only to the first. Frozen changes that outgrow
//! the memory go to a fork of the base (`forks`). A node finds the tables of its state through serde (`serde_context`).
//! While the disk is slow, other threads bring the rows of waiting calls into the cache (`read_ahead`).
//!
//! A checkpoint is a snapshot whose file holds the frozen changes in place of all rows. That file is the only commit
//! point. Once it is durable, a flush writes the changes into the base. A start that finds the base behind takes them
//! from the file, and reads them there if the disk is full (`saved`).
//!
//! Invariants:
//! - The base that the newest snapshot names holds no change from after it, and the snapshot holds all that it lacks.
//! - Frozen changes stay until the base has them. So a newer base never changes what a table reads.

mod backend;
mod base;
mod changes;
mod damage;
mod decoding;
mod disk;
#[cfg(feature = "tables")]
mod engine;
mod forks;
mod frozen;
mod gaps;
mod header;
pub(crate) mod key_encoding;
pub(crate) mod key_kinds;
pub(crate) mod key_parsers;
mod key_range;
mod layers;
mod lookup;
mod memory;
mod merge;
pub(crate) mod meter;
mod raw;
pub(crate) mod read_ahead;
mod row_type;
mod saved;
pub(crate) mod serde_context;
mod store;
mod stream;
mod totals;

pub(crate) use backend::Backend;
pub(crate) use damage::FileVerifier;
pub(crate) use decoding::{TableDecoder, UnreadableRows, decode_ends};
pub(crate) use frozen::FrozenRows;
pub(crate) use header::{TableId, TablesHeader};
pub(crate) use key_range::{Bytes, Direction, KeyRange};
#[cfg(feature = "tables")]
pub(crate) use raw::{RawScan, RawTable};
#[cfg(feature = "tables")]
pub(crate) use row_type::RowType;
pub(crate) use row_type::{InspectedType, RowTypes, Show};
pub(crate) use store::RowStore;
#[cfg(feature = "tables")]
pub use stream::VALUE_BYTES_MAX;
pub(crate) use stream::{read_rows, skip_rows};
pub(crate) use totals::{RowHashes, Totals};
