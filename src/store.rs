//! A versioned map, which holds the keys of a server. Pure: no clock and no I/O.
//!
//! The keys are spread over parts by their hashes. `part.rs` lets a snapshot read a part while it changes, without
//! copying it, and `records.rs` is its layout in memory. A large store prefetches the keys of each batch of calls, so
//! that their cache misses overlap.

mod part;
mod records;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use traitwire::{KVError, Version};

use self::part::Part;
use self::records::{Record, Records};

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 64 * 1024;

/// The average size of a part, which bounds the work of a single write. Smaller parts would cause more cache misses.
const PART_BYTES: usize = 256 << 10;

/// Every this many writes, the next part in turn merges its overlay. Parts that are not written again would keep it.
const WRITES_PER_MERGE: usize = 16;

/// A smaller store mostly stays in the processor's cache, so prefetching would only add work.
const PREFETCH_BYTES_MIN: usize = 16 << 20;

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
    parts: Vec<Part>,
    /// The number of keys, and the sum of their [`Record::bytes`].
    len: usize,
    bytes: usize,
    /// Counts the writes, for [`WRITES_PER_MERGE`].
    writes: usize,
    /// Seeded at random, so that nobody can choose keys that collide.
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

/// Some of the keys that [`Store::freeze`] returns.
#[derive(Clone, Debug)]
pub struct FrozenPart(Arc<Records>);

impl Default for Store {
    fn default() -> Self {
        Self::new()
    }
}

impl Store {
    /// Returns an empty store.
    pub fn new() -> Self {
        Self { parts: vec![Part::default()], len: 0, bytes: 0, writes: 0, hasher: RandomState::new() }
    }

    /// Returns the value of `key` and its version, which is at least 1, or `None` if the key does not exist.
    pub fn get(&self, key: &str) -> Option<(&str, Version)> {
        self.find(key).map(|found| (found.value, found.version))
    }

