//! How far a node has come with a snapshot that it receives or loads, which can take minutes.

use std::io::{self, Read};
use std::sync::Arc;

use traitwire::sync::Mutex;

use crate::services::raft::Index;
use traitwire_raft_client::services::rsm::{LoadStep, SnapshotLoad};

/// The progress of the last such snapshot. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Loading(Arc<Mutex<Option<SnapshotLoad>>>);

impl Loading {
    pub(crate) fn note(&self, index: Index, step: LoadStep, bytes: u64) {
        *self.0.lock() = Some(SnapshotLoad::new(index, step, bytes));
    }

    /// The progress, unless the state has passed that snapshot.
    pub fn beyond(&self, applied: Index) -> Option<SnapshotLoad> {
        self.0.lock().filter(|load| load.index > applied)
    }

    /// Wraps a snapshot in a reader that notes how much of it was loaded.
    pub fn follow<R: Read>(&self, index: Index, snapshot: R) -> impl Read + use<R> {
        Followed { snapshot, index, bytes: 0, loading: self.clone() }
    }
}

struct Followed<R> {
    snapshot: R,
    index: Index,
    bytes: u64,
    loading: Loading,
}

impl<R: Read> Read for Followed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.snapshot.read(buffer)?;
        self.bytes += count as u64;
        self.loading.note(self.index, LoadStep::Loading, self.bytes);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_shows_until_the_state_has_reached_it() {
        let loading = Loading::default();
        let mut snapshot = loading.follow(7, &[0; 100][..]);
        for bytes in [30, 60] {
            snapshot.read_exact(&mut [0; 30]).unwrap();
            assert_eq!(loading.beyond(6), Some(SnapshotLoad::new(7, LoadStep::Loading, bytes)));
        }
        assert_eq!(loading.beyond(7), None);
    }
}
