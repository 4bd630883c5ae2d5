//! Reads the entries that are on the disk and not in memory.

use std::io;
use std::sync::Arc;

use super::{Opened, Storage, StorageError};
use crate::core::EntrySpan;
use crate::services::raft::{Entry, Index};

/// Reads synced entries while the log is being written. With one, a node keeps only its newest entries in memory.
pub trait EntryReader: Send + Sync {
    /// Reads the first entries of a span: at least one, and no more than a few megabytes unless that one is larger.
    ///
    /// # Errors
    /// If the disk fails or is damaged. It may also fail for an entry that was compacted or truncated.
    fn read(&self, span: EntrySpan) -> Result<Vec<Entry>, StorageError>;

    /// Reads the first entries of a span after [`EntryReader::read`] has found damage, if those entries themselves are
    /// intact. By default it returns none.
    fn salvage(&self, span: EntrySpan) -> Vec<Entry> {
        let _ = span;
        Vec::new()
    }
}

/// Gives the tasks of a node access to its evicted entries.
#[derive(Clone)]
#[allow(missing_debug_implementations, reason = "only `traitwire-raft` uses it")]
pub struct EntryAccess {
    reader: Option<Arc<dyn EntryReader>>,
    is_immediate: bool,
}

impl EntryAccess {
    pub(crate) fn new(storage: &dyn Storage) -> Self {
        Self { reader: storage.entry_reader(), is_immediate: storage.is_immediate() }
    }

    /// Whether entries may be evicted.
    pub(crate) fn can_read(&self) -> bool {
        self.reader.is_some()
    }

    /// [`EntryReader::read`], in a thread that may block.
    pub async fn read(&self, span: EntrySpan) -> Result<Vec<Entry>, StorageError> {
        self.run(move |access| access.read_now(span)).await
    }

    /// Reads the first entries of a span, at least one, in a thread that may block. If their segment is damaged, they
    /// are salvaged from its intact parts. The damage is an error only if that finds none.
    pub(crate) async fn read_past_damage(&self, span: EntrySpan) -> Result<Vec<Entry>, StorageError> {
        self.run(move |access| {
            let damage = match access.read_now(span) {
                Err(error) if error.is_damage() => error,
                other => return other,
            };
            let salvaged = access.reader.as_ref().map(|reader| reader.salvage(span)).unwrap_or_default();
            if salvaged.is_empty() { Err(damage) } else { Ok(salvaged) }
        })
        .await
    }

    /// Runs a read on a blocking thread, or in place if the storage never blocks.
    async fn run(
        &self,
        read: impl FnOnce(&Self) -> Result<Vec<Entry>, StorageError> + Send + 'static,
    ) -> Result<Vec<Entry>, StorageError> {
        if self.is_immediate {
            return read(self);
        }
        let access = self.clone();
        let read = tokio::task::spawn_blocking(move || read(&access)).await;
        read.unwrap_or_else(|error| Err(unreadable(io::Error::other(error))))
    }

    /// Reads at least one entry on this thread, which may block.
    fn read_now(&self, span: EntrySpan) -> Result<Vec<Entry>, StorageError> {
        let no_reader = || unreadable(io::Error::other("the storage has evicted entries, and no `EntryReader`"));
        let entries = self.reader.as_ref().ok_or_else(no_reader)?.read(span)?;
        if entries.is_empty() {
            return Err(unreadable(io::Error::other(format!("the `EntryReader` has returned nothing for {span:?}"))));
        }
        Ok(entries)
    }
}

fn unreadable(error: io::Error) -> StorageError {
    StorageError::Io { path: "the log".into(), error }
}

impl Opened {
    /// The entries of the log from the index `first` on, with their indices. Evicted ones are read when they are
    /// reached. An error of [`EntryReader::read`] is the last item.
    pub fn entries_from(&self, first: Index) -> impl Iterator<Item = Result<(Index, Entry), StorageError>> {
        let restored = &self.restored;
        let access = EntryAccess::new(&*self.storage);
        // Evicted entries that were read from the disk and not yet returned.
        let mut loaded = Vec::new().into_iter();
        let mut has_failed = false;
        // The entries up to `base_index` are compacted, and no longer in the log.
        let first = first.max(restored.base_index + 1);
        (first..=restored.last_index()).map_while(move |index| {
            if has_failed {
                return None;
            }
            // The span is this entry and the evicted ones of its term that follow.
            let Some(span) = restored.evicted.span_from(index) else {
                // The entry is in memory.
                let offset = usize::try_from(index - restored.first_in_memory()).ok()?;
                return Some(Ok((index, restored.entries.get(offset)?.clone())));
            };
            if loaded.as_slice().is_empty() {
                match access.read_now(span) {
                    Ok(entries) => loaded = entries.into_iter(),
                    Err(error) => {
                        has_failed = true;
                        return Some(Err(error));
                    }
                }
            }
            Some(Ok((index, loaded.next()?)))
        })
    }
}
