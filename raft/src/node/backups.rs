//! The backups that clients are reading from this node.
//!
//! A backup reads the node's state from memory, frozen when the backup begins. It writes nothing to the node's disk,
//! and so works even if that is full. A command that changes a part of the state copies this part first if a backup has
//! yet to read it. Each backup can therefore take as much memory as the state, and a node serves only one or two.
//! It ends them if that memory runs short.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::{Arc, MutexGuard, Weak};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, sleep_until};
use traitwire::log::LogThrottle;
use traitwire::sync::Mutex;
use traitwire::{Code, RpcError, RpcResult};

use crate::RaftHandle;
use crate::rsm::{HeldAtFreeze, backups_max, memory_limit};
use crate::services::backup::{BackupPiece, ReadBackupArgs};
use crate::services::raft::SnapshotBytes;

/// How long a node keeps a backup that nobody reads.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// How long a node keeps a backup in any case.
const KEPT_MAX: Duration = Duration::from_secs(6 * 60 * 60);
/// How often a backup looks at the memory of its node. Commands replace some megabytes in this time.
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The size of a piece. It is small because the thread that serves all other calls encodes it.
const PIECE_BYTES: usize = 256 << 10;
/// After each piece, a backup rests for as long as reading it took, but at most this. So it takes at most half of a
/// core and of the disk, and less when commands keep those busy.
const REST_MAX: Duration = Duration::from_millis(100);
/// The ids of backups, which JavaScript can represent exactly.
const IDS: std::ops::Range<u64> = 1..1 << 53;

/// Limits the log lines about backups, because any client can begin one.
static LOG: LogThrottle = LogThrottle::new(Duration::from_secs(1));

/// The backups of one node.
pub(super) struct Backups {
    /// A permit for each backup that may still begin.
    slots: Arc<Semaphore>,
    slot_count: usize,
    running: Mutex<BTreeMap<u64, Arc<Running>>>,
}

/// A backup that is being read.
struct Running {
    began: Instant,
    read_at: Mutex<Instant>,
    stream: Arc<tokio::sync::Mutex<Stream>>,
    _slot: OwnedSemaphorePermit,
}

impl Default for Backups {
    fn default() -> Self {
        Self::with_slots(backups_max(memory_limit()))
    }
}

