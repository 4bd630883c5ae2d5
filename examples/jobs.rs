//! A job queue that survives the loss of a node: a replicated service with errors of its own and time limits.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::{RpcError, ServiceError};
use traitwire_raft::rsm::{ApplyContext, NodeConfig};

/// A job queue. Each job is finished once, whatever happens to its workers.
#[traitwire::service(prefix = "jobs", replicated)]
trait Jobs {
    /// Adds a job and returns its number.
    fn add(&mut self, task: String) -> u64;

    /// Takes the oldest free job. It becomes free again if it is not finished in time.
    fn take(&mut self, cx: &ApplyContext, seconds: u32) -> Option<Job>;

    /// Finishes a job.
    fn finish(&mut self, number: u64, attempt: u32) -> Result<(), JobError>;

    /// The number of jobs that are not finished.
    fn open(&self) -> usize;
}

/// A job that a worker has taken.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct Job {
    number: u64,
    task: String,
    /// How often the job has been taken.
    attempt: u32,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
enum JobError {
    /// There is no such job, or it is finished.
    #[rpc(code = "not_found", not_executed)]
    NotOpen,
    /// The worker took too long, and another one has the job now.
    #[rpc(code = "failed_precondition", not_executed)]
    Late,
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default, Serialize, Deserialize)]
struct Queue {
    added: u64,
    open: BTreeMap<u64, OpenJob>,
}

#[derive(Serialize, Deserialize)]
struct OpenJob {
    task: String,
    attempt: u32,
    /// Until then, in milliseconds of log time, only its worker has it.
    taken_until: u64,
}

impl Jobs for Queue {
    fn add(&mut self, task: String) -> u64 {
        self.added += 1;
        self.open.insert(self.added, OpenJob { task, attempt: 0, taken_until: 0 });
        self.added
    }

    fn take(&mut self, cx: &ApplyContext, seconds: u32) -> Option<Job> {
        // All nodes must agree on the time, so it comes from the log.
        let now = cx.time().as_millis() as u64;
        let (number, job) = self.open.iter_mut().find(|(_, job)| job.taken_until <= now)?;
        job.attempt += 1;
        job.taken_until = now + u64::from(seconds) * 1_000;
        Some(Job { number: *number, task: job.task.clone(), attempt: job.attempt })
    }

    fn finish(&mut self, number: u64, attempt: u32) -> Result<(), JobError> {
        let job = self.open.get(&number).ok_or(JobError::NotOpen)?;
        if job.attempt != attempt {
            return Err(JobError::Late);
        }
        self.open.remove(&number);
        Ok(())
    }

    fn open(&self) -> usize {
        self.open.len()
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [folder, id, urls @ ..] = &arguments[..] else { return Err("usage: jobs FOLDER ID URL..".into()) };
    let mut config = NodeConfig::new("jobs", id.parse()?, folder);
    for (id, url) in (1..).zip(urls) {
        config = config.peer(id, url);
    }
    let url = config.peers.get(&config.id).ok_or("there is no URL for this id")?;
    let listener = tokio::net::TcpListener::bind(url.trim_start_matches("http://")).await?;
    let node = JobsReplica::open(&config, Queue::default())?;
    println!(r#"{{"event":"listening","id":{id},"url":"{url}"}}"#);
    let stop = async { drop(tokio::signal::ctrl_c().await) };
    node.serve(listener, stop).await.map_err(|error| error.to_string())?;
    Ok(())
}

/// Later releases must run the calls of this one as it does.
#[test]
fn the_history_holds() {
    use traitwire_raft::replicated::assert_history_holds;
    assert_history_holds::<JobsCalls<Queue>>("tests/history/jobs", Queue::default, async |client| {
        let jobs = JobsStub::new(client);
        let number = jobs.add("print".to_owned()).await.unwrap();
        for seconds in [1, 5, 5] {
            jobs.take(seconds).await.unwrap();
        }
        for attempt in [1, 2, 2] {
            let _recorded = jobs.finish(number, attempt).await;
        }
    });
}
