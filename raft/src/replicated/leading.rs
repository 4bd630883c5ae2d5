//! Work that only the leader does.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::task::AbortHandle;
use tokio::time::sleep;
use traitwire::log::Excerpt;
use traitwire::{RpcClient, RpcResult};

use super::local::DynLocalServer;
use super::replica::DynReplica;
use super::{LocalServer, Replica, Replicated};
use crate::core::RaftRole;
use crate::rsm::DynRsm;
use crate::services::raft::Term;

/// The pause before a task that has failed starts again.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// The task of a leader, without its type.
pub(crate) type Task = Box<dyn Fn(Leading) -> BoxFuture<'static, RpcResult<()>> + Send + Sync>;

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
    /// again with the next leadership.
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
    pub(crate) fn while_leading(&self, task: Task) -> AbortHandle {
        let (rsm, client) = (self.node().rsm().clone(), RpcClient::in_process(self.services()));
        let run = async move {
            tokio::select! {
                biased;
                _ = rsm.join() => {}
                () = in_each_term(&rsm, &client, &task) => {}
            }
        };
        tokio::spawn(run).abort_handle()
    }
}

impl DynLocalServer {
    pub(crate) fn while_leading(&self, task: Task) -> AbortHandle {
        let leading = Leading { term: 1, token: self.revision(), client: self.client() };
        tokio::spawn(async move { repeat(&task, leading).await }).abort_handle()
    }
}

async fn in_each_term(rsm: &DynRsm, client: &RpcClient, task: &Task) {
    let mut status = rsm.raft().watch();
    loop {
        let Ok(term) = status.wait_for(|it| it.role == RaftRole::Leader).await.map(|it| it.term) else { return };
        let work = async {
            let token = token_of(rsm, term).await;
            repeat(task, Leading { term, token, client: client.clone() }).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            _ = status.wait_for(|it| it.role != RaftRole::Leader || it.term != term).map(drop) => {}
            () = work => {}
        }
    }
}

/// A committed index of this term. Those of a later term follow all of them in the log. The term may have no entry yet,
/// so this writes one without effect.
async fn token_of(rsm: &DynRsm, term: Term) -> u64 {
    loop {
        if rsm.note_time().await.is_ok()
            && let Ok(index) = rsm.read_index().await
            && rsm.raft().status().term == term
        {
            return index;
        }
        sleep(RESTART_PAUSE / 10).await;
    }
}

async fn repeat(task: &Task, leading: Leading) {
    loop {
        let error = match AssertUnwindSafe(async { task(leading.clone()).await }).catch_unwind().await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it has panicked".to_owned(),
        };
        tracing::warn!(term = leading.term, "the task of the leader has failed, and starts again: {}", Excerpt(&error));
        sleep(RESTART_PAUSE).await;
    }
}
