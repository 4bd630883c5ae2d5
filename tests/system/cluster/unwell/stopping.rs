//! With `--keep-quorum`, a node that is asked to stop serves on while the cluster needs it.

use crate::common::exit;
use crate::common::machines::Machines;

#[tokio::test(flavor = "multi_thread")]
async fn a_node_waits_to_stop_until_the_dead_one_is_back() {
    let mut machines = Machines::new(3).await;
    machines.start_all(&["--keep-quorum"]).await;
    machines.settled().await;
    machines.kill(1).await;
    machines.process(3).signal("TERM").await;
    machines.problem(3, &["waits until the others are a quorum without it"]).await;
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
