//! Builds a state from the lines of a snapshot. For a large one, a second thread fills the store while the first reads
//! the lines and sorts the names.

use std::io::{self, Read};
use std::ops::Range;
use std::sync::mpsc::sync_channel;
use std::thread;

use compact_str::CompactString;
use traitwire::Version;

use super::{KeyLine, Line, Lines, OtherLine};
use crate::state::{KEY_OVERHEAD_BYTES, KvState, escapes, long_part, record_hash};
use crate::store::{Found, Store};

/// Keys reach the store in groups of about this size. A snapshot with a single group needs no second thread.
const GROUP_BYTES: usize = 1 << 20;

/// The most groups that wait for the second thread.
const GROUPS_MAX: usize = 8;

/// The cache misses of this many keys overlap.
const PREFETCHED_KEYS: usize = 128;

/// Reads a snapshot into an empty state.
pub(super) fn restore(snapshot: &mut dyn Read, state: &mut KvState) -> io::Result<()> {
    let mut reader = Reader { lines: Lines::new(snapshot), state, names: Vec::new() };
    let mut store = Store::new();
    // This thread inserts the first group itself. Only if there is a second one does another thread take over.
    reader.group()?.insert_into(&mut store);
    let mut next = reader.group()?;
    if !next.keys.is_empty() {
        thread::scope(|scope| {
            let (sender, groups) = sync_channel::<Group>(GROUPS_MAX);
            let fill = || {
                for group in groups {
                    group.insert_into(&mut store);
                }
            };
            thread::Builder::new().name("restore".to_owned()).spawn_scoped(scope, fill)?;
            while !next.keys.is_empty() {
                // Sending fails only after a panic of that thread, which the scope passes on.
                if sender.send(next).is_err() {
                    break;
                }
                next = reader.group()?;
            }
            io::Result::Ok(())
        })?;
    }
    // The set merges the sorted groups, which is faster than inserting names one by one.
    state.names = reader.names.into_iter().collect();
    state.store = store;
    Ok(())
}

struct Reader<'a> {
    lines: Lines<'a>,
    /// It gets everything but the store and the names.
    state: &'a mut KvState,
    names: Vec<CompactString>,
}

impl Reader<'_> {
    /// Reads about `GROUP_BYTES` of keys, and returns them; none at the end of the snapshot. On the way it adds their
    /// names to `names` as a sorted run, and everything else, such as leases, to `state`.
    fn group(&mut self) -> io::Result<Group> {
        let Self { lines, state, names } = self;
        let mut group = Group::default();
        let first_new_name = names.len();
        while group.text.len() + KEY_OVERHEAD_BYTES * group.keys.len() < GROUP_BYTES
            && let Some(line) = lines.read()?
        {
            match line {
                // Version 0 marks a missing key, which must stay out of `names`.
                Line::Key(KeyLine(_, _, 0, _)) => {}
                Line::Key(KeyLine(key, value, version, revision)) => {
                    // These totals are not in the snapshot.
                    state.sum = state.sum.wrapping_add(record_hash(&key, &value, version));
                    state.escape_bytes += escapes(&key) + escapes(&value);
                    state.long_key_bytes += long_part(&key);
                    names.push(CompactString::new(&key));
                    let key = group.keep(&key);
                    let value = group.keep(&value);
                    group.keys.push(Key { key, value, version, revision });
                }
                Line::Other(OtherLine::Revision(last)) => state.revision = last,
                Line::Other(OtherLine::Lease(id, ttl_ms, due_ms)) => state.leases.restore(id, ttl_ms, due_ms),
                Line::Other(OtherLine::Owner(id, owner)) => state.leases.set_owner(id, &owner),
                Line::Other(OtherLine::Leased(id, key)) => state.leases.attach(&key, Some(id)),
            }
        }
        names[first_new_name..].sort_unstable();
        Ok(group)
    }
}

/// Keys whose texts share one buffer.
#[derive(Default)]
struct Group {
    text: String,
    keys: Vec<Key>,
}

/// A key whose name and value are ranges of the text of its group.
struct Key {
    key: Range<usize>,
    value: Range<usize>,
    version: Version,
    revision: u64,
}

impl Group {
    /// Appends a text to the buffer, and returns where it is.
    fn keep(&mut self, text: &str) -> Range<usize> {
        let start = self.text.len();
        self.text.push_str(text);
        start..self.text.len()
    }

    fn insert_into(&self, store: &mut Store) {
        let text = |range: &Range<usize>| &self.text[range.clone()];
        for keys in self.keys.chunks(PREFETCHED_KEYS) {
            store.prefetch(keys.iter().map(|entry| text(&entry.key)));
            for entry in keys {
                let found = Found { value: text(&entry.value), version: entry.version, revision: entry.revision };
                store.insert(text(&entry.key), found);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use traitwire_raft::rsm::Snapshot;

    use super::super::write_key;
    use super::*;

    #[test]
    fn a_snapshot_of_many_groups_comes_back_in_order_or_not_at_all() {
        const KEYS: usize = GROUPS_MAX * GROUP_BYTES / KEY_OVERHEAD_BYTES;
        // Some names are too long to be stored in place.
        let name = |number: usize| format!("{:01$}", number.wrapping_mul(7_919) % 100_003, number % 40);
        let names: BTreeSet<String> = (0..KEYS).map(name).collect();
        let mut lines = Vec::new();
        for key in (0..KEYS).map(name) {
            write_key(&mut lines, &key, Found { value: &key, version: 1, revision: 1 });
        }
        let mut state = KvState::default();
        assert!(state.restore(&mut &lines[..]).is_ok());
        assert!(state.names.iter().map(CompactString::as_str).eq(names.iter().map(String::as_str)));
        assert!(names.iter().all(|key| state.store.get(key) == Some((key, 1))));

        // The keys before it are freed first, so a failure leaves none either.
        lines.extend(b"[\"cut off");
        assert!(state.restore(&mut &lines[..]).is_err());
        assert!(state.store.is_empty() && state.names.is_empty());
    }
}
