//! Inspects a log without opening it. This changes nothing and does not lock the directory.

use super::super::{Disk, Identity, StorageError, Unfinished};
use super::format::{FRAME_HEADER_BYTES, SegmentHeader};
use super::read::{Frame, Visit, torn_bytes, walk};
use super::record::{self, Kind};
use super::recovery::{Recovered, Recovery, recover};

/// One item of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The number of the segment.
    pub segment: u64,
    /// The offset of the item in the segment.
    pub offset: u64,
    /// The length of the item.
    pub bytes: u64,
    /// `segment` for a header, `proof` for a sentinel, or the kind of a record.
    pub kind: &'static str,
    /// The sequence number of the frame that contains the item. For a header, that of the first frame in the segment.
    pub frame: u64,
    /// The index of an entry, of the first entry to remove, or of the last one in a snapshot or before a segment. For a
    /// vote, the candidate.
    pub index: Option<u64>,
    /// The term.
    pub term: Option<u64>,
}

/// The result of opening the log, if a node did so now.
#[derive(Debug)]
pub enum Verdict {
    /// The log would open completely. A torn write without a header looks like old bytes, and would be overwritten like
    /// them.
    Sound,
    /// The log would open without its last frame, which is torn and was therefore never acknowledged.
    Cut {
        /// The segment in which the stream ends.
        segment: u64,
        /// The offset of the torn frame.
        offset: u64,
        /// The length of the torn frame.
        bytes: u64,
    },
    /// The log would not open.
    Refused(StorageError),
}

/// The result of [`inspect`].
#[derive(Debug)]
pub struct Inspection {
    /// The result of opening the log.
    pub verdict: Verdict,
    /// Whether the last frame has no sentinel yet, so that damage to it would look like a torn write.
    pub needs_sentinel: bool,
    /// The index and the term of the last entry, if the log would open.
    pub last_entry: Option<(u64, u64)>,
}

/// Gets an item of a log, and the JSON of its command if it has one.
type ShowItem<'a> = dyn FnMut(Line, Option<&[u8]>) + 'a;

/// Calls `show` for each item of a log, in order, as far as the checksums are correct, and finds out whether the log
/// would open. An entry with a command comes with its JSON. Reads only the header of a snapshot. A log to which a node
/// is writing may look torn or damaged at its end.
///
/// # Errors
/// If the disk cannot be read.
pub fn inspect(disk: &dyn Disk, show: &mut ShowItem<'_>) -> Result<Inspection, StorageError> {
    let mut shown = Shown(show);
    // The first pass shows the items up to any damage. The second, `recover`, finds out what a start would do.
    // `None` accepts any owner. The 0 makes `walk` begin at the oldest segment, and `recover` keep no entries in
    // memory.
    let is_whole = walk(disk, None, 0, &mut shown).is_ok();
    let Recovered { first, end, state, .. } = match Unfinished::refuse(disk).and_then(|()| recover(disk, None, 0)) {
        Ok(log) => log,
        Err(error @ StorageError::Io { .. }) => return Err(error),
        Err(error) => {
            return Ok(Inspection { verdict: Verdict::Refused(error), needs_sentinel: false, last_entry: None });
        }
    };
    if !is_whole {
        // The damage is in segments that the snapshot replaces, so show the log after them. An error here only means
        // that a node is writing to it.
        let _ = walk(disk, None, first, &mut shown);
    }
    let last_entry = state.term_at(state.head.last_index).map(|term| (state.head.last_index, term));
    // A torn write at the beginning of a segment shows only if the header of the segment is there.
    let torn = end.tail.as_ref().and_then(|tail| {
        // `tail` is the last segment, and its `offset` and `position` are those that the next frame would have.
        let bytes = torn_bytes(&tail.bytes, tail.offset, tail.position)?;
        Some(Verdict::Cut { segment: tail.number, offset: tail.offset as u64, bytes: bytes as u64 })
    });
    let verdict = torn.unwrap_or(Verdict::Sound);
    let needs_sentinel = end.tail.is_some_and(|tail| tail.needs_sentinel);
    Ok(Inspection { verdict, needs_sentinel, last_entry })
}

/// The owner of the log in a directory. `None` if there is no log.
///
/// # Errors
/// If the disk cannot be read, or the log is damaged.
pub fn owner(disk: &dyn Disk) -> Result<Option<Identity>, StorageError> {
    // The owner is in the header of the first segment, which `Recovery` keeps.
    let mut read = Recovery::default();
    // `walk` reads the segments from a number on, here all of them. `None` accepts any owner.
    if walk(disk, None, 0, &mut read).is_err() {
        // The damage may be in segments that the snapshot replaces. Read the log after them.
        read = Recovery::default();
        // The number of the first segment that a start would use.
        let first = recover(disk, None, 0)?.first;
        walk(disk, None, first, &mut read)?;
    }
    Ok(read.first.map(|header| header.identity))
}

/// Calls a function for each item of the stream.
struct Shown<'a, 'b>(&'a mut ShowItem<'b>);

impl Visit for Shown<'_, '_> {
    fn segment(&mut self, header: &SegmentHeader, bytes: usize) -> Result<(), String> {
        let line = Line {
            segment: header.number,
            offset: 0,
            bytes: bytes as u64,
            kind: "segment",
            frame: header.position.sequence,
            index: Some(header.head.last_index),
            term: Some(header.head.term),
        };
        (self.0)(line, None);
        Ok(())
    }

    fn frame(&mut self, frame: &Frame<'_>) -> Result<(), String> {
        let mut body = frame.body;
        let mut offset = (frame.offset + FRAME_HEADER_BYTES) as u64;
        let mut line = Line {
            segment: frame.segment,
            offset: frame.offset as u64,
            bytes: FRAME_HEADER_BYTES as u64,
            kind: "proof",
            frame: frame.sequence,
            index: None,
            term: None,
        };
        // A frame without records is a sentinel, and is shown as `proof`. Any other shows only its records.
        if body.is_empty() {
            (self.0)(line.clone(), None);
        }
        while !body.is_empty() {
            let record = record::first(body).ok_or("a record that this version does not know")?;
            line.kind = record.kind.as_str();
            line.offset = offset;
            line.bytes = record.bytes() as u64;
            // In a vote record, `flag` says whether a vote was given, and `index` is the node that has got it.
            let is_term_without_vote = record.kind == Kind::Vote && !record.flag;
            line.index = if is_term_without_vote { None } else { Some(record.index) };
            line.term = (record.kind != Kind::Truncate).then_some(record.term);
            (self.0)(line.clone(), (record.kind == Kind::Command).then_some(record.payload));
            offset += line.bytes;
            body = &body[record.bytes()..];
        }
        Ok(())
    }
}
