//! The clients that read the log of a node, and how far each has come.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use traitwire::sync::Mutex;

use crate::services::raft::Index;

/// Each reader has up to a batch of entries in memory, so a node serves only this many.
pub(crate) const READERS_MAX: usize = 4;

#[derive(Default)]
pub(crate) struct LogReaders(Mutex<Vec<Weak<AtomicU64>>>);

/// One reader. It counts until this is dropped.
pub(crate) struct LogReader(Arc<AtomicU64>);

impl LogReaders {
    /// Adds a reader that has the entries up to `last`. `None` if there are too many.
    pub(crate) fn add(&self, last: Index) -> Option<LogReader> {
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
}

impl LogReader {
    /// The last entry that it has.
    pub(crate) fn last(&self) -> Index {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn move_to(&self, last: Index) {
        self.0.store(last, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
