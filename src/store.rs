//! A versioned map, which holds the keys of a server. Pure: no clock and no I/O.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use hashbrown::HashTable;
use traitwire::{KVError, Version};

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 64 * 1024;

/// The number of parts into which the keys are divided. A write copies its part if a [`Store::freeze`] still uses it,
/// which is 20 MiB in a store of 10 GiB. More and smaller parts would cost more in cache misses than they save in
/// copies.
const PARTS: usize = 512;

/// A record with more than this many times the room that its new value needs is moved to a smaller place.
const ROOM_MAX: usize = 2;

/// Keys with their values and versions, and the revision of the last write of each.
///
/// ```
/// use traitwire::KVError;
/// use traitwire_kv::store::Store;
///
/// let mut store = Store::new();
/// assert_eq!(store.put("colour", "blue", 0), (1, Ok(())));
/// assert_eq!(store.put("colour", "red", 0), (1, Err(KVError::Version)));
/// assert_eq!(store.get("colour"), Some(("blue", 1)));
/// ```
#[derive(Clone, Debug)]
pub struct Store {
    parts: Vec<Arc<Part>>,
    // Seeded at random, so that nobody can choose keys that collide.
    hasher: RandomState,
}

/// A key as [`Store::find`] returns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found<'a> {
    /// Its value.
    pub value: &'a str,
    /// Its version, at least 1.
    pub version: Version,
    /// The revision of its last write.
    pub revision: u64,
}

/// The keys of one part. They are in only two pieces of memory, which makes it cheap to copy and drop a part, and to
/// find a key.
#[derive(Clone, Debug, Default)]
pub struct Part {
    /// The position of each record, by the hash of its key.
    table: HashTable<u32>,
    /// The records, one after the other. A record without an entry in the table is a hole.
    records: Vec<u8>,
    hole_bytes: usize,
}

/// A record: [`Head`], key, value, and room for a longer value.
#[derive(Clone, Copy, Debug)]
struct Record<'a> {
    head: Head,
    key: &'a [u8],
    value: &'a [u8],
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

/// What a write leaves on a key.
#[derive(Clone, Copy, Debug)]
struct Stamp {
    version: Version,
    revision: u64,
}

impl Default for Store {
    fn default() -> Self {
        Self::new()
    }
}

impl Store {
    /// Returns an empty store.
    pub fn new() -> Self {
        let empty = Arc::new(Part::default());
        Self { parts: vec![empty; PARTS], hasher: RandomState::new() }
    }

    /// Returns the value of `key` and its version, which is at least 1, or `None` if the key does not exist.
    pub fn get(&self, key: &str) -> Option<(&str, Version)> {
        self.find(key).map(|found| (found.value, found.version))
    }

    /// Returns the value, version and revision of `key`, or `None` if it does not exist.
    pub fn find(&self, key: &str) -> Option<Found<'_>> {
        let (_, Record { head, value, .. }) = self.record(self.hash(key.as_bytes()), key)?;
        Some(Found { value: text(value), version: head.version, revision: head.revision })
    }

    /// Writes `value` if `key` is at `version`; 0 stands for a key that does not exist. Returns the version of the key
    /// afterwards, and why nothing was written if that is the case.
    pub fn put(&mut self, key: &str, value: &str, version: Version) -> (Version, Result<(), KVError>) {
        self.put_at(0, key, value, version, |_| {})
    }

    /// The same at a revision. If the key is written, `writing` sees the value that it had before.
    pub fn put_at(
        &mut self,
        revision: u64,
        key: &str,
        value: &str,
        version: Version,
        writing: impl FnOnce(Option<&str>),
    ) -> (Version, Result<(), KVError>) {
        let hash = self.hash(key.as_bytes());
        match self.record(hash, key).map(|(at, record)| (at, record.head.version, record.value)) {
            None if version == 0 => {
                writing(None);
                self.add(hash, key, value, Stamp { version: 1, revision });
                (1, Ok(()))
            }
            None => (0, Err(KVError::NoKey)),
            // The greatest version has no successor, so such a key can no longer change.
            Some((at, held, before)) if held == version && version < Version::MAX => {
                writing(Some(text(before)));
                self.part_mut(hash).replace(hash, at, value, Stamp { version: version + 1, revision });
                (version + 1, Ok(()))
            }
            Some((_, held, _)) => (held, Err(KVError::Version)),
        }
    }

    /// Removes `key` if it is at `version`. Returns the version of the key afterwards, and why nothing was removed if
    /// that is the case.
    pub fn remove(&mut self, key: &str, version: Version) -> (Version, Result<(), KVError>) {
        let hash = self.hash(key.as_bytes());
        match self.record(hash, key).map(|(at, record)| (at, record.head.version)) {
            None => (0, Err(KVError::NoKey)),
            Some((at, held)) if held == version => {
                self.part_mut(hash).remove(hash, at);
                (0, Ok(()))
            }
            Some((_, held)) => (held, Err(KVError::Version)),
        }
    }

    /// Sets a key as a snapshot has it.
    pub fn insert(&mut self, key: &str, Found { value, version, revision }: Found<'_>) {
        let hash = self.hash(key.as_bytes());
        let stamp = Stamp { version, revision };
        match self.record(hash, key).map(|(at, _)| at) {
            Some(at) => self.part_mut(hash).replace(hash, at, value, stamp),
            None => self.add(hash, key, value, stamp),
        }
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.parts.iter().map(|part| part.table.len()).sum()
    }

    /// Whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.parts.iter().all(|part| part.table.is_empty())
    }

    /// The size of all keys with their values and versions, in bytes.
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| (part.records.len() - part.hole_bytes) as u64).sum()
    }

    /// Returns the keys as they are now, part by part. Later writes do not change them. The cost does not depend on the
    /// number of keys.
    pub fn freeze(&self) -> impl Iterator<Item = Arc<Part>> + Send + use<> {
        self.parts.clone().into_iter()
    }

    fn hash(&self, key: &[u8]) -> u64 {
        self.hasher.hash_one(key)
    }

    fn record(&self, hash: u64, key: &str) -> Option<(u32, Record<'_>)> {
        self.parts[part_of(hash)].find(hash, key.as_bytes())
    }

    fn part_mut(&mut self, hash: u64) -> &mut Part {
        Arc::make_mut(&mut self.parts[part_of(hash)])
    }

    /// Adds a key that does not exist.
    fn add(&mut self, hash: u64, key: &str, value: &str, stamp: Stamp) {
        let hasher = self.hasher.clone();
        let Part { table, records, .. } = self.part_mut(hash);
        let at = append(records, key.as_bytes(), value.as_bytes(), stamp);
        table.insert_unique(hash, at, |at| hasher.hash_one(record(records, *at).key));
    }
}

