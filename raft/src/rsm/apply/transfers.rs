//! Sends a full snapshot to a follower, although the file on the disk is only a checkpoint.
//!
//! The full snapshot is made while the follower reads it, from the checkpoint and a view of the base. So it needs no
//! disk, but can only be read forward.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use traitwire::sync::Mutex;

use crate::SnapshotReader;
use crate::pipe::read_ahead;
use crate::rows::{FrozenRows, RowStore};
use crate::rsm::state::header::{Reader, SnapshotHeader};
use crate::services::raft::{NodeId, SnapshotBytes, SnapshotMeta};
use crate::storage::{Piece, SnapshotSender, Snapshots, StorageError};

/// A transfer keeps old files of the base on the disk, so it begins again after this time.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// A transfer is dropped after this time without a read, since its follower is probably gone.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// A follower gets one piece at a time. The rows of the next one, which has at most this size by default, are merged
/// while it receives and writes the last.
const READ_AHEAD_BYTES: usize = 1 << 20;

pub(in crate::rsm) struct Transfers {
    files: Arc<dyn Snapshots>,
    store: Arc<RowStore>,
    followers: Mutex<BTreeMap<NodeId, Follower>>,
}

struct Follower {
    last_read: Instant,
    /// It has a lock of its own, so that a slow read for one follower does not delay the others.
    transfer: Arc<Mutex<Option<Transfer>>>,
}

struct Transfer {
    meta: SnapshotMeta,
    began: Instant,
    /// Where `buffer` begins in the snapshot.
    offset: u64,
    /// The bytes that were read last. They are sent again if their reply is lost.
    buffer: Vec<u8>,
    /// The snapshot after those bytes.
    unread: Reader,
}

impl Transfers {
    pub(in crate::rsm) fn new(files: Arc<dyn Snapshots>, store: Arc<RowStore>) -> Self {
        Self { files, store, followers: Mutex::default() }
    }

    /// The slot for the transfer to a node. This also drops the idle transfers to others.
    fn slot_of(&self, node: NodeId) -> Arc<Mutex<Option<Transfer>>> {
        let mut followers = self.followers.lock();
        let transfer = followers.remove(&node).map(|follower| follower.transfer).unwrap_or_default();
        followers.retain(|_, follower| follower.last_read.elapsed() < IDLE_MAX);
        followers.insert(node, Follower { last_read: Instant::now(), transfer: transfer.clone() });
        transfer
    }

    /// Reads up to `bytes_max` bytes at `offset`, and returns them and whether they end the snapshot. It continues the
    /// transfer in the slot if it can, and begins a new one otherwise. A transfer whose read fails is dropped.
    fn read_piece(
        &self,
        slot: &mut Option<Transfer>,
        meta: &SnapshotMeta,
        offset: u64,
        bytes_max: usize,
    ) -> io::Result<(SnapshotBytes, bool)> {
        // A transfer of another snapshot, or one that is too old, is dropped.
        slot.take_if(|transfer| transfer.meta != *meta || transfer.began.elapsed() >= TRANSFER_TIME_MAX);
        let mut transfer = match slot.take_if(|transfer| transfer.offset <= offset) {
            Some(transfer) => transfer,
            // An earlier piece needs a new transfer. The old one stays if that cannot begin: the request may be a late
            // one.
            None => self.begin(meta)?,
        };
        let piece = transfer.piece(offset, bytes_max)?;
        *slot = Some(transfer);
        Ok(piece)
    }

    fn begin(&self, meta: &SnapshotMeta) -> io::Result<Transfer> {
        let unread = self.full_snapshot(meta)?;
        Ok(Transfer { meta: meta.clone(), began: Instant::now(), offset: 0, buffer: Vec::new(), unread })
    }

    /// The snapshot with all rows. Fails with `NotFound` if the base has moved on to a newer checkpoint.
    fn full_snapshot(&self, meta: &SnapshotMeta) -> io::Result<Reader> {
        let open_file = || SnapshotReader::new(self.files.clone(), meta.clone());
        let mut checkpoint = open_file();
        let header = SnapshotHeader::read(&mut checkpoint)?;
        let tables_header = header.tables_header();
        if tables_header.is_full() {
            return Ok(Box::new(open_file()));
        }
        // The plain state, which is all but the rows of tables, is copied as it is. The changes in the checkpoint are
        // merged with the base, and the resulting rows take their place.
        let mut plain_bytes = Vec::new();
        header.read_plain(&mut checkpoint, &mut |plain| plain.read_to_end(&mut plain_bytes))?;
        let rows = FrozenRows::from_checkpoint(&self.store, (meta.last_index, &tables_header), &mut checkpoint)?;
        let rows = rows.ok_or(io::ErrorKind::NotFound)?;
        let (full_header, rows) = rows.full_snapshot();
        let rows = Box::new(read_ahead(rows, READ_AHEAD_BYTES)?);
        Ok(Box::new(header.into_snapshot(Box::new(io::Cursor::new(plain_bytes)), Some((full_header, rows)))))
    }
}

impl Transfer {
    /// Up to `bytes_max` bytes from an offset that is not before the last one, and whether they are the last.
    fn piece(&mut self, offset: u64, bytes_max: usize) -> io::Result<(SnapshotBytes, bool)> {
        self.skip_to(offset)?;
        // One more byte tells whether the piece is the last.
        let missing = (bytes_max + 1).saturating_sub(self.buffer.len());
        self.unread.by_ref().take(missing as u64).read_to_end(&mut self.buffer)?;
        let is_last = self.buffer.len() <= bytes_max;
        let piece = self.buffer[..bytes_max.min(self.buffer.len())].to_vec();
        Ok((SnapshotBytes(piece.into()), is_last))
    }

    /// Drops the bytes before an offset: first from the buffer, and then from the unread snapshot.
    fn skip_to(&mut self, offset: u64) -> io::Result<()> {
        let skipped = offset - self.offset;
        let buffered = skipped.min(self.buffer.len() as u64);
        self.offset = offset;
        self.buffer.drain(..buffered as usize);
        io::copy(&mut self.unread.by_ref().take(skipped - buffered), &mut io::sink())?;
        Ok(())
    }
}

impl SnapshotSender for Transfers {
    /// Reads a piece of the full snapshot for the follower `to`, and says whether it is the last. `Ok(None)` tells the
    /// caller that this snapshot cannot be sent any more.
    fn read(&self, to: NodeId, meta: &SnapshotMeta, offset: u64, bytes_max: usize) -> Piece {
        // Without a base, the file holds all rows. But a follower that has a transfer continues with that.
        if !self.store.has_files() && !self.followers.lock().contains_key(&to) {
            return self.files.read(meta, offset, bytes_max);
        }
        // A damaged base cannot supply all rows.
        if self.store.damage().is_some() {
            return Ok(None);
        }
        let slot = self.slot_of(to);
        let piece = self.read_piece(&mut slot.lock(), meta, offset, bytes_max);
        // An error in reading the checkpoint's file wraps a `StorageError`, which `downcast` returns as `Ok`.
        match piece.map_err(io::Error::downcast::<StorageError>) {
            Ok(piece) => Ok(Some(piece)),
            Err(Ok(error_of_checkpoint)) => Err(error_of_checkpoint),
            // A newer snapshot has come, or the base has noted its damage.
            Err(Err(_)) => Ok(None),
        }
    }

    fn release(&self) {
        self.followers.lock().clear();
    }
}
