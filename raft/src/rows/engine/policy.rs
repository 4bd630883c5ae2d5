//! Decides which compaction runs, when a flush waits for it, and how much free disk the compactor needs.
//!
//! Invariant: garbage that is due goes as long as the disk has room for one file. So rows can be rewritten without
//! end, and removed rows always give their space back.
#![deny(clippy::disallowed_methods, clippy::disallowed_types, clippy::wildcard_enum_match_arm)]

/// The engine's last level. Flushes add runs to level 0, and each other level has one run.
pub(super) const LAST_LEVEL: u8 = 6;

/// Each run slows reads. With this many, a flush waits for a compaction that has room.
const RUNS_MAX: usize = 32;

/// A scan or a compaction holds a block of each run. Files from before chunks may have a whole large row in one. A
/// flush then waits sooner: once those blocks take as much as the cache, or this if that is smaller.
const MERGED_BYTES_MIN: u64 = 8 << 20;

/// It never waits with fewer runs than this, because the engine merges level 0 only from four on.
const RUNS_MIN: usize = 6;

/// A purge gives way to a merge from this many young runs on, so that flushes need not wait.
const CROWDED_RUNS_MIN: usize = 8;

/// No other compaction runs beside a major one, so a larger base is purged instead. This takes a few seconds.
const MAJOR_BYTES_MAX: u64 = 1 << 30;

/// The size of the largest files, which a flush writes.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// What a flush is taken to write.
const FLUSH_BYTES: u64 = 16 << 20;

/// What the log and the checkpoints are taken to need beside the reserve.
const CHECKPOINT_ROOM_BYTES: u64 = 64 << 20;

/// A compaction leaves this much of the disk free: one segment of the log.
const MARGIN_BYTES_MAX: u64 = 8 << 20;

/// On a disk with room, the garbage may exceed the rows by this much. So a small base is not rewritten for a small
/// gain.
const GARBAGE_BYTES_MAX: u64 = 8 << 20;

/// Even on a full disk, garbage stays until there is this much of it, and an eighth of the rows.
pub(super) const GAIN_BYTES_MIN: u64 = 1 << 20;

/// The indexes of files with less data than this are mostly of a fixed size, and predict nothing.
const SAMPLE_BYTES_MIN: u64 = 8 << 20;

/// The sizes of a block of rows, which is read and cached as a whole.
pub(super) const BLOCK_BYTES_MIN: u32 = 4 << 10;
const BLOCK_BYTES_MAX: u32 = 256 << 10;

/// Top indexes up to this size are no reason for larger blocks.
const TOP_INDEX_BYTES_FREE: u64 = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Compaction {
    /// Rewrites all files, which drops all overwritten and removed rows.
    Major,
    /// Merges or moves the files that the engine has chosen.
    Leveled,
    /// Merges level 0 with this level. All levels in between are empty.
    Young { level: u8 },
    /// Rewrites some files, each alone and without its garbage.
    Purge,
}

/// A compaction that is due and has room.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) compaction: Compaction,
    /// What it is expected to write.
    output_bytes: u64,
    /// The free disk before it began, less what flushes have added since.
    free_bytes: u64,
}

impl Plan {
    /// Charges a flush that has run beside the compaction.
    pub(super) fn note_flush(&mut self, flushed_bytes: u64) {
        self.free_bytes = self.free_bytes.saturating_sub(flushed_bytes);
    }

    /// Whether a flush fits beside this compaction.
    pub(super) fn has_room_for_flush(&self) -> bool {
        needed_bytes(self.output_bytes) + FLUSH_BYTES <= self.free_bytes
    }
}

/// What the choice of a compaction depends on.
#[derive(Debug)]
pub(super) struct DiskUsage {
    /// The size of the files in each level.
    pub(super) level_bytes: [u64; LAST_LEVEL as usize + 1],
    /// The part of those files that another base has too. Rewriting them frees nothing.
    pub(super) shared_bytes: u64,
    /// The number of runs in level 0.
    pub(super) young_runs: usize,
    /// Whether flushes wait for a merge.
    pub(super) has_too_many_runs: bool,
    /// False if purges have found nothing that they had room for, and nothing has changed since.
    pub(super) may_purge_gain: bool,
    /// The size that the files would have without garbage, if that is known.
    pub(super) expected_bytes: Option<u64>,
    /// The size of the files that the engine wants to merge: 0 for a move, and `None` if it has nothing to do.
    pub(super) leveled_bytes: Option<u64>,
    pub(super) free_bytes: u64,
}

