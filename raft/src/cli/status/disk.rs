//! What `status` says about the disk of a node, much of whose free space may be reserved.

use indicatif::HumanBytes;

use crate::services::rsm::SpaceReply;

/// With less room, a disk is nearly full: a single large command takes the rest. Nodes on such disks are full one
/// moment and not the next, as their snapshots free a little, so their own reports depend on when they are asked.
const ROOM_BYTES_MIN: u64 = 2 << 20;

const RESERVED_FOR: &str = "reserved for the next snapshot and compaction";

/// The free space of a disk, how much of it is reserved, and how much data fits into the rest.
pub(super) fn free_space(space: &SpaceReply) -> String {
    let Some(free_bytes) = space.disk_free_bytes else { return "unknown".to_owned() };
    let free = HumanBytes(free_bytes);
    match space.disk_room_bytes {
        None => free.to_string(),
        Some(0) => format!("{free}, all of it {RESERVED_FOR}"),
        Some(room_bytes) => {
            // New data takes space twice, in the log and in a snapshot. So 30 MiB free with a room of 5 MiB means that
            // 20 MiB are reserved.
            let reserved = HumanBytes(free_bytes.saturating_sub(room_bytes.saturating_mul(2)));
            format!("{free}, which is room for about {} more, with {reserved} {RESERVED_FOR}", HumanBytes(room_bytes))
        }
    }
}

/// The warning for a disk that is nearly full. `None` if it has room, or if that is unknown.
pub(super) fn shortage(space: &SpaceReply) -> Option<String> {
    if space.disk_room_bytes? >= ROOM_BYTES_MIN {
        return None;
    }
    Some(format!("the disk is nearly full; free: {}", free_space(space)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserved_space_is_named_and_little_room_is_a_shortage() {
        let little = "30.00 MiB, which is room for about 1.00 MiB more, with 28.00 MiB reserved for the next snapshot";
        for (free_mib, room_mib, beginning, is_short) in [
            (None, None, "unknown", false),
            (Some(30), None, "30.00 MiB", false),
            (Some(30), Some(2), "30.00 MiB, which is room for about 2.00 MiB more, with 26.00 MiB reserved", false),
            (Some(30), Some(1), little, true),
            (Some(30), Some(0), "30.00 MiB, all of it reserved for the next snapshot and compaction", true),
        ] {
            let mut space = SpaceReply::default();
            space.disk_free_bytes = free_mib.map(|mib: u64| mib << 20);
            space.disk_room_bytes = room_mib.map(|mib: u64| mib << 20);
            assert!(free_space(&space).starts_with(beginning), "{}", free_space(&space));
            assert_eq!(shortage(&space).is_some(), is_short, "{space:?}");
        }
    }
}
