//! How much memory this process may use, and how large a state fits into it.

use std::fs::read_to_string;
use std::path::Path;

/// What a node needs beside its state: its log cache, the latest changes, and the messages under way.
const OVERHEAD_BYTES: u64 = 128 << 20;

/// While a node installs a snapshot it has the state twice, and the allocator needs some more.
const COPIES: u64 = 3;

/// The least of the machine's memory, the limits of the process and those of its control groups. `None` on systems
/// other than Linux.
pub(in crate::rsm) fn memory_limit() -> Option<u64> {
    let read = |path: &str| read_to_string(path).unwrap_or_default();
    let machine = number_after(&read("/proc/meminfo"), "MemTotal:").map(|kib| kib << 10);
    let limits = read("/proc/self/limits");
    let process = ["Max data size", "Max address space"].map(|name| number_after(&limits, name));
    let groups = group_limit(Path::new("/sys/fs/cgroup"), &read("/proc/self/cgroup"));
    process.into_iter().chain([machine, groups]).flatten().min()
}

/// The size of the largest state that a node with this much memory can hold.
pub(in crate::rsm) fn default_quota(memory: u64) -> u64 {
    (memory.saturating_sub(OVERHEAD_BYTES) / COPIES).max(memory / 16)
}

fn number_after(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// The lowest limit of the groups that `/proc/self/cgroup` lists, and of those above them.
fn group_limit(root: &Path, groups: &str) -> Option<u64> {
    let files = groups.lines().filter_map(|line| match line.splitn(3, ':').collect::<Vec<_>>()[..] {
        [_, "", group] => Some((root.to_owned(), group, "memory.max")),
        [_, "memory", group] => Some((root.join("memory"), group, "memory.limit_in_bytes")),
        _ => None,
    });
    let limits = files.flat_map(|(root, group, file)| {
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        groups.filter_map(move |group| read_to_string(root.join(group).join(file)).ok()?.trim().parse().ok())
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_group_and_those_above_it_counts() {
        let root = tempfile::tempdir().unwrap();
        for (file, limit) in
            [("a/memory.max", "5000\n"), ("a/b/memory.max", "max\n"), ("memory/memory.limit_in_bytes", "7000\n")]
        {
            let path = root.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, limit).unwrap();
        }
        assert_eq!(group_limit(root.path(), "0::/a/b\n"), Some(5_000));
        assert_eq!(group_limit(root.path(), "5:cpu:/a\n4:memory:/docker/1\n"), Some(7_000));
        assert_eq!(group_limit(root.path(), "0::/\n"), None);
        let limits = "Max data size   200000000   unlimited   bytes\nMax address space   unlimited   unlimited   bytes";
        assert_eq!(number_after(limits, "Max data size"), Some(200_000_000));
        assert_eq!(number_after(limits, "Max address space"), None);
    }
}
