//! The watchers of each key, so that a change wakes no others.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

use crate::services::kv::KeyRange;

/// What a watcher has not looked at yet. Only used while the events are locked, except for `changed`.
#[derive(Debug)]
pub(super) struct Inbox {
    /// The revision of the first change that the watcher has not seen; 0 if there is none.
    first: AtomicU64,
    /// The revision up to which the watcher has seen everything.
    seen: AtomicU64,
    pub(super) changed: Notify,
}

/// All watchers, by what they watch.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    keys: HashMap<Box<str>, Vec<Arc<Inbox>>>,
    prefixes: HashMap<Box<str>, Vec<Arc<Inbox>>>,
    /// How many entries of `prefixes` have each length. A change looks up only the prefixes of its key with these
    /// lengths.
    lengths: BTreeMap<usize, usize>,
    /// The ranges that are neither one key nor a prefix. Each change is compared with all of them.
    others: Vec<(KeyRange, Arc<Inbox>)>,
}

/// What a range consists of.
enum Kind<'a> {
    Key(&'a str),
    Prefix(&'a str),
    Other,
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
    /// Adds a watcher of these ranges, or of all keys if there are none.
    pub(super) fn add(&mut self, ranges: &[KeyRange], inbox: &Arc<Inbox>) {
        for range in or_all(ranges) {
            match kind(range) {
                Kind::Key(key) => self.keys.entry(key.into()).or_default().push(inbox.clone()),
                Kind::Prefix(prefix) => {
                    let watchers = self.prefixes.entry(prefix.into()).or_default();
                    // `lengths` counts the watched prefixes of each length. An empty list means that this one is new,
                    // because a list is removed with its last watcher.
                    if watchers.is_empty() {
                        *self.lengths.entry(prefix.len()).or_default() += 1;
                    }
                    watchers.push(inbox.clone());
                }
                Kind::Other => self.others.push((range.clone(), inbox.clone())),
            }
        }
    }

    /// Removes a watcher that was added with the same ranges.
    pub(super) fn remove(&mut self, ranges: &[KeyRange], inbox: &Arc<Inbox>) {
        let mut has_others = false;
        for range in or_all(ranges) {
            match kind(range) {
                Kind::Key(key) => {
                    leave(&mut self.keys, key, inbox);
                }
                Kind::Prefix(prefix) => {
                    let was_last = leave(&mut self.prefixes, prefix, inbox);
                    // `lengths` counts the watched prefixes of each length, and this one is no longer watched.
                    if was_last && let Some(count) = self.lengths.get_mut(&prefix.len()) {
                        *count -= 1;
                        if *count == 0 {
                            self.lengths.remove(&prefix.len());
                        }
                    }
                }
                Kind::Other => has_others = true,
            }
        }
        // One pass removes all of them.
        if has_others {
            self.others.retain(|(_, other)| !Arc::ptr_eq(other, inbox));
        }
    }

    /// Notifies the watchers of a key of its change.
    pub(super) fn notify(&self, key: &str, revision: u64) {
        let notify_all = |inboxes: &[Arc<Inbox>]| {
            for inbox in inboxes {
                inbox.notify(revision);
            }
        };
        if let Some(inboxes) = self.keys.get(key) {
            notify_all(inboxes);
        }
        // The key is cut to each length that a watched prefix has, shortest first, and each cut is looked up.
        for &length in self.lengths.keys() {
            if length > key.len() {
                break;
            }
            // There is no such prefix if the length ends within a character.
            if let Some(prefix) = key.get(..length)
                && let Some(inboxes) = self.prefixes.get(prefix)
            {
                notify_all(inboxes);
            }
        }
        for (range, inbox) in &self.others {
            if range.contains(key) {
                inbox.notify(revision);
            }
        }
    }

    /// The greatest number of watchers that share exactly one of these ranges. Those of overlapping ranges do not
    /// count. Of the ranges that are neither a key nor a prefix, only the first counts, since each takes a search.
    pub(super) fn count(&self, ranges: &[KeyRange]) -> usize {
        let mut has_searched = false;
        let counts = or_all(ranges).iter().map(|range| match kind(range) {
            Kind::Key(key) => self.keys.get(key).map_or(0, Vec::len),
            Kind::Prefix(prefix) => self.prefixes.get(prefix).map_or(0, Vec::len),
            Kind::Other if std::mem::replace(&mut has_searched, true) => 0,
            Kind::Other => self.others.iter().filter(|(other, _)| other == range).count(),
        });
        counts.max().unwrap_or_default()
    }

    /// Lets all watchers look again.
    pub(super) fn wake_all(&self) {
        for inbox in self.keys.values().chain(self.prefixes.values()).flatten() {
            inbox.notify_of_unseen();
        }
        for (_, inbox) in &self.others {
            inbox.notify_of_unseen();
        }
    }
}

/// These ranges, or the range of all keys if there are none.
pub(super) fn or_all(ranges: &[KeyRange]) -> &[KeyRange] {
    const ALL: &[KeyRange] = &[KeyRange { prefix: None, start: None, end: None }];
    if ranges.is_empty() { ALL } else { ranges }
}

/// Classifies a range, which decides where `Watchers` keeps its watchers. All keys are the empty prefix.
fn kind(KeyRange { prefix, start, end }: &KeyRange) -> Kind<'_> {
    match (prefix, start, end) {
        (Some(prefix), _, _) => Kind::Prefix(prefix),
        (None, None, None) => Kind::Prefix(""),
        // This is how `KeyRange::only` writes a single key.
        (None, Some(start), Some(end)) if end.strip_suffix('\0') == Some(start) => Kind::Key(start),
        _ => Kind::Other,
    }
}

/// Removes a watcher from the list `name`. If that leaves the list empty, this removes it too and returns true.
fn leave(lists: &mut HashMap<Box<str>, Vec<Arc<Inbox>>>, name: &str, inbox: &Arc<Inbox>) -> bool {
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

    #[test]
    fn only_those_hear_of_a_change_who_watch_its_key() {
        let text = |text: &str| Some(text.to_owned());
        let ranges = [
            vec![],
            vec![KeyRange::with_prefix("")],
            vec![KeyRange::with_prefix("a/")],
            vec![KeyRange::with_prefix("é")],
            vec![KeyRange::with_prefix("a/b"), KeyRange::only("c")],
            vec![KeyRange::only("a/b")],
            vec![KeyRange { start: text("a"), end: text("b"), prefix: None }],
            vec![KeyRange { start: text("b"), end: None, prefix: None }, KeyRange::only("a/b")],
        ];
        let mut watchers = Watchers::default();
        let inboxes = ranges.each_ref().map(|ranges| {
            let inbox = Inbox::after(0);
            watchers.add(ranges, &inbox);
            assert_eq!(inbox.take(), Some(1), "a new watcher looks at what there is");
            inbox
        });
        for (revision, key) in (2..).zip(["a/b", "a/bc", "a", "", "c", "é", "èa", "a/"]) {
            watchers.notify(key, revision);
            for (ranges, inbox) in ranges.iter().zip(&inboxes) {
                let wants = ranges.is_empty() || ranges.iter().any(|range| range.contains(key));
                assert_eq!(inbox.take(), wants.then_some(revision), "{key:?} and {ranges:?}");
            }
        }
        for (ranges, inbox) in ranges.iter().zip(&inboxes) {
            watchers.remove(ranges, inbox);
        }
        let Watchers { keys, prefixes, lengths, others } = watchers;
        assert!(keys.is_empty() && prefixes.is_empty() && lengths.is_empty() && others.is_empty());
    }
}
