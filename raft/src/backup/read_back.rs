//! Checks that a state can be restored while it is read for a backup.

use std::io::{self, Read};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use crate::storage::{Check, not_read_back};

/// How many pieces wait for the check, and the size of each.
const PIECES_MAX: usize = 8;
const PIECE_BYTES_MAX: usize = 64 << 10;

/// Where the pieces go, and the thread that reads them.
type Checking = (SyncSender<Vec<u8>>, JoinHandle<io::Result<()>>);

/// A state that fails instead of ending if a check does not accept it. The check runs in a thread, since it reads for
/// itself.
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
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.is_accepted || buffer.is_empty() {
            return Ok(0);
        }
        let (pieces, checking) = match self.checking.take() {
            Some(checking) => checking,
            None => {
                let ((pieces, received), check) = (sync_channel(PIECES_MAX), self.check);
                let check = move || check(&mut Received { received, piece: io::Cursor::default() });
                (pieces, std::thread::Builder::new().name("backup-check".to_owned()).spawn(check)?)
            }
        };
        let count = self.state.by_ref().take(PIECE_BYTES_MAX as u64).read(buffer)?;
        if count > 0 {
            // A check may read only a part.
            let _has_ended = pieces.send(buffer[..count].to_vec());
            self.checking = Some((pieces, checking));
            return Ok(count);
        }
        drop(pieces);
        checking.join().unwrap_or_else(|_| Err(io::Error::other("its check has panicked"))).map_err(not_read_back)?;
        self.is_accepted = true;
        Ok(0)
    }
}

struct Received {
    received: Receiver<Vec<u8>>,
    piece: io::Cursor<Vec<u8>>,
}

impl Read for Received {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.piece.read(buffer)?;
        if count > 0 || buffer.is_empty() {
            return Ok(count);
        }
        self.piece = io::Cursor::new(self.received.recv().unwrap_or_default());
        self.piece.read(buffer)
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
