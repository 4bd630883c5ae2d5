//! The replies to commands with idempotency keys. They are a part of the replicated state.
//!
//! Records that expire at about the same time share a chunk. A snapshot shares the chunks instead of copying them, and
//! holds them as they are.
//!
//! Once the log has limits, each record is *charged* to its caller until its chunk ends. A charge includes the
//! reply, whose length belongs to the binary. So from version 6 of `rsm` on, charges decide only what a leader admits,
//! and whether a node keeps the text of a reply.

mod holders;
mod key;
mod record;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use traitwire::log::{Excerpt, LogThrottle};

use self::holders::{Holders, KeyRoom, has_room, is_small};
use self::key::KeyId;
pub(crate) use self::key::LoggedKey;
use self::record::{HEADER_BYTES, INDEX_BYTES, NAME_BYTES_MAX, Record, RecordHeader, expiry_step};
use super::effects::RecordReader;
use super::memory::memory_limit;
use super::outcome::REPLY_DROPPED;
use crate::rules;
use crate::services::rsm::{KeyHolder, ReplyErr};

/// How much the keys may take where the size of the memory is not known.
pub(crate) const KEY_BYTES_DEFAULT: u64 = 256 << 20;

/// Keys from before the log had limits keep their replies up to this part of the memory. It is twice what a leader has
/// admitted then, so only commands that were in flight at that limit reach it.
const UNCHARGED_PART: u64 = 8;

/// A reply of up to this size is never dropped, because its record takes about as much without it.
const SMALL_REPLY_BYTES: usize = 256;

/// Commands that free space may exceed the limit by a quarter of it.
const RESERVED_PART: u64 = 4;

/// The commands that were in flight when their caller ran out of room keep their replies up to this part more.
const OVERSHOOT_PART: u64 = 8;

/// A chunk takes no record that would make it larger than this, unless that is its first.
const CHUNK_BYTES: usize = 32 << 10;

/// How many chunks are freed at a time, which takes a few milliseconds.
const FREED_CHUNKS_MAX: usize = 4;

static REFUSAL_LOG: LogThrottle = LogThrottle::new(Duration::from_secs(60));

/// How much the keys take.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct KeyUsage {
    pub(crate) count: u64,
    pub(crate) bytes: u64,
    /// The log time at which some can be freed.
    pub(crate) frees_at_ms: Option<u64>,
}

/// The limit for the key of a command, which is higher if the command frees space.
pub(crate) fn limit_for(key_bytes_max: u64, frees_space: bool) -> u64 {
    if frees_space { key_bytes_max.saturating_add(key_bytes_max / RESERVED_PART) } else { key_bytes_max }
}

/// The error for a new key that has no room. `usage` begins its text. The log gets it too, at most once a minute.
fn refusal(usage: &str) -> ReplyErr {
    let message = format!(
        "{usage}, so new ones are refused until some expire: shorten `keep_keys` or `Idempotency-Lifetime`, or give \
         the nodes more memory. `status` names the largest holders, and `debug keys drop` frees those of one caller"
    );
    // `suppressed` counts the warnings that were left out since the last one.
    if let Some(suppressed) = REFUSAL_LOG.permit() {
        tracing::warn!(suppressed, "{message}");
    }
    ReplyErr::Exhausted(message)
}

/// The same for a caller whose keys take too much.
fn refusal_of(caller: Option<&str>, room: &KeyRoom) -> ReplyErr {
    let holder = caller.map_or("callers without a name".to_owned(), |name| format!("`{}`", Excerpt(name)));
    let KeyRoom { own, total, limit, .. } = room;
    refusal(&format!(
        "the idempotency keys of {holder} take {own} bytes, and all keys {total} of their limit of {limit}"
    ))
}

