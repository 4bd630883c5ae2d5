//! Keys and their values in two allocations, which makes it cheap to find a key, and to copy and drop all of them.

use std::hash::{BuildHasher, RandomState};
use std::hint::black_box;

use hashbrown::HashTable;
use traitwire::Version;

/// A record with more than this many times the room that its new value needs is moved to a smaller place.
const ROOM_MAX: usize = 2;

/// How much of a record is prefetched. The processor streams the rest of a longer one by itself.
const PREFETCHED_LINES: usize = 3;
const CACHE_LINE_BYTES: usize = 64;

/// Records by their keys. The caller passes the hash of each key, always from the same hasher.
///
/// Invariant: holes take at most half of `bytes`.
#[derive(Clone, Debug, Default)]
pub(super) struct Records {
    /// The position of each record, by the hash of its key.
    table: HashTable<u32>,
    /// For each record: [`Head`], key, value, and room for a longer value. A record that is not in the table is a hole.
    bytes: Vec<u8>,
    hole_bytes: usize,
}

/// A key with its value, version and revision.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record<'a> {
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    pub(super) version: Version,
    pub(super) revision: u64,
}

/// The head of a record: the version and the revision (8 bytes each), and the lengths of key, value and room (4 bytes
/// each), all little-endian. The room includes the value.
#[derive(Clone, Copy, Debug)]
struct Head {
    version: Version,
    revision: u64,
    key_bytes: usize,
    value_bytes: usize,
    room: usize,
}

impl Records {
    /// Copies records with different keys, each with the hash of its key.
    pub(super) fn new(records: &[(u64, Record<'_>)], hasher: &RandomState) -> Self {
        let bytes = Vec::with_capacity(records.iter().map(|(_, record)| record.bytes()).sum());
        let mut new = Self { table: HashTable::with_capacity(records.len()), bytes, hole_bytes: 0 };
        for (hash, record) in records {
            new.add(hasher, *hash, *record);
        }
        new
    }

    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    /// The size of the records, with their spare room.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len() - self.hole_bytes
    }

    pub(super) fn find(&self, hash: u64, key: &[u8]) -> Option<Record<'_>> {
        self.table.find(hash, |at| read(&self.bytes, *at).key == key).map(|at| read(&self.bytes, *at))
    }

    /// All records, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = Record<'_>> {
        // Sorting takes less time than jumping around in memory.
        let mut positions: Vec<u32> = self.table.iter().copied().collect();
        positions.sort_unstable();
        positions.into_iter().map(|at| read(&self.bytes, at))
    }

    /// Adds a record, or replaces the one with its key.
    ///
    /// The room of a record is the number of bytes reserved for its value. The new value is written in place if that
    /// room is neither too small nor far too large. Otherwise the record is appended, and its old place becomes a hole.
    pub(super) fn set(&mut self, hasher: &RandomState, hash: u64, record: Record<'_>) {
        let Some(at) = self.table.find_mut(hash, |at| read(&self.bytes, *at).key == record.key) else {
            return self.add(hasher, hash, record);
        };
        let place = &mut self.bytes[*at as usize..];
        let Head { key_bytes, room, .. } = Head::read(place);
        let fits = record.value.len() <= room;
        let wastes_room = room > ROOM_MAX * record.value.len();
        if fits && !wastes_room {
            place[..Head::BYTES].copy_from_slice(&Head::new(record, room).bytes());
            place[Head::BYTES + key_bytes..][..record.value.len()].copy_from_slice(record.value);
        } else {
            *at = append(&mut self.bytes, record);
            self.add_hole(Head::BYTES + key_bytes + room);
        }
    }

    pub(super) fn remove(&mut self, hash: u64, key: &[u8]) {
        if let Ok(entry) = self.table.find_entry(hash, |at| read(&self.bytes, *at).key == key) {
            let (at, _) = entry.remove();
            let Head { key_bytes, room, .. } = Head::read(&self.bytes[at as usize..]);
            self.add_hole(Head::BYTES + key_bytes + room);
        }
    }

    /// Adds a record whose key is not in the table.
    fn add(&mut self, hasher: &RandomState, hash: u64, record: Record<'_>) {
        let Self { table, bytes, .. } = self;
        let at = append(bytes, record);
        table.insert_unique(hash, at, |at| hasher.hash_one(read(bytes, *at).key));
    }

    fn add_hole(&mut self, bytes: usize) {
        self.hole_bytes += bytes;
        if self.hole_bytes > self.bytes.len() / 2 {
            self.close_holes();
        }
    }

    /// Copies all records to a new buffer, without holes or spare room.
    fn close_holes(&mut self) {
        let mut bytes = Vec::with_capacity(self.bytes());
        for at in &mut self.table {
            *at = append(&mut bytes, read(&self.bytes, *at));
        }
        self.bytes = bytes;
        self.hole_bytes = 0;
    }

    #[cfg(test)]
    pub(super) fn check(&self) {
        let heads = self.table.iter().map(|at| Head::read(&self.bytes[*at as usize..]));
        let taken: usize = heads.map(|head| Head::BYTES + head.key_bytes + head.room).sum();
        assert_eq!(self.bytes.len(), taken + self.hole_bytes);
        assert!(self.hole_bytes <= taken);
    }
}

