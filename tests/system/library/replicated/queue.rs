//! The example `jobs` as a cluster of three processes, whose leaders are killed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;
use traitwire::stream::StreamExt;
use traitwire::sync::Mutex;
use traitwire::{Bytes, CallOptions, Code, RpcResult};
use traitwire_testkit::wait::{PATIENCE, until};

use crate::cluster::jobs::JobEvent;
use crate::common::machines::{Machines, Program};

/// The service of the example, of which this program is only a client.
#[traitwire::service(prefix = "jobs", replicated, events = JobEvent)]
trait Jobs {
    fn add(&mut self, task: String) -> u64;
    fn take(&mut self, seconds: u32) -> Option<Job>;
    fn finish(&mut self, number: u64, attempt: u32, result: String) -> RpcResult<()>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct Job {
    number: u64,
    attempt: u32,
}

#[derive(Deserialize)]
struct Delivery {
    number: u64,
    result: String,
    token: u64,
}

type Shared<T> = Arc<Mutex<T>>;

/// Each job is left to its timer once, and finished the second time.
const JOBS_PER_KILL: u64 = 100;
const FIRST_TIME: Duration = Duration::from_secs(1);

/// Refuses the result `bad`.
async fn webhook(listener: TcpListener, deliveries: Shared<Vec<Delivery>>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let deliveries = deliveries.clone();
        let receive = hyper::service::service_fn(move |request: hyper::Request<Incoming>| {
            let deliveries = deliveries.clone();
            async move {
                let body = request.into_body().collect().await?.to_bytes();
                let delivery: Delivery = serde_json::from_slice(&body).unwrap();
                let mut response = hyper::Response::new(Empty::<Bytes>::new());
                if delivery.result == "bad" {
                    *response.status_mut() = hyper::StatusCode::BAD_REQUEST;
                } else {
                    deliveries.lock().push(delivery);
                }
                Ok::<_, hyper::Error>(response)
            }
        });
        connections.spawn(hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), receive));
    }
}

async fn subscribe(jobs: JobsStub, seen: Shared<Vec<(JobEvent, Instant)>>) {
    let mut events = jobs.events(Some(0)).await.unwrap();
    while let Some(item) = events.next().await {
        seen.lock().extend(item.unwrap().events.into_iter().map(|event| (event, Instant::now())));
    }
}

