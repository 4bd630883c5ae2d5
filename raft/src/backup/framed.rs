//! Turns a state into the bytes of its backup file, as they are read.

use std::io::{self, Cursor, Read};

use super::file::{BLOCK_BYTES, Writer};
use crate::services::backup::BackupHeader;

pub(crate) struct Framed<R> {
    state: R,
    /// `None` after the end of the state.
    writer: Option<Writer<Vec<u8>>>,
    unread: Cursor<Vec<u8>>,
}

impl<R: Read> Framed<R> {
    pub(crate) fn new(header: &BackupHeader, state: R) -> io::Result<Self> {
        Ok(Self { state, writer: Some(Writer::new(Vec::new(), header)?), unread: Cursor::default() })
    }
}

impl<R: Read> Read for Framed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.position() == self.unread.get_ref().len() as u64
            && let Some(mut writer) = self.writer.take()
        {
            let mut block = Vec::with_capacity(BLOCK_BYTES);
            self.state.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block)?;
            if block.is_empty() {
                let (rest_of_file, _) = writer.finish()?;
                self.unread = Cursor::new(rest_of_file);
            } else {
                writer.write(&block)?;
                self.unread = Cursor::new(std::mem::take(writer.output()));
                self.writer = Some(writer);
            }
        }
        self.unread.read(buffer)
    }
}
