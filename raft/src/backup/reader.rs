//! Reads the file of a backup. `file.rs` documents its format.

use std::fmt;
use std::io::{self, ErrorKind, Read};

use super::error::BackupError;
use super::file::{
    BLOCK_BYTES, BLOCK_HEAD, HEADER_FIXED, HEADER_TEXT_MAX, MAGIC, Summary, TRAILER_BYTES, VERSION, checksum,
    header_crc,
};
use crate::services::backup::BackupHeader;

/// Reads a backup. Its [`Read`] implementation returns the state. It checks each block before it returns it, and the
/// trailer before it reports the end.
///
/// ```
/// use std::io::Read as _;
///
/// use traitwire_raft::backup::{Reader, Writer};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let header = traitwire_raft::services::backup::BackupHeader {
/// #     cluster: "example".to_owned(), revision: 7, term: 2, membership: Default::default(), node: 1, time_ms: 0,
/// # };
/// let mut writer = Writer::new(Vec::new(), &header)?;
/// writer.write(b"the state")?;
/// let (file, _) = writer.finish()?;
///
/// let mut backup = Reader::open(&*file)?;
/// assert_eq!(backup.header().revision, 7);
/// let mut state = Vec::new();
/// backup.read_to_end(&mut state)?;
/// assert_eq!(state, b"the state");
/// # Ok(())
/// # }
/// ```
pub struct Reader<R> {
    file: R,
    header: BackupHeader,
    /// The checksum of the header, which all later checksums cover.
    seed: u32,
    /// The position in the file.
    offset: u64,
    block: Vec<u8>,
    /// How many bytes of `block` the caller has read.
    given: usize,
    blocks: u64,
    state_bytes: u64,
    state_crc: crc32fast::Hasher,
    /// Set at the end of an intact backup.
    summary: Option<Summary>,
    failed: Option<BackupError>,
}

impl<R> fmt::Debug for Reader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { header, offset, .. } = self;
        f.debug_struct("Reader").field("header", header).field("offset", offset).finish_non_exhaustive()
    }
}

impl<R: Read> Reader<R> {
    /// Reads and checks the header.
    ///
    /// # Errors
    /// If the file cannot be read, or is not an intact backup in a known format.
    pub fn open(mut file: R) -> Result<Self, BackupError> {
        let mut fixed = [0; HEADER_FIXED];
        let read = read_up_to(&mut file, &mut fixed).map_err(BackupError::Io)?;
        let cut_off = |offset| BackupError::CutOff { offset, what: "the header is incomplete".into() };
        // A file that ends inside the signature counts as a backup that was cut off.
        let common = read.min(MAGIC.len());
        if fixed[..common] != MAGIC[..common] || read == 0 {
            return Err(BackupError::NotABackup);
        }
        if read < HEADER_FIXED {
            return Err(cut_off(read as u64));
        }
        let damaged = |offset, what: &str| Err(BackupError::Damaged { offset, what: what.to_owned() });
        // After the signature, the header has four numbers: the version at byte 8, the checksum so far at 12, the
        // length of the text at 16, and the checksum of all that and the text at 20.
        if u32_at(&fixed, 12) != crc32fast::hash(&fixed[..12]) {
            return damaged(0, "the checksum of the first bytes is wrong");
        }
        let version = u32_at(&fixed, 8);
        if version != VERSION {
            return Err(BackupError::NewerFormat { version });
        }
        let text_bytes = u32_at(&fixed, 16) as usize;
        if text_bytes > HEADER_TEXT_MAX {
            return damaged(16, "the header is too long");
        }
        let mut text = vec![0; text_bytes];
        let read = read_up_to(&mut file, &mut text).map_err(BackupError::Io)?;
        if read < text_bytes {
            return Err(cut_off((HEADER_FIXED + read) as u64));
        }
        let seed = header_crc(&fixed[..20], &text);
        if seed != u32_at(&fixed, 20) {
            return damaged(16, "the checksum of the header is wrong");
        }
        // The text is JSON, whose newest known format is 1. Unknown fields are refused.
        let header = crate::storage::format::read(&text, 1).map_err(|error| BackupError::Damaged {
            offset: HEADER_FIXED as u64,
            what: format!("the header {error}"),
        })?;
        Ok(Self {
            file,
            header,
            seed,
            offset: (HEADER_FIXED + text_bytes) as u64,
            block: Vec::new(),
            given: 0,
            blocks: 0,
            state_bytes: 0,
            state_crc: crc32fast::Hasher::new(),
            summary: None,
            failed: None,
        })
    }

    /// The header of the backup.
    pub fn header(&self) -> &BackupHeader {
        &self.header
    }

