//! `backup --keep`: adds a backup to a directory, and deletes older ones.

use std::path::Path;
use std::time::SystemTime;

use super::download::Unsaved;
use super::save::{Saver, Written};
use super::sources::Begun;
use crate::archive::backup_file;
use crate::archive::history::Archive;
use crate::archive::moment::HistoryId;
use crate::archive::prune::Pruned;
use crate::archive::record::Keep;
use crate::archive::series::refuse_if_in_doubt;
use crate::cli::archive::on_disk;
use crate::cli::failure::Failure;
use crate::cli::files::IfExists;
use crate::cli::output::note;

pub(super) struct Series<'a> {
    directory: &'a Path,
    archive: Archive,
    keep: Keep,
}

impl<'a> Series<'a> {
    pub(super) fn new(directory: &'a Path, keep: Keep) -> Self {
        Self { directory, archive: on_disk(directory), keep }
    }

    /// Writes a backup that is named after the time. On a full disk it deletes older ones, if that makes enough room.
    pub(super) async fn add(&self, saver: &Saver<'_>) -> Result<(Written, HistoryId), Failure> {
        if let Err(error) = self.archive.remove_abandoned() {
            note(format_args!("warning: unfinished backups cannot be deleted: {error}"));
        }
        loop {
            match self.try_to_add(saver).await {
                Ok(added) => return Ok(added),
                Err(unsaved) if unsaved.is_disk_full => self.make_room(saver, unsaved).await?,
                Err(unsaved) => return Err(unsaved.failure),
            }
        }
    }

    async fn try_to_add(&self, saver: &Saver<'_>) -> Result<(Written, HistoryId), Unsaved> {
        let name = backup_file::name(SystemTime::now());
        let mut destination = None;
        let admit = async |begun: &Begun| {
            let found = destination.insert(self.archive.destination(&begun.client, &begun.head).await?);
            Ok(if found.has_log { refuse_if_in_doubt(&begun.head) } else { Ok(()) })
        };
        let (written, file) = saver.write_unfinished(&self.directory.join(&name), admit).await?;
        let destination = destination.expect("each attempt has found one");
        if destination.is_new_fork {
            note(format_args!(
                "warning: the cluster has gone back, and lacks calls that its earlier backups have. Its backups now go \
                 to {}",
                destination.directory.display()
            ));
        }
        let written = written.publish(file, &destination.directory.join(name), IfExists::Fail).await?;
        Ok((written, destination.history))
    }

    /// Fails unless it has deleted something.
    async fn make_room(&self, saver: &Saver<'_>, unsaved: Unsaved) -> Result<(), Failure> {
        let Unsaved { failure, fitting_bytes, .. } = unsaved;
        let cannot_delete = |error| Failure::new(format!("{failure}; no older one can be deleted: {error}"));
        if !self.archive.may_make_room(self.keep).map_err(cannot_delete)? {
            let pruned = self.archive.prune_series(self.keep, None).map_err(cannot_delete)?;
            note_deleted(&pruned);
            return if pruned.backups.is_empty() && pruned.log_file_count == 0 { Err(failure) } else { Ok(()) };
        }
        let missing_bytes = saver.measure().await?.saturating_sub(fitting_bytes).max(1);
        let Some(pruned) = self.archive.make_room(missing_bytes).map_err(cannot_delete)? else {
            return Err(Failure::new(format!(
                "{failure}; it lacks {missing_bytes} bytes, and older backups would not free that much, so they stay: \
                 add space"
            )));
        };
        for file in pruned.backups {
            note(format_args!("the disk is full: deleted {} early", file.display()));
        }
        Ok(())
    }

    /// Deletes the files that the retention does not cover, now that there is a new backup.
    pub(super) fn prune_after(&self, latest: &Written, history: HistoryId) -> Result<(), Failure> {
        let cannot = |error| Failure::new(format!("the backup is complete, but older ones cannot be deleted: {error}"));
        let latest = latest.file.as_deref().map(|file| (history, file));
        let pruned = self.archive.prune_series(self.keep, latest).map_err(cannot)?;
        note_deleted(&pruned);
        for file in &pruned.spared {
            let file = file.display();
            note(format_args!(
                "{file} stays, as the last backup of another cluster or fork: delete it if nobody needs it"
            ));
        }
        if pruned.is_held_back
            && let Ok(Some(recorded)) = self.archive.recorded_keep()
        {
            note(format_args!(
                "warning: older backups stay, since {} is an archive that keeps {recorded}. Only its archiver can \
                 shorten that: give this series a directory of its own",
                self.directory.display()
            ));
        }
        Ok(())
    }
}

/// In a plain series, deleting the oldest backup is what each run is for.
fn note_deleted(pruned: &Pruned) {
    if pruned.log_file_count > 0 {
        note(format_args!("deleted backups: {}; log files: {}", pruned.backups.len(), pruned.log_file_count));
    }
}
