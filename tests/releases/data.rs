//! Today's program opens what the programs of the releases have written, and reads in it what they read.

use std::path::Path;

use serde_json::{Value, json};
use traitwire_raft::services::rsm::StatusReply;

use crate::common::credentials::Credentials;
use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::process::traitwire;
use crate::common::wait::promised;
use crate::recorded::{Contents, Kind, Recorded};
use crate::services::repeat_calls;
use crate::{output, program, releases, releases_with, succeed, unpack, wait_for_versions};

/// The frozen logs have more than this number of entries after their snapshots.
const REPLAYED_ENTRIES_MIN: u64 = 40;

/// The lowest version of `rsm` in which a node writes commands.
const RSM_WRITTEN_MIN: u32 = 7;

/// The name that `freeze.py` gives to the calls with the second token of `writer`.
const ROTATED_WRITER: &str = "writer with the new token";

#[tokio::test]
async fn the_folder_of_one_node_opens_whole() {
    for release in releases() {
        open_folders(&release, "one-node", 1).await;
    }
}

#[tokio::test]
async fn the_folders_of_three_nodes_open_whole() {
    for release in releases() {
        open_folders(&release, "three-nodes", 3).await;
    }
}

#[tokio::test]
async fn two_of_three_nodes_serve_if_the_third_never_returns() {
    for release in releases() {
        let mut machines = start_without_third_node(&release, &[]).await;
        check_and_go_on(&mut machines, &Contents::read(&release, "three-nodes")).await;
    }
}

/// Today's nodes write no older format, so they cannot wait for the third node, or for an operator.
#[tokio::test]
async fn two_of_three_nodes_raise_an_old_log_even_if_versions_are_held() {
    for release in releases() {
        let machines = start_without_third_node(&release, &["--hold-version"]).await;
        for id in machines.ids_running() {
            wait_for_versions(&machines, id, |service| service.name != "rsm" || service.version >= RSM_WRITTEN_MIN)
                .await;
        }
    }
}

/// That log names no members, and the cluster gets no id while one is missing. So only the identity files list them.
#[tokio::test]
async fn nodes_of_the_first_release_miss_their_third_member_also_without_peers() {
    let release = releases().into_iter().find(|release| release.ends_with("e682fa9")).unwrap();
    let mut machines = start_without_third_node(&release, &[]).await;
    machines.kill_all().await;
    for id in [1, 2] {
        machines.start(id, &[]).await;
    }
    for id in [1, 2] {
        machines.write(&[id], &format!("~through-{id}")).await;
    }
    let status = output(program().args(["status", "--endpoints"]).arg(machines.url(1))).await;
    let printed = String::from_utf8_lossy(&status.stdout);
    assert!(!status.status.success() && printed.contains(&machines.url(3)), "{printed}");
}

/// The logs name the nodes with the older binary, and each `answers.json` says since when its node runs which.
#[tokio::test]
async fn the_directories_of_a_rollout_open_whole() {
    for name in ["rollout-begun", "rollout-finished"] {
        for release in releases_with(&format!("{name}.tar.gz")) {
            open_folders(&release, name, 3).await;
        }
    }
}

#[tokio::test]
async fn commands_stay_paused_until_they_are_resumed() {
    for release in releases_with("pauses.tar.gz") {
        let mut machines = Machines::with_program(1, Program::Store(traitwire())).await;
        unpack(&release, "pauses", machines.data(1).parent().unwrap()).await;
        machines.start(1, &[]).await;
        // The reads are stale ones, so the node must have replayed its log.
        let client = machines.client([1]);
        client.try_get("kept", PATIENCE).await.unwrap();
        machines.problem(1, &["paused in the snapshot", "paused in the log"]).await;
        let contents = Contents::read(&release, "pauses");
        contents.repeat(&machines.url(1)).await;

        for call in contents.calls.iter().filter(|call| call.status != 200) {
            succeed(program().args(["method", "resume", &call.method, "--endpoints"]).arg(machines.url(1))).await;
            let (status, reply) = contents.send(call, async || machines.url(1)).await;
            promised!(status == 200, "{}: `{}` is resumed, and gets {reply}", release.display(), call.method);
        }
        machines.settled().await;
    }
}

