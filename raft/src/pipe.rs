//! Passes a stream of bytes from one thread to another, with a bound on what waits in between.

use std::io::{self, Read};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

/// The size of a piece.
pub(crate) const PIECE_BYTES_MAX: usize = 64 << 10;

/// The next bytes of a stream, or the error that ends it. An empty piece is its regular end.
pub(crate) type Piece = io::Result<Vec<u8>>;

/// A pipe whose sender blocks while this many pieces wait.
pub(crate) fn pipe(pieces_max: usize) -> (SyncSender<Piece>, PipeReader) {
    let (sender, pieces) = sync_channel(pieces_max);
    (sender, PipeReader { pieces, piece: io::Cursor::default(), has_ended: false })
}

/// Reads up to `bytes_max` of a stream on a thread of its own, before they are asked for. The thread ends with the
/// stream, or with its next piece once the result is dropped.
pub(crate) fn read_ahead(mut stream: Box<dyn Read + Send>, bytes_max: usize) -> io::Result<PipeReader> {
    let (sender, reader) = pipe(bytes_max / PIECE_BYTES_MAX);
    let run = move || {
        loop {
            let mut piece = Vec::with_capacity(PIECE_BYTES_MAX);
            let read = stream.by_ref().take(PIECE_BYTES_MAX as u64).read_to_end(&mut piece);
            let is_last = matches!(read, Ok(0) | Err(_));
            if sender.send(read.map(|_| piece)).is_err() || is_last {
                return;
            }
        }
    };
    std::thread::Builder::new().name("read-ahead".to_owned()).spawn(run)?;
    Ok(reader)
}

/// Reads the pieces in turn, and blocks for each. It fails if their sender is dropped before the end, so a stream that
/// an error or a panic has cut off never looks complete.
pub(crate) struct PipeReader {
    pieces: Receiver<Piece>,
    piece: io::Cursor<Vec<u8>>,
    has_ended: bool,
}

impl Read for PipeReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.piece.read(buffer)?;
        if count > 0 || buffer.is_empty() || self.has_ended {
            return Ok(count);
        }
        let piece = self.pieces.recv().unwrap_or_else(|_| Err(io::Error::other("the stream was cut off")))?;
        self.has_ended = piece.is_empty();
        self.piece = io::Cursor::new(piece);
        self.piece.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stream that calls a function for each read.
    struct Scripted<F>(F);

    impl<F: FnMut(&mut [u8]) -> io::Result<usize>> Read for Scripted<F> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0(buffer)
        }
    }

    #[test]
    fn a_stream_arrives_whole_and_stays_at_its_end() {
        for length in [0, 1, PIECE_BYTES_MAX, 5 * PIECE_BYTES_MAX + 1] {
            let mut bytes = vec![0; length];
            fastrand::Rng::with_seed(1).fill(&mut bytes);
            let mut reader = read_ahead(Box::new(io::Cursor::new(bytes.clone())), PIECE_BYTES_MAX).unwrap();
            let mut read = Vec::new();
            reader.read_to_end(&mut read).unwrap();
            assert!(read == bytes, "{length}");
            assert_eq!(reader.read(&mut [0]).unwrap(), 0);
        }
    }

    #[test]
    fn a_stream_that_fails_or_panics_never_ends() {
        let failing = Scripted(|_: &mut [u8]| Err(io::ErrorKind::InvalidData.into()));
        let panicking = Scripted(|_: &mut [u8]| std::panic::resume_unwind(Box::new(())));
        let streams: [(Box<dyn Read + Send>, _); 2] =
            [(Box::new(failing), io::ErrorKind::InvalidData), (Box::new(panicking), io::ErrorKind::Other)];
        for (stream, kind) in streams {
            let mut reader = read_ahead(Box::new(b"first".chain(stream)), PIECE_BYTES_MAX).unwrap();
            assert_eq!(reader.read_to_end(&mut Vec::new()).unwrap_err().kind(), kind);
            assert!(reader.read(&mut [0]).is_err());
        }
    }

    #[test]
    fn the_thread_keeps_to_its_bound_and_ends_with_its_reader() {
        let (counts, received) = std::sync::mpsc::channel();
        let endless = Scripted(move |buffer: &mut [u8]| {
            counts.send(buffer.len()).unwrap();
            Ok(buffer.len())
        });
        let reader = read_ahead(Box::new(endless), 4 * PIECE_BYTES_MAX).unwrap();
        // Four pieces wait, and the thread holds a fifth.
        let mut read_bytes = 0;
        while read_bytes < 5 * PIECE_BYTES_MAX {
            read_bytes += received.recv().unwrap();
        }
        drop(reader);
        assert_eq!(read_bytes + received.iter().sum::<usize>(), 5 * PIECE_BYTES_MAX);
    }
}
