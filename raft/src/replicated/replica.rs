//! One node of replicated services.

use std::fmt;
use std::io;
use std::sync::Arc;

use serde_json::value::RawValue;
use traitwire::codegen::{text, to_wire};
use traitwire::{
    Bytes, CallContext, HttpServer, Listener, MethodDescriptor, RpcClient, RpcError, RpcResult, Server,
    ServiceDescriptor, Services,
};

use super::counts::Reported;
use super::follow::{Answer, Followed, LiveQueries, follow};
use super::layered::Layered;
use super::machine::MachineAccess;
use super::{Consistency, Machine, Replicated};
use crate::node::{DynLeaderClient, DynNode, Node, Route};
use crate::rsm::effects::Effects;
use crate::rsm::{ApplyContext, DynMachine, DynRsm, NodeConfig, OpenError, RsmHandle};
use crate::services::raft::NodeId;
use crate::services::replicated::call::{LoggedCall, bytes_of, read_outcome};
use crate::services::replicated::ticket_header;
use crate::services::rsm::{QueryArgs, ReplyErr, Rsm as _, RsmStub, SubmitArgs, Ticket};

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
    /// Opens the node's data folder and starts the node with `state`, which is the initial state of every node. Must be
    /// called within a tokio runtime.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(config: &NodeConfig, state: R::State) -> Result<Self, OpenError> {
        Self::open_machine(config, Machine::new(state))
    }

    /// The same for a machine with settings, such as [`Machine::with_prefetch`].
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
    /// The [`FatalError`](crate::FatalError) with which the node has failed.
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

    /// The services themselves, which any node answers, and those through which the nodes reach each other.
    pub fn services(&self) -> Services {
        self.inner.services()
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

    pub(crate) fn server(&self) -> HttpServer {
        let (rsm, counts) = (self.node.rsm().clone(), self.access.counts);
        let counts = Reported(move || rsm.try_peek(|_, machine| counts(machine)));
        self.node.server(self.services()).metrics(|registry| registry.register_collector(Box::new(counts)))
    }

    pub(super) fn services(&self) -> Services {
        let Self { node, access, beside, live } = self;
        let service =
            ReplicaService { rsm: node.rsm().clone(), leader: node.leader(), access: *access, live: live.clone() };
        let services = beside.iter().cloned().fold(Services::new().mount(service), Services::mount);
        node.mount_with(services, |rsm| Arc::new(Layered::new(rsm, node.rsm().raft().cluster(), access.methods)))
    }

    pub(crate) fn node(&self) -> &Arc<DynNode> {
        &self.node
    }
}

/// Serves the calls of any client by passing them to the leader. Its commands have no tickets, unless a
/// [header](ticket_header) brings one.
#[derive(Clone)]
struct ReplicaService {
    rsm: Arc<DynRsm>,
    leader: DynLeaderClient,
    access: MachineAccess,
    live: LiveQueries,
}

#[traitwire::async_trait]
impl Followed for ReplicaService {
    fn effects(&self) -> &Effects {
        self.rsm.effects()
    }

    fn live(&self) -> &LiveQueries {
        &self.live
    }

    fn revision(&self) -> u64 {
        self.rsm.applied_index()
    }

    async fn catch_up(&self) -> RpcResult<()> {
        let failed = |error| RpcError::unavailable(format!("this node cannot confirm that it is current: {error}"));
        self.leader.catch_up().await.map_err(|error| failed(error).not_executed())
    }

    fn try_answer(&self, method: &str, arguments: &str) -> Option<Answer> {
        let (answer, is_personal, has_read_time) = self.rsm.try_peek(|cx, machine| {
            ((self.access.answer)(machine, cx, method, arguments), cx.is_personal(), cx.has_read_time())
        })?;
        Some(Answer {
            json: answer.flatten().and_then(|mut write| write(String::new())).map(Bytes::from),
            is_personal,
            has_read_time,
        })
    }

