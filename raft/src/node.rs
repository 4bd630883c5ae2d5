//! One node of a replicated state machine: its part of the cluster, its services and its health.
//!
//! A node serves three contracts beside that of Raft: [`services::rsm`](crate::services::rsm) for clients of the
//! cluster, [`services::member`](crate::services::member) and `backup` for
//! operators.

// - `service`, `members`, `backup_service` and `state_service` implement those contracts. `overview` relays the status
//   of other members, for operators who reach only one URL.
// - `leader` forwards calls to the leader, through the clients in `others`.
// - `server` adds the health checks and `metrics`. `monitor` watches the node in the background, and `freshness` says
//   when its streams must close.
//
// The node is compiled once, in this crate, and not again for each state machine: `Node` and `LeaderClient` are generic
// shells around `DynNode` and `DynLeaderClient`. Keep logic out of the shells, because every user compiles them after
// each edit.

mod backup_notes;
mod backup_service;
mod backups;
#[cfg_attr(not(feature = "cli"), allow(dead_code, reason = "only `serve --keep-quorum` waits"))]
mod departure;
mod freshness;
mod leader;
mod log_stream;
mod members;
mod metrics;
mod monitor;
mod observations;
mod others;
mod overview;
mod server;
mod service;
pub(crate) mod state_service;
mod tasks;

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::task::AbortHandle;
use traitwire::{HttpServer, Listener, RpcClient, Services};

use self::freshness::Freshness;
use self::members::MemberService;
use self::monitor::Monitor;
use self::others::Others;
use self::service::NodeService;
use crate::FatalError;
use crate::rsm::{DynRsm, NodeConfig, OpenError, RawStateMachine, RsmHandle};
use crate::services::backup::BackupServer;
use crate::services::member::MembersServer;
use crate::services::raft::NodeId;
use crate::services::rsm::{Rsm, RsmServer, StatusReply};
use crate::services::state::StateReaderServer;

pub(crate) use self::leader::{DynLeaderClient, Request, Route};
pub use self::leader::{Leader, LeaderClient};

/// A leader that stops notes the time in the log if this much has passed since the last entry. Its successor continues
/// from there.
const NOTED_TIME_MIN: Duration = Duration::from_millis(100);

/// How long it waits for that entry.
const NOTE_WAIT_MAX: Duration = Duration::from_millis(200);

/// One node of a replicated state machine.
///
/// Serve [`Node::services`] at the URL that the node's peers have for it, and your own service beside them. Any node
/// can answer it: [`Node::leader`] forwards commands and queries to the leader. Clones are the same node.
///
/// ```
/// use serde::{Deserialize, Serialize};
/// use traitwire_raft::node::Node;
/// use traitwire_raft::rsm::{NodeConfig, StateMachine};
///
/// /// A sum. Commands add to it.
/// #[derive(Default, Serialize, Deserialize)]
/// struct Sum(i64);
///
/// impl StateMachine for Sum {
///     type Command = i64;
///     type Reply = i64;
///     type Query = ();
///     type Answer = i64;
///
///     fn apply(&mut self, number: i64) -> i64 {
///         self.0 = self.0.saturating_add(number);
///         self.0
///     }
///
///     fn query(&self, (): ()) -> i64 {
///         self.0
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// # let data = directory.path();
/// let node = Node::open(&NodeConfig::new("sum", 1, data), Sum::default())?;
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
/// tokio::spawn(node.serve(node.server(node.services()), listener, std::future::pending()));
///
/// assert_eq!(node.leader().submit(&5).await?, 5);
/// assert_eq!(node.leader().query(&()).await?, 5);
/// node.stop().await;
/// # Ok(())
/// # }
/// ```
pub struct Node<M> {
    inner: Arc<DynNode>,
    rsm: Arc<RsmHandle<M>>,
}

impl<M> Clone for Node<M> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), rsm: self.rsm.clone() }
    }
}

impl<M> fmt::Debug for Node<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("rsm", &self.rsm).finish_non_exhaustive()
    }
}

