//! Encodes and decodes the headers of segments and frames. The module above documents their layout.

use super::super::Identity;
use super::super::log_state::LogHead;

/// The version that this release writes. Releases that know only version 1 cannot read a recycled segment: its old
/// frames look like damage to them. The number makes them refuse the log instead.
pub(super) const VERSION: u32 = 2;

/// The versions that this release reads. The layout of both is the same.
const READABLE: std::ops::RangeInclusive<u32> = 1..=VERSION;

/// The signature at the beginning of every segment, in all versions.
const SEGMENT_MAGIC: [u8; 8] = *b"TWLOG\0\r\n";

/// The signature at the beginning of every frame. No command contains it, because the first byte never occurs in UTF-8
/// and the last one never in JSON.
pub(super) const FRAME_MAGIC: [u8; 4] = [0xF5, b'T', b'W', 0];

/// The offset of a frame is a multiple of this.
pub(super) const ALIGNMENT: usize = 8;

/// The length of a frame's header.
pub(super) const FRAME_HEADER_BYTES: usize = 24;

/// The length of a frame without a body.
pub(super) const FRAME_BYTES_MIN: usize = frame_bytes(0);

/// The length of a segment's header without the name of the cluster.
const SEGMENT_HEADER_FIXED: usize = 100;

/// The length of a frame with a body of this length: header, body, a checksum of 4 bytes, and padding.
pub(super) const fn frame_bytes(body: usize) -> usize {
    aligned(FRAME_HEADER_BYTES + body + 4)
}

const fn aligned(bytes: usize) -> usize {
    bytes.next_multiple_of(ALIGNMENT)
}

/// The place of a frame in the stream. A frame with another position does not continue the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FramePosition {
    /// The number of the frame, from 1.
    pub(super) sequence: u64,
    /// The checksum of the previous frame.
    pub(super) chain: u32,
}

impl FramePosition {
    /// The position of the first frame.
    pub(super) const START: Self = Self { sequence: 1, chain: 0 };
}

/// The header of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) number: u64,
    pub(super) identity: Identity,
    /// The position of the first frame in the segment.
    pub(super) position: FramePosition,
    /// The state of the stream before that frame.
    pub(super) head: LogHead,
}

/// Why bytes are not a readable header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoHeader {
    /// The header was never written, or only in part, or is damaged.
    Invalid,
    /// This release does not support the version of the format.
    Version(u32),
}

impl SegmentHeader {
    /// The bytes of the header, with its padding.
    pub(super) fn encode(&self) -> Vec<u8> {
        let cluster = self.identity.cluster.as_bytes();
        let bytes = aligned(SEGMENT_HEADER_FIXED + cluster.len());
        let mut out = Vec::with_capacity(bytes);
        out.extend(SEGMENT_MAGIC);
        out.extend(VERSION.to_le_bytes());
        out.extend(crc32fast::hash(&out).to_le_bytes());
        out.extend(length(bytes).to_le_bytes());
        // The place of the header's checksum, which is filled in below.
        out.extend([0; 4]);
        let LogHead { term, voted_for, base_index, base_term, last_index } = self.head;
        out.extend(self.number.to_le_bytes());
        out.extend(self.position.sequence.to_le_bytes());
        out.extend(self.position.chain.to_le_bytes());
        out.extend(u32::from(voted_for.is_some()).to_le_bytes());
        for value in [term, voted_for.unwrap_or(0), base_index, base_term, last_index, self.identity.node] {
            out.extend(value.to_le_bytes());
        }
        out.extend(length(cluster.len()).to_le_bytes());
        out.extend(cluster);
        out.resize(bytes, 0);
        let crc = segment_crc(&out);
        out[20..24].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// The header at the beginning of a segment, and its length. The offsets are those of the table in `wal.rs`.
    pub(super) fn decode(segment: &[u8]) -> Result<(Self, usize), NoHeader> {
        if segment.len() < SEGMENT_HEADER_FIXED || segment[..8] != SEGMENT_MAGIC {
            return Err(NoHeader::Invalid);
        }
        // The version has a checksum of its own, so that damage is not taken for a newer format.
        if u32_at(segment, 12) != crc32fast::hash(&segment[..12]) {
            return Err(NoHeader::Invalid);
        }
        let version = u32_at(segment, 8);
        if !READABLE.contains(&version) {
            return Err(NoHeader::Version(version));
        }
        let bytes = u32_at(segment, 16) as usize;
        let header = segment.get(..bytes).ok_or(NoHeader::Invalid)?;
        if bytes < SEGMENT_HEADER_FIXED || u32_at(header, 20) != segment_crc(header) {
            return Err(NoHeader::Invalid);
        }
        let cluster = header[SEGMENT_HEADER_FIXED..].get(..u32_at(header, 96) as usize);
        let cluster = cluster.and_then(|name| std::str::from_utf8(name).ok()).ok_or(NoHeader::Invalid)?;
        let header = Self {
            number: u64_at(header, 24),
            identity: Identity { cluster: cluster.to_owned(), node: u64_at(header, 88) },
            position: FramePosition { sequence: u64_at(header, 32), chain: u32_at(header, 40) },
            head: LogHead {
                term: u64_at(header, 48),
                voted_for: (u32_at(header, 44) != 0).then(|| u64_at(header, 56)),
                base_index: u64_at(header, 64),
                base_term: u64_at(header, 72),
                last_index: u64_at(header, 80),
            },
        };
        Ok((header, bytes))
    }
}

/// The checksum of a header, which covers everything except itself.
fn segment_crc(header: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&header[..20]);
    crc.update(&header[24..]);
    crc.finalize()
}

/// The header of a frame. It has a checksum of its own, and so proves that the previous frame was synced even if the
/// body of this one is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHeader {
    pub(super) body_bytes: usize,
    pub(super) position: FramePosition,
    crc: u32,
}

