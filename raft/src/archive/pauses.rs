//! What was paused when a history ended. An operator pauses after the damage, and restores a moment before it.

use super::history::History;
use crate::rsm::Pauses;

impl History {
    /// Those of the newest backup that can be read, changed by the log after it as far as that goes.
    pub(crate) fn last_pauses(&self) -> Pauses {
        for backup in self.backups.iter().rev() {
            let Ok(snapshot) = backup.open() else { continue };
            let Ok(mut pauses) = Pauses::of_snapshot(snapshot) else { continue };
            for (_, entry) in self.entries_after(backup.revision()) {
                pauses.follow(&entry);
            }
            return pauses;
        }
        Pauses::default()
    }
}
