//! Snapshots of the state: a line of JSON for each key, and for everything else. Their format has the version of the
//! service, which the head of the snapshot names.

mod restore;

use std::borrow::Cow;
use std::io::{self, BufRead, BufReader, Read};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use traitwire::Version;
use traitwire_raft::backup::REVISION_JUMP_MIN;
use traitwire_raft::reflect::Reflect;
use traitwire_raft::rsm::{Digest, Snapshot};

use super::json_size::has_escapes;
use super::reflected::show_state;
use super::{KEY_OVERHEAD_BYTES, KvState};
use crate::store::Found;

/// The greatest length of a line. No command is that long.
const LINE_BYTES_MAX: u64 = 4 << 20;

/// About how much of the leases is written at a time.
const PIECE_BYTES: usize = 64 << 10;

/// A key: `["colour","blue",1,7]`. Snapshots of earlier versions have no revisions.
#[derive(Serialize, Deserialize)]
struct KeyLine<'a>(#[serde(borrow)] Cow<'a, str>, #[serde(borrow)] Cow<'a, str>, Version, #[serde(default)] u64);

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

enum Line<'a> {
    Key(KeyLine<'a>),
    Other(OtherLine),
}

impl KvState {
    /// Counts the keys in a snapshot.
    ///
    /// # Errors
    /// If it is not one.
    pub fn count_keys(snapshot: &mut dyn Read) -> io::Result<u64> {
        let mut lines = Lines::new(snapshot);
        let mut keys = 0;
        while let Some(line) = lines.read()? {
            if matches!(line, Line::Key(_)) {
                keys += 1;
            }
        }
        Ok(keys)
    }

    /// The lines of a snapshot that follow the keys, as they are now.
    fn other_lines(&self) -> impl Iterator<Item = OtherLine> + Send + use<> {
        // The texts are shared, and each is copied only when its line is read.
        let leases: Vec<_> = self.leases.all().collect();
        let owners: Vec<_> = self.leases.owners().collect();
        let leased_keys: Vec<_> = self.leases.keys().collect();
        std::iter::once(OtherLine::Revision(self.revision))
            .chain(leases.into_iter().map(|(id, ttl_ms, due_ms)| OtherLine::Lease(id, ttl_ms, due_ms)))
            .chain(owners.into_iter().map(|(id, owner)| OtherLine::Owner(id, owner.to_string())))
            .chain(leased_keys.into_iter().map(|(id, key)| OtherLine::Leased(id, key.to_string())))
    }
}

impl Snapshot for KvState {
    fn snapshot(&self) -> Box<dyn Read + Send> {
        // Both iterators capture the state as it is now, but encode it only as the snapshot is read.
        let mut other_lines = self.other_lines();
        let others = std::iter::from_fn(move || {
            let mut lines = Vec::new();
            while lines.len() < PIECE_BYTES
                && let Some(line) = other_lines.next()
            {
                write_line(&mut lines, &line);
            }
            (!lines.is_empty()).then_some(lines)
        });
        let keys = self.store.freeze().map(|part| {
            // The allocator reserves megabytes for each size that a thread asks for. Rounding up keeps the sizes few.
            let mut lines = Vec::with_capacity(part.bytes().next_power_of_two());
            for (key, found) in part.entries() {
                write_key(&mut lines, key, found);
            }
            lines
        });
        // The leases come after their keys.
        Box::new(Pieces { pieces: keys.chain(others), piece: io::Cursor::default() })
    }

    fn snapshot_bytes_estimate(&self) -> Option<u64> {
        let key_overhead = (KEY_OVERHEAD_BYTES * self.store.len()) as u64;
        Some(self.store.bytes() + self.escape_bytes + self.leases.bytes() + key_overhead + self.long_key_bytes)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        // The old keys go first, or a full node would hold its state twice. Nobody reads it until a restore has
        // succeeded. The events are carried over, because watchers refer to them.
        *self = Self { events: Arc::clone(&self.events), ..Self::default() };
        restore::restore(snapshot, self)?;
        // The kept changes do not lead to this state. They are forgotten, and watchers that have missed some fail.
        self.events.restart(self.revision);
        Ok(())
    }

    fn note_restored(&mut self, revision: u64) {
        // Revisions jump when a cluster is restored from a backup. Those in between belong to the old cluster, whose
        // changes this one never had.
        if revision.saturating_sub(self.revision) >= REVISION_JUMP_MIN {
            self.events.restart(revision);
        }
    }

    fn check_snapshot(snapshot: &mut dyn Read) -> io::Result<()> {
        Self::count_keys(snapshot).map(drop)
    }

    fn reflect_state(&self, show: &mut dyn FnMut(&dyn Reflect)) {
        show_state(self, show);
    }

    /// No argument makes a command panic, so a store in memory needs no second copy.
    fn needs_undo(&self) -> bool {
        false
    }

    fn add_to_digest(&self, digest: &mut Digest) {
        digest.add_running_sum("keys", self.sum);
        digest.add("leases", &self.leases.digest_input());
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

/// Reads the lines of a snapshot.
struct Lines<'a> {
    snapshot: BufReader<&'a mut dyn Read>,
    line: Vec<u8>,
}

impl<'a> Lines<'a> {
    fn new(snapshot: &'a mut dyn Read) -> Self {
        Self { snapshot: BufReader::new(snapshot), line: Vec::new() }
    }

    /// The next line, or `None` at the end of the snapshot. A key is a JSON array, such as `["colour","blue",1,7]`, and
    /// any other line is an object, such as `{"revision":7}`.
    fn read(&mut self) -> io::Result<Option<Line<'_>>> {
        let Self { snapshot, line } = self;
        line.clear();
        let line_bytes = snapshot.take(LINE_BYTES_MAX).read_until(b'\n', line)?;
        if line_bytes as u64 == LINE_BYTES_MAX {
            let message = format!("a key takes more than {LINE_BYTES_MAX} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        Ok(match line.first() {
            None => None,
            Some(b'{') => Some(Line::Other(serde_json::from_slice(line)?)),
            Some(_) => Some(Line::Key(serde_json::from_slice(line)?)),
        })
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
    fn keys_are_written_as_serde_writes_them() {
        for character in ('\0'..='\u{100}').chain(['\u{2028}', char::MAX]) {
            let text = format!("{0}{character}{0}", "x".repeat(character as usize % 70));
            for (key, value) in [(&*text, ""), ("key", &*text)] {
                let mut copied = Vec::new();
                let mut encoded = Vec::new();
                write_key(&mut copied, key, Found { value, version: 3, revision: u64::MAX });
                write_line(&mut encoded, &KeyLine(key.into(), value.into(), 3, u64::MAX));
                assert_eq!(copied, encoded, "{character:?}");
            }
        }
    }
}
