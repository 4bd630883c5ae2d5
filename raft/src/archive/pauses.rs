//! What was paused when a history ended. An operator pauses after the damage, and restores a moment before it.

use super::error::{ArchiveError, Warning};
use super::history::History;
use crate::rsm::Pauses;

struct Found {
    pauses: Pauses,
    /// Whether all entries up to the end could be read.
    is_certain: bool,
}

impl History {
    /// Those at the end of this history, and at the end of each later fork of its cluster. An operator who finds that
    /// the cluster has gone back pauses it there, and then restores the history before.
    pub(crate) fn last_pauses(&self) -> Result<(Pauses, Option<Warning>), ArchiveError> {
        let mut found = self.pauses_at_end();
        for other in self.archive.histories()? {
            if other.id.cluster_id == self.id.cluster_id && other.id.fork > self.id.fork {
                let later = other.pauses_at_end();
                found.pauses.extend(later.pauses);
                found.is_certain &= later.is_certain;
            }
        }
        Ok((found.pauses, if found.is_certain { None } else { Some(Warning::UnknownPauses) }))
    }

    /// Those of the newest backup that can be read, changed by all entries after it that can be read.
    fn pauses_at_end(&self) -> Found {
        for backup in self.backups.iter().rev() {
            let Ok(snapshot) = backup.open() else { continue };
            let Ok(mut pauses) = Pauses::of_snapshot(snapshot) else { continue };
            let mut last = backup.revision();
            let mut read_count = 0;
            // The log is taken up again after each file that is damaged or gone.
            for file in &self.log_files {
                if file.last <= last {
                    continue;
                }
                for (index, entry) in self.entries_after(last.max(file.first - 1)) {
                    pauses.follow(&entry);
                    last = index;
                    read_count += 1;
                }
            }
            return Found { pauses, is_certain: backup.revision() + read_count >= self.end() };
        }
        Found { pauses: Pauses::default(), is_certain: self.end() == 0 }
    }
}
