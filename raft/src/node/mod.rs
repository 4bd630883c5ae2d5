//! One node of a replicated state machine: its part of the cluster, its services and its health.
//!
//! A node serves three contracts beside that of Raft: [`services::rsm`](crate::services::rsm) for clients of the
//! cluster, [`services::member`](crate::services::member) and [`services::backup`](crate::services::backup) for
//! operators.

mod backup_service;
mod backups;
mod currency;
mod leader;
mod members;
mod metrics;
mod monitor;
mod observations;
mod others;
mod server;
mod service;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::AbortHandle;
use traitwire::{RpcClient, Services};

use self::currency::Currency;
use self::members::MemberService;
use self::monitor::Monitor;
use self::others::Others;
use self::service::NodeService;
use crate::FatalError;
use crate::rsm::{NodeConfig, OpenError, RawStateMachine, RsmHandle};
use crate::services::backup::BackupServer;
use crate::services::member::MembersServer;
use crate::services::raft::NodeId;
use crate::services::rsm::{Rsm, RsmServer, StatusReply};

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
/// # let folder = tempfile::tempdir()?;
/// # let data = folder.path();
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
pub struct Node<M>(Arc<Parts<M>>);

struct Parts<M> {
    rsm: Arc<RsmHandle<M>>,
    others: Arc<Others>,
    currency: Arc<Currency>,
    monitor: AbortHandle,
}

impl<M> Clone for Node<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<M> fmt::Debug for Node<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("rsm", &self.0.rsm).finish_non_exhaustive()
    }
}

impl<M> Drop for Parts<M> {
    fn drop(&mut self) {
        self.monitor.abort();
    }
}

impl<M: RawStateMachine> Node<M> {
    /// Opens the node's data folder and starts the node with `machine`, which is in its initial state. Must be called
    /// within a tokio runtime.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(config: &NodeConfig, machine: M) -> Result<Self, OpenError> {
        let rsm = RsmHandle::open(config, machine)?;
        Ok(Self::new(rsm, Others::with_config(config)))
    }

    /// Returns a node over a state machine that already runs. It reaches the other nodes through these clients. Must be
    /// called within a tokio runtime.
    pub fn with_clients(rsm: Arc<RsmHandle<M>>, others: impl IntoIterator<Item = (NodeId, RpcClient)>) -> Self {
        let others = Others::with_clients(rsm.raft().id(), others);
        Self::new(rsm, others)
    }

    fn new(rsm: Arc<RsmHandle<M>>, others: Others) -> Self {
        let others = Arc::new(others.in_cluster(rsm.raft().profile().identity.clone()));
        let currency = Arc::new(Currency::new());
        let monitor = Monitor::new(rsm.clone(), others.clone(), currency.clone());
        let monitor = tokio::spawn(monitor.run()).abort_handle();
        Self(Arc::new(Parts { rsm, others, currency, monitor }))
    }

    /// The services of the node: those for its peers, for clients of the cluster and for operators.
    pub fn services(&self) -> Services {
        self.mount_on(Services::new())
    }

    /// Adds the services of the node to others, which come first in documents.
    #[must_use]
    pub fn mount_on(&self, services: Services) -> Services {
        self.mount_with(services, |rsm| rsm)
    }

    /// The same, with something around the `rsm` methods.
    pub(crate) fn mount_with<S: Rsm + 'static>(
        &self,
        services: Services,
        around: impl FnOnce(Arc<NodeService<M>>) -> Arc<S>,
    ) -> Services {
        let Parts { rsm, others, .. } = &*self.0;
        let service = Arc::new(NodeService { rsm: rsm.clone(), leader: self.leader(), backups: Arc::default() });
        let members = MemberService { rsm: rsm.clone(), others: others.clone() };
        services
            .mount(rsm.raft().server())
            .mount(RsmServer::from_arc(around(service.clone())))
            .mount(MembersServer::new(members))
            .mount(BackupServer::from_arc(service))
    }

    /// Calls the leader of the cluster, wherever it is.
    pub fn leader(&self) -> LeaderClient<M> {
        LeaderClient::new(self.0.rsm.clone(), self.0.others.clone(), self.0.currency.clone())
    }

    /// The state machine of this node.
    pub fn rsm(&self) -> &Arc<RsmHandle<M>> {
        &self.0.rsm
    }

    /// The role of the node and its progress.
    pub fn status(&self) -> StatusReply {
        service::status(&self.0.rsm)
    }

    /// Stops the node. A leader hands the leadership over first.
    pub async fn stop(&self) {
        self.0.currency.begin_to_stop();
        self.0.monitor.abort();
        if self.0.rsm.time_since_last_entry().is_some_and(|time| time >= NOTED_TIME_MIN) {
            let _lost_with_the_majority = tokio::time::timeout(NOTE_WAIT_MAX, self.0.rsm.note_time()).await;
        }
        if !self.0.others.is_empty() {
            self.0.rsm.hand_over().await;
        }
        self.0.rsm.stop().await;
    }

    /// Waits until the node has failed, because its disk has failed or its state has diverged. A requested stop is not
    /// a failure.
    pub async fn failed(&self) -> FatalError {
        match self.0.rsm.join().await {
            Err(error) => error,
            Ok(()) => std::future::pending().await,
        }
    }
}
