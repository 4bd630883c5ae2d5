//! The methods of replicated services under their own names, which any node answers.

use std::sync::Arc;
use std::time::Duration;

use serde_json::value::RawValue;
use tokio::time::Instant;
use traitwire::codegen::{text, to_wire};
use traitwire::{
    Bytes, CallContext, Code, Executed, Idempotency, MethodDescriptor, RpcError, RpcResult, Server, ServiceDescriptor,
};
use traitwire_raft_client::replicated::call::{LoggedCall, bytes_of, first_member, read_outcome, read_replay};
use traitwire_raft_client::replicated::ticket_header;

use super::Consistency;
use super::follow::{StreamSource, follow};
use super::live::{CallerName, LiveQueries, QueryAnswer, QuerySource};
use super::machine::MachineAccess;
use crate::access::caller_name;
use crate::node::{DynLeaderClient, Request, Route};
use crate::rsm::effects::Effects;
use crate::rsm::{ApplyContext, DynMachine, DynRsm};
use crate::services::replicated::key_header;
use crate::services::replicated::key_rules::{KeyRules, submit_with};
use crate::services::replicated::retries;
use crate::services::rsm::{QueryArgs, ReplyErr, Rsm as _, RsmStub};
use tokio::sync::watch;

/// Shorter arguments are quick to check whatever their shape, and are not worth reading the clock.
const SLOW_CHECK_BYTES: usize = 256;

/// A node gives up shortly before the deadline, so that its answer arrives: by at most this part of the time that it
/// has spent, and this pause.
const EARLY_PART: u32 = 8;
const EARLY_PAUSE: Duration = Duration::from_millis(25);

/// Serves replicated services at a node: takes commands to the leader, and answers queries and streams.
#[derive(Clone)]
pub(super) struct ReplicaService {
    pub(super) rsm: Arc<DynRsm>,
    pub(super) leader: DynLeaderClient,
    pub(super) access: MachineAccess,
    pub(super) live: LiveQueries,
    pub(super) keys: Arc<KeyRules>,
}

#[traitwire::async_trait]
impl StreamSource for ReplicaService {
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

    async fn answer_query(&self, name: &str, arguments: Bytes) -> RpcResult<Bytes> {
        self.query(name, &arguments).await
    }

    async fn outdated(&self) -> RpcError {
        self.leader.outdated().await
    }
}

impl QuerySource for ReplicaService {
    fn changes(&self) -> watch::Receiver<u64> {
        self.rsm.effects().changes()
    }

    fn current_caller(&self) -> CallerName {
        caller_name::current(self.rsm.raft().cluster()).map(Arc::from)
    }

    fn try_answer(&self, method: &str, arguments: &str, caller: &CallerName) -> Option<QueryAnswer> {
        let (answer, is_personal, has_read_time) = self.rsm.try_peek_for(caller.clone(), |cx, machine| {
            let answer = (self.access.answer)(machine, cx, method, arguments);
            (answer, cx.has_read_caller(), cx.has_read_time())
        })?;
        // The answer is encoded without the lock of the state, because that can take long.
        // `write` is the function that encodes it.
        let json = answer.flatten().and_then(|mut write| write(String::new())).map(Bytes::from);
        Some(QueryAnswer { json, is_personal, has_read_time })
    }
}

impl ReplicaService {
    /// Answers a query from a state that has every command acknowledged before this call.
    async fn query(&self, name: &str, args: &Bytes) -> RpcResult<Bytes> {
        let began = Instant::now();
        // Usually this node leads, and then needs neither retries nor their timer.
        // `confirm_query` waits until a quorum has confirmed that, and the state has all that is committed.
        let confirmed = if self.rsm.raft().is_leader() { Some(self.rsm.confirm_query().await) } else { None };
        let answer = match confirmed {
            Some(Ok(())) => self.answer(name, args).await,
            Some(Err(ReplyErr::WrongLeader { .. })) | None => Box::pin(self.query_any_leader(name, args)).await,
            Some(Err(error)) => Err(error),
        };
        answer.map_err(|error| error_for_caller(error, began))
    }

    /// Answers a query from a state that has every command acknowledged before this call, whichever node leads. This
    /// node answers if it leads or can catch up cheaply, and otherwise the leader does. Retries while that is safe.
    async fn query_any_leader(&self, name: &str, args: &Bytes) -> Result<Bytes, ReplyErr> {
        // Queries share a request for the read index only if many are under way, so each one is counted.
        let _count_guard = self.leader.count_query();
        let ask = |route: Route<RsmStub>| async move {
            match route {
                Route::Local => self.rsm.confirm_read().await?,
                Route::Remote(stub) => {
                    // This node has the same state once it has applied the same entries, and need not fetch the answer.
                    // That pays if many queries share the read index, or if the answer is large.
                    let mut is_current = self.leader.catch_up_by_shared_read().await;
                    // `expects` says whether the last answer to this query was large, as `note` below has recorded.
                    if !is_current && self.rsm.large().expects(&(name, args)) {
                        let read_index = self.leader.read_index_from(&stub).await?;
                        is_current = self.rsm.catches_up(read_index).await;
                    }
                    if !is_current {
                        let question = LoggedCall::write(name, args)?;
                        let answer = bytes_of(stub.query(QueryArgs { question }).await?.answer);
                        self.rsm.large().note(&(name, args), answer.len());
                        return Ok(answer);
                    }
                }
            }
            self.answer(name, args).await
        };
        // The 0 is the size of the command, by which the time limit grows. A query has none.
        self.leader.call(0, ask).await
    }

