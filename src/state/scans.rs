//! Frozen copies of all keys, which watchers read at their own pace.
//!
//! A copy keeps the values alive that are overwritten meanwhile. So there are few copies, and one is taken from its
//! reader once the changes after it are no longer kept: that watcher could not continue anyway.
//!
//! Copies of different ages cost far more than one, because a small write can duplicate all that its part has gathered
//! since the oldest of them. So a node that is short of memory keeps only one.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use traitwire::sync::Mutex;
use traitwire::{Code, RpcError, RpcResult};

use crate::store::{FrozenPart, Store};

/// The greatest number of copies.
const SCANS_MAX: usize = 32;

/// How long a further watcher waits for one of them to end.
const SCAN_WAIT_MAX: Duration = Duration::from_secs(10);

/// The rest of a copy. `None` once it was taken from its reader.
type Unread = Mutex<Option<Frozen>>;

/// The parts of a copy that are not read yet.
struct Frozen {
    parts: Box<dyn Iterator<Item = FrozenPart> + Send>,
    /// Counts toward [`SCANS_MAX`] until the copy is freed.
    _permit: OwnedSemaphorePermit,
}

/// The copies of one node.
pub(super) struct Scans {
    places: Arc<Semaphore>,
    /// Each copy with its revision.
    open: Mutex<Vec<(u64, Weak<Unread>)>>,
}

/// The reader's end of a copy.
pub(crate) struct Scan(Arc<Unread>);

impl Default for Scans {
    fn default() -> Self {
        Self { places: Arc::new(Semaphore::new(SCANS_MAX)), open: Mutex::default() }
    }
}

impl Scans {
    /// Waits until there are fewer than `SCANS_MAX` copies, and fails after `SCAN_WAIT_MAX`. The returned function
    /// makes the copy, given the store and its revision. It is a separate step so that the state is not locked during
    /// the wait.
    pub(super) async fn admit(&self) -> RpcResult<impl FnOnce(&Store, u64) -> Scan> {
        // The outer result is that of the time limit. The inner one cannot fail, because nobody closes the semaphore.
        let Ok(Ok(place)) = tokio::time::timeout(SCAN_WAIT_MAX, self.places.clone().acquire_owned()).await else {
            let message = format!("{SCANS_MAX} watchers are reading the current keys, the limit of a node");
            return Err(RpcError::unavailable(message).not_executed());
        };
        Ok(move |store: &Store, revision| {
            let frozen = Frozen { parts: Box::new(store.freeze()), _permit: place };
            let unread = Arc::new(Mutex::new(Some(frozen)));
            let mut open = self.open.lock();
            // Copies whose readers have gone are forgotten.
            open.retain(|(_, unread)| unread.strong_count() > 0);
            open.push((revision, Arc::downgrade(&unread)));
            Scan(unread)
        })
    }

    /// Frees the copies that were made before `revision`. Their readers get an error in place of the next part.
    pub(super) fn end_before(&self, revision: u64) {
        self.open.lock().extract_if(.., |(frozen_at, _)| *frozen_at < revision).for_each(|(_, unread)| end(&unread));
    }

    /// Frees all copies but one if the node `is_short` of memory. The oldest stays, so that some reader gets through.
    pub(super) fn end_newer_if(&self, is_short: impl FnOnce() -> bool) {
        if SCANS_MAX - self.places.available_permits() > 1 && is_short() {
            let mut open = self.open.lock();
            let oldest = open.iter().position(|(_, unread)| unread.strong_count() > 0);
            let kept = oldest.map_or(0, |place| place + 1);
            open.drain(kept..).for_each(|(_, unread)| end(&unread));
        }
    }
}

fn end(unread: &Weak<Unread>) {
    let Some(unread) = unread.upgrade() else { return };
    // The copy is freed after its lock is released.
    let frozen = unread.lock().take();
    drop(frozen);
}

impl Scan {
    /// The next part of the keys, or `None` after the last one. Fails if the copy was taken from this reader.
    pub(crate) fn next_part(&self) -> RpcResult<Option<FrozenPart>> {
        let mut unread = self.0.lock();
        let Some(frozen) = unread.as_mut() else {
            let message = "the keys have changed faster than they were read: begin again with `initial`";
            return Err(RpcError::new(Code::OutOfRange, message));
        };
        Ok(frozen.parts.next())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn copies_are_few_and_overtaken_ones_make_room() {
        let scans = Scans::default();
        let store = Store::new();
        let mut open = Vec::new();
        for revision in 0..SCANS_MAX as u64 {
            open.push(scans.admit().await.unwrap()(&store, revision));
        }
        assert_eq!(scans.admit().await.err().map(|error| error.code()), Some(Code::Unavailable));
        scans.end_before(2);
        assert_eq!(scans.places.available_permits(), 2, "their readers still hold them");
        let codes = open.iter().take(3).map(|scan| scan.next_part().err().map(|error| error.code()));
        assert!(codes.eq([Some(Code::OutOfRange), Some(Code::OutOfRange), None]));
        drop(open);
        assert_eq!(scans.places.available_permits(), SCANS_MAX);
    }

    #[tokio::test]
    async fn a_node_that_is_short_of_memory_keeps_the_oldest_copy_that_is_read() {
        let scans = Scans::default();
        let store = Store::new();
        let mut open = Vec::new();
        for revision in 0..4 {
            open.push(scans.admit().await.unwrap()(&store, revision));
        }
        open.remove(0);
        for (is_short, expected) in [(false, [true; 3]), (true, [true, false, false])] {
            scans.end_newer_if(|| is_short);
            assert!(open.iter().map(|scan| scan.next_part().is_ok()).eq(expected), "{is_short}");
        }
    }
}