    /// The position in the file.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Reads and checks the rest of the backup.
    ///
    /// # Errors
    /// If the file cannot be read, or is not an intact backup in a known format.
    pub fn finish(mut self) -> Result<Summary, BackupError> {
        loop {
            if let Some(failed) = self.failed {
                return Err(failed);
            }
            if let Some(summary) = self.summary {
                return Ok(summary);
            }
            if let Err(error) = self.next_block() {
                self.failed = Some(error);
            }
        }
    }

    /// Returns why reading has failed, if it has.
    pub fn failure(&mut self) -> Option<BackupError> {
        self.failed.take()
    }

    /// Reads and checks the next block, which replaces `self.block`. At the trailer it sets `self.summary` instead.
    fn next_block(&mut self) -> Result<(), BackupError> {
        let at = self.offset;
        let mut head = [0; BLOCK_HEAD];
        self.fill(&mut head, "the trailer is missing")?;
        let length = u32_at(&head, 0) as usize;
        let crc = u32_at(&head, 4);
        // The trailer begins like a block without data.
        if length == 0 {
            return self.trailer(at, crc);
        }
        let damaged = |what: &str| Err(BackupError::Damaged { offset: at, what: what.to_owned() });
        if length > BLOCK_BYTES {
            return damaged("the block is too long");
        }
        // Only the last block may be shorter than a full one.
        if self.blocks > 0 && self.block.len() < BLOCK_BYTES {
            return damaged("a block follows the last one");
        }
        let mut block = std::mem::take(&mut self.block);
        self.given = 0;
        block.resize(length, 0);
        self.fill(&mut block, &format!("the block that begins at byte {at} is incomplete"))?;
        if crc != checksum(self.seed, self.blocks, head[..4].try_into().expect("4 bytes"), &block) {
            return damaged("the checksum of this block is wrong");
        }
        self.state_crc.update(&block);
        self.state_bytes += block.len() as u64;
        self.blocks += 1;
        self.block = block;
        Ok(())
    }

    /// Reads and checks the rest of the trailer, which begins at byte `at` and has the checksum `crc`.
    fn trailer(&mut self, at: u64, crc: u32) -> Result<(), BackupError> {
        // The size of the state in 8 bytes, and then its checksum in 4.
        let mut sums = [0; TRAILER_BYTES - BLOCK_HEAD];
        self.fill(&mut sums, "the trailer is incomplete")?;
        let state_crc = self.state_crc.clone().finalize();
        let state_bytes = u64::from_le_bytes(sums[..8].try_into().expect("8 bytes"));
        let damaged = |offset, what: &str| Err(BackupError::Damaged { offset, what: what.to_owned() });
        if crc != checksum(self.seed, self.blocks, [0; 4], &sums) {
            return damaged(at, "the checksum of the trailer is wrong");
        }
        if state_bytes != self.state_bytes || u32_at(&sums, 8) != state_crc {
            return damaged(at, "the state differs from the one that was saved");
        }
        let end = self.offset;
        if read_up_to(&mut self.file, &mut [0]).map_err(BackupError::Io)? > 0 {
            return damaged(end, "more bytes follow the end of the backup");
        }
        self.summary = Some(Summary { file_bytes: end, state_bytes, state_crc });
        Ok(())
    }

    /// Fills the buffer, or fails with the text `missing` if the file ends before.
    fn fill(&mut self, buffer: &mut [u8], missing: &str) -> Result<(), BackupError> {
        let read = read_up_to(&mut self.file, buffer).map_err(BackupError::Io)?;
        self.offset += read as u64;
        if read == buffer.len() {
            return Ok(());
        }
        Err(BackupError::CutOff { offset: self.offset, what: missing.to_owned() })
    }
}

impl<R: Read> Read for Reader<R> {
    /// Reads the next bytes of the state, from blocks that have passed their check. An error has only the text of the
    /// failure; [`Reader::failure`] returns it with its type.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.given == self.block.len() && self.summary.is_none() {
            if self.failed.is_some() {
                return Err(io::Error::other("an earlier block is damaged"));
            }
            if let Err(error) = self.next_block() {
                let shown = io::Error::other(error.to_string());
                self.failed = Some(error);
                return Err(shown);
            }
        }
        let left = &self.block[self.given..];
        let count = left.len().min(buffer.len());
        buffer[..count].copy_from_slice(&left[..count]);
        self.given += count;
        Ok(count)
    }
}

/// Reads until the buffer is full or the file ends.
fn read_up_to(file: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut read = 0;
    while read < buffer.len() {
        match file.read(&mut buffer[read..]) {
            Ok(0) => break,
            Ok(bytes) => read += bytes,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(read)
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("the slice has 4 bytes"))
}