    /// Returns the value, version and revision of `key`, or `None` if it does not exist.
    pub fn find(&self, key: &str) -> Option<Found<'_>> {
        self.record(self.hash(key), key).map(found)
    }

    /// Loads these keys into the processor's cache, which makes the next reads and writes of them faster.
    pub(crate) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a str>) {
        if self.bytes < PREFETCH_BYTES_MIN {
            return;
        }
        let mut lookups = Vec::new();
        for hash in keys.map(|key| self.hash(key)) {
            // A key may be in the base of its part or in the overlay of later writes, so both are loaded.
            for records in self.part(hash).layers() {
                lookups.push((records, hash));
            }
        }
        records::prefetch(&lookups);
    }

    /// Writes `value` if `key` is at `version`; 0 stands for a key that does not exist. Returns the version of the key
    /// afterwards, and why nothing was written if that is the case.
    pub fn put(&mut self, key: &str, value: &str, version: Version) -> (Version, Result<(), KVError>) {
        self.put_at(0, key, value, version, |_| {})
    }

    /// Writes `value` at `revision` if `key` is at `version`; 0 stands for a key that does not exist. If the put
    /// succeeds, `writing` is called first with the value that the key had, if any. Returns the version of the key
    /// afterwards, and why nothing was written if that is the case.
    pub fn put_at(
        &mut self,
        revision: u64,
        key: &str,
        value: &str,
        version: Version,
        writing: impl FnOnce(Option<&str>),
    ) -> (Version, Result<(), KVError>) {
        let hash = self.hash(key);
        let before = self.record(hash, key);
        let current = before.map_or(0, |record| record.version);
        // The greatest version has no successor, so such a key can no longer change.
        if current != version || current == Version::MAX {
            let error = if current == 0 { KVError::NoKey } else { KVError::Version };
            return (current, Err(error));
        }
        writing(before.map(|record| text(record.value)));
        let bytes_before = before.map(|record| record.bytes());
        self.write(hash, key, Found { value, version: version + 1, revision }, bytes_before);
        (version + 1, Ok(()))
    }

    /// Removes `key`, after `removing` has seen its value and its version. Returns that version; 0 if there is no such
    /// key.
    pub fn remove(&mut self, key: &str, removing: impl FnOnce(&str, Version)) -> Version {
        let hash = self.hash(key);
        let Some(before) = self.record(hash, key) else { return 0 };
        let version = before.version;
        removing(text(before.value), version);
        // Writing version 0 removes the key.
        self.write(hash, key, Found { value: "", version: 0, revision: 0 }, Some(before.bytes()));
        version
    }

    /// Sets a key as a snapshot has it. Version 0 removes it.
    pub fn insert(&mut self, key: &str, found: Found<'_>) {
        let hash = self.hash(key);
        let bytes_before = self.record(hash, key).map(|record| record.bytes());
        self.write(hash, key, found, bytes_before);
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The size of all keys with their values and versions, in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    /// Returns the keys as they are now, part by part. Later writes do not change them. This call copies no key.
    pub fn freeze(&self) -> impl Iterator<Item = FrozenPart> + Send + use<> {
        let hasher = self.hasher.clone();
        self.parts.clone().into_iter().map(move |part| FrozenPart(part.into_records(&hasher)))
    }

    fn hash(&self, key: &str) -> u64 {
        self.hasher.hash_one(key.as_bytes())
    }

    fn record(&self, hash: u64, key: &str) -> Option<Record<'_>> {
        self.part(hash).find(hash, key.as_bytes())
    }

    fn part(&self, hash: u64) -> &Part {
        &self.parts[part_of(hash, self.parts.len())]
    }

    /// Sets a key, or removes it if the version is 0. `before` is the size of its record, if it has one.
    ///
    /// Each write also does a little upkeep: it splits a part if the parts have grown too large on average, and now and
    /// then merges the overlay of one (the writes that it took while a snapshot was reading it).
    fn write(&mut self, hash: u64, key: &str, Found { value, version, revision }: Found<'_>, before: Option<usize>) {
        let record = Record { key: key.as_bytes(), value: value.as_bytes(), version, revision };
        let number = part_of(hash, self.parts.len());
        self.parts[number].write(&self.hasher, hash, record);
        if let Some(bytes) = before {
            self.len -= 1;
            self.bytes -= bytes;
        }
        if version > 0 {
            self.len += 1;
            self.bytes += record.bytes();
        }
        if self.bytes > self.parts.len() * PART_BYTES {
            self.split();
        }
        self.writes = self.writes.wrapping_add(1);
        if self.writes.is_multiple_of(WRITES_PER_MERGE) {
            let number = self.writes / WRITES_PER_MERGE % self.parts.len();
            self.parts[number].merge_unless_shared(&self.hasher);
        }
    }

    /// Adds a part, which takes about half the keys of an existing one. The parts are split in a fixed order.
    fn split(&mut self) {
        let new = self.parts.len();
        // The new part takes its keys from the one without its highest bit: part 5 (0b101) from part 1.
        let old = new - (1 << new.ilog2());
        let whole = std::mem::take(&mut self.parts[old]).into_records(&self.hasher);
        let records = whole.iter().map(|record| (self.hasher.hash_one(record.key), record));
        let (kept, moved): (Vec<_>, Vec<_>) = records.partition(|(hash, _)| part_of(*hash, new + 1) == old);
        let part_from = |half: &[(u64, Record<'_>)]| {
            // If all keys land in one half, as a single large value does, they are not copied.
            if half.len() == whole.len() {
                Part::from(whole.clone())
            } else {
                Part::from(Arc::new(Records::new(half, &self.hasher)))
            }
        };
        self.parts[old] = part_from(&kept);
        self.parts.push(part_from(&moved));
    }
}

impl FrozenPart {
    /// Returns each key, in no particular order.
    pub fn entries(&self) -> impl Iterator<Item = (&str, Found<'_>)> {
        self.0.iter().map(|record| (text(record.key), found(record)))
    }

    /// The size of its keys with their values and versions, in bytes.
    pub fn bytes(&self) -> usize {
        self.0.bytes()
    }
}

