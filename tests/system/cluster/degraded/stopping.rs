//! With `--keep-quorum`, a node that is asked to stop serves on while the cluster needs it.

use crate::common::exit;
use crate::common::machines::{Machines, SMALL_DISK_BYTES};

const HELD: &str = "waits until the others are a quorum without it";

#[tokio::test(flavor = "multi_thread")]
async fn a_node_waits_to_stop_until_the_dead_one_is_back() {
    let mut machines = Machines::new(3).await;
    machines.start_all(&["--keep-quorum"]).await;
    machines.settled().await;
    machines.kill(1).await;
    machines.process(3).signal("TERM").await;
    machines.problem(3, &[HELD]).await;
    machines.process(3).signal("TERM").await;
    machines.process(3).logged(&["ignoring SIGTERM"]).await;
    machines.write(&[2, 3], "meanwhile").await;

    machines.start_with_peers(1, &machines.peers([1, 2, 3]), &["--keep-quorum"]).await;
    assert_eq!(machines.exited(3).await.0, Some(exit::SUCCESS));
    machines.leader().await;
    machines.check(&[1, 2]).await;

    // The last two need each other, and both stop if both are asked.
    for id in [1, 2] {
        machines.process(id).signal("TERM").await;
    }
    for id in [1, 2] {
        assert_eq!(machines.exited(id).await.0, Some(exit::SUCCESS));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_signal_than_sigterm_ends_a_hold() {
    let mut machines = Machines::new(3).await;
    machines.start_all(&["--keep-quorum"]).await;
    machines.settled().await;
    machines.kill(1).await;
    machines.process(3).signal("TERM").await;
    machines.problem(3, &[HELD]).await;
    machines.process(3).signal("INT").await;
    assert_eq!(machines.exited(3).await.0, Some(exit::AFTER_SIGINT));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces, to mount small file systems"]
async fn a_node_waits_to_stop_until_a_full_one_has_room() {
    let mut machines = Machines::new(3).await;
    machines.mount_small_disks().await;
    machines.start_all(&["--keep-quorum"]).await;
    machines.settled().await;
    let leader = machines.leader().await;
    let full = leader % 3 + 1;
    let healthy = full % 3 + 1;
    let filler = machines.data(full).join("other");
    std::fs::write(&filler, vec![0; SMALL_DISK_BYTES]).unwrap_err();
    machines.problem(full, &["disk"]).await;

    machines.process(healthy).signal("TERM").await;
    machines.problem(healthy, &[HELD]).await;
    machines.write(&[leader], "meanwhile").await;

    std::fs::remove_file(&filler).unwrap();
    assert_eq!(machines.exited(healthy).await.0, Some(exit::SUCCESS));
}
