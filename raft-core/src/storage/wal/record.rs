//! Operations as records in the body of a frame, and back; their layout is in the module above.

use super::super::log_state::Change;
use super::format::{u32_at, u64_at};
use crate::core::Op;
use crate::services::raft::{Command, Entry, Membership, Payload, SnapshotMeta};

/// The bytes of a record before its payload.
pub(super) const RECORD_HEADER_BYTES: usize = 24;

/// What a record says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Vote = 1,
    Truncate = 2,
    Blank = 3,
    Command = 4,
    Membership = 5,
    Install = 6,
    Compact = 7,
}

impl Kind {
    fn from_byte(byte: u8) -> Option<Self> {
        use Kind::{Blank, Command, Compact, Install, Membership, Truncate, Vote};
        [Vote, Truncate, Blank, Command, Membership, Install, Compact].into_iter().find(|kind| *kind as u8 == byte)
    }

    pub(super) fn is_entry(self) -> bool {
        matches!(self, Self::Blank | Self::Command | Self::Membership)
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Vote => "vote",
            Self::Truncate => "truncate",
            Self::Blank => "blank",
            Self::Command => "command",
            Self::Membership => "membership",
            Self::Install => "install",
            Self::Compact => "compact",
        }
    }
}

/// A record, as it lies in the body of a frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Record<'a> {
    pub(super) kind: Kind,
    /// Whether a vote was given, or whether the entries after a snapshot are kept.
    pub(super) flag: bool,
    /// The index; for a vote, the node that has got it.
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) payload: &'a [u8],
}

impl From<&Record<'_>> for Change {
    fn from(record: &Record<'_>) -> Self {
        let Record { kind, flag, index, term, .. } = *record;
        match kind {
            Kind::Vote => Self::Vote { term, voted_for: flag.then_some(index) },
            Kind::Truncate => Self::Truncate(index),
            Kind::Blank | Kind::Command | Kind::Membership => Self::Append { first: index, count: 1 },
            Kind::Install => Self::Install { index, term, keep_suffix: flag },
            Kind::Compact => Self::Compact { index, term },
        }
    }
}

impl<'a> Record<'a> {
    /// A record whose flag is not set.
    fn new(kind: Kind, index: u64, term: u64, payload: &'a [u8]) -> Self {
        Self { kind, flag: false, index, term, payload }
    }

    /// The length of the record with its header.
    pub(super) fn bytes(&self) -> usize {
        RECORD_HEADER_BYTES + self.payload.len()
    }

    fn write(self, out: &mut Vec<u8>) {
        let length = u32::try_from(self.payload.len()).expect("an entry is far below 4 GiB");
        out.extend([self.kind as u8, u8::from(self.flag), 0, 0]);
        out.extend(length.to_le_bytes());
        out.extend(self.index.to_le_bytes());
        out.extend(self.term.to_le_bytes());
        out.extend(self.payload);
    }
}

/// Adds an operation's records. A piece of a snapshot has none: it goes to a file of its own.
pub(super) fn encode(out: &mut Vec<u8>, op: &Op) {
    match op {
        Op::Vote { term, voted_for } => {
            let vote = Record::new(Kind::Vote, voted_for.unwrap_or(0), *term, &[]);
            Record { flag: voted_for.is_some(), ..vote }.write(out);
        }
        Op::Truncate(index) => Record::new(Kind::Truncate, *index, 0, &[]).write(out),
        Op::Append { first, entries } => {
            for (index, entry) in (*first..).zip(entries) {
                match &entry.payload {
                    Payload::Blank => Record::new(Kind::Blank, index, entry.term, &[]).write(out),
                    Payload::Command(command) => {
                        Record::new(Kind::Command, index, entry.term, command.json().as_bytes()).write(out);
                    }
                    Payload::Membership(membership) => {
                        Record::new(Kind::Membership, index, entry.term, &json(membership)).write(out);
                    }
                }
            }
        }
        Op::SnapshotPiece { .. } => {}
        Op::Install { snapshot, keep_suffix } => {
            let payload = json(snapshot);
            let install = Record::new(Kind::Install, snapshot.last_index, snapshot.last_term, &payload);
            Record { flag: *keep_suffix, ..install }.write(out);
        }
        Op::Compact { index, term } => Record::new(Kind::Compact, *index, *term, &[]).write(out),
    }
}

fn json<T: serde::Serialize>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value).expect("numbers and lists of them have a JSON form")
}

/// The first record of a body, if there is a whole one.
pub(super) fn first(body: &[u8]) -> Option<Record<'_>> {
    let header = body.get(..RECORD_HEADER_BYTES)?;
    let payload = body[RECORD_HEADER_BYTES..].get(..u32_at(header, 4) as usize)?;
    let kind = Kind::from_byte(header[0])?;
    Some(Record { kind, flag: header[1] != 0, index: u64_at(header, 8), term: u64_at(header, 16), payload })
}

