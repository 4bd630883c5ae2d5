//! How much of the room for idempotency keys each caller holds, and who may have more.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A caller may hold up to this many times what is left. Alone, it gets eight ninths of the room.
const HELD_PER_LEFT_MAX: u64 = 8;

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

    /// All holders by their names, the largest first.
    pub(super) fn largest_first(&self) -> impl Iterator<Item = (&[u8], Held)> {
        self.by_bytes.iter().rev().map(|(_, name)| (&**name, self.by_name[name]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
