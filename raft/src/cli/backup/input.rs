//! Opens the state that a command reads: a file, standard input, or a moment of an archive.

use std::fs::File;
use std::io::{self, BufReader, IsTerminal, Read};
use std::path::{Path, PathBuf};

use super::STANDARD;
use crate::archive::history::History;
use crate::archive::restore::{Past, load};
use crate::archive::route::Route;
use crate::backup::{BackupError, Reader};
use crate::cli::archive::scratch::new_playback;
use crate::cli::archive::{FromHistory, Until, on_disk};
use crate::cli::failure::Failure;
use crate::cli::files::directory_of;
use crate::cli::output::note;
use crate::cli::progress::Bars;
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
        let history = FromHistory::default().open(path, None)?;
        let newest = history.newest_backup().expect("a history is chosen only with a backup");
        note(format_args!("{verb} {}", newest.display()));
        Self::open_file(newest.to_owned())
    }

    /// A single backup whose state is wanted. One in an archive is rarely what an operator means.
    fn open_single(path: &Path, verb: &str) -> Result<Self, Failure> {
        let input = Self::open(path, verb)?;
        let backup = input.regular_file.as_ref().and_then(|_| Reader::open(File::open(path).ok()?).ok());
        let directory = directory_of(path);
        if let Some(header) = backup.as_ref().map(Reader::header)
            && let Some(end) = on_disk(directory).log_end(header.membership.cluster_id)
            && end > header.revision
        {
            note(format_args!(
                "warning: this file has revision {}, and the log beside it goes on to {end}: name the directory {} to \
                 get those calls too",
                header.revision,
                directory.display()
            ));
        }
        Ok(input)
    }

    /// The same, but from an archive it takes the state of a moment, in the form of a backup. If that needs the log,
    /// `machine` applies it, with its rows in `scratch`.
    pub(in crate::cli) fn open_moment(
        path: &Path,
        until: Until,
        verb: &str,
        machine: Box<dyn DynMachine>,
        scratch: &Path,
    ) -> Result<Self, Failure> {
        Self::open_route(path, until.route(path)?.as_ref(), until, verb, machine, scratch)
    }

    /// The same along a route that [`Until::route`] has found.
    pub(in crate::cli) fn open_route(
        path: &Path,
        route: Option<&(History, Route)>,
        until: Until,
        verb: &str,
        machine: Box<dyn DynMachine>,
        scratch: &Path,
    ) -> Result<Self, Failure> {
        let Some((history, route)) = route else { return Self::open_single(path, verb) };
        if route.target().revision == route.base.revision() {
            note(format_args!("{verb} {}", route.base.path.display()));
            return Self::open_file(route.base.path.clone());
        }
        note(format_args!("{verb} {} and the log up to {}", route.base.path.display(), route.target()));
        Self::of_past(path, until.restore(history, route, new_playback(machine, scratch)?)?)
    }

    pub(in crate::cli) fn of_past(archive: &Path, past: Past) -> Result<Self, Failure> {
        let reader = Box::new(past.into_backup().map_err(Failure::new)?);
        Ok(Self { name: archive.display().to_string(), regular_file: None, reader })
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
pub(in crate::cli) fn load_moment(path: &Path, until: Until, mut playback: Playback) -> Result<Playback, Failure> {
    if let Some((history, route)) = until.route(path)? {
        note(format_args!("reading {}", route.target()));
        return Ok(until.restore(&history, &route, playback)?.playback);
    }
    let input = Input::open_single(path, "reading")?;
    let bytes = input.bytes();
    let backup = Reader::open(BufReader::new(input.reader)).map_err(|error| unreadable(&input.name, &error))?;
    load(&mut playback, &input.name, backup, bytes, &Bars::new())?;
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