impl Part {
    /// Returns each key, in no particular order.
    pub fn entries(&self) -> impl Iterator<Item = (&str, Found<'_>)> {
        self.table.iter().map(|at| {
            let Record { head, key, value } = record(&self.records, *at);
            (text(key), Found { value: text(value), version: head.version, revision: head.revision })
        })
    }

    fn find(&self, hash: u64, key: &[u8]) -> Option<(u32, Record<'_>)> {
        let at = self.table.find(hash, |at| record(&self.records, *at).key == key)?;
        Some((*at, record(&self.records, *at)))
    }

    /// Replaces the value of the record at `at`. The record stays in place if its room is neither too small nor far too
    /// large.
    fn replace(&mut self, hash: u64, at: u32, value: &str, stamp: Stamp) {
        let begin = at as usize;
        let Head { key_bytes, room, .. } = Head::read(&self.records[begin..]);
        if value.len() <= room && room <= ROOM_MAX * value.len() {
            let head = Head::new(stamp, key_bytes, value.len(), room);
            self.records[begin..begin + Head::BYTES].copy_from_slice(&head.bytes());
            let begin = begin + Head::BYTES + key_bytes;
            self.records[begin..begin + value.len()].copy_from_slice(value.as_bytes());
            return;
        }
        let key = record(&self.records, at).key.to_vec();
        let moved = append(&mut self.records, &key, value.as_bytes(), stamp);
        let place = self.table.find_mut(hash, |other| *other == at).expect("the table has every record");
        *place = moved;
        self.add_hole(Head::BYTES + key_bytes + room);
    }

    fn remove(&mut self, hash: u64, at: u32) {
        let Head { key_bytes, room, .. } = Head::read(&self.records[at as usize..]);
        if let Ok(entry) = self.table.find_entry(hash, |other| *other == at) {
            entry.remove();
            self.add_hole(Head::BYTES + key_bytes + room);
        }
    }

    fn add_hole(&mut self, bytes: usize) {
        self.hole_bytes += bytes;
        if self.hole_bytes > self.records.len() / 2 {
            self.close_holes();
        }
    }

    fn close_holes(&mut self) {
        let mut records = Vec::with_capacity(self.records.len() - self.hole_bytes);
        for at in &mut self.table {
            let Record { head, key, value } = record(&self.records, *at);
            *at = append(&mut records, key, value, Stamp { version: head.version, revision: head.revision });
        }
        (self.records, self.hole_bytes) = (records, 0);
    }
}

impl Head {
    const BYTES: usize = 28;

    fn new(Stamp { version, revision }: Stamp, key_bytes: usize, value_bytes: usize, room: usize) -> Self {
        Self { version, revision, key_bytes, value_bytes, room }
    }

    fn read(bytes: &[u8]) -> Self {
        let (stamp, lengths) = bytes.split_at(16);
        let (numbers, _) = stamp.as_chunks();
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
        for (place, length) in
            bytes[16..].as_chunks_mut().0.iter_mut().zip([self.key_bytes, self.value_bytes, self.room])
        {
            *place = small(length).to_le_bytes();
        }
        bytes
    }
}

fn record(records: &[u8], at: u32) -> Record<'_> {
    let record = &records[at as usize..];
    let head = Head::read(record);
    let (key, rest) = record[Head::BYTES..].split_at(head.key_bytes);
    Record { head, key, value: &rest[..head.value_bytes] }
}

