//! Encodes and decodes the keys and values of rows. Each error is a message that names its remedy.

use std::any::type_name;
use std::ops::{Bound, RangeBounds};

use serde::Serialize;
use serde::de::DeserializeOwned;
use traitwire::log::Excerpt;

use super::key::{Key, StartsWithParts, describe};
use crate::rows::{Bytes, KeyRange, VALUE_BYTES_MAX, serde_context};
use crate::rsm::machine::cbor;

/// The longest key: 32 KiB. A string counts as three bytes more than it has, and each zero in it twice.
pub const KEY_BYTES_MAX: usize = 32 << 10;

const USUAL_KEY_BYTES: usize = 32;

/// What can be the value of a row: anything that serde writes and reads, except for a table.
pub trait Value: Serialize + DeserializeOwned {}

impl<T: Serialize + DeserializeOwned> Value for T {}

/// A key as bytes that sort as the keys do.
pub(super) fn encode_key<K: Key + ?Sized>(key: &K) -> Bytes {
    let mut bytes = Vec::with_capacity(USUAL_KEY_BYTES);
    key.write_key(&mut bytes);
    bytes.into()
}

/// The bytes of a key or of its beginning, given its parts.
pub(super) fn encode_parts<K: StartsWithParts<P>, P>(parts: P) -> Bytes {
    let mut bytes = Vec::with_capacity(USUAL_KEY_BYTES);
    K::write_parts(parts, &mut bytes);
    bytes.into()
}

/// Names the types of a table's rows. A table does not know its own name, so its digest goes by this one.
pub(super) fn row_type<K, V>() -> &'static str {
    type_name::<(K, V)>()
}

/// Converts any bounds into a range of encoded keys that includes its start and excludes its end.
pub(super) fn encode_range<K: Key + ?Sized>(range: &impl RangeBounds<K>) -> KeyRange {
    // `successor` is the least key above the given one, which replaces an excluded start or an included end.
    let start = match range.start_bound().map(encode_key) {
        Bound::Included(start) => start,
        Bound::Excluded(before) => KeyRange::successor(&before),
        Bound::Unbounded => KeyRange::all().start,
    };
    let end = match range.end_bound().map(encode_key) {
        Bound::Included(last) => KeyRange::successor(&last),
        Bound::Excluded(end) => end,
        Bound::Unbounded => KeyRange::all().end,
    };
    KeyRange { start, end }
}

/// Encodes the value of a row, and checks the sizes of both the value and the encoded `key`.
pub(super) fn encode_value<V: Serialize>(key: &[u8], value: &V) -> Result<Bytes, String> {
    // `in_row` makes the encoding fail if the value contains a table.
    let encoded = serde_context::in_row(|| cbor::save_row(value))
        .map_err(|error| format!("a `{}` cannot be a row: {error}", type_name::<V>()))?;
    let key_bytes = key.len();
    let value_bytes = encoded.len();
    if key_bytes > KEY_BYTES_MAX || value_bytes > VALUE_BYTES_MAX {
        return Err(format!(
            "a row has a key of {key_bytes} bytes and a value of {value_bytes}, and the limits are {KEY_BYTES_MAX} and \
             {VALUE_BYTES_MAX}: refuse such arguments with `#[rpc(check)]`, or split the row"
        ));
    }
    Ok(encoded.into())
}

/// Decodes a key, which must use up all stored bytes.
pub(super) fn decode_key<K: Key>(stored: &[u8]) -> Result<K, String> {
    let mut rest = stored;
    match K::read_key(&mut rest) {
        Some(key) if rest.is_empty() => Ok(key),
        _ => Err(format!(
            "the stored key {} is not a `{}`: keep the type of the key",
            describe(stored),
            type_name::<K>()
        )),
    }
}

/// Decodes the value of a row. The key only names the row in an error.
pub(super) fn decode_value<V: DeserializeOwned>(key: &[u8], stored: &[u8]) -> Result<V, String> {
    cbor::load_row(stored).map_err(|error| {
        format!(
            "the stored row {} is not a `{}`: {}. Rows stay as they were written: give new fields \
             `#[serde(default)]`, and keep old variants",
            describe(key),
            type_name::<V>(),
            Excerpt(&error.to_string())
        )
    })
}

/// Turns a mistake of the application into a panic, which aborts its command.
#[track_caller]
pub(super) fn or_panic<T>(result: Result<T, String>) -> T {
    match result {
        Ok(value) => value,
        Err(mistake) => panic!("{mistake}"),
    }
}
