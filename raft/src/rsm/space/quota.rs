//! How large the state of a node may get.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::rsm::memory::OVERHEAD_BYTES;

/// On a small node the overhead would leave nothing, so the default quota is at least this part of the memory.
const DEFAULT_PART_MIN: u64 = 16;

/// A state may always reach this part of the memory, whatever else the process holds. So an empty one can always grow.
const FLOOR_PART: u64 = 64;

/// The process counts as having grown once it holds this part of the memory more. Less is the allocator's noise.
const GROWTH_PART: u64 = 32;

/// How a state is saved, which decides how many copies of it can be in memory at once.
#[derive(Clone, Copy, Debug)]
pub(in crate::rsm) enum SavedBy {
    /// The state streams its own snapshots. One that is being written can keep a second copy of it.
    Itself,
    /// It is also encoded whole, for a snapshot and for two backups.
    Serde,
}

/// The size of a state lies between these two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::rsm) struct SizeRange {
    pub(super) least: u64,
    pub(super) most: u64,
}

/// How large the state may get.
#[derive(Debug)]
pub(in crate::rsm) enum Quota {
    Unlimited,
    /// An operator has set it.
    Fixed(u64),
    Default(DefaultQuota),
}

/// The quota that follows from the memory. A state can take many times the size of its snapshot, so this also follows
/// what the process really holds.
#[derive(Debug)]
pub(in crate::rsm) struct DefaultQuota {
    memory: u64,
    /// The quota while the process has memory to spare.
    ceiling: u64,
    /// The size that the resident memory has last allowed.
    allowed: u64,
    /// The resident bytes when `allowed` was last lowered, or the least since. 0 while half of the memory is free.
    resident_at_lowering: u64,
}

impl Quota {
    /// `configured` is `--quota-bytes`, where 0 means no limit. `memory` is `None` if the system does not tell.
    pub(in crate::rsm) fn new(configured: Option<u64>, memory: Option<u64>, saved_by: SavedBy) -> Self {
        match (configured, memory) {
            (Some(0), _) | (None, None) => Self::Unlimited,
            (Some(bytes), _) => Self::Fixed(bytes),
            (None, Some(memory)) => Self::Default(DefaultQuota::new(memory, saved_by)),
        }
    }

    /// The quota that an operator has set, if any.
    pub(super) fn configured(&self) -> Option<u64> {
        match self {
            Self::Fixed(bytes) => Some(*bytes),
            Self::Unlimited | Self::Default(_) => None,
        }
    }

    /// The quota while the process has memory to spare. `None` is no limit.
    pub(super) fn highest(&self) -> Option<u64> {
        match self {
            Self::Unlimited => None,
            Self::Fixed(bytes) => Some(*bytes),
            Self::Default(default) => Some(default.ceiling),
        }
    }

    /// The quota of a state with tables. Rows are on disk, so the default applies only once the plain state reaches it.
    pub(super) fn with_tables(&self, plain_bytes: u64) -> Option<u64> {
        match self {
            Self::Unlimited => None,
            Self::Fixed(bytes) => Some(*bytes),
            Self::Default(default) => (plain_bytes >= default.ceiling).then_some(default.ceiling),
        }
    }

    /// The quota of a state without tables, or `None` for no limit. `size` is `None` while the state is being restored.
    /// The default quota adapts to `resident_bytes`, the memory that the process holds, with each call.
    pub(super) fn in_memory(&mut self, size: Option<SizeRange>, resident_bytes: u64) -> Option<u64> {
        match (self, size) {
            (Self::Unlimited, _) => None,
            (Self::Fixed(bytes), _) => Some(*bytes),
            (Self::Default(default), None) => Some(default.ceiling),
            (Self::Default(default), Some(size)) => Some(default.follow_memory(size, resident_bytes)),
        }
    }
}

