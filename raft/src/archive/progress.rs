//! How far long work on an archive has come.

use std::io::{self, Read};

/// A part of the work, with its size.
#[derive(Clone, Copy)]
pub(crate) enum Work {
    Bytes(Option<u64>),
    Entries(u64),
}

pub(crate) trait Progress {
    /// Ends the part before.
    fn begin(&self, work: Work);

    fn advance(&self, amount: u64);
}

/// For work that nobody watches.
pub(crate) struct Unwatched;

impl Progress for Unwatched {
    fn begin(&self, _: Work) {}

    fn advance(&self, _: u64) {}
}

/// Reports the bytes that are read.
pub(super) struct Counted<'a, R>(pub(super) R, pub(super) &'a dyn Progress);

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.advance(count as u64);
        Ok(count)
    }
}
