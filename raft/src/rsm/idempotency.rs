//! The replies to commands with idempotency keys. They are a part of the replicated state.
//!
//! The node that receives a call hashes its arguments into a *fingerprint*, and the leader hashes the caller with the
//! key into an *id*. So an entry holds four numbers, however long the key is: see [`LoggedKey`].
//!
//! Records that expire at about the same time share a chunk. A snapshot shares the chunks instead of copying them, and
//! holds them as they are. A record is the id (16 bytes), the fingerprint, the time of expiry and the length of the
//! reply (8 bytes each, all little-endian), and the reply.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Buf;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use traitwire::log::LogThrottle;

use super::effects::RecordReader;
use crate::bugs::keys::KeyBug;
use crate::services::rsm::{CommandKey, ReplyErr};

/// How much the keys may take where neither a quota nor the size of the memory is known.
pub(crate) const KEY_BYTES_DEFAULT: u64 = 256 << 20;

/// Commands that free space may exceed the limit by a quarter of it.
const RESERVED_PART: u64 = 4;

/// The size of a record without its reply.
const RECORD_HEADER_BYTES: usize = 40;

/// A chunk takes no record that would make it larger than this, unless that is its first.
const CHUNK_BYTES: usize = 32 << 10;

/// About what a key takes in the index.
const INDEX_BYTES: u64 = 56;

/// A chunk outlives a record by less than twice this part of its lifetime, or by about a second: see [`chunk_end_ms`].
const LIFETIME_PART: u64 = 128;
const STEP_MIN_MS: u64 = 1_024;

/// How many chunks are freed at a time, which takes a few milliseconds.
const FREED_CHUNKS_MAX: usize = 4;

static REFUSAL_LOG: LogThrottle = LogThrottle::new(Duration::from_secs(60));

/// A key as an entry holds it. Its text is the little-endian bytes of the four fields in base64.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct LoggedKey {
    id_low: u64,
    id_high: u64,
    /// The hash of the method and its arguments, which tells a retry from another command with the same key.
    fingerprint: u64,
    lifetime_s: u64,
}

impl LoggedKey {
    /// The length of the text: base64 takes 4 characters for 3 bytes, and so 43 for 32.
    pub(super) const TEXT_BYTES: usize = (4 * size_of::<Self>()).div_ceil(3);

    /// The form of a caller's key for the log. Its id is a cryptographic hash of the caller's name and the key, so that
    /// no caller can find a key that collides with another caller's.
    pub(crate) fn new(mut caller: Option<&str>, key: &CommandKey) -> Self {
        // Each caller has keys of its own. It would get the replies of others otherwise. Only a test of the simulator
        // switches on this bug.
        if KeyBug::CallersShareKeys.is_seeded() {
            caller = None;
        }
        let mut hasher = Sha256::new();
        if let Some(name) = caller {
            hasher.update(name);
            // No UTF-8 text contains this byte, so the caller `a` with the key `bc` differs from `ab` with `c`.
            hasher.update([0xff]);
        }
        hasher.update(&key.text);
        let hash = hasher.finalize();
        let mut unread = &hash[..];
        let id_low = unread.get_u64_le();
        let id_high = unread.get_u64_le();
        Self { id_low, id_high, fingerprint: key.fingerprint, lifetime_s: key.lifetime_s }
    }

    /// The key with these fields, in the order of its text.
    pub(super) fn from_words([id_low, id_high, fingerprint, lifetime_s]: [u64; 4]) -> Self {
        Self { id_low, id_high, fingerprint, lifetime_s }
    }

    fn id(self) -> KeyId {
        join_id(self.id_low, self.id_high)
    }

    /// Appends the text of the key.
    pub(super) fn write(self, text: &mut String) {
        let words = [self.id_low, self.id_high, self.fingerprint, self.lifetime_s].map(u64::to_le_bytes);
        let mut digits = [0; Self::TEXT_BYTES];
        STANDARD_NO_PAD.encode_slice(words.as_flattened(), &mut digits).expect("they fit");
        text.push_str(str::from_utf8(&digits).expect("base64 is ASCII"));
    }

    /// Reads what [`LoggedKey::write`] has written. `None` for any other text.
    pub(super) fn read(text: &str) -> Option<Self> {
        let mut words = [[0; 8]; 4];
        let decoded_bytes = STANDARD_NO_PAD.decode_slice(text, words.as_flattened_mut()).ok()?;
        if decoded_bytes != size_of::<Self>() {
            return None;
        }
        Some(Self::from_words(words.map(u64::from_le_bytes)))
    }
}

impl From<LoggedKey> for String {
    fn from(key: LoggedKey) -> Self {
        let mut text = Self::new();
        key.write(&mut text);
        text
    }
}