fn found(Record { value, version, revision, .. }: Record<'_>) -> Found<'_> {
    Found { value: text(value), version, revision }
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("keys and values were written as text")
}

/// The index of the part for a hash, if there are `parts` of them. The table within a part uses the bits at both ends
/// of the hash, so this uses those between them.
fn part_of(hash: u64, parts: usize) -> usize {
    let number = (hash >> 24) as usize & (parts.next_power_of_two() - 1);
    // The keys of a part that does not exist yet are still in the one without its highest bit: with 5 parts, those of
    // part 6 (0b110) are in part 2.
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
        let mut store = Store::new();
        let value = "v".repeat(500);
        for key in 0..20_000 {
            assert_eq!(store.put_at(key, &key.to_string(), &value, 0, |_| {}), (1, Ok(())));
            let earlier = Found { value: &value, version: 1, revision: key / 2 };
            assert_eq!(store.find(&earlier.revision.to_string()), Some(earlier));
        }
        assert_eq!((store.len(), store.parts.len()), (20_000, store.bytes.div_ceil(PART_BYTES)));
        assert!(store.freeze().all(|part| part.bytes() < 2 * PART_BYTES));
    }

    /// The last record of a part is shorter than a prefetch, and some parts are empty.
    #[test]
    fn any_key_can_be_prefetched() {
        let mut store = Store::new();
        let large = "v".repeat(1 << 20);
        let keys: Vec<_> = (0..2_000).map(|key| key.to_string()).collect();
        let (large_keys, small_keys) = keys.split_at(PREFETCH_BYTES_MIN / large.len());
        large_keys.iter().for_each(|key| assert_eq!(store.put(key, &large, 0), (1, Ok(()))));
        assert!(store.bytes >= PREFETCH_BYTES_MIN);
        let _frozen = store.freeze();
        for key in small_keys.iter().step_by(100) {
            store.prefetch(keys.iter().map(String::as_str));
            assert_eq!(store.put(key, "", 0), (1, Ok(())));
        }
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
                let (before, _): (String, Version) = model.remove(&key).unwrap();
                assert_eq!(store.remove(&key, |value, seen| assert_eq!((value, seen), (&*before, version))), version);
                assert_eq!(store.remove(&key, |_, _| panic!("it is gone")), 0);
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
            let size = |(key, (value, _)): (&String, &(String, _))| 28 + key.len() + value.len();
            assert_eq!(store.bytes, model.iter().map(size).sum::<usize>());
            store.freeze().for_each(|part| part.0.check());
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

    #[test]
    fn values_that_were_removed_during_a_freeze_are_freed_by_writes_to_other_parts() {
        let mut store = Store::new();
        let value = "v".repeat(10_000);
        (0..500).for_each(|key| assert_eq!(store.put(&key.to_string(), &value, 0), (1, Ok(()))));
        let frozen = store.freeze();
        (0..500).for_each(|key| assert_eq!(store.remove(&key.to_string(), |_, _| ()), 1));
        drop(frozen);
        for version in 0..(store.parts.len() * WRITES_PER_MERGE) as u64 {
            assert_eq!(store.put("hot", "", version), (version + 1, Ok(())));
        }
        assert_eq!(store.parts.iter().map(Part::held_bytes).sum::<usize>(), store.bytes);
    }

    /// Snapshots and watchers freeze the store at any time, and finish in any order.
    #[test]
    fn each_freeze_keeps_its_keys_while_others_begin_and_end() {
        let mut random = fastrand::Rng::with_seed(3);
        let mut store = Store::new();
        let mut model = std::collections::BTreeMap::new();
        let mut freezes = Vec::new();
        for revision in 1..20_000 {
            let key = random.usize(..500 + revision as usize / 20).to_string();
            let version = model.get(&key).map_or(0, |(_, version, _)| *version);
            if version > 0 && random.u8(..4) == 0 {
                assert_eq!(store.remove(&key, |_, _| ()), version);
                model.remove(&key);
            } else {
                let value: Arc<str> = random.alphanumeric().to_string().repeat(random.usize(..2_000)).into();
                assert_eq!(store.put_at(revision, &key, &value, version, |_| {}), (version + 1, Ok(())));
                model.insert(key.clone(), (value, version + 1, revision));
            }
            assert_eq!(store.get(&key), model.get(&key).map(|(value, version, _)| (&**value, *version)));
            assert_eq!(store.len(), model.len());
            if random.u16(..300) == 0 {
                freezes.push((store.freeze(), model.clone()));
            }
            if !freezes.is_empty() && random.u16(..200) == 0 {
                let (frozen, mut expected) = freezes.swap_remove(random.usize(..freezes.len()));
                for part in frozen {
                    for (key, Found { value, version, revision }) in part.entries() {
                        assert_eq!(expected.remove(key), Some((value.into(), version, revision)), "{key}");
                    }
                }
                assert!(expected.is_empty());
            }
        }
        assert!(store.parts.len() > 3, "parts were split meanwhile");
    }
}
