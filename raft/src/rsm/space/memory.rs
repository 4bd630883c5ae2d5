//! How much memory this process may use, and how large a state fits into it.

use std::fs::read_to_string;
use std::ops::RangeInclusive;
use std::path::Path;

use crate::rsm::Snapshot;

/// What a node needs beside its state: its log cache, the latest changes, and the messages under way.
const OVERHEAD_BYTES: u64 = 128 << 20;

/// While a node installs a snapshot it has the state twice, and the allocator needs some more.
const COPIES: u64 = 3;

/// The same for a state that serde saves. It is also encoded for a snapshot and for two backups.
const SERDE_COPIES: u64 = 6;

/// A state may always reach this part of the memory, whatever else the process holds.
const LEAST_PART: u64 = 64;

/// The process counts as having grown once it holds this part of the memory more.
const GROWTH_PART: u64 = 32;

/// What `ulimit` counts beside the memory in use: the stacks of threads, and pages that the allocator has reserved.
const RESERVED_BYTES: u64 = 64 << 20;

/// How large a state may get. The default falls to the size of the state once the process holds half of its memory,
/// because a state can take many times its size.
pub(in crate::rsm) struct Quota {
    most: Option<u64>,
    /// The memory of the process, if the quota is the default.
    memory: Option<u64>,
    allowed: u64,
    /// What the process held when `allowed` was last lowered, or the least since. 0 while it has room.
    held: u64,
}

impl Quota {
    pub(in crate::rsm) fn new(configured: Option<u64>, memory: Option<u64>, state: &dyn Snapshot) -> Self {
        let memory = memory.filter(|_| configured.is_none());
        let copies = if state.is_copied_by_snapshots() { SERDE_COPIES } else { COPIES };
        let default = memory.map(|memory| (memory.saturating_sub(OVERHEAD_BYTES) / copies).max(memory / 16));
        Self { most: configured.filter(|bytes| *bytes > 0).or(default), memory, allowed: u64::MAX, held: 0 }
    }

    /// The quota of a state with tables. By default there is none, until what is not in tables fills the memory.
    pub(super) fn with_tables(&self, rest_bytes: u64) -> Option<u64> {
        self.most.filter(|most| self.memory.is_none() || rest_bytes >= *most)
    }

    /// The quota now, for a state whose size is within this range. That is unknown while it is restored.
    pub(super) fn bytes(&mut self, state: Option<RangeInclusive<u64>>, held: u64) -> Option<u64> {
        let (Some(memory), Some(state)) = (self.memory, state) else { return self.most };
        (self.allowed, self.held) = match (memory / 2).checked_sub(held) {
            Some(room) => (state.end() + room, 0),
            None if held > self.held + memory / GROWTH_PART => (self.allowed.min(*state.start()), held),
            // An allocator may keep what deletes have freed. The state can grow into that again.
            None => (self.allowed, self.held.min(held)),
        };
        self.most.map(|most| self.allowed.clamp(memory / LEAST_PART, most))
    }
}

/// The memory of this process that the system cannot take back.
pub(super) fn resident_bytes() -> u64 {
    let status = read_to_string("/proc/self/status").unwrap_or_default();
    ["RssAnon:", "VmSwap:"].into_iter().filter_map(|name| number_after(&status, name)).sum::<u64>() << 10
}

/// The least of the machine's memory, the limits of the process and those of its control groups. `None` on systems
/// other than Linux.
pub(crate) fn memory_limit() -> Option<u64> {
    let read = |path: &str| read_to_string(path).unwrap_or_default();
    let machine = number_after(&read("/proc/meminfo"), "MemTotal:").map(|kib| kib << 10);
    let limits = read("/proc/self/limits");
    let usable = |limit: u64| limit - RESERVED_BYTES.min(limit / 4);
    let process = ["Max data size", "Max address space"].map(|name| number_after(&limits, name).map(usable));
    let groups = group_limit(Path::new("/sys/fs/cgroup"), &read("/proc/self/cgroup"));
    process.into_iter().chain([machine, groups]).flatten().min()
}

fn number_after(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// The lowest limit of the groups that `/proc/self/cgroup` lists, and of those above them.
fn group_limit(root: &Path, groups: &str) -> Option<u64> {
    let limit = |(controller, file): (&str, &str)| {
        let group =
            groups.lines().find_map(|line| line.split_once(':')?.1.strip_prefix(controller)?.strip_prefix(":/"))?;
        let read = |group| read_to_string(root.join(controller).join(group).join(file)).ok()?.trim().parse().ok();
        Path::new(group).ancestors().filter_map(read).min()
    };
    [("", "memory.max"), ("", "memory.high"), ("memory", "memory.limit_in_bytes")].into_iter().filter_map(limit).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_group_and_those_above_it_counts() {
        let root = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("a/memory.max", "5000\n"),
            ("a/c/memory.high", "4000\n"),
            ("a/b/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "7000\n"),
        ] {
            let path = root.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, limit).unwrap();
        }
        assert_eq!(group_limit(root.path(), "0::/a/b\n"), Some(5_000));
        assert_eq!(group_limit(root.path(), "0::/a/c\n"), Some(4_000));
        assert_eq!(group_limit(root.path(), "5:cpu:/a\n4:memory:/docker/1\n"), Some(7_000));
        assert_eq!(group_limit(root.path(), "0::/\n"), None);
        let limits = "Max data size   200000000   unlimited   bytes\nMax address space   unlimited   unlimited   bytes";
        assert_eq!(number_after(limits, "Max data size"), Some(200_000_000));
        assert_eq!(number_after(limits, "Max address space"), None);
    }

    #[test]
    fn the_quota_follows_what_the_process_holds_and_an_empty_state_can_always_grow() {
        let mut quota = Quota { memory: Some(6_400), most: Some(2_000), allowed: u64::MAX, held: 0 };
        for (state, held, expected, when) in [
            (0, 100, 2_000, "empty"),
            (500, 3_000, 700, "nearly half"),
            (550, 3_300, 550, "half"),
            (0, 3_300, 550, "deleted, and the allocator keeps the memory"),
            (300, 3_600, 300, "filled with what takes more"),
            (0, 5_000, 100, "others take the memory"),
            (0, 100, 2_000, "returned"),
        ] {
            assert_eq!(quota.bytes(Some(state..=state), held), Some(expected), "{when}");
        }
    }
}
