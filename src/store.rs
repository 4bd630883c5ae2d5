//! A versioned map, which holds the keys of a server. Pure: no clock and no I/O.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use hashbrown::HashTable;
use traitwire::{KVError, Version};

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 64 * 1024;

/// The average size of a part. A write copies its part if a [`Store::freeze`] still uses it. Smaller parts would cost
/// more in cache misses than they save in copies.
const PART_BYTES: usize = 256 << 10;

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
    /// They are split one at a time, in turn (Litwin, "Linear Hashing", 1980).
    parts: Vec<Arc<Part>>,
    /// The sum of [`Part::bytes`].
    bytes: usize,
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
        Self { parts: vec![Arc::default()], bytes: 0, hasher: RandomState::new() }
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
                self.change(hash, |part| part.replace(hash, at, value, Stamp { version: version + 1, revision }));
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
                self.change(hash, |part| part.remove(hash, at));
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
            Some(at) => self.change(hash, |part| part.replace(hash, at, value, stamp)),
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
        self.bytes as u64
    }

    /// Returns the keys as they are now, part by part. Later writes do not change them. No key is copied.
    pub fn freeze(&self) -> impl Iterator<Item = Arc<Part>> + Send + use<> {
        self.parts.clone().into_iter()
    }

    fn hash(&self, key: &[u8]) -> u64 {
        self.hasher.hash_one(key)
    }

    fn record(&self, hash: u64, key: &str) -> Option<(u32, Record<'_>)> {
        self.parts[part_of(hash, self.parts.len())].find(hash, key.as_bytes())
    }

    /// Adds a key that does not exist.
    fn add(&mut self, hash: u64, key: &str, value: &str, stamp: Stamp) {
        let hasher = self.hasher.clone();
        self.change(hash, |part| part.add(&hasher, hash, [key.as_bytes(), value.as_bytes()], stamp));
    }

    /// Changes the part for a hash.
    fn change(&mut self, hash: u64, change: impl FnOnce(&mut Part)) {
        let number = part_of(hash, self.parts.len());
        let part = Arc::make_mut(&mut self.parts[number]);
        self.bytes -= part.bytes();
        change(part);
        self.bytes += part.bytes();
        if self.bytes > self.parts.len() * PART_BYTES {
            self.split();
        }
    }

    /// Moves half the keys of the part whose turn it is to a new one.
    fn split(&mut self) {
        let new = self.parts.len();
        let old = new - (1 << new.ilog2());
        let whole = &self.parts[old];
        let records = whole.records().map(|record| (self.hash(record.key), record));
        let (kept, moved): (Vec<_>, Vec<_>) = records.partition(|(hash, _)| part_of(*hash, new + 1) == old);
        let [kept, moved] = [kept, moved].map(|half| {
            // A part with a single large value is not copied.
            if half.len() == whole.table.len() {
                whole.clone()
            } else {
                Arc::new(Part::from_records(&half, &self.hasher))
            }
        });
        self.bytes = self.bytes - whole.bytes() + kept.bytes() + moved.bytes();
        self.parts[old] = kept;
        self.parts.push(moved);
    }
}

impl Part {
    /// Returns each key, in no particular order.
    pub fn entries(&self) -> impl Iterator<Item = (&str, Found<'_>)> {
        self.records().map(|Record { head, key, value }| {
            (text(key), Found { value: text(value), version: head.version, revision: head.revision })
        })
    }

    /// The size of its keys with their values and versions, in bytes.
    pub fn bytes(&self) -> usize {
        self.records.len() - self.hole_bytes
    }

    /// Copies records, each with the hash of its key, into a new part.
    fn from_records(records: &[(u64, Record<'_>)], hasher: &RandomState) -> Self {
        let bytes = records.iter().map(|(_, record)| Head::BYTES + record.key.len() + record.value.len()).sum();
        let table = HashTable::with_capacity(records.len());
        let mut part = Self { table, records: Vec::with_capacity(bytes), hole_bytes: 0 };
        for (hash, Record { head, key, value }) in records {
            part.add(hasher, *hash, [key, value], Stamp { version: head.version, revision: head.revision });
        }
        part
    }

    fn records(&self) -> impl Iterator<Item = Record<'_>> {
        // Sorting takes less time than jumping around in memory.
        let mut positions: Vec<u32> = self.table.iter().copied().collect();
        positions.sort_unstable();
        positions.into_iter().map(|at| record(&self.records, at))
    }

    fn add(&mut self, hasher: &RandomState, hash: u64, [key, value]: [&[u8]; 2], stamp: Stamp) {
        let Self { table, records, .. } = self;
        let at = append(records, key, value, stamp);
        table.insert_unique(hash, at, |at| hasher.hash_one(record(records, *at).key));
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
        let mut records = Vec::with_capacity(self.bytes());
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

/// A length or a position within a part. Keys are spread evenly over the parts, which therefore stay small.
fn small(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a part has less than 4 GiB")
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("keys and values were written as text")
}

/// The part for a hash. The table within a part uses the bits at both ends of the hash, so this uses those between
/// them.
fn part_of(hash: u64, parts: usize) -> usize {
    let number = (hash >> 24) as usize & (parts.next_power_of_two() - 1);
    // A part that does not exist yet will be split off the one without its highest bit.
    if number < parts { number } else { number - parts.next_power_of_two() / 2 }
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

    #[test]
    fn parts_stay_small_and_keep_their_keys_while_the_store_grows() {
        let (mut store, value) = (Store::new(), "v".repeat(500));
        for key in 0..20_000 {
            assert_eq!(store.put_at(key, &key.to_string(), &value, 0, |_| {}), (1, Ok(())));
            let earlier = Found { value: &value, version: 1, revision: key / 2 };
            assert_eq!(store.find(&earlier.revision.to_string()), Some(earlier));
        }
        assert_eq!((store.len(), store.parts.len()), (20_000, store.bytes.div_ceil(PART_BYTES)));
        assert!(store.parts.iter().all(|part| part.bytes() < 2 * PART_BYTES));
    }

    /// Values may change their length with every put. The store keeps the last value of each key, and wastes little
    /// memory.
    #[test]
    fn values_of_any_length_replace_each_other() {
        const KEYS: usize = 40;
        const LENGTHS: [usize; 6] = [0, 1, 7, 100, 1_000, 70_000];
        let mut random = fastrand::Rng::with_seed(7);
        let mut store = Store::new();
        let keys: Vec<_> = (0..KEYS).map(|number| format!("key {number}")).collect();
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
            assert_eq!(store.bytes, store.parts.iter().map(|part| part.bytes()).sum::<usize>());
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
