//! The file of a snapshot. It is written in order and read at any offset, and checksums cover every byte.
//!
//! Integers are little-endian, checksums are CRC-32 (IEEE).
//!
//! | header | bytes | |
//! |---|---|---|
//! | 0 | 8 | `TWSNAP`, CR, LF |
//! | 8 | 4 | version of the format, 1; this and the next field stay in all versions |
//! | 12 | 4 | checksum of the bytes before |
//! | 16 | 4 | length of the header |
//! | 20 | 4 | checksum of the header without this field |
//! | 24 | 8 | bytes of the state |
//! | 32 | | which snapshot it is, as JSON |
//!
//! Blocks of 64 KiB of the state follow, the last one shorter. After each comes the checksum of the JSON text, the
//! number of the block (8 bytes, from 0) and the block. The header is written last, so that a file with a header is
//! complete.

use std::path::PathBuf;

use super::format::FormatError;
use super::{Disk, DiskFile, StorageError};
use crate::services::raft::SnapshotMeta;

const MAGIC: [u8; 8] = *b"TWSNAP\r\n";
const VERSION: u32 = 1;
/// The length of a header without its JSON text.
const HEADER_FIXED: usize = 32;
/// The greatest length of a header, which suffices for tens of thousands of nodes.
const HEADER_BYTES_MAX: usize = 1 << 20;
/// The size of a full block, without its checksum.
const BLOCK_BYTES: usize = 64 << 10;
/// The size of a checksum.
const CRC_BYTES: usize = 4;
/// The file is synced each time it has grown by this much, so that the last sync of a large snapshot does not delay the
/// log.
const UNSYNCED_MAX: usize = 4 << 20;
/// The same for a snapshot in the background. Each sync of the log may have to wait for that many bytes.
const BACKGROUND_UNSYNCED_MAX: usize = 1 << 20;

const ADVICE: &str = "If the cluster has other nodes, start this one while they have a leader: it then fetches their \
    data. Otherwise restore a backup, or bring back the bytes that were written here";

/// Where the blocks of a file are.
#[derive(Clone, Copy, Debug)]
struct Layout {
    header_bytes: usize,
    /// The checksum of the JSON text, which each block's checksum continues.
    seed: u32,
}

impl Layout {
    fn new(json: &[u8]) -> Self {
        Self { header_bytes: HEADER_FIXED + json.len(), seed: crc32fast::hash(json) }
    }

    /// The offset of a block in the file.
    fn offset(&self, block: u64) -> u64 {
        self.header_bytes as u64 + block * (BLOCK_BYTES + CRC_BYTES) as u64
    }

    /// The checksum of a block. It covers the JSON text and the block's number, so it also detects a block that belongs
    /// to another snapshot or another place.
    fn crc(&self, block: u64, bytes: &[u8]) -> u32 {
        let mut crc = crc32fast::Hasher::new_with_initial(self.seed);
        crc.update(&block.to_le_bytes());
        crc.update(bytes);
        crc.finalize()
    }
}

/// A snapshot that is being written, under a temporary name.
pub(super) struct Writer {
    pub(super) name: String,
    pub(super) meta: SnapshotMeta,
    path: PathBuf,
    json: Vec<u8>,
    layout: Layout,
    file: Box<dyn DiskFile>,
    /// The bytes of the block that is not full yet.
    block: Vec<u8>,
    /// The number of full blocks in the file.
    blocks: u64,
    /// The bytes that were written since the last sync.
    unsynced: usize,
    is_in_background: bool,
}

impl Writer {
    pub(super) fn create(disk: &dyn Disk, name: String, meta: &SnapshotMeta) -> Result<Self, StorageError> {
        let json = serde_json::to_vec(meta).expect("numbers and lists of them have a JSON form");
        let file = disk.create(&name).map_err(StorageError::io(disk, &name))?;
        Ok(Self {
            path: disk.path(&name),
            name,
            meta: meta.clone(),
            layout: Layout::new(&json),
            json,
            file,
            block: Vec::with_capacity(BLOCK_BYTES + CRC_BYTES),
            blocks: 0,
            unsynced: 0,
            is_in_background: false,
        })
    }

