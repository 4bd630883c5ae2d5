//! Snapshots of the state: a line of JSON for each key, and for everything else. Their format has the version of the
//! service, which the head of the snapshot names.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read};
use std::sync::Arc;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use traitwire::Version;
use traitwire_raft::backup::REVISION_JUMP_MIN;
use traitwire_raft::rsm::{Digest, Snapshot};

use super::{KEY_OVERHEAD_BYTES, KvState, escapes, has_escapes, record_hash};
use crate::store::Found;

/// The greatest length of a line. No command is that long.
const LINE_BYTES_MAX: u64 = 4 << 20;

/// Keys are restored in groups of about this size, so that their cache misses overlap.
const GROUP_BYTES: usize = 32 << 10;

/// Fewer names are sorted within milliseconds.
const NAMES_FOR_TWO_THREADS: usize = 1 << 16;

/// A key: `["colour","blue",1,7]`. Snapshots of earlier versions have no revisions.
#[derive(Serialize, Deserialize)]
struct KeyLine(String, String, Version, #[serde(default)] u64);

/// Anything else, as an object with one field.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum OtherLine {
    /// The revision of the last command.
    Revision(u64),
    /// A lease: its id, its time to live, and when it ends.
    Lease(u64, u64, u64),
    /// A lease, and its owner.
    Owner(u64, String),
    /// A lease, and a key that disappears with it.
    Leased(u64, String),
}

enum Line {
    Key(KeyLine),
    Other(OtherLine),
}

impl KvState {
    /// Counts the keys in a snapshot.
    ///
    /// # Errors
    /// If it is not one.
    pub fn count_keys(snapshot: &mut dyn Read) -> io::Result<u64> {
        let mut keys = 0;
        for_each_line(snapshot, |line| keys += u64::from(matches!(line, Line::Key(_))))?;
        Ok(keys)
    }

    /// Moves keys into the store, and their names to `names`.
    fn restore_keys(&mut self, keys: &mut Vec<KeyLine>, names: &mut Vec<CompactString>) {
        self.store.prefetch(keys.iter().map(|key| key.0.as_str()));
        for KeyLine(key, value, version, revision) in keys.drain(..) {
            self.store.insert(&key, Found { value: &value, version, revision });
            self.sum = self.sum.wrapping_add(record_hash(&key, &value, version));
            self.escape_bytes += escapes(&key) + escapes(&value);
            names.push(key.into());
        }
    }
}

/// Makes a set of all names at once, which is faster than inserting them one by one.
fn sorted(mut names: Vec<CompactString>) -> BTreeSet<CompactString> {
    if names.len() >= NAMES_FOR_TWO_THREADS {
        let half = names.len() / 2;
        let (first, second) = names.split_at_mut(half);
        std::thread::scope(|scope| {
            // The set sorts whatever is left, and merges halves that are in order.
            let _optional = std::thread::Builder::new().spawn_scoped(scope, || first.sort_unstable());
            second.sort_unstable();
        });
    }
    BTreeSet::from_iter(names)
}

impl Snapshot for KvState {
    fn snapshot(&self) -> Box<dyn Read + Send> {
        let leases = self.leases.clone();
        let revision = self.revision;
        let others = std::iter::once_with(move || {
            let mut lines = Vec::new();
            write_line(&mut lines, &OtherLine::Revision(revision));
            leases.all().for_each(|(id, ttl, due)| write_line(&mut lines, &OtherLine::Lease(id, ttl, due)));
            leases.owners().for_each(|(id, owner)| write_line(&mut lines, &OtherLine::Owner(id, owner.to_owned())));
            leases.keys().for_each(|(id, key)| write_line(&mut lines, &OtherLine::Leased(id, key.to_owned())));
            lines
        });
        let keys = self.store.freeze().map(|part| {
            let mut lines = Vec::with_capacity(part.bytes());
            part.entries().for_each(|(key, found)| write_key(&mut lines, key, found));
            lines
        });
        // The leases come after their keys.
        Box::new(Pieces { pieces: keys.chain(others), piece: io::Cursor::default() })
    }

