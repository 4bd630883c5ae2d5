//! The applied marker: how far a node has applied the log, and the digests of what it has replied and stored since
//! the last confirmed check.
//!
//! Checks come about once a second. With this file, the next start also notices a changed reply to the very last
//! command. It is `answers.json`, one line that is overwritten in place and never synced:
//! `{"format":1,"crc32":N,"answered":{…}}`. An old file makes that check shorter. Without an intact file, the node
//! starts unchecked, and exits at the first check in its log that it disagrees with.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::core::Restored;
use crate::rsm::checks::tracker::{CheckState, HashedState};
use crate::rsm::guard::comeback::binds_next_binary;
use crate::rsm::guard::differences::SavedDifferences;
use crate::rsm::machine::digest::{DIGEST_FORMAT, Sums};
use crate::rsm::state::AppliedState;
use crate::rsm::state::dropped::KnownFields;
use crate::services::raft::{Incarnation, Index, Term};
use crate::storage::disk::APPLIED_MARKER_NAME;
use crate::storage::{Disk, StorageError, format};

const FORMAT: u32 = 1;

/// The most that is read of the file. Its three digests with all their fields take less.
const FILE_BYTES_MAX: usize = 2 << 20;

/// The marker of a small service fits into this.
const USUAL_FILE_BYTES: usize = 4 << 10;

/// Under load, the file is written once in this time, so that it costs a command next to nothing.
const INTERVAL: Duration = Duration::from_millis(20);

/// After a quiet time, this many writes need not wait. So the marker of a few commands in a row is exact at once.
const BURST: u32 = 64;

/// The line of the file, as it is read.
#[derive(Deserialize)]
struct Envelope {
    format: u32,
    crc32: u32,
    #[serde(rename = "answered")]
    marker: Box<RawValue>,
}

/// The content of the file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::rsm) struct AppliedMarker {
    incarnation: Incarnation,
    /// See [`binary_id`](crate::rsm::guard::binary::binary_id).
    #[serde(rename = "program")]
    pub(in crate::rsm) binary: u64,
    /// The last applied entry.
    pub(in crate::rsm) index: Index,
    term: Term,
    /// The format of `replies`.
    #[serde(rename = "digests")]
    pub(super) digest_format: u32,
    /// The first entry in `replies`; 0 if there is none to check.
    #[serde(rename = "first")]
    pub(super) first_reply: Index,
    pub(super) replies: Sums,
    /// A marker of release 0.1.3 lacks this.
    #[serde(default)]
    pub(in crate::rsm) fields: KnownFields,
    /// One of release 0.1.4 lacks this too.
    #[serde(default)]
    pub(in crate::rsm) data: Option<DataRecord>,
}

/// What a node has recorded of its data, beside its replies.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::rsm) struct DataRecord {
    /// The changes to rows that no quorum has matched, up to the marked entry.
    pub(super) rows: Sums,
    pub(in crate::rsm) state: Option<HashedState>,
    pub(in crate::rsm) differences: SavedDifferences,
    /// Whether the binary has decoded all stored rows, and found none that it cannot read.
    pub(in crate::rsm) is_audited: bool,
    /// The fields whose data a start has agreed to drop. The newest snapshot may still have it.
    pub(in crate::rsm) dropped_fields: BTreeSet<String>,
}