/// The first compaction that is due and has room for its own output.
pub(super) fn choose_compaction(usage: &DiskUsage) -> Option<Plan> {
    let plan = |compaction, output_bytes| Plan { compaction, output_bytes, free_bytes: usage.free_bytes };
    let has_room = |plan: &Plan| needed_bytes(plan.output_bytes) <= usage.free_bytes;
    let mut major = None;
    let mut purge = None;
    let due_bytes = usage.expected_bytes.filter(|bytes| is_garbage_due(usage, *bytes));
    if let Some(expected_bytes) = due_bytes {
        if usage.shared_bytes == 0 && expected_bytes <= MAJOR_BYTES_MAX {
            major = Some(plan(Compaction::Major, expected_bytes)).filter(has_room);
        }
        // A purge finds out itself which files it has room for.
        if usage.may_purge_gain {
            purge = Some(plan(Compaction::Purge, expected_bytes.min(FILE_BYTES_MAX)));
        }
    }
    let merges = due_merges(usage, due_bytes.is_some());
    let merge = merges.into_iter().map(|(compaction, bytes)| plan(compaction, bytes)).find(has_room);
    let is_crowded = usage.young_runs >= CROWDED_RUNS_MIN || usage.has_too_many_runs;
    if is_crowded { major.or(merge).or(purge) } else { major.or(purge).or(merge) }
}

/// The merges that are due, the best first, each with the size of its output.
fn due_merges(usage: &DiskUsage, is_garbage_due: bool) -> Vec<(Compaction, u64)> {
    let mut due = Vec::new();
    // A fork would hold the merged rows once more.
    if usage.shared_bytes > 0 && !usage.has_too_many_runs {
        return due;
    }
    if let Some(leveled_bytes) = usage.leveled_bytes {
        due.push((Compaction::Leveled, leveled_bytes));
    }
    // If better ones lack room, merging the youngest runs still keeps their number and their garbage down.
    if (is_garbage_due || usage.leveled_bytes.is_some()) && usage.young_runs >= 2 {
        let young_bytes = usage.level_bytes[0];
        let level = (1..LAST_LEVEL).find(|level| usage.level_bytes[usize::from(*level)] > 0).unwrap_or(LAST_LEVEL);
        due.push((Compaction::Young { level }, young_bytes + usage.level_bytes[usize::from(level)]));
        if level > 1 {
            due.push((Compaction::Young { level: level - 1 }, young_bytes));
        }
    }
    due
}

/// Whether the garbage exceeds the rows, or the room that is left beside the reserve. So the fuller the disk is, the
/// sooner it is compacted: with 100 MiB of rows, above 108 MiB of garbage at the latest, and 12.5 MiB at the earliest.
fn is_garbage_due(usage: &DiskUsage, expected_bytes: u64) -> bool {
    let garbage_bytes = usage.level_bytes.iter().sum::<u64>().saturating_sub(usage.shared_bytes + expected_bytes);
    let room_bytes = usage.free_bytes.saturating_sub(reserved_bytes(expected_bytes) + CHECKPOINT_ROOM_BYTES);
    let gain_bytes_min = GAIN_BYTES_MIN.max(expected_bytes / 8);
    garbage_bytes > room_bytes.clamp(gain_bytes_min, expected_bytes + GARBAGE_BYTES_MAX)
}

/// The free disk that a compaction needs, since the old files stay until all new ones are written. The eighth is for an
/// estimate that is too low.
pub(super) fn needed_bytes(output_bytes: u64) -> u64 {
    output_bytes + output_bytes / 8 + margin_bytes(output_bytes)
}

/// The free disk that a compaction leaves to others. A small one leaves less, so that it can rescue a full disk.
pub(super) fn margin_bytes(output_bytes: u64) -> u64 {
    output_bytes.min(MARGIN_BYTES_MAX)
}

/// The free disk that files of this size need: room for a major compaction, for the garbage that makes it due, and for
/// the flush that brings the last of that garbage. That is 120.5 + 12.5 + 16 = 149 MiB for 100 MiB. A burst that
/// rewrites every row fits there too.
pub(in crate::rows) fn reserved_bytes(expected_bytes: u64) -> u64 {
    needed_bytes(expected_bytes) + expected_bytes / 8 + expected_bytes.min(FLUSH_BYTES)
}

