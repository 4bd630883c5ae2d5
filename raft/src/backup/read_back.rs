//! Checks that a state can be restored while it is read for a backup.

use std::io::{self, Read};
use std::sync::mpsc::SyncSender;
use std::thread::JoinHandle;

use crate::pipe::{PIECE_BYTES_MAX, Piece, pipe};
use crate::storage::{Check, not_read_back};

/// How many pieces may wait for the check, which is 512 KiB. Then the reader of the state waits.
const PIECES_MAX: usize = 8;

/// A check that runs on a thread of its own, because it pulls its input from a reader.
struct Checking {
    pieces: SyncSender<Piece>,
    thread: JoinHandle<io::Result<()>>,
}

impl Checking {
    fn start(check: Check) -> io::Result<Self> {
        let (pieces, mut received) = pipe(PIECES_MAX);
        let run = move || check(&mut received);
        let thread = std::thread::Builder::new().name("backup-check".to_owned()).spawn(run)?;
        Ok(Self { pieces, thread })
    }

    /// Ends the input of the check, and waits for its result.
    fn finish(self) -> io::Result<()> {
        // The check may have ended already.
        let _ = self.pieces.send(Ok(Vec::new()));
        self.thread.join().unwrap_or_else(|_| Err(io::Error::other("its check has panicked")))
    }
}

/// Reads a state, and passes a copy to a check. If the check fails, the last read fails instead of reporting the end.
pub(crate) struct ReadBack<R> {
    state: R,
    check: Check,
    /// From the first read until the end of the state.
    checking: Option<Checking>,
    is_accepted: bool,
}

impl<R> ReadBack<R> {
    pub(crate) fn new(state: R, check: Check) -> Self {
        Self { state, check, checking: None, is_accepted: false }
    }
}

impl<R: Read> Read for ReadBack<R> {
    /// Reads the next bytes of the state, and sends a copy to the thread of the check, which the first read starts. At
    /// the end of the state, this waits for the check, and reports the end only if the check has passed.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.is_accepted || buffer.is_empty() {
            return Ok(0);
        }
        let checking = match self.checking.take() {
            Some(checking) => checking,
            None => Checking::start(self.check)?,
        };
        let count = self.state.by_ref().take(PIECE_BYTES_MAX as u64).read(buffer)?;
        if count > 0 {
            // The check may have ended already, because it need not read everything.
            let _ = checking.pieces.send(Ok(buffer[..count].to_vec()));
            self.checking = Some(checking);
            return Ok(count);
        }
        checking.finish().map_err(not_read_back)?;
        self.is_accepted = true;
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_ends_only_if_its_check_accepts_it() {
        let read = |state: String, check: Check| {
            let mut text = String::new();
            ReadBack::new(state.as_bytes(), check).read_to_string(&mut text).map(|_| text == state)
        };
        let numbers: Check = |state| Ok(serde_json::from_reader::<_, Vec<u8>>(state).map(drop)?);
        assert!(read(format!("[{}7]", "1,".repeat(100_000)), numbers).unwrap());
        assert!(read("x".repeat(1 << 20), |_| Ok(())).unwrap());
        let error = read(format!("[{}null]", "1,".repeat(100_000)), numbers).unwrap_err();
        assert!(error.to_string().starts_with("the state cannot be read back: invalid type: null"), "{error}");
    }
}
