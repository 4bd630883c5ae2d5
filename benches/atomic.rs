//! What `atomic` costs the `finish` of the example `jobs`, on one node with 64 callers.
//!
//! `cargo bench --bench atomic` prints times. `-- VARIANT CALLS` runs one variant, for an instruction counter: the
//! difference between 2,000 calls and 0 is what the calls cost.
#![allow(clippy::unwrap_used)]

use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{Code, RpcClient, RpcError, RpcResult};
use traitwire_raft::replicated::{Replica, Replicated};
use traitwire_raft::rsm::NodeConfig;
use traitwire_raft::table::{Table, TableSet};

const JOBS: u64 = 2_000;
const CALLERS: usize = 64;

#[derive(Serialize, Deserialize, JsonSchema)]
struct Job {
    number: u64,
    task: String,
    attempt: u32,
    worker: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
struct Queue {
    added: u64,
    open: Table<u64, Job>,
    free: TableSet<u64>,
    outbox: Table<u64, String>,
}

macro_rules! queue {
    ($name:ident, $($options:tt)*) => {
        mod $name {
            use super::*;

            #[traitwire::service(prefix = "jobs", replicated, events = u64, $($options)*)]
            pub(super) trait Jobs {
                /// Adds jobs that are taken.
                fn fill(&mut self, cx: &JobsContext, count: u64);
                /// With `fails`, this returns an error after all its changes.
                fn finish(&mut self, cx: &JobsContext, number: u64, result: String, fails: bool) -> RpcResult<()>;
                #[rpc(timer)]
                fn give_back(&mut self, number: u64);
            }

            impl Jobs for Queue {
                fn fill(&mut self, cx: &JobsContext, count: u64) {
                    for number in 0..count {
                        self.open.insert(number, Job { number, task: "print".to_owned(), attempt: 1, worker: None });
                        cx.timer(number).after(Duration::from_secs(86_400)).give_back(number);
                    }
                    self.added = count;
                }

                fn finish(&mut self, cx: &JobsContext, number: u64, result: String, fails: bool) -> RpcResult<()> {
                    let job = self.open.get(&number).unwrap();
                    assert!(!self.free.contains(&number) && job.worker.as_deref() == cx.caller());
                    self.open.remove(&number);
                    self.outbox.insert(number, result);
                    cx.timer(number).cancel();
                    cx.emit(number);
                    if fails { Err(RpcError::new(Code::Aborted, "no")) } else { Ok(()) }
                }

                fn give_back(&mut self, number: u64) {
                    self.free.insert(number);
                }
            }
        }
    };
}

queue!(plain,);
queue!(atomic, atomic);

async fn finish_jobs<R: Replicated<State = Queue>>(calls: u64, fails: bool) -> Duration {
    let folder = tempfile::tempdir().unwrap();
    let node = Replica::<R>::open(&NodeConfig::new("jobs", 1, folder.path()), Queue::default()).unwrap();
    let jobs = plain::JobsStub::new(RpcClient::in_process(node.services()));
    jobs.fill(JOBS).await.unwrap();
    let began = Instant::now();
    let finish = async |number| assert_eq!(jobs.finish(number, "done".to_owned(), fails).await.is_err(), fails);
    stream::iter(0..calls.min(JOBS)).for_each_concurrent(CALLERS, finish).await;
    let took = began.elapsed();
    node.stop().await;
    took
}

async fn run(variant: &str, calls: u64) -> Duration {
    match variant {
        "plain" => finish_jobs::<plain::JobsCalls<Queue>>(calls, false).await,
        "atomic" => finish_jobs::<atomic::JobsCalls<Queue>>(calls, false).await,
        "failing" => finish_jobs::<atomic::JobsCalls<Queue>>(calls, true).await,
        _ => panic!("the variants are plain, atomic and failing"),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    if let [variant, calls] = &arguments[..] {
        run(variant, calls.parse().unwrap()).await;
        return;
    }
    for variant in ["plain", "atomic", "failing"] {
        println!("{variant:<8} {:?} a call", run(variant, JOBS).await / JOBS as u32);
    }
}
