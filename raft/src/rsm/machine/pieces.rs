//! Two snapshots as one. The first comes in pieces, each after its length in four bytes (little-endian). A piece of
//! length 0 ends it, and the second takes the rest.

use std::io::{self, Read};

pub(crate) fn join(first: Box<dyn Read + Send>, second: Box<dyn Read + Send>) -> Box<dyn Read + Send> {
    Box::new(Pieces { whole: first, piece: io::Cursor::default(), ended: false }.chain(second))
}

/// Passes the first snapshot to `read`, and leaves `both` at the second.
pub(crate) fn read_first<T>(
    both: &mut dyn Read,
    read: &mut dyn FnMut(&mut dyn Read) -> io::Result<T>,
) -> io::Result<T> {
    let mut first = Joined { pieces: both, left: 0, ended: false };
    let done = read(&mut first)?;
    io::copy(&mut first, &mut io::sink()).map(|_| done)
}

/// Whether a snapshot that begins with these bytes may be two. Neither JSON nor CBOR begins like that.
pub(super) fn may_be_joined(beginning: &[u8]) -> bool {
    beginning.first_chunk().is_some_and(|length| u64::from(u32::from_le_bytes(*length)) <= PIECE_BYTES)
}

/// The length of a piece.
pub(crate) const PIECE_BYTES: u64 = 64 << 10;

/// Divides a snapshot into pieces.
struct Pieces<R> {
    whole: R,
    piece: io::Cursor<Vec<u8>>,
    ended: bool,
}

impl<R: Read> Read for Pieces<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.piece.read(buffer)?;
        if count > 0 || self.ended || buffer.is_empty() {
            return Ok(count);
        }
        let mut piece = vec![0; 4];
        (&mut self.whole).take(PIECE_BYTES).read_to_end(&mut piece)?;
        let length = piece.len() - 4;
        self.ended = length == 0;
        let length = u32::try_from(length).map_err(io::Error::other)?;
        piece[..4].copy_from_slice(&length.to_le_bytes());
        self.piece = io::Cursor::new(piece);
        self.piece.read(buffer)
    }
}

/// Puts the pieces together again.
struct Joined<'a> {
    pieces: &'a mut dyn Read,
    left: usize,
    ended: bool,
}

impl Read for Joined<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left == 0 && !self.ended {
            let mut length = [0; 4];
            self.pieces.read_exact(&mut length)?;
            self.left = u32::from_le_bytes(length) as usize;
            self.ended = self.left == 0;
        }
        let end = buffer.len().min(self.left);
        let count = self.pieces.read(&mut buffer[..end])?;
        if count == 0 && end > 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.left -= count;
        Ok(count)
    }
}