impl Backups {
    fn with_slots(count: usize) -> Self {
        Self { slots: Arc::new(Semaphore::new(count)), slot_count: count, running: Mutex::default() }
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Running>>> {
        self.running.lock()
    }

    /// Ends a backup. Returns whether it was still there.
    pub(super) fn end(&self, backup: u64) -> bool {
        self.running().remove(&backup).is_some()
    }

    /// Reserves room for a backup.
    pub(super) fn reserve(&self) -> RpcResult<OwnedSemaphorePermit> {
        self.slots.clone().try_acquire_owned().map_err(|_| {
            let limit = self.slot_count;
            let message = format!(
                "this node already serves as many backups as it can, {limit}: wait until one ends, or ask another node"
            );
            RpcError::resource_exhausted(message).not_executed()
        })
    }

    /// Keeps a backup while a client reads it, and returns its id.
    pub(super) fn insert(self: &Arc<Self>, slot: OwnedSemaphorePermit, state: Box<dyn Read + Send>) -> u64 {
        let now = Instant::now();
        let running = Arc::new(Running {
            began: now,
            read_at: Mutex::new(now),
            stream: Arc::new(tokio::sync::Mutex::new(Stream::new(state))),
            _slot: slot,
        });
        let backup = {
            let mut all = self.running();
            let free = std::iter::repeat_with(|| fastrand::u64(IDS)).find(|id| !all.contains_key(id));
            let backup = free.expect("few ids are taken");
            all.insert(backup, running.clone());
            backup
        };
        // Weak references: the task must keep neither a backup that has ended nor the node alive.
        tokio::spawn(end_when_abandoned(Arc::downgrade(self), backup, Arc::downgrade(&running)));
        if let Some(held) = HeldAtFreeze::now() {
            tokio::spawn(end_when_outgrown(Arc::downgrade(self), backup, Arc::downgrade(&running), held));
        }
        backup
    }

    /// Reads a piece of a backup on a thread that may block, once the rest after the last piece is over.
    /// Postpones the expiry of the backup. If the state cannot be read, the backup ends.
    pub(super) async fn read(&self, raft: &RaftHandle, args: ReadBackupArgs) -> RpcResult<BackupPiece> {
        let ReadBackupArgs { backup, offset } = args;
        let running = self.running().get(&backup).cloned().ok_or_else(|| {
            let message = format!(
                "backup {backup} does not exist: it was not read for {IDLE_MAX:?}, the node has restarted or run \
                 short of memory, or a load balancer has picked another node. Begin a new one"
            );
            RpcError::new(Code::NotFound, message).not_executed()
        })?;
        running.touch();
        let mut stream = running.stream.clone().lock_owned().await;
        // The last piece is encoded and sent during the rest. Even a timer that is due would wait for the next tick.
        if Instant::now() < stream.rests_until {
            sleep_until(stream.rests_until).await;
        }
        let read = raft.on_blocking_thread(move || {
            let began = Instant::now();
            let piece = stream.piece(offset);
            stream.rests_until = Instant::now() + rest_after(began.elapsed(), began - stream.rests_until);
            piece
        });
        let piece = read.await.map_err(|error| RpcError::internal(error.to_string()))?;
        let piece = piece.inspect_err(|error| {
            // The rest of the state cannot be read either. Other errors are the caller's, who can try again.
            if error.code() == Code::DataLoss {
                self.running().remove(&backup);
            }
        })?;
        running.touch();
        Ok(piece)
    }
}

/// How long to rest after reading a piece for the time `work`. The last rest has lasted `overrun` longer than it had
/// to, as it does if the timer or a thread is late, and this one is shorter by that.
fn rest_after(work: Duration, overrun: Duration) -> Duration {
    work.min(REST_MAX).saturating_sub(overrun)
}

/// Ends a backup once it has expired. Returns when the backup has ended, for whatever reason.
async fn end_when_abandoned(backups: Weak<Backups>, backup: u64, running: Weak<Running>) {
    while let Some(expires_at) = running.upgrade().map(|running| running.expires_at()) {
        sleep_until(expires_at).await;
        let Some(backups) = backups.upgrade() else { return };
        let Some(running) = running.upgrade() else { return };
        if Instant::now() < running.expires_at() {
            // A piece was read in the meantime.
            continue;
        }
        let was_running = backups.end(backup);
        if was_running {
            log_throttled(|| tracing::warn!(backup, "ended an abandoned backup"));
        }
    }
}

/// Ends a backup once it may have taken too much memory. Returns when the backup has ended, for whatever reason.
async fn end_when_outgrown(backups: Weak<Backups>, backup: u64, running: Weak<Running>, held: HeldAtFreeze) {
    while running.strong_count() > 0 {
        if held.is_outgrown() {
            if backups.upgrade().is_some_and(|backups| backups.end(backup)) {
                log_throttled(|| tracing::warn!(backup, "ended a backup, because the node has run short of memory"));
            }
            return;
        }
        sleep(MEMORY_CHECK_INTERVAL).await;
    }
}

impl Running {
    /// Notes that a client is reading the backup, which postpones its expiry.
    fn touch(&self) {
        *self.read_at.lock() = Instant::now();
    }

    /// When the backup ends if nobody reads it before.
    fn expires_at(&self) -> Instant {
        let idle_until = *self.read_at.lock() + IDLE_MAX;
        idle_until.min(self.began + KEPT_MAX)
    }
}

/// A state that is read piece by piece.
struct Stream {
    /// The rest of the state. `None` once the last piece was read, which frees the frozen state.
    state: Option<Box<dyn Read + Send>>,
    /// The offset of the last piece, which is kept in case its reply was lost.
    last_offset: u64,
    last: Option<BackupPiece>,
    /// The checksum of all pieces so far.
    crc: crc32fast::Hasher,
    /// When the next piece may be read.
    rests_until: Instant,
}

impl Stream {
    fn new(state: Box<dyn Read + Send>) -> Self {
        Self {
            state: Some(state),
            last_offset: 0,
            last: None,
            crc: crc32fast::Hasher::new(),
            rests_until: Instant::now(),
        }
    }

