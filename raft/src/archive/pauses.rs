//! What was paused when a history ended. An operator pauses after the damage, and restores a moment before it.

use super::history::History;
use crate::rsm::Pauses;

impl History {
    /// Those of the newest backup that can be read, changed by all entries after it that can be read.
    pub(crate) fn last_pauses(&self) -> Pauses {
        for backup in self.backups.iter().rev() {
            let Ok(snapshot) = backup.open() else { continue };
            let Ok(mut pauses) = Pauses::of_snapshot(snapshot) else { continue };
            let mut last = backup.revision();
            // The log is taken up again after each file that is damaged or gone.
            for file in &self.log_files {
                if file.last <= last {
                    continue;
                }
                for (index, entry) in self.entries_after(last.max(file.first - 1)) {
                    pauses.follow(&entry);
                    last = index;
                }
            }
            return pauses;
        }
        Pauses::default()
    }
}
