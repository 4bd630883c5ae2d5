//! The program that the simulated machines run: any replicated service, without its type.

use std::sync::Arc;
use std::time::Duration;

use serde_json::value::RawValue;
use traitwire::{RpcClient, Services};
use traitwire_raft::replicated::{Machine, Replica, Replicated, Worker};
use traitwire_raft::rsm::{RsmConfig, RsmHandle};
use traitwire_raft::services::rsm::{ReplyErr, TimerCount, VersionInfo};
use traitwire_raft::{ApplyStream, RaftHandle};
use traitwire_raft_core::services::raft::{Index, NodeId};

use super::saved::SavedState;
use crate::violation::Violation;

/// Starts the nodes of a cluster.
pub(super) type Program = Arc<dyn Fn(Start) -> Arc<dyn Node> + Send + Sync>;

/// What a node starts with.
pub(super) struct Start {
    pub(super) id: NodeId,
    /// How often the node has been started, this time included.
    pub(super) life: u64,
    pub(super) raft: Arc<RaftHandle>,
    pub(super) apply_stream: ApplyStream,
    pub(super) config: RsmConfig,
    /// The clients for the other nodes.
    pub(super) others: Vec<(NodeId, RpcClient)>,
}

/// A node that runs.
#[traitwire::async_trait]
pub(super) trait Node: Send + Sync {
    fn raft(&self) -> &RaftHandle;

    fn applied_index(&self) -> Index;

    /// The time of the log, if this node leads.
    fn log_time(&self) -> Option<Duration>;

    /// The number of commands that wait here.
    fn waiting(&self) -> usize;

    fn services(&self) -> Services;

    fn state(&self) -> Result<SavedState, Violation>;

    /// The versions of the machinery, and then of the services.
    fn versions(&self) -> Vec<VersionInfo>;

    /// The timers and tasks of each method.
    fn timer_counts(&self) -> Vec<TimerCount>;

    /// Submits a command without a client.
    async fn submit(&self, command: &RawValue) -> Result<Box<RawValue>, ReplyErr>;

    /// Shuts the node down, as an operator would.
    async fn shut_down(&self);

    /// Ends the tasks of the node.
    async fn end(&self);

    /// Waits until the node has ended, and says why.
    async fn ended(&self) -> String;
}

/// Nodes of these services, with the first state that `first` returns, and with what `add` adds to each.
pub(super) fn nodes_with<R: Replicated>(
    first: impl Fn(NodeId) -> R::State + Send + Sync + 'static,
    worker: Option<Worker>,
    add: impl Fn(Replica<R>) -> Replica<R> + Send + Sync + 'static,
) -> Program {
    Arc::new(move |Start { id, raft, apply_stream, config, others, .. }| {
        let machine = Machine::<R>::new(first(id)).with_worker(worker.clone());
        let rsm = RsmHandle::start(raft, apply_stream, machine, config);
        running(add(Replica::with_clients(rsm, others)))
    })
}

pub(super) fn running<R: Replicated>(replica: Replica<R>) -> Arc<dyn Node> {
    Arc::new(Running { rsm: replica.node().rsm().clone(), replica })
}

struct Running<R: Replicated> {
    rsm: Arc<RsmHandle<Machine<R>>>,
    replica: Replica<R>,
}

#[traitwire::async_trait]
impl<R: Replicated> Node for Running<R> {
    fn raft(&self) -> &RaftHandle {
        self.rsm.raft()
    }

    fn applied_index(&self) -> Index {
        self.rsm.applied_index()
    }

    fn log_time(&self) -> Option<Duration> {
        self.rsm.log_time()
    }

    fn waiting(&self) -> usize {
        self.rsm.waiting()
    }

    fn services(&self) -> Services {
        self.replica.unguarded_services()
    }

    fn state(&self) -> Result<SavedState, Violation> {
        self.rsm.peek(SavedState::new)
    }

    fn versions(&self) -> Vec<VersionInfo> {
        self.rsm.versions().versions
    }

    fn timer_counts(&self) -> Vec<TimerCount> {
        self.rsm.versions().timers
    }

    async fn submit(&self, command: &RawValue) -> Result<Box<RawValue>, ReplyErr> {
        self.rsm.submit_raw(command, None).await
    }

    async fn shut_down(&self) {
        self.replica.stop().await;
    }

    async fn end(&self) {
        self.rsm.stop().await;
    }

    async fn ended(&self) -> String {
        self.rsm.join().await.map_or_else(|error| error.to_string(), |()| "without a reason".to_owned())
    }
}
