//! Reads the segments in order, and distinguishes a torn write at the end from damage.

use std::ops::Range;

use super::super::{Disk, Identity, StorageError, read_all};
use super::format::{ALIGNMENT, FrameHeader, FramePosition, NoHeader, SegmentHeader, frame_bytes, written_end};
use super::segments::{damaged, file_name, numbers};
use crate::storage::rules;

/// Receives the stream while it is read. An error says what does not fit, and becomes [`StorageError::Damaged`].
pub(super) trait Visit {
    /// A segment begins with this header, whose length is `bytes`.
    fn segment(&mut self, header: &SegmentHeader, bytes: usize) -> Result<(), String>;

    /// The next frame of the current segment.
    fn frame(&mut self, frame: &Frame<'_>) -> Result<(), String>;
}

/// A whole frame that continues the stream.
pub(super) struct Frame<'a> {
    pub(super) segment: u64,
    pub(super) offset: usize,
    pub(super) sequence: u64,
    pub(super) body: &'a [u8],
}

/// The end of the stream.
pub(super) struct End {
    /// The segment with the last whole frame. `None` in a directory that was never used.
    pub(super) tail: Option<Tail>,
    /// The segments after it. They contain nothing of this stream that was ever synced, except frames of an earlier
    /// use.
    pub(super) unused: Vec<u64>,
}

/// The last segment of the stream.
pub(super) struct Tail {
    pub(super) number: u64,
    /// The whole content of the file.
    pub(super) bytes: Vec<u8>,
    /// The offset of the next frame.
    pub(super) offset: usize,
    /// The last write: a frame, the header, or both.
    pub(super) last: Range<usize>,
    /// Whether the last write contains records, so that a sentinel must prove that it was synced.
    pub(super) needs_sentinel: bool,
    /// The position of the next frame.
    pub(super) position: FramePosition,
}

/// Passes the headers and frames of the segments from the number `from` on to `visit`, and returns where the stream
/// ends. A torn last write just ends the stream. A missing segment, or a broken frame that was once synced, is
/// `StorageError::Damaged`. If an owner is given, the directory must belong to it.
pub(super) fn walk(
    disk: &dyn Disk,
    owner: Option<&Identity>,
    from: u64,
    visit: &mut dyn Visit,
) -> Result<End, StorageError> {
    let mut unread = numbers(disk, from..)?;
    // The last gap is reported, because only the segments after it can still be the log.
    if let Some(pair) = unread.windows(2).rfind(|pair| pair[0] + 1 != pair[1]) {
        return Err(damaged(disk, pair[1] - 1, 0, "this segment is missing, and a later one is there".to_owned()));
    }
    let first = unread.first().copied().unwrap_or(1);
    let mut tail: Option<Tail> = None;
    while let Some(&number) = unread.first() {
        let bytes = read_all(disk, &file_name(number))?;
        // The stream ends before a segment that has no valid header of its own, or does not continue the last frame.
        let Some((header, header_bytes)) = header(disk, owner, number, &bytes)? else { break };
        if tail.as_ref().is_some_and(|tail| tail.position != header.position) {
            break;
        }
        visit.segment(&header, header_bytes).map_err(|what| damaged(disk, number, 0, what))?;
        tail = Some(frames(disk, &header, header_bytes, bytes, visit)?);
        unread.remove(0);
    }
    // Where the next frame would be.
    let (number, offset, position) = match &tail {
        Some(tail) => (tail.number, tail.offset, tail.position),
        None => (first, 0, FramePosition::START),
    };
    if let Some((segment, place)) = rules::proof_of_damage(find_proof(disk, tail.as_ref(), &unread, position)?) {
        let path = disk.path(&file_name(segment));
        let what = format!(
            "frame {} is not whole, and what is in {} at byte {place} was written after it had been synced",
            position.sequence,
            path.display()
        );
        return Err(damaged(disk, number, offset, what));
    }
    // No segment was readable. That is normal only for a new log, which begins with segment 1.
    if tail.is_none() && first > 1 {
        let what = format!("the header is damaged, or this segment is unused and {} is missing", file_name(first - 1));
        return Err(damaged(disk, first, 0, what));
    }
    Ok(End { tail, unused: unread })
}

