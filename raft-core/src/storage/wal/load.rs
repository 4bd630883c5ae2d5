//! Reads entries back from the segments of a log that is being written.

use std::sync::Arc;

use super::super::{Disk, EntryReader, StorageError, read_all};
use super::format::SegmentHeader;
use super::read::{Frame, Visit, frames, header};
use super::record;
use super::salvage::bodies;
use super::segments::{SegmentIndex, damaged, file_name};
use crate::core::EntrySpan;
use crate::services::raft::Entry;

/// Reads a whole segment at a time, so the log needs no offsets of entries in memory.
pub(super) struct SegmentReader {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) segments: SegmentIndex,
}

impl EntryReader for SegmentReader {
    /// Returns the first entries of the span, as many as follow each other in one segment. If the first entry is not
    /// found, the log counts as damaged.
    fn read(&self, span: EntrySpan) -> Result<Vec<Entry>, StorageError> {
        let disk = &*self.disk;
        let mut found = Found { span, entries: Vec::new() };
        let numbers = self.segments.candidates(span.first);
        // Where the stream ends without the entry, for the error.
        let mut end_segment = numbers.start;
        let mut end_offset = 0;
        // The position with which the next segment must begin to continue the stream.
        let mut position = None;
        // The first segment has the entry, unless a truncation has replaced the one that was written there.
        for number in numbers {
            let bytes = read_all(disk, &file_name(number))?;
            // A segment without a valid header of its own ends the stream. The owner is not checked (`None`).
            let Some((header, header_bytes)) = header(disk, None, number, &bytes)? else {
                end_segment = number;
                end_offset = 0;
                break;
            };
            if position.is_some_and(|position| position != header.position) {
                break;
            }
            // `frames` passes each intact frame to `found`, and returns where they end.
            let tail = frames(disk, &header, header_bytes, bytes, &mut found)?;
            if !found.entries.is_empty() {
                return Ok(found.entries);
            }
            end_segment = number;
            end_offset = tail.offset;
            position = Some(tail.position);
        }
        let what = format!("entry {} of term {} is missing", span.first, span.term);
        Err(damaged(disk, end_segment, end_offset, what))
    }

    /// Searches all intact frames, also those after damage. That is safe because an index and a term identify an entry,
    /// wherever its frame is.
    fn salvage(&self, span: EntrySpan) -> Vec<Entry> {
        let mut found = Found { span, entries: Vec::new() };
        for number in self.segments.candidates(span.first) {
            let bytes = read_all(&*self.disk, &file_name(number)).unwrap_or_default();
            // `bodies` yields the records of each intact frame, and `take` keeps the entries that continue the span.
            let decoded = bodies(&bytes).try_for_each(|body| found.take(body));
            if decoded.is_err() || !found.entries.is_empty() {
                break;
            }
        }
        found.entries
    }
}

/// Collects the first entries of a span.
struct Found {
    span: EntrySpan,
    entries: Vec<Entry>,
}

impl Visit for Found {
    fn segment(&mut self, _: &SegmentHeader, _: usize) -> Result<(), String> {
        Ok(())
    }

    fn frame(&mut self, frame: &Frame<'_>) -> Result<(), String> {
        self.take(frame.body)
    }
}

impl Found {
    /// Adds the entries in the body of a frame that come next in the span.
    fn take(&mut self, body: &[u8]) -> Result<(), String> {
        let EntrySpan { first, last, term } = self.span;
        let mut wanted = Vec::new();
        for record in record::all(body) {
            let next = first + (self.entries.len() + wanted.len()) as u64;
            let is_next = record.kind.is_entry() && record.index == next && record.term == term;
            if is_next && next <= last {
                wanted.push(record);
            }
        }
        self.entries.append(&mut record::entries(&wanted)?);
        Ok(())
    }
}