/// The number of runs from which a flush waits for a compaction.
pub(super) fn runs_max(sizes: &FileSizes, cache_bytes: u64) -> usize {
    let blocks = cache_bytes.max(MERGED_BYTES_MIN) / sizes.largest_block_bytes.max(1);
    usize::try_from(blocks).unwrap_or(usize::MAX).clamp(RUNS_MIN, RUNS_MAX)
}

/// Sums over the files of a base.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FileSizes {
    pub(super) file_bytes: u64,
    /// The part that holds rows and tombstones. The rest is mostly indexes.
    pub(super) data_bytes: u64,
    /// The top indexes, which stay in memory, and their number of keys.
    pub(super) top_index_bytes: u64,
    pub(super) top_index_keys: u64,
    /// The average size of a block, in the file where that is largest.
    pub(super) largest_block_bytes: u64,
}

impl FileSizes {
    /// The size of files with these rows and no garbage, if they have the same share of indexes. Long keys raise that
    /// share up to two thirds, because the indexes repeat them.
    pub(super) fn expected_bytes(&self, row_bytes: u64) -> u64 {
        let index_bytes = self.file_bytes.saturating_sub(self.data_bytes);
        let overhead = index_bytes as f64 / self.data_bytes.max(SAMPLE_BYTES_MIN) as f64;
        row_bytes + (row_bytes as f64 * overhead) as u64
    }

