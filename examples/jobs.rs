//! A job queue that survives the loss of a node. `cargo run --example jobs -- cluster` starts three nodes.

use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use traitwire::stream::StreamExt;
use traitwire::{OrInternal, RpcError, RpcResult, ServiceError};
use traitwire_raft::replicated::Leading;
use traitwire_raft::rsm::ApplyContext;
use traitwire_raft::table::{Table, TableSet};

/// A job queue. Each job is finished once, whatever happens to its workers.
#[traitwire::service(prefix = "jobs", replicated, events = JobEvent, grpc = "jobs.v1", numbers = "jobs.json")]
trait Jobs {
    /// Adds a job and returns its number.
    #[rpc(tool)]
    fn add(&mut self, cx: &JobsContext, #[rpc(check = check_size)] task: String) -> u64;

    /// Takes the oldest free job, if there is one. It becomes free again if it is not finished within `seconds`.
    #[rpc(frees_space, tool)]
    fn take(&mut self, cx: &JobsContext, seconds: u32) -> Option<Job>;

    /// Finishes a job, by the `number` and `attempt` that `take` has returned. Only the worker that has it can.
    #[rpc(frees_space, tool)]
    fn finish(
        &mut self,
        cx: &JobsContext,
        number: u64,
        attempt: u32,
        #[rpc(check = check_size)] result: String,
    ) -> Result<(), JobError>;

    /// Frees a job that is late.
    #[rpc(timer)]
    fn give_back(&mut self, cx: &JobsContext, number: u64);

    /// The number of jobs that are not finished.
    #[rpc(live, tool)]
    fn open(&self) -> usize;

    /// The oldest results that the webhook has not received, by the numbers of their jobs.
    fn outbox(&self) -> Vec<(u64, String)>;

    /// Those that follow the result of a job.
    fn outbox_after(&self, number: u64) -> Vec<(u64, String)>;

    /// Removes a result from the outbox. Only the nodes themselves can.
    #[rpc(frees_space)]
    fn delivered(&mut self, cx: &ApplyContext, number: u64);
}

/// The largest task or result.
const TEXT_BYTES_MAX: usize = 2 << 20;

fn check_size(text: &str) -> RpcResult<()> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(RpcError::invalid_argument(format!("a task or a result has at most {TEXT_BYTES_MAX} bytes")));
    }
    Ok(())
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
struct Job {
    number: u64,
    task: String,
    /// How often the job has been taken.
    attempt: u32,
    /// The worker that took it last. Without certificates, nobody has a name.
    worker: Option<String>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum JobEvent {
    Added(u64),
    Taken(u64),
    Late(u64),
    Finished(u64),
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
enum JobError {
    /// There is no such job, or it is finished.
    #[rpc(code = "not_found", not_executed)]
    NotOpen,
    /// The caller does not have the job: it has taken too long, or never had it.
    #[rpc(code = "failed_precondition", not_executed)]
    NotYours,
    /// The call failed.
    #[rpc(transparent)]
    Call(RpcError),
}

#[derive(Default, Serialize, Deserialize)]
struct Queue {
    added: u64,
    open: Table<u64, Job>,
    free: TableSet<u64>,
    outbox: Table<u64, String>,
}

impl Jobs for Queue {
    fn add(&mut self, cx: &JobsContext, task: String) -> u64 {
        self.added += 1;
        let number = self.added;
        self.open.insert(number, Job { number, task, attempt: 0, worker: None });
        self.free.insert(number);
        cx.emit(JobEvent::Added(number));
        number
    }

    fn take(&mut self, cx: &JobsContext, seconds: u32) -> Option<Job> {
        let number = self.free.pop_first()?;
        let mut job = self.open.get_mut(&number)?;
        job.attempt += 1;
        job.worker = cx.caller().map(str::to_owned);
        let wait = Duration::from_secs(seconds.into());
        cx.timer(number).after(wait).give_back(number);
        cx.emit(JobEvent::Taken(number));
        Some(job.clone())
    }

    fn finish(&mut self, cx: &JobsContext, number: u64, attempt: u32, result: String) -> Result<(), JobError> {
        let job = self.open.get(&number).ok_or(JobError::NotOpen)?;
        let is_taken = !self.free.contains(&number);
        let is_callers_attempt = job.attempt == attempt && job.worker.as_deref() == cx.caller();
        if !is_taken || !is_callers_attempt {
            return Err(JobError::NotYours);
        }
        self.open.remove(&number);
        self.outbox.insert(number, result);
        cx.timer(number).cancel();
        cx.emit(JobEvent::Finished(number));
        Ok(())
    }

    fn give_back(&mut self, cx: &JobsContext, number: u64) {
        self.free.insert(number);
        cx.emit(JobEvent::Late(number));
    }

    fn open(&self) -> usize {
        self.open.len()
    }

    fn outbox(&self) -> Vec<(u64, String)> {
        // Jobs are numbered from 1.
        self.outbox_after(0)
    }

    fn outbox_after(&self, number: u64) -> Vec<(u64, String)> {
        let mut results = Vec::new();
        let mut bytes = 0;
        for (number, result) in self.outbox.range((Excluded(number), Unbounded)).take(20) {
            bytes += result.len();
            results.push((number, result));
            // A query has little time, so large results come a few at a time.
            if bytes >= 1_000_000 {
                break;
            }
        }
        results
    }

    fn delivered(&mut self, cx: &ApplyContext, number: u64) {
        // In a secured cluster every client has a name, so only the nodes get past this.
        if cx.caller().is_none() {
            self.outbox.remove(&number);
        }
    }
}

/// Posts each result to the webhook, at least once.
async fn deliver(leading: Leading) -> RpcResult<()> {
    let Some(url) = traitwire_raft::cli::setting("webhook") else { return Ok(()) };
    let jobs = JobsStub::new(leading.client());
    let http = reqwest::Client::new();
    let mut events = jobs.events(None).await?;
    while let Some(item) = events.next().await {
        // The first item has no events, and stands for the results that an earlier leader has left.
        let may_have_results = matches!(item?.events[..], [] | [JobEvent::Finished(_)]);
        if !may_have_results {
            continue;
        }
        let mut refusal = None;
        let mut last = 0;
        loop {
            let results = jobs.outbox_after(last).await?;
            if results.is_empty() {
                break;
            }
            for (number, result) in results {
                last = number;
                let body = serde_json::json!({ "number": number, "result": result, "token": leading.token() });
                let request = http.post(url).json(&body).timeout(Duration::from_secs(10));
                let status = request.send().await.or_internal()?.status();
                if status.is_client_error() || status.is_server_error() {
                    refusal = Some(RpcError::unavailable(format!("the webhook answers {status} for job {number}")));
                } else {
                    jobs.delivered(number).await?;
                }
            }
        }
        // A refused result has held up no other. The error starts this again after a second, and `status` shows it.
        if let Some(refusal) = refusal {
            return Err(refusal);
        }
    }
    Ok(())
}

const PAGE: &str = include_str!("jobs.html");
const WEBHOOK: &str = "Post the results of jobs to this URL";

fn main() -> std::process::ExitCode {
    JobsReplica::program(Queue::default).setting("webhook", WEBHOOK).page("queue", PAGE).while_leading(deliver).run()
}

#[test]
fn the_service_holds() {
    traitwire_raft::replicated::check::<JobsCalls<Queue>>(Queue::default).run();
}

#[tokio::test]
async fn a_late_job_goes_to_the_next_worker() {
    let server = JobsServer::local(Queue::default());
    let jobs = JobsStub::new(server.client());
    let number = jobs.add("print".to_owned()).await.unwrap();
    jobs.take(60).await.unwrap();
    server.advance(Duration::from_secs(60));
    assert_eq!(server.take_events(), [JobEvent::Added(number), JobEvent::Taken(number), JobEvent::Late(number)]);
    assert!(matches!(jobs.finish(number, 1, "done".to_owned()).await, Err(JobError::NotYours)));
    assert_eq!(jobs.take(60).await.unwrap().unwrap().attempt, 2);
    assert!(jobs.add("x".repeat(TEXT_BYTES_MAX + 1)).await.unwrap_err().message().contains("at most"));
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
            // The history records the errors too.
            let _ = jobs.finish(number, attempt, "done".to_owned()).await;
        }
        jobs.delivered(number).await.unwrap();
    });
}