/// The name under which a caller's keys are charged.
fn holder_name(caller: Option<&str>) -> &[u8] {
    let name = caller.unwrap_or_default().as_bytes();
    &name[..name.len().min(NAME_BYTES_MAX)]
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
/// - For each id that has not expired, `index` has the location of its record.
/// - `holders` has the charges of all records in `chunks`.
/// - Whether a key is found depends only on the commands so far and the time. It does not depend on when chunks are
///   freed, on snapshots, or on the binary.
pub(crate) struct IdempotencyCache {
    index: BTreeMap<KeyId, RecordLocation>,
    chunks: BTreeMap<ChunkId, Arc<Vec<u8>>>,
    /// The size of all chunks.
    record_bytes: u64,
    holders: Holders,
    /// Beyond this size, records that are not charged lose their replies. It is this node's own.
    uncharged_bytes_max: u64,
}

impl Default for IdempotencyCache {
    fn default() -> Self {
        Self {
            index: BTreeMap::new(),
            chunks: BTreeMap::new(),
            record_bytes: 0,
            holders: Holders::default(),
            uncharged_bytes_max: memory_limit().map_or(u64::MAX, |memory| memory / UNCHARGED_PART),
        }
    }
}

/// What commands do.
impl IdempotencyCache {
    /// The reply for a key at this log time, if it has one.
    ///
    /// # Errors
    /// If another command has used the key.
    pub(crate) fn find(&self, key: LoggedKey, now_ms: u64) -> Result<Option<String>, ReplyErr> {
        let Some(record) = self.record_of(key, now_ms) else { return Ok(None) };
        if record.header.fingerprint != key.fingerprint {
            return Err(ReplyErr::key_reused());
        }
        Ok(Some(String::from_utf8_lossy(record.reply).into_owned()))
    }

    /// Whether any command has used a key.
    pub(super) fn has(&self, key: LoggedKey, now_ms: u64) -> bool {
        self.record_of(key, now_ms).is_some()
    }

    /// The log time at which a key expires, and its reply, whichever command has used it.
    pub(super) fn stored_reply(&self, key: LoggedKey, now_ms: u64) -> Option<(u64, String)> {
        let record = self.record_of(key, now_ms)?;
        Some((record.header.end_ms, String::from_utf8_lossy(record.reply).into_owned()))
    }

    fn record_of(&self, key: LoggedKey, now_ms: u64) -> Option<Record<'_>> {
        let location = self.index.get(&key.id())?;
        let record = Record::read(&self.chunks[&location.chunk()][location.offset as usize..]);
        // The record may have expired without being freed yet.
        (now_ms < record.header.end_ms).then_some(record)
    }

    /// Checks that a caller may have another key at this log time, if all keys may take `limit` bytes.
    pub(crate) fn check_room(&mut self, caller: Option<&str>, limit: u64, now_ms: u64) -> Result<(), ReplyErr> {
        let name = holder_name(caller);
        if has_room(&self.holders.room_of(name, limit)) {
            return Ok(());
        }
        // Nodes have freed different parts of what has expired. Without any of that, they have the same charges.
        self.free_chunks(now_ms, usize::MAX);
        let room = self.holders.room_of(name, limit);
        if has_room(&room) {
            return Ok(());
        }
        Err(refusal_of(caller, &room))
    }

    /// Whether [`IdempotencyCache::admit`] may refuse a key with this limit.
    pub(super) fn is_room_short(&self, limit: u64) -> bool {
        self.holders.is_room_short(limit)
    }

    /// Checks that a leader may let a new key of a caller into the log.
    pub(super) fn admit(
        &self,
        caller: Option<&str>,
        limit: u64,
        frees_space: impl FnOnce() -> bool,
    ) -> Result<(), ReplyErr> {
        let name = holder_name(caller);
        let room = self.holders.room_of(name, limit);
        let has_room_to_free = || has_room(&KeyRoom { limit: limit_for(limit, true), ..room }) && frees_space();
        if has_room(&room) || self.holders.is_small_with_room(&room) || has_room_to_free() {
            return Ok(());
        }
        Err(refusal_of(caller, &room))
    }

    /// Like [`IdempotencyCache::keep`], but drops the text of a long reply if the caller is well beyond its room. That
    /// takes commands that were in flight together. A retry still does not run, and only learns less.
    pub(super) fn keep_within(&mut self, key: LoggedKey, caller: Option<&str>, now_ms: u64, reply: &str, limit: u64) {
        let fits = || {
            let room = self.holders.room_of(holder_name(caller), limit.saturating_add(limit / OVERSHOOT_PART));
            has_room(&room) || is_small(room.own + reply.len() as u64, limit)
        };
        let kept = if reply.len() <= SMALL_REPLY_BYTES || fits() { reply } else { REPLY_DROPPED };
        self.keep(key, caller, now_ms, kept);
    }

    /// Stores the reply for a key that has none, until the key's lifetime has passed from the log time `now_ms`, and
    /// charges it to its caller.
    pub(crate) fn keep(&mut self, key: LoggedKey, caller: Option<&str>, now_ms: u64, reply: &str) {
        let mut record = new_record(key, now_ms, reply);
        record.name = holder_name(caller);
        record.header.name_bytes = record.name.len();
        record.header.charged_step_ms = Some(expiry_step(record.header.end_ms - now_ms));
        self.add(record, now_ms);
    }

    /// Like [`IdempotencyCache::keep`], for an entry from before the log had limits. The command of such an entry must
    /// run however large the keys are. So a node that runs short of memory keeps the key without its reply: a retry
    /// still does not run, and only learns less.
    pub(super) fn keep_uncharged(&mut self, key: LoggedKey, now_ms: u64, reply: &str) {
        self.add(new_record(key, now_ms, reply), now_ms);
    }

    /// Appends a record to the newest chunk for its expiry, points the index to it, and charges it.
    fn add(&mut self, mut record: Record<'_>, now_ms: u64) {
        if record.is_charged() {
            self.holders.charge(record.name, record.header.memory_bytes());
        } else if self.record_bytes >= self.uncharged_bytes_max && record.reply.len() > SMALL_REPLY_BYTES {
            record.reply = REPLY_DROPPED.as_bytes();
            record.header.reply_bytes = record.reply.len();
        }
        let record_bytes = record.header.record_bytes();
        let chunk_id = self.chunk_with_room(record.header.chunk_end_ms(now_ms), record_bytes);
        // This copies a chunk that a snapshot shares.
        let chunk = Arc::make_mut(self.chunks.entry(chunk_id).or_default());
        // A snapshot may hold a record that has expired and is still charged. Its id may be in use again.
        if now_ms < record.header.end_ms {
            self.index.insert(record.header.id, RecordLocation::new(chunk_id, chunk.len()));
        }
        record.write(chunk);
        self.record_bytes += record_bytes as u64;
    }

    /// The newest chunk with this end if a record fits into it, or else the one to begin.
    fn chunk_with_room(&mut self, end_ms: u64, record_bytes: usize) -> ChunkId {
        let last = self.chunks.range_mut(..=ChunkId::last_until(end_ms)).next_back();
        let Some((newest_id, newest)) = last.filter(|(chunk_id, _)| chunk_id.end_ms == end_ms) else {
            return ChunkId { end_ms, number: 0 };
        };
        if newest.len() + record_bytes <= CHUNK_BYTES {
            return *newest_id;
        }
        // The full chunk gives up its spare capacity, unless a snapshot shares it.
        if let Some(full) = Arc::get_mut(newest) {
            full.shrink_to_fit();
        }
        ChunkId { end_ms, number: newest_id.number + 1 }
    }
}

