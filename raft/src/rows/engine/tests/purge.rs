//! Garbage goes on a disk that has no room for a second copy of the rows.

use super::*;

/// A rig with `runs` files of 1 MB, on a disk with 4 MiB more.
fn nearly_full(path: &Path, runs: u32) -> (Rig, Arc<SmallDisk>) {
    // Without any room, the runs stay apart.
    let (mut rig, disk) = Rig::new(path, 0);
    for run in 0..runs {
        rig.write(run * 100..(run + 1) * 100, Some(10_000)).unwrap();
    }
    disk.bytes.store(used(path) + 4 * MIB, Ordering::Relaxed);
    (rig, disk)
}

#[test]
fn removed_rows_go_one_file_at_a_time() {
    let path = tempfile::tempdir().unwrap();
    let (mut rig, _) = nearly_full(path.path(), 16);
    let old_view = rig.engine.view();
    let old_rows = rig.rows.clone();
    rig.write((0..1_600).step_by(2), None).unwrap();
    assert_eq!(rows_of(old_view), old_rows);
    until("the space returns", || used(path.path()) < 10 * MIB);
    rig.check();
    rig.restart();
}

#[test]
fn flushes_beside_purges_lose_no_row_and_bring_none_back() {
    for seed in 0..volume(1, 8) {
        let path = tempfile::tempdir().unwrap();
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut rig, _) = nearly_full(path.path(), 8);
        for _ in 0..volume(20, 100) {
            let first = random.u32(..800);
            let keys = (first..(first + random.u32(..300)).min(800)).step_by(random.usize(1..5));
            let bytes = [None, Some(100), Some(10_000), Some(10_000)][random.usize(..4)];
            rig.write(keys, bytes).unwrap();
            rig.check();
        }
        rig.restart();
    }
}
