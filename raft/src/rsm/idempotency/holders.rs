//! How much of the room for idempotency keys each caller holds, and who may have more.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A caller may hold up to this many times what is left. Alone, it gets eight ninths of the room.
const HELD_PER_LEFT_MAX: u64 = 8;

/// A caller that holds less than this part of the limit is *small*.
const SMALL_PART: u64 = 128;

/// Small callers have this part of the limit beyond it, so that a few large ones cannot block them.
const SMALL_RESERVE_PART: u64 = 8;

/// About how much memory a holder takes beside its name.
const HOLDER_BYTES: u64 = 128;

/// What the decision about a new key depends on, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyRoom {
    pub(super) limit: u64,
    /// What all callers hold.
    pub(super) total: u64,
    /// What the largest holder holds.
    pub(super) largest: u64,
    /// What the caller of the new key holds.
    pub(super) own: u64,
}

/// Whether a caller may have another key: it must not hold far more than is left.
///
/// The size of a reply is known only after its command has run. So a caller's last key may take it far beyond its
/// share. That excess does not count against the others, or one large reply would take all their room.
///
/// The answer never turns from yes to no when a caller holds less. So a yes also holds once expired keys are freed.
pub(super) fn has_room(room: &KeyRoom) -> bool {
    let share = room.limit - room.limit / (HELD_PER_LEFT_MAX + 1);
    let excess = room.largest.saturating_sub(share);
    let left = room.limit.saturating_sub(room.total - excess);
    room.own < left.saturating_mul(HELD_PER_LEFT_MAX)
}

/// Whether a caller that holds this much is small.
pub(super) fn is_small(bytes: u64, limit: u64) -> bool {
    bytes < limit / SMALL_PART
}

/// The keys of one caller.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Held {
    pub(super) keys: u64,
    pub(super) bytes: u64,
}

/// The callers that hold keys. All callers without a name are one holder, whose name is empty.
///
/// Invariant: `by_bytes` and `total_bytes` follow from `by_name`, in which each holder has at least one key.
#[derive(Default)]
pub(super) struct Holders {
    by_name: BTreeMap<Arc<[u8]>, Held>,
    by_bytes: BTreeSet<(u64, Arc<[u8]>)>,
    total_bytes: u64,
}

impl Holders {
    /// Charges a key of this size to a caller.
    pub(super) fn charge(&mut self, name: &[u8], bytes: u64) {
        let (name, held) = self.remove(name);
        self.insert(name, Held { keys: held.keys + 1, bytes: held.bytes + bytes });
    }

    /// Ends the charge for a key of this size.
    pub(super) fn release(&mut self, name: &[u8], bytes: u64) {
        let (name, held) = self.remove(name);
        if held.keys > 1 {
            self.insert(name, Held { keys: held.keys - 1, bytes: held.bytes - bytes });
        }
    }

    /// Takes a holder out. One that is new has no keys, and holds only the memory of its own entry.
    fn remove(&mut self, name: &[u8]) -> (Arc<[u8]>, Held) {
        let Some((name, held)) = self.by_name.remove_entry(name) else {
            return (name.into(), Held { keys: 0, bytes: HOLDER_BYTES + name.len() as u64 });
        };
        self.by_bytes.remove(&(held.bytes, name.clone()));
        self.total_bytes -= held.bytes;
        (name, held)
    }

    fn insert(&mut self, name: Arc<[u8]>, held: Held) {
        self.total_bytes += held.bytes;
        self.by_bytes.insert((held.bytes, name.clone()));
        self.by_name.insert(name, held);
    }

    /// The room as it is for a caller.
    pub(super) fn room_of(&self, name: &[u8], limit: u64) -> KeyRoom {
        KeyRoom {
            limit,
            total: self.total_bytes,
            largest: self.by_bytes.last().map_or(0, |(bytes, _)| *bytes),
            own: self.by_name.get(name).map_or(0, |held| held.bytes),
        }
    }

    /// Whether any caller may lack room. With half of the limit left, nobody holds more than that.
    pub(super) fn is_room_short(&self, limit: u64) -> bool {
        self.total_bytes >= limit / 2
    }

    /// Whether a caller is small, and the reserve of those has room. A large caller takes as much of it as a small one
    /// can.
    pub(super) fn is_small_with_room(&self, room: &KeyRoom) -> bool {
        let small_bytes = room.limit / SMALL_PART;
        let large = self.by_bytes.iter().rev().take_while(|(bytes, _)| *bytes > small_bytes);
        let excess: u64 = large.map(|(bytes, _)| bytes - small_bytes).sum();
        is_small(room.own, room.limit) && self.total_bytes - excess < room.limit / SMALL_RESERVE_PART
    }

    /// All holders by their names, the largest first.
    pub(super) fn largest_first(&self) -> impl Iterator<Item = (&[u8], Held)> {
        self.by_bytes.iter().rev().map(|(_, name)| (&**name, self.by_name[name]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_callers_do_not_block_small_ones() {
        const LIMIT: u64 = 1 << 20;
        for (case, others, each_bytes, own_bytes, expected) in [
            ("two callers are far beyond the limit", 2, LIMIT, 0, true),
            ("the same, with some keys of its own", 2, LIMIT, 8_000, true),
            ("it is no longer small", 2, LIMIT, 8_200, false),
            ("many callers have filled the reserve", 16, LIMIT / 16, 0, false),
        ] {
            let mut holders = Holders::default();
            for other in 0..others {
                holders.charge(&[other], each_bytes);
            }
            if own_bytes > 0 {
                holders.charge(b"own", own_bytes);
            }
            let room = holders.room_of(b"own", LIMIT);
            assert!(!has_room(&room), "{case}");
            assert_eq!(holders.is_small_with_room(&room), expected, "{case}");
        }
    }

    #[test]
    fn a_caller_may_not_hold_far_more_than_is_left() {
        for (case, total, largest, own, expected) in [
            ("the first key", 0, 0, 0, true),
            ("alone, below its share", 799, 799, 799, true),
            ("alone, at its share", 800, 800, 800, false),
            ("beside a caller at its share", 800, 800, 0, true),
            ("beside a caller whose last reply was huge", 5_000, 5_000, 0, true),
            ("the same, with most of the rest", 5_088, 5_000, 88, true),
            ("the same, with its share of the rest", 5_089, 5_000, 89, false),
            ("many callers, and a little is left", 899, 10, 7, true),
            ("many callers, and nothing is left", 900, 10, 0, false),
        ] {
            assert_eq!(has_room(&KeyRoom { limit: 900, total, largest, own }), expected, "{case}");
        }
    }
}
