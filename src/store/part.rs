//! A part of the store, which accepts writes while a snapshot reads it.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use super::records::{Record, Records, prefetch};

/// The keys of one part. A clone shares their memory, and does not see later writes.
///
/// Writes to random keys reach every part long before a snapshot has read it. Copying a part for its first write would
/// therefore copy the whole store. Instead, writes go to an overlay while the part is shared. It is merged once
/// the part is no longer shared.
///
/// Invariants:
/// - A record in `overlay` hides the one in `base`. Version 0 marks a removed key, and occurs only there.
/// - The records of an overlay, without its holes, take at most half as much as those of `base`.
#[derive(Clone, Debug, Default)]
pub(super) struct Part {
    base: Arc<Records>,
    overlay: Option<Arc<Records>>,
}

impl From<Arc<Records>> for Part {
    fn from(base: Arc<Records>) -> Self {
        Self { base, overlay: None }
    }
}

impl Part {
    pub(super) fn find(&self, hash: u64, key: &[u8]) -> Option<Record<'_>> {
        self.layers().find_map(|records| records.find(hash, key)).filter(|record| record.version > 0)
    }

    /// The overlay, if there is one, and then the base.
    pub(super) fn layers(&self) -> impl Iterator<Item = &Records> {
        self.overlay.as_deref().into_iter().chain([&*self.base])
    }

    /// Sets a key, or removes it if the version is 0.
    ///
    /// While a snapshot or another clone shares the base, the write goes to the overlay, which may grow to half the
    /// size of the base. Otherwise the overlay and the write go into the base, which is copied first if it is shared.
    pub(super) fn write(&mut self, hasher: &RandomState, hash: u64, record: Record<'_>) {
        let overlay_bytes = self.overlay.as_ref().map_or(0, |overlay| overlay.bytes());
        let fits_overlay = overlay_bytes + record.bytes() <= self.base.bytes() / 2;
        if self.is_shared() && fits_overlay {
            Arc::make_mut(self.overlay.get_or_insert_default()).set(hasher, hash, record);
        } else {
            self.merge(hasher);
            write(Arc::make_mut(&mut self.base), hasher, hash, record);
        }
    }

    /// All keys. They are copied only if the part is shared and has an overlay.
    pub(super) fn into_records(mut self, hasher: &RandomState) -> Arc<Records> {
        self.merge(hasher);
        self.base
    }

    /// Merges the overlay unless that needs a copy. This frees the values that it hides.
    pub(super) fn merge_unless_shared(&mut self, hasher: &RandomState) {
        if self.overlay.is_some() && !self.is_shared() {
            self.merge(hasher);
        }
    }

    #[cfg(test)]
    pub(super) fn held_bytes(&self) -> usize {
        self.layers().map(Records::bytes).sum()
    }

    /// Whether a clone of the store, such as that of a snapshot, still reads `base`.
    fn is_shared(&self) -> bool {
        Arc::strong_count(&self.base) > 1
    }

    /// Moves the overlay into `base`, which is copied first if it is shared.
    fn merge(&mut self, hasher: &RandomState) {
        let Some(overlay) = self.overlay.take() else { return };
        let base = Arc::make_mut(&mut self.base);
        let hashed: Vec<_> = overlay.iter().map(|record| (hasher.hash_one(record.key), record)).collect();
        let lookups: Vec<_> = hashed.iter().map(|(hash, _)| (&*base, *hash)).collect();
        // This only loads the records into the processor's cache, which makes the writes faster.
        prefetch(&lookups);
        for (hash, record) in hashed {
            write(base, hasher, hash, record);
        }
    }
}

/// Writes to a base, which keeps no record of a removed key.
fn write(base: &mut Records, hasher: &RandomState, hash: u64, record: Record<'_>) {
    if record.version == 0 { base.remove(hash, record.key) } else { base.set(hasher, hash, record) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(part: &mut Part, hasher: &RandomState, key: u32, version: u64) {
        let key = &key.to_le_bytes()[..];
        part.write(hasher, hasher.hash_one(key), Record { key, value: &[b'v'; 50], version, revision: 0 });
    }

    #[test]
    fn a_shared_part_is_copied_only_once_half_of_it_is_rewritten() {
        let mut part = Part::default();
        let hasher = RandomState::new();
        (0..100).for_each(|key| put(&mut part, &hasher, key, 1));
        let shared = part.clone();
        (0..50).for_each(|key| put(&mut part, &hasher, key, u64::from(key % 2) * 2));
        assert!(Arc::ptr_eq(&part.base, &shared.base));
        put(&mut part, &hasher, 50, 2);
        assert!(!Arc::ptr_eq(&part.base, &shared.base) && part.overlay.is_none());
        assert_eq!((part.base.len(), shared.base.len()), (75, 100));
    }

    #[test]
    fn the_overlay_is_merged_in_place_once_the_part_is_no_longer_shared() {
        let mut part = Part::default();
        let hasher = RandomState::new();
        (0..100).for_each(|key| put(&mut part, &hasher, key, 1));
        let shared = part.clone();
        let before = Arc::as_ptr(&part.base);
        put(&mut part, &hasher, 100, 1);
        drop(shared);
        put(&mut part, &hasher, 101, 1);
        assert_eq!((Arc::as_ptr(&part.base), part.base.len(), part.overlay.is_none()), (before, 102, true));
    }
}
