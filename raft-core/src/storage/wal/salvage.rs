//! What can still be used of a damaged log.

use super::super::{Disk, Identity, read_all, snapshots};
use super::format::{ALIGNMENT, FrameHeader, SegmentHeader, frame_bytes, written_end};
use super::record::{self, Kind};
use super::segments::number;
use crate::services::raft::Membership;

/// What the intact parts of a directory say about its node.
#[derive(Debug, Default)]
pub struct Remains {
    /// The node that has written the log.
    pub owner: Option<Identity>,
    /// The newest membership that is readable.
    pub membership: Option<Membership>,
}

/// Finds the owner and the newest membership of a damaged directory. Searches the newest snapshot's header and every
/// intact header and frame of the log, also after damage. What cannot be read is skipped.
pub fn remains(disk: &dyn Disk) -> Remains {
    let snapshot = snapshots::newest_in(disk).ok().flatten().map(|snapshot| snapshot.meta);
    // The term and the index of the newest membership so far. A higher term wins, and then a higher index.
    let mut newest_at = snapshot.as_ref().map(|meta| (meta.last_term, meta.last_index));
    let mut newest = snapshot.map(|meta| *meta.membership);
    let mut owner = None;
    // Only the names of segments have a `number`.
    for name in disk.list().unwrap_or_default().iter().filter(|name| number(name).is_some()) {
        let bytes = read_all(disk, name).unwrap_or_default();
        if owner.is_none()
            && let Ok((header, _)) = SegmentHeader::decode(&bytes)
        {
            owner = Some(header.identity);
        }
        for record in bodies(&bytes).flat_map(record::all) {
            let place = (record.term, record.index);
            if record.kind == Kind::Membership
                && newest_at.is_none_or(|known| known < place)
                && let Ok(membership) = record::membership(&record)
            {
                newest_at = Some(place);
                newest = Some(*membership);
            }
        }
    }
    Remains { owner, membership: newest }
}

/// The bodies of the intact frames in a segment.
pub(super) fn bodies(segment: &[u8]) -> impl Iterator<Item = &[u8]> {
    let end = written_end(segment, 0);
    let mut place = 0;
    std::iter::from_fn(move || {
        while place < end {
            let rest = &segment[place..];
            if let Some((body, _)) = FrameHeader::decode(rest).and_then(|header| header.body(rest)) {
                place += frame_bytes(body.len());
                return Some(body);
            }
            // No intact frame begins here. Try the next place where one could.
            place += ALIGNMENT;
        }
        None
    })
}