    /// The piece at an offset, which is either the next one or a repetition of the last one.
    fn piece(&mut self, offset: u64) -> RpcResult<BackupPiece> {
        let next_offset = match &self.last {
            Some(piece) if offset == self.last_offset => return Ok(piece.clone()),
            Some(piece) => self.last_offset + piece.data.0.len() as u64,
            None => 0,
        };
        let state = match &mut self.state {
            Some(state) if offset == next_offset => state,
            Some(_) | None => {
                let message = format!("`offset` must be {next_offset} or {}, not {offset}", self.last_offset);
                return Err(RpcError::new(Code::OutOfRange, message).not_executed());
            }
        };
        let mut data = Vec::with_capacity(PIECE_BYTES);
        if let Err(error) = state.take(PIECE_BYTES as u64).read_to_end(&mut data) {
            return Err(RpcError::new(Code::DataLoss, format!("cannot read the state: {error}")));
        }
        let last = data.len() < PIECE_BYTES;
        if last {
            self.state = None;
        }
        self.crc.update(&data);
        let piece = BackupPiece { data: SnapshotBytes(data.into()), crc: self.crc.clone().finalize(), last };
        self.last_offset = offset;
        self.last = Some(piece.clone());
        Ok(piece)
    }
}

/// Calls `write`, which logs a line about backups, unless another such line was logged less than a second ago.
pub(super) fn log_throttled(write: impl FnOnce()) {
    if LOG.permit().is_some() {
        write();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tokio::time::sleep;

    use super::*;

    fn stream(bytes: usize) -> (Vec<u8>, Stream) {
        let state: Vec<u8> = (0..bytes).map(|place| place.to_le_bytes()[0]).collect();
        (state.clone(), Stream::new(Box::new(std::io::Cursor::new(state))))
    }

    #[test]
    fn each_piece_can_be_read_again_until_the_next_one_is() {
        for bytes in [0, 1, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 3 * PIECE_BYTES + 9] {
            let (state, mut stream) = stream(bytes);
            let mut read = Vec::new();
            loop {
                let offset = read.len() as u64;
                let piece = stream.piece(offset).unwrap();
                assert_eq!(stream.piece(offset).unwrap(), piece, "it is lost on its way and asked for again");
                for elsewhere in
                    [offset + 1, u64::MAX].into_iter().filter(|it| *it != offset + piece.data.0.len() as u64)
                {
                    assert_eq!(stream.piece(elsewhere).unwrap_err().code(), Code::OutOfRange);
                }
                read.extend(&piece.data.0);
                assert_eq!(piece.crc, crc32fast::hash(&read));
                if piece.last {
                    break;
                }
            }
            assert!(read == state, "{bytes}");
        }
    }

    #[test]
    fn a_rest_is_as_long_as_the_work_less_what_the_last_one_has_overrun() {
        let ms = Duration::from_millis;
        for (work, overrun, rest) in [(4, 0, 4), (4, 1, 3), (4, 9, 0), (500, 0, 100), (500, 30, 70)] {
            assert_eq!(rest_after(ms(work), ms(overrun)), ms(rest), "{work} ms of work, {overrun} ms overrun");
        }
    }

    fn insert(backups: &Arc<Backups>) -> u64 {
        backups.insert(backups.reserve().unwrap(), Box::new(std::io::empty()))
    }

    #[tokio::test(start_paused = true)]
    async fn backups_are_few_and_end_when_nobody_reads_them() {
        let backups = Arc::new(Backups::with_slots(2));
        let first = insert(&backups);
        let second = insert(&backups);
        let refused = backups.reserve().unwrap_err();
        assert_eq!(refused.code(), Code::ResourceExhausted);
        assert_eq!(refused.executed(), traitwire::Executed::No);

        sleep(IDLE_MAX / 2).await;
        backups.running()[&second].touch();
        sleep(IDLE_MAX / 2 + Duration::from_millis(1)).await;
        assert!(!backups.running().contains_key(&first), "nobody has read it");
        assert!(backups.running().contains_key(&second), "it was read");
        let third = insert(&backups);
        assert!(backups.running().contains_key(&third));

        // However often it is read, a backup ends.
        let kept = backups.running()[&second].began + KEPT_MAX;
        while Instant::now() < kept {
            assert!(backups.running().contains_key(&second));
            backups.running()[&second].touch();
            sleep(IDLE_MAX / 2).await;
        }
        sleep(Duration::from_millis(1)).await;
        assert!(backups.running().is_empty());
        assert_eq!(backups.slots.available_permits(), 2);
    }

    /// A node that has ended leaves no task behind.
    #[tokio::test(start_paused = true)]
    async fn backups_end_with_their_node() {
        let backups = Arc::new(Backups::with_slots(2));
        insert(&backups);
        let slots = backups.slots.clone();
        drop(backups);
        assert_eq!(slots.available_permits(), 2);
    }
}
