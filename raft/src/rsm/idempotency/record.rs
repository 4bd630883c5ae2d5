//! The bytes of one key with its reply, in memory and in snapshots. Numbers are little-endian.
//!
//! | bytes | content |
//! |---|---|
//! | 16 | the id |
//! | 8 | the fingerprint |
//! | 8 | the log time at which the key expires |
//! | 4 | the length of the reply |
//! | 3 | the length of the caller's name |
//! | 1 | the [step](expiry_step) as an exponent of two, or 0 if the record is not charged to its caller |
//! | | the name, and the reply |
//!
//! Records from before the log had limits are not charged, and have no name. So their last four numbers read as one
//! length of 8 bytes, which is what snapshot headers of format 4 expect.

use bytes::Buf;

use super::key::KeyId;

/// The size of a record without its name and its reply.
pub(super) const HEADER_BYTES: usize = 40;

/// The longest name that a record can hold.
pub(super) const NAME_BYTES_MAX: usize = (1 << 24) - 1;

/// About what a key takes in the index.
pub(super) const INDEX_BYTES: u64 = 56;

/// A record stays in memory for less than twice this part of its lifetime after it has expired, or about a second.
const LIFETIME_PART: u64 = 128;
const STEP_MIN_MS: u64 = 1_024;

/// What precedes the name and the reply.
#[derive(Clone, Copy)]
pub(super) struct RecordHeader {
    pub(super) id: KeyId,
    pub(super) fingerprint: u64,
    /// The log time at which the key expires.
    pub(super) end_ms: u64,
    pub(super) reply_bytes: usize,
    pub(super) name_bytes: usize,
    /// The step of a record that is charged to its caller. It is stored, so that the charge ends at the same log time
    /// on every node, whichever snapshots the record has passed through.
    pub(super) charged_step_ms: Option<u64>,
}

impl RecordHeader {
    /// Reads the first [`HEADER_BYTES`] of a record.
    pub(super) fn read(mut record: &[u8]) -> Self {
        let id = record.get_u128_le();
        let fingerprint = record.get_u64_le();
        let end_ms = record.get_u64_le();
        let reply_bytes = record.get_u32_le() as usize;
        let name_bytes = record.get_uint_le(3) as usize;
        let step_exponent = u32::from(record.get_u8());
        let charged_step_ms = if step_exponent == 0 { None } else { 1_u64.checked_shl(step_exponent) };
        Self { id, fingerprint, end_ms, reply_bytes, name_bytes, charged_step_ms }
    }

    fn write(&self, chunk: &mut Vec<u8>) {
        let mut header = [0; HEADER_BYTES];
        header[..16].copy_from_slice(&self.id.to_le_bytes());
        header[16..24].copy_from_slice(&self.fingerprint.to_le_bytes());
        header[24..32].copy_from_slice(&self.end_ms.to_le_bytes());
        header[32..36].copy_from_slice(&self.reply_bytes.to_le_bytes()[..4]);
        header[36..39].copy_from_slice(&self.name_bytes.to_le_bytes()[..3]);
        header[39] = self.charged_step_ms.map_or(0, u64::trailing_zeros) as u8;
        chunk.extend_from_slice(&header);
    }

    /// The size of the whole record.
    pub(super) fn record_bytes(&self) -> usize {
        HEADER_BYTES + self.name_bytes + self.reply_bytes
    }

    /// About how much memory the key takes.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.record_bytes() as u64 + INDEX_BYTES
    }

    /// The log time at which the record's chunk ends: its expiry, rounded up to the last millisecond of a step.
    pub(super) fn chunk_end_ms(&self, now_ms: u64) -> u64 {
        let step_ms = self.charged_step_ms.unwrap_or_else(|| expiry_step(self.end_ms.saturating_sub(now_ms)));
        self.end_ms | (step_ms - 1)
    }
}

/// Records that expire within the same step share a chunk. A step is a power of two that grows with the lifetime. For
/// 24 hours, a 128th is 675 s, and the step is 2^20 ms, or about 17 minutes.
pub(super) fn expiry_step(lifetime_ms: u64) -> u64 {
    (lifetime_ms / LIFETIME_PART).next_power_of_two().max(STEP_MIN_MS)
}

/// One key with its reply.
#[derive(Clone, Copy)]
pub(super) struct Record<'a> {
    pub(super) header: RecordHeader,
    /// The name of the caller. It is empty for callers without one, and in a record that is not charged.
    pub(super) name: &'a [u8],
    pub(super) reply: &'a [u8],
}

impl<'a> Record<'a> {
    /// The record at the start of these bytes, which must hold all of it.
    pub(super) fn read(bytes: &'a [u8]) -> Self {
        let header = RecordHeader::read(bytes);
        let (name, reply) = bytes[HEADER_BYTES..header.record_bytes()].split_at(header.name_bytes);
        Self { header, name, reply }
    }

    /// Each record of a chunk, with its offset.
    pub(super) fn all_in(chunk: &'a [u8]) -> impl Iterator<Item = (usize, Self)> {
        let mut next_offset = 0;
        std::iter::from_fn(move || {
            let offset = next_offset;
            if offset == chunk.len() {
                return None;
            }
            let record = Self::read(&chunk[offset..]);
            next_offset += record.header.record_bytes();
            Some((offset, record))
        })
    }

    /// Appends the record to a chunk.
    pub(super) fn write(&self, chunk: &mut Vec<u8>) {
        chunk.reserve(self.header.record_bytes());
        self.header.write(chunk);
        chunk.extend_from_slice(self.name);
        chunk.extend_from_slice(self.reply);
    }

    pub(super) fn is_charged(&self) -> bool {
        self.header.charged_step_ms.is_some()
    }
}
