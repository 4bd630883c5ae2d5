//! Counts the bytes that calls read behind large rows that were removed.

use super::*;

/// What a call may read from files, however much lies behind it.
const SCANNED_BYTES_MAX: u64 = 32 << 20;

fn scanned<T>(call: impl FnOnce() -> T) -> T {
    let (result, meter) = meter::run(Limit::Command, call);
    assert!(meter.scanned_bytes <= SCANNED_BYTES_MAX, "a call has read {} bytes", meter.scanned_bytes);
    result.unwrap()
}

fn remove_and_read(row_bytes: usize, all_bytes: usize, order: fn(&mut [u32])) {
    let directory = tempfile::tempdir().unwrap();
    let backend = in_directory(directory.path());
    let mut node = Node::<Table<u32, String>>::new(backend.clone());
    let mut keys: Vec<u32> = (1..=(all_bytes / row_bytes) as u32).collect();
    node.state.extend([(0, String::new()), (u32::MAX, String::new())]);
    let mut index = 0;
    for keys in keys.chunks((16 << 20) / row_bytes) {
        node.state.extend(keys.iter().map(|key| (*key, "v".repeat(row_bytes))));
        index += 1;
        node.checkpoint(index);
    }

    // No tombstone reaches the base, so no compaction drops a row.
    order(&mut keys);
    for (count, key) in keys.iter().enumerate() {
        assert!(scanned(|| node.state.delete(key)));
        if count == keys.len() / 2 {
            let saved = node.freeze(index + 1).0;
            drop(node);
            node = Node::open(backend.clone(), &saved).unwrap();
        }
    }
    assert_eq!(scanned(|| node.state.range(1..).next()), Some((u32::MAX, String::new())));
    assert_eq!(scanned(|| node.state.range(..u32::MAX).next_back()), Some((0, String::new())));
}

const ORDERS: [fn(&mut [u32]); 3] = [|_| {}, |keys| keys.reverse(), |keys| fastrand::Rng::with_seed(1).shuffle(keys)];

#[test]
fn a_call_behind_removed_large_rows_reads_few_of_them() {
    for order in ORDERS.into_iter().take(volume(1, ORDERS.len())) {
        remove_and_read(200_000, volume(40_000_000, 100_000_000), order);
    }
}

#[test]
#[ignore = "slow: writes 1 GB for each case"]
fn a_call_behind_a_gigabyte_of_removed_rows_reads_few_of_them() {
    for (row_bytes, order) in [30_000, 200_000, 1_000_000].into_iter().zip(ORDERS) {
        remove_and_read(row_bytes, 1_000_000_000, order);
    }
    remove_and_read(1_000_000, 1_000_000_000, ORDERS[0]);
}