    /// Marks a snapshot that this node takes. It is synced in smaller steps, and stays out of the system's cache.
    pub(super) fn in_background(self) -> Self {
        Self { is_in_background: true, ..self }
    }

    /// How many bytes of the state it has.
    pub(super) fn bytes(&self) -> u64 {
        self.blocks * BLOCK_BYTES as u64 + self.block.len() as u64
    }

    /// Adds to the state.
    pub(super) fn write(&mut self, mut bytes: &[u8]) -> Result<(), StorageError> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(BLOCK_BYTES - self.block.len()));
            self.block.extend(now);
            if self.block.len() == BLOCK_BYTES {
                self.write_block()?;
                self.blocks += 1;
            }
            bytes = later;
        }
        Ok(())
    }

    /// Writes the buffered block with its checksum, and syncs the file if enough has been written since the last sync.
    ///
    /// A snapshot that this node takes in the background is synced in smaller steps, because a sync of the log may have
    /// to wait for one. What is synced of it is also dropped from the system's cache.
    fn write_block(&mut self) -> Result<(), StorageError> {
        let crc = self.layout.crc(self.blocks, &self.block);
        self.block.extend(crc.to_le_bytes());
        self.unsynced += self.block.len();
        let unsynced_max = if self.is_in_background { BACKGROUND_UNSYNCED_MAX } else { UNSYNCED_MAX };
        let mut write = || {
            self.file.write_at(&self.block, self.layout.offset(self.blocks))?;
            if self.unsynced >= unsynced_max {
                self.file.sync()?;
                self.unsynced = 0;
                if self.is_in_background {
                    self.file.evict();
                }
            }
            Ok(())
        };
        write().map_err(|error| StorageError::Io { path: self.path.clone(), error })?;
        self.block.clear();
        Ok(())
    }

    /// Completes the file and syncs it. Its name is not durable yet.
    pub(super) fn finish(&mut self) -> Result<(), StorageError> {
        let state_bytes = self.bytes();
        if !self.block.is_empty() {
            self.write_block()?;
        }
        let header = header(state_bytes, &self.json);
        let write = || {
            self.file.write_at(&header, 0)?;
            self.file.sync()
        };
        write().map_err(|error| StorageError::Io { path: self.path.clone(), error })
    }
}

/// Encodes the header, as the table at the top of this file lays it out.
fn header(state_bytes: u64, json: &[u8]) -> Vec<u8> {
    let bytes = HEADER_FIXED + json.len();
    let mut out = Vec::with_capacity(bytes);
    out.extend(MAGIC);
    out.extend(VERSION.to_le_bytes());
    out.extend(crc32fast::hash(&out).to_le_bytes());
    out.extend(u32::try_from(bytes).expect("a description of a snapshot is far below 4 GiB").to_le_bytes());
    // The place of the checksum, which is filled in below.
    out.extend([0; 4]);
    out.extend(state_bytes.to_le_bytes());
    out.extend(json);
    let crc = header_crc(&out);
    out[20..24].copy_from_slice(&crc.to_le_bytes());
    out
}

/// The checksum of a header, which covers everything except itself.
fn header_crc(header: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&header[..20]);
    crc.update(&header[24..]);
    crc.finalize()
}

/// A complete snapshot.
pub(super) struct Reader {
    pub(super) meta: SnapshotMeta,
    path: PathBuf,
    layout: Layout,
    file: Box<dyn DiskFile>,
    pub(super) state_bytes: u64,
}

