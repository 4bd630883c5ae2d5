//! Sends snapshots whose rows are in the base. Each is made while it is read, from the checkpoint and a view.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use traitwire::sync::Mutex;

use crate::SnapshotReader;
use crate::rows::{FrozenRows, RowStore};
use crate::rsm::state::header::{Head, Reader};
use crate::services::raft::{NodeId, SnapshotBytes, SnapshotMeta};
use crate::storage::{Piece, SnapshotSender, Snapshots, StorageError};

/// How long a transfer may keep old files of the base.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Transfers to other nodes end after this time without a read.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// When a node has last read, and its transfer.
type Place = (Instant, Arc<Mutex<Option<Transfer>>>);

pub(in crate::rsm) struct Transfers {
    files: Arc<dyn Snapshots>,
    store: Arc<RowStore>,
    running: Mutex<BTreeMap<NodeId, Place>>,
}

struct Transfer {
    meta: SnapshotMeta,
    began: Instant,
    /// The bytes from `offset` on that were read. They are sent again if their reply is lost.
    offset: u64,
    kept: Vec<u8>,
    unread: Reader,
}

impl Transfers {
    pub(in crate::rsm) fn new(files: Arc<dyn Snapshots>, store: Arc<RowStore>) -> Self {
        Self { files, store, running: Mutex::default() }
    }

    fn place(&self, to: NodeId) -> Arc<Mutex<Option<Transfer>>> {
        let mut running = self.running.lock();
        let place = running.remove(&to).map(|(_, place)| place).unwrap_or_default();
        running.retain(|_, (read_at, _)| read_at.elapsed() < IDLE_MAX);
        running.insert(to, (Instant::now(), place.clone()));
        place
    }

    fn begin(&self, meta: &SnapshotMeta) -> io::Result<Transfer> {
        let file = || SnapshotReader::new(self.files.clone(), meta.clone());
        let mut checkpoint = file();
        let head = Head::read(&mut checkpoint)?;
        let outline = head.outline();
        let unread: Reader = if outline.is_full() {
            Box::new(file())
        } else {
            let ([mut rest, mut changes], mut copy) = (head.split(&mut checkpoint)?, Vec::new());
            rest.read_to_end(&mut copy)?;
            let rows = FrozenRows::from_checkpoint(&self.store, (meta.last_index, &outline), &mut changes)?;
            Box::new(head.write_with(
                Box::new(io::Cursor::new(copy)),
                Some(rows.ok_or(io::ErrorKind::NotFound)?.full_snapshot()),
            ))
        };
        Ok(Transfer { meta: meta.clone(), began: Instant::now(), offset: 0, kept: Vec::new(), unread })
    }
}

impl Transfer {
    fn piece(&mut self, offset: u64, bytes_max: usize) -> io::Result<(SnapshotBytes, bool)> {
        let passed = offset - std::mem::replace(&mut self.offset, offset);
        let known = passed.min(self.kept.len() as u64);
        self.kept.drain(..known as usize);
        io::copy(&mut self.unread.by_ref().take(passed - known), &mut io::sink())?;
        // One more byte tells whether the piece is the last.
        self.unread
            .by_ref()
            .take((bytes_max + 1).saturating_sub(self.kept.len()) as u64)
            .read_to_end(&mut self.kept)?;
        let piece = self.kept[..bytes_max.min(self.kept.len())].to_vec();
        Ok((SnapshotBytes(piece.into()), self.kept.len() <= bytes_max))
    }
}

impl SnapshotSender for Transfers {
    fn read(&self, to: NodeId, meta: &SnapshotMeta, offset: u64, bytes_max: usize) -> Piece {
        if !self.store.has_files() && !self.running.lock().contains_key(&to) {
            return self.files.read(meta, offset, bytes_max);
        }
        if self.store.damage().is_some() {
            return Ok(None);
        }
        let place = self.place(to);
        let mut place = place.lock();
        place.take_if(|it| it.meta != *meta || it.began.elapsed() >= TRANSFER_TIME_MAX);
        // A late request for an earlier piece leaves the transfer as it is, unless that can begin again.
        let transfer = place.take_if(|it| it.offset <= offset).map_or_else(|| self.begin(meta), Ok);
        let piece = transfer.and_then(|mut it| it.piece(offset, bytes_max).inspect(|_| *place = Some(it)));
        // Otherwise a newer snapshot has come, or the base has noted its damage.
        piece.map(Some).or_else(|error| error.downcast::<StorageError>().map_or(Ok(None), Err))
    }

    fn release(&self) {
        self.running.lock().clear();
    }
}
