//! Rows as bytes, and back.

use std::any::type_name;
use std::ops::{Bound, RangeBounds};

use serde::Serialize;
use serde::de::DeserializeOwned;
use traitwire::log::Excerpt;

use super::key::{Key, describe};
use crate::rows::{Bytes, Span, serde_context};
use crate::rsm::machine::cbor;

/// The longest key: 32 KiB. A string counts as three bytes more than it has, and each zero in it twice.
pub const KEY_BYTES_MAX: usize = 32 << 10;

/// The longest value, as CBOR: 32 MiB.
pub const VALUE_BYTES_MAX: usize = 32 << 20;

/// What can be the value of a row: anything that serde writes and reads, except for a table.
pub trait Value: Serialize + DeserializeOwned {}

impl<T: Serialize + DeserializeOwned> Value for T {}

pub(super) fn key<K: Key + ?Sized>(key: &K) -> Bytes {
    let mut bytes = Vec::with_capacity(32);
    key.write_key(&mut bytes);
    bytes.into()
}

pub(super) fn span<K: Key + ?Sized>(range: &impl RangeBounds<K>) -> Span {
    let start = match range.start_bound().map(key) {
        Bound::Included(start) => start,
        Bound::Excluded(before) => Span::after(&before),
        Bound::Unbounded => Span::all().start,
    };
    let end = match range.end_bound().map(key) {
        Bound::Included(last) => Span::after(&last),
        Bound::Excluded(end) => end,
        Bound::Unbounded => Span::all().end,
    };
    Span { start, end }
}

/// The value of a row with this key.
pub(super) fn encode<V: Serialize>(key: &[u8], value: &V) -> Result<Bytes, String> {
    let value = serde_context::in_row(|| cbor::save_row(value));
    let value = value.map_err(|error| format!("a `{}` cannot be a row: {error}", type_name::<V>()))?;
    match (key.len(), value.len()) {
        (..=KEY_BYTES_MAX, ..=VALUE_BYTES_MAX) => Ok(value.into()),
        (key, value) => Err(format!(
            "a row has a key of {key} bytes and a value of {value}, and the limits are {KEY_BYTES_MAX} and \
             {VALUE_BYTES_MAX}: refuse such arguments with `#[rpc(check)]`, or split the row"
        )),
    }
}

pub(super) fn decode_key<K: Key>(stored: &[u8]) -> Result<K, String> {
    let mut bytes = stored;
    let key = K::read_key(&mut bytes).filter(|_| bytes.is_empty());
    key.ok_or_else(|| {
        format!("the stored key {} is not a `{}`: keep the type of the key", describe(stored), type_name::<K>())
    })
}

pub(super) fn decode<V: DeserializeOwned>(key: &[u8], bytes: &[u8]) -> Result<V, String> {
    cbor::load_row(bytes).map_err(|error| {
        let (key, name, error) = (describe(key), type_name::<V>(), error.to_string());
        format!(
            "the stored row {key} is not a `{name}`: {}. Rows stay as they were written: give new fields \
             `#[serde(default)]`, and keep old variants",
            Excerpt(&error)
        )
    })
}

/// A mistake of the program is a panic, which voids its command.
#[track_caller]
pub(super) fn or_panic<T>(result: Result<T, String>) -> T {
    match result {
        Ok(value) => value,
        Err(mistake) => panic!("{mistake}"),
    }
}