#[tokio::test]
async fn a_backup_is_restored_whole() {
    for release in releases_with("backup") {
        let mut machines = Machines::with_program(1, Program::Store(traitwire())).await;
        succeed(program().arg("restore").arg(release.join("backup")).arg("--data").arg(machines.data(1))).await;
        start(&mut machines, &[1], &[]).await;
        check_and_go_on(&mut machines, &Contents::read(&release, "backup")).await;
    }
}

#[tokio::test]
async fn tokens_have_exactly_their_rights() {
    for release in releases_with("tokens.tar.gz") {
        let credentials = Credentials::create(1).await;
        unpack(&release, "tokens", credentials.file("tokens.json").parent().unwrap()).await;
        let mut machines = Machines::with_program(1, Program::Store(traitwire())).await.with_certificates();
        machines.start_together(&[1], |id| credentials.arguments(id)).await;
        let contents = Contents { http: credentials.tls(None).http_client(), ..Contents::read(&release, "tokens") };
        for call in &contents.calls {
            let (status, reply) = contents.send(call, async || machines.url(1)).await;
            // Of a call that is allowed, only the status is recorded.
            contents.compare(call, status, &if status == 200 { json!({}) } else { reply });
        }
    }
}

/// The logs of 011d50b8 have commands that only the stored limits have refused. With the node's own limits, all of them
/// would run. Later logs have only the commands that the leader has admitted, and none of those may be refused.
#[tokio::test]
async fn the_stored_limits_refuse_the_same_commands() {
    for name in ["limits-in-snapshot", "limits-in-log"] {
        for release in releases_with(&format!("{name}.tar.gz")) {
            let mut machines = Machines::with_program(1, Program::Store(traitwire())).await;
            unpack(&release, name, machines.data(1).parent().unwrap()).await;
            machines.start(1, &[]).await;
            repeat_calls(&machines, &release, name).await;
        }
    }
}

#[tokio::test]
async fn a_rotation_that_a_release_has_begun_is_finished() {
    let mut rotations = 0;
    for release in releases_with("tokens.tar.gz") {
        let mut contents = Contents::read(&release, "tokens");
        if !contents.calls.iter().any(|call| call.caller.as_deref() == Some(ROTATED_WRITER)) {
            continue;
        }
        rotations += 1;
        let credentials = Credentials::create(1).await;
        let tokens = credentials.file("tokens.json");
        unpack(&release, "tokens", tokens.parent().unwrap()).await;
        succeed(program().args(["token", "remove", "writer", "--old", "--file"]).arg(&tokens)).await;

        let mut machines = Machines::with_program(1, Program::Store(traitwire())).await.with_certificates();
        machines.start_together(&[1], |id| credentials.arguments(id)).await;
        contents.http = credentials.tls(None).http_client();
        for (caller, expected) in [(ROTATED_WRITER, 200), ("writer", 401)] {
            let is_allowed_call = |call: &&Recorded| call.caller.as_deref() == Some(caller) && call.status == 200;
            let call = contents.calls.iter().find(is_allowed_call).unwrap();
            let (status, reply) = contents.send(call, async || machines.url(1)).await;
            promised!(status == expected, "`{caller}` of {} gets {status} {reply}", release.display());
        }
    }
    assert!(rotations > 0, "no release has a token file in a rotation");
}

async fn open_folders(release: &Path, name: &str, count: u64) {
    let mut machines = Machines::with_program(count, Program::Store(traitwire())).await;
    unpack(release, name, machines.data(1).parent().unwrap()).await;
    let ids = machines.ids();
    start(&mut machines, &ids, &["--snapshot-log-bytes=0"]).await;
    for status in machines.settled().await {
        let has_replayed =
            status.snapshot_index > 0 && status.applied_index > status.snapshot_index + REPLAYED_ENTRIES_MIN;
        assert!(has_replayed, "the node has not loaded a snapshot and replayed its log: {status:?}");
    }
    check_and_go_on(&mut machines, &Contents::read(release, name)).await;
}

