//! The replies to commands with idempotency keys. They are a part of the replicated state.
//!
//! Records that expire at about the same time share a chunk. A snapshot shares the chunks instead of copying them, and
//! holds them as they are. A record is the id (16 bytes), the fingerprint, the end and the length of the reply (8 bytes
//! each, all little-endian), and the reply.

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

use super::effects::Records;
use crate::bugs::keys::KeyBug;
use crate::services::rsm::{CommandKey, ReplyErr};

/// How much the keys may take where neither a quota nor the size of the memory is known.
pub(crate) const KEY_BYTES_DEFAULT: u64 = 256 << 20;

/// Commands that free space may exceed the limit by this part of it.
const RESERVED_PART: u64 = 4;

const HEAD_BYTES: usize = 40;
const CHUNK_BYTES: usize = 32 << 10;

/// About what a key takes in the index.
const INDEX_BYTES: u64 = 56;

/// A chunk outlives a record by less than twice this part of its lifetime, or by about a second.
const LIFETIME_PART: u64 = 128;
const STEP_MIN_MS: u64 = 1_024;

/// How many chunks are freed at a time, which takes a few milliseconds.
const FREED_CHUNKS_MAX: usize = 4;

static REFUSAL_LOG: LogThrottle = LogThrottle::new(Duration::from_secs(60));

/// A key as an entry holds it: both halves of its id, its fingerprint, and its lifetime in seconds. Its text is
/// their little-endian bytes in base64.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct LoggedKey(pub(super) [u64; 4]);

impl LoggedKey {
    /// The length of the text.
    pub(super) const TEXT_BYTES: usize = (4 * size_of::<Self>()).div_ceil(3);

    /// The id is a cryptographic hash, so that no caller can find a key that collides with another caller's.
    pub(crate) fn new(caller: Option<&str>, key: &CommandKey) -> Self {
        // Each caller has keys of its own. It would get the replies of others otherwise.
        let caller = caller.filter(|_| !KeyBug::CallersShareKeys.is_seeded());
        // No text contains this byte.
        let named = caller.map_or_else(Sha256::new, |name| Sha256::new_with_prefix(name).chain_update([0xff]));
        let digest = named.chain_update(&key.text).finalize();
        let mut id = &digest[..];
        Self([id.get_u64_le(), id.get_u64_le(), key.fingerprint, key.lifetime_s])
    }

    pub(super) fn write(self, text: &mut String) {
        let mut digits = [0; Self::TEXT_BYTES];
        STANDARD_NO_PAD.encode_slice(self.0.map(u64::to_le_bytes).as_flattened(), &mut digits).expect("they fit");
        text.push_str(str::from_utf8(&digits).expect("base64 is ASCII"));
    }

    pub(super) fn read(text: &str) -> Option<Self> {
        let mut numbers = [[0; 8]; 4];
        let bytes = STANDARD_NO_PAD.decode_slice(text, numbers.as_flattened_mut()).ok()?;
        (bytes == size_of::<Self>()).then(|| Self(numbers.map(u64::from_le_bytes)))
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
    /// Refuses a new key if there is no room for it.
    pub(crate) fn check_room(self, bytes_max: u64, frees_space: impl FnOnce() -> bool) -> Result<(), ReplyErr> {
        if self.bytes < bytes_max || (self.bytes - bytes_max < bytes_max / RESERVED_PART && frees_space()) {
            return Ok(());
        }
        let message = format!(
            "idempotency keys take their limit of {bytes_max} bytes, so new ones are refused until some expire: \
             shorten `keep_keys` or `Idempotency-Lifetime`, or give the nodes more memory and a larger quota"
        );
        if let Some(suppressed) = REFUSAL_LOG.permit() {
            tracing::warn!(suppressed, "{message}");
        }
        Err(ReplyErr::Exhausted(message))
    }
}

type Id = u128;

fn id(low: u64, high: u64) -> Id {
    Id::from(high) << 64 | Id::from(low)
}

/// A chunk by its end and its number among those with that end.
type ChunkId = (u64, u32);

/// Invariants:
/// - `index` has the chunk and the offset of the record that ends last, for each id.
/// - A lookup depends only on the records and the time, and not on when chunks are freed.
#[derive(Default)]
pub(crate) struct IdempotencyCache {
    index: BTreeMap<Id, (u64, u32, u32)>,
    chunks: BTreeMap<ChunkId, Arc<Vec<u8>>>,
    record_bytes: u64,
}

struct Head {
    id: Id,
    fingerprint: u64,
    end_ms: u64,
    reply_bytes: u64,
}

impl Head {
    fn read(mut record: &[u8]) -> Self {
        let [first, second, fingerprint, end_ms, reply_bytes] = std::array::from_fn(|_| record.get_u64_le());
        Self { id: id(first, second), fingerprint, end_ms, reply_bytes }
    }
}

impl IdempotencyCache {
    /// The reply for a key at this log time, if it has one.
    ///
    /// # Errors
    /// If another command has used the key.
    pub(crate) fn find(&self, key: LoggedKey, now_ms: u64) -> Result<Option<String>, ReplyErr> {
        let LoggedKey([first, second, fingerprint, _]) = key;
        match self.record(id(first, second)).filter(|(head, _)| now_ms < head.end_ms) {
            Some((head, _)) if head.fingerprint != fingerprint => Err(ReplyErr::Invalid(
                "this idempotency key was used with another method or other arguments: use a new key for each command"
                    .to_owned(),
            )),
            found => Ok(found.map(|(_, reply)| String::from_utf8_lossy(reply).into_owned())),
        }
    }