impl<M: RawStateMachine> Node<M> {
    /// Opens the node's data directory and starts the node with `machine`, which is in its initial state. Must be
    /// called within a tokio runtime.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(config: &NodeConfig, machine: M) -> Result<Self, OpenError> {
        let rsm = RsmHandle::open(config, machine)?;
        let others = Others::with_config(config, &rsm.raft().profile().peers);
        Ok(Self { inner: DynNode::new(rsm.as_dyn().clone(), others), rsm })
    }

    /// Returns a node over a state machine that already runs. It reaches the other nodes through these clients. Must be
    /// called within a tokio runtime.
    pub fn with_clients(rsm: Arc<RsmHandle<M>>, others: impl IntoIterator<Item = (NodeId, RpcClient)>) -> Self {
        let others = Others::with_clients(rsm.raft().id(), others);
        Self { inner: DynNode::new(rsm.as_dyn().clone(), others), rsm }
    }

    pub(crate) fn as_dyn(&self) -> &Arc<DynNode> {
        &self.inner
    }

    /// The services of the node: those for its peers, for clients of the cluster and for operators.
    pub fn services(&self) -> Services {
        self.mount_on(Services::new())
    }

    /// Adds the services of the node to others, which come first in API descriptions.
    #[must_use]
    pub fn mount_on(&self, services: Services) -> Services {
        self.inner.mount_on(services)
    }

    /// An HTTP server for `services`, which are [`Node::services`] and any others.
    ///
    /// `GET /status` answers with [`Node::status`] and the versions, and `GET /metrics` with the role and the progress
    /// of the node, and the times that its disk and its peers take. `GET /livez` fails if the disk hangs. `GET /readyz`
    /// fails if the node knows no leader, finds another cluster at the leader's URL, is far behind, belongs to no
    /// cluster, has a disk that keeps failing, or is stopping. It also fails until a new binary has been compared with
    /// the others, and if that has made the data differ. Clients cannot crowd out the other nodes, and the host
    /// names in the URLs of the nodes are allowed. A client that has used another cluster is refused.
    ///
    /// With a [certificate](NodeConfig::certificate), callers without one get only `/livez` and `/readyz`, without
    /// details. Without one, the server listens only on a loopback address, unless the node is
    /// [insecure](NodeConfig::insecure).
    pub fn server(&self, services: Services) -> HttpServer {
        self.inner.server(services)
    }

    /// Serves on `listener` until `shutdown` completes or the node fails. Then the node stops: it hands over the
    /// leadership, and answers pending calls before it closes their connections.
    ///
    /// # Errors
    /// The [`FatalError`] with which the node has failed. Print it with `{}`: returned from `main`,
    /// an [`io::Error`] is printed inside `Custom { .. }`. Also if [`Node::server`] refuses the listener.
    pub fn serve<L: Listener, S: Future<Output = ()> + Send>(
        &self,
        server: HttpServer,
        listener: L,
        shutdown: S,
    ) -> impl Future<Output = io::Result<()>> + use<M, L, S> {
        self.inner.clone().serve(server, listener, shutdown)
    }

    /// Calls the leader of the cluster, wherever it is.
    pub fn leader(&self) -> LeaderClient<M> {
        LeaderClient::new(self.rsm.clone(), self.inner.leader())
    }

    /// The state machine of this node.
    pub fn rsm(&self) -> &Arc<RsmHandle<M>> {
        &self.rsm
    }

    /// The role of the node and its progress.
    pub fn status(&self) -> StatusReply {
        service::status(&self.inner.rsm)
    }

    /// Stops the node. A leader hands the leadership over first.
    pub async fn stop(&self) {
        self.inner.stop().await;
    }

    /// Waits until the node has failed, because its disk has failed or its state has diverged. A requested stop is not
    /// a failure.
    pub async fn failed(&self) -> FatalError {
        self.inner.failed().await
    }
}

/// A [`Node`] without the type of its state machine. Methods that both have are documented there.
pub(crate) struct DynNode {
    rsm: Arc<DynRsm>,
    others: Arc<Others>,
    freshness: Arc<Freshness>,
    noted: Arc<metrics::Noted>,
    leader: DynLeaderClient,
    monitor: AbortHandle,
}

impl Drop for DynNode {
    fn drop(&mut self) {
        self.monitor.abort();
    }
}

impl DynNode {
    fn new(rsm: Arc<DynRsm>, others: Others) -> Arc<Self> {
        let others = Arc::new(others.in_cluster(rsm.raft().profile().identity.clone()));
        let freshness = Arc::new(Freshness::new());
        let noted = Arc::<metrics::Noted>::default();
        let monitor = Monitor::new(rsm.clone(), others.clone(), freshness.clone(), noted.clone());
        let monitor = tokio::spawn(monitor.run()).abort_handle();
        let leader = DynLeaderClient::new(rsm.clone(), others.clone(), freshness.clone());
        Arc::new(Self { rsm, others, freshness, noted, leader, monitor })
    }

    fn mount_on(&self, services: Services) -> Services {
        self.mount_with(services, |rsm| rsm)
    }

    /// Adds the node's services `raft`, `rsm`, `member`, `backup` and `backup.state` to `services`. `around` gets the
    /// node's own implementation of the `rsm` methods, and returns the one to serve.
    pub(crate) fn mount_with<S: Rsm + 'static>(
        &self,
        services: Services,
        around: impl FnOnce(Arc<NodeService>) -> Arc<S>,
    ) -> Services {
        let Self { rsm, others, .. } = self;
        let service = Arc::new(NodeService {
            rsm: rsm.clone(),
            leader: self.leader(),
            others: others.clone(),
            backups: Arc::default(),
            freshness: self.freshness.clone(),
            noted: self.noted.clone(),
        });
        let members = MemberService { rsm: rsm.clone(), others: others.clone() };
        services
            .mount(rsm.raft().server())
            .mount(RsmServer::from_arc(around(service.clone())))
            .mount(MembersServer::new(members))
            .mount(BackupServer::from_arc(service.clone()))
            .mount(StateReaderServer::from_arc(service))
    }

    pub(crate) fn leader(&self) -> DynLeaderClient {
        self.leader.clone()
    }

    pub(crate) fn rsm(&self) -> &Arc<DynRsm> {
        &self.rsm
    }

    /// Stops the node. Before that it closes the streams of its state. A leader also records its time in the log, for
    /// its successor to continue from, and hands over.
    ///
    /// The future is boxed, because the body of an `async fn` is compiled in the crate that awaits it.
    pub(crate) fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.freshness.begin_to_stop();
            self.monitor.abort();
            // Only a leader has such a time. `append_time_entry` writes it into the log.
            if self.rsm.time_since_last_entry().is_some_and(|time| time >= NOTED_TIME_MIN) {
                // This fails without a quorum, which must not keep the node from stopping.
                let _ = tokio::time::timeout(NOTE_WAIT_MAX, self.rsm.append_time_entry()).await;
            }
            if !self.others.is_empty() {
                self.rsm.hand_over().await;
                self.rsm.cover_last_replies().await;
            }
            self.rsm.stop().await;
        })
    }

    /// Waits until the node has failed. Never returns if the node stops on request.
    pub(crate) async fn failed(&self) -> FatalError {
        match self.rsm.join().await {
            Err(error) => error,
            // The node was asked to stop, so it will never fail.
            Ok(()) => std::future::pending().await,
        }
    }
}