    async fn outdated(&self) -> RpcError {
        self.leader.outdated().await
    }
}

impl ReplicaService {
    async fn query(&self, name: &str, args: &Bytes) -> RpcResult<Bytes> {
        let ask = |route: Route<RsmStub>| async move {
            let (rsm, query) = (&self.rsm, (name, args));
            let look =
                |cx: &ApplyContext, machine: &dyn DynMachine| (self.access.answer)(machine, cx, name, text(args)?);
            match route {
                Route::Local => rsm.confirm_read().await?,
                // This node has the same state once it has applied the same entries, and need not fetch the answer.
                Route::Remote(stub)
                    if rsm.large().expects(&query) && rsm.catches_up(stub.read_index().await?.index).await => {}
                Route::Remote(stub) => {
                    let question = LoggedCall::write(name, args)?;
                    let answer = bytes_of(stub.query(QueryArgs { question }).await?.answer);
                    rsm.large().note(&query, answer.len());
                    return Ok(answer);
                }
            }
            rsm.answer(&query, look).await?.flatten().map(Bytes::from).map_err(ReplyErr::Failed)
        };
        Ok(self.leader.call(0, ask).await?)
    }

    /// Answers a query from the state of this node, which may be behind.
    async fn query_locally(&self, name: &str, args: &Bytes) -> RpcResult<Bytes> {
        let problem = self.rsm.raft().problems().own();
        let is_empty = || (self.rsm.applied_index() == 0).then(|| "the node has no state yet".to_owned());
        if let Some(reason) = problem.or_else(is_empty) {
            return Err(RpcError::unavailable(reason).not_executed());
        }
        let look = |cx: &ApplyContext, machine: &dyn DynMachine| (self.access.answer)(machine, cx, name, text(args)?);
        self.rsm.answer(&(name, args), look).await?.flatten().map(Bytes::from)
    }

    /// Runs a command whose arguments were checked.
    async fn submit(&self, name: &'static str, command: &RawValue, ticket: Option<Ticket>) -> RpcResult<Bytes> {
        let submit = |route: Route<RsmStub>| async move {
            match route {
                Route::Local => self.rsm.submit_checked(Some(name), command, ticket).await,
                Route::Remote(stub) => Ok(stub.submit(SubmitArgs { ticket, command: command.to_owned() }).await?.reply),
            }
        };
        read_outcome(self.leader.call(command.get().len(), submit).await?)
    }
}

#[traitwire::async_trait]
impl Server for ReplicaService {
    async fn dispatch(&self, name: &str, args: String) -> String {
        let result = self.try_dispatch(name, args.into()).await;
        to_wire(result.map(|reply| String::from_utf8_lossy(&reply).into_owned()))
    }

    async fn try_dispatch(&self, name: &str, args: Bytes) -> RpcResult<Bytes> {
        let methods = self.access.methods;
        let method = methods.find(name)?;
        // An invalid call gets its answer even if there is no leader.
        let args = methods.checked(method, args)?;
        if method.is_stream() {
            return Box::pin(follow(Arc::new(self.clone()), methods, method, &args)).await;
        }
        if !method.is_read_only() {
            let ticket = CallContext::current().map_or(Ok(None), |context| ticket_header::read(&context.headers))?;
            return self.submit(method.name, &LoggedCall::write(method.name, &args)?, ticket).await;
        }
        let consistency = CallContext::current().map(|context| Consistency::from_headers(&context.headers));
        match consistency.transpose()?.unwrap_or_default() {
            Consistency::Linearizable => self.query(method.name, &args).await,
            Consistency::Stale => self.query_locally(method.name, &args).await,
        }
    }

    fn method(&self, name: &str) -> Option<&'static MethodDescriptor> {
        (self.access.methods.method)(name)
    }

    fn services(&self) -> Vec<&'static ServiceDescriptor> {
        (self.access.methods.services)()
    }
}
