//! The header of a snapshot: its length in 8 bytes (little-endian), and JSON.
//!
//! | format | adds |
//! |---|---|
//! | 1, without a number | the sessions, the log time, the known commands, and the CRC-32 of the replies |
//! | 2 | `versions` and `panics`. The versions are also those of what follows: the state of each service |
//! | 3 | `calendar`, and `effects`, whose records follow the header |
//! | 4 | `parts`, `held_ms`, further kinds of timers, `key_bytes` and `tables` |
//! | 5 | `limits`, `row_sums`, `unreadable_rows`, `gaps`, `splits_values`, the callers of keys, the dates of events |
//! | 6 | `failed_upgrade` and `pauses` |
//! | 7 | `in_force`, `last_nonce`, tasks, pauses that hold timers and those timers, and timers under a savepoint |
//!
//! All are read, and only the newest is written.
//!
//! With tables, the records, the keys and the state machine's bytes come in pieces, and the rows follow them.

use std::collections::BTreeSet;
use std::io::{self, Read};

use serde::{Deserialize, Serialize};

use super::limits::Limits;
use super::panics::Panics;
use super::pauses::Pauses;
use super::sessions::Sessions;
use super::upgrades::FailedUpgrade;
use crate::rows::TablesHeader;
use crate::rsm::checks::rows::RowSums;
use crate::rsm::effects::{EffectsHeader, RecordReader};
use crate::rsm::guard::release::SavedRelease;
use crate::rsm::idempotency::IdempotencyCache;
use crate::rsm::legacy::read::RetiredDigest;
use crate::rsm::log::calendar::CalendarSetting;
use crate::rsm::log::nonce::Nonce;
use crate::rsm::machine::cbor::buffered;
use crate::rsm::machine::parts::{Layout, SavedParts};
use crate::rsm::machine::pieces;
use crate::rsm::machine::version::Versions;
use crate::storage::format;

pub(in crate::rsm) type Reader = Box<dyn Read + Send>;

const NEWEST_FORMAT: u32 = 7;

/// The greatest length. The sessions take far less, since their replies have at most 64 MiB.
const HEADER_BYTES_MAX: u64 = 256 << 20;

#[derive(Default, Serialize, Deserialize)]
pub(in crate::rsm) struct SnapshotHeader {
    /// [`SnapshotHeader::encode`] sets this.
    #[serde(default)]
    pub(super) format: u32,
    pub(super) digest: RetiredDigest,
    /// The log time.
    #[serde(default)]
    pub(in crate::rsm) time_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) commands: Option<BTreeSet<String>>,
    #[serde(default, skip_serializing_if = "Versions::is_empty")]
    pub(in crate::rsm) versions: Versions,
    #[serde(default, skip_serializing_if = "Panics::is_empty")]
    pub(super) panics: Panics,
    #[serde(default, skip_serializing_if = "CalendarSetting::is_unset")]
    pub(in crate::rsm) calendar: CalendarSetting,
    #[serde(default, skip_serializing_if = "EffectsHeader::is_empty")]
    pub(in crate::rsm) effects: EffectsHeader,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) parts: Option<Layout>,
    /// The command time, if a timer holds it back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) held_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::rsm) tables: Option<TablesHeader>,
    /// The size of the idempotency keys, which precede the state machine's bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) key_bytes: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) limits: Option<Limits>,
    /// The changes to rows that no quorum has matched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) row_sums: Option<RowSums>,
    /// How many stored rows the binary that has saved this could not decode, if it knew.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) unreadable_rows: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) failed_upgrade: Option<FailedUpgrade>,
    #[serde(default, skip_serializing_if = "Pauses::is_empty")]
    pub(super) pauses: Pauses,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) in_force: Option<SavedRelease>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_nonce: Option<Nonce>,
    pub(super) sessions: Sessions,
}

/// What follows the header, the timers and the events.
pub(in crate::rsm) struct SnapshotBody<'a> {
    /// The idempotency keys, and the state machine's bytes.
    pub(in crate::rsm) plain: Box<dyn Read + 'a>,
    pub(in crate::rsm) rows: Box<dyn Read + 'a>,
}

