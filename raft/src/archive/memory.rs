//! The files of an archive in memory, with the faults of a disk. Only tests and the simulator use this.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use traitwire::sync::Mutex;

use super::store::{Stamp, Store, Unfinished};
use crate::publish::IfExists;

type Clock = Arc<dyn Fn() -> SystemTime + Send + Sync>;
type Intruder = Box<dyn FnOnce() + Send>;

/// Clones share the files.
#[derive(Clone)]
pub struct MemoryStore {
    state: Arc<Mutex<State>>,
    clock: Clock,
}

#[derive(Default)]
struct State {
    files: BTreeMap<PathBuf, (Bytes, SystemTime)>,
    capacity_bytes: Option<u64>,
    /// How many more files may appear or go before the process counts as killed.
    changes_left: Option<u64>,
    /// The action of another process, and the number of calls before it runs.
    intruder: Option<(u64, Intruder)>,
}

impl State {
    fn used_bytes(&self) -> u64 {
        self.files.values().map(|(bytes, _)| bytes.len() as u64).sum()
    }

    fn begin_change(&mut self) -> io::Result<()> {
        let Some(left) = &mut self.changes_left else { return Ok(()) };
        *left = left.checked_sub(1).ok_or_else(|| io::Error::other("the process was killed"))?;
        Ok(())
    }
}

impl MemoryStore {
    pub fn new(clock: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        Self { state: Arc::default(), clock: Arc::new(clock) }
    }

    /// A store with the present files, which later changes do not reach.
    pub fn copy(&self) -> Self {
        let state = State { files: self.state.lock().files.clone(), ..State::default() };
        Self { state: Arc::new(Mutex::new(state)), clock: self.clock.clone() }
    }

    pub fn paths(&self) -> Vec<PathBuf> {
        self.state.lock().files.keys().cloned().collect()
    }

    /// `None` if there is no such file.
    pub fn read(&self, path: &Path) -> Option<Vec<u8>> {
        self.state.lock().files.get(path).map(|(bytes, _)| bytes.to_vec())
    }

    pub fn write(&self, path: &Path, bytes: Vec<u8>) {
        self.state.lock().files.insert(path.to_owned(), (bytes.into(), (self.clock)()));
    }

    /// Changes the bytes of a file and not its date, as a failing disk does.
    pub fn rot(&self, path: &Path, change: impl FnOnce(&mut [u8])) {
        if let Some((bytes, _)) = self.state.lock().files.get_mut(path) {
            let mut changed = bytes.to_vec();
            change(&mut changed);
            *bytes = changed.into();
        }
    }

    /// Limits the free space to the given number of bytes. `None` removes the limit.
    pub fn leave_free(&self, bytes: Option<u64>) {
        let mut state = self.state.lock();
        state.capacity_bytes = bytes.map(|bytes| state.used_bytes() + bytes);
    }

    /// Makes all changes fail once the given number have succeeded. `None` lets all succeed.
    pub fn kill_after(&self, changes: Option<u64>) {
        self.state.lock().changes_left = changes;
    }

    /// Runs `intruder` after the given number of calls.
    pub fn intrude_after(&self, calls: u64, intruder: impl FnOnce() + Send + 'static) {
        self.state.lock().intruder = Some((calls, Box::new(intruder)));
    }

    fn begin_call(&self) {
        let intruder = self.state.lock().intruder.take();
        match intruder {
            Some((0, intruder)) => intruder(),
            Some((calls, intruder)) => self.state.lock().intruder = Some((calls - 1, intruder)),
            None => {}
        }
    }

    fn file(&self, path: &Path) -> io::Result<(Bytes, SystemTime)> {
        self.begin_call();
        self.state.lock().files.get(path).cloned().ok_or_else(|| ErrorKind::NotFound.into())
    }
}

impl Store for MemoryStore {
    fn list(&self, directory: &Path, visit: &mut dyn FnMut(&str)) -> io::Result<()> {
        self.begin_call();
        let mut names = BTreeSet::new();
        for path in self.state.lock().files.keys() {
            let name = path.strip_prefix(directory).ok().and_then(|rest| rest.iter().next()?.to_str());
            names.extend(name.map(str::to_owned));
        }
        names.iter().for_each(|name| visit(name));
        Ok(())
    }

    fn stamp(&self, path: &Path) -> io::Result<Stamp> {
        let (bytes, modified) = self.file(path)?;
        Ok(Stamp { bytes: bytes.len() as u64, modified })
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(Cursor::new(self.file(path)?.0)))
    }

    fn create(&self, _: &Path) -> io::Result<Box<dyn Unfinished>> {
        self.begin_call();
        Ok(Box::new(UnfinishedFile { store: self.clone(), bytes: Vec::new() }))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.begin_call();
        let mut state = self.state.lock();
        state.begin_change()?;
        state.files.remove(path);
        Ok(())
    }

    fn remove_abandoned(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn now(&self) -> SystemTime {
        (self.clock)()
    }

    fn blocks(&self) -> bool {
        false
    }
}

struct UnfinishedFile {
    store: MemoryStore,
    bytes: Vec<u8>,
}

impl Write for UnfinishedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let state = self.store.state.lock();
        let own_bytes = (self.bytes.len() + bytes.len()) as u64;
        if state.capacity_bytes.is_some_and(|capacity| state.used_bytes() + own_bytes > capacity) {
            return Err(ErrorKind::StorageFull.into());
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Unfinished for UnfinishedFile {
    fn read_back(&self) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(Cursor::new(self.bytes.clone())))
    }

    fn publish(self: Box<Self>, path: &Path, if_exists: IfExists) -> io::Result<()> {
        self.store.begin_call();
        let mut state = self.store.state.lock();
        if if_exists == IfExists::Fail && state.files.contains_key(path) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        state.begin_change()?;
        state.files.insert(path.to_owned(), (self.bytes.into(), self.store.now()));
        Ok(())
    }
}
