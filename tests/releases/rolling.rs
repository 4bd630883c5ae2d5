//! A cluster under load goes from the binary of the last release to today's, node by node, and back.
//!
//! The modules take over from earlier releases that have got stuck. Those are upgraded with all nodes stopped.

mod full_disks;
mod overloaded;
mod split;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::{JoinHandle, JoinSet};
use traitwire::{CallOptions, Code, KvClient, RpcClient};
use traitwire_checker::Outcome;
use traitwire_kv::kv_raft::client::ClusterKvClient;
use traitwire_kv::services::kv::Fence;
use traitwire_raft::services::rsm::{Agreement, StatusReply};

use crate::common::history::{RecordedClient, Recorder};
use crate::common::machines::{Machines, PATIENCE, Program};
use crate::common::process::{example, new_command, traitwire};
use crate::common::wait::{promised, until, within};
use crate::recorded::Contents;
use crate::{program, releases, succeed, unpack, wait_for_versions};

const WORKERS: u64 = 32;
const KEYS: u64 = 16;

/// Several snapshots and comparisons fall into each stage.
const OPTIONS: [&str; 1] = ["--snapshot-log-bytes=100000"];

/// The same for a state that keeps growing.
const QUEUE_OPTIONS: [&str; 2] = ["--snapshot-log-bytes=200000", "--snapshot-ratio=0"];

/// How many entries a leader must replicate in a stage.
const STAGE_ENTRIES: u64 = 2_000;
const STAGE_TIME_MAX: Duration = Duration::from_secs(300);

/// How long the binary of a release may take to build, if the cache lacks it.
const BUILD_TIME_MAX: Duration = Duration::from_secs(1_800);