/// The length of the first records that fit into `room`.
pub(super) fn bytes_within(records: &[u8], room: usize) -> usize {
    if records.len() <= room {
        return records.len();
    }
    let mut bytes = 0;
    while let Some(record) = first(&records[bytes..]) {
        if bytes + record.bytes() > room {
            break;
        }
        bytes += record.bytes();
    }
    bytes
}

/// The whole records at the beginning of a body.
pub(super) fn all(body: &[u8]) -> impl Iterator<Item = Record<'_>> {
    let mut rest = body;
    std::iter::from_fn(move || {
        let record = first(rest)?;
        rest = &rest[record.bytes()..];
        Some(record)
    })
}

/// Decodes the operations in a body. If its checksum is correct, an error cannot be due to accidental damage.
pub(super) fn decode(body: &[u8]) -> Result<Vec<Op>, String> {
    let records: Vec<_> = all(body).collect();
    if records.iter().map(Record::bytes).sum::<usize>() < body.len() {
        return Err("a record that this version does not know".to_owned());
    }
    // A run of consecutive entries becomes one `Op::Append`. Every other record is a run of its own.
    let is_run = |one: &Record<'_>, next: &Record<'_>| {
        one.kind.is_entry() && next.kind.is_entry() && one.index.checked_add(1) == Some(next.index)
    };
    let op = |run: &[Record<'_>]| {
        let record = run[0];
        let Record { flag, index, term, .. } = record;
        Ok(match record.kind {
            Kind::Vote => Op::Vote { term, voted_for: flag.then_some(index) },
            Kind::Truncate => Op::Truncate(index),
            Kind::Install => Op::Install { snapshot: snapshot(&record)?, keep_suffix: flag },
            Kind::Compact => Op::Compact { index, term },
            Kind::Blank | Kind::Command | Kind::Membership => Op::Append { first: index, entries: entries(run)? },
        })
    };
    records.chunk_by(is_run).map(op).collect()
}

/// Decodes the records of entries. Their commands share one buffer, and are not parsed: they were JSON when they were
/// written, and the checksum of their frame shows that they are unchanged.
pub(super) fn entries(records: &[Record<'_>]) -> Result<Vec<Entry>, String> {
    let mut texts = Vec::with_capacity(records.len());
    for Record { index, payload, .. } in records {
        let text = std::str::from_utf8(payload).map_err(|error| format!("entry {index}: {error}"))?;
        // `Command::pack` takes each command as a list of parts.
        texts.push([text]);
    }
    let mut entries = Vec::with_capacity(records.len());
    for (record, command) in records.iter().zip(Command::pack(texts.iter().copied())) {
        let payload = match record.kind {
            Kind::Command => Payload::Command(command),
            Kind::Membership => Payload::Membership(membership(record)?),
            // Callers pass only entries, so of these kinds only `Blank` occurs.
            Kind::Blank | Kind::Vote | Kind::Truncate | Kind::Install | Kind::Compact => Payload::Blank,
        };
        entries.push(Entry { term: record.term, payload });
    }
    Ok(entries)
}

pub(super) fn membership(record: &Record<'_>) -> Result<Box<Membership>, String> {
    let read = crate::storage::format::read(record.payload, 1);
    read.map_err(|error| format!("entry {}: its membership {error}", record.index))
}

fn snapshot(record: &Record<'_>) -> Result<SnapshotMeta, String> {
    crate::storage::format::read(record.payload, 1).map_err(|error| format!("snapshot {}: {error}", record.index))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn operations_survive_their_records() {
        let membership = Membership { voters: vec![1, 2, 3], ..Membership::default() };
        let snapshot = SnapshotMeta { last_index: 9, last_term: 3, membership: Box::new(membership.clone()) };
        let command = Command::from_json("{ \"kept\" :  [1, \"as it is\"] }".to_owned()).unwrap();
        let entry = |term, payload| Entry { term, payload };
        let ops = vec![
            Op::Vote { term: 3, voted_for: Some(0) },
            Op::Vote { term: 4, voted_for: None },
            Op::Truncate(7),
            Op::Append {
                first: 7,
                entries: vec![
                    entry(4, Payload::Blank),
                    entry(4, Payload::Command(command)),
                    entry(4, Payload::Membership(Box::new(membership))),
                ],
            },
            Op::Install { snapshot: snapshot.clone(), keep_suffix: true },
            Op::Install { snapshot, keep_suffix: false },
            Op::Compact { index: 9, term: 3 },
        ];
        let mut body = Vec::new();
        ops.iter().for_each(|op| encode(&mut body, op));
        assert_eq!(decode(&body).unwrap(), ops);
        for cut in 1..RECORD_HEADER_BYTES {
            assert!(decode(&body[..body.len() - cut]).is_err(), "a body without its last {cut} bytes");
        }
    }
}
