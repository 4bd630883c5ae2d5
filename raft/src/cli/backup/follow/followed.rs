//! What an archiver has of the cluster that it follows: in its directory, and in memory.

use std::io;
use std::path::{Path, PathBuf};

use super::coverage::Coverage;
use super::nodes::Nodes;
use super::unsaved::UnsavedEntries;
use crate::cli::archive::Archive;
use crate::cli::archive::backups::{BackupFile, Backups};
use crate::cli::archive::series::remove_abandoned;
use crate::cli::backup::save::Written;
use crate::cli::failure::Failure;
use crate::cli::files::cannot_write;
use crate::services::raft::{ClusterId, Index};

pub(super) struct Followed {
    directory: PathBuf,
    pub(super) cluster_id: ClusterId,
    pub(super) coverage: Coverage,
    pub(super) unsaved: UnsavedEntries,
    /// While these two exist, nobody has emptied the directory.
    newest_backup: Option<PathBuf>,
    newest_log_file: Option<PathBuf>,
}

impl Followed {
    /// Goes on after what the directory has of a cluster. `applied` is where the log begins if it has nothing.
    pub(super) fn resume(
        directory: &Path,
        cluster_id: ClusterId,
        applied: Index,
        nodes: &Nodes<'_>,
    ) -> Result<Self, Failure> {
        let cannot_read = |error| Failure::new(format!("cannot read {}: {error}", directory.display()));
        remove_abandoned(directory).map_err(cannot_read)?;
        let archive = read_archive(directory, cluster_id).map_err(cannot_read)?;
        let mut followed = Self {
            directory: directory.to_owned(),
            cluster_id,
            coverage: Coverage::default(),
            unsaved: UnsavedEntries::new(applied),
            newest_backup: None,
            newest_log_file: None,
        };
        let newest = followed.take_stock(&archive);
        if let Some(backup) = newest {
            nodes.learn(&backup.header.membership);
        }
        let last_logged = archive.last_run().map(|run| run.last);
        followed.unsaved = UnsavedEntries::new(last_logged.or(newest.map(BackupFile::revision)).unwrap_or(applied));
        Ok(followed)
    }

    /// Notes what an archive covers, and returns its newest intact backup.
    fn take_stock<'a>(&mut self, archive: &'a Archive) -> Option<&'a BackupFile> {
        let newest = archive.backups.iter().rev().find(|backup| backup.check().is_ok());
        self.newest_backup = newest.map(|backup| backup.path.clone());
        self.newest_log_file = archive.log.last().map(|file| file.path.clone());
        self.coverage.forget_files();
        self.coverage.need_backup_from(archive.last_run().map_or(0, |run| run.after));
        let backup = newest?;
        self.coverage.note_backup(&backup.header, backup.bytes);
        for file in archive.log.iter().filter(|file| file.last > backup.revision()) {
            self.coverage.add_log_bytes(file.path.metadata().map_or(0, |metadata| metadata.len()));
        }
        Some(backup)
    }

    /// Reads the directory again if one of its newest files is gone. Pruning may have replaced it by a backup, or else
    /// one is due.
    pub(super) fn notice_removed_files(&mut self) {
        if [&self.newest_backup, &self.newest_log_file].into_iter().flatten().all(|path| path.exists()) {
            return;
        }
        let Ok(archive) = read_archive(&self.directory, self.cluster_id) else {
            self.coverage.forget_files();
            return;
        };
        self.take_stock(&archive);
        let last_saved = self.unsaved.last_saved();
        if archive.last_run().is_none_or(|run| run.last < last_saved) {
            self.coverage.need_backup_from(last_saved);
        }
    }

    pub(super) fn note_own_backup(&mut self, written: &Written) {
        self.coverage.note_own_backup(&written.header, written.summary.file_bytes);
        self.newest_backup.clone_from(&written.file);
    }

    pub(super) fn save_entries(&mut self) -> Result<(), Failure> {
        // A new file must not hide that the one before it is gone.
        self.notice_removed_files();
        let saved = self.unsaved.save(&self.directory, self.cluster_id);
        if let Some(file) = saved.map_err(|error| cannot_write(&self.directory, &error))? {
            self.coverage.add_log_bytes(file.path.metadata().map_or(0, |metadata| metadata.len()));
            self.newest_log_file = Some(file.path);
        }
        Ok(())
    }

    /// Whether the files can restore all calls up to a revision.
    pub(super) fn covers(&self, revision: Index) -> bool {
        self.coverage.has_base() && self.unsaved.restorable_up_to() >= revision
    }
}

fn read_archive(directory: &Path, cluster_id: ClusterId) -> io::Result<Archive> {
    Archive::of_cluster(directory, Backups::list(directory)?, Some(cluster_id))
}