/// A record that is not charged.
fn new_record(key: LoggedKey, now_ms: u64, reply: &str) -> Record<'_> {
    let header = RecordHeader {
        id: key.id(),
        fingerprint: key.fingerprint,
        end_ms: now_ms.saturating_add(key.lifetime_s.saturating_mul(1_000)),
        reply_bytes: reply.len(),
        name_bytes: 0,
        charged_step_ms: None,
    };
    Record { header, name: &[], reply: reply.as_bytes() }
}

/// Freeing and measuring.
impl IdempotencyCache {
    /// Frees up to [`FREED_CHUNKS_MAX`] chunks whose keys have all expired.
    pub(crate) fn free(&mut self, now_ms: u64) {
        self.free_chunks(now_ms, FREED_CHUNKS_MAX);
    }

    fn free_chunks(&mut self, now_ms: u64, count_max: usize) {
        let expired = self.chunks.range(..=ChunkId::last_until(now_ms)).map(|(chunk_id, _)| *chunk_id);
        for chunk_id in expired.take(count_max).collect::<Vec<_>>() {
            self.remove_chunk(chunk_id);
        }
    }

    /// Forgets the keys that are charged to a caller, although they have not expired.
    pub(super) fn drop_keys_of(&mut self, caller: Option<&str>, now_ms: u64) {
        let is_dropped = |record: &Record<'_>| record.is_charged() && record.name == holder_name(caller);
        let mut affected = Vec::new();
        for (chunk_id, chunk) in &self.chunks {
            if Record::all_in(chunk).any(|(_, record)| is_dropped(&record)) {
                affected.push(*chunk_id);
            }
        }
        // Records cannot leave a chunk one by one. So the chunk goes, and the records of others are added again.
        for chunk_id in affected {
            let chunk = self.remove_chunk(chunk_id);
            for (_, record) in Record::all_in(&chunk) {
                if !is_dropped(&record) {
                    self.add(record, now_ms);
                }
            }
        }
    }

