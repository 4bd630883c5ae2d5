//! Mangles the files of an archive, with or without correcting their checksums, and runs each reader on them.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fastrand::Rng;
use traitwire_raft::archive::choice::Wanted;
use traitwire_raft::archive::history::Archive;
use traitwire_raft::archive::moment::Point;
use traitwire_raft::archive::store::Store as _;
use traitwire_raft::backup::{Reader, Writer};

use super::audit::check_state;
use super::model;
use super::scene::{DIRECTORY, Scene};
use crate::violation::Violation;

/// Numbers at which lengths, indexes and times overflow.
const EXTREMES: [u64; 6] = [0, 1, u32::MAX as u64, 1 << 62, u64::MAX - 1, u64::MAX];

impl Scene {
    pub(super) fn read_mangled_copy(&mut self) -> Result<(), Violation> {
        let store = self.links.store.copy();
        let random = &mut self.random;
        let is_forged = random.bool();
        for _ in 0..random.usize(1..4) {
            let paths = store.paths();
            // There are far more log files than others.
            let has_other_kind = |path: &&PathBuf| path.extension().is_some_and(|ending| ending != "log");
            let others: Vec<_> = paths.iter().filter(has_other_kind).cloned().collect();
            let Some(path) = (if random.bool() { random.choice(paths) } else { random.choice(others) }) else { break };
            let bytes = store.read(&path).unwrap_or_default();
            match random.u8(..8) {
                0 => drop(store.remove(&path)),
                1 => store.write(&renamed(&path, random), bytes),
                _ if is_forged => store.write(&path, forged(&path, bytes, random)),
                _ => store.write(&path, mangled(bytes, random)),
            }
        }
        let archive = Archive::new(Arc::new(store), Path::new(DIRECTORY));
        for history in archive.histories().unwrap_or_default() {
            let _ = history.verify_unwatched();
            let _ = self.release().replay(&history);
        }
        let ack = model::with(|model| self.random.choice(&model.current.acks).copied()).expect("there were calls");
        let extreme = EXTREMES[self.random.usize(..EXTREMES.len())];
        let points = [
            Point::Revision(ack.revision),
            Point::Date(ack.dates_ms[1]),
            Point::Revision(extreme),
            Point::Date(extreme),
        ];
        for until in points.into_iter().map(Some).chain([None]) {
            match self.release().restore(&archive, Wanted { until, ..Wanted::default() }) {
                // No checksum can stop a forger.
                Ok(restored) if !is_forged => check_state(&restored)?,
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }
}

fn mangled(mut bytes: Vec<u8>, random: &mut Rng) -> Vec<u8> {
    // Headers are short, and at the beginning.
    let reach = if random.bool() { bytes.len().min(64) } else { bytes.len() };
    let place = random.usize(..=reach);
    let end = bytes.len().min(place + 8);
    let extreme = EXTREMES[random.usize(..EXTREMES.len())];
    match random.u8(..5) {
        0 => bytes.truncate(place),
        1 => bytes[place..end].iter_mut().take(1).for_each(|byte| *byte ^= 1 << random.u8(..8)),
        2 => bytes[place..end].copy_from_slice(&extreme.to_le_bytes()[..end - place]),
        3 => drop(bytes.splice(place..end, [])),
        _ => {
            // This replaces the next number in the text.
            let first = place + bytes[place..].iter().take_while(|byte| !byte.is_ascii_digit()).count();
            let digits = bytes[first..].iter().take_while(|byte| byte.is_ascii_digit()).count();
            bytes.splice(first..first + digits, extreme.to_string().into_bytes());
        }
    }
    bytes
}

/// Mangles what a file holds, and gives it the right checksums.
fn forged(path: &Path, mut bytes: Vec<u8>, random: &mut Rng) -> Vec<u8> {
    if path.extension().is_some_and(|ending| ending == "log") {
        bytes.truncate(bytes.len().saturating_sub(4));
        let mut bytes = mangled(bytes, random);
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        return bytes;
    }
    let Ok(mut backup) = Reader::open(&bytes[..]) else { return mangled(bytes, random) };
    let mut header = backup.header().clone();
    let mut state = Vec::new();
    let _ = backup.read_to_end(&mut state);
    let extreme = EXTREMES[random.usize(..EXTREMES.len())];
    match random.u8(..6) {
        0 => header.revision = extreme,
        1 => header.time_ms = extreme,
        _ => state = mangled(state, random),
    }
    let written = Writer::new(Vec::new(), &header).and_then(|mut file| file.write(&state).and_then(|()| file.finish()));
    written.expect("the file is in memory").0
}

/// The same path with another digit in its name, or with nines in place of all zeros.
fn renamed(path: &Path, random: &mut Rng) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if random.bool() {
        return path.with_file_name(name.replace("0000", "9999"));
    }
    let mut name = name.into_owned().into_bytes();
    let place = random.usize(..name.len());
    name[place] = random.u8(b'0'..=b'9');
    path.with_file_name(String::from_utf8_lossy(&name).as_ref())
}
