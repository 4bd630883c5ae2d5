//! What the base needs from its disk, and whether that disk fails.

use super::damage::{FileVerifier, is_damage};
use super::store::RowStore;
use crate::storage::StorageError;

impl RowStore {
    /// The free disk that the base needs to compact rows of this total size. This does no I/O.
    pub(crate) fn reserved_bytes(&self, row_bytes: u64) -> u64 {
        match self.base() {
            Some(opened) => opened.base.reserved_bytes(row_bytes),
            #[cfg(feature = "tables")]
            None => super::engine::reserved_bytes(row_bytes),
            // A binary without the engine has no rows.
            #[cfg(not(feature = "tables"))]
            None => 0,
        }
    }

    /// The size of the rows that are read in the file of a snapshot, because the base had no room for them.
    pub(crate) fn saved_bytes(&self) -> u64 {
        self.lower.lock().frozen.saved.as_ref().map_or(0, |saved| saved.bytes)
    }

    /// The first error in reading the base or the rows in a snapshot, if there has been one.
    pub(crate) fn damage(&self) -> Option<StorageError> {
        let saved = self.lower.lock().frozen.saved.clone();
        saved.and_then(|saved| saved.damage()).or_else(|| self.base()?.damage.get())
    }

    /// Whether the files of the base should be verified, because its damage may have been a passing error.
    pub(crate) fn begin_recheck(&self) -> bool {
        self.base().is_some_and(|opened| opened.damage.begin_recheck())
    }

    /// Forgets the damage, unless verifying the files or any other read has failed since the recheck began.
    pub(crate) fn end_recheck(&self) {
        if let Some(opened) = self.base() {
            opened.damage.end_recheck();
        }
    }

    /// A verifier for each file of the base. If the manifest is damaged or a file is missing, this records the damage
    /// and returns none. After another error, such as a lack of file descriptors, it only returns none.
    pub(crate) fn file_verifiers(&self) -> Vec<FileVerifier> {
        let Some(opened) = self.base() else { return Vec::new() };
        match opened.base.file_verifiers() {
            Ok(verifiers) => verifiers,
            Err(error) => {
                if is_damage(&error) {
                    opened.damage.note(&error);
                }
                Vec::new()
            }
        }
    }

    /// The last error of the compactor, while it has failed at least twice in a row. It tries again every second.
    pub(crate) fn compaction_failure(&self) -> Option<String> {
        self.base()?.base.compaction_failure()
    }
}
