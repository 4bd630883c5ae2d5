//! What can still be used of a damaged log.

use super::super::{Disk, Identity, read_all, snapshots};
use super::format::{ALIGNMENT, FrameHeader, SegmentHeader, frame_bytes, written_end};
use super::record::{self, Kind};
use super::segments::number;
use crate::services::raft::Membership;

/// What the intact parts of a folder say about its node.
#[derive(Debug, Default)]
pub(crate) struct Remains {
    pub(crate) owner: Option<Identity>,
    /// The newest one that is readable.
    pub(crate) membership: Option<Membership>,
}

/// Reads every header and frame of a folder that is intact, wherever it is.
pub(crate) fn remains(disk: &dyn Disk) -> Remains {
    let snapshot = snapshots::newest_in(disk).ok().flatten().map(|snapshot| snapshot.meta);
    let mut newest = snapshot.map(|meta| ((meta.last_term, meta.last_index), *meta.membership));
    let mut owner = None;
    for name in disk.list().unwrap_or_default().iter().filter(|name| number(name).is_some()) {
        let bytes = read_all(disk, name).unwrap_or_default();
        owner = owner.or_else(|| Some(SegmentHeader::decode(&bytes).ok()?.0.identity));
        for record in bodies(&bytes).flat_map(record::all) {
            let place = (record.term, record.index);
            if record.kind == Kind::Membership
                && newest.as_ref().is_none_or(|(known, _)| *known < place)
                && let Ok(membership) = record::membership(&record)
            {
                newest = Some((place, *membership));
            }
        }
    }
    Remains { owner, membership: newest.map(|(_, membership)| membership) }
}

/// The bodies of the intact frames in a segment.
pub(super) fn bodies(segment: &[u8]) -> impl Iterator<Item = &[u8]> {
    let (mut place, end) = (0, written_end(segment, 0));
    std::iter::from_fn(move || {
        while place < end {
            let rest = &segment[place..];
            let body = FrameHeader::decode(rest).and_then(|header| header.body(rest)).map(|(body, _)| body);
            place += body.map_or(ALIGNMENT, |body| frame_bytes(body.len()));
            if body.is_some() {
                return body;
            }
        }
        None
    })
}