impl TryFrom<String> for LoggedKey {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::read(&text).ok_or("an idempotency key must be 32 bytes in base64")
    }
}

/// How much the keys take.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct KeyUsage {
    pub(crate) count: u64,
    pub(crate) bytes: u64,
    /// The log time at which some can be freed.
    pub(crate) frees_at_ms: Option<u64>,
}

impl KeyUsage {
    /// Refuses a new key, with a warning in the log, if the keys take `bytes_max` or more. A command for which
    /// `frees_space` returns `true` may exceed that limit by a quarter.
    pub(crate) fn check_room(self, bytes_max: u64, frees_space: impl FnOnce() -> bool) -> Result<(), ReplyErr> {
        if self.bytes < bytes_max {
            return Ok(());
        }
        let is_within_reserve = self.bytes - bytes_max < bytes_max / RESERVED_PART;
        if is_within_reserve && frees_space() {
            return Ok(());
        }
        let message = format!(
            "idempotency keys take their limit of {bytes_max} bytes, so new ones are refused until some expire: \
             shorten `keep_keys` or `Idempotency-Lifetime`, or give the nodes more memory and a larger quota"
        );
        // The warning appears at most once a minute. `suppressed` counts those that were left out since the last one.
        if let Some(suppressed) = REFUSAL_LOG.permit() {
            tracing::warn!(suppressed, "{message}");
        }
        Err(ReplyErr::Exhausted(message))
    }
}

/// The first half of the SHA-256 of a caller and its key.
type KeyId = u128;

fn join_id(low: u64, high: u64) -> KeyId {
    KeyId::from(high) << 64 | KeyId::from(low)
}

/// The name of a chunk. Chunks are ordered by their expiry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ChunkId {
    /// All records of the chunk have expired at this log time.
    end_ms: u64,
    /// Counts the chunks with the same end, from 0.
    number: u32,
}

impl ChunkId {
    /// An upper bound of all chunks that end at this log time or before.
    fn last_until(end_ms: u64) -> Self {
        Self { end_ms, number: u32::MAX }
    }
}

/// Where a record begins. It repeats the fields of [`ChunkId`], whose padding would cost 8 bytes a key.
#[derive(Clone, Copy, PartialEq)]
struct RecordLocation {
    chunk_end_ms: u64,
    chunk_number: u32,
    offset: u32,
}

impl RecordLocation {
    fn new(chunk: ChunkId, offset: usize) -> Self {
        Self { chunk_end_ms: chunk.end_ms, chunk_number: chunk.number, offset: offset as u32 }
    }

    fn chunk(self) -> ChunkId {
        ChunkId { end_ms: self.chunk_end_ms, number: self.chunk_number }
    }
}

/// The reply for each idempotency key that has not expired.
///
/// Invariants:
/// - For each id, `index` has the location of the record that expires last.
/// - A lookup depends only on the records and the time, and not on when chunks are freed.
#[derive(Default)]
pub(crate) struct IdempotencyCache {
    index: BTreeMap<KeyId, RecordLocation>,
    chunks: BTreeMap<ChunkId, Arc<Vec<u8>>>,
    /// The size of all chunks.
    record_bytes: u64,
}

/// What precedes the reply in a record.
struct RecordHeader {
    id: KeyId,
    fingerprint: u64,
    /// The log time at which the key expires.
    end_ms: u64,
    reply_bytes: u64,
}

impl RecordHeader {
    /// Reads the first [`RECORD_HEADER_BYTES`] of a record.
    fn read(mut record: &[u8]) -> Self {
        let id = record.get_u128_le();
        let fingerprint = record.get_u64_le();
        let end_ms = record.get_u64_le();
        let reply_bytes = record.get_u64_le();
        Self { id, fingerprint, end_ms, reply_bytes }
    }

    /// Appends the header to a chunk.
    fn write(&self, chunk: &mut Vec<u8>) {
        let id_low = self.id as u64;
        let id_high = (self.id >> 64) as u64;
        let words = [id_low, id_high, self.fingerprint, self.end_ms, self.reply_bytes];
        chunk.extend_from_slice(words.map(u64::to_le_bytes).as_flattened());
    }
}

impl IdempotencyCache {
    /// The reply for a key at this log time, if it has one.
    ///
    /// # Errors
    /// If another command has used the key.
    pub(crate) fn find(&self, key: LoggedKey, now_ms: u64) -> Result<Option<String>, ReplyErr> {
        let Some((header, reply)) = self.record(key.id()) else { return Ok(None) };
        // The record may have expired without being freed yet.
        if now_ms >= header.end_ms {
            return Ok(None);
        }
        if header.fingerprint != key.fingerprint {
            return Err(ReplyErr::Invalid(
                "this idempotency key was used with another method or other arguments: use a new key for each command"
                    .to_owned(),
            ));
        }
        Ok(Some(String::from_utf8_lossy(reply).into_owned()))
    }

