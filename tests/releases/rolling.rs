//! A cluster under load goes from the program of a release to today's, node by node.

mod full_disks;
mod in_force;
mod keys;
mod overloaded;
mod split;
mod unreadable;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use traitwire::{CallOptions, Code, KvClient, RpcClient};
use traitwire_checker::Outcome;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::Fence;
use traitwire_raft::rsm::MACHINERY;
use traitwire_raft::services::rsm::{Agreement, Rsm, RsmStub, StatusReply, VersionInfo};

use crate::common::history::{RecordedClient, Recorder};
use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::process::{example, traitwire};
use crate::common::wait::{promised, until, within};

const WORKERS: u64 = 32;
const KEYS: u64 = 16;

/// Several snapshots and comparisons fall into each stage.
const OPTIONS: [&str; 1] = ["--snapshot-log-bytes=100000"];

/// The same for a state that keeps growing.
const QUEUE_OPTIONS: [&str; 2] = ["--snapshot-log-bytes=200000", "--snapshot-ratio=0"];

/// How many entries a leader must replicate in a stage.
const STAGE_ENTRIES: u64 = 2_000;
const STAGE_TIME_MAX: Duration = Duration::from_secs(300);

/// The version of `rsm` that brought idempotency keys.
const KEYS_VERSION: u32 = 4;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the programs of the releases"]
async fn a_cluster_under_load_is_upgraded_node_by_node() {
    for old in binaries("TRAITWIRE_RELEASE", "traitwire") {
        println!("upgrading from {}", old.display());
        upgrade_cluster(&old).await;
    }
}

/// The queue of d3403db9 has maps, which become tables. Later ones have tables already.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the programs of the releases"]
async fn a_queue_under_load_is_upgraded_node_by_node() {
    for old in binaries("TRAITWIRE_RELEASE_JOBS", "jobs") {
        println!("upgrading from {}", old.display());
        upgrade_queue(&old).await;
    }
}

fn binaries(variable: &str, name: &str) -> Vec<PathBuf> {
    let Some(paths) = std::env::var_os(variable) else {
        panic!("set {variable} to paths that `.ci/build-commit COMMIT {name}` prints, separated by `:`");
    };
    std::env::split_paths(&paths).collect()
}

async fn upgrade_queue(old: &Path) {
    let new = &*example("jobs");
    let mut machines = Machines::with_program(3, Program::Store(old.to_owned())).await;
    machines.start_all(&QUEUE_OPTIONS).await;
    machines.settled().await;
    let old_versions = versions(&machines, 1).await.expect("every release of `jobs` has versions");
    let load = crate::jobs::Load::begin(&machines);
    let replace = async |machines: &mut Machines, id: u64, program: &Path| {
        load.advance(200).await;
        upgrade_with(machines, id, program, &QUEUE_OPTIONS).await;
        crate::jobs::agree(machines).await;
    };
    // The old program returns once, and reads what the new one has saved.
    for (id, program) in [(1, new), (2, new), (1, old), (3, new), (1, new)] {
        replace(&mut machines, id, program).await;
    }
    for id in machines.ids() {
        crate::jobs::tables(&machines, id).await;
        machines.crash_and_restart(id).await;
    }
    // Without a higher version, the old program must also read the table files that the new one has written.
    let may_return = newest(&old_versions) == newest(&newest_versions(&machines).await);
    if may_return {
        for id in machines.ids() {
            replace(&mut machines, id, old).await;
        }
    }
    load.check(&machines).await;
    if !may_return {
        is_refused(&mut machines, old, Some(&old_versions)).await;
    }
}