    /// Keeps the reply for a key that has none.
    pub(crate) fn keep(&mut self, key: LoggedKey, now_ms: u64, reply: &str) {
        let LoggedKey([first, second, fingerprint, lifetime_s]) = key;
        let end_ms = now_ms.saturating_add(lifetime_s.saturating_mul(1_000));
        let head = Head { id: id(first, second), fingerprint, end_ms, reply_bytes: reply.len() as u64 };
        self.add(&head, reply.as_bytes(), now_ms);
    }

    /// Frees some of the keys that have expired.
    pub(crate) fn free(&mut self, now_ms: u64) {
        let expired = self.chunks.extract_if(..=(now_ms, u32::MAX), |_, _| true);
        for ((end_ms, number), chunk) in expired.take(FREED_CHUNKS_MAX) {
            self.record_bytes -= chunk.len() as u64;
            let mut offset = 0;
            while offset < chunk.len() {
                let head = Head::read(&chunk[offset..]);
                if let Entry::Occupied(place) = self.index.entry(head.id)
                    && *place.get() == (end_ms, number, offset as u32)
                {
                    place.remove();
                }
                offset += HEAD_BYTES + head.reply_bytes as usize;
            }
        }
    }

    pub(crate) fn usage(&self) -> KeyUsage {
        let (count, frees_at_ms) = (self.index.len() as u64, self.chunks.keys().next().map(|(end_ms, _)| *end_ms));
        KeyUsage { count, bytes: self.record_bytes + count * INDEX_BYTES, frees_at_ms }
    }

    /// The size of the records, and the records as they are now.
    pub(super) fn save(&self) -> (u64, impl Read + Send + use<>) {
        // A snapshot includes the idempotency keys. The entries that have brought them are gone with it.
        let is_saved = !KeyBug::SnapshotForgetsKeys.is_seeded();
        let chunks: Vec<_> = self.chunks.values().filter(|_| is_saved).cloned().collect();
        (if is_saved { self.record_bytes } else { 0 }, Records::new(chunks.into_iter().map(Arc::unwrap_or_clone)))
    }

    /// Reads records of this size from a snapshot with this log time.
    pub(super) fn read(snapshot: &mut dyn Read, bytes: u64, now_ms: u64) -> io::Result<Self> {
        let (mut keys, mut records, mut reply) = (Self::default(), snapshot.take(bytes), Vec::new());
        while records.limit() > 0 {
            let mut head = [0; HEAD_BYTES];
            records.read_exact(&mut head)?;
            let head = Head::read(&head);
            reply.clear();
            if (records.by_ref().take(head.reply_bytes).read_to_end(&mut reply)? as u64) < head.reply_bytes {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            // An id is used again only after it has expired, so this leaves one record for each.
            if now_ms < head.end_ms {
                keys.add(&head, &reply, now_ms);
            }
        }
        Ok(keys)
    }

    /// Checks those records, and keeps nothing.
    pub(super) fn skip(snapshot: &mut dyn Read, bytes: u64) -> io::Result<()> {
        Self::read(snapshot, bytes, u64::MAX).map(drop)
    }

    fn record(&self, id: Id) -> Option<(Head, &[u8])> {
        let (end_ms, number, offset) = *self.index.get(&id)?;
        let (head, rest) = self.chunks[&(end_ms, number)][offset as usize..].split_at(HEAD_BYTES);
        let head = Head::read(head);
        let reply = &rest[..head.reply_bytes as usize];
        Some((head, reply))
    }

    fn add(&mut self, head: &Head, reply: &[u8], now_ms: u64) {
        let step_ms = ((head.end_ms - now_ms) / LIFETIME_PART).next_power_of_two().max(STEP_MIN_MS);
        let (end_ms, bytes) = (head.end_ms | (step_ms - 1), HEAD_BYTES + reply.len());
        let (number, chunk) = match self.chunks.range_mut(..=(end_ms, u32::MAX)).next_back() {
            Some((&(end, number), last)) if end == end_ms && last.len() + bytes <= CHUNK_BYTES => (number, last),
            last => {
                let full = last.filter(|((end, _), _)| *end == end_ms);
                let number = full.map_or(0, |((_, number), full)| {
                    Arc::get_mut(full).into_iter().for_each(Vec::shrink_to_fit);
                    number + 1
                });
                (number, self.chunks.entry((end_ms, number)).or_default())
            }
        };
        let chunk = Arc::make_mut(chunk);
        self.index.insert(head.id, (end_ms, number, chunk.len() as u32));
        let fields = [head.id as u64, (head.id >> 64) as u64, head.fingerprint, head.end_ms, head.reply_bytes];
        chunk.extend_from_slice(fields.map(u64::to_le_bytes).as_flattened());
        chunk.extend_from_slice(reply);
        self.record_bytes += bytes as u64;
    }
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
            let key = LoggedKey([0, id, fingerprint, lifetime_s]);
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
            LoggedKey::new(caller, &CommandKey { text: text.to_owned(), fingerprint: 0, lifetime_s: 1 }).0[0]
        };
        assert_eq!(id(None, "abc").swap_bytes(), 0xba78_16bf_8f01_cfea, "stored ids are SHA-256");
        let ids = [id(None, "abc"), id(Some(""), "abc"), id(Some("a"), "bc"), id(Some("ab"), "c")];
        assert_eq!(std::collections::BTreeSet::from(ids).len(), ids.len());
    }
}
