//! Callers of the example `jobs`. Only the test binaries that need them include this file.

#![allow(dead_code, reason = "each test binary uses a part of this")]

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::task::JoinSet;
use traitwire::{CallOptions, RpcClient};
use traitwire_raft::services::rsm::{Agreement, Rsm as _, RsmStub, StatusReply, TableSpace};

use crate::common::machines::{Machines, PATIENCE};
use crate::common::wait::until;

/// How long a worker keeps a job: a day, so that no job returns to the queue during a test.
const TAKE_SECONDS: u32 = 86_400;

/// How many workers of a [`Load`] add jobs.
const WORKERS: usize = 8;

/// The pause of a worker after each job that it adds. It leaves CPU time for what the test does meanwhile.
const WORKER_PAUSE: Duration = Duration::from_millis(10);

/// How many callers empty the queue in the end. With many of them, commands share their syncs.
const DRAINING_CALLERS: usize = 128;

/// The part of the example's service that the tests call.
#[traitwire::service(prefix = "jobs", replicated, events = JobEvent)]
pub(crate) trait Jobs {
    fn add(&mut self, task: String) -> u64;
    fn take(&mut self, seconds: u32) -> Option<Job>;
    fn finish(&mut self, number: u64, attempt: u32, result: String);
    fn open(&self) -> usize;
}

#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum JobEvent {
    Added(u64),
    Taken(u64),
    Late(u64),
    Finished(u64),
}

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Job {
    pub(crate) number: u64,
    pub(crate) task: String,
    pub(crate) attempt: u32,
    pub(crate) worker: Option<String>,
}

/// A client of all machines, whose calls outlast the faults and restarts of a test.
pub(crate) fn connect(machines: &Machines) -> JobsStub {
    let options = CallOptions::new().timeout(4 * PATIENCE);
    JobsStub::new(JobsStub::cluster(machines.urls()).client().with(options))
}

/// Waits until a node has rows in files.
pub(crate) async fn tables(machines: &Machines, id: u64) -> TableSpace {
    let rsm = RsmStub::new(RpcClient::new(machines.url(id), 0));
    until(PATIENCE, "rows on disk", async || {
        let tables = rsm.overview(Default::default()).await.ok()?.space.tables?;
        if tables.rows > 0 && tables.file_bytes > 0 { Some(tables) } else { None }
    })
    .await
}

/// Workers that add three jobs for each that they finish.
pub(crate) struct Load {
    jobs: JobsStub,
    record: Arc<Record>,
    workers: JoinSet<()>,
}

/// What the workers have done. Both maps have the task of each job by its number.
#[derive(Default)]
struct Record {
    added: Mutex<BTreeMap<u64, String>>,
    taken: Mutex<BTreeMap<u64, String>>,
    is_over: AtomicBool,
}

impl Record {
    /// Adds jobs until the load is over, and finishes one after every third.
    async fn work(&self, jobs: &JobsStub, worker: usize) {
        let mut round = 0_u64;
        while !self.is_over.load(Ordering::Relaxed) {
            // The padding to 200 characters makes the tables grow faster.
            let task = format!("{worker} {round:200}");
            let number = jobs.add(task.clone()).await.unwrap();
            let earlier = self.added.lock().unwrap().insert(number, task);
            assert_eq!(earlier, None, "job {number} was lost, since its number was given out again");
            if round.is_multiple_of(3) {
                let has_finished = self.finish_one(jobs).await;
                assert!(has_finished, "the queue must have a job after one was added");
            }
            tokio::time::sleep(WORKER_PAUSE).await;
            round += 1;
        }
    }

    /// Takes a job and finishes it. Returns `false` if the queue is empty.
    async fn finish_one(&self, jobs: &JobsStub) -> bool {
        let Some(Job { number, task, attempt, .. }) = jobs.take(TAKE_SECONDS).await.unwrap() else {
            return false;
        };
        let earlier = self.taken.lock().unwrap().insert(number, task);
        assert_eq!(earlier, None, "job {number} was handed out twice");
        jobs.finish(number, attempt, "done".to_owned()).await.unwrap();
        true
    }

    async fn finish_all(&self, jobs: &JobsStub) {
        while self.finish_one(jobs).await {}
    }
}

impl Load {
    pub(crate) fn begin(machines: &Machines) -> Self {
        let jobs = connect(machines);
        let record = Arc::new(Record::default());
        let mut workers = JoinSet::new();
        for worker in 0..WORKERS {
            let jobs = jobs.clone();
            let record = Arc::clone(&record);
            workers.spawn(async move { record.work(&jobs, worker).await });
        }
        Self { jobs, record, workers }
    }

    /// Waits until this many more jobs were added.
    pub(crate) async fn advance(&self, count: usize) {
        let added = || self.record.added.lock().unwrap().len();
        let goal = added() + count;
        until(4 * PATIENCE, "more jobs", async || (added() >= goal).then_some(())).await;
    }

    /// Checks that the nodes agree, and that they hand out exactly the jobs that were added.
    pub(crate) async fn check(self, machines: &Machines) {
        agree(machines).await;
        self.record.is_over.store(true, Ordering::Relaxed);
        self.workers.join_all().await;
        join_all((0..DRAINING_CALLERS).map(|_| self.record.finish_all(&self.jobs))).await;
        // `assert_eq!` would print thousands of jobs.
        let is_same = *self.record.added.lock().unwrap() == *self.record.taken.lock().unwrap();
        assert!(is_same, "the jobs that were handed out must be those that were added");
        assert_eq!(self.jobs.open().await, Ok(0), "no job must be left");
    }
}

/// Waits for the next consistency check, which must find no difference between the nodes.
pub(crate) async fn agree(machines: &Machines) {
    let leader = machines.leader().await;
    let applied_index = machines.status_of(leader).await.applied_index;
    let has_new_check = |status: &StatusReply| status.state_check.is_some_and(|check| check.index > applied_index);
    for id in machines.ids_running() {
        let status = machines.status_when(id, "past a new consistency check", has_new_check).await;
        assert_eq!(status.state_check.unwrap().agreement, Agreement::Agreed, "node {id} must agree: {status:?}");
    }
}