async fn upgrade_cluster(old: &Path) {
    let mut machines = Machines::with_program(3, Program::Store(old.to_owned())).await;
    machines.start_all(&OPTIONS).await;
    machines.settled().await;
    let old_versions = versions(&machines, 1).await;

    let recorder = Recorder::new();
    let stop = Arc::new(AtomicBool::new(false));
    let client = machines.client(machines.ids());
    let mut workers = JoinSet::new();
    for worker in 0..WORKERS {
        workers.spawn(put_and_get(recorder.client(worker, client.clone()), worker, stop.clone()));
    }
    let failing = tokio::spawn(run_failing_commands(client.clone(), stop.clone()));
    let has_keys = old_versions.as_deref().is_some_and(knows_keys);
    let keyed = has_keys.then(|| tokio::spawn(put_with_keys(machines.urls(), stop.clone())));

    stage(&mut machines, "old nodes", &[1, 2, 3]).await;
    let old_lease = if has_keys { Some(grant_once(&machines, 1).await.unwrap()) } else { None };
    upgrade(&mut machines, 1, &traitwire()).await;
    stage(&mut machines, "an old leader and a new follower", &[2, 3]).await;
    check_key(&machines, 1, old_lease.as_ref()).await;
    upgrade(&mut machines, 2, &traitwire()).await;
    // The old program returns to a folder of the new one, and catches up with what only new nodes have written.
    upgrade(&mut machines, 1, old).await;
    upgrade(&mut machines, 3, &traitwire()).await;
    stage(&mut machines, "a new leader and an old follower", &[2, 3]).await;
    check_key(&machines, 2, old_lease.as_ref()).await;
    check_key(&machines, 3, old_lease.as_ref()).await;
    upgrade(&mut machines, 1, &traitwire()).await;
    stage(&mut machines, "new nodes", &[1, 2, 3]).await;
    let new_versions = newest_versions(&machines).await;
    agree(&machines).await;
    let lease = grant_once(&machines, 1).await.unwrap();
    assert!(old_lease.is_none_or(|old_lease| old_lease == lease), "the new nodes have forgotten a key");
    // No version has risen, so the formats are the same, and the old program may still return.
    let may_return = old_versions.as_ref().is_some_and(|old| newest(old) == newest(&new_versions));
    if may_return {
        upgrade(&mut machines, 1, old).await;
        stage(&mut machines, "an old node that has returned", &[1, 2, 3]).await;
        agree(&machines).await;
    }

    stop.store(true, Ordering::Relaxed);
    let longest = workers.join_all().await.into_iter().max();
    println!("the longest round of a get and two puts took {longest:?}");
    assert!(failing.await.unwrap() > 0, "no command has failed with an error");
    if let Some(keyed) = keyed {
        assert!(keyed.await.unwrap() > 20, "hardly any put had a key");
    }
    machines.settled().await;
    machines.kill_all().await;
    // These are old nodes on the directories of new ones if the old program has returned.
    machines.start_all(&OPTIONS).await;
    let reader = recorder.client(WORKERS, client);
    for key in 0..KEYS {
        reader.get(&format!("key-{key}")).await.unwrap();
    }
    machines.check(&machines.ids()).await;
    machines.settled().await;
    assert_eq!(grant_once(&machines, 2).await, Ok(lease));
    recorder.check();

    if !may_return {
        is_refused(&mut machines, old, old_versions.as_deref()).await;
    }

    let history = recorder.history();
    let outcomes = || history.operations().iter().filter_map(|it| it.completion.as_ref()).map(|(_, outcome)| outcome);
    assert!(outcomes().any(|it| matches!(it, Outcome::Ok)) && outcomes().any(|it| matches!(it, Outcome::Version)));
}

async fn grant_once(machines: &Machines, id: u64) -> traitwire::RpcResult<serde_json::Value> {
    let node = RpcClient::new(machines.url(id), 0).with(CallOptions::new().timeout(PATIENCE).idempotency_key("once"));
    node.try_call("lease.grant", &serde_json::json!({ "ttl_ms": 600_000 })).await
}

/// A new node among old ones replays the lease that they have granted with a key. If they have no keys, it refuses it.
async fn check_key(machines: &Machines, id: u64, old_lease: Option<&serde_json::Value>) {
    let granted = grant_once(machines, id).await;
    if let Some(old_lease) = old_lease {
        assert_eq!(granted.as_ref(), Ok(old_lease));
        return;
    }
    let refused = granted.unwrap_err();
    assert_eq!((refused.code(), refused.executed()), (Code::FailedPrecondition, traitwire::Executed::No), "{refused}");
}

