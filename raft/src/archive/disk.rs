//! The files of an archive on a real disk.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::Path;
use std::time::{Duration, SystemTime};

use tempfile::NamedTempFile;
use traitwire::directory::create_directory;

use super::store::{Stamp, Store, Unfinished};
use crate::publish::{IfExists, publish};

/// How the name of a file begins until it is complete.
const UNFINISHED: &str = ".traitwire-backup-";
/// The same for one that its writer locks, as earlier releases do not.
const LOCKED_WHILE_UNFINISHED: &str = ".traitwire-backup-locked-";

/// An unfinished file that has not grown for this long was left by a process that was killed.
const ABANDONED_AFTER: Duration = Duration::from_secs(60 * 60);

pub(crate) struct DiskStore;

impl Store for DiskStore {
    fn list(&self, directory: &Path, visit: &mut dyn FnMut(&str)) -> io::Result<()> {
        let entries = fs::read_dir(directory).map_err(|error| unless_broken_link(error, directory))?;
        for entry in entries {
            if let Some(name) = entry?.file_name().to_str() {
                visit(name);
            }
        }
        Ok(())
    }

    fn stamp(&self, path: &Path) -> io::Result<Stamp> {
        let metadata = fs::metadata(path).map_err(|error| unless_broken_link(error, path))?;
        if !metadata.is_file() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "it is not a regular file"));
        }
        Ok(Stamp { bytes: metadata.len(), modified: metadata.modified()? })
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + Send>> {
        // Opening a pipe would wait for its writer.
        self.stamp(path)?;
        Ok(Box::new(BufReader::new(File::open(path)?)))
    }

    fn create(&self, directory: &Path) -> io::Result<Box<dyn Unfinished>> {
        create_directory(directory)?;
        Ok(Box::new(unfinished_file(directory)?))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        match fs::remove_file(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn remove_abandoned(&self, directory: &Path) -> io::Result<()> {
        let mut unfinished = Vec::new();
        self.list(directory, &mut |name| {
            if name.starts_with(UNFINISHED) {
                unfinished.push(directory.join(name));
            }
        })?;
        for path in unfinished {
            if self.stamp(&path).and_then(|stamp| is_abandoned(&path, stamp)).unwrap_or(false) {
                self.remove(&path)?;
            }
        }
        Ok(())
    }

    fn now(&self) -> SystemTime {
        SystemTime::now()
    }

    fn blocks(&self) -> bool {
        true
    }
}

impl Unfinished for NamedTempFile {
    fn read_back(&self) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(BufReader::new(self.reopen()?)))
    }

    fn publish(self: Box<Self>, path: &Path, if_exists: IfExists) -> io::Result<()> {
        publish(*self, path, if_exists)
    }
}

/// A link to a disk that is not mounted must not pass for a file that was pruned, or for a directory without files.
fn unless_broken_link(error: io::Error, path: &Path) -> io::Error {
    if path.is_symlink() && !path.exists() { io::Error::other("it is a link that leads nowhere") } else { error }
}

/// Creates a temporary file for a backup or for entries. It is locked while this process lives, so that others can tell
/// it from one that a killed process has left.
pub(crate) fn unfinished_file(directory: &Path) -> io::Result<NamedTempFile> {
    let file = tempfile::Builder::new().prefix(LOCKED_WHILE_UNFINISHED).tempfile_in(directory)?;
    // On a file system without locks, the others cannot take one either, and go by its age.
    let _ = file.as_file().lock();
    Ok(file)
}

fn is_abandoned(path: &Path, stamp: Stamp) -> io::Result<bool> {
    if stamp.modified.elapsed().is_ok_and(|time| time > ABANDONED_AFTER) {
        return Ok(true);
    }
    // Its writer locks it before the first byte.
    let was_locked = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(LOCKED_WHILE_UNFINISHED));
    Ok(was_locked && stamp.bytes > 0 && File::open(path)?.try_lock().is_ok())
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn a_link_that_leads_nowhere_does_not_pass_for_a_deleted_file() {
        let directory = tempfile::tempdir().unwrap();
        let [link, deleted] = ["link", "deleted"].map(|name| directory.path().join(name));
        std::os::unix::fs::symlink(&deleted, &link).unwrap();
        let kinds = [&link, &deleted].map(|path| DiskStore.open(path).err().map(|error| error.kind()));
        assert_eq!(kinds, [Some(io::ErrorKind::Other), Some(io::ErrorKind::NotFound)]);
        let kinds = [&link, &deleted].map(|path| DiskStore.list(path, &mut |_| {}).unwrap_err().kind());
        assert_eq!(kinds, [io::ErrorKind::Other, io::ErrorKind::NotFound]);
    }

    #[test]
    fn an_unfinished_file_goes_as_soon_as_its_writer_is_gone() {
        let directory = tempfile::tempdir().unwrap();
        let [running, killed] = [(); 2].map(|()| {
            let mut file = unfinished_file(directory.path()).unwrap();
            file.write_all(b"begun").unwrap();
            file
        });
        let (killed_file, killed_path) = killed.keep().unwrap();
        // A process that another test forks may keep the descriptor for a moment.
        killed_file.unlock().unwrap();
        let [recent, old] = ["new", "old"].map(|name| directory.path().join(format!("{UNFINISHED}{name}")));
        fs::write(&recent, "of an earlier release").unwrap();
        File::create(&old).unwrap().set_modified(UNIX_EPOCH).unwrap();
        DiskStore.remove_abandoned(directory.path()).unwrap();
        assert_eq!([running.path(), &killed_path, &recent, &old].map(Path::exists), [true, false, true, false]);
    }
}
