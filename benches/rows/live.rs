//! What a command that changes no answer costs a node of `jobs`, with thousands of subscribers of live queries.

use std::sync::Arc;
use std::time::Duration;

use procfs::process::Process;
use tokio::net::TcpStream;
use tokio::time::sleep;
use traitwire_testkit::load::Worker as _;

use crate::callers::rounds;
use crate::cluster::{self, Build};
use crate::common::machines::{Machines, Program};
use crate::connections::{JsonCaller, subscribe};
use crate::cost::Runs;

const SUBSCRIBERS: usize = 4_000;
const COMMANDS: u32 = 100;

/// The pause after each command. It is long enough for all queries to run, so no two commands share a run.
const PAUSE: Duration = Duration::from_millis(50);

/// The arguments of the subscriber with a number. `open` ignores them, but the node cannot know that.
type Arguments = fn(usize) -> String;

const CASES: [(&str, Arguments); 2] =
    [("one query", |_| "{}".to_owned()), ("different queries", |number| format!(r#"{{"subscriber":{number}}}"#))];

pub(crate) async fn compare() {
    let mut runs = Runs::default();
    for _ in 0..rounds() {
        for build in Build::all() {
            let machines = cluster::start_on(Machines::with_program(1, Program::Store(build.jobs)).await, &[]).await;
            let alone_us = command_time_us(&machines).await;
            runs.add(format!("{}, CPU time of a command without subscribers, µs", build.name), alone_us);
            for (case, arguments) in CASES {
                let _subscribers = subscribe_all(&machines, arguments).await;
                let ratio = command_time_us(&machines).await / alone_us;
                runs.add(format!("{}, with {SUBSCRIBERS} subscribers of {case}, of that", build.name), ratio);
            }
        }
    }
    runs.print();
}

async fn subscribe_all(machines: &Machines, arguments: Arguments) -> Vec<TcpStream> {
    // The node must first notice that earlier subscribers have left.
    sleep(Duration::from_secs(1)).await;
    let mut subscribers = Vec::new();
    for number in 0..SUBSCRIBERS {
        subscribers.push(subscribe(&machines.url(1), "jobs.open.live", &arguments(number)).await);
    }
    subscribers
}

/// The node's CPU time for a `take` from the empty queue, and for all that it does until the next one.
async fn command_time_us(machines: &Machines) -> f64 {
    let mut caller = JsonCaller::open(&machines.url(1), "jobs.take", Arc::new(|| r#"{"seconds":60}"#.to_owned())).await;
    caller.call().await;
    sleep(PAUSE).await;
    let before_ns = run_time_ns(machines);
    for _ in 0..COMMANDS {
        caller.call().await;
        sleep(PAUSE).await;
    }
    (run_time_ns(machines) - before_ns) as f64 / f64::from(COMMANDS) / 1_000.0
}

/// That of the node's threads. The time of a whole process is known only in ticks of 10 ms.
fn run_time_ns(machines: &Machines) -> u64 {
    let process = Process::new(machines.process(1).pid().cast_signed()).unwrap();
    process.tasks().unwrap().map(|thread| thread.unwrap().schedstat().unwrap().sum_exec_runtime).sum()
}