    /// Stores the reply for a key that has none, until the key's lifetime has passed from the log time `now_ms`.
    pub(crate) fn keep(&mut self, key: LoggedKey, now_ms: u64, reply: &str) {
        let header = RecordHeader {
            id: key.id(),
            fingerprint: key.fingerprint,
            end_ms: now_ms.saturating_add(key.lifetime_s.saturating_mul(1_000)),
            reply_bytes: reply.len() as u64,
        };
        self.add(&header, reply.as_bytes(), now_ms);
    }

    /// Frees up to [`FREED_CHUNKS_MAX`] chunks whose keys have all expired.
    pub(crate) fn free(&mut self, now_ms: u64) {
        let expired = self.chunks.extract_if(..=ChunkId::last_until(now_ms), |_, _| true);
        for (chunk_id, chunk) in expired.take(FREED_CHUNKS_MAX) {
            self.record_bytes -= chunk.len() as u64;
            let mut offset = 0;
            while offset < chunk.len() {
                let header = RecordHeader::read(&chunk[offset..]);
                // If the key was used again after it had expired, the index points to the newer record, and stays.
                if let Entry::Occupied(indexed) = self.index.entry(header.id)
                    && *indexed.get() == RecordLocation::new(chunk_id, offset)
                {
                    indexed.remove();
                }
                offset += RECORD_HEADER_BYTES + header.reply_bytes as usize;
            }
        }
    }

    /// How much the keys take, including those that have expired and are not freed yet.
    pub(crate) fn usage(&self) -> KeyUsage {
        let count = self.index.len() as u64;
        let frees_at_ms = self.chunks.keys().next().map(|first| first.end_ms);
        KeyUsage { count, bytes: self.record_bytes + count * INDEX_BYTES, frees_at_ms }
    }

    /// Captures the records for a snapshot. Returns their size, and a reader that later commands do not change.
    pub(super) fn save(&self) -> (u64, impl Read + Send + use<>) {
        let mut bytes = self.record_bytes;
        let mut chunks: Vec<_> = self.chunks.values().cloned().collect();
        // A snapshot includes the idempotency keys, because it replaces the entries that have brought them. Only a test
        // of the simulator switches on this bug, which leaves them out.
        if KeyBug::SnapshotForgetsKeys.is_seeded() {
            bytes = 0;
            chunks.clear();
        }
        // The reader yields the chunks one after the other. It copies one that is still shared only when it gets there.
        (bytes, RecordReader::new(chunks.into_iter().map(Arc::unwrap_or_clone)))
    }

