//! The part of a snapshot before that of the state machine: its length in 8 bytes (little-endian), and JSON.
//!
//! The head has format 1, without a number, while everything has version 1. Format 2 adds `versions` and `panics`. The
//! versions in it are also those of what follows: the sessions, and the state of each service. Format 3 adds `calendar`
//! and `effects`, whose records follow the head. Format 4 adds `parts`, `held_ms`, and further kinds of timers.
//!
//! Format 4 may also have `key_bytes`, the size of the idempotency keys that precede the state, and `tables`. With
//! tables, the records and the state come in pieces, and rows follow them.

use std::collections::BTreeSet;
use std::io::{self, Read};

use serde::{Deserialize, Serialize};

use super::panics::Panics;
use super::sessions::Sessions;
use crate::rows;
use crate::rsm::effects::Outline;
use crate::rsm::idempotency::IdempotencyCache;
use crate::rsm::log::calendar::Setting;
use crate::rsm::machine::parts::{Described, Layout};
use crate::rsm::machine::pieces;
use crate::rsm::machine::version::Versions;
use crate::storage::format;

pub(in crate::rsm) type Reader = Box<dyn Read + Send>;

const FORMAT: u32 = 4;

/// The greatest length. The sessions take far less, since their replies have at most 64 MiB.
const HEAD_BYTES_MAX: u64 = 256 << 20;

/// Programs that know only format 1 ignore unknown fields. They fail at this one, and quote it.
const STOPS_FORMAT_1: &str = "needs format 2";

#[derive(Serialize, Deserialize)]
pub(in crate::rsm) struct Head {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    format: Option<u32>,
    digest: FirstDigest,
    /// The time of the log.
    #[serde(default)]
    pub(in crate::rsm) time_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::rsm) commands: Option<BTreeSet<String>>,
    #[serde(default, skip_serializing_if = "Versions::is_empty")]
    pub(in crate::rsm) versions: Versions,
    #[serde(default, skip_serializing_if = "Panics::is_empty")]
    pub(in crate::rsm) panics: Panics,
    #[serde(default, skip_serializing_if = "Setting::is_unset")]
    pub(in crate::rsm) calendar: Setting,
    #[serde(default, skip_serializing_if = "Outline::is_empty")]
    pub(in crate::rsm) effects: Outline,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::rsm) parts: Option<Layout>,
    /// The time that commands see, if a timer holds it back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::rsm) held_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::rsm) tables: Option<rows::TablesHeader>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::rsm) key_bytes: Option<u64>,
    pub(in crate::rsm) sessions: Sessions,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum FirstDigest {
    Checksum(u32),
    Gone(String),
}

impl Head {
    /// A head of the lowest format that holds all this. Only format 1 has `first_digest`.
    pub(in crate::rsm) fn new(versions: Versions, first_digest: u32, calendar: Setting, effects: Outline) -> Self {
        let format = if calendar.is_unset() && effects.is_empty() { 2 } else { 3 };
        let format = if versions.has_format_4() { FORMAT } else { format };
        let (format, digest) = match versions.is_empty() && format == 2 {
            true => (None, FirstDigest::Checksum(first_digest)),
            false => (Some(format), FirstDigest::Gone(STOPS_FORMAT_1.to_owned())),
        };
        let (panics, parts, held_ms, sessions) = Default::default();
        Self {
            format,
            digest,
            time_ms: 0,
            commands: None,
            versions,
            panics,
            calendar,
            effects,
            parts,
            held_ms,
            tables: None,
            key_bytes: None,
            sessions,
        }
    }

    pub(in crate::rsm) fn described(&self) -> Described<'_> {
        Described { layout: self.parts.as_ref(), commands: self.commands.as_ref() }
    }

    pub(in crate::rsm) fn first_digest(&self) -> u32 {
        if let FirstDigest::Checksum(checksum) = self.digest { checksum } else { 0 }
    }

    /// A whole snapshot. `rest` is the records and the state.
    pub(in crate::rsm) fn write_with(
        mut self,
        rest: Reader,
        rows: Option<(rows::TablesHeader, Reader)>,
    ) -> impl Read + Send {
        let Some((outline, rows)) = rows else { return self.write().chain(rest) };
        self.tables = Some(outline);
        self.write().chain(pieces::join(rest, rows))
    }

    /// Divides what follows the head into the rest and the rows. With tables, the rest is copied to memory.
    pub(in crate::rsm) fn split<'a>(&self, snapshot: &'a mut dyn Read) -> io::Result<[Box<dyn Read + 'a>; 2]> {
        if self.tables.is_none() {
            return Ok([Box::new(snapshot), Box::new(io::empty())]);
        }
        let mut rest = Vec::new();
        pieces::read_first(snapshot, &mut |first| first.read_to_end(&mut rest))?;
        Ok([Box::new(io::Cursor::new(rest)), Box::new(snapshot)])
    }

    pub(in crate::rsm) fn skip_keys(&self, rest: &mut dyn Read) -> io::Result<()> {
        IdempotencyCache::skip(rest, self.key_bytes.unwrap_or(0))
    }

    /// An empty one if there are no tables.
    pub(in crate::rsm) fn outline(&self) -> rows::TablesHeader {
        self.tables.clone().unwrap_or_default()
    }

    fn write(&self) -> impl Read + Send + use<> {
        let head = serde_json::to_vec(self).expect("it has string keys and a Vec takes all");
        io::Cursor::new((head.len() as u64).to_le_bytes()).chain(io::Cursor::new(head))
    }

    pub(in crate::rsm) fn read(mut snapshot: impl Read) -> io::Result<Self> {
        let invalid = |message| io::Error::new(io::ErrorKind::InvalidData, message);
        let mut length = [0; 8];
        snapshot.read_exact(&mut length)?;
        let length = u64::from_le_bytes(length);
        if length > HEAD_BYTES_MAX {
            return Err(invalid(format!("its head of {length} bytes exceeds the limit of {HEAD_BYTES_MAX}")));
        }
        let mut head = Vec::new();
        snapshot.take(length).read_to_end(&mut head)?;
        if head.len() as u64 != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        format::read(&head, FORMAT).map_err(|error| invalid(format!("its head {error}")))
    }
}