impl AppliedMarker {
    /// Reads the file. `None` unless it is intact and belongs to this log.
    ///
    /// # Errors
    /// If a later release has written it.
    pub(in crate::rsm) fn read(
        disk: &dyn Disk,
        incarnation: Incarnation,
        log: &Restored,
    ) -> Result<Option<Self>, StorageError> {
        let mut bytes = vec![0; FILE_BYTES_MAX];
        let Ok(length) = disk.open(APPLIED_MARKER_NAME).and_then(|file| file.read_at(&mut bytes, 0)) else {
            return Ok(None);
        };
        // The end of a longer, older line may follow.
        let line = bytes[..length].split(|byte| *byte == b'\n').next().unwrap_or_default();
        let envelope = serde_json::from_slice(line).ok().filter(Envelope::is_intact);
        // The checksum does not cover the format's number. If that is one bit away from ours (`is_flipped`) and the
        // rest is intact, the file is damaged, and must not look like one of a later release.
        if envelope.as_ref().is_some_and(|envelope| format::is_flipped(envelope.format, FORMAT)) {
            return Ok(None);
        }
        // This fails only for a higher format. It reads the line itself, since a later envelope may look different.
        if let Err(error) = format::check(line, FORMAT) {
            return Err(StorageError::Foreign { path: disk.path(APPLIED_MARKER_NAME), what: error.to_string() });
        }
        let Some(envelope) = envelope else { return Ok(None) };
        let Ok(marker) = serde_json::from_str::<Self>(envelope.marker.get()) else { return Ok(None) };
        // A marker of another incarnation was written for another log.
        if marker.incarnation != incarnation || !marker.is_in(log) {
            return Ok(None);
        }
        Ok(Some(marker))
    }

    /// Whether the log or its snapshot has the marked entry. A node may apply an entry before its own disk has it.
    fn is_in(&self, log: &Restored) -> bool {
        if log.snapshot.as_ref().is_some_and(|snapshot| snapshot.last_index >= self.index) {
            return true;
        }
        let offset = self.index.checked_sub(log.first_in_memory());
        // An index and a term identify an entry. Older entries are evicted from memory, which keeps only the term of
        // each span of them.
        let term = match offset.and_then(|offset| log.entries.get(offset as usize)) {
            Some(entry) => Some(entry.term),
            None => log.evicted.span_from(self.index).map(|span| span.term),
        };
        term == Some(self.term)
    }

    /// Overwrites the start of the file with this marker, or creates the file. Does not sync it.
    fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        let mut marker = Vec::with_capacity(USUAL_FILE_BYTES);
        serde_json::to_writer(&mut marker, self)?;
        let head = format!(r#"{{"format":{FORMAT},"crc32":{},"answered":"#, crc32fast::hash(&marker));
        let line = [head.as_bytes(), &marker, b"}\n"].concat();
        let file = disk.open(APPLIED_MARKER_NAME).or_else(|_| disk.create(APPLIED_MARKER_NAME))?;
        file.write_at(&line, 0)
    }
}

impl Envelope {
    fn is_intact(&self) -> bool {
        crc32fast::hash(self.marker.get().as_bytes()) == self.crc32
    }
}

/// Keeps the file of a running node up to date.
pub(in crate::rsm) struct MarkerWriter {
    disk: Arc<dyn Disk>,
    incarnation: Incarnation,
    binary: u64,
    written_index: Index,
    /// The index at which the written state was hashed.
    written_hash_index: Option<Index>,
    dropped_fields: BTreeSet<String>,
    /// The earliest time of the next write. It lags behind the clock by up to [`BURST`] intervals.
    next_write_at: Instant,
    /// Whether a write was put off until then.
    is_postponed: bool,
    latest: watch::Sender<Option<Arc<AppliedMarker>>>,
    task: JoinHandle<()>,
}

impl MarkerWriter {
    /// Spawns the task that writes the file. `binary` is that of this process, and `found` is the marker that the data
    /// directory has. The rate limit begins with a whole burst of writes allowed.
    pub(in crate::rsm) fn start(
        disk: Arc<dyn Disk>,
        incarnation: Incarnation,
        binary: u64,
        found: Option<&AppliedMarker>,
        dropped_fields: BTreeSet<String>,
    ) -> Self {
        let (latest, to_write) = watch::channel(None);
        Self {
            task: tokio::spawn(write_each(disk.clone(), to_write)),
            disk,
            incarnation,
            binary,
            written_index: found.map_or(0, |marker| marker.index),
            written_hash_index: None,
            dropped_fields,
            next_write_at: start_of_burst(Instant::now()),
            is_postponed: false,
            latest,
        }
    }