const HOLD: &str = "--hold-version";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds the binaries of a release"]
async fn a_store_under_load_is_upgraded_node_by_node() {
    let old = released(last_release(), "traitwire").await;
    let new = traitwire();
    let mut machines = start(&old, &OPTIONS).await;
    let load = Load::begin(&machines).await;
    stage(&mut machines, "old nodes", &[1, 2, 3]).await;

    replace(&mut machines, 1, &new, &OPTIONS).await;
    stage(&mut machines, "an old leader and a new follower", &[2, 3]).await;
    load.repeat_grant(&machines, 1).await;

    replace(&mut machines, 2, &new, &OPTIONS).await;
    // The old binary returns to a directory of the new one, and catches up with what only new nodes have written.
    replace(&mut machines, 1, &old, &OPTIONS).await;
    replace(&mut machines, 3, &new, &OPTIONS).await;
    stage(&mut machines, "a new leader and an old follower", &[2, 3]).await;
    load.repeat_grant(&machines, 2).await;

    replace(&mut machines, 1, &new, &OPTIONS).await;
    stage(&mut machines, "new nodes", &[1, 2, 3]).await;
    wait_for_newest_versions(&machines, 1).await;
    agree(&machines).await;
    load.check(&mut machines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds the binaries of a release"]
async fn a_store_under_load_is_rolled_back_while_its_versions_are_held() {
    let old = released(last_release(), "traitwire").await;
    let mut machines = start(&old, &OPTIONS).await;
    let load = Load::begin(&machines).await;

    let held = [&OPTIONS[..], &[HOLD]].concat();
    for id in machines.ids() {
        replace(&mut machines, id, &traitwire(), &held).await;
    }
    stage(&mut machines, "new nodes", &[1, 2, 3]).await;
    agree(&machines).await;

    replace(&mut machines, 1, &old, &OPTIONS).await;
    stage(&mut machines, "a new leader and an old follower", &[2, 3]).await;
    replace(&mut machines, 2, &old, &OPTIONS).await;
    stage(&mut machines, "an old leader and a new follower", &[1, 2]).await;
    replace(&mut machines, 3, &old, &OPTIONS).await;
    stage(&mut machines, "old nodes", &[1, 2, 3]).await;
    agree(&machines).await;
    load.check(&mut machines).await;
}

/// A recovery saves a state at the versions of its log, and a leader may send such a snapshot to any member.
#[tokio::test]
#[ignore = "builds the binaries of a release"]
async fn the_last_release_reads_todays_snapshot_of_any_old_state() {
    let old = released(last_release(), "traitwire").await;
    for release in releases() {
        let mut machines = Machines::with_program(1, Program::Store(old.clone())).await;
        unpack(&release, "one-node", machines.data(1).parent().unwrap()).await;
        succeed(program().args(["recover", "--force-new-cluster"]).arg(machines.data(1))).await;
        machines.start(1, &[]).await;
        machines.write(&[1], "~first").await;
        let contents = Contents::read(&release, "one-node");
        let gets = Vec::from_iter(contents.calls.iter().filter(|call| call.method == "get"));
        assert!(!gets.is_empty());
        for get in gets {
            let (status, reply) = contents.send(get, async || machines.url(1)).await;
            contents.compare(get, status, &reply);
        }
    }
}

/// The queue has tables, timers and events, so each binary also reads the rows that the other has written.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "builds the binaries of a release"]
async fn a_queue_under_load_is_rolled_back_and_upgraded_again() {
    let old = released(last_release(), "jobs").await;
    let new = example("jobs");
    let mut machines = start(&old, &QUEUE_OPTIONS).await;
    let load = crate::jobs::Load::begin(&machines);

    let held = [&QUEUE_OPTIONS[..], &[HOLD]].concat();
    for (binary, options) in [(&new, &held[..]), (&old, &QUEUE_OPTIONS), (&new, &QUEUE_OPTIONS)] {
        for id in machines.ids() {
            load.advance(200).await;
            replace(&mut machines, id, binary, options).await;
            crate::jobs::agree(&machines).await;
        }
        for id in machines.ids() {
            crate::jobs::tables(&machines, id).await;
            machines.crash_and_restart(id).await;
        }
    }
    wait_for_newest_versions(&machines, 1).await;
    load.check(&machines).await;
}

/// Callers of the store, and what they were told.
struct Load {
    recorder: Arc<Recorder>,
    stop: Arc<AtomicBool>,
    workers: JoinSet<()>,
    failing: JoinHandle<usize>,
    keyed: JoinHandle<usize>,
    /// The reply of the old nodes to a grant with an idempotency key.
    lease: Value,
}

impl Load {
    async fn begin(machines: &Machines) -> Self {
        let lease = grant_once(machines, 1).await;
        let recorder = Recorder::new();
        let stop = Arc::new(AtomicBool::new(false));
        let client = machines.client(machines.ids());
        let mut workers = JoinSet::new();
        for worker in 0..WORKERS {
            workers.spawn(put_and_get(recorder.client(worker, client.clone()), worker, stop.clone()));
        }
        let failing = tokio::spawn(run_failing_commands(client, stop.clone()));
        let keyed = tokio::spawn(put_with_keys(machines.urls(), stop.clone()));
        Self { recorder, stop, workers, failing, keyed, lease }
    }

    async fn repeat_grant(&self, machines: &Machines, id: u64) {
        promised!(grant_once(machines, id).await == self.lease, "node {id} has forgotten an idempotency key");
    }

    /// Ends the load, and crashes all nodes. They must come back with all that was acknowledged.
    async fn check(self, machines: &mut Machines) {
        self.stop.store(true, Ordering::Relaxed);
        self.workers.join_all().await;
        assert!(self.failing.await.unwrap() > 0, "no command has failed with an error");
        assert!(self.keyed.await.unwrap() > 20, "hardly any put had a key");
        machines.settled().await;
        machines.kill_all().await;
        machines.start_all(&OPTIONS).await;

        let reader = self.recorder.client(WORKERS, machines.client(machines.ids()));
        for key in 0..KEYS {
            reader.get(&format!("key-{key}")).await.unwrap();
        }
        machines.check(&machines.ids()).await;
        machines.settled().await;
        promised!(grant_once(machines, 2).await == self.lease, "the nodes have forgotten an idempotency key");
        self.recorder.check();

        let history = self.recorder.history();
        let completions = history.operations().iter().filter_map(|operation| operation.completion.as_ref());
        let outcomes: Vec<_> = completions.map(|(_, outcome)| outcome).collect();
        assert!(outcomes.iter().any(|outcome| matches!(outcome, Outcome::Ok)), "no put has succeeded");
        assert!(outcomes.iter().any(|outcome| matches!(outcome, Outcome::Version)), "no put has met a conflict");
    }
}

/// The commit that the gate knows as the last release.
fn last_release() -> &'static str {
    include_str!("../../.ci/tools.sh").lines().find_map(|line| line.strip_prefix("LAST_RELEASE=")).unwrap()
}

/// The path of a binary of a release: `traitwire`, or an example.
async fn released(commit: &str, name: &str) -> PathBuf {
    let mut build = new_command(Path::new(env!("CARGO_MANIFEST_DIR")).join(".ci/build-commit"));
    build.args([commit, name]).kill_on_drop(true);
    let output = within(BUILD_TIME_MAX, format!("`{name}` of {commit}"), build.output()).await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    PathBuf::from(String::from_utf8(output.stdout).unwrap().trim_end())
}

async fn start(binary: &Path, options: &[&str]) -> Machines {
    let mut machines = Machines::with_program(3, Program::Store(binary.to_owned())).await;
    machines.start_all(options).await;
    machines.settled().await;
    machines
}

async fn grant_once(machines: &Machines, id: u64) -> Value {
    let node = RpcClient::new(machines.url(id), 0).with(CallOptions::new().timeout(PATIENCE).idempotency_key("once"));
    node.try_call("lease.grant", &json!({ "ttl_ms": 600_000 })).await.unwrap()
}

async fn wait_for_newest_versions(machines: &Machines, id: u64) {
    wait_for_versions(machines, id, |service| service.version == service.newest).await;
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

/// Stops a node, and starts a binary on its directory once the others have taken a snapshot without it.
async fn replace(machines: &mut Machines, id: u64, binary: &Path, options: &[&str]) {
    stop_node(machines, id).await;
    let leader = machines.leader().await;
    let missed = machines.status_when(leader, "running", |_| true).await.last_log_index;
    let has_snapshot = async {
        while machines.status(leader).await.is_none_or(|status| status.snapshot_index <= missed) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    within(STAGE_TIME_MAX, format!("a snapshot while node {id} is down"), has_snapshot).await;
    machines.program = Program::Store(binary.to_owned());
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

/// Competes with other workers for a key. Each second put names a version that is out of date.
async fn put_and_get(client: Arc<RecordedClient>, worker: u64, stop: Arc<AtomicBool>) {
    let key = format!("key-{}", worker % KEYS);
    for round in (0_u64..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let version = client.get(&key).await.map_or(0, |(_, version)| version);
        for copy in 0..2 {
            // The history records the outcome, whatever it is.
            let _ = client.put(&key, &format!("{worker} {round} {copy}"), version).await;
        }
    }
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
            let put = json!({ "key": key, "value": "", "version": 0 });
            let reply: Value = until(STAGE_TIME_MAX, "a put with a key", || {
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