/// Appends a record without spare room, and returns its position.
fn append(records: &mut Vec<u8>, key: &[u8], value: &[u8], stamp: Stamp) -> u32 {
    let at = small(records.len());
    let head = Head::new(stamp, key.len(), value.len(), value.len());
    let bytes = Head::BYTES + key.len() + value.len();
    if records.capacity() - records.len() < bytes {
        // A vector would double its memory by itself, and leave up to half of it unused.
        records.reserve_exact(bytes.max(records.len() / 4));
    }
    records.extend_from_slice(&head.bytes());
    records.extend_from_slice(key);
    records.extend_from_slice(value);
    at
}

/// A length or a position within a part. Keys are spread evenly over the parts, so that a part of 4 GiB would mean a
/// store of 2 TiB.
fn small(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a part has less than 4 GiB")
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("keys and values were written as text")
}

/// The part for a hash. The table within a part uses the bits at both ends of the hash, so this uses those between
/// them.
fn part_of(hash: u64) -> usize {
    // The remainder is below `PARTS`.
    ((hash >> 32) % PARTS as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_count_puts_and_refusals_change_nothing() {
        let mut store = Store::new();
        assert_eq!(store.get("k"), None);
        assert_eq!(store.put("k", "x", 3), (0, Err(KVError::NoKey)));
        assert_eq!(store.get("k"), None);
        assert_eq!(store.put("k", "", 0), (1, Ok(())));
        assert_eq!(store.get("k"), Some(("", 1)));
        assert_eq!(store.put("k", "late", 0), (1, Err(KVError::Version)));
        assert_eq!(store.put("k", "two", 1), (2, Ok(())));
        assert_eq!(store.put("k", "two", 1), (2, Err(KVError::Version)));
        assert_eq!(store.get("k"), Some(("two", 2)));
    }

    #[test]
    fn later_writes_do_not_change_a_frozen_store() {
        let mut store = Store::new();
        for key in 0..10_000 {
            assert_eq!(store.put(&format!("k{key}"), "old", 0), (1, Ok(())));
        }
        let frozen = store.freeze();
        assert_eq!(store.put("k7", "new", 1), (2, Ok(())));
        let parts: Vec<_> = frozen.collect();
        let entries: Vec<_> = parts.iter().flat_map(|part| part.entries()).collect();
        assert_eq!(entries.len(), store.len());
        assert!(entries.iter().all(|(_, found)| (found.value, found.version) == ("old", 1)));
    }

    /// Values may change their length with every put. The store keeps the last value of each key, and wastes little
    /// memory.
    #[test]
    fn values_of_any_length_replace_each_other() {
        const KEYS: usize = 40;
        const LENGTHS: [usize; 6] = [0, 1, 7, 100, 1_000, 70_000];
        let mut random = fastrand::Rng::with_seed(7);
        let mut store = Store::new();
        // All keys are in one part, and so share its memory.
        let in_first = |key: &String| part_of(store.hash(key.as_bytes())) == 0;
        let keys: Vec<_> = (0..).map(|number| format!("key {number}")).filter(in_first).take(KEYS).collect();
        let mut model = std::collections::BTreeMap::new();
        let mut frozen = None;
        for step in 0..5_000 {
            let key = keys[random.usize(..KEYS)].clone();
            let length = LENGTHS[random.usize(..LENGTHS.len())];
            let value = random.alphanumeric().to_string().repeat(length);
            let (_, version) = model.get(&key).cloned().unwrap_or_default();
            if version > 0 && random.u8(..10) == 0 {
                assert_eq!(store.remove(&key, version + 1), (version, Err(KVError::Version)));
                assert_eq!(store.remove(&key, version), (0, Ok(())));
                model.remove(&key);
                continue;
            }
            assert_eq!(store.put(&key, &value, version), (version + 1, Ok(())));
            model.insert(key, (value, version + 1));
            if step % 500 == 0 {
                frozen = Some((store.clone(), model.clone()));
            }
        }
        let (old, old_model) = frozen.unwrap();
        for (store, model) in [(store, model), (old, old_model)] {
            assert_eq!(store.len(), model.len());
            for (key, (value, version)) in &model {
                assert_eq!(store.get(key), Some((value.as_str(), *version)), "{key}");
            }
            for part in &store.parts {
                let heads = part.table.iter().map(|at| record(&part.records, *at).head);
                let taken: usize = heads.map(|it| Head::BYTES + it.key_bytes + it.room).sum();
                assert_eq!(part.records.len(), taken + part.hole_bytes);
                assert!(part.hole_bytes <= taken);
            }
            // A store with other values can take over these.
            let mut other = Store::new();
            for key in &keys {
                other.insert(key, Found { value: "other", version: 9, revision: 9 });
            }
            for (key, found) in store.freeze().collect::<Vec<_>>().iter().flat_map(|part| part.entries()) {
                other.insert(key, found);
            }
            assert!(model.iter().all(|(key, (value, version))| other.get(key) == Some((value.as_str(), *version))));
        }
    }
}