    /// Takes a chunk out, with the index entries and the charges of its records.
    fn remove_chunk(&mut self, chunk_id: ChunkId) -> Arc<Vec<u8>> {
        let chunk = self.chunks.remove(&chunk_id).unwrap_or_default();
        self.record_bytes -= chunk.len() as u64;
        for (offset, record) in Record::all_in(&chunk) {
            // If the key was used again after it had expired, the index points to the newer record, and stays.
            if let Entry::Occupied(indexed) = self.index.entry(record.header.id)
                && *indexed.get() == RecordLocation::new(chunk_id, offset)
            {
                indexed.remove();
            }
            if record.is_charged() {
                self.holders.release(record.name, record.header.memory_bytes());
            }
        }
        chunk
    }

    /// How much the keys take, including those that have expired and are not freed yet.
    pub(crate) fn usage(&self) -> KeyUsage {
        let count = self.index.len() as u64;
        let frees_at_ms = self.chunks.keys().next().map(|first| first.end_ms);
        KeyUsage { count, bytes: self.record_bytes + count * INDEX_BYTES, frees_at_ms }
    }

    /// The callers that hold keys, the largest first.
    pub(super) fn holders(&self) -> impl Iterator<Item = KeyHolder> {
        self.holders.largest_first().map(|(name, held)| {
            let caller = if name.is_empty() { None } else { Some(String::from_utf8_lossy(name).into_owned()) };
            KeyHolder::new(caller, held.keys, held.bytes)
        })
    }
}

/// Snapshots.
impl IdempotencyCache {
    /// The size of the records in a snapshot.
    pub(super) fn saved_bytes(&self) -> u64 {
        self.record_bytes
    }

    /// Captures the records for a snapshot. Returns their size, and a reader that later commands do not change.
    pub(super) fn save(&self) -> (u64, impl Read + Send + use<>) {
        let chunks: Vec<_> = self.chunks.values().cloned().collect();
        let (bytes, chunks) = rules::snapshots::saved_keys((self.record_bytes, chunks));
        // The reader yields the chunks one after the other. It copies one that is still shared only when it gets there.
        (bytes, RecordReader::new(chunks.into_iter().map(Arc::unwrap_or_clone)))
    }

    /// Reads `bytes` of records from a snapshot, and keeps those that still count at its log time, `now_ms`.
    pub(super) fn read(snapshot: &mut dyn Read, bytes: u64, now_ms: u64) -> io::Result<Self> {
        let mut keys = Self::default();
        read_records(snapshot, bytes, |record| {
            // A charge lasts a little longer than its key.
            let end_ms = if record.is_charged() { record.header.chunk_end_ms(now_ms) } else { record.header.end_ms };
            if now_ms < end_ms {
                keys.add(record, now_ms);
            }
        })?;
        Ok(keys)
    }

    /// Checks that `bytes` of records can be read from a snapshot, and keeps nothing.
    pub(super) fn skip(snapshot: &mut dyn Read, bytes: u64) -> io::Result<()> {
        read_records(snapshot, bytes, |_| {})
    }
}

/// Reads `bytes` of records, and passes each to `visit`.
fn read_records(snapshot: &mut dyn Read, bytes: u64, mut visit: impl FnMut(Record<'_>)) -> io::Result<()> {
    let mut records = snapshot.take(bytes);
    let mut record = Vec::new();
    while records.limit() > 0 {
        record.resize(HEADER_BYTES, 0);
        records.read_exact(&mut record)?;
        let record_bytes = RecordHeader::read(&record).record_bytes();
        // The buffer grows as the bytes arrive, so that a wrong length allocates no more than the snapshot has.
        records.by_ref().take((record_bytes - HEADER_BYTES) as u64).read_to_end(&mut record)?;
        if record.len() < record_bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        visit(Record::read(&record));
    }
    Ok(())
}
