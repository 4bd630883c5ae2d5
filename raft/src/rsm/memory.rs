//! How much memory this process may use and how much it holds, as Linux tells, and how much of it is flexible.

pub(super) mod check;

use std::cell::Cell;
use std::fs::read_to_string;
use std::path::Path;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use crate::platform;

/// `ulimit` also counts the stacks of threads, and each page that the allocator has ever used, even if it has returned
/// its content. Those grow with the load, so this part of the limit is left to them.
const RESERVED_PART: u64 = 4;

/// What a node needs beside its state: its log cache, the latest events, and the messages in flight.
pub(super) const OVERHEAD_BYTES: u64 = 128 << 20;

/// About what the shares of bodies, replies, streams and uncommitted entries add up to on the largest node.
const IN_FLIGHT_BYTES_MAX: u64 = 512 << 20;

/// While memory is short, the process may grow by this part of it beside a frozen state.
const FROZEN_GROWTH_PART: u64 = 8;

/// A busy server asks about a shortage for each call, and reading the answer takes longer than a call.
const ANSWER_LIFETIME: Duration = Duration::from_millis(1);

/// The files that limit the memory of a control group, each with its controller. Version 2 of cgroups has no name for
/// it.
const GROUP_LIMIT_FILES: [(&str, &str); 3] =
    [("", "memory.max"), ("", "memory.high"), ("memory", "memory.limit_in_bytes")];

/// The memory of this process that the system cannot take back. Cached files do not count.
pub(super) fn resident_bytes() -> u64 {
    let status = read("/proc/self/status");
    let kib = |name| number_after(&status, name).unwrap_or(0);
    (kib("RssAnon:") + kib("VmSwap:")) << 10
}

/// The least of the machine's memory, the limits of the process and those of its control groups, as of the first call.
/// `None` on systems other than Linux, and in the simulator, whose runs must be the same on every machine.
pub(crate) fn memory_limit() -> Option<u64> {
    static LIMIT: LazyLock<Option<u64>> = LazyLock::new(read_memory_limit);
    if platform::is_simulated() { None } else { *LIMIT }
}

/// The same without `ulimit`, which does not count what the system holds for the process, such as its sockets.
pub(crate) fn physical_memory_limit() -> Option<u64> {
    if platform::is_simulated() { None } else { read_physical_limit() }
}

/// Whether so little memory is left that the calls in flight could use it up, if each took its whole share.
pub fn is_short_of_memory() -> bool {
    thread_local! {
        static LAST_ANSWER: Cell<Option<(Instant, bool)>> = const { Cell::new(None) };
    }
    let Some(memory) = memory_limit() else { return false };
    if let Some((since, is_short)) = LAST_ANSWER.get()
        && since.elapsed() < ANSWER_LIFETIME
    {
        return is_short;
    }
    let is_short = resident_bytes() > shortage_begins_at(memory);
    LAST_ANSWER.set(Some((Instant::now(), is_short)));
    is_short
}

/// The memory that the process held when it froze a state for a caller. It grows as commands replace what is frozen.
#[derive(Clone, Copy)]
pub(crate) struct HeldAtFreeze {
    memory: u64,
    held_bytes: u64,
}

impl HeldAtFreeze {
    /// `None` if the memory has no known limit.
    pub(crate) fn now() -> Option<Self> {
        memory_limit().map(|memory| Self { memory, held_bytes: resident_bytes() })
    }

    /// Whether the frozen state must be given up.
    pub(crate) fn is_outgrown(self) -> bool {
        is_short_of_memory() && self.is_outgrown_at(resident_bytes())
    }

    /// A shortage alone is no reason: a node in trouble needs its backup most.
    fn is_outgrown_at(self, held_bytes: u64) -> bool {
        held_bytes > shortage_begins_at(self.memory).max(self.held_bytes + self.memory / FROZEN_GROWTH_PART)
    }
}

/// The state stops growing at half of the memory. So a shortage begins above that, where a full node does not get by
/// itself: at 240 of 384 MiB.
fn shortage_begins_at(memory: u64) -> u64 {
    memory - IN_FLIGHT_BYTES_MAX.min(memory / 8 * 3)
}

/// The memory that the shares of caches, replies and changed rows are parts of. This is half of it, because all shares
/// can be used up at once, beside the state and the commands on their way.
///
/// Threads and what the allocator keeps do not shrink with a node. So below 205 MiB this falls faster than the memory,
/// down to a quarter of that. It is 85 of 192 MiB.
pub(super) fn flexible_bytes(memory: Option<u64>) -> Option<u64> {
    let memory = memory?;
    let spare = memory.saturating_sub(OVERHEAD_BYTES);
    Some(spare.saturating_add(spare / 3).clamp(memory / 4, memory / 2))
}

fn read_memory_limit() -> Option<u64> {
    let limits = read("/proc/self/limits");
    let data = number_after(&limits, "Max data size").map(usable_under_ulimit);
    let address_space = number_after(&limits, "Max address space").map(usable_under_ulimit);
    [read_physical_limit(), data, address_space].into_iter().flatten().min()
}

fn read_physical_limit() -> Option<u64> {
    let machine = number_after(&read("/proc/meminfo"), "MemTotal:").map(|kib| kib << 10);
    let groups = group_limit(Path::new("/sys/fs/cgroup"), &read("/proc/self/cgroup"));
    [machine, groups].into_iter().flatten().min()
}

fn usable_under_ulimit(limit: u64) -> u64 {
    limit - limit / RESERVED_PART
}

/// A file that this system lacks counts as empty.
fn read(path: &str) -> String {
    read_to_string(path).unwrap_or_default()
}

/// The first word after a name at the start of a line. `None` if that is not a number, such as `unlimited`.
fn number_after(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// The lowest limit of the groups that `/proc/self/cgroup` lists, and of those above them.
fn group_limit(root: &Path, groups: &str) -> Option<u64> {
    let mut limits = Vec::new();
    for (controller, file) in GROUP_LIMIT_FILES {
        let Some(own_group) = group_of(controller, groups) else { continue };
        for group in Path::new(own_group).ancestors() {
            // A group without a limit has no such file, or has `max` in it.
            let Ok(text) = read_to_string(root.join(controller).join(group).join(file)) else { continue };
            if let Ok(limit) = text.trim().parse() {
                limits.push(limit);
            }
        }
    }
    limits.into_iter().min()
}

/// Finds `docker/1` for the controller `memory` in the line `4:memory:/docker/1`.
fn group_of<'a>(controller: &str, groups: &'a str) -> Option<&'a str> {
    groups.lines().find_map(|line| {
        let (_, rest) = line.split_once(':')?;
        rest.strip_prefix(controller)?.strip_prefix(":/")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_begins_above_half_of_the_memory() {
        for (memory_mib, expected_mib) in [(192, 120), (384, 240), (4_096, 3_584)] {
            assert_eq!(shortage_begins_at(memory_mib << 20) >> 20, expected_mib);
        }
    }

    #[test]
    fn a_frozen_state_is_given_up_only_if_the_process_has_grown_into_a_shortage() {
        for (before_mib, now_mib, expected) in
            [(100, 300, false), (100, 321, true), (400, 464, false), (400, 465, true)]
        {
            let held = HeldAtFreeze { memory: 512 << 20, held_bytes: before_mib << 20 };
            assert_eq!(held.is_outgrown_at(now_mib << 20), expected, "from {before_mib} to {now_mib} MiB");
        }
    }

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
}
