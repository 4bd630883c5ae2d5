//! Files that have a suffix after their name, as compression or an interrupted copy leaves them. No command reads
//! them, and they may have the latest calls.

use std::path::{Path, PathBuf};

use super::backup_file;
use super::history::{History, last_after};
use super::log_file;
use super::moment::joined;

impl History {
    /// The last such backup and the last such log file, unless other files have their content.
    pub(super) fn suffixed_files(&self) -> Vec<PathBuf> {
        let lacks_backup =
            |name: &str| backup_file::is_name(name) && self.backups.iter().all(|backup| !backup.path.ends_with(name));
        let runs = joined(self.log_files.iter().copied());
        let lacks_entries = |name: &str| {
            log_file::parse_name(name).is_some_and(|(cluster_id, file)| {
                Some(cluster_id) == self.id.cluster_id && last_after(&runs, file.first - 1) < file.last
            })
        };
        let backup = self.last_suffixed(&self.directory(), ".backup", lacks_backup);
        let log_file = self.last_suffixed(&self.log().directory, ".log", lacks_entries);
        backup.into_iter().chain(log_file).collect()
    }

    /// `is_lacking` gets a name up to its extension.
    fn last_suffixed(&self, directory: &Path, extension: &str, is_lacking: impl Fn(&str) -> bool) -> Option<PathBuf> {
        let mut last = None;
        let mut visit = |file: &str| {
            if let Some((stem, suffix)) = file.split_once(extension)
                && !suffix.is_empty()
                && is_lacking(&format!("{stem}{extension}"))
            {
                last = last.take().max(Some(directory.join(file)));
            }
        };
        self.archive.store.list(directory, &mut visit).ok()?;
        last
    }
}