/// Notes when each job was asked for the first time.
async fn work(jobs: JobsStub, asked: Shared<BTreeMap<u64, Instant>>) {
    let mut events = jobs.events(None).await.unwrap();
    while let Some(item) = events.next().await {
        if item.unwrap().events.iter().any(|event| matches!(event, JobEvent::Taken(_) | JobEvent::Finished(_))) {
            continue;
        }
        loop {
            let now = Instant::now();
            let Some(Job { number, attempt }) = jobs.take(FIRST_TIME.as_secs() as u32).await.unwrap() else { break };
            if attempt == 1 {
                asked.lock().insert(number, now);
            } else if let Err(error) = jobs.finish(number, attempt, format!("result {number}")).await {
                assert!(matches!(error.code(), Code::FailedPrecondition | Code::NotFound), "{error}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_results_hold_up_no_other_and_are_a_problem() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut cluster = Machines::with_program(1, Program::Example("jobs")).await;
    cluster.start_all(&[&format!("--webhook=http://{}", listener.local_addr().unwrap())]).await;
    let deliveries = Shared::default();
    let _serving = JoinSet::from_iter([webhook(listener, deliveries.clone())]);
    let jobs = JobsStub::cluster(cluster.urls()).with(CallOptions::new().timeout(PATIENCE));
    // More are refused than one page of the outbox has.
    for result in std::iter::repeat_n("bad", 25).chain(["good"; 5]) {
        jobs.add(String::new()).await.unwrap();
        let Job { number, attempt } = jobs.take(3_600).await.unwrap().unwrap();
        jobs.finish(number, attempt, result.to_owned()).await.unwrap();
    }
    until(PATIENCE, "the good results", async || (deliveries.lock().len() >= 5).then_some(())).await;
    cluster.problem(1, &["a `while_leading` task keeps failing", "400 Bad Request for job 25"]).await;
}

/// `TRAITWIRE_LEADER_KILLS` sets how many leaders die.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: long load"]
async fn timers_events_and_results_outlive_their_leaders() {
    let kills: u64 = std::env::var("TRAITWIRE_LEADER_KILLS").map_or(3, |kills| kills.parse().unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let hook = format!("--webhook=http://{}", listener.local_addr().unwrap());
    let arguments = [&*hook, "--snapshot-log-bytes=30000", "--snapshot-ratio=1"];
    let mut cluster = Machines::with_program(3, Program::Example("jobs")).await;
    cluster.start_all(&arguments).await;
    let client = || JobsStub::cluster(cluster.urls()).with(CallOptions::new().timeout(PATIENCE));
    let jobs = client();
    let mut tasks = JoinSet::new();
    let (deliveries, asked, seen): (Shared<_>, Shared<_>, [Shared<_>; 3]) = Default::default();
    cluster.leader().await;
    tasks.spawn(webhook(listener, deliveries.clone()));
    for seen in &seen {
        tasks.spawn(subscribe(client(), seen.clone()));
        tasks.spawn(work(client(), asked.clone()));
    }

    let delivered = || deliveries.lock().iter().map(|it| it.number).collect::<BTreeSet<_>>().len() as u64;
    let mut await_results = async |count: u64| {
        let all = until(PATIENCE, format!("{count} results"), async || (delivered() >= count).then_some(()));
        tokio::select! {
            () = all => {}
            ended = tasks.join_next() => panic!("a task has ended: {ended:?}"),
        }
    };
    let mut leaders = 1;
    for round in 0..kills {
        for task in 0..JOBS_PER_KILL {
            jobs.add(task.to_string()).await.unwrap();
        }
        // The leader dies with timers pending, and in every other round with results in its outbox too.
        await_results(round * JOBS_PER_KILL + round % 2).await;
        let leader = cluster.leader().await;
        cluster.kill(leader).await;
        cluster.start_together(&[leader], |_| arguments.map(Into::into).to_vec()).await;
        leaders += round % 2;
    }
    let count = kills * JOBS_PER_KILL;
    await_results(count).await;
    let finished = |seen: &Shared<Vec<(JobEvent, _)>>| {
        seen.lock().iter().filter(|(event, _)| matches!(event, JobEvent::Finished(_))).count() as u64
    };
    until(PATIENCE, "all events", async || seen.iter().all(|seen| finished(seen) >= count).then_some(())).await;
    assert!(cluster.status_of(1).await.snapshot_index > 0);

    let [first, second, third] = seen.each_ref().map(|seen| Vec::from_iter(seen.lock().iter().map(|(it, _)| *it)));
    assert!(first == second && first == third, "the subscribers differ");
    let timers = check_lives(&seen[0].lock(), &asked.lock(), count);
    let deliveries = deliveries.lock();
    assert!(deliveries.iter().all(|it| it.result == format!("result {}", it.number)));
    let tokens: BTreeSet<_> = deliveries.iter().map(|it| it.token).collect();
    println!("{timers} timers, {} events, {} deliveries, {} tokens", first.len(), deliveries.len(), tokens.len());
    assert!(tokens.len() as u64 >= leaders, "each leader that has delivered has its own token: {tokens:?}");
}

/// Checks that each job is added, then taken and late in turn, and finished once. Returns how many timers have run.
fn check_lives(events: &[(JobEvent, Instant)], asked: &BTreeMap<u64, Instant>, count: u64) -> u64 {
    use JobEvent::{Added, Finished, Late, Taken};
    let mut last = BTreeMap::new();
    let mut timers = 0;
    for (event, at) in events {
        let (Added(number) | Taken(number) | Late(number) | Finished(number)) = *event;
        match (last.insert(number, *event), event) {
            (None, Added(_)) | (Some(Added(_) | Late(_)), Taken(_)) | (Some(Taken(_)), Finished(_)) => {}
            (Some(Taken(_)), Late(_)) => {
                // The log counts whole milliseconds.
                assert!(*at + Duration::from_millis(2) >= asked[&number] + FIRST_TIME, "{event:?} is early");
                timers += 1;
            }
            (before, _) => panic!("{event:?} follows {before:?}"),
        }
    }
    assert!(timers >= count && last.into_values().eq((1..=count).map(Finished)));
    timers
}
