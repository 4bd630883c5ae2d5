//! Stores a large value as several *chunks*, so that no block of the tree is large.
//!
//! A scan or a compaction holds a block of each run at once. With whole rows of 8 MiB in them, those blocks would not
//! fit into a small node.
//!
//! | record | key | value |
//! |---|---|---|
//! | small row | the row's | the row's |
//! | head of a large row | the row's | `ff 00`, and the length of the value in 4 bytes |
//! | chunk | the row's, and the number of the chunk in 2 bytes | `ff 01`, and that part of the value |
//! | mark of a table that has had a large row | `ff` | `ff 02` |
//!
//! No CBOR begins with `ff`, and no key does. No key begins with another, so a row's chunks sort right after its head.
//!
//! Invariant: a row's head and all its chunks are written in one run, with a tombstone for each further chunk of the
//! value that it replaces. So the newest record of each key fits the newest head, and compactions need not know chunks.

use std::io;
use std::ops::Range;

use crate::rows::key_range::Bytes;
use crate::rows::merge::Change;
use crate::rows::stream::require;

/// The size of a chunk, and of the largest value that is stored whole. It is part of the format. The most runs that a
/// base usually has take 8 MiB with one chunk of each.
const CHUNK_BYTES: usize = 256 << 10;

const HEAD: [u8; 2] = [0xff, 0];
const CHUNK: [u8; 2] = [0xff, 1];
const MARK: [u8; 2] = [0xff, 2];

/// The key of a table's mark, which sorts after all its rows. Only in a table with a mark must a flush look for the
/// chunks of the rows that it replaces.
pub(super) const MARK_KEY: [u8; 1] = [0xff];

pub(super) fn mark() -> Change {
    (MARK_KEY.into(), Some(MARK.into()))
}

/// Whether a stored value is a chunk, which scans pass over.
pub(super) fn is_chunk(stored: &[u8]) -> bool {
    stored.starts_with(&CHUNK)
}

/// The number of chunks that a value is stored in. It is 0 for one that is stored whole.
pub(super) fn count_for(value_bytes: usize) -> usize {
    if value_bytes <= CHUNK_BYTES { 0 } else { value_bytes.div_ceil(CHUNK_BYTES) }
}

/// The length of the value whose head this is. `None` if it is a whole value.
pub(super) fn length_in_head(stored: &[u8]) -> Option<usize> {
    let length = stored.strip_prefix(&HEAD)?.try_into().ok()?;
    Some(u32::from_le_bytes(length) as usize)
}

/// The key of a chunk. Its number fits, because a value has at most 32 MiB.
fn chunk_key(key: &[u8], number: usize) -> Bytes {
    Bytes::fused(key, &(number as u16).to_be_bytes())
}

/// The keys of all chunks of a row, from the key of any one of them. Its head is below that range.
pub(super) fn keys_of_row(chunk_key: &[u8]) -> Range<Bytes> {
    let row_key = &chunk_key[..chunk_key.len().saturating_sub(size_of::<u16>())];
    Bytes::fused(row_key, &[0])..Bytes::fused(row_key, &[0xff])
}

/// The head and the chunks of a large value, in the order of their keys.
pub(super) fn split(key: &Bytes, value: &[u8]) -> impl Iterator<Item = Change> {
    let length = (value.len() as u32).to_le_bytes();
    let head = (key.clone(), Some(Bytes::fused(&HEAD, &length)));
    let chunks = value.chunks(CHUNK_BYTES).enumerate();
    let chunks = chunks.map(|(number, part)| (chunk_key(key, number), Some(Bytes::fused(&CHUNK, part))));
    std::iter::once(head).chain(chunks)
}

/// The tombstones of the chunks with these numbers.
pub(super) fn tombstones(key: &Bytes, numbers: Range<usize>) -> impl Iterator<Item = Change> {
    numbers.map(|number| (chunk_key(key, number), None))
}

/// The value of a row, from what is `stored` under its key. If that is a head, `read` is called with the key of each
/// chunk.
pub(super) fn join(key: &[u8], stored: Bytes, read: impl Fn(&[u8]) -> io::Result<Option<Bytes>>) -> io::Result<Bytes> {
    let Some(length) = length_in_head(&stored) else { return Ok(stored) };
    let mut value = Bytes::builder(length);
    for (number, part) in value.chunks_mut(CHUNK_BYTES).enumerate() {
        let chunk = read(&chunk_key(key, number))?.unwrap_or_default();
        let content = chunk.strip_prefix(&CHUNK).unwrap_or_default();
        require(content.len() == part.len(), "a chunk of a row is missing")?;
        part.copy_from_slice(content);
    }
    Ok(value.freeze())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn records(key: &Bytes, value: &[u8]) -> BTreeMap<Bytes, Option<Bytes>> {
        let records: Vec<_> = split(key, value).collect();
        assert!(records.is_sorted_by_key(|(key, _)| key.clone()));
        records.into_iter().collect()
    }

    fn joined(key: &Bytes, records: &BTreeMap<Bytes, Option<Bytes>>) -> io::Result<Bytes> {
        let head = records[key].clone().unwrap();
        join(key, head, |chunk_key| Ok(records.get(chunk_key).cloned().flatten()))
    }

    #[test]
    fn a_value_is_joined_as_it_was_split() {
        let key = Bytes::from([0x81, 7]);
        let mut random = fastrand::Rng::with_seed(1);
        assert_eq!(count_for(CHUNK_BYTES), 0);
        for (length, count) in [(CHUNK_BYTES + 1, 2), (2 * CHUNK_BYTES, 2), (2 * CHUNK_BYTES + 1, 3)] {
            let mut value = vec![0; length];
            random.fill(&mut value);
            let records = records(&key, &value);
            assert_eq!((count_for(length), records.len()), (count, 1 + count));
            assert!(*joined(&key, &records).unwrap() == *value);
        }
    }

    #[test]
    fn a_missing_chunk_is_damage() {
        let key = Bytes::from([0x81, 7]);
        let mut records = records(&key, &vec![1; 2 * CHUNK_BYTES]);
        records.extend(tombstones(&key, 1..2));
        assert_eq!(joined(&key, &records).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