    /// The size of a block that keeps the top indexes below a 32nd of the files, as far as possible.
    ///
    /// An index has one key for each block, and the top index one for each 4 KiB of the index. So keys of 1 KiB need
    /// blocks of 8 KiB, and keys of 4 KiB blocks of 128 KiB.
    pub(super) fn block_bytes(&self) -> u32 {
        if self.top_index_bytes <= TOP_INDEX_BYTES_FREE {
            return BLOCK_BYTES_MIN;
        }
        let key_bytes = self.top_index_bytes / self.top_index_keys.max(1);
        let keys_per_part = (4_096 / key_bytes.max(1)).max(1);
        let block_bytes = (32 * key_bytes / keys_per_part).next_power_of_two();
        block_bytes.clamp(BLOCK_BYTES_MIN.into(), BLOCK_BYTES_MAX.into()) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::Compaction::{Leveled, Major, Purge, Young};
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_compaction_is_chosen_by_garbage_and_by_the_room_for_its_own_output() {
        let old = |young, last| [young, 0, 0, 0, 0, 0, last];
        for (case, levels, young_runs, expected, leveled, free, compaction) in [
            ("nothing is due", old(0, 100), 0, Some(100), None, 1_000, None),
            ("garbage at the limit", old(108, 100), 3, Some(100), None, 1_000, None),
            ("garbage above the limit", old(109, 100), 3, Some(100), Some(209), 1_000, Some(Major)),
            ("a small base that is all garbage", old(0, 8), 0, Some(0), None, 1_000, None),
            ("the same on a full disk", old(0, 8), 0, Some(0), None, 0, Some(Major)),
            ("no totals", old(109, 100), 3, None, None, 1_000, None),
            ("garbage within the room", old(50, 100), 3, Some(100), None, 263, None),
            ("garbage above the room", old(50, 100), 3, Some(100), None, 262, Some(Major)),
            ("too little gain", old(12, 100), 1, Some(100), None, 130, None),
            ("just enough gain and room", old(13, 100), 1, Some(100), None, 121, Some(Major)),
            ("no room for the major one", old(13, 100), 1, Some(100), None, 120, Some(Purge)),
            ("a large base", old(3_000, 2_000), 7, Some(2_000), Some(72), 9_000, Some(Purge)),
            ("with many young runs", old(3_000, 2_000), 8, Some(2_000), Some(72), 9_000, Some(Leveled)),
            ("and no room to merge them", old(3_000, 2_000), 8, Some(2_000), Some(72), 0, Some(Purge)),
            ("a queue that was drained", old(25, 100), 48, Some(15), Some(125), 111, Some(Major)),
            ("a small merge in a large base", old(40, 3_000), 4, Some(3_040), Some(72), 89, Some(Leveled)),
            ("no room for that merge", old(40, 3_000), 4, Some(3_040), Some(72), 88, Some(Young { level: 5 })),
            ("no room for any merge", old(40, 3_000), 4, Some(3_040), Some(72), 52, None),
            ("a move needs no room", old(40, 0), 1, Some(40), Some(0), 0, Some(Leveled)),
            ("young runs join a level", [4, 0, 0, 0, 0, 4, 99], 2, Some(90), None, 17, Some(Young { level: 5 })),
            ("or begin one", [4, 0, 0, 0, 0, 4, 99], 2, Some(90), None, 16, Some(Young { level: 4 })),
            ("unless none is left", [4, 4, 0, 0, 0, 0, 99], 2, Some(90), None, 16, None),
        ] {
            let usage = DiskUsage {
                level_bytes: levels.map(|mib: u64| mib * MIB),
                shared_bytes: 0,
                young_runs,
                has_too_many_runs: false,
                // The last cases are about what follows when purges have gained nothing.
                may_purge_gain: expected != Some(90),
                expected_bytes: expected.map(|mib: u64| mib * MIB),
                leveled_bytes: leveled.map(|mib: u64| mib * MIB),
                free_bytes: free * MIB,
            };
            assert_eq!(choose_compaction(&usage).map(|plan| plan.compaction), compaction, "{case}");
        }
    }

    #[test]
    fn a_fork_merges_only_when_flushes_wait_and_purges_only_its_own_garbage() {
        for (own, has_too_many_runs, compaction) in
            [(100, false, None), (100, true, Some(Leveled)), (209, false, Some(Purge))]
        {
            let usage = DiskUsage {
                level_bytes: [own, 0, 0, 0, 0, 0, 100].map(|mib: u64| mib * MIB),
                shared_bytes: 100 * MIB,
                young_runs: 4,
                has_too_many_runs,
                may_purge_gain: true,
                expected_bytes: Some(100 * MIB),
                leveled_bytes: Some(200 * MIB),
                free_bytes: 1_000 * MIB,
            };
            assert_eq!(choose_compaction(&usage).map(|plan| plan.compaction), compaction, "{usage:?}");
        }
    }

    #[test]
    fn a_flush_leaves_a_compaction_its_room() {
        for (output, free, flushed, has_room) in
            [(80, 114, 0, true), (80, 113, 0, false), (80, 128, 15, false), (0, 16, 0, true)]
        {
            let mut plan = Plan { compaction: Leveled, output_bytes: output * MIB, free_bytes: free * MIB };
            plan.note_flush(flushed * MIB);
            assert_eq!(plan.has_room_for_flush(), has_room, "{plan:?}");
        }
    }

    #[test]
    fn the_reserve_grows_with_the_rows_and_their_indexes() {
        assert_eq!([0, 4 * MIB, 100 * MIB].map(reserved_bytes), [0, 13 * MIB, 149 * MIB]);
        let sizes = |file, data| FileSizes { file_bytes: file * MIB, data_bytes: data * MIB, ..FileSizes::default() };
        let expected = [sizes(0, 0), sizes(1, 0), sizes(60, 20)].map(|sizes| sizes.expected_bytes(8 * MIB));
        assert_eq!(expected, [8 * MIB, 9 * MIB, 24 * MIB]);
    }

    #[test]
    fn large_rows_allow_fewer_runs_with_little_memory() {
        for (block_kib, cache_mib, runs) in
            [(4, 0, 32), (1_024, 0, 8), (1_024, 10, 10), (4_096, 10, 6), (4_096, 256, 32)]
        {
            let sizes = FileSizes { largest_block_bytes: block_kib << 10, ..FileSizes::default() };
            assert_eq!(runs_max(&sizes, cache_mib * MIB), runs, "blocks of {block_kib} KiB");
        }
    }

    #[test]
    fn long_keys_get_larger_blocks() {
        for (key_bytes, keys, kib) in
            [(30, 1 << 20, 4), (1_024, 999, 8), (4_096, 999, 128), (4_096, 9, 4), (32_768, 999, 256)]
        {
            let sizes = FileSizes { top_index_bytes: key_bytes * keys, top_index_keys: keys, ..FileSizes::default() };
            assert_eq!(sizes.block_bytes(), kib << 10, "{keys} keys of {key_bytes} bytes");
        }
    }
}