impl SnapshotHeader {
    /// What tells which services the state machine's bytes hold.
    pub(in crate::rsm) fn saved_parts(&self) -> SavedParts<'_> {
        SavedParts { layout: self.parts.as_ref(), commands: self.commands.as_ref() }
    }

    /// An empty one if there are no tables.
    pub(in crate::rsm) fn tables_header(&self) -> TablesHeader {
        self.tables.clone().unwrap_or_default()
    }

    /// The bytes of a snapshot with this header. `rows` is `None` for a state without stored tables.
    pub(in crate::rsm) fn into_snapshot(
        mut self,
        plain: Reader,
        rows: Option<(TablesHeader, Reader)>,
    ) -> impl Read + Send {
        let Some((mut tables_header, rows)) = rows else { return self.encode().chain(plain) };
        // A full snapshot has no tombstones, so it needs no gaps.
        if tables_header.is_full() {
            tables_header.forget_gaps();
        }
        self.tables = Some(tables_header);
        self.encode().chain(pieces::join(plain, rows))
    }

    /// Divides what follows this header in a snapshot. `read_effects` reads the timers and events, without a copy.
    ///
    /// With tables, the rest of the plain part is copied to memory, because the rows behind it must be restored first.
    /// That copy is freed while it is read, so a restore needs no more memory than the snapshot did.
    pub(in crate::rsm) fn split<'a, T>(
        &self,
        snapshot: &'a mut dyn Read,
        read_effects: &mut dyn FnMut(&mut dyn Read) -> io::Result<T>,
    ) -> io::Result<(T, SnapshotBody<'a>)> {
        if self.tables.is_none() {
            let effects = read_effects(snapshot)?;
            return Ok((effects, SnapshotBody { plain: Box::new(snapshot), rows: Box::new(io::empty()) }));
        }
        // This reads the first of the two joined streams, and leaves `snapshot` at the rows.
        let (effects, plain) = pieces::read_first(snapshot, &mut |first| Ok((read_effects(first)?, buffered(first)?)))?;
        Ok((effects, SnapshotBody { plain: Box::new(plain), rows: Box::new(snapshot) }))
    }

    /// Passes the plain part of what follows this header to `read`, without a copy. Leaves `snapshot` at the rows.
    pub(in crate::rsm) fn read_plain<T>(
        &self,
        snapshot: &mut dyn Read,
        read: &mut dyn FnMut(&mut dyn Read) -> io::Result<T>,
    ) -> io::Result<T> {
        if self.tables.is_some() { pieces::read_first(snapshot, read) } else { read(snapshot) }
    }

    pub(in crate::rsm) fn skip_keys(&self, plain: &mut dyn Read) -> io::Result<()> {
        IdempotencyCache::skip(plain, self.key_bytes.unwrap_or(0))
    }

    /// The stored replies are most of a large header. So each session is encoded only when the result is read that far,
    /// and a snapshot never holds a second copy of them all.
    pub(super) fn encode(mut self) -> impl Read + Send + use<> {
        /// Ends the list of sessions, and the header, whose last field that is.
        const END: &[u8] = b"]}";
        self.format = NEWEST_FORMAT;
        let sessions = std::mem::take(&mut self.sessions);
        let without_sessions = serde_json::to_vec(&self).expect("it has string keys");
        let start = without_sessions.strip_suffix(END).expect("the sessions are the last field").to_vec();
        let length = (start.len() + END.len()) as u64 + sessions.json_items_bytes();
        let items = RecordReader::new(sessions.into_json_items());
        io::Cursor::new(length.to_le_bytes()).chain(io::Cursor::new(start)).chain(items).chain(END)
    }

    /// Reads the header, and nothing after it.
    pub(in crate::rsm) fn read(mut snapshot: impl Read) -> io::Result<Self> {
        let invalid = |message| io::Error::new(io::ErrorKind::InvalidData, message);
        let mut length = [0; 8];
        snapshot.read_exact(&mut length)?;
        let length = u64::from_le_bytes(length);
        if length > HEADER_BYTES_MAX {
            return Err(invalid(format!("its head of {length} bytes exceeds the limit of {HEADER_BYTES_MAX}")));
        }
        // A vector that found its size by doubling would take up to twice as much.
        let mut json = Vec::new();
        json.try_reserve_exact(length as usize)?;
        snapshot.take(length).read_to_end(&mut json)?;
        if json.len() as u64 != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        format::read(&json, NEWEST_FORMAT).map_err(|error| invalid(format!("its head {error}")))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_header_is_encoded_in_pieces_as_serde_would_encode_it_whole() {
        for count in 0..4 {
            let session = json!({ "last_used": 9, "answered_below": 1, "replies": { "1": "\"a\"", "2": "\u{0}é" } });
            let sessions: Vec<_> = (1..=count).map(|id| json!([id, session])).collect();
            let sessions = serde_json::from_str(&json!(sessions).to_string()).unwrap();
            let header = SnapshotHeader { format: NEWEST_FORMAT, sessions, ..SnapshotHeader::default() };
            let whole = serde_json::to_vec(&header).unwrap();
            let mut encoded = Vec::new();
            header.encode().read_to_end(&mut encoded).unwrap();
            assert_eq!(encoded, [&(whole.len() as u64).to_le_bytes()[..], &whole].concat(), "{count} sessions");
        }
    }

    #[test]
    fn only_a_checkpoint_has_gaps() {
        let has_gaps = |base: Value| {
            let gaps = json!([{ "start": "gQE", "end": "gQk", "samples": [["gQI", 1]] }]);
            let table = json!({ "key": "integer", "totals": crate::rows::Totals::default(), "gaps": gaps });
            let tables = serde_json::from_value(json!({ "last_id": 1, "tables": { "1": table }, "base": base }));
            let header = SnapshotHeader::default();
            let snapshot = header.into_snapshot(Box::new(io::empty()), Some((tables.unwrap(), Box::new(io::empty()))));
            json!(SnapshotHeader::read(snapshot).unwrap().tables)["tables"]["1"].get("gaps") == Some(&gaps)
        };
        let base = json!({ "number": 7, "after": 1 });
        assert_eq!([has_gaps(base), has_gaps(Value::Null)], [true, false]);
    }

    /// Release 0.1.6 needs the field `digest`.
    #[test]
    fn a_header_of_the_first_format_is_written_again_in_the_newest() {
        let old = br#"{"digest":123,"time_ms":5,"sessions":[]}"#;
        let header = SnapshotHeader::read((old.len() as u64).to_le_bytes().chain(&old[..])).unwrap();
        let mut encoded = Vec::new();
        header.encode().read_to_end(&mut encoded).unwrap();
        assert_eq!(&encoded[8..], br#"{"format":7,"digest":"needs format 2","time_ms":5,"sessions":[]}"#);
    }
}
