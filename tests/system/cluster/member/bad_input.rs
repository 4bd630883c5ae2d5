//! Changes that cannot work are refused with the reason, and have no effect.

use std::process::Stdio;
use std::time::Duration;

use crate::cluster::member::operator::{done, join, member, voters};
use crate::common::exit;
use crate::common::machines::Machines;
use crate::common::process::new_command;
use crate::common::wait::soon;

/// Asserts that a command fails with this code, and with a message that contains these parts.
async fn refused(machines: &Machines, at: &[u64], arguments: &[&str], code: &str, parts: &[&str]) {
    let before = voters(machines, at).await;
    let mut with_json = arguments.to_vec();
    with_json.push("--json");
    let refused = member(machines, at, &with_json).await;
    assert_eq!(refused.code, exit::REFUSED, "{refused:?}");
    let error = &refused.json()["error"];
    assert_eq!((error["code"].as_str(), error["executed"].as_str()), (Some(code), Some("no")), "{refused:?}");
    for part in parts {
        assert!(error["message"].as_str().unwrap().contains(part), "{part} is not in {error}");
    }
    assert_eq!(voters(machines, at).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_cannot_become_members_are_refused() {
    let mut machines = Machines::new(6).await;
    machines.start_cluster(3).await;
    machines.write(&[1, 2, 3], "before").await;
    let nobody = machines.url(4);
    refused(&machines, &[1], &["add", &nobody], "unreachable", &["does not answer", &nobody]).await;
    refused(&machines, &[2], &["replace", "3", &nobody], "unreachable", &["does not answer"]).await;
    // A cluster of its own.
    machines.start(4, &[]).await;
    crate::common::wait::until(crate::common::machines::PATIENCE, "another cluster", async || {
        machines.status(4).await.filter(|status| status.leader.is_some())
    })
    .await;
    let other = machines.url(4);
    refused(&machines, &[3], &["add", &other], "unsuitable", &["another cluster"]).await;
    // A cluster of another name.
    machines.start(5, &["--cluster", "other"]).await;
    let other = machines.url(5);
    refused(&machines, &[3], &["add", &other], "unsuitable", &["`other`", "`traitwire`"]).await;
    // An id that is in use.
    let url = machines.url(1);
    let (code, error) = machines.fails_to_start(6, &["--id", "2", "--join", &url]).await;
    assert!(code == exit::FAILED && error.contains("node 2 is already a member of the cluster"), "{error}");
    let double = machines.url(6);
    // No node of a cluster at all.
    let memory = crate::common::process::ServerProcess::start(["--memory"]).await;
    refused(&machines, &[1], &["add", memory.url()], "unsuitable", &["a server with --memory", "serve --join"]).await;
    refused(&machines, &[1], &["replace", "9", &double], "no_member", &["node 9", "1, 2, 3"]).await;
    refused(&machines, &[1], &["remove", "9"], "no_member", &["node 9", "1, 2, 3"]).await;
    refused(&machines, &[1], &["promote", "9"], "no_member", &["node 9", "1, 2, 3"]).await;
    // A time limit may be too long to be represented.
    let endless = ["remove", "9", "--timeout", "99999999999999999999999"];
    refused(&machines, &[1], &endless, "no_member", &["node 9"]).await;
    machines.check(&[1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_would_leave_no_majority_alive_is_refused() {
    let mut machines = Machines::new(3).await;
    machines.start_cluster(3).await;
    let leader = machines.leader().await;
    let [alive, dead] = machines.ids().into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..] else {
        unreachable!("there are three nodes");
    };
    let taken = machines.url(alive);
    refused(&machines, &[leader], &["replace", &dead.to_string(), &taken], "unsuitable", &["not added to replace"])
        .await;
    // The leader has not noticed this yet when the command begins.
    machines.kill(dead).await;
    let url = machines.url(dead);
    refused(&machines, &[leader], &["remove", &alive.to_string()], "no_majority", &["cannot be reached", &url]).await;
    done(member(&machines, &[leader], &["remove", &dead.to_string()]).await);
    machines.write(&[leader, alive], "after").await;
}

/// Presses Ctrl-C while a command waits for a change, and returns what it says.
async fn interrupted(machines: &Machines, arguments: &[&str]) -> String {
    // A signal that comes before the wait ends the command without a word.
    for pause_ms in [250, 500, 1_000, 2_000, 4_000, 8_000] {
        let mut command = crate::cluster::member::operator::command(machines, &[1], arguments);
        let waiting = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let pid = waiting.id().unwrap().to_string();
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        assert!(new_command("kill").args(["-INT", &pid]).status().await.unwrap().success());
        let output = soon(waiting.wait_with_output()).await.unwrap();
        if output.status.code() == Some(exit::AFTER_SIGINT) {
            return String::from_utf8(output.stderr).unwrap();
        }
    }
    panic!("the command has not begun to wait");
}

/// A second change during a change is refused, and names the one in progress, which can be cancelled.
#[tokio::test(flavor = "multi_thread")]
async fn a_second_change_is_refused() {
    let mut machines = Machines::new(5).await;
    machines.start_cluster(3).await;
    let four = join(&mut machines, 4, 1).await;
    let five = join(&mut machines, 5, 1).await;
    assert_eq!((four, five), (4, 4), "the cluster does not know about the first one yet");
    // The second one gets an id of its own.
    machines.kill(5).await;
    machines.wipe(5);
    let url = machines.url(1);
    machines.start(5, &["--id", "5", "--join", &url]).await;
    let url = machines.url(4);
    // A node that is stopped cannot catch up.
    let adding = {
        let mut command = crate::cluster::member::operator::command(&machines, &[1], &["add", &url, "--timeout", "10"]);
        machines.process(4).signal("STOP").await;
        let unreachable = command.output().await.unwrap();
        assert_eq!(unreachable.status.code(), Some(exit::REFUSED), "{unreachable:?}");
        machines.process(4).signal("CONT").await;
        done(member(&machines, &[1], &["add", &url, "--learner"]).await);
        machines.process(4).signal("STOP").await;
        machines.write(&[1, 2, 3], "while-4-stands-still").await;
        member(&machines, &[1], &["promote", "4", "--timeout", "1", "--json"]).await
    };
    assert_eq!((adding.code, &adding.json()["error"]["code"]), (exit::FAILED, &"incomplete".into()), "{adding:?}");
    assert!(interrupted(&machines, &["promote", "4"]).await.contains("the change goes on"));
    let other = machines.url(5);
    refused(&machines, &[2], &["add", &other], "in_progress", &["node 4", "catches up"]).await;
    refused(&machines, &[2], &["remove", "3"], "in_progress", &["node 4"]).await;
    done(member(&machines, &[2], &["remove", "4"]).await);
    done(member(&machines, &[2], &["add", &other]).await);
    assert_eq!(voters(&machines, &[1]).await, [1, 2, 3, 5]);
    machines.process(4).signal("CONT").await;
    machines.check(&[5]).await;
}
