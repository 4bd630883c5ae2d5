//! The heaps of glibc's allocator in a small node.

use crate::common::machines::{Machines, Program};
use crate::common::process::traitwire;

/// With a second heap, a snapshot may be restored in one while the old state has been freed in the other.
#[tokio::test(flavor = "multi_thread")]
async fn all_threads_of_a_small_node_share_one_heap() {
    let mut machines = Machines::with_program(1, Program::Small(traitwire(), 256 << 20)).await;
    machines.start_all(&[]).await;
    machines.write(&[1], "key").await;
    let maps = std::fs::read_to_string(format!("/proc/{}/maps", machines.process(1).pid())).unwrap();
    // Each further heap reserves 64 MiB of addresses, and leaves what it does not use inaccessible.
    let is_spare_room_of_heap = |line: &&str| {
        let (addresses, rest) = line.split_once(' ').unwrap();
        let (start, end) = addresses.split_once('-').unwrap();
        let [start, end] = [start, end].map(|address| u64::from_str_radix(address, 16).unwrap());
        rest.starts_with("---p") && end - start > 32 << 20
    };
    assert_eq!(maps.lines().find(is_spare_room_of_heap), None);
}