    /// When [`MarkerWriter::write_if_due`] should be called again, if it has put a write off.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.is_postponed.then_some(self.next_write_at)
    }

    /// Writes the marker of a state, unless the rate limit forbids that now. `due_at` then says when to call again.
    pub(super) fn write_if_due(&mut self, state: &AppliedState) {
        let now = Instant::now();
        self.is_postponed = now < self.next_write_at;
        if self.is_postponed {
            return;
        }
        let has_written = self.write(state);
        if has_written {
            // A token bucket: each write uses up one interval, and a quiet time saves up at most `BURST` of them.
            self.next_write_at = self.next_write_at.max(start_of_burst(now)) + INTERVAL;
        }
    }

    /// Leaves the file as it is until the next call of [`MarkerWriter::write_if_due`].
    pub(super) fn pause(&mut self) {
        self.is_postponed = false;
    }

    /// Hands the marker of a state to the task that writes it. Returns false if the state is no newer than the
    /// file.
    pub(super) fn write(&mut self, state: &AppliedState) -> bool {
        let hash_index = state.digests.hashed_state.as_ref().map(|hashed| hashed.index);
        let has_new_hash = state.position.index == self.written_index && hash_index != self.written_hash_index;
        if state.position.index <= self.written_index && !has_new_hash {
            return false;
        }
        let is_disputed = state.digests.check_state() == CheckState::Disputed;
        let binds = binds_next_binary(&state.release(), self.binary, state.guard.standing(), is_disputed);
        let replies = state.digests.unconfirmed();
        // `calls` has the indexes of the first and the last entry of each method.
        let first_call = replies.calls.values().map(|(first, _)| *first).min();
        let first_reply = if binds { first_call.unwrap_or(0) } else { 0 };
        self.written_index = state.position.index;
        self.written_hash_index = hash_index;
        self.latest.send_replace(Some(Arc::new(AppliedMarker {
            incarnation: self.incarnation,
            binary: self.binary,
            index: state.position.index,
            term: state.position.term,
            digest_format: DIGEST_FORMAT,
            first_reply,
            replies: replies.sums,
            fields: state.known_fields.clone(),
            data: Some(DataRecord {
                rows: if binds { state.digests.row_sums(&state.supported).total() } else { Sums::new() },
                state: if binds { state.digests.hashed_state.clone() } else { None },
                differences: state.guard.saved(),
                is_audited: state.handles.tables.readability.lock().are_all_readable(),
                dropped_fields: self.dropped_fields.clone(),
            }),
        })));
        true
    }

    /// Waits for the last write.
    pub(super) async fn finish(self) {
        drop(self.latest);
        // The task is cancelled only while the runtime shuts down.
        let _ = self.task.await;
    }

    /// Removes the marker of this binary, whose replies have turned out to be wrong. It would keep the right one out.
    pub(super) async fn withdraw(self) {
        let disk = self.disk.clone();
        self.finish().await;
        // The file may never have been written.
        let _ = disk.remove(APPLIED_MARKER_NAME);
    }
}

/// The value of `next_write_at` that allows a whole burst now.
fn start_of_burst(now: Instant) -> Instant {
    now.checked_sub(INTERVAL * BURST).unwrap_or(now)
}

/// Writes the latest marker whenever it changes. Those that come during a write replace each other.
async fn write_each(disk: Arc<dyn Disk>, mut to_write: watch::Receiver<Option<Arc<AppliedMarker>>>) {
    while to_write.changed().await.is_ok() {
        let Some(marker) = to_write.borrow_and_update().clone() else { continue };
        // A simulated disk never blocks, and needs no thread. The outer result is that of the thread, and the inner one
        // that of the write. A failed write only leaves the next start with less to check.
        let written = if disk.is_immediate() {
            Ok(marker.write(&*disk))
        } else {
            let disk = disk.clone();
            tokio::task::spawn_blocking(move || marker.write(&*disk)).await
        };
        if let Ok(Err(error)) = written {
            tracing::debug!(%error, "the replies since the last consistency check are not noted");
        }
    }
}
