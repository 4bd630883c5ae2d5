//! Timers and tasks of `tests/backlog/` that would leave more than a node's memory holds.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::burst::{BURST_PATIENCE, Call, Outcome, assert_all_run, catch_up, small_cluster_with};
use crate::common::machines::{Machines, Program, binary};
use crate::common::wait::until;

/// How long a development build may take to pass 400 MB through its log.
const DRAIN_PATIENCE: Duration = Duration::from_secs(900);

/// Each leaves a receipt of 50 kB, which is 300 MB in all.
const ORDERS: u64 = 6_000;

/// Each campaign and each reminder leaves 100 letters of 5 kB.
const FAN_OUTS: u64 = 100;

struct Site {
    machines: Machines,
    provider: TempDir,
    options: Vec<String>,
}

impl Site {
    /// Starts small nodes while the mail is down.
    async fn start(count: u64, options: &[&str]) -> Self {
        let provider = tempfile::tempdir().unwrap();
        std::fs::write(provider.path().join("down"), "").unwrap();
        let argument = format!("--provider={}", provider.path().display());
        let options = [options, &[&argument]].concat();
        let machines = small_cluster_with(count, binary("backlog"), &options).await;
        Call::new(&machines, 1, "backlog.ping", json!({})).insist().await;
        Self { machines, provider, options: options.into_iter().map(str::to_owned).collect() }
    }

    async fn restart(&mut self) {
        assert_all_run(&mut self.machines);
        self.machines.kill_all().await;
        self.machines.start_all(&Vec::from_iter(self.options.iter().map(String::as_str))).await;
        catch_up(&mut self.machines).await;
    }

    fn call(&self, method: &'static str, arguments: Value) -> Call {
        Call::new(&self.machines, 1, method, arguments)
    }

    /// Without a reason, this resumes the method.
    async fn pause(&self, method: &str, reason: Option<&str>) {
        let arguments = json!({ "method": method, "reason": reason });
        Call::new(&self.machines, self.machines.leader().await, "rsm.pause", arguments).insist().await;
    }

    /// Calls `command` with `count` ids while `first_stage` is paused, so that all of them wait.
    async fn pile_up(&self, command: &'static str, first_stage: &str, count: u64) {
        self.pause(first_stage, Some("a test")).await;
        for ids in Vec::from_iter(0..count).chunks(100) {
            join_all(ids.iter().map(async |id| self.call(command, json!({ "id": id })).insist().await)).await;
        }
    }

    async fn count(&self, name: &str) -> u64 {
        self.call("backlog.books", json!({})).json().await[name].as_u64().unwrap_or(0)
    }

    /// Waits until some node reports a problem with all of these parts, and returns it.
    async fn problem(&self, parts: &[&str]) -> String {
        until(BURST_PATIENCE, format!("the problem {parts:?}"), async || {
            let statuses = join_all(self.machines.ids().into_iter().map(|id| self.machines.status(id))).await;
            let mut problems = statuses.into_iter().flatten().filter_map(|status| status.problem);
            problems.find(|problem| parts.iter().all(|part| problem.contains(part)))
        })
        .await
    }

    /// Checks that queries, commands that free space and other timers still run.
    async fn assert_serves(&self) {
        let before = self.count("pong").await;
        self.call("backlog.discard", json!({ "id": u32::MAX })).insist().await;
        until(BURST_PATIENCE, "another timer", async || (self.count("pong").await > before).then_some(())).await;
    }

    /// Brings the mail back, and waits until only the recurring timer is left. Returns the names of the mails.
    async fn drain(&mut self) -> BTreeSet<String> {
        std::fs::remove_file(self.provider.path().join("down")).unwrap();
        until(DRAIN_PATIENCE, "the end of all timers and tasks", async || {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let versions = self.call("rsm.versions", json!({})).json().await;
            (versions["timers"].as_array()?.len() == 1).then_some(())
        })
        .await;
        catch_up(&mut self.machines).await;
        let mails = std::fs::read_to_string(self.provider.path().join("mails")).unwrap();
        mails.lines().map(str::to_owned).collect()
    }

    fn print_memory(&self, when: &str) {
        let mib = |id| self.machines.process(id).resident_bytes().map(|bytes| bytes >> 20);
        println!("{when}, the nodes hold {:?} MiB", Vec::from_iter(self.machines.ids().into_iter().filter_map(mib)));
    }
}

