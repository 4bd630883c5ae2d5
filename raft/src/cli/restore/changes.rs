//! The file that lists the calls that a rerun has skipped or changed.

use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::path::Path;

use crate::archive::changes::Change;
use crate::archive::lines::CallLine;
use crate::cli::failure::Failure;
use crate::cli::files::{IfExists, cannot_write, directory_of, publish};
use crate::cli::output::{escaped, note};

pub(super) struct Changes<'a> {
    path: &'a Path,
    /// It has no name, so an interrupted rerun leaves nothing behind.
    file: BufWriter<File>,
    skipped: u64,
    changed: u64,
}

impl<'a> Changes<'a> {
    /// The list of an earlier rerun may be the only record of what callers must be told, so it is never replaced.
    pub(super) fn create(path: &'a Path) -> Result<Self, Failure> {
        if path.symlink_metadata().is_ok() {
            return Err(Failure::usage(format!("{} already exists: give another name to --changes", path.display())));
        }
        let file = tempfile::tempfile_in(directory_of(path));
        let file = BufWriter::new(file.map_err(|error| cannot_write(path, &error))?);
        Ok(Self { path, file, skipped: 0, changed: 0 })
    }

    pub(super) fn add(&mut self, line: &CallLine) -> Result<(), Failure> {
        if line.change() == Some(Change::Skipped) {
            self.skipped += 1;
        } else {
            self.changed += 1;
        }
        writeln!(self.file, "{}", escaped(&line.json())).map_err(|error| cannot_write(self.path, &error))
    }

    /// Gives the list its name, and then runs `restore`. So no restored node lacks its list.
    pub(super) fn publish_with(self, restore: impl FnOnce() -> Result<(), Failure>) -> Result<(), Failure> {
        let Self { path, file, skipped, changed } = self;
        copy_to(file, path).map_err(|error| cannot_write(path, &error))?;
        if let Err(failure) = restore() {
            // If this fails too, the next attempt says that the list exists.
            let _ = std::fs::remove_file(path);
            return Err(failure);
        }
        note(format_args!("calls skipped: {skipped}; changed: {changed}. {} lists them", path.display()));
        Ok(())
    }
}

fn copy_to(lines: BufWriter<File>, path: &Path) -> io::Result<()> {
    let mut lines = lines.into_inner()?;
    lines.rewind()?;
    let mut copy = tempfile::Builder::new().prefix(".traitwire-changes-").tempfile_in(directory_of(path))?;
    io::copy(&mut lines, &mut copy)?;
    publish(copy, path, IfExists::Fail)
}
