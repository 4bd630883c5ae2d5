//! Opens the state that a command reads: a file, standard input, or a moment of an archive.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Read};
use std::path::{Path, PathBuf};

use super::STANDARD;
use crate::backup::{BackupError, Reader};
use crate::cli::archive::Archive;
use crate::cli::archive::past::{Past, Until, load, new_playback};
use crate::cli::failure::Failure;
use crate::cli::output::note;
use crate::rsm::DynMachine;
use crate::rsm::playback::Playback;

/// What a command reads.
pub(in crate::cli) struct Input {
    /// What errors call it.
    pub(in crate::cli) name: String,
    /// `None` for standard input or a pipe.
    pub(in crate::cli) regular_file: Option<RegularFile>,
    pub(in crate::cli) reader: Box<dyn Read + Send>,
}

pub(in crate::cli) struct RegularFile {
    pub(in crate::cli) path: PathBuf,
    pub(in crate::cli) bytes: u64,
}

impl Input {
    /// From a directory it takes the newest backup. `verb` says what the command does,
    /// such as `checking`, for the line that names it.
    pub(in crate::cli) fn open(path: &Path, verb: &str) -> Result<Self, Failure> {
        if path == Path::new(STANDARD) {
            if io::stdin().is_terminal() {
                return Err(Failure::usage("standard input is a terminal: name the file of a backup, or pipe one in"));
            }
            return Ok(Self { name: "standard input".to_owned(), regular_file: None, reader: Box::new(io::stdin()) });
        }
        if !path.is_dir() {
            return Self::open_file(path.to_owned());
        }
        let archive = Archive::open(path, None)?;
        let newest = archive.backups.last().expect("an open archive has a backup");
        // Nothing says what a backup without a header has held, so an older one must not pass for it.
        let later = archive.unreadable.iter().rev().find(|unreadable| unreadable.path > newest.path);
        let path = later.map_or(&newest.path, |unreadable| &unreadable.path);
        note(format_args!("{verb} {}", path.display()));
        Self::open_file(path.clone())
    }

    /// The same, but from an archive it takes the state of a moment, in the form of a backup. If that needs the log,
    /// `machine` applies it, with its rows in `scratch`.
    pub(in crate::cli) fn open_moment(
        path: &Path,
        until: &Until,
        verb: &str,
        machine: Box<dyn DynMachine>,
        scratch: &Path,
    ) -> Result<Self, Failure> {
        let Some(archive) = until.open(path)? else { return Self::open(path, verb) };
        let route = archive.route(until.until)?;
        if route.target.revision == route.base.revision() {
            note(format_args!("{verb} {}", route.base.path.display()));
            return Self::open_file(route.base.path.clone());
        }
        note(format_args!("{verb} {} and the log up to {}", route.base.path.display(), route.target));
        Self::of_past(path, archive.restore(route, new_playback(machine, scratch)?)?)
    }

    pub(in crate::cli) fn of_past(archive: &Path, past: Past) -> Result<Self, Failure> {
        if let Some(pauses) = past.playback.pauses() {
            note(format_args!("at that moment, {pauses}"));
        }
        Ok(Self { name: archive.display().to_string(), regular_file: None, reader: Box::new(past.into_backup()?) })
    }

    fn open_file(path: PathBuf) -> Result<Self, Failure> {
        let name = path.display().to_string();
        let file = File::open(&path).map_err(|error| Failure::new(format!("cannot read {name}: {error}")))?;
        let metadata = file.metadata().ok().filter(|metadata| metadata.is_file());
        let regular_file = metadata.map(|metadata| RegularFile { path, bytes: metadata.len() });
        Ok(Self { name, regular_file, reader: Box::new(file) })
    }

    /// Its length, if that is known.
    pub(in crate::cli) fn bytes(&self) -> Option<u64> {
        self.regular_file.as_ref().map(|file| file.bytes)
    }

    /// Reads the header of a backup or a snapshot.
    pub(in crate::cli) fn into_state_file(self) -> Result<crate::backup::StateFile<'static>, BackupError> {
        let path = self.regular_file.as_ref().map(|file| file.path.as_path());
        crate::backup::StateFile::open(self.reader, path)
    }
}

/// Restores a backup, or a moment of an archive, to a playback.
pub(in crate::cli) fn load_moment(path: &Path, until: &Until, mut playback: Playback) -> Result<Playback, Failure> {
    if let Some(archive) = until.open(path)? {
        let route = archive.route(until.until)?;
        note(format_args!("reading {}", route.target));
        return Ok(archive.restore(route, playback)?.playback);
    }
    let input = Input::open(path, "reading")?;
    let bytes = input.bytes();
    let backup = Reader::open(BufReader::new(input.reader)).map_err(|error| unreadable(&input.name, &error))?;
    load(&mut playback, &input.name, backup, bytes, BTreeSet::new())?;
    Ok(playback)
}

/// The failure of a command that cannot read the input with this name. It has the offset of any damage.
pub(in crate::cli) fn unreadable(name: &str, error: &BackupError) -> Failure {
    let failure = Failure::new(format!("{name}: {error}"));
    match error.offset() {
        Some(offset) => failure.with("offset", offset),
        None => failure,
    }
}
