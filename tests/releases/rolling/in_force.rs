//! The guard of rollouts between 0.1.5, which has no binaries in force, and today's release.

use std::path::PathBuf;

use crate::common::machines::{Program, binary};
use crate::common::rollout::{Mistake, RIGHT, Rollout};

const HOLD: &str = "--hold-version";

fn released() -> PathBuf {
    super::binaries("TRAITWIRE_RELEASE_SEATS", "seats").remove(0)
}

fn install(rollout: &mut Rollout, path: PathBuf) {
    rollout.machines.program = Program::ServiceAt(path);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the programs of the releases"]
async fn all_nodes_return_to_0_1_5_while_the_version_is_held() {
    let mut rollout = Rollout::with_binary(released()).await;
    install(&mut rollout, binary("seats"));
    for id in rollout.ids {
        rollout.roll(id, &[RIGHT, HOLD]).await;
        rollout.agrees(&rollout.ids).await;
    }
    let said = rollout.run(&["status", "--strict"]).await;
    assert!(said.contains("so the quorum decides") && said.contains("rsm 6"), "{said}");
    rollout.make_changed_call(rollout.ids[0]).await;

    install(&mut rollout, released());
    for id in rollout.ids {
        rollout.roll(id, &[RIGHT]).await;
    }
    rollout.has_kept_the_call().await;
}

/// The node of 0.1.5 leads at first. Once it has restarted, today's code decides the checks.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the programs of the releases"]
async fn a_node_of_0_1_5_outvotes_a_careless_release_of_today() {
    for mistake in Mistake::ALL {
        let mut rollout = Rollout::with_binary(released()).await;
        let [old, first, second] = rollout.ids;
        install(&mut rollout, binary("seats"));
        rollout.stop_halfway(mistake, &[]).await;
        assert!(rollout.run(&["status"]).await.contains(&format!("in force: the earlier release, on node {old}")));

        install(&mut rollout, released());
        rollout.machines.kill(old).await;
        let leader = rollout.machines.leader_of(&[first, second]).await;
        rollout.book(leader, "nobody", 0).await.unwrap();
        rollout.next_check(leader).await;
        for id in [old, first, second] {
            rollout.roll(id, &[RIGHT]).await;
        }
        rollout.has_kept_the_call().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the programs of the releases"]
async fn the_directories_of_a_rollout_that_0_1_5_has_stopped_take_todays_release() {
    for (mistake, begins_with_leader) in [(Mistake::Reply, true), (Mistake::State, true), (Mistake::State, false)] {
        let mut rollout = Rollout::with_binary(released()).await;
        rollout.stop_halfway(mistake, &[]).await;
        install(&mut rollout, binary("seats"));
        let mut order = rollout.ids;
        if !begins_with_leader {
            order.reverse();
        }
        for id in order {
            rollout.roll(id, &[RIGHT]).await;
        }
        rollout.has_kept_the_call().await;
    }
}
