//! The steps of a write: the new value is encoded and read back, and the old one leaves the digest of changed rows.

use std::any::type_name;
use std::panic::{AssertUnwindSafe, catch_unwind};

use traitwire::log::Excerpt;

use super::codec::{Value, decode_value, encode_value};
use super::key::describe;
use crate::rows::{Bytes, RawTable};
use crate::rsm::machine::cbor;
use crate::rsm::machine::digest::Sign;
use crate::rsm::machine::written;

/// The place of one row in a table, whether or not the row exists.
pub(super) struct Slot<'a> {
    pub(super) table: &'a mut RawTable,
    /// Names the types of the table's keys and values.
    pub(super) row_type: &'static str,
    pub(super) key: Bytes,
}

impl Slot<'_> {
    /// The encoded value that the table has.
    pub(super) fn read(&self) -> Option<Bytes> {
        self.table.get(&self.key)
    }

    /// Encodes a value that is about to be stored, and adds it to the digest. Fails if it could not be read again.
    pub(super) fn encode_new<V: Value>(&self, value: V) -> Result<Bytes, String> {
        let encoded = encode_value(&self.key, &value)?;
        // A large row must not be in memory once more than necessary.
        drop(value);
        // The digest gets the value as it is read, since that is what a later write subtracts.
        match decode_leniently::<V>(&encoded) {
            Ok(stored) => written::add_row(self.row_type, &self.key, &stored, Sign::Plus),
            Err(error) if written::refuses_unreadable_rows() => {
                return Err(format!(
                    "the row {} could not be read back as a `{}`: {}. Give each field that serde may skip \
                     `#[serde(default)]`, and keep `i128` and `u128` out of `flatten`, `tag` and `untagged`",
                    describe(&self.key),
                    type_name::<V>(),
                    Excerpt(&error)
                ));
            }
            Err(_) => written::note_unreadable_row(),
        }
        Ok(encoded)
    }

    /// Subtracts a value that is about to be changed or removed from the digest.
    pub(super) fn retire<V: Value>(&self, old: &V) {
        written::add_row(self.row_type, &self.key, old, Sign::Minus);
    }

    /// Decodes a value that is about to be replaced or removed, and retires it.
    pub(super) fn take_old<V: Value>(&self, old: &[u8]) -> Result<V, String> {
        let value = decode_value(&self.key, old)?;
        self.retire(&value);
        Ok(value)
    }

    /// Retires a value that nobody asks for, and that may be unreadable.
    pub(super) fn discard_old<V: Value>(&self, old: &[u8]) {
        match decode_leniently::<V>(old) {
            Ok(value) => self.retire(&value),
            Err(_) => written::note_repaired_row(),
        }
    }

    /// Replaces `old`, the encoded value so far, by `new`. Without a new value, this removes the row.
    pub(super) fn store(&mut self, old: Option<&[u8]>, new: Option<Bytes>) {
        self.table.set(self.key.clone(), old, new, written::row_hashes());
    }
}

/// Decodes a value whose failure need not end the call. So a panic in the type's own code is an error too.
fn decode_leniently<V: Value>(encoded: &[u8]) -> Result<V, String> {
    match catch_unwind(AssertUnwindSafe(|| cbor::load_row(encoded))) {
        Ok(decoded) => decoded.map_err(|error| error.to_string()),
        Err(_panic) => Err("decoding it panics".to_owned()),
    }
}
