//! Work that only the leader does.
//!
//! Its fencing token is an index of the log and not the term, because a restored cluster may repeat terms.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};
use traitwire::log::brief;
use traitwire::{RpcClient, RpcResult};

use super::local::DynLocalServer;
use super::replica::DynReplica;
use super::{LocalServer, Replica, Replicated};
use crate::core::RaftRole;
use crate::rsm::DynRsm;
use crate::services::raft::Term;
use crate::shared::problems::LeadingProblem;

/// The pause before a task that has failed starts again.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// The pause before a leader tries again to get its fencing token.
const TOKEN_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// It is a problem of the node once the task has failed this often in a row.
const FAILURES_MAX: u32 = 3;

/// A task that has run this long without a failure counts as working again.
const HEALTHY_AFTER: Duration = Duration::from_secs(30);

/// The task of a leader, without its type.
pub(crate) type LeadingWork = Box<dyn Fn(Leading) -> BoxFuture<'static, RpcResult<()>> + Send + Sync>;

/// What the task of a leader gets. See [`Replica::while_leading`].
#[derive(Clone, Debug)]
pub struct Leading {
    term: Term,
    token: u64,
    client: RpcClient,
}

impl Leading {
    /// The term in which this node leads. A cluster that was restored from a backup may use a term again.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// A fencing token. That of any later leader is greater, also after a restore. Send it along with what the task
    /// does outside the cluster, so that the receiver can refuse a leader that has been replaced and does not know it.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// A client of this node, for the stub of its service. Its calls have no caller, and pass no layers.
    pub fn client(&self) -> RpcClient {
        self.client.clone()
    }

    /// The same leadership with another client, for a simulator that records the calls.
    #[doc(hidden)]
    #[must_use]
    pub fn with_client(self, client: RpcClient) -> Self {
        Self { client, ..self }
    }
}

