//! The clients that read the log of a node, and how far each has come.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use traitwire::sync::Mutex;

use crate::services::raft::Index;

/// Each reader has up to a batch of entries in memory, so a node serves only this many.
pub const READERS_MAX: usize = 4;

/// How long a snapshot waits for readers, and how often it looks. One that keeps up needs a tenth of a second.
const WAIT_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub struct LogReaders(Mutex<Vec<Weak<AtomicU64>>>);

/// One reader. It counts until this is dropped.
#[derive(Debug)]
pub struct LogReader(Arc<AtomicU64>);

impl LogReaders {
    /// Adds a reader that has the entries up to `last`. `None` if there are too many.
    pub fn add(&self, last: Index) -> Option<LogReader> {
        let mut readers = self.0.lock();
        readers.retain(|reader| reader.strong_count() > 0);
        if readers.len() >= READERS_MAX {
            return None;
        }
        let position = Arc::new(AtomicU64::new(last));
        readers.push(Arc::downgrade(&position));
        Some(LogReader(position))
    }

    /// The last entry that every reader has. `None` without readers.
    pub(crate) fn slowest(&self) -> Option<Index> {
        self.0.lock().iter().filter_map(Weak::upgrade).map(|position| position.load(Ordering::Relaxed)).min()
    }

    /// Gives the readers a moment to reach an entry. The entries before a new version leave the log with the next
    /// snapshot, even if a reader lacks them, and would be a gap in every archive.
    pub(crate) async fn wait_briefly_for(&self, index: Index) {
        let give_up_at = Instant::now() + WAIT_MAX;
        while self.slowest().is_some_and(|last| last < index) && Instant::now() < give_up_at {
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl LogReader {
    /// The last entry that it has.
    pub fn last(&self) -> Index {
        self.0.load(Ordering::Relaxed)
    }

    pub fn move_to(&self, last: Index) {
        self.0.store(last, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_hangs_holds_up_a_snapshot_only_briefly() {
        let readers = LogReaders::default();
        let _reader = readers.add(7);
        let began = Instant::now();
        readers.wait_briefly_for(7).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        readers.wait_briefly_for(8).await;
        assert_eq!(began.elapsed(), WAIT_MAX);
    }

    #[test]
    fn readers_are_few_and_count_until_they_leave() {
        let readers = LogReaders::default();
        let mut connected: Vec<_> = (1..).map_while(|last| readers.add(last * 10)).collect();
        assert_eq!(connected.len(), READERS_MAX);
        connected[0].move_to(25);
        assert_eq!(readers.slowest(), Some(20));
        connected.truncate(1);
        assert_eq!(readers.slowest(), Some(25));
        assert!(readers.add(99).is_some());
        connected.clear();
        assert_eq!(readers.slowest(), None);
    }
}