/// Decodes the header of segment `number`, whose content is `bytes`, and returns it with its length. `None` if the
/// header is invalid, or is left from before the segment was recycled. Fails if it has an unknown format, another owner
/// or a higher number.
pub(super) fn header(
    disk: &dyn Disk,
    owner: Option<&Identity>,
    number: u64,
    bytes: &[u8],
) -> Result<Option<(SegmentHeader, usize)>, StorageError> {
    let foreign = |what| Err(StorageError::Foreign { path: disk.path(&file_name(number)), what });
    let (header, header_bytes) = match SegmentHeader::decode(bytes) {
        Ok(decoded) => decoded,
        Err(NoHeader::Invalid) => return Ok(None),
        Err(NoHeader::Version(version)) => {
            return foreign(format!(
                "written in format {version}, which this binary does not support: use a newer one"
            ));
        }
    };
    if let Some(owner) = owner
        && *owner != header.identity
    {
        let Identity { cluster, node } = &header.identity;
        return foreign(format!(
            "belongs to node {node} of cluster `{cluster}`, not to node {} of cluster `{}`",
            owner.node, owner.cluster
        ));
    }
    if header.number < number {
        // This header is from before the segment was recycled.
        return Ok(None);
    }
    if header.number > number {
        let what = format!("this is segment {} under another name", header.number);
        return Err(damaged(disk, number, 0, what));
    }
    Ok(Some((header, header_bytes)))
}

/// Passes the frames of a segment to `visit`, up to the first place without a whole frame that continues the stream.
/// The result describes that place, and takes over `bytes`, the content of the file.
pub(super) fn frames(
    disk: &dyn Disk,
    header: &SegmentHeader,
    header_bytes: usize,
    bytes: Vec<u8>,
    visit: &mut dyn Visit,
) -> Result<Tail, StorageError> {
    let segment = header.number;
    let mut tail = Tail {
        number: segment,
        bytes: Vec::new(),
        offset: header_bytes,
        last: 0..header_bytes,
        needs_sentinel: false,
        position: header.position,
    };
    while let Some((body, next)) = frame(bytes.get(tail.offset..).unwrap_or_default(), tail.position) {
        let offset = tail.offset;
        visit
            .frame(&Frame { segment, offset, sequence: tail.position.sequence, body })
            .map_err(|what| damaged(disk, segment, offset, what))?;
        tail.offset += frame_bytes(body.len());
        // The first frame of a segment is written together with the header.
        let begin = if offset == header_bytes { 0 } else { offset };
        tail.last = begin..tail.offset.min(bytes.len());
        tail.needs_sentinel = !body.is_empty();
        tail.position = next;
    }
    tail.bytes = bytes;
    Ok(tail)
}

/// The body of the frame at the beginning of `bytes` and the position of the next one, if the frame is whole and has
/// this position.
fn frame(bytes: &[u8], position: FramePosition) -> Option<(&[u8], FramePosition)> {
    FrameHeader::decode(bytes).filter(|header| header.position == position)?.body(bytes)
}

/// Searches past the end of the stream for something that can only have been written once the missing frame was synced.
/// Returns its segment and offset.
fn find_proof(
    disk: &dyn Disk,
    tail: Option<&Tail>,
    unread: &[u64],
    missing: FramePosition,
) -> Result<Option<(u64, usize)>, StorageError> {
    if let Some(tail) = tail
        && let Some(place) = later_frame(&tail.bytes, tail.offset, missing)
    {
        return Ok(Some((tail.number, place)));
    }
    for &number in unread {
        let bytes = read_all(disk, &file_name(number))?;
        // The header of a segment is written only after everything before it was synced.
        let proves = match SegmentHeader::decode(&bytes) {
            // A lower number is left from before the segment was recycled.
            Ok((header, _)) => header.number >= number,
            Err(NoHeader::Version(_)) => true,
            Err(NoHeader::Invalid) => false,
        };
        if proves {
            return Ok(Some((number, 0)));
        }
        if let Some(place) = later_frame(&bytes, 0, missing) {
            return Ok(Some((number, place)));
        }
    }
    Ok(None)
}

/// The offset of a frame that comes later than the missing one. A frame with the same number but another predecessor
/// counts too.
fn later_frame(bytes: &[u8], from: usize, missing: FramePosition) -> Option<usize> {
    // No frame begins in the zeros at the end of the file.
    let end = written_end(bytes, from);
    let is_later = |found: FramePosition| {
        let has_other_predecessor = found.sequence == missing.sequence && found.chain != missing.chain;
        found.sequence > missing.sequence || has_other_predecessor
    };
    let mut places = (from..end).step_by(ALIGNMENT);
    places.find(|&place| FrameHeader::decode(&bytes[place..]).is_some_and(|header| is_later(header.position)))
}

/// The length of a torn frame at this place. `None` if its header is not there: then the bytes cannot be distinguished
/// from those of an earlier use.
pub(super) fn torn_bytes(bytes: &[u8], from: usize, missing: FramePosition) -> Option<usize> {
    let rest = bytes.get(from..)?;
    let header = FrameHeader::decode(rest).filter(|header| header.position == missing)?;
    Some(frame_bytes(header.body_bytes).min(rest.len()))
}
