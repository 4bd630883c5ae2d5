//! Joins two snapshots into one stream, without knowing their lengths in advance.
//!
//! The first comes in pieces, each after its length in four bytes (little-endian). A piece of length 0 ends it, and the
//! second takes the rest.

use std::io::{self, Read};

/// The greatest length of a piece.
pub(crate) const PIECE_BYTES: u64 = 64 << 10;

/// The size of the length before each piece.
const LENGTH_BYTES: usize = size_of::<u32>();

/// One stream with both snapshots. They are read only while it is.
pub(crate) fn join(first: Box<dyn Read + Send>, second: Box<dyn Read + Send>) -> Box<dyn Read + Send> {
    Box::new(PieceWriter { snapshot: first, piece: io::Cursor::default(), has_ended: false }.chain(second))
}

/// Passes the first snapshot to `read`, and leaves `both` at the start of the second.
pub(crate) fn read_first<T>(
    both: &mut dyn Read,
    read: &mut dyn FnMut(&mut dyn Read) -> io::Result<T>,
) -> io::Result<T> {
    let mut first = PieceReader { pieces: both, left_in_piece: 0, has_ended: false };
    let result = read(&mut first)?;
    // `read` may have stopped early.
    io::copy(&mut first, &mut io::sink())?;
    Ok(result)
}

/// Whether a snapshot that begins with these four bytes may be two joined ones. The start of JSON or CBOR is too large
/// to be the length of a piece.
pub(super) fn may_be_joined(beginning: &[u8]) -> bool {
    beginning.first_chunk().is_some_and(|length| u64::from(u32::from_le_bytes(*length)) <= PIECE_BYTES)
}

/// Divides a snapshot into pieces.
struct PieceWriter<R> {
    snapshot: R,
    /// The current piece, with its length.
    piece: io::Cursor<Vec<u8>>,
    /// Whether that is the empty piece at the end.
    has_ended: bool,
}

impl<R: Read> PieceWriter<R> {
    /// Replaces the current piece by the next one from the snapshot.
    fn next_piece(&mut self) -> io::Result<()> {
        // The length comes first, but is known only afterwards.
        let mut piece = vec![0; LENGTH_BYTES];
        let length = (&mut self.snapshot).take(PIECE_BYTES).read_to_end(&mut piece)?;
        self.has_ended = length == 0;
        let length = u32::try_from(length).map_err(io::Error::other)?;
        piece[..LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
        self.piece = io::Cursor::new(piece);
        Ok(())
    }
}

impl<R: Read> Read for PieceWriter<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.piece.read(buffer)?;
        if count > 0 || self.has_ended || buffer.is_empty() {
            return Ok(count);
        }
        self.next_piece()?;
        self.piece.read(buffer)
    }
}

/// Reads the content of pieces as one snapshot, and nothing beyond the empty piece.
struct PieceReader<'a> {
    pieces: &'a mut dyn Read,
    left_in_piece: usize,
    has_ended: bool,
}

impl Read for PieceReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left_in_piece == 0 && !self.has_ended {
            let mut length = [0; LENGTH_BYTES];
            self.pieces.read_exact(&mut length)?;
            self.left_in_piece = u32::from_le_bytes(length) as usize;
            self.has_ended = self.left_in_piece == 0;
        }
        let wanted = buffer.len().min(self.left_in_piece);
        let count = self.pieces.read(&mut buffer[..wanted])?;
        // A stream that is cut off within a piece must not look like the end of the snapshot.
        if count == 0 && wanted > 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.left_in_piece -= count;
        Ok(count)
    }
}
