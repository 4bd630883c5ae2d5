//! [`UnreadableRow`], the error for a stored row that does not fit its type.

use std::fmt;

use serde::de::DeserializeOwned;

use crate::rows::Bytes;
use crate::rsm::machine::cbor;

/// A stored row that does not fit the type of its table's values; see [`Table::try_get`](super::Table::try_get).
#[derive(Clone)]
pub struct UnreadableRow {
    pub(super) message: String,
    pub(super) stored: Bytes,
}

impl UnreadableRow {
    /// The value as another type, such as an earlier one or one with fewer fields. `None` if that does not fit either.
    pub fn read_as<T: DeserializeOwned>(&self) -> Option<T> {
        cbor::load_row(&self.stored).ok()
    }
}

impl fmt::Display for UnreadableRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// The stored bytes are left out, because they may be many.
impl fmt::Debug for UnreadableRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnreadableRow").field("message", &self.message).finish_non_exhaustive()
    }
}

impl std::error::Error for UnreadableRow {}