fn letters(kind: &str, count: u64) -> impl Iterator<Item = String> {
    (0..count).flat_map(move |id| (0..100).map(move |number| format!("{kind}-{id}-{number}")))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: 400 MB of tasks"]
async fn small_nodes_outlast_an_outage_of_the_mail_and_then_send_every_receipt() {
    let mut site = Site::start(3, &[]).await;
    site.pile_up("backlog.order", "backlog.charge", ORDERS).await;
    site.pile_up("backlog.campaign", "backlog.plan", FAN_OUTS).await;
    site.pile_up("backlog.schedule", "backlog.remind", FAN_OUTS).await;
    site.pause("*", None).await;

    for when in ["during the outage", "after a restart", "after another one"] {
        let waits = ["tasks of `backlog.charge`", "timers of `backlog.remind`", "those of `backlog.mail`"];
        let problem = site.problem(&waits).await;
        assert!(!problem.contains("is paused") && !problem.contains("delete data"), "{problem}");
        site.assert_serves().await;
        println!("{problem}\n{}", site.call("backlog.books", json!({})).json().await);
        site.print_memory(when);
        assert!(site.count("charged").await < ORDERS / 10);
        site.restart().await;
    }
    let refusal = site.call("backlog.order", json!({ "id": ORDERS })).attempt().await;
    assert!(matches!(&refusal, Outcome::Refused(message) if !message.contains("delete data")), "{refusal:?}");

    let mails = site.drain().await;
    site.print_memory("in the end");
    let receipts = (0..ORDERS).map(|id| format!("receipt-{id}"));
    let expected =
        BTreeSet::from_iter(receipts.chain(letters("campaign", FAN_OUTS)).chain(letters("reminder", FAN_OUTS)));
    assert!(mails == expected, "{} mails, and not {}", mails.len(), expected.len());
    for (name, count) in [("charged", ORDERS), ("planned", FAN_OUTS), ("remind", FAN_OUTS), ("open", 0)] {
        assert_eq!(site.count(name).await, count, "{name}");
    }
    site.call("backlog.order", json!({ "id": ORDERS })).insist().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: fills the memory"]
async fn a_leader_ends_its_own_holds_and_no_pause_of_an_operator() {
    let mut site = Site::start(1, &[]).await;
    site.pile_up("backlog.schedule", "backlog.remind", FAN_OUTS).await;
    site.pause("backlog.remind", None).await;
    site.problem(&["timers of `backlog.remind` wait for memory"]).await;
    site.pause("backlog.remind", Some("a bug")).await;
    let reminded = site.count("remind").await;
    site.restart().await;

    let down = site.provider.path().join("down");
    std::fs::remove_file(&down).unwrap();
    until(BURST_PATIENCE, "the end of the mails", async || {
        let versions = site.call("rsm.versions", json!({})).json().await;
        (!versions["timers"].to_string().contains("backlog.mail")).then_some(())
    })
    .await;
    site.assert_serves().await;
    site.problem(&["`backlog.remind` is paused (a bug)"]).await;
    assert_eq!(site.count("remind").await, reminded);

    std::fs::write(&down, "").unwrap();
    site.pause("backlog.remind", None).await;
    site.problem(&["timers of `backlog.remind` wait for memory"]).await;
    site.restart().await;
    assert!(site.drain().await == BTreeSet::from_iter(letters("reminder", FAN_OUTS)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: fills the memory"]
async fn a_then_that_fills_a_map_waits_at_the_quota_until_data_is_deleted() {
    let mut site = Site::start(1, &[]).await;
    site.pile_up("backlog.request", "backlog.render", ORDERS).await;
    site.pause("*", None).await;
    let mut collected = 0;
    for round in 0..3 {
        until(BURST_PATIENCE, "more documents", async || (site.count("rendered").await > collected).then_some(()))
            .await;
        site.problem(&["tasks of `backlog.render`", "wait for space", "delete data"]).await;
        site.assert_serves().await;
        if round == 1 {
            site.restart().await;
            site.problem(&["tasks of `backlog.render`", "wait for space"]).await;
        }
        let documents: u64 = site.call("backlog.collect", json!({})).insist().await.parse().unwrap();
        site.print_memory(&format!("after {documents} documents"));
        // The quota of 12 MiB is that of 250 documents.
        assert!((200..600).contains(&documents), "{documents}");
        collected += documents;
    }
    assert_all_run(&mut site.machines);
}

/// Fills a node with tasks, and ends it by `signal`. Then starts it with too little memory, and with just enough.
/// Returns the error of the first start.
///
/// Without a quota, tasks may take half of the memory. That is 128 MiB here, of which two copies would not fit.
async fn restart_with_less_memory(snapshots: &str, signal: &str) -> String {
    let mut site = Site::start(1, &["--quota-bytes=0", snapshots]).await;
    let with_memory = |mib: u64| Program::Small(binary("backlog"), mib << 20);
    site.machines.program = with_memory(320);
    site.restart().await;
    site.pause("backlog.mail", Some("a test")).await;
    site.pile_up("backlog.order", "backlog.charge", 3_000).await;
    site.pause("backlog.charge", None).await;
    site.problem(&["tasks of `backlog.charge`", "wait for memory"]).await;
    site.print_memory("at the limit");
    site.machines.process(1).signal(signal).await;
    site.machines.exited(1).await;

    let options = Vec::from_iter(site.options.iter().map(String::as_str));
    site.machines.program = with_memory(96);
    let (_, error) = site.machines.fails_to_start(1, &options).await;
    assert!(error.contains("with more memory") && !error.contains("previous"), "{error}");

    site.machines.program = with_memory(256);
    site.machines.start_all(&options).await;
    catch_up(&mut site.machines).await;
    site.print_memory("after the start");
    site.assert_serves().await;
    error
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: fills the memory"]
async fn a_restore_needs_no_second_copy_of_the_tasks_and_says_when_memory_is_missing() {
    println!("{}", restart_with_less_memory("--snapshot-ratio=1", "TERM").await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: fills the memory"]
async fn a_replay_of_the_log_says_when_memory_is_missing() {
    let error = restart_with_less_memory("--snapshot-log-bytes=0", "KILL").await;
    assert!(error.contains("the log cannot be applied"), "{error}");
}
