//! The file that lists the calls that a rerun has skipped or changed.

use std::io::{self, BufWriter, Write};
use std::path::Path;

use tempfile::NamedTempFile;

use crate::cli::archive::lines::CallLine;
use crate::cli::failure::Failure;
use crate::cli::files::{IfExists, cannot_write, directory_of, publish};
use crate::cli::output::{escaped, note};

pub(super) struct Changes<'a> {
    path: &'a Path,
    file: BufWriter<NamedTempFile>,
    skipped: u64,
    changed: u64,
}

impl<'a> Changes<'a> {
    /// The list of an earlier rerun may be the only record of what callers must be told, so it is never replaced.
    pub(super) fn create(path: &'a Path) -> Result<Self, Failure> {
        if path.symlink_metadata().is_ok() {
            return Err(Failure::usage(format!("{} already exists: give another name to --changes", path.display())));
        }
        let file = tempfile::Builder::new().prefix(".traitwire-changes-").tempfile_in(directory_of(path));
        let file = BufWriter::new(file.map_err(|error| cannot_write(path, &error))?);
        Ok(Self { path, file, skipped: 0, changed: 0 })
    }

    pub(super) fn add(&mut self, line: &CallLine) -> Result<(), Failure> {
        if line.is_skipped() {
            self.skipped += 1;
        } else {
            self.changed += 1;
        }
        writeln!(self.file, "{}", escaped(&line.json())).map_err(|error| cannot_write(self.path, &error))
    }

    /// Finds out that the disk is full before the node is written.
    pub(super) fn sync(&mut self) -> Result<(), Failure> {
        let synced = self.file.flush().and_then(|()| self.file.get_ref().as_file().sync_all());
        synced.map_err(|error| cannot_write(self.path, &error))
    }

    pub(super) fn publish(self) -> Result<(), Failure> {
        let Self { path, file, skipped, changed } = self;
        let file = file.into_inner().map_err(io::IntoInnerError::into_error);
        file.and_then(|file| publish(file, path, IfExists::Fail)).map_err(|error| cannot_write(path, &error))?;
        note(format_args!("calls skipped: {skipped}; with another outcome: {changed}. {} lists them", path.display()));
        Ok(())
    }
}
