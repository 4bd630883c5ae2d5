//! Callers of the example `jobs`. Only the programs that need them include this file.

#![allow(dead_code, reason = "each program uses a part of this")]

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use tokio::task::JoinSet;
use traitwire::{CallOptions, RpcClient};
use traitwire_raft::services::rsm::{Agreement, Rsm as _, RsmStub, TableSpace};

use crate::common::machines::{Machines, PATIENCE};
use crate::common::wait::until;

const DAY_S: u32 = 86_400;

#[traitwire::service(prefix = "jobs", replicated)]
pub(crate) trait Jobs {
    fn add(&mut self, task: String) -> u64;
    fn take(&mut self, seconds: u32) -> Option<Job>;
    fn finish(&mut self, number: u64, attempt: u32, result: String);
    fn open(&self) -> usize;
}

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Job {
    pub(crate) number: u64,
    pub(crate) task: String,
    pub(crate) attempt: u32,
    pub(crate) worker: Option<String>,
}

pub(crate) fn connect(machines: &Machines) -> JobsStub {
    JobsStub::new(JobsStub::cluster(machines.urls()).client().with(CallOptions::new().timeout(4 * PATIENCE)))
}

/// Waits until a node has rows in files.
pub(crate) async fn tables(machines: &Machines, id: u64) -> TableSpace {
    let rsm = RsmStub::new(RpcClient::new(machines.url(id), 0));
    until(PATIENCE, "rows on disk", async || rsm.space().await.ok()?.tables.filter(|it| it.rows.min(it.file_bytes) > 0))
        .await
}

/// Workers that add three jobs for each that they finish.
pub(crate) struct Load {
    jobs: JobsStub,
    book: Arc<Book>,
    workers: JoinSet<()>,
}

#[derive(Default)]
struct Book {
    added: Mutex<BTreeMap<u64, String>>,
    taken: Mutex<BTreeMap<u64, String>>,
    is_over: AtomicBool,
}

impl Book {
    async fn finish_one(&self, jobs: &JobsStub) -> bool {
        let Some(Job { number, task, attempt, .. }) = jobs.take(DAY_S).await.unwrap() else { return false };
        assert_eq!(self.taken.lock().unwrap().insert(number, task), None, "job {number} has returned");
        jobs.finish(number, attempt, "done".to_owned()).await.unwrap();
        true
    }
}

impl Load {
    pub(crate) fn begin(machines: &Machines) -> Self {
        let mut load = Self { jobs: connect(machines), book: Arc::default(), workers: JoinSet::new() };
        for worker in 0..8 {
            let (jobs, book) = (load.jobs.clone(), load.book.clone());
            load.workers.spawn(async move {
                for round in (0_u64..).take_while(|_| !book.is_over.load(Ordering::Relaxed)) {
                    let task = format!("{worker} {round:200}");
                    let number = jobs.add(task.clone()).await.unwrap();
                    assert_eq!(book.added.lock().unwrap().insert(number, task), None, "job {number} was lost");
                    assert!(round % 3 > 0 || book.finish_one(&jobs).await);
                    tokio::time::sleep(std::time::Duration::from_millis(10)).await;
                }
            });
        }
        load
    }

    /// Waits until this many more jobs were added.
    pub(crate) async fn advance(&self, count: usize) {
        let added = || self.book.added.lock().unwrap().len();
        let goal = added() + count;
        until(4 * PATIENCE, "more jobs", async || (added() >= goal).then_some(())).await;
    }

    /// Checks that the nodes agree, and that they hand out exactly the jobs that were added.
    pub(crate) async fn check(self, machines: &Machines) {
        agree(machines).await;
        self.book.is_over.store(true, Ordering::Relaxed);
        self.workers.join_all().await;
        futures_util::future::join_all((0..128).map(async |_| while self.book.finish_one(&self.jobs).await {})).await;
        assert!(*self.book.added.lock().unwrap() == *self.book.taken.lock().unwrap());
        assert_eq!(self.jobs.open().await, Ok(0));
    }
}

/// Waits for the next comparison of all nodes, which must find no difference.
pub(crate) async fn agree(machines: &Machines) {
    let index = machines.status_of(machines.leader().await).await.applied_index;
    for id in machines.ids_running() {
        let status = machines.status_when(id, "compared", |it| it.state_check.is_some_and(|it| it.index > index)).await;
        assert_eq!(status.state_check.unwrap().agreement, Agreement::Agreed, "{status:?}");
    }
}
