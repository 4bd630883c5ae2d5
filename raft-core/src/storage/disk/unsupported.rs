//! Replaces `unix.rs` on other systems, so that clients compile there. Every operation fails.
//!
//! The log relies on syncing a directory, and on renaming and removing open files, as Unix does these.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

pub(super) fn create_directory(_: &Path) -> io::Result<()> {
    Err(unsupported())
}

pub(super) fn open_or_create() -> io::Result<OpenOptions> {
    Err(unsupported())
}

pub(super) fn read_at(_: &File, _: &mut [u8], _: u64) -> io::Result<usize> {
    Err(unsupported())
}

pub(super) fn write_all_at(_: &File, _: &[u8], _: u64) -> io::Result<()> {
    Err(unsupported())
}

fn unsupported() -> io::Error {
    let system = std::env::consts::OS;
    let message = format!("data directories need Unix, and this system is {system}: run the node on Linux");
    io::Error::new(io::ErrorKind::Unsupported, message)
}

pub(super) struct Name;

impl Name {
    pub(super) fn new(_: PathBuf) -> Self {
        Self
    }

    pub(super) fn is_gone(&self, _: &File) -> bool {
        false
    }
}