impl Reader {
    /// Opens a file and checks its header. Blocks are checked when they are read.
    pub(super) fn open(disk: &dyn Disk, name: &str) -> Result<Self, StorageError> {
        let path = disk.path(name);
        let file = disk.open(name).map_err(StorageError::io(disk, name))?;
        let no_header = || damaged(&path, 0, "the header is damaged");
        let mut fixed = [0; HEADER_FIXED];
        let read = |buffer: &mut [u8]| match file.read_at(buffer, 0) {
            Ok(bytes) if bytes == buffer.len() => Ok(()),
            Ok(_) => Err(no_header()),
            Err(error) => Err(StorageError::read_failed(path.clone(), 0, error)),
        };
        read(&mut fixed)?;
        let u32_at =
            |bytes: &[u8], at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("the slice has 4 bytes"));
        // The offsets are those of the table at the top of this file. The version has a checksum of its own, so that
        // damage is not taken for a newer format.
        if fixed[..8] != MAGIC || u32_at(&fixed, 12) != crc32fast::hash(&fixed[..12]) {
            return Err(no_header());
        }
        let version = u32_at(&fixed, 8);
        if version != VERSION {
            let what = format!("written in format {version}, which this version does not know");
            return Err(StorageError::Foreign { path, what });
        }
        let file_bytes = file.bytes().map_err(StorageError::io(disk, name))?;
        let header_bytes = u32_at(&fixed, 16) as usize;
        if !(HEADER_FIXED..=HEADER_BYTES_MAX).contains(&header_bytes) || header_bytes as u64 > file_bytes {
            return Err(no_header());
        }
        let mut header = vec![0; header_bytes];
        read(&mut header)?;
        if u32_at(&header, 20) != header_crc(&header) {
            return Err(no_header());
        }
        let json = &header[HEADER_FIXED..];
        // This reads JSON of format 1. A higher format or an unknown field comes from a newer release.
        let meta = super::format::read(json, 1).map_err(|error| match error {
            FormatError::Invalid(_) => no_header(),
            newer => StorageError::Foreign { path: path.clone(), what: format!("its description {newer}") },
        })?;
        let state_bytes = u64::from_le_bytes(header[24..32].try_into().expect("the slice has 8 bytes"));
        Ok(Self { meta, path, layout: Layout::new(json), file, state_bytes })
    }

    /// Reads at most `bytes_max` bytes of the state at an offset. Returns whether they are the last ones.
    pub(super) fn read(&self, offset: u64, bytes_max: usize) -> Result<(Vec<u8>, bool), StorageError> {
        let begin = offset.min(self.state_bytes);
        let end = begin.saturating_add(bytes_max as u64).min(self.state_bytes);
        let block_bytes = BLOCK_BYTES as u64;
        let mut out = Vec::with_capacity((end - begin) as usize);
        for block in begin / block_bytes..end.div_ceil(block_bytes) {
            let block_begin = block * block_bytes;
            let bytes = self.read_block(block, block_bytes.min(self.state_bytes - block_begin))?;
            // Only a part of the first and of the last block may be wanted.
            let from = begin.saturating_sub(block_begin);
            let to = (end - block_begin).min(bytes.len() as u64);
            let within = |place| usize::try_from(place).expect("a place in a block is below 64 KiB");
            out.extend(&bytes[within(from)..within(to)]);
        }
        Ok((out, end == self.state_bytes))
    }

    /// Reads a block that holds `bytes` of the state, and verifies its checksum.
    fn read_block(&self, block: u64, bytes: u64) -> Result<Vec<u8>, StorageError> {
        let bytes = usize::try_from(bytes).expect("a block is at most 64 KiB");
        let offset = self.layout.offset(block);
        let mut buffer = vec![0; bytes + CRC_BYTES];
        let read = self.file.read_at(&mut buffer, offset);
        let read = read.map_err(|error| StorageError::read_failed(self.path.clone(), offset, error))?;
        let crc = buffer.split_off(bytes);
        if read < bytes + CRC_BYTES || crc != self.layout.crc(block, &buffer).to_le_bytes() {
            return Err(damaged(&self.path, offset, "the checksum of this block does not match"));
        }
        Ok(buffer)
    }
}

fn damaged(path: &std::path::Path, offset: u64, what: &str) -> StorageError {
    StorageError::Damaged { path: path.to_owned(), offset, what: what.to_owned(), advice: ADVICE }
}