impl FrameHeader {
    /// The header at the beginning of these bytes, if there is one.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let header = bytes.get(..FRAME_HEADER_BYTES)?;
        let crc = u32_at(header, 20);
        if header[..4] != FRAME_MAGIC || crc != crc32fast::hash(&header[..20]) {
            return None;
        }
        Some(Self {
            body_bytes: u32_at(header, 4) as usize,
            position: FramePosition { sequence: u64_at(header, 8), chain: u32_at(header, 16) },
            crc,
        })
    }

    /// The body of the frame at the beginning of these bytes, and the position of the next frame. `None` if the frame
    /// is not whole.
    pub(super) fn body<'a>(&self, bytes: &'a [u8]) -> Option<(&'a [u8], FramePosition)> {
        let body = bytes.get(FRAME_HEADER_BYTES..)?.get(..self.body_bytes)?;
        let end = FRAME_HEADER_BYTES + self.body_bytes;
        // The frame's checksum follows its body. The next frame repeats it as its `chain`.
        let chain = u32_at(bytes.get(..end + 4)?, end);
        if chain != body_crc(self.crc, body) {
            return None;
        }
        Some((body, FramePosition { sequence: self.position.sequence + 1, chain }))
    }
}

/// Appends a frame to `out`, and returns the position of the next one.
pub(super) fn encode_frame(out: &mut Vec<u8>, position: FramePosition, body: &[u8]) -> FramePosition {
    let begin = out.len();
    out.extend(FRAME_MAGIC);
    out.extend(length(body.len()).to_le_bytes());
    out.extend(position.sequence.to_le_bytes());
    out.extend(position.chain.to_le_bytes());
    let crc = crc32fast::hash(&out[begin..]);
    out.extend(crc.to_le_bytes());
    out.extend(body);
    // This checksum continues the header's. The next frame repeats it as its `chain`.
    let chain = body_crc(crc, body);
    out.extend(chain.to_le_bytes());
    out.resize(begin + frame_bytes(body.len()), 0);
    FramePosition { sequence: position.sequence + 1, chain }
}

/// The checksum of a frame. It continues that of the header, which contains the checksum of the previous frame, and
/// thus covers the whole stream up to here.
fn body_crc(header_crc: u32, body: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new_with_initial(header_crc);
    crc.update(body);
    crc.finalize()
}

fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a frame is far below 4 GiB")
}

pub(super) fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("the slice has 4 bytes"))
}

pub(super) fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("the slice has 8 bytes"))
}

/// The end of the last byte that is not zero, or `from` if there is none after it.
pub(super) fn written_end(bytes: &[u8], from: usize) -> usize {
    const ZEROS: [u8; 4096] = [0; 4096];
    let mut rest = bytes.get(from..).unwrap_or_default();
    // Whole blocks first: comparing memory is fast even when loops are not optimised.
    while let Some(before) = rest.strip_suffix(&ZEROS) {
        rest = before;
    }
    from + rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// CRC-32 (IEEE) bit by bit, so that the format does not depend on what a library does.
    fn crc(bytes: &[u8]) -> [u8; 4] {
        let crc = bytes.iter().fold(u32::MAX, |crc, byte| {
            (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ (0xEDB8_8320 & (crc & 1).wrapping_neg()))
        });
        (!crc).to_le_bytes()
    }

    #[test]
    fn the_header_of_a_segment_is_as_documented() {
        let head = LogHead { term: 5, voted_for: Some(6), base_index: 7, base_term: 8, last_index: 9 };
        let identity = Identity { cluster: "name".to_owned(), node: 10 };
        let header = SegmentHeader { number: 2, identity, position: FramePosition { sequence: 3, chain: 4 }, head };
        let mut expected = b"TWLOG\0\r\n\x02\0\0\0".to_vec();
        expected.extend(crc(&expected));
        expected.extend(104_u32.to_le_bytes());
        let mut rest = Vec::new();
        rest.extend([2_u64, 3].map(u64::to_le_bytes).concat());
        rest.extend([4_u32, 1].map(u32::to_le_bytes).concat());
        rest.extend([5_u64, 6, 7, 8, 9, 10].map(u64::to_le_bytes).concat());
        rest.extend(4_u32.to_le_bytes());
        rest.extend(b"name");
        expected.extend(crc(&[expected.clone(), rest.clone()].concat()));
        expected.extend(rest);
        let encoded = header.encode();
        assert_eq!(encoded, expected);
        assert_eq!(SegmentHeader::decode(&encoded), Ok((header, 104)));
    }

    #[test]
    fn a_frame_is_as_documented() {
        let position = FramePosition { sequence: 3, chain: 4 };
        let mut encoded = b"before".to_vec();
        let next = encode_frame(&mut encoded, position, b"body!");
        let frame = encoded.split_off(6);
        let mut expected = b"\xF5TW\0\x05\0\0\0".to_vec();
        expected.extend(3_u64.to_le_bytes());
        expected.extend(4_u32.to_le_bytes());
        let covered = expected.clone();
        expected.extend(crc(&covered));
        expected.extend(b"body!");
        let chain = crc(&[&covered[..], b"body!"].concat());
        expected.extend(chain);
        expected.resize(40, 0);
        assert_eq!(frame, expected);
        assert_eq!(next, FramePosition { sequence: 4, chain: u32::from_le_bytes(chain) });
        let header = FrameHeader::decode(&frame).unwrap();
        assert_eq!(header.body(&frame), Some((&b"body!"[..], next)));
        assert_eq!(header.body(&frame[..33]), Some((&b"body!"[..], next)), "the padding does not matter");
        assert_eq!(header.body(&frame[..32]), None);
    }
}