    fn snapshot_bytes_estimate(&self) -> Option<u64> {
        Some(self.store.bytes() + self.escape_bytes + (KEY_OVERHEAD_BYTES * self.store.len()) as u64)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut state = Self { events: Arc::clone(&self.events), ..Self::default() };
        let (mut names, mut keys, mut bytes) = (Vec::new(), Vec::new(), 0);
        for_each_line(snapshot, |line| match line {
            // Version 0 marks a missing key, which must stay out of `names`.
            Line::Key(KeyLine(_, _, 0, _)) => {}
            Line::Key(key) => {
                bytes += KEY_OVERHEAD_BYTES + key.0.len() + key.1.len();
                keys.push(key);
                if bytes >= GROUP_BYTES {
                    state.restore_keys(&mut keys, &mut names);
                    bytes = 0;
                }
            }
            Line::Other(OtherLine::Revision(last)) => state.revision = last,
            Line::Other(OtherLine::Lease(id, ttl_ms, due_ms)) => state.leases.restore(id, ttl_ms, due_ms),
            Line::Other(OtherLine::Owner(id, owner)) => state.leases.set_owner(id, &owner),
            Line::Other(OtherLine::Leased(id, key)) => state.leases.attach(&key, Some(id)),
        })?;
        state.restore_keys(&mut keys, &mut names);
        state.events.restart(state.revision);
        state.names = sorted(names);
        *self = state;
        Ok(())
    }

    fn note_restored(&mut self, revision: u64) {
        // The revisions in between are those of another cluster, whose changes this one never had.
        if revision.saturating_sub(self.revision) >= REVISION_JUMP_MIN {
            self.events.restart(revision);
        }
    }

    fn check_snapshot(snapshot: &mut dyn Read) -> io::Result<()> {
        for_each_line(snapshot, |_| {})
    }

    fn add_to_digest(&self, digest: &mut Digest) {
        digest.add("keys", &self.sum);
        digest.add("leases", &self.leases.outline());
    }
}

/// Writes a [`KeyLine`]. Texts without escapes are copied, whereas serde would look up each byte.
fn write_key(lines: &mut Vec<u8>, key: &str, Found { value, version, revision }: Found<'_>) {
    if has_escapes(key) || has_escapes(value) {
        return write_line(lines, &(key, value, version, revision));
    }
    for part in ["[\"", key, "\",\"", value, "\","] {
        lines.extend(part.as_bytes());
    }
    write_json(lines, &version, ",");
    write_json(lines, &revision, "]\n");
}

fn write_line(lines: &mut Vec<u8>, line: &impl Serialize) {
    write_json(lines, line, "\n");
}

fn write_json(lines: &mut Vec<u8>, value: &impl Serialize, end: &str) {
    serde_json::to_writer(&mut *lines, value).expect("strings and numbers are valid JSON");
    lines.extend(end.as_bytes());
}

/// Calls `take` for each line of a snapshot.
fn for_each_line(snapshot: &mut dyn Read, mut take: impl FnMut(Line)) -> io::Result<()> {
    let mut snapshot = BufReader::new(snapshot);
    let mut line = Vec::new();
    loop {
        line.clear();
        if (&mut snapshot).take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
            return Ok(());
        }
        if line.len() as u64 == LINE_BYTES_MAX {
            let message = format!("a key takes more than {LINE_BYTES_MAX} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        take(match line.first() {
            Some(b'{') => Line::Other(serde_json::from_slice(&line)?),
            _ => Line::Key(serde_json::from_slice(&line)?),
        });
    }
}

/// Reads one piece after the other. Each is made only when the reader gets there, so that the whole snapshot is never
/// in memory.
struct Pieces<I> {
    pieces: I,
    piece: io::Cursor<Vec<u8>>,
}

impl<I: Iterator<Item = Vec<u8>>> Read for Pieces<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.piece.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            match self.pieces.next() {
                Some(piece) => self.piece = io::Cursor::new(piece),
                None => return Ok(0),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_of_many_groups_comes_back_with_its_names_in_order() {
        // Some names are too long to be stored in place.
        let name = |number: usize| format!("{:01$}", number.wrapping_mul(7_919) % 100_003, number % 40);
        let names: BTreeSet<String> = (0..NAMES_FOR_TWO_THREADS + 7).map(name).collect();
        let mut lines = Vec::new();
        for key in (0..NAMES_FOR_TWO_THREADS + 7).map(name) {
            write_key(&mut lines, &key, Found { value: &key, version: 1, revision: 1 });
        }
        let mut state = KvState::default();
        assert!(state.restore(&mut &lines[..]).is_ok());
        assert!(state.names.iter().map(CompactString::as_str).eq(names.iter().map(String::as_str)));
        assert!(names.iter().all(|key| state.store.get(key) == Some((key, 1))));
    }

    #[test]
    fn keys_are_written_as_serde_writes_them() {
        for character in ('\0'..='\u{100}').chain(['\u{2028}', char::MAX]) {
            let text = format!("{0}{character}{0}", "x".repeat(character as usize % 70));
            for (key, value) in [(&*text, ""), ("key", &*text)] {
                let (mut copied, mut encoded) = (Vec::new(), Vec::new());
                write_key(&mut copied, key, Found { value, version: 3, revision: u64::MAX });
                write_line(&mut encoded, &KeyLine(key.into(), value.into(), 3, u64::MAX));
                assert_eq!(copied, encoded, "{character:?}");
            }
        }
    }
}