/// `None` for e36efbb, which has no versions.
async fn versions(machines: &Machines, id: u64) -> Option<Vec<VersionInfo>> {
    let stub = RsmStub::new(RpcClient::new(machines.url(id), 0).with(CallOptions::new().timeout(PATIENCE)));
    match stub.versions().await {
        Ok(reply) => Some(reply.versions),
        Err(error) if error.code() == Code::Unimplemented => None,
        Err(error) => panic!("node {id} does not report its versions: {error}"),
    }
}

/// Waits until node 1 runs the newest version that it has of each service.
async fn newest_versions(machines: &Machines) -> Vec<VersionInfo> {
    until(PATIENCE, "the newest versions", async || {
        versions(machines, 1).await.filter(|all| all.iter().all(|it| it.version == it.newest))
    })
    .await
}

fn knows_keys(versions: &[VersionInfo]) -> bool {
    versions.iter().any(|service| service.name == MACHINERY && service.newest >= KEYS_VERSION)
}

/// The newest version that a program has of each service.
fn newest(versions: &[VersionInfo]) -> Vec<(&str, u32)> {
    versions.iter().map(|it| (it.name.as_str(), it.newest)).collect()
}

/// Waits for the next comparison of each node, which must find no difference.
async fn agree(machines: &Machines) {
    for id in machines.ids() {
        let applied = machines.status_when(id, "running", |_| true).await.applied_index;
        let is_compared = |status: &StatusReply| status.state_check.is_some_and(|check| check.index > applied);
        let check = machines.status_when(id, "compared", is_compared).await.state_check;
        promised!(check.is_some_and(|check| check.agreement == Agreement::Agreed), "node {id} reports {check:?}");
    }
}

/// A version has risen, so the old program must not go on with a directory that it only half understands.
async fn is_refused(machines: &mut Machines, old: &Path, old_versions: Option<&[VersionInfo]>) {
    machines.kill(1).await;
    machines.program = Program::Store(old.to_owned());
    // A program with versions checks them before it listens. One without fails when it reads the data.
    let (code, log, reasons) = if old_versions.is_some() {
        let (code, log) = machines.fails_to_start(1, &[]).await;
        (Some(code), log, &["version", "format"][..])
    } else {
        machines.start_together(&[1], |_| Vec::new()).await;
        let (code, log) = machines.exited(1).await;
        (code, log, &["format 2"][..])
    };
    let names_reason = reasons.iter().any(|reason| log.contains(reason));
    promised!(code == Some(1) && names_reason, "the old program has ended with {code:?}:\n{log}");
}

/// Stops a node, and starts a program on its folder once the others have taken a snapshot without it.
async fn upgrade(machines: &mut Machines, id: u64, program: &Path) {
    upgrade_with(machines, id, program, &OPTIONS).await;
}