    /// Runs a query on the state of this node as it is. The caller makes sure that it is recent enough.
    async fn answer(&self, name: &str, args: &Bytes) -> Result<Bytes, ReplyErr> {
        let look = |cx: &ApplyContext, machine: &dyn DynMachine| (self.access.answer)(machine, cx, name, text(args)?);
        // `None` says that it is in no batch. The `?` takes the node's error. The flattened ones are those of an
        // invalid call and of the method.
        self.rsm.answer(&(name, args), None, look).await?.flatten().map(Bytes::from).map_err(ReplyErr::Failed)
    }

    /// Answers a query from the state of this node, which may be behind. Fails if the node has no state yet, or has a
    /// problem that keeps it from taking part in its cluster.
    async fn query_locally(&self, name: &str, args: &Bytes) -> RpcResult<Bytes> {
        if let Some(problem) = self.rsm.raft().problems().own() {
            return Err(RpcError::unavailable(problem).not_executed());
        }
        if self.rsm.applied_index() == 0 {
            return Err(RpcError::unavailable("the node has no state yet").not_executed());
        }
        Ok(self.answer(name, args).await?)
    }

    /// Takes a command whose arguments were checked to the leader, and returns its reply. If that is the stored reply
    /// of an idempotency key, a response header says so.
    async fn submit(&self, method: &'static MethodDescriptor, args: &Bytes) -> RpcResult<Bytes> {
        let context = CallContext::current().unwrap_or_default();
        let began = Instant::now();
        let command = LoggedCall::write(method.name, args)?;
        let request_id = ticket_header::read(&context.headers)?;
        let (_, arguments) = first_member(command.get()).expect("it was just written");
        let key = self.keys.find(&context, method.name, arguments)?;
        // `bind` adds a hash of the call to the key, so that its reuse for another call is detected.
        let key = key.and_then(|key| self.keys.bind(key, method.name, arguments));
        // A retry is safe with an idempotency key, with a request id, or for an idempotent method.
        let may_be_retried = key.is_some() || request_id.is_some() || method.idempotency != Idempotency::None;
        // gRPC clients mark their own retries. An unsafe one is refused if an earlier attempt may have taken effect.
        if !may_be_retried && retries::is_retry(&context) {
            Box::pin(self.check_retry(&command)).await?;
        }
        // A gRPC client does not retry once it has the response headers. So if a retry would be unsafe, those leave
        // before the command can take effect.
        let announce = if may_be_retried { None } else { Some(&context) };
        let has_key = key.is_some();
        let request = |key| Request { command: &command, method: Some(method.name), request_id, key, announce };
        let outcome = submit_with(key, |key| self.leader.submit(request(key))).await.map_err(|error| {
            // This lets a gRPC client retry after the error, but only if the call has an idempotency key.
            context.allow_retries();
            let error = error_for_caller(error, began);
            // The application sees only the status of the last attempt, and an earlier one may have taken effect.
            if may_be_retried && retries::is_retry(&context) { error.maybe_executed() } else { error }
        })?;
        let (outcome, is_replay) = read_replay(outcome);
        if is_replay {
            self.rsm.raft().metrics().replays.inc();
            key_header::announce_stored_reply(&context);
        }
        read_outcome(outcome).map_err(|error| error.replayed_if(is_replay).settled_if(has_key))
    }

    /// Refuses the retry of a command without a key or a request id, if an earlier attempt may have taken effect.
    async fn check_retry(&self, command: &RawValue) -> RpcResult<()> {
        let began = Instant::now();
        // Once this node has caught up, an earlier attempt that has run is among its recent commands.
        self.leader.catch_up().await.map_err(|error| error_for_caller(error, began).maybe_executed())?;
        if self.rsm.may_have_run(command).await { Err(retries::refusal()) } else { Ok(()) }
    }
}

/// The error for a call that began at `began`. It is `deadline_exceeded` instead of `unavailable` if the node has given
/// up at the deadline of a gRPC caller: those expect that code, and take `unavailable` as a reason to retry.
fn error_for_caller(error: ReplyErr, began: Instant) -> RpcError {
    let is_of_method = matches!(error, ReplyErr::Failed(_));
    let error = RpcError::from(error);
    if is_of_method || error.code() != Code::Unavailable || !is_at_grpc_deadline(began) {
        return error;
    }
    let late = RpcError::deadline_exceeded(error.message());
    if error.executed() == Executed::No { late.not_executed() } else { late }
}

/// Whether the current call has a gRPC deadline, and is so close to it that the node gives up.
fn is_at_grpc_deadline(began: Instant) -> bool {
    let Some(context) = CallContext::current() else { return false };
    let Some(deadline) = context.deadline else { return false };
    let margin = began.elapsed() / EARLY_PART + EARLY_PAUSE;
    context.headers.contains_key("grpc-timeout") && deadline <= Instant::now() + margin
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
        let args = if args.len() < SLOW_CHECK_BYTES {
            methods.checked(method, args)?
        } else {
            // The commands of a batch or a WebSocket enter the log in the order of their arrival.
            let keeps_order =
                || !method.is_read_only() && CallContext::current().is_some_and(|call| call.shares_headers());
            self.rsm.check_in_turn(method.name, keeps_order, || methods.checked(method, args)).await??
        };
        if method.is_stream() {
            return Box::pin(follow(Arc::new(self.clone()), methods, method, &args)).await;
        }
        if !method.is_read_only() {
            // Boxed, or every query would allocate and copy room for it.
            return Box::pin(self.submit(method, &args)).await;
        }
        // This is `None` outside a call. The default is a linearizable read.
        let consistency = CallContext::read_headers(Consistency::from_headers);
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
