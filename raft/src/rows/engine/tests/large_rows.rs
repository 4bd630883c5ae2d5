//! Rows that are stored in chunks.

use super::*;

/// Rows grow, shrink and go, while compactions run. Some flushes store them whole, as during an upgrade.
#[test]
fn large_rows_read_as_they_were_written_and_leave_no_chunks_behind() {
    const KEYS: u32 = 6;
    let path = tempfile::tempdir().unwrap();
    let (mut rig, _) = Rig::new(path.path(), u64::MAX);
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..60 {
        let first = random.u32(..KEYS);
        let bytes = random.choice([None, Some(10), Some(256 << 10), Some(300_000), Some(900_000)]).unwrap();
        rig.splits_values = random.u8(..5) > 0;
        rig.write(first..KEYS.min(first + 3), bytes).unwrap();
        rig.check();

        let view = rig.engine.view();
        // The second layer is hidden by the first.
        let layers = [(); 2].map(|()| view.clone().iter(1, &KeyRange::all(), Direction::Reverse));
        let reversed = merge(layers.into(), Direction::Reverse).map(Result::unwrap);
        let mut rows: Vec<_> = reversed.filter_map(|(key, value)| Some((key, value?))).collect();
        rows.reverse();
        assert_eq!(rows.len(), rig.rows.len());
        for ((key, value), (number, (mark, bytes))) in rows.into_iter().zip(&rig.rows) {
            assert_eq!(*key, number.to_be_bytes());
            assert!(*value == vec![*mark as u8; *bytes], "row {number} has chunks of another value");
            assert!(view.get(1, &key).unwrap() == Some(value));
        }
    }
    rig.restart();
    rig.write(0..KEYS, None).unwrap();
    rig.engine.close();
    let engine = open(path.path(), rig.index..=rig.index).unwrap();
    let compact = |tree: &tree::Tree| {
        engine.inner.shared.gate.enter(Writer::Compaction)?;
        tree.lsm.major_compact(MIB, u64::MAX)
    };
    engine.inner.change_files(Writer::Compaction, compact).unwrap();
    assert!(engine.view().file_bytes() < 10_000, "{} bytes are left", engine.view().file_bytes());
}

#[test]
fn a_large_row_makes_a_large_block_only_if_it_may_not_be_split() {
    for (splits_values, has_large_block) in [(true, false), (false, true)] {
        let path = tempfile::tempdir().unwrap();
        let mut rig = Rig { splits_values, ..Rig::with_runs(path.path(), 0) };
        rig.write(0..2, Some(4 << 20)).unwrap();
        assert_eq!(rig.engine.inner.view().sizes().largest_block_bytes > MIB, has_large_block);
    }
}
