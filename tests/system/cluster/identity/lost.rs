//! Voters that return with less than they have acknowledged, since an older copy has replaced their folder.

use traitwire_raft::services::rsm::NodeRole;

use crate::common::machines::{Machines, PATIENCE, copy_directory};
use crate::common::wait::until;

/// The leader notices and logs it, and does not count the node until it has caught up.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_an_older_copy_of_its_log_does_not_vote_until_it_has_caught_up() {
    let mut machines = Machines::bootstrapped(3).await;
    machines.write(&[1, 2, 3], "before").await;
    machines.settled().await;
    let leader = machines.leader().await;
    let node = leader % 3 + 1;
    let other = (leader + 1) % 3 + 1;
    machines.kill(node).await;
    let old = machines.data(node).with_extension("old");
    copy_directory(&machines.data(node), &old);
    machines.start(node, &[]).await;
    machines.write(&[1, 2, 3], "after").await;
    let before = machines.settled().await;
    assert_eq!(machines.leader().await, leader, "a follower that restarts deposes nobody");
    machines.kill(node).await;
    copy_directory(&old, &machines.data(node));
    machines.start(node, &[]).await;
    let lost = format!("node {node} has less of the log than it has acknowledged");
    machines.process(leader).logged(&[&lost, "does not vote until it has caught up"]).await;
    // A learner first, and a voter again.
    machines.process(leader).logged(&["membership changed", &format!("learners=\"{node}\"")]).await;
    until(PATIENCE, "the node to vote again", async || {
        let changes = machines.process(leader).lines();
        let last = changes.iter().rfind(|line| line.contains("membership changed"))?;
        (last.contains("voters=\"1,2,3\"") && !last.contains("outgoing")).then_some(())
    })
    .await;
    let after = machines.settled().await;
    let incarnation = |statuses: &[traitwire_raft::services::rsm::StatusReply]| {
        statuses.iter().find(|status| status.id == node).unwrap().incarnation
    };
    assert_eq!(incarnation(&after), incarnation(&before), "it is the same node");
    // It counts again: without the third node, an entry is committed only if this node has it.
    machines.kill(other).await;
    machines.write(&[leader, node], "with it").await;
    machines.check(&[leader, node]).await;
}

/// Two of three nodes lose what all three have committed. The third one cannot follow them. It reports that, and keeps
/// its log.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_committed_log_contradicts_the_leader_says_so_and_can_rejoin() {
    let mut machines = Machines::bootstrapped(3).await;
    machines.write(&[1, 2, 3], "before").await;
    machines.settled().await;
    let leader = machines.leader().await;
    let witness = leader % 3 + 1;
    let others = [leader, (leader + 1) % 3 + 1];
    for id in others {
        machines.kill(id).await;
        copy_directory(&machines.data(id), &machines.data(id).with_extension("old"));
    }
    for id in others {
        machines.start(id, &[]).await;
    }
    machines.leader().await;
    // These writes are lost with a majority of the disks. No protocol can restore them.
    let client = machines.client([1, 2, 3]);
    for number in 0..20 {
        let key = format!("lost-{number}");
        client.try_put(&key, "x", 0, PATIENCE).await.unwrap();
    }
    machines.settled().await;
    for id in others {
        machines.kill(id).await;
        copy_directory(&machines.data(id).with_extension("old"), &machines.data(id));
    }
    // A leader commits comparisons at any time, so the index is final only without one.
    let alone = machines.status_when(witness, "no leader", |status| status.leader.is_none()).await;
    let term = alone.term;
    let committed = alone.commit_index;
    // The witness is stopped, not killed: it remembers what is committed.
    machines.process(witness).signal("STOP").await;
    for id in others {
        machines.start(id, &[]).await;
    }
    // In the same terms they may elect the same leaders again, whose entries look like those that were lost.
    loop {
        let leader = machines.leader_of(&others).await;
        if machines.status(leader).await.is_some_and(|status| status.term > term) {
            break;
        }
        machines.crash_and_restart(leader).await;
    }
    machines.write(&others, "other entries").await;
    machines.process(witness).signal("CONT").await;
    machines.problem(witness, &["this node has committed another entry at index", "rejoin"]).await;
    // It notices the problem a moment before its status follows.
    let status = machines.status_when(witness, "a follower", |status| status.role == NodeRole::Follower).await;
    assert_eq!(status.commit_index, committed);
    machines.process(witness).logged(&["ERROR", "this node has committed another entry at index"]).await;
    let (code, body) = machines.readiness(witness).await;
    assert_eq!((code, body.contains("[-]member failed: this node has committed another entry")), (503, true), "{body}");
    // The advice in its message works.
    machines.kill(witness).await;
    machines.wipe(witness);
    machines.start_with_peers(witness, &machines.peers([1, 2, 3]), &[]).await;
    machines.settled().await;
    machines.write(&[1, 2, 3], "after").await;
    machines.check(&[1, 2, 3]).await;
}
