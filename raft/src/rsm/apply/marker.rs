//! The file in which a node notes how far it has applied the log, and the digest of its replies since the last verdict.
//!
//! Verdicts come about once a second. With this file, the next start also notices a changed reply to the very last
//! command. It is `answers.json`, one line that is overwritten in place and never synced:
//! `{"format":1,"crc32":N,"answered":{…}}`. A file that is missing, old or torn only makes that check shorter.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::core::Restored;
use crate::platform;
use crate::rsm::Digest;
use crate::rsm::checks::tracker::Standing;
use crate::rsm::machine::digest::{DIGEST_FORMAT, Sums};
use crate::rsm::state::AppliedState;
use crate::services::raft::{Incarnation, Index, Term};
use crate::storage::disk::ANSWERS_NAME;
use crate::storage::{Disk, StorageError, format};

const FORMAT: u32 = 1;

/// The most that is read of the file. A digest with all its fields takes less.
const FILE_BYTES_MAX: usize = 1 << 20;

/// Under load, the file is written once in this time.
const INTERVAL: Duration = Duration::from_millis(20);

/// After a quiet time, this many writes happen at once.
const BURST: u32 = 64;

#[derive(Serialize, Deserialize)]
struct Envelope {
    format: u32,
    crc32: u32,
    answered: Box<RawValue>,
}

/// The content of the file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::rsm) struct Answered {
    incarnation: Incarnation,
    /// See [`program_id`].
    pub(in crate::rsm) program: u64,
    /// The last applied entry.
    pub(super) index: Index,
    term: Term,
    /// The format of `replies`.
    pub(super) digests: u32,
    /// The first entry in `replies`; 0 if there is none to check.
    pub(super) first: Index,
    pub(super) replies: Sums,
}

/// Tells the executable that runs now, with its state machine, from others.
pub(in crate::rsm) fn program_id(machine_name: &str) -> u64 {
    if platform::is_simulated() {
        return 0;
    }
    let file = std::env::current_exe().and_then(std::fs::metadata).map(|file| (file.len(), file.modified().ok()));
    Digest::hash(0, format!("{file:?} {machine_name}").as_bytes())
}

impl Answered {
    /// Reads the file, if it is intact and belongs to this log.
    pub(in crate::rsm) fn read(
        disk: &dyn Disk,
        incarnation: Incarnation,
        log: &Restored,
    ) -> Result<Option<Self>, StorageError> {
        let mut bytes = vec![0; FILE_BYTES_MAX];
        let Ok(length) = disk.open(ANSWERS_NAME).and_then(|file| file.read_at(&mut bytes, 0)) else { return Ok(None) };
        let line = bytes[..length].split(|byte| *byte == b'\n').next().unwrap_or_default();
        let is_intact = |it: &Envelope| crc32fast::hash(it.answered.get().as_bytes()) == it.crc32;
        let envelope = serde_json::from_slice(line).ok().filter(is_intact);
        if envelope.as_ref().is_some_and(|it| format::is_flipped(it.format, FORMAT)) {
            return Ok(None);
        }
        format::check(line, FORMAT)
            .map_err(|error| StorageError::Foreign { path: disk.path(ANSWERS_NAME), what: error.to_string() })?;
        let answered = envelope.and_then(|it| serde_json::from_str::<Self>(it.answered.get()).ok());
        Ok(answered.filter(|it| it.incarnation == incarnation && it.is_in(log)))
    }

    fn is_in(&self, log: &Restored) -> bool {
        let in_memory = self.index.checked_sub(log.first_in_memory()).and_then(|place| log.entries.get(place as usize));
        let term = in_memory.map(|entry| entry.term).or(log.evicted.span_from(self.index).map(|span| span.term));
        term == Some(self.term) || log.snapshot.as_ref().is_some_and(|snapshot| snapshot.last_index >= self.index)
    }

    fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        let answered = serde_json::value::to_raw_value(self)?;
        let crc32 = crc32fast::hash(answered.get().as_bytes());
        let mut line = serde_json::to_vec(&Envelope { format: FORMAT, crc32, answered })?;
        line.push(b'\n');
        disk.open(ANSWERS_NAME).or_else(|_| disk.create(ANSWERS_NAME))?.write_at(&line, 0)
    }
}

/// Keeps the file of a running node up to date.
pub(in crate::rsm) struct Answers {
    disk: Arc<dyn Disk>,
    incarnation: Incarnation,
    program: u64,
    /// Whether the file is of another program. It stays until this one has shown that it agrees with the cluster, or
    /// has answered a caller, so that the other can return if it does not.
    is_inherited: bool,
    noted: Index,
    /// The earliest time of the next write.
    next_at: Instant,
    is_waiting: bool,
    latest: watch::Sender<Option<Answered>>,
    writer: JoinHandle<()>,
}

impl Answers {
    pub(in crate::rsm) fn start(
        disk: Arc<dyn Disk>,
        (incarnation, program): (Incarnation, u64),
        before: Option<&Answered>,
    ) -> Self {
        let (latest, to_write) = watch::channel(None);
        let now = Instant::now();
        Self {
            writer: tokio::spawn(write_each(disk.clone(), to_write)),
            disk,
            incarnation,
            program,
            is_inherited: before.is_some_and(|before| before.program != program),
            noted: before.map_or(0, |before| before.index),
            next_at: now.checked_sub(INTERVAL * BURST).unwrap_or(now),
            is_waiting: false,
            latest,
        }
    }

    /// When [`Answers::note`] should be called again, if something is not noted yet.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.is_waiting.then_some(self.next_at)
    }

    /// Notes the progress of a node, unless it is too early for that.
    pub(super) fn note(&mut self, replica: &AppliedState, leads: bool) {
        let now = Instant::now();
        self.is_waiting = now < self.next_at;
        if !self.is_waiting && self.note_now(replica, leads) {
            self.next_at = self.next_at.max(now.checked_sub(INTERVAL * BURST).unwrap_or(now)) + INTERVAL;
        }
    }

    /// Leaves the file as it is until the next call of [`Answers::note`].
    pub(super) fn pause(&mut self) {
        self.is_waiting = false;
    }

    /// Returns whether there was something to note.
    pub(super) fn note_now(&mut self, replica: &AppliedState, leads: bool) -> bool {
        if replica.applied <= self.noted {
            return false;
        }
        self.is_inherited &= !leads && !replica.ledger.has_agreed_on_replies;
        if self.is_inherited {
            return false;
        }
        let (replies, calls) = replica.ledger.unsettled();
        // Replies that are in dispute must not keep another program from starting.
        let is_disputed = replica.ledger.standing() == Standing::Disputed;
        let first = calls.values().map(|(first, _)| *first).min().filter(|_| !is_disputed).unwrap_or(0);
        let (incarnation, program, index, term) =
            (self.incarnation, self.program, replica.applied, replica.applied_term);
        self.noted = index;
        let answered = Answered { incarnation, program, index, term, digests: DIGEST_FORMAT, first, replies };
        self.latest.send_replace(Some(answered));
        true
    }

    /// Waits for the last write. If this program's replies have turned out to be wrong, removes them.
    pub(super) async fn end(self, is_wrong: bool) {
        drop(self.latest);
        let _cancelled = self.writer.await;
        if is_wrong && !self.is_inherited {
            let _absent = self.disk.remove(ANSWERS_NAME);
        }
    }
}

async fn write_each(disk: Arc<dyn Disk>, mut to_write: watch::Receiver<Option<Answered>>) {
    while to_write.changed().await.is_ok() {
        let (disk, Some(answered)) = (disk.clone(), to_write.borrow_and_update().clone()) else { continue };
        let (is_immediate, write) = (disk.is_immediate(), move || answered.write(&*disk));
        let written = if is_immediate { Ok(write()) } else { tokio::task::spawn_blocking(write).await };
        if let Ok(Err(error)) = written {
            tracing::debug!(%error, "the replies since the last comparison are not noted");
        }
    }
}
