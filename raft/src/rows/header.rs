//! What the head of a snapshot says about its tables.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed as hash;

use crate::services::raft::Index;

/// A node numbers its tables from 1 as it first stores them. No number is used twice in one base.
pub(crate) type TableId = u64;

/// About what a row takes in a file beside its key and its value.
const ROW_OVERHEAD_BYTES: u64 = 8;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct TablesHeader {
    pub(super) last_id: TableId,
    pub(super) tables: BTreeMap<TableId, Listed>,
    /// With a base, the snapshot holds only changes, and is of use only on its own node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) base: Option<NeededBase>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Listed {
    /// The kind of its keys, such as `(text, integer)`.
    pub(super) key: String,
    pub(super) totals: Totals,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct NeededBase {
    pub(super) number: u32,
    /// The snapshot holds the changes after this index.
    pub(super) after: Index,
}

impl TablesHeader {
    pub(crate) fn is_full(&self) -> bool {
        self.base.is_none()
    }

    pub(crate) fn totals(&self) -> Totals {
        self.tables.values().fold(Totals::default(), |all, table| all.plus(table.totals))
    }
}

/// Sums over rows, which wrap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    /// The hashes of the keys.
    pub(crate) keys: u64,
    /// The hashes of the field names. They differ where nodes with different releases have written a row.
    pub(crate) fields: u64,
    /// The hashes of the values, whatever the order of their maps and sequences.
    pub(crate) values: u64,
}

impl Totals {
    pub(super) fn row_bytes(key: &[u8], value: &[u8]) -> u64 {
        (key.len() + value.len()) as u64 + ROW_OVERHEAD_BYTES
    }

    /// The value must be CBOR that was just encoded or decoded.
    pub(super) fn for_row(key: &[u8], value: &[u8]) -> Self {
        let (keys, mut walk) = (hash(key, 0), Walk { rest: value, fields: 0 });
        let values = walk.item(keys);
        Self { rows: 1, bytes: Self::row_bytes(key, value), keys, fields: walk.fields, values }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        self.combine(other, u64::wrapping_add)
    }

    pub(super) fn minus(self, other: Self) -> Self {
        self.combine(other, u64::wrapping_sub)
    }

    fn combine(self, other: Self, by: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            rows: by(self.rows, other.rows),
            bytes: by(self.bytes, other.bytes),
            keys: by(self.keys, other.keys),
            fields: by(self.fields, other.fields),
            values: by(self.values, other.values),
        }
    }
}

/// Hashes CBOR whose arrays and maps have no lengths.
struct Walk<'a> {
    rest: &'a [u8],
    fields: u64,
}

impl<'a> Walk<'a> {
    fn take(&mut self, count: usize) -> &'a [u8] {
        self.rest.split_off(..count).unwrap_or_else(|| std::mem::take(&mut self.rest))
    }

    /// Takes the end of an array or a map, if that comes next.
    fn ends(&mut self) -> bool {
        let ends = matches!(self.rest, [] | [0xff, ..]);
        self.take(usize::from(ends));
        ends
    }

    fn item(&mut self, seed: u64) -> u64 {
        let (whole, mut sum) = (self.rest, 0_u64);
        let &[first] = self.take(1) else { return 0 };
        let number = match first & 0x1f {
            width @ 24..28 => self.take(1 << (width - 24)).iter().fold(0, |all, byte| all << 8 | u64::from(*byte)),
            small => small.into(),
        };
        match first {
            // Bytes and texts.
            0x40..0x80 => drop(self.take(usize::try_from(number).unwrap_or(usize::MAX))),
            // Arrays.
            0x9f => {
                while !self.ends() {
                    sum = sum.wrapping_add(self.item(seed));
                }
                return hash(&sum.to_le_bytes(), seed);
            }
            // Maps.
            0xbf => {
                while !self.ends() {
                    let name = self.item(seed);
                    // A new field with its usual default makes no difference: zero, false, null or something empty.
                    let is_default = matches!(self.rest, [0 | 0x40 | 0x60 | 0xf4 | 0xf6, ..] | [0x9f | 0xbf, 0xff, ..]);
                    let value = self.item(name);
                    if !is_default {
                        (self.fields, sum) = (self.fields.wrapping_add(name), sum.wrapping_add(value));
                    }
                }
                return hash(&sum.to_le_bytes(), seed);
            }
            // Tags.
            0xc0..0xe0 => return self.item(seed ^ number),
            // Processors differ in the NaN that they compute.
            0xfa if f32::from_bits(number as u32).is_nan() => return seed,
            0xfb if f64::from_bits(number).is_nan() => return seed,
            _ => {}
        }
        hash(&whole[..whole.len() - self.rest.len()], seed)
    }
}
