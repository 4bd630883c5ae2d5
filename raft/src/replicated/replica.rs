//! One node of replicated services.

use std::fmt;
use std::io;
use std::sync::Arc;

use serde_json::value::RawValue;
use traitwire::codegen::{text, to_wire, unknown_method};
use traitwire::{
    Bytes, CallContext, HttpServer, Listener, MethodDescriptor, RpcClient, RpcError, RpcResult, Server,
    ServiceDescriptor, Services,
};

use super::call::{LoggedCall, bytes_of, read_outcome};
use super::counts::Reported;
use super::follow::{Answer, Followed, LiveQueries, follow};
use super::layered::Layered;
use super::{Consistency, Machine, Replicated, ticket_header};
use crate::node::{Leader, LeaderClient, Node};
use crate::rsm::effects::Effects;
use crate::rsm::{ApplyContext, NodeConfig, OpenError, RsmHandle};
use crate::services::raft::NodeId;
use crate::services::rsm::{QueryArgs, ReplyErr, Rsm as _, SubmitArgs, Ticket};

/// One node of replicated services. The generated `CounterReplica` is this type for the service `Counter`. Clones are
/// the same node.
///
/// The [module documentation](crate::replicated) has a complete example.
pub struct Replica<R: Replicated> {
    node: Node<Machine<R>>,
    beside: Vec<Arc<dyn Server>>,
    live: LiveQueries,
}

impl<R: Replicated> Clone for Replica<R> {
    fn clone(&self) -> Self {
        Self { node: self.node.clone(), beside: self.beside.clone(), live: self.live.clone() }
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
        Self { node, beside: Vec::new(), live: LiveQueries::default() }
    }

    /// Adds an ordinary service, which the node serves beside the replicated ones. It can read the state through
    /// `replica.node().rsm()`.
    #[must_use]
    pub fn beside(mut self, server: impl Server + 'static) -> Self {
        self.beside.push(Arc::new(server));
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
        let rsm = self.node.rsm().clone();
        let counts = Reported(move || rsm.try_peek(|_, machine| machine.counts.clone()));
        self.node.server(self.services()).metrics(|registry| registry.register_collector(Box::new(counts)))
    }

    /// The services themselves, which any node answers, and those through which the nodes reach each other.
    pub fn services(&self) -> Services {
        let replica_service: ReplicaService<R> =
            ReplicaService { rsm: self.node.rsm().clone(), leader: self.node.leader(), live: self.live.clone() };
        let services = self.beside.iter().cloned().fold(Services::new().mount(replica_service), Services::mount);
        self.node.mount_with(services, |rsm| Arc::new(Layered::<R, _>::new(rsm, self.node.rsm().raft().cluster())))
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

/// Serves the calls of any client by passing them to the leader. Its commands have no tickets, unless a
/// [header](ticket_header) brings one.
struct ReplicaService<R: Replicated> {
    rsm: Arc<RsmHandle<Machine<R>>>,
    leader: LeaderClient<Machine<R>>,
    live: LiveQueries,
}

#[traitwire::async_trait]
impl<R: Replicated> Followed for ReplicaService<R> {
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
        let (answer, is_personal) =
            self.rsm.try_peek(|cx, machine| (machine.answer(cx, method, arguments), cx.is_personal()))?;
        Some(Answer { json: answer.flatten().and_then(|mut write| write(String::new())).map(Bytes::from), is_personal })
    }

    async fn outdated(&self) -> RpcError {
        self.leader.outdated().await
    }
}

impl<R: Replicated> ReplicaService<R> {
    async fn query(&self, name: &str, args: &Bytes) -> RpcResult<Bytes> {
        let ask = |leader: Leader<Machine<R>>| async move {
            let (rsm, query) = (&self.rsm, (name, args));
            let look = |cx: &ApplyContext, machine: &Machine<R>| machine.answer(cx, name, text(args)?);
            match leader {
                Leader::Local(_) => rsm.confirm_read().await?,
                // This node has the same state once it has applied the same entries, and need not fetch the answer.
                Leader::Remote(stub)
                    if rsm.large().expects(&query) && rsm.catches_up(stub.read_index().await?.index).await => {}
                Leader::Remote(stub) => {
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
        let look = |cx: &ApplyContext, machine: &Machine<R>| machine.answer(cx, name, text(args)?);
        self.rsm.answer(&(name, args), look).await?.flatten().map(Bytes::from)
    }

    /// Runs a command whose arguments were checked.
    async fn submit(&self, name: &'static str, command: &RawValue, mut ticket: Option<Ticket>) -> RpcResult<Bytes> {
        loop {
            let submit = |leader: Leader<Machine<R>>| async move {
                match leader {
                    Leader::Local(rsm) => rsm.submit_checked(Some(name), command, ticket).await,
                    Leader::Remote(stub) => {
                        Ok(stub.submit(SubmitArgs { ticket, command: command.to_owned() }).await?.reply)
                    }
                }
            };
            match self.leader.call(command.get().len(), submit).await {
                // No other copy can run any more, and the client cannot reach the leader for a new session.
                Err(ReplyErr::NoSession) if ticket.is_some() => ticket = None,
                replied => return read_outcome(replied?),
            }
        }
    }
}

#[traitwire::async_trait]
impl<R: Replicated> Server for ReplicaService<R> {
    async fn dispatch(&self, name: &str, args: String) -> String {
        let result = self.try_dispatch(name, args.into()).await;
        to_wire(result.map(|reply| String::from_utf8_lossy(&reply).into_owned()))
    }

    async fn try_dispatch(&self, name: &str, args: Bytes) -> RpcResult<Bytes> {
        let method = R::method(name).ok_or_else(|| unknown_method(&R::services(), name))?;
        // An invalid call gets its answer even if there is no leader.
        let args = super::checked::<R>(method, args)?;
        if method.is_stream() {
            let state = Self { rsm: self.rsm.clone(), leader: self.leader.clone(), live: self.live.clone() };
            return Box::pin(follow::<R>(Arc::new(state), method, &args)).await;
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
        R::method(name)
    }

    fn services(&self) -> Vec<&'static ServiceDescriptor> {
        R::services()
    }
}