impl DefaultQuota {
    /// Sets the ceiling, the highest quota, so that all copies of the state fit into the memory beside the node's
    /// overhead. With 1 GiB, it is (1,024 − 128) / 3 = 298.7 MiB, or half of that if serde saves the state. A node so
    /// small that the overhead would leave little or nothing gets a fixed part of its memory.
    fn new(memory: u64, saved_by: SavedBy) -> Self {
        let copies = match saved_by {
            // A snapshot keeps what changes while it is written, and the allocator needs more.
            SavedBy::Itself => 3,
            // The state is also encoded whole, for a snapshot and for two backups.
            SavedBy::Serde => 6,
        };
        let ceiling = (memory.saturating_sub(OVERHEAD_BYTES) / copies).max(memory / DEFAULT_PART_MIN);
        Self { memory, ceiling, allowed: u64::MAX, resident_at_lowering: 0 }
    }

    /// Updates the quota for the memory that the process holds, and returns it. The state may grow only until the
    /// process holds half of its memory, because installing a snapshot needs the other half.
    fn follow_memory(&mut self, size: SizeRange, resident_bytes: u64) -> u64 {
        let half = self.memory / 2;
        if resident_bytes <= half {
            self.allowed = size.most + (half - resident_bytes);
            self.resident_at_lowering = 0;
        } else if resident_bytes > self.resident_at_lowering + self.memory / GROWTH_PART {
            // The process holds more than half, and is still growing. So the state must stop at its present size.
            self.allowed = self.allowed.min(size.least);
            self.resident_at_lowering = resident_bytes;
        } else {
            // The process has not grown. Its allocator may keep what deletes have freed, and the state can use that
            // again.
            self.resident_at_lowering = self.resident_at_lowering.min(resident_bytes);
        }
        self.allowed.clamp(self.memory / FLOOR_PART, self.ceiling)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_quota_is_configured_or_follows_from_the_memory() {
        for (configured, memory_mib, saved_by, expected) in [
            (None, Some(1_024), SavedBy::Itself, Some(896 * MIB / 3)),
            (None, Some(1_024), SavedBy::Serde, Some(896 * MIB / 6)),
            (None, Some(128), SavedBy::Itself, Some(8 * MIB)),
            (None, None, SavedBy::Itself, None),
            (Some(0), Some(1_024), SavedBy::Itself, None),
            (Some(7), Some(1_024), SavedBy::Serde, Some(7)),
        ] {
            let mut quota = Quota::new(configured, memory_mib.map(|mib| mib * MIB), saved_by);
            assert_eq!(quota.in_memory(None, 0), expected, "{quota:?}");
        }
    }

    #[test]
    fn rows_count_only_against_a_configured_quota() {
        for (configured, plain_mib, expected_mib) in [(None, 99, None), (None, 100, Some(100)), (Some(MIB), 0, Some(1))]
        {
            let quota = Quota::new(configured, Some(728 * MIB), SavedBy::Serde);
            assert_eq!(quota.with_tables(plain_mib * MIB), expected_mib.map(|mib| mib * MIB), "{quota:?}");
        }
    }

    #[test]
    fn the_quota_follows_what_the_process_holds_and_an_empty_state_can_always_grow() {
        let default = DefaultQuota { memory: 6_400, ceiling: 2_000, allowed: u64::MAX, resident_at_lowering: 0 };
        let mut quota = Quota::Default(default);
        for (state, held, expected, when) in [
            (0, 100, 2_000, "empty"),
            (500, 3_000, 700, "nearly half"),
            (550, 3_300, 550, "half"),
            (0, 3_300, 550, "deleted, and the allocator keeps the memory"),
            (300, 3_600, 300, "filled with what takes more"),
            (0, 5_000, 100, "others take the memory"),
            (0, 100, 2_000, "returned"),
        ] {
            assert_eq!(quota.in_memory(Some(SizeRange { least: state, most: state }), held), Some(expected), "{when}");
        }
    }
}