/// Loads the records with these hashes into the processor's cache.
///
/// Finding a record takes four cache misses, each of which depends on the one before. Each loop here takes one step for
/// all records, so that the processor overlaps their misses (Chen and others, "Improving Hash Join Performance through
/// Prefetching", 2004).
pub(super) fn prefetch(lookups: &[(&Records, u64)]) {
    // The four steps load the `Records` itself, the control bytes of its table, the slot, and the record.
    for (records, _) in lookups {
        black_box((records.table.len(), records.bytes.len()));
    }
    // The first candidate is nearly always the right one.
    let slots: Vec<_> = lookups.iter().map(|(records, hash)| records.table.find(*hash, |_| true)).collect();
    let positions: Vec<_> = slots.into_iter().map(|at| at.copied()).collect();
    for ((records, _), at) in lookups.iter().zip(positions) {
        // A new key goes to the end.
        let at = at.map_or(records.bytes.len().saturating_sub(1), |at| at as usize);
        for line in 0..PREFETCHED_LINES {
            black_box(records.bytes.get(at + line * CACHE_LINE_BYTES).copied());
        }
    }
}

impl Record<'_> {
    /// Its size without spare room.
    pub(super) fn bytes(&self) -> usize {
        Head::BYTES + self.key.len() + self.value.len()
    }
}

impl Head {
    const BYTES: usize = 28;

    fn new(Record { key, value, version, revision }: Record<'_>, room: usize) -> Self {
        Self { version, revision, key_bytes: key.len(), value_bytes: value.len(), room }
    }

    /// Decodes the head with which `bytes` begin.
    fn read(bytes: &[u8]) -> Self {
        let (version_and_revision, lengths) = bytes.split_at(16);
        let (numbers, _) = version_and_revision.as_chunks();
        let (lengths, _) = lengths.as_chunks();
        let length = |number: usize| u32::from_le_bytes(lengths[number]) as usize;
        Self {
            version: Version::from_le_bytes(numbers[0]),
            revision: u64::from_le_bytes(numbers[1]),
            key_bytes: length(0),
            value_bytes: length(1),
            room: length(2),
        }
    }

    fn bytes(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..8].copy_from_slice(&self.version.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.revision.to_le_bytes());
        bytes[16..20].copy_from_slice(&to_u32(self.key_bytes).to_le_bytes());
        bytes[20..24].copy_from_slice(&to_u32(self.value_bytes).to_le_bytes());
        bytes[24..].copy_from_slice(&to_u32(self.room).to_le_bytes());
        bytes
    }
}

/// The record at a position.
fn read(bytes: &[u8], at: u32) -> Record<'_> {
    let record = &bytes[at as usize..];
    let Head { version, revision, key_bytes, value_bytes, .. } = Head::read(record);
    let (key, rest) = record[Head::BYTES..].split_at(key_bytes);
    Record { key, value: &rest[..value_bytes], version, revision }
}

/// Appends a record without spare room, and returns its position.
fn append(bytes: &mut Vec<u8>, record: Record<'_>) -> u32 {
    let at = to_u32(bytes.len());
    if bytes.capacity() - bytes.len() < record.bytes() {
        // A vector would double its memory by itself, and leave up to half of it unused.
        bytes.reserve_exact(record.bytes().max(bytes.len() / 4));
    }
    bytes.extend_from_slice(&Head::new(record, record.value.len()).bytes());
    bytes.extend_from_slice(record.key);
    bytes.extend_from_slice(record.value);
    at
}

/// A length or a position within a part. Keys are spread evenly over the parts, which therefore stay small.
fn to_u32(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a part has less than 4 GiB")
}
