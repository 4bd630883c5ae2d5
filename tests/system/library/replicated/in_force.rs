//! The release in force, on processes that are wiped, killed and backed up in the middle of a rollout.

use std::fs::File;

use traitwire::{Code, RpcClient};
use traitwire_raft::backup::Reader;
use traitwire_raft::replicated::Consistency;
use traitwire_raft::services::backup::{Backup as _, BackupStub};
use traitwire_raft::services::rsm::Agreement;
use traitwire_testkit::wait::{PATIENCE, soon, until};

use crate::common::exit;
use crate::common::rollout::{Mistake, RIGHT, Rollout};

/// Another binary with the right rules.
const HARMLESS: &str = "--release=first";

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_during_a_stopped_rollout_comes_from_the_node_in_force() {
    for mistake in Mistake::ALL {
        let mut rollout = Rollout::new().await;
        let [leader, follower, _] = rollout.ids;
        rollout.stop_halfway(mistake, &[]).await;

        let file = rollout.machines.data(leader).with_extension("backup");
        let said = rollout.run(&["backup", "--out", file.to_str().unwrap()]).await;
        assert!(!said.contains("warning"), "{said}");
        assert_eq!(Reader::open(File::open(&file).unwrap()).unwrap().header().node, leader, "{mistake:?}");

        let outvoted = BackupStub::new(RpcClient::new(rollout.machines.url(follower), 0));
        assert_eq!(soon(outvoted.begin()).await.unwrap_err().code(), Code::FailedPrecondition, "{mistake:?}");
        let stale = soon(outvoted.with(Consistency::Stale.into()).begin()).await.unwrap();
        assert_eq!(stale.state_check.map(|check| check.agreement), Some(Agreement::Differs), "{mistake:?}");
    }
}

/// The node has the changed call, and no check has ended since.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_on_trial_gives_no_backup_that_is_about_to_be_outvoted() {
    let mut rollout = Rollout::new().await;
    let [leader, canary, _] = rollout.ids;
    rollout.roll(canary, &[Mistake::State.release()]).await;
    let backups = BackupStub::new(RpcClient::new(rollout.machines.url(canary), 0));
    rollout.make_changed_call(leader).await;
    let refused = soon(backups.begin()).await.unwrap_err();
    assert!(refused.message().contains("back up another node"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_backup_of_a_node_on_trial_says_that_it_may_be_wrong() {
    let mut rollout = Rollout::new().await;
    let [leader, canary, _] = rollout.ids;
    rollout.roll(canary, &[Mistake::State.release()]).await;
    rollout.make_changed_call(leader).await;
    until(PATIENCE, "the changed call", async || (rollout.seats_at(canary).await == 8).then_some(())).await;
    let backups = BackupStub::new(RpcClient::new(rollout.machines.url(canary), 0)).with(Consistency::Stale.into());
    let check = soon(backups.begin()).await.unwrap().state_check.unwrap();
    assert_ne!(check.agreement, Agreement::Agreed);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_node_with_the_release_in_force_outvotes_older_directories() {
    for mistake in Mistake::ALL {
        let mut rollout = Rollout::new().await;
        let [first, canary, wiped] = rollout.ids;
        rollout.roll(canary, &[mistake.release()]).await;
        rollout.machines.kill(wiped).await;
        rollout.machines.wipe(wiped);
        rollout.roll(wiped, &[RIGHT]).await;
        rollout.machines.settled().await;
        rollout.roll(first, &[mistake.release()]).await;
        assert_eq!(rollout.machines.leader().await, wiped, "{mistake:?}");

        rollout.make_changed_call(wiped).await;
        for id in [first, canary] {
            rollout.is_found_to_differ(id).await;
        }
        for id in [first, canary] {
            rollout.roll(id, &[RIGHT]).await;
        }
        rollout.has_kept_the_call().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_release_in_force_returns_to_a_node_that_has_stopped_before_a_check() {
    for mistake in Mistake::ALL {
        let mut rollout = Rollout::new().await;
        let [leader, canary, _] = rollout.ids;
        rollout.roll(canary, &[mistake.release()]).await;
        // The next check is a second after this one, so the stop comes first unless the machine stalls.
        rollout.agrees(&rollout.ids).await;
        rollout.make_changed_call(leader).await;
        let applied = rollout.machines.status_of(leader).await.applied_index;
        let has_applied = async || match rollout.machines.status(canary).await {
            Some(status) if status.applied_index < applied => None,
            // It may have exited.
            Some(_) | None => Some(()),
        };
        until(PATIENCE, "the changed call", has_applied).await;
        rollout.roll(canary, &[RIGHT]).await;
        rollout.has_kept_the_call().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn outvoted_nodes_do_not_confirm_each_other_while_the_node_in_force_is_down() {
    for mistake in Mistake::ALL {
        let mut rollout = Rollout::new().await;
        let [leader, first, second] = rollout.ids;
        rollout.stop_halfway(mistake, &[]).await;
        rollout.machines.kill(leader).await;
        // Without its marker, the node has to find its difference in the log.
        rollout.machines.kill(second).await;
        rollout.machines.remove_files(second, "answers.json");
        rollout.restart(second, &[mistake.release()]).await;
        let next = rollout.machines.leader_of(&[first, second]).await;
        rollout.book(next, "nobody", 0).await.unwrap();
        for id in [first, second] {
            assert_eq!(rollout.next_check(id).await, Agreement::Differs, "{mistake:?}");
        }
        for id in [leader, first, second] {
            rollout.roll(id, &[RIGHT]).await;
        }
        rollout.has_kept_the_call().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_without_the_node_in_force_ends_and_is_final() {
    for mistake in Mistake::ALL {
        let mut rollout = Rollout::new().await;
        let [old, first, second] = rollout.ids;
        for id in [first, second] {
            rollout.roll(id, &[mistake.release()]).await;
        }
        rollout.machines.kill(old).await;
        rollout.roll(second, &[mistake.release()]).await;
        let reply = rollout.book(rollout.machines.leader_of(&[first, second]).await, "ada", 8).await;
        assert_eq!(reply.is_ok(), matches!(mistake, Mistake::State));
        rollout.agrees(&[first, second]).await;

        rollout.restart(old, &[RIGHT]).await;
        match mistake {
            Mistake::Reply => assert_eq!(rollout.machines.exited(old).await.0, Some(exit::FAILED)),
            Mistake::State => drop(rollout.machines.problem(old, &["their release has won"]).await),
        }
        rollout.agrees(&[first, second]).await;

        rollout.stop(old).await;
        rollout.machines.wipe(old);
        rollout.roll(old, &[mistake.release()]).await;
        rollout.agrees(&rollout.ids).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn status_follows_the_release_in_force() {
    let mut rollout = Rollout::new().await;
    let [leader, first, second] = rollout.ids;
    let in_force = |said: &str| said.lines().find(|line| line.starts_with("in force: binary ")).unwrap().to_owned();
    let before = in_force(&rollout.run(&["status"]).await);

    rollout.roll(first, &[HARMLESS]).await;
    let said = rollout.run(&["status", "--strict"]).await;
    assert_eq!((in_force(&said), said.matches("on trial").count()), (before.clone(), 1), "{said}");
    assert!(said.contains(&format!("on trial: node {first} with binary ")), "{said}");

    for id in [second, leader] {
        rollout.roll(id, &[HARMLESS]).await;
    }
    let has_moved = async || Some(rollout.run(&["status"]).await).filter(|said| !said.contains("on trial"));
    assert_ne!(in_force(&until(PATIENCE, "the next release", has_moved).await), before);
}
