//! The watchers of each key, so that a change wakes no others.
//!
//! A command waits while its watchers are found. So that must never take its keys times their ranges, since there can
//! be thousands of both.

use std::borrow::Borrow;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

use super::key_set::{ChangedKeys, KeySet, Name};
use crate::services::kv::TXN_PARTS_MAX;

/// A watcher of at most this many keys and prefixes is found by their names.
const NAMES_MAX: usize = 8;

/// Each length of a prefix costs each change a lookup, so longer ones are not found by name.
const PREFIX_BYTES_MAX: usize = 256;

/// A revision with more keys, which no transaction has, is searched for each name instead.
const LOOKED_UP_KEYS_MAX: usize = TXN_PARTS_MAX;

/// What a watcher has not looked at yet. Only used while the events are locked, except for `changed`.
#[derive(Debug)]
pub(super) struct Inbox {
    /// The revision of the first change that the watcher has not seen; 0 if there is none.
    first: AtomicU64,
    /// The revision up to which the watcher has seen everything.
    seen: AtomicU64,
    pub(super) changed: Notify,
}

type Inboxes = Vec<Arc<Inbox>>;

/// All watchers, by what they watch.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    keys: HashMap<Box<[u8]>, Inboxes>,
    prefixes: HashMap<Box<[u8]>, Inboxes>,
    /// How many entries of `prefixes` have each length. A change looks up only the prefixes of its key with these
    /// lengths.
    lengths: BTreeMap<usize, usize>,
    /// The watchers that are not found by name. Each revision searches each of their sets once.
    others: HashMap<Arc<KeySet>, Inboxes>,
}

impl Inbox {
    /// The inbox of a watcher that has seen everything up to a revision.
    pub(super) fn after(revision: u64) -> Arc<Self> {
        let inbox = Self { first: AtomicU64::new(0), seen: AtomicU64::new(revision), changed: Notify::new() };
        inbox.notify_of_unseen();
        Arc::new(inbox)
    }

    /// Empties the inbox. Returns the revision of the first change to look at, if there is one.
    pub(super) fn take(&self) -> Option<u64> {
        let first = self.first.swap(0, Ordering::Relaxed);
        (first > 0).then_some(first)
    }

    /// Everything up to a revision was seen.
    pub(super) fn set_seen(&self, revision: u64) {
        self.seen.fetch_max(revision, Ordering::Relaxed);
    }

    pub(super) fn seen(&self) -> u64 {
        self.seen.load(Ordering::Relaxed)
    }

    /// Wakes the watcher to look for changes after what it has seen.
    pub(super) fn notify_of_unseen(&self) {
        self.notify(self.seen().saturating_add(1));
    }

    /// Notes a change and wakes the watcher, unless an earlier change is waiting: the watcher reads on from that one.
    fn notify(&self, revision: u64) {
        if self.first.load(Ordering::Relaxed) == 0 {
            self.first.store(revision, Ordering::Relaxed);
            self.changed.notify_one();
        }
    }
}

impl Watchers {
    pub(super) fn add(&mut self, keys: &Arc<KeySet>, inbox: &Arc<Inbox>) {
        let Some(names) = names(keys) else {
            return self.others.entry(Arc::clone(keys)).or_default().push(inbox.clone());
        };
        for name in names {
            match name {
                Name::Key(key) => self.keys.entry(key.into()).or_default().push(inbox.clone()),
                Name::Prefix(prefix) => {
                    let watchers = self.prefixes.entry(prefix.into()).or_default();
                    // An empty list means that this prefix is new, because a list is removed with its last watcher.
                    if watchers.is_empty() {
                        *self.lengths.entry(prefix.len()).or_default() += 1;
                    }
                    watchers.push(inbox.clone());
                }
            }
        }
    }

    /// Removes a watcher that was added with the same keys.
    pub(super) fn remove(&mut self, keys: &KeySet, inbox: &Arc<Inbox>) {
        let Some(names) = names(keys) else {
            leave(&mut self.others, keys, inbox);
            return;
        };
        for name in names {
            match name {
                Name::Key(key) => {
                    leave(&mut self.keys, key, inbox);
                }
                Name::Prefix(prefix) => {
                    let was_last = leave(&mut self.prefixes, prefix, inbox);
                    if was_last && let Some(count) = self.lengths.get_mut(&prefix.len()) {
                        *count -= 1;
                        if *count == 0 {
                            self.lengths.remove(&prefix.len());
                        }
                    }
                }
            }
        }
    }

