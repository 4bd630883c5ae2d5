//! Settings with which a new node would start without an error, but bootstrap the wrong cluster or use the wrong
//! directory. They are not checked for a node that has data.

use std::path::Path;
use std::sync::Arc;

use traitwire::log::Excerpt;

use super::{DEFAULT_DATA, Serve};
use crate::archive::disk::DiskStore;
use crate::archive::history::Archive;
use crate::cli::failure::Failure;
use crate::cli::help::with_program_name;
use crate::cli::variables;

impl Serve {
    /// Fails for settings that are probably not meant as they are written.
    pub(super) fn refuse_mistakes(&self) -> Result<(), Failure> {
        self.refuse_misspelled_variables()?;
        self.refuse_odd_cluster_name()?;
        self.refuse_archive()?;
        self.refuse_odd_data_path()
    }

    /// Fails for the directory of an archive or of a series of backups. The operator expects its data, and would
    /// get an empty cluster.
    fn refuse_archive(&self) -> Result<(), Failure> {
        let archive = Archive::new(Arc::new(DiskStore), &self.data);
        // A directory that is missing is new, and one that cannot be read fails when the node opens it.
        let has_files = archive.histories().is_ok_and(|histories| !histories.is_empty());
        let has_archiver = archive.recorded_keep().is_ok_and(|keep| keep.is_some());
        if !has_files && !has_archiver {
            return Ok(());
        }
        let data = self.data.to_string_lossy();
        let data = Excerpt(&data);
        Err(Failure::usage(format_args!(
            "--data: `{data}` holds an archive or backups, and a node would start empty there. Run `restore` on it \
             with a new directory as --data, and serve that one"
        )))
    }

    /// Fails if a variable resembles that of `--peers`, `--join` or `--data`, and the node would use the default.
    fn refuse_misspelled_variables(&self) -> Result<(), Failure> {
        let is_alone = self.peers.is_empty() && self.join.is_none();
        for unknown in variables::unknown() {
            // `meant` is the known variable, without its prefix, that the unknown one resembles.
            let is_missed = match unknown.meant.as_deref() {
                Some("PEERS" | "JOIN") => is_alone,
                Some("DATA") => self.data == Path::new(&with_program_name(DEFAULT_DATA)),
                Some(_) | None => false,
            };
            if is_missed {
                return Err(Failure::usage(format_args!("{unknown} A new node does not start with it")));
            }
        }
        Ok(())
    }

    fn refuse_odd_cluster_name(&self) -> Result<(), Failure> {
        let Some(name) = &self.cluster else { return Ok(()) };
        if name.trim().is_empty() || name.contains(char::is_control) {
            let name = Excerpt(name);
            return Err(Failure::usage(format_args!("--cluster: `{name}` is empty, or has a control character")));
        }
        Ok(())
    }

    /// Fails for a path that looks like a slip in a file of variables. A directory that exists is taken as meant.
    fn refuse_odd_data_path(&self) -> Result<(), Failure> {
        if self.data.exists() {
            return Ok(());
        }
        let data = self.data.to_string_lossy();
        let mistake = if data.starts_with("~/") {
            "only a shell expands `~`: write the whole path"
        } else if data.contains(" #") {
            "a comment needs a line of its own"
        } else if data.contains(char::is_control) {
            "it has a control character"
        } else {
            return Ok(());
        };
        let data = Excerpt(&data);
        Err(Failure::usage(format_args!("--data: `{data}`: {mistake}. If you mean this directory, create it first")))
    }
}