async fn start_without_third_node(release: &Path, more: &[&str]) -> Machines {
    let mut machines = Machines::with_program(3, Program::Store(traitwire())).await;
    unpack(release, "three-nodes", machines.data(1).parent().unwrap()).await;
    start(&mut machines, &[1, 2], more).await;
    machines
}

/// Checks the contents now, after writes and a crash, and after a start from a snapshot of today's program.
async fn check_and_go_on(machines: &mut Machines, contents: &Contents) {
    let ids = machines.ids_running();
    contents.check(machines).await;
    machines.write(&ids, "~first").await;
    let written = caught_up(machines).await[0].applied_index;

    machines.kill_all().await;
    start(machines, &ids, &["--snapshot-log-bytes=1"]).await;
    contents.check(machines).await;
    for round in 0.. {
        machines.write(&ids, &format!("~round-{round}")).await;
        if caught_up(machines).await.iter().all(|status| status.snapshot_index >= written) {
            break;
        }
        assert!(round < 1_000, "the nodes take no snapshots");
    }

    machines.kill_all().await;
    start(machines, &ids, &[]).await;
    contents.check(machines).await;
    machines.check(&ids).await;
    let client = machines.client(ids);
    for (key, version) in contents.versions() {
        let put = client.try_put(&key, "today", version, PATIENCE).await;
        promised!(put.is_ok(), "`{key}` cannot be written at version {version}: {put:?}");
    }
}

async fn start(machines: &mut Machines, ids: &[u64], more: &[&str]) {
    if machines.ids() == [1] {
        machines.start(1, more).await;
    } else {
        machines.start_together(ids, |_| more.iter().map(Into::into).collect()).await;
    }
    // A node that replays its log looks settled, but answers no read before it has finished.
    let read = machines.client(ids.iter().copied()).try_get("filler", PATIENCE).await;
    promised!(read.is_ok(), "the nodes do not serve their keys: {read:?}");
}

/// Waits until the running nodes have applied the leader's log. If all members run, none has a problem either.
async fn caught_up(machines: &Machines) -> Vec<StatusReply> {
    if machines.ids_running() == machines.ids() {
        return machines.settled().await;
    }
    let last = machines.status_of(machines.leader().await).await.last_log_index;
    let mut statuses = Vec::new();
    for id in machines.ids_running() {
        statuses.push(machines.status_when(id, "past the log", |status| status.applied_index >= last).await);
    }
    statuses
}

impl Contents {
    /// The keys with their versions, including those that do not exist.
    fn versions(&self) -> impl Iterator<Item = (String, u64)> {
        let gets = self.calls.iter().filter(|call| call.method == "get");
        gets.map(|get| {
            let arguments: Value = serde_json::from_str(get.arguments.get()).unwrap();
            (arguments["key"].as_str().unwrap().to_owned(), get.reply["version"].as_u64().unwrap())
        })
    }

    /// Repeats the commands at the leader, and the reads on the state of each node.
    async fn check(&self, machines: &Machines) {
        let is_command = |call: &&Recorded| call.method == "rsm.submit" || call.key.is_some();
        let (commands, reads): (Vec<_>, Vec<_>) = self.calls.iter().partition(is_command);
        for call in commands {
            let (status, reply) = self.send(call, async || machines.url(machines.leader().await)).await;
            self.compare(call, status, &reply);
        }
        let mut keys: Vec<_> = self.versions().filter(|(_, version)| *version > 0).map(|(key, _)| key).collect();
        keys.sort_unstable();
        let no_other_keys = Recorded {
            kind: Kind::Call,
            caller: None,
            token: None,
            key: None,
            method: "range".to_owned(),
            arguments: serde_json::value::to_raw_value(&json!({ "end": "~", "limit": 1_000 })).unwrap(),
            status: 200,
            reply: json!({ "entries": keys.iter().map(|key| json!({ "key": key })).collect::<Vec<_>>() }),
        };
        caught_up(machines).await;
        for id in machines.ids_running() {
            for call in reads.iter().copied().chain([&no_other_keys]) {
                let (status, reply) = self.send(call, async || machines.url(id)).await;
                self.compare(call, status, &reply);
            }
        }
    }
}
