//! One node of replicated services.

use std::fmt;
use std::io;
use std::sync::Arc;

use traitwire::{HttpServer, Listener, RpcClient, Server, Services};

use super::counts::CallCountCollector;
use super::layered::Layered;
use super::live::LiveQueries;
use super::machine::MachineAccess;
use super::service::ReplicaService;
use super::{Machine, Replicated, RunsTasksWith};
use crate::node::{DynNode, Node};
use crate::rsm::{NodeConfig, OpenError, RsmHandle};
use crate::services::raft::NodeId;
use crate::services::replicated::key_rules::KeyRules;

/// One node of replicated services. The generated `CounterReplica` is this type for the service `Counter`. Clones are
/// the same node.
///
/// The [module documentation](crate::replicated) has a complete example.
pub struct Replica<R: Replicated> {
    node: Node<Machine<R>>,
    inner: DynReplica,
}

impl<R: Replicated> Clone for Replica<R> {
    fn clone(&self) -> Self {
        Self { node: self.node.clone(), inner: self.inner.clone() }
    }
}

impl<R: Replicated> fmt::Debug for Replica<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").field("node", &self.node).finish()
    }
}

impl<R: Replicated> Replica<R> {
    /// Opens the node's data directory and starts the node with `state`, which is the initial state of every node. Must
    /// be called within a tokio runtime.
    ///
    /// # Errors
    /// See [`OpenError`]. A service with tasks needs [`Replica::open_with_tasks`].
    pub fn open(config: &NodeConfig, state: R::State) -> Result<Self, OpenError> {
        Self::open_machine(config, Machine::new(state))
    }

    /// Like [`Replica::open`], for a service with tasks. `worker` runs them whenever this node leads.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open_with_tasks<W>(config: &NodeConfig, state: R::State, worker: W) -> Result<Self, OpenError>
    where
        R: RunsTasksWith<W>,
    {
        Self::open_machine(config, Machine::new(state).with_tasks(worker))
    }

    /// Like [`Replica::open`], for a machine with settings, such as [`Machine::with_prefetch`].
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open_machine(config: &NodeConfig, machine: Machine<R>) -> Result<Self, OpenError> {
        Ok(Self::new(Node::open(config, machine)?))
    }

    /// Returns a node over a state machine that already runs. It reaches the other nodes through these clients.
    pub fn with_clients(
        rsm: Arc<RsmHandle<Machine<R>>>,
        others: impl IntoIterator<Item = (NodeId, RpcClient)>,
    ) -> Self {
        Self::new(Node::with_clients(rsm, others))
    }

    fn new(node: Node<Machine<R>>) -> Self {
        Self { inner: DynReplica::new(node.as_dyn().clone(), MachineAccess::for_services::<R>()), node }
    }

    pub(crate) fn as_dyn(&self) -> &DynReplica {
        &self.inner
    }

    /// Adds an ordinary service, which the node serves beside the replicated ones. It can read the state through
    /// `replica.node().rsm()`.
    #[must_use]
    pub fn beside(mut self, server: impl Server + 'static) -> Self {
        self.inner.add_beside(Arc::new(server));
        self
    }

    /// Serves the node on `listener` until `shutdown` completes or the node fails. Then the node stops. The other nodes
    /// must reach the listener at the URL that they have for this node.
    ///
    /// # Errors
    /// The [`FatalError`](crate::FatalError) with which the node has failed. It fails at once if other machines can
    /// reach the listener, unless the node has a [certificate](NodeConfig::certificate) or is
    /// [insecure](NodeConfig::insecure).
    pub fn serve<L: Listener, S: Future<Output = ()> + Send>(
        &self,
        listener: L,
        shutdown: S,
    ) -> impl Future<Output = io::Result<()>> + use<R, L, S> {
        self.node.serve(self.server(), listener, shutdown)
    }

    /// The HTTP server of [`Replica::serve`], for other settings: `replica.node().serve(server, ..)` serves it. See
    /// [`Node::server`].
    pub fn server(&self) -> HttpServer {
        self.inner.server()
    }

    /// The replicated services and those [beside](Replica::beside) them, for an application's own router or for calls
    /// within the process. Any node answers them.
    ///
    /// The node's own methods, such as those of consensus and backups, are not among them: only [`Replica::server`]
    /// serves those.
    pub fn services(&self) -> Services {
        self.inner.services()
    }

    /// All methods of [`Replica::server`] without any of its checks, for simulations and tests.
    #[doc(hidden)]
    pub fn unguarded_services(&self) -> Services {
        self.inner.all_services()
    }

    /// The node below the services: its status and its health.
    pub fn node(&self) -> &Node<Machine<R>> {
        &self.node
    }

    /// Stops the node. A leader hands the leadership over first.
    pub async fn stop(&self) {
        self.node.stop().await;
    }
}

/// A [`Replica`] without the type of its services. Methods that both have are documented there.
#[derive(Clone)]
pub(crate) struct DynReplica {
    node: Arc<DynNode>,
    access: MachineAccess,
    beside: Vec<Arc<dyn Server>>,
    live: LiveQueries,
}

impl DynReplica {
    fn new(node: Arc<DynNode>, access: MachineAccess) -> Self {
        Self { node, access, beside: Vec::new(), live: LiveQueries::default() }
    }

    pub(crate) fn add_beside(&mut self, server: Arc<dyn Server>) {
        self.beside.push(server);
    }

    /// The HTTP server of all services of the node, with a metric that counts the calls of each method.
    pub(crate) fn server(&self) -> HttpServer {
        let rsm = self.node.rsm().clone();
        let counts_of = self.access.counts;
        let collector = CallCountCollector(move || rsm.try_peek(|_, machine| counts_of(machine)));
        self.node.server(self.all_services()).metrics(|registry| registry.register_collector(Box::new(collector)))
    }

    /// The replicated services, and those beside them.
    pub(super) fn services(&self) -> Services {
        self.services_with(self.key_rules())
    }

    fn key_rules(&self) -> Arc<KeyRules> {
        let methods = self.access.methods;
        Arc::new(KeyRules::new(methods.services, methods.received))
    }

    fn services_with(&self, keys: Arc<KeyRules>) -> Services {
        let mut services = Services::new().mount(ReplicaService {
            rsm: self.node.rsm().clone(),
            leader: self.node.leader(),
            access: self.access,
            live: self.live.clone(),
            keys,
        });
        for server in &self.beside {
            services = services.mount(server.clone());
        }
        services
    }

    /// All that the node serves: the application's services, and its own.
    fn all_services(&self) -> Services {
        let methods = self.access.methods;
        let keys = self.key_rules();
        let services = self.services_with(keys.clone());
        let rsm = self.node.rsm().clone();
        let leader = self.node.leader();
        // This adds the node's own services. `inner` is its `rsm` service, whose calls must pass the layers too.
        self.node.mount_with(services, |inner| Arc::new(Layered { inner, rsm, leader, methods, keys }))
    }

    pub(crate) fn node(&self) -> &Arc<DynNode> {
        &self.node
    }
}
