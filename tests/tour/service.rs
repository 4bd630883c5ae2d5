//! What the author of a replicated service relies on, shown with the example `jobs`.

use serde_json::{Value, json};
use traitwire::stream::StreamExt;

use crate::common::http_client;
use crate::common::machines::{Machines, Program};
use crate::common::wait::{PATIENCE, soon, until};
use crate::jobs;
use crate::jobs::JobEvent::{Added, Late, Taken};

async fn start_jobs(nodes: u64, options: &[&str]) -> Machines {
    let mut machines = Machines::with_program(nodes, Program::Example("jobs")).await;
    machines.start_all(options).await;
    machines.settled().await;
    machines
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_survives_a_kill() {
    let mut machines = start_jobs(1, &["--snapshot-log-bytes=2000", "--snapshot-ratio=0"]).await;
    let queue = jobs::connect(&machines);
    let tasks: Vec<_> = (0..20).map(|number| format!("task {number:500}")).collect();
    for task in &tasks {
        queue.add(task.clone()).await.unwrap();
    }
    // Now the first rows are in the files of the table, and no longer in the log.
    jobs::tables(&machines, 1).await;

    machines.crash_and_restart(1).await;
    for task in tasks {
        let job = queue.take(3_600).await.unwrap();
        assert_eq!(job.map(|job| job.task), Some(task));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_with_an_idempotency_key_runs_once() {
    let machines = start_jobs(3, &[]).await;
    for url in machines.urls() {
        assert_eq!(add_with_key(&url, "order-17").await, 1, "the number of the job, at {url}");
    }
    assert_eq!(add_with_key(&machines.url(1), "order-18").await, 2);
    assert_eq!(jobs::connect(&machines).open().await, Ok(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timer_runs_and_its_event_arrives() {
    let machines = start_jobs(1, &[]).await;
    let queue = jobs::connect(&machines);
    let kept = queue.add("print".to_owned()).await.unwrap();
    let late = queue.add("scan".to_owned()).await.unwrap();
    // A worker takes one job for an hour and the other for a second, and finishes neither.
    queue.take(3_600).await.unwrap();
    queue.take(1).await.unwrap();

    let expected = [Added(kept), Added(late), Taken(kept), Taken(late), Late(late)];
    let mut stream = queue.events(Some(0)).await.unwrap();
    let mut events = Vec::new();
    while events.len() < expected.len() {
        events.extend(soon(stream.next()).await.unwrap().unwrap().events);
    }
    assert_eq!(events, expected);
    let again = queue.take(3_600).await.unwrap().unwrap();
    assert_eq!((again.number, again.attempt), (late, 2));
    assert!(queue.take(3_600).await.unwrap().is_none(), "the other job is still taken");
}

/// Adds a job by plain HTTP, and returns its number. The key makes it safe to repeat the call until it succeeds.
async fn add_with_key(url: &str, key: &str) -> Value {
    let http = http_client();
    until(PATIENCE, "a job to be added", async || {
        let request = http.post(format!("{url}/jobs.add")).header("idempotency-key", key);
        let response = request.json(&json!({ "task": "print" })).send().await.unwrap();
        response.error_for_status().ok()?.json().await.ok()
    })
    .await
}
