//! When an archive needs a new backup.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::services::backup::BackupHeader;
use crate::services::raft::Index;

/// A restore replays about as much log as its backup is large, but this much is quick whatever the state.
const LOG_BYTES_MIN: u64 = 64 << 20;

/// Files are pruned only after a backup, and the alert about missing backups expects one each day.
const BACKUP_AGE_MAX: Duration = Duration::from_secs(12 * 60 * 60);

#[derive(Clone, Copy, Default)]
pub(super) struct Coverage {
    newest: Option<NewestBackup>,
    /// The log leads to the present only from a backup of this revision, or of a later one.
    base_min: Index,
    /// The size of the log after the newest backup.
    log_bytes: u64,
}

#[derive(Clone, Copy)]
struct NewestBackup {
    revision: Index,
    bytes: u64,
    taken: SystemTime,
}

impl Coverage {
    /// Notes a backup that was found in the directory.
    pub(super) fn note_backup(&mut self, header: &BackupHeader, bytes: u64) {
        let taken = (UNIX_EPOCH + Duration::from_millis(header.time_ms)).min(SystemTime::now());
        self.newest = Some(NewestBackup { revision: header.revision, bytes, taken });
    }

    /// Notes a backup that has just been taken. Its age is by this machine's clock, since the node's may be wrong.
    pub(super) fn note_own_backup(&mut self, header: &BackupHeader, bytes: u64) {
        self.newest = Some(NewestBackup { revision: header.revision, bytes, taken: SystemTime::now() });
        self.log_bytes = 0;
    }

    pub(super) fn forget_files(&mut self) {
        self.newest = None;
        self.log_bytes = 0;
    }

    pub(super) fn need_backup_from(&mut self, revision: Index) {
        self.base_min = self.base_min.max(revision);
    }

    pub(super) fn add_log_bytes(&mut self, bytes: u64) {
        self.log_bytes += bytes;
    }

    /// Whether a backup and the log after it lead to the present.
    pub(super) fn has_base(&self) -> bool {
        self.newest.is_some_and(|newest| newest.revision >= self.base_min)
    }

    /// Why a backup is due, if one is.
    pub(super) fn due(&self, now: SystemTime) -> Option<&'static str> {
        let Some(newest) = self.newest else { return Some("the archive has none of this cluster") };
        if !self.has_base() {
            Some("a gap, a new version or a repair has come after the last one")
        } else if self.log_bytes >= newest.bytes.max(LOG_BYTES_MIN) {
            Some("the log outweighs the last one")
        } else if now.duration_since(newest.taken).is_ok_and(|age| age >= BACKUP_AGE_MAX) {
            Some("the last one is half a day old")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_due_if_the_log_does_not_lead_on_from_the_last_one_or_has_grown_long() {
        const MIB: u64 = 1 << 20;
        assert!(Coverage::default().due(UNIX_EPOCH).is_some());
        for (base_min, backup_mib, log_mib, age_hours, expected) in [
            (10, 1, 63, 11, None),
            (11, 1, 0, 0, Some("gap")),
            (0, 1, 64, 0, Some("outweighs")),
            (0, 500, 499, 0, None),
            (0, 500, 500, 0, Some("outweighs")),
            (0, 1, 0, 12, Some("old")),
        ] {
            let newest = Some(NewestBackup { revision: 10, bytes: backup_mib * MIB, taken: UNIX_EPOCH });
            let coverage = Coverage { newest, base_min, log_bytes: log_mib * MIB };
            let due = coverage.due(UNIX_EPOCH + Duration::from_secs(age_hours * 3_600));
            assert_eq!(due.is_some(), expected.is_some(), "{expected:?}");
            assert!(due.unwrap_or_default().contains(expected.unwrap_or_default()), "{due:?}");
        }
    }
}
