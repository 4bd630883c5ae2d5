//! Prometheus evaluates the rules of `packaging/` on the metrics of real nodes, and warns before writes fail.

use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use traitwire::{CallOptions, RpcClient};

use crate::common::machines::{Machines, PATIENCE, Program, binary};
use crate::common::process::new_command;
use crate::common::wait::until;

/// The time between two samples of a series, and between two evaluations of the rules.
const STEP_MINUTES: u64 = 2;

/// The gauges of a node with their values. Of those that have labels, only the id of the cluster is among them.
async fn scrape(url: &str) -> Vec<(String, f64)> {
    let text = reqwest::get(format!("{url}/metrics")).await.unwrap().text().await.unwrap();
    let is_plain = |line: &str| line.starts_with("traitwire_server_") && !line.contains('{');
    let lines = text.lines().filter(|line| is_plain(line) || line.starts_with("traitwire_server_cluster_id{"));
    let samples = lines.filter_map(|line| line.split_once(' '));
    samples.map(|(name, value)| (name.to_owned(), value.parse().unwrap())).collect()
}

pub(crate) async fn gauge(url: &str, name: &str) -> f64 {
    let name = format!("traitwire_server_{name}");
    scrape(url).await.into_iter().find(|(other, _)| *other == name).unwrap().1
}

/// Asserts which alerts fire if the metrics of these nodes stay as they are for half an hour.
pub(crate) async fn assert_firing(urls: &[String], expected: &[&str]) {
    assert_firing_in_time(urls, 0, 30, expected).await;
}

/// The same for nodes that have been scraped for some minutes before now, and are for some more.
async fn assert_firing_in_time(urls: &[String], minutes_before: u64, minutes_after: u64, expected: &[&str]) {
    let minutes = minutes_before + minutes_after;
    // The clock of `promtool` begins at 0.
    let start = SystemTime::now() - Duration::from_secs(60 * minutes_before);
    let start_s = start.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs_f64();
    let mut series = Vec::new();
    for url in urls {
        for (name, mut value) in scrape(url).await {
            if name.ends_with("_time_seconds") {
                value -= start_s;
            }
            // The notation for series has no infinity that can be repeated.
            let values = format!("{}+0x{}", value.min(1e18), minutes / STEP_MINUTES);
            let (name, labels) = name.split_once('{').unwrap_or((&name, "}"));
            let selector = format!(r#"{name}{{job="shop",instance="{url}",{labels}"#);
            series.push(json!({ "series": selector, "values": values }));
        }
    }
    let sample = |name: &&str| json!({ "labels": format!(r#"{{alertname="Traitwire{name}"}}"#), "value": 1 });
    let test = json!({
        "rule_files": [concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/prometheus/alerts.yml")],
        "evaluation_interval": format!("{STEP_MINUTES}m"),
        "tests": [{
            "interval": format!("{STEP_MINUTES}m"),
            "input_series": series,
            "promql_expr_test": [{
                "expr": r#"group by (alertname) (ALERTS{alertstate="firing"})"#,
                "eval_time": format!("{minutes}m"),
                "exp_samples": expected.iter().map(sample).collect::<Vec<_>>(),
            }],
        }],
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, test.to_string()).unwrap();
    let output = new_command("promtool").args(["test", "rules"]).arg(file.path()).output().await.unwrap();
    let [out, err] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{out}{err}");
}

async fn add_job(machines: &Machines, bytes: usize) -> traitwire::RpcResult<u64> {
    RpcClient::new(machines.url(1), 0).try_call("jobs.add", &json!({ "task": "x".repeat(bytes) })).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn a_dead_follower_and_a_missing_backup_are_reported() {
    const DAY_AND_MORE: u64 = 26 * 60;
    let mut machines = Machines::with_program(3, Program::Example("jobs")).await;
    machines.start_all(&[]).await;
    machines.settled().await;
    let urls = machines.urls();
    for url in &urls {
        until(PATIENCE, "three voters", async || (gauge(url, "reachable_voters").await == 3.0).then_some(())).await;
    }
    assert_firing(&urls, &[]).await;

    assert_firing_in_time(&urls, DAY_AND_MORE, 0, &["NoRecentBackup"]).await;
    let file = machines.data(1).with_extension("backup");
    let mut backup = new_command(binary("jobs"));
    assert!(
        backup.args(["backup", "--endpoints", &urls[0], "--out"]).arg(file).output().await.unwrap().status.success()
    );
    assert_firing_in_time(&urls, DAY_AND_MORE, 24 * 60, &[]).await;
    assert_firing_in_time(&urls, 0, DAY_AND_MORE, &["NoRecentBackup"]).await;

    let dead = if machines.leader().await == 3 { 2 } else { 3 };
    machines.kill(dead).await;
    let survivors: Vec<_> = machines.ids_running().into_iter().map(|id| machines.url(id)).collect();
    for url in &survivors {
        until(PATIENCE, "two voters", async || (gauge(url, "reachable_voters").await == 2.0).then_some(())).await;
    }
    assert_firing(&survivors, &["VoterUnreachable"]).await;
    add_job(&machines, 1).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus, and user namespaces to mount a small file system"]
async fn a_disk_that_fills_up_is_reported_before_it_refuses() {
    const JOB_BYTES: usize = 500_000;
    let mut machines = Machines::with_program(1, Program::Example("jobs")).await;
    machines.mount_disks(300 << 20).await;
    machines.start_all(&[]).await;
    machines.settled().await;
    let urls = machines.urls();
    assert_firing(&urls, &[]).await;
    while gauge(&urls[0], "disk_room_bytes").await > f64::from(14 << 20) {
        add_job(&machines, JOB_BYTES).await.unwrap();
    }
    assert_firing(&urls, &["DiskFillsUp"]).await;
    add_job(&machines, JOB_BYTES).await.unwrap();

    let refusal = until(PATIENCE, "a refusal", async || add_job(&machines, JOB_BYTES).await.err()).await;
    assert!(refusal.message().contains("MiB free, and the next snapshot and compaction need"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn idempotency_keys_are_reported_before_they_are_refused() {
    let mut machines = Machines::with_program(1, Program::Small(binary("jobs"), 512 << 20)).await;
    machines.start_all(&[]).await;
    machines.settled().await;
    let urls = machines.urls();
    let limit = gauge(&urls[0], "idempotency_key_limit_bytes").await;
    // A key keeps its reply, which here is a large job.
    let take_job = async |key: u32| {
        add_job(&machines, 200_000).await.unwrap();
        let keyed = RpcClient::new(machines.url(1), 0).with(CallOptions::new().idempotency_key(key.to_string()));
        let _: Value = keyed.try_call("jobs.take", &json!({ "seconds": 600 })).await.unwrap();
    };
    let mut key = 1;
    while gauge(&urls[0], "idempotency_key_bytes").await <= 0.8 * limit {
        take_job(key).await;
        key += 1;
    }
    assert_firing(&urls, &["NearKeyLimit"]).await;
    take_job(key).await;
}