async fn upgrade_with(machines: &mut Machines, id: u64, program: &Path, options: &[&str]) {
    stop_node(machines, id).await;
    let leader = machines.leader().await;
    let missed = machines.status_when(leader, "running", |_| true).await.last_log_index;
    let has_snapshot = async {
        while machines.status(leader).await.is_none_or(|status| status.snapshot_index <= missed) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    within(STAGE_TIME_MAX, format!("a snapshot while node {id} is down"), has_snapshot).await;
    machines.program = Program::Store(program.to_owned());
    machines.start_together(&[id], |_| options.iter().map(Into::into).collect()).await;
}

async fn stop_node(machines: &mut Machines, id: u64) {
    machines.process(id).signal("TERM").await;
    let (code, log) = machines.exited(id).await;
    promised!(code == Some(0), "node {id} has ended with {code:?}:\n{log}");
}

/// Lets one of `leaders` lead for [`STAGE_ENTRIES`] entries of one term, which all nodes apply.
async fn stage(machines: &mut Machines, name: &str, leaders: &[u64]) {
    let led = async {
        loop {
            let leader = machines.leader().await;
            if !leaders.contains(&leader) {
                let process = machines.running.get_mut(&leader).unwrap();
                process.signal("TERM").await;
                process.exited().await;
                process.restart().await;
            } else if let Some(first) = machines.status(leader).await.filter(|status| status.leader == Some(leader))
                && apply_in_term(machines, &first).await
            {
                return;
            }
        }
    };
    within(STAGE_TIME_MAX, format!("the entries of {name}"), led).await;
    machines.write(&machines.ids(), name).await;
}

/// Waits until all nodes are well past this status of a leader. Returns false if the term ends before that.
async fn apply_in_term(machines: &mut Machines, first: &StatusReply) -> bool {
    loop {
        let mut all_are_past = true;
        for id in machines.ids() {
            promised!(machines.running.get_mut(&id).unwrap().is_running(), "node {id} has stopped");
            let status = machines.status(id).await;
            if status.as_ref().is_some_and(|status| status.term > first.term) {
                return false;
            }
            let check = status.as_ref().and_then(|status| status.state_check);
            promised!(check.is_none_or(|check| check.agreement == Agreement::Agreed), "node {id} reports {check:?}");
            all_are_past &= status.is_some_and(|status| status.applied_index >= first.last_log_index + STAGE_ENTRIES);
        }
        if all_are_past {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Competes with other workers for a key. Each second put names a version that is out of date. Returns the longest
/// round.
async fn put_and_get(client: Arc<RecordedClient>, worker: u64, stop: Arc<AtomicBool>) -> Duration {
    let mut longest = Duration::ZERO;
    let key = format!("key-{}", worker % KEYS);
    for round in (0_u64..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let began = std::time::Instant::now();
        let version = client.get(&key).await.map_or(0, |(_, version)| version);
        for copy in 0..2 {
            // The history records the outcome, whatever it is.
            let _ = client.put(&key, &format!("{worker} {round} {copy}"), version).await;
        }
        longest = longest.max(began.elapsed());
    }
    longest
}

/// Creates entries with idempotency keys at each node in turn, and repeats earlier calls. A put that ran twice would
/// find its entry, and fail. Returns how many entries it has created.
async fn put_with_keys(urls: Vec<String>, stop: Arc<AtomicBool>) -> usize {
    let nodes: Vec<_> = urls.into_iter().map(|url| RpcClient::new(url, 0)).collect();
    let mut turns = nodes.iter().cycle();
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        for number in [count, count / 2, count] {
            let key = format!("keyed-{number}");
            let put = serde_json::json!({ "key": key, "value": "", "version": 0 });
            let reply: serde_json::Value = until(STAGE_TIME_MAX, "a put with a key", || {
                let options = CallOptions::new().timeout(Duration::from_secs(1)).idempotency_key(&key);
                let node = turns.next().unwrap().with(options);
                let put = &put;
                async move { node.try_call("put", put).await.ok() }
            })
            .await;
            promised!(reply["version"] == 1 && reply["err"].is_null(), "`{key}` has run twice: {reply}");
        }
        count += 1;
    }
    count
}

/// Runs commands that are in the log although they end with an error, and returns how many did.
async fn run_failing_commands(client: ClusterKvClient, stop: Arc<AtomicBool>) -> usize {
    let stub = client.stub();
    let mut failed = 0;
    while !stop.load(Ordering::Relaxed) {
        let fence = Fence { lock: "free".to_owned(), token: 1 };
        let errors = [
            stub.renew_lease(1, None).await.err(),
            stub.put("leased", "never", 0, Some(1), None).await.err(),
            stub.delete("fenced", 1, Some(fence)).await.err(),
        ];
        let codes = errors.into_iter().map(|error| error.expect("there is no such lease or lock").code());
        failed += codes.filter(|code| matches!(code, Code::NotFound | Code::FailedPrecondition)).count();
    }
    failed
}