impl<R: Replicated> Replica<R> {
    /// Runs a task whenever this node leads, once it has all that earlier leaders have committed. The task is dropped
    /// when the leadership ends. If it fails or panics, it starts again after a second. If it returns `Ok`, it starts
    /// again with the next leadership. Three failures in a row are a problem in `status`, until it has run for 30 s.
    ///
    /// It is for work that needs an order. For other outside work, a command starts an `#[rpc(task)]`.
    ///
    /// This goes on until the node stops, or until the returned handle aborts it.
    pub fn while_leading<F>(&self, task: impl Fn(Leading) -> F + Send + Sync + 'static) -> AbortHandle
    where
        F: Future<Output = RpcResult<()>> + Send + 'static,
    {
        self.as_dyn().while_leading(Box::new(move |leading| Box::pin(task(leading))))
    }
}

impl<R: Replicated> LocalServer<R> {
    /// Runs a task as [`Replica::while_leading`] does. This server always leads, so only the returned handle ends that.
    pub fn while_leading<F>(&self, task: impl Fn(Leading) -> F + Send + Sync + 'static) -> AbortHandle
    where
        F: Future<Output = RpcResult<()>> + Send + 'static,
    {
        self.as_dyn().while_leading(Box::new(move |leading| Box::pin(task(leading))))
    }
}

impl DynReplica {
    pub(crate) fn while_leading(&self, task: LeadingWork) -> AbortHandle {
        let rsm = self.node().rsm().clone();
        let client = RpcClient::in_process(self.services());
        let run = async move {
            tokio::select! {
                biased;
                // `join` returns once the node has stopped.
                _ = rsm.join() => {}
                () = run_in_each_term(&rsm, &client, &task) => {}
            }
        };
        tokio::spawn(run).abort_handle()
    }
}

impl DynLocalServer {
    pub(crate) fn while_leading(&self, task: LeadingWork) -> AbortHandle {
        let leading = Leading { term: 1, token: self.revision(), client: self.client() };
        tokio::spawn(async move { run_until_ok(&task, leading, &|_| {}).await }).abort_handle()
    }
}

/// Runs the task once in each term in which this node leads, and drops it when that leadership ends.
/// Returns only when the node has stopped.
async fn run_in_each_term(rsm: &DynRsm, client: &RpcClient, task: &LeadingWork) {
    let mut status = rsm.raft().watch();
    loop {
        let term = match status.wait_for(|status| status.role == RaftRole::Leader).await {
            Ok(status) => status.term,
            // The node has stopped.
            Err(_) => return,
        };
        let work = async {
            let token = fencing_token(rsm, term).await;
            // Dropping this ends the problem, also when the leadership ends.
            let problem = LeadingProblem::new(rsm.raft().problems(), rsm.raft().id());
            run_until_ok(task, Leading { term, token, client: client.clone() }, &|text| problem.set(text)).await;
            drop(problem);
            // A task that has finished does not start again in this term.
            std::future::pending::<()>().await;
        };
        let leadership_ends = status.wait_for(|status| status.role != RaftRole::Leader || status.term != term);
        tokio::select! {
            biased;
            _ = leadership_ends.map(drop) => {}
            () = work => {}
        }
    }
}

/// Waits for a committed index of this term, which is lower than the index of any entry of a later term.
///
/// Never returns if the term ends first, so the caller must drop it then.
async fn fencing_token(rsm: &DynRsm, term: Term) -> u64 {
    loop {
        // The term may have no entry yet, so this writes one without effect. The read index is then at least that of
        // this entry, and belongs to `term` if the node is still in it.
        let has_entry = rsm.append_time_entry().await.is_ok();
        if has_entry
            && let Ok(index) = rsm.read_index().await
            && rsm.raft().status().term == term
        {
            return index;
        }
        sleep(TOKEN_RETRY_PAUSE).await;
    }
}

/// Runs the task until it returns `Ok`. After an error or a panic, it logs that, pauses, and starts the task again.
/// `set_problem` gets a text while the task keeps failing, and `None` once that is over.
async fn run_until_ok(task: &LeadingWork, leading: Leading, set_problem: &(dyn Fn(Option<String>) + Sync)) {
    let mut failures = 0;
    loop {
        // The call is inside the future, so that a panic in it is caught too.
        let mut run = pin!(AssertUnwindSafe(async { task(leading.clone()).await }).catch_unwind());
        let ended = match timeout(HEALTHY_AFTER, &mut run).await {
            Ok(ended) => ended,
            Err(_still_running) => {
                failures = 0;
                set_problem(None);
                run.await
            }
        };
        let error = match ended {
            Ok(Ok(())) => return,
            Ok(Err(error)) => brief(error),
            Err(_) => "it has panicked".to_owned(),
        };
        tracing::warn!(term = leading.term, "the task of the leader has failed, and starts again: {error}");
        failures += 1;
        if failures >= FAILURES_MAX {
            set_problem(Some(format!("a `while_leading` task keeps failing, and starts again each second: {error}")));
        }
        sleep(RESTART_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::time::Instant;
    use traitwire::RpcError;
    use traitwire::sync::Mutex;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_task_is_a_problem_from_its_third_failure_until_it_has_run_for_a_while() {
        let starts = AtomicU32::new(0);
        let task: LeadingWork = Box::new(move |_| {
            let start = starts.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move {
                sleep(if start == 4 { 2 * HEALTHY_AFTER } else { Duration::ZERO }).await;
                if start < 6 { Err(RpcError::unavailable("down")) } else { Ok(()) }
            })
        });
        let began = Instant::now();
        let reports = Mutex::new(Vec::new());
        let report = |text: Option<String>| reports.lock().push((began.elapsed().as_secs(), text.is_some()));
        let client = RpcClient::in_process(traitwire::Services::new());
        run_until_ok(&task, Leading { term: 1, token: 1, client }, &report).await;
        assert_eq!(*reports.lock(), [(2, true), (3, true), (34, false)]);
    }
}
