//! The methods of replicated services under their own names, which any node answers.

use std::sync::Arc;
use std::time::Duration;

use serde_json::value::RawValue;
use tokio::time::Instant;
use traitwire::codegen::{text, to_wire};
use traitwire::{
    Bytes, CallContext, Code, Executed, Idempotency, MethodDescriptor, RpcError, RpcResult, Server, ServiceDescriptor,
};

use super::Consistency;
use super::follow::{Answer, Followed, LiveQueries, follow};
use super::machine::MachineAccess;
use crate::node::{DynLeaderClient, Request, Route};
use crate::rsm::effects::Effects;
use crate::rsm::{ApplyContext, DynMachine, DynRsm};
use crate::services::replicated::call::{LoggedCall, bytes_of, first_member, read_outcome, read_replay};
use crate::services::replicated::key_header::{self, KeyHeader, KeyRules};
use crate::services::replicated::{retries, ticket_header};
use crate::services::rsm::{QueryArgs, ReplyErr, Rsm as _, RsmStub};

/// A node gives up shortly before the deadline, so that its answer arrives: by at most this part of the time that it
/// has spent, and this pause.
const EARLY_PART: u32 = 8;
const EARLY_PAUSE: Duration = Duration::from_millis(25);

#[derive(Clone)]
pub(super) struct ReplicaService {
    pub(super) rsm: Arc<DynRsm>,
    pub(super) leader: DynLeaderClient,
    pub(super) access: MachineAccess,
    pub(super) live: LiveQueries,
    pub(super) keys: Arc<KeyRules>,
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
        let began = Instant::now();
        // The usual case needs neither retries nor their timer.
        let confirmed = if self.rsm.raft().is_leader() { Some(self.rsm.confirm_query().await) } else { None };
        let answer = match confirmed {
            Some(Ok(())) => self.answer(name, args).await,
            Some(Err(ReplyErr::WrongLeader { .. })) | None => Box::pin(self.query_any_leader(name, args)).await,
            Some(Err(error)) => Err(error),
        };
        answer.map_err(|error| failure(error, began))
    }

    async fn query_any_leader(&self, name: &str, args: &Bytes) -> Result<Bytes, ReplyErr> {
        let _counted = self.leader.count_query();
        let ask = |route: Route<RsmStub>| async move {
            let (rsm, query) = (&self.rsm, (name, args));
            match route {
                Route::Local => rsm.confirm_read().await?,
                // This node has the same state once it has applied the same entries, and need not fetch the answer.
                Route::Remote(_) if self.leader.catches_up_with_others().await => {}
                Route::Remote(stub)
                    if rsm.large().expects(&query) && rsm.catches_up(stub.read_index().await?.index).await => {}
                Route::Remote(stub) => {
                    let question = LoggedCall::write(name, args)?;
                    let answer = bytes_of(stub.query(QueryArgs { question }).await?.answer);
                    rsm.large().note(&query, answer.len());
                    return Ok(answer);
                }
            }
            self.answer(name, args).await
        };
        self.leader.call(0, ask).await
    }

    async fn answer(&self, name: &str, args: &Bytes) -> Result<Bytes, ReplyErr> {
        let look = |cx: &ApplyContext, machine: &dyn DynMachine| (self.access.answer)(machine, cx, name, text(args)?);
        self.rsm.answer(&(name, args), look).await?.flatten().map(Bytes::from).map_err(ReplyErr::Failed)
    }

    /// Answers a query from the state of this node, which may be behind.
    async fn query_locally(&self, name: &str, args: &Bytes) -> RpcResult<Bytes> {
        let problem = self.rsm.raft().problems().own();
        let is_empty = || (self.rsm.applied_index() == 0).then(|| "the node has no state yet".to_owned());
        if let Some(reason) = problem.or_else(is_empty) {
            return Err(RpcError::unavailable(reason).not_executed());
        }
        Ok(self.answer(name, args).await?)
    }

    /// Runs a command whose arguments were checked.
    async fn submit(&self, method: &'static MethodDescriptor, args: &Bytes) -> RpcResult<Bytes> {
        let (context, began) = (CallContext::current().unwrap_or_default(), Instant::now());
        let (command, ticket) = (LoggedCall::write(method.name, args)?, ticket_header::read(&context.headers)?);
        let arguments = || first_member(command.get()).expect("it was just written").1;
        let key = KeyHeader::read(&context)?.and_then(|key| self.keys.bind(key, method.name, arguments()));
        let may_be_retried = key.is_some() || ticket.is_some() || method.idempotency != Idempotency::None;
        if !may_be_retried && retries::is_retry(&context) {
            Box::pin(self.check_retry(&command)).await?;
        }
        let announce = (!may_be_retried).then_some(&context);
        let request = Request { command: &command, method: Some(method.name), ticket, key, announce };
        let outcome = self.leader.submit(request).await.map_err(|error| {
            context.allow_retries();
            let error = failure(error, began);
            // The application sees only the status of the last attempt.
            if may_be_retried && retries::is_retry(&context) { error.maybe_executed() } else { error }
        })?;
        let (outcome, is_replay) = read_replay(outcome);
        if is_replay {
            self.rsm.raft().metrics().replays.inc();
            key_header::mark_replay(&context);
        }
        read_outcome(outcome)
    }

    async fn check_retry(&self, command: &RawValue) -> RpcResult<()> {
        let began = Instant::now();
        self.leader.catch_up().await.map_err(|error| failure(error, began).maybe_executed())?;
        if self.rsm.may_have_run(command).await { Err(retries::refusal()) } else { Ok(()) }
    }
}

/// gRPC callers expect `deadline_exceeded` once their time is used up, and take `unavailable` as a reason to retry.
fn failure(error: ReplyErr, began: Instant) -> RpcError {
    let (is_of_method, error) = (matches!(error, ReplyErr::Failed(_)), RpcError::from(error));
    let deadline =
        CallContext::current().filter(|it| it.headers.contains_key("grpc-timeout")).and_then(|it| it.deadline);
    let is_late = deadline.is_some_and(|end| end <= Instant::now() + began.elapsed() / EARLY_PART + EARLY_PAUSE);
    if is_of_method || !is_late || error.code() != Code::Unavailable {
        return error;
    }
    let late = RpcError::deadline_exceeded(error.message());
    if error.executed() == Executed::No { late.not_executed() } else { late }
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
            // Boxed, or every query would allocate and copy room for it.
            return Box::pin(self.submit(method, &args)).await;
        }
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
