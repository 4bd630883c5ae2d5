//! State that can be larger than memory: [`Table`] in place of `BTreeMap`, and [`TableSet`] in place of `BTreeSet`.
//!
//! A node keeps their rows on disk, and its snapshots write only those that have changed. Commands stay synchronous
//! and deterministic. Changing a field from a map to a table is a rolling upgrade.
//!
//! ```
//! use serde::{Deserialize, Serialize};
//! use traitwire_raft::table::{Table, TableSet};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Shop {
//!     prices: Table<u64, u32>,
//!     by_seller: TableSet<(String, u64)>,
//! }
//!
//! let mut shop = Shop::default();
//! shop.prices.insert(7, 250);
//! shop.by_seller.insert(("ada".to_owned(), 7));
//! if let Some(mut price) = shop.prices.get_mut(&7) {
//!     *price += 10;
//! }
//! let prices: Vec<_> = shop.by_seller.prefix("ada").filter_map(|(_, item)| shop.prices.get(&item)).collect();
//! assert_eq!(prices, [260]);
//! ```
//!
//! # Panics
//!
//! These mistakes panic with their remedy, and the command has no effect:
//!
//! - A command changes more than [`CHANGE_BYTES_MAX`], or a row exceeds [`KEY_BYTES_MAX`] or [`VALUE_BYTES_MAX`].
//! - A value contains a table, or serde cannot read it back as it has written it.
//! - A stored row does not fit its type any more. [`Table::try_get`], [`Table::set`] and [`Table::delete`] can repair
//!   it.
//!
//! A read error of the disk does not abort the command: the node exits, and fetches the state at its next start.

mod codec;
mod key;
mod map;
mod row;
mod serde_impls;
mod set;
mod unreadable;
mod write;

pub use traitwire_macros::Key;

pub use self::codec::{KEY_BYTES_MAX, Value};
pub use self::key::{CustomKey, HasParts, HasPrefix, Key, StartsWithParts};
pub use self::map::Table;
pub use self::row::{Entry, Iter, RowMut};
pub use self::set::TableSet;
pub use self::unreadable::UnreadableRow;
pub use crate::rows::VALUE_BYTES_MAX;
pub use crate::rows::meter::CHANGE_BYTES_MAX;

#[cfg(test)]
mod tests;