    /// Notifies the watchers of any of the keys that a revision has changed.
    pub(super) fn notify<'a>(&self, keys: impl ExactSizeIterator<Item = &'a str> + Clone, revision: u64) {
        let are_few = keys.len() <= LOOKED_UP_KEYS_MAX;
        if are_few {
            for key in keys.clone() {
                self.notify_by_name(key.as_bytes(), revision);
            }
        }
        let are_all_notified = are_few || (self.keys.is_empty() && self.prefixes.is_empty());
        if are_all_notified && self.others.is_empty() {
            return;
        }
        let changed = ChangedKeys::new(keys);
        notify_where(&self.others, |keys| keys.contains_any(&changed), revision);
        if !are_few {
            notify_where(&self.keys, |key| changed.has_key(key), revision);
            notify_where(&self.prefixes, |prefix| changed.has_prefix(prefix), revision);
        }
    }

    fn notify_by_name(&self, key: &[u8], revision: u64) {
        if let Some(inboxes) = self.keys.get(key) {
            notify_all(inboxes, revision);
        }
        // The key is cut to each length that a watched prefix has, shortest first, and each cut is looked up.
        for prefix in self.lengths.keys().map_while(|length| key.get(..*length)) {
            if let Some(inboxes) = self.prefixes.get(prefix) {
                notify_all(inboxes, revision);
            }
        }
    }

    /// The greatest number of watchers that share these keys, or one of their names. Those of overlapping ranges do not
    /// count.
    pub(super) fn count(&self, keys: &KeySet) -> usize {
        let Some(names) = names(keys) else { return self.others.get(keys).map_or(0, Vec::len) };
        let lists = names.into_iter().filter_map(|name| match name {
            Name::Key(key) => self.keys.get(key),
            Name::Prefix(prefix) => self.prefixes.get(prefix),
        });
        lists.map(Vec::len).max().unwrap_or_default()
    }

    /// Lets all watchers look again.
    pub(super) fn wake_all(&self) {
        for inbox in self.keys.values().chain(self.prefixes.values()).chain(self.others.values()).flatten() {
            inbox.notify_of_unseen();
        }
    }
}

/// The names by which the watchers of these keys are found; `None` if they belong to `Watchers::others`.
fn names(keys: &KeySet) -> Option<Vec<Name<'_>>> {
    if keys.spans().len() > NAMES_MAX {
        return None;
    }
    let is_short = |name: &Name<'_>| !matches!(name, Name::Prefix(prefix) if prefix.len() > PREFIX_BYTES_MAX);
    keys.spans().iter().map(|span| span.name().filter(is_short)).collect()
}

fn notify_where<K>(lists: &HashMap<K, Inboxes>, has_changed: impl Fn(&K) -> bool, revision: u64) {
    for (_, inboxes) in lists.iter().filter(|(watched, _)| has_changed(watched)) {
        notify_all(inboxes, revision);
    }
}

fn notify_all(inboxes: &[Arc<Inbox>], revision: u64) {
    for inbox in inboxes {
        inbox.notify(revision);
    }
}

/// Removes a watcher from the list `name`. If that leaves the list empty, this removes it too and returns true.
fn leave<K, Q>(lists: &mut HashMap<K, Inboxes>, name: &Q, inbox: &Arc<Inbox>) -> bool
where
    K: Borrow<Q> + Eq + Hash,
    Q: Eq + Hash + ?Sized,
{
    let Some(list) = lists.get_mut(name) else { return false };
    list.retain(|other| !Arc::ptr_eq(other, inbox));
    let is_empty = list.is_empty();
    if is_empty {
        lists.remove(name);
    }
    is_empty
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::kv::KeyRange;
    use crate::state::key_set::tests::{random_key, random_ranges};

    #[test]
    fn only_those_hear_of_a_change_who_watch_one_of_its_keys() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut watchers = Watchers::default();
        let watch = |_| {
            let ranges = random_ranges(&mut random);
            let keys = Arc::new(KeySet::new(&ranges));
            let inbox = Inbox::after(0);
            watchers.add(&keys, &inbox);
            assert_eq!(inbox.take(), Some(1), "a new watcher looks at what there is");
            (ranges, keys, inbox)
        };
        let all: Vec<_> = (0..200).map(watch).collect();
        for revision in 2..100 {
            let distinct: Vec<_> = (0..random.usize(1..5)).map(|_| random_key(&mut random)).collect();
            let count = if random.bool() { distinct.len() } else { LOOKED_UP_KEYS_MAX + 1 };
            let changed: Vec<_> = distinct.iter().cycle().take(count).map(String::as_str).collect();
            watchers.notify(changed.into_iter(), revision);
            for (ranges, _, inbox) in &all {
                let wants = distinct.iter().any(|key| KeyRange::any_contains(ranges, key));
                assert_eq!(inbox.take(), wants.then_some(revision), "{count} of {distinct:?}, and {ranges:?}");
            }
        }
        for (_, keys, inbox) in &all {
            watchers.remove(keys, inbox);
        }
        let Watchers { keys, prefixes, lengths, others } = watchers;
        assert!(keys.is_empty() && prefixes.is_empty() && lengths.is_empty() && others.is_empty());
    }
}