    /// Reads `bytes` of records from a snapshot, and keeps those that have not expired at its log time, `now_ms`.
    pub(super) fn read(snapshot: &mut dyn Read, bytes: u64, now_ms: u64) -> io::Result<Self> {
        let mut keys = Self::default();
        let mut records = snapshot.take(bytes);
        let mut reply = Vec::new();
        while records.limit() > 0 {
            let mut header = [0; RECORD_HEADER_BYTES];
            records.read_exact(&mut header)?;
            let header = RecordHeader::read(&header);
            reply.clear();
            records.by_ref().take(header.reply_bytes).read_to_end(&mut reply)?;
            if (reply.len() as u64) < header.reply_bytes {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            // An id is used again only after it has expired, so this leaves one record for each.
            if now_ms < header.end_ms {
                keys.add(&header, &reply, now_ms);
            }
        }
        Ok(keys)
    }

    /// Checks that `bytes` of records can be read from a snapshot, and keeps nothing.
    pub(super) fn skip(snapshot: &mut dyn Read, bytes: u64) -> io::Result<()> {
        // At the end of time, every record has expired.
        Self::read(snapshot, bytes, u64::MAX)?;
        Ok(())
    }

    /// The header and the reply of the newest record with this id, even if it has expired.
    fn record(&self, id: KeyId) -> Option<(RecordHeader, &[u8])> {
        let location = self.index.get(&id)?;
        let chunk = &self.chunks[&location.chunk()];
        let (header, rest) = chunk[location.offset as usize..].split_at(RECORD_HEADER_BYTES);
        let header = RecordHeader::read(header);
        let reply = &rest[..header.reply_bytes as usize];
        Some((header, reply))
    }

    /// Appends a record to the newest chunk for its expiry, and points the index to it. Begins a chunk if there is
    /// none, or if that one is full.
    fn add(&mut self, header: &RecordHeader, reply: &[u8], now_ms: u64) {
        // The expiry of the chunk is that of the record, rounded up so that many records share it. The longer the
        // record lives from `now_ms`, the coarser the rounding.
        let end_ms = chunk_end_ms(header.end_ms, now_ms);
        let bytes = RECORD_HEADER_BYTES + reply.len();
        // The last chunk that ends by `end_ms`. It is of use only if it ends exactly then.
        let newest = self.chunks.range_mut(..=ChunkId::last_until(end_ms)).next_back();
        let (chunk_id, chunk) = match newest.filter(|(chunk_id, _)| chunk_id.end_ms == end_ms) {
            Some((chunk_id, chunk)) if chunk.len() + bytes <= CHUNK_BYTES => (*chunk_id, chunk),
            Some((full_id, full)) => {
                // The full chunk gives up its spare capacity, unless a snapshot shares it.
                if let Some(full) = Arc::get_mut(full) {
                    full.shrink_to_fit();
                }
                let next_id = ChunkId { end_ms, number: full_id.number + 1 };
                (next_id, self.chunks.entry(next_id).or_default())
            }
            None => {
                let first_id = ChunkId { end_ms, number: 0 };
                (first_id, self.chunks.entry(first_id).or_default())
            }
        };
        // This copies a chunk that a snapshot shares.
        let chunk = Arc::make_mut(chunk);
        self.index.insert(header.id, RecordLocation::new(chunk_id, chunk.len()));
        header.write(chunk);
        chunk.extend_from_slice(reply);
        self.record_bytes += bytes as u64;
    }
}

/// The log time at which the chunk for a record ends: `record_end_ms`, rounded up to the last millisecond of a step. A
/// step is a power of two that grows with the lifetime, so that many records share a chunk.
///
/// For a lifetime of 24 hours, a 128th is 675 s, and the step is 2^20 ms, or about 17 minutes.
fn chunk_end_ms(record_end_ms: u64, now_ms: u64) -> u64 {
    let lifetime_ms = record_end_ms - now_ms;
    let step_ms = (lifetime_ms / LIFETIME_PART).next_power_of_two().max(STEP_MIN_MS);
    record_end_ms | (step_ms - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_agree_with_a_map_across_expiry_and_snapshots() {
        let mut random = fastrand::Rng::with_seed(1);
        let (mut keys, mut model, mut now_ms) =
            (IdempotencyCache::default(), BTreeMap::<u64, (u64, u64, String)>::new(), 0);
        let mut frozen = (keys.save(), model.clone(), now_ms);
        for step in 0..40_000 {
            now_ms += 10 * random.u64(..10);
            let (id, fingerprint, lifetime_s) = (random.u64(..200), random.u64(..2), 1 << random.u32(..9));
            let key = LoggedKey::from_words([0, id, fingerprint, lifetime_s]);
            match model.get(&id).filter(|(end_ms, ..)| now_ms < *end_ms) {
                Some((_, first, _)) if *first != fingerprint => assert!(keys.find(key, now_ms).is_err()),
                Some((.., reply)) => assert_eq!(keys.find(key, now_ms), Ok(Some(reply.clone()))),
                None => {
                    assert_eq!(keys.find(key, now_ms), Ok(None));
                    let reply = step.to_string().repeat((1 << random.u32(..14)) - 1);
                    keys.keep(key, now_ms, &reply);
                    model.insert(id, (now_ms + 1_000 * lifetime_s, fingerprint, reply));
                }
            }
            match random.u16(..2_000) {
                0 => {
                    let ((bytes, mut records), old, old_ms) = frozen;
                    (keys, model, now_ms) = (IdempotencyCache::read(&mut records, bytes, old_ms).unwrap(), old, old_ms);
                    frozen = (keys.save(), model.clone(), now_ms);
                }
                1..5 => frozen = (keys.save(), model.clone(), now_ms),
                5..50 => keys.free(now_ms),
                _ => {}
            }
        }
        let (bytes, records) = keys.save();
        assert!(IdempotencyCache::skip(&mut records.take(bytes - 1), bytes).is_err());
        (0..keys.chunks.len()).for_each(|_| keys.free(now_ms + 260_000));
        assert_eq!(keys.usage(), KeyUsage::default());
    }

    #[test]
    fn an_id_tells_the_caller_from_the_key() {
        let id = |caller, text: &str| {
            LoggedKey::new(caller, &CommandKey { text: text.to_owned(), fingerprint: 0, lifetime_s: 1 }).id_low
        };
        assert_eq!(id(None, "abc").swap_bytes(), 0xba78_16bf_8f01_cfea, "stored ids are SHA-256");
        let ids = [id(None, "abc"), id(Some(""), "abc"), id(Some("a"), "bc"), id(Some("ab"), "c")];
        assert_eq!(std::collections::BTreeSet::from(ids).len(), ids.len());
    }
}
