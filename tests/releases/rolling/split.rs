//! The way out for a cluster that 011d50b8 has split: a reworded error has made its nodes refuse different commands.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use regex::bytes::Regex;
use serde_json::json;
use traitwire::{CallOptions, Code, RpcClient, RpcResult};
use traitwire_raft::services::rsm::{Agreement, Rsm, RsmStub};

use super::{released, stop_node, wait_for_newest_versions};
use crate::common::exit;
use crate::common::machines::{Machines, PATIENCE, Program, binary};
use crate::common::process::new_command;
use crate::common::wait::until;

/// The keys get a quarter of the quota, which is room for about 700.
const OPTIONS: [&str; 3] = ["--quota-bytes=1000000", "--snapshot-log-bytes=1", "--snapshot-ratio=0"];

const MESSAGE: &str = "There is no such job, or it is finished.";

/// A copy of a binary in whose error this many characters are quotes, which take two bytes in JSON.
fn reworded(binary: &Path, quotes: usize, directory: &Path) -> PathBuf {
    let mut bytes = std::fs::read(binary).unwrap();
    let places: Vec<usize> = Regex::new(MESSAGE).unwrap().find_iter(&bytes).map(|found| found.start()).collect();
    assert!(!places.is_empty(), "the example has another error");
    for place in places {
        bytes[place..place + quotes].fill(b'"');
    }
    let path = directory.join(format!("jobs-{quotes}"));
    std::fs::write(&path, bytes).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    path
}

async fn replace(machines: &mut Machines, id: u64, program: &Path) {
    stop_node(machines, id).await;
    machines.program = Program::Store(program.to_owned());
    machines.start(id, &OPTIONS).await;
}

async fn call(machines: &Machines, id: u64, method: &str, key: String, arguments: serde_json::Value) -> RpcResult<u64> {
    let options = CallOptions::new().timeout(PATIENCE).idempotency_key(key);
    RpcClient::new(machines.url(id), 0).with(options).try_call(method, &arguments).await
}

/// Lets the followers keep longer replies than the leader under their keys, and saves those in their snapshots.
async fn fill_keys_unevenly(machines: &mut Machines, old: &Path, leader: u64) {
    let directory = tempfile::tempdir().unwrap();
    let followers: Vec<u64> = machines.ids().into_iter().filter(|id| *id != leader).collect();
    for (id, quotes) in followers.iter().zip([10, 20]) {
        replace(machines, *id, &reworded(old, quotes, directory.path())).await;
        machines.settled().await;
    }
    let finish = json!({ "number": 0, "attempt": 1, "result": "" });
    for error in
        join_all((0..200).map(|key| call(machines, leader, "jobs.finish", key.to_string(), finish.clone()))).await
    {
        assert_eq!(error.unwrap_err().code(), Code::NotFound);
    }
    let applied = machines.status_of(leader).await.applied_index;
    for id in followers {
        machines.status_when(id, "saved", |status| status.snapshot_index >= applied).await;
        replace(machines, id, old).await;
        machines.settled().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds the binaries of a release"]
async fn a_split_cluster_names_its_commands_and_goes_on_from_its_leader() {
    let old = released("011d50b8", "jobs").await;
    let mut machines = Machines::with_program(3, Program::Store(old.clone())).await;
    machines.start_all(&OPTIONS).await;
    machines.settled().await;
    let leader = machines.leader().await;
    fill_keys_unevenly(&mut machines, &old, leader).await;
    assert_eq!(machines.leader().await, leader);

    // The follower that refuses first would exit if a check came before the other one does too.
    let stub = RsmStub::new(RpcClient::new(machines.url(leader), 0));
    let followers: Vec<u64> = machines.ids().into_iter().filter(|id| *id != leader).collect();
    machines.kill(followers[1]).await;
    let mut acknowledged = 0;
    for round in 0..20 {
        let add = |key| call(&machines, leader, "jobs.add", format!("{round}-{key}"), json!({ "task": "pay" }));
        acknowledged += join_all((0..100).map(add)).await.iter().flatten().count();
    }
    assert!((1..2_000).contains(&acknowledged), "the keys were not the limit: {acknowledged}");
    let is_disputed =
        async || stub.status().await.ok()?.state_check.filter(|check| check.agreement == Agreement::Disputed);
    until(PATIENCE, "a dispute", is_disputed).await;

    // Today's release starts on both nodes, and each names the commands that it has refused.
    let new = binary("jobs");
    let survivors = [followers[0], leader];
    for id in survivors {
        stop_node(&mut machines, id).await;
    }
    machines.program = Program::Store(new.clone());
    for id in survivors {
        machines.start(id, &OPTIONS).await;
    }
    let mut first_refused = Vec::new();
    for id in survivors {
        let problem = machines.problem(id, &["keep the node that led then"]).await.problem.unwrap();
        let index = problem.split("from index ").nth(1).and_then(|rest| rest.split(' ').next()).unwrap();
        first_refused.push(index.parse::<u64>().unwrap());
    }
    assert!(first_refused[0] < first_refused[1], "{first_refused:?}");

    machines.kill_all().await;
    let mut recover = new_command(&new);
    let recovered =
        recover.args(["debug", "recover", "--force-new-cluster"]).arg(machines.data(leader)).output().await.unwrap();
    assert_eq!(recovered.status.code(), Some(exit::SUCCESS), "{recovered:?}");
    machines.start_with_peers(leader, &machines.peers([leader]), &[]).await;
    let client = RpcClient::new(machines.url(leader), 0).with(CallOptions::new().timeout(PATIENCE));
    let open =
        until(PATIENCE, "the jobs", async || client.try_call::<_, usize>("jobs.open", &json!({})).await.ok()).await;
    assert_eq!(open, acknowledged);
    wait_for_newest_versions(&machines, leader).await;
    assert!(client.try_call::<_, u64>("jobs.add", &json!({ "task": "pay" })).await.is_ok());
}
