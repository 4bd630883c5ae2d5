//! The `rsm` methods of a node with replicated services. Cluster clients wrap their calls in them, so each command and
//! query passes through the layers of the server under its own name too.
//!
//! With such layers, the calls of a batch run side by side, each as if it had come alone.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join_all;
use serde_json::value::RawValue;
use traitwire::codegen::WrappedLayers;
use traitwire::sync::Mutex;
use traitwire::{Bytes, Call, CallContext, IDEMPOTENCY_KEY, RpcError, RpcResult};

use super::methods::Methods;
use crate::Caller;
use crate::access::caller_name;
use crate::node::{DynLeaderClient, Request, Route};
use crate::rsm::idempotency::LoggedKey;
use crate::rsm::{DynRsm, Submission};
use crate::services::raft::Member;
use crate::services::replicated::call::{LoggedCall, bytes_of, read_outcome, read_replay, write_outcome, write_replay};
use crate::services::replicated::forward_header::FORWARD;
use crate::services::replicated::key_header::{self, KeyHeader, KeyRules};
use crate::services::rsm::{
    BATCH_REPLY_BYTES, BatchOutcome, BatchReply, CommandOrigin, ForwardArgs, ForwardedCommand, NumberedCommand,
    OverviewArgs, OverviewReply, QueryArgs, QueryBatchArgs, QueryReply, ReadIndexReply, ReplyErr, Rsm, RsmStub,
    SessionReply, SpaceReply, StatusReply, SubmitArgs, SubmitBatchArgs, SubmitReply, Ticket, UnreachablePeer,
    VersionsReply,
};

/// How many queries of a batch are answered at the same time.
const QUERIES_AT_ONCE: usize = 16;

pub(super) struct Layered<S> {
    pub(super) inner: Arc<S>,
    pub(super) rsm: Arc<DynRsm>,
    pub(super) leader: DynLeaderClient,
    pub(super) methods: &'static Methods,
    pub(super) keys: Arc<KeyRules>,
}

impl<S: Rsm> Layered<S> {
    fn is_from_node(&self) -> bool {
        matches!(Caller::current(self.rsm.raft().cluster()), Some(Caller::Node(_)))
    }

    /// A node with a certificate forwards only what its own layers have accepted, from callers that these cannot see.
    fn layers(&self) -> Option<Arc<WrappedLayers>> {
        WrappedLayers::current().filter(|_| !self.is_from_node())
    }

    /// Runs the layers, if there are any, around `submit`.
    async fn submit_through<F: Future<Output = Result<Box<RawValue>, ReplyErr>> + Send>(
        &self,
        command: Box<RawValue>,
        submit: impl Fn(Box<RawValue>) -> F + Send + Sync,
    ) -> Result<Box<RawValue>, ReplyErr> {
        let Some(layers) = self.layers() else { return submit(command).await };
        let call = call_in(self.methods, &command)?;
        let (name, submit, is_replay) = (call.method.clone(), &submit, &AtomicBool::new(false));
        let submit = move |command| async move {
            let (outcome, is_stored) = read_replay(submit(command).await?);
            is_replay.store(is_stored, Ordering::Relaxed);
            Ok(read_outcome(outcome))
        };
        let outcome = write_outcome(&name, through(self.methods, &layers, call, submit).await?.map(text));
        json(if is_replay.load(Ordering::Relaxed) { write_replay(&outcome) } else { outcome })
    }

    /// Runs the command of a cluster client.
    async fn submit_own(&self, args: SubmitArgs, key: Option<&KeyHeader>) -> Result<Box<RawValue>, ReplyErr> {
        let SubmitArgs { ticket, command } = args;
        let submit = move |command: Box<RawValue>| async move {
            let Some(key) = key else { return self.rsm.submit_raw(&command, ticket).await };
            let call = call_in(self.methods, &command)?;
            let key = self.keys.bind(key.clone(), &call.method, &text(call.arguments));
            let caller = caller_name::current(self.rsm.raft().cluster());
            let key = key.map(|key| LoggedKey::new(caller.as_deref(), &key));
            let caller = caller.as_deref();
            self.rsm.submit(Submission { command: &command, checked: None, ticket, caller, key }).await
        };
        self.submit_through(command, submit).await
    }

    /// Takes the command of a cluster client to the leader.
    async fn submit_anywhere(
        &self,
        args: SubmitArgs,
        key: Option<&KeyHeader>,
        context: &CallContext,
    ) -> Result<Box<RawValue>, ReplyErr> {
        let SubmitArgs { ticket, command } = args;
        let submit = move |command: Box<RawValue>| async move {
            let (method, call) = (self.methods.check_command(command.get())?, call_in(self.methods, &command)?);
            let key = key.and_then(|key| self.keys.bind(key.clone(), &call.method, &text(call.arguments)));
            let request = Request { command: &command, method, ticket, key, announce: None };
            // Only the outer call has the headers that the layers of the leader need.
            self.at_leader(context.clone().scope(self.leader.submit(request))).await
        };
        self.submit_through(command, submit).await
    }

    /// Awaits a call that this node forwards. Its error names no leader, which a client would take for a refusal to
    /// forward. Without a leader, the client is better off at another node than waiting here.
    async fn at_leader<T>(&self, call: impl Future<Output = Result<T, ReplyErr>>) -> Result<T, ReplyErr> {
        if self.rsm.raft().status().leader.is_none() {
            return Err(ReplyErr::WrongLeader { leader: None, submitted: false });
        }
        Box::pin(call).await.map_err(|error| match error {
            ReplyErr::WrongLeader { submitted, .. } => ReplyErr::WrongLeader { leader: None, submitted },
            other => other,
        })
    }

    async fn submit_forwarded(&self, forwarded: ForwardedCommand) -> Result<Box<RawValue>, ReplyErr> {
        let (ticket, origin) = (forwarded.ticket, forwarded.origin.as_deref());
        let submit = move |command: Box<RawValue>| async move {
            let sender = self.sender();
            self.rsm.submit(sender.submission(&command, ticket, origin)).await
        };
        self.submit_through(forwarded.command, submit).await
    }

    fn sender(&self) -> Sender {
        if self.is_from_node() { Sender::Node } else { Sender::Other(caller_name::current(self.rsm.raft().cluster())) }
    }

    async fn query_through(&self, layers: &WrappedLayers, question: &RawValue) -> Result<Box<RawValue>, ReplyErr> {
        let ask = |question| async move { Ok(Ok(bytes_of(self.inner.query(QueryArgs { question }).await?.answer))) };
        let answer = through(self.methods, layers, call_in(self.methods, question)?, ask).await?;
        json(text(answer.map_err(ReplyErr::Failed)?))
    }
}

/// Who has sent forwarded commands.
enum Sender {
    /// A node with a certificate, which may name their callers.
    Node,
    /// Anybody else, with the name that the layers have recognized.
    Other(Option<String>),
}

impl Sender {
    fn submission<'a>(
        &'a self,
        command: &'a RawValue,
        ticket: Option<Ticket>,
        origin: Option<&'a CommandOrigin>,
    ) -> Submission<'a> {
        let named = origin.and_then(|origin| origin.caller.as_deref());
        let caller = if let Self::Other(recognized) = self { recognized.as_deref() } else { named };
        // A key must be the same at every node, even if only the follower can recognize its caller.
        let key = origin.and_then(|origin| origin.key.as_ref()).map(|key| LoggedKey::new(caller.or(named), key));
        Submission { command, checked: None, ticket, caller, key }
    }
}

/// The call in a command or a query.
fn call_in(methods: &Methods, logged: &RawValue) -> Result<Call, ReplyErr> {
    let (name, arguments) = LoggedCall::parts(logged.get())?;
    let method = methods.find(name).map_err(|error| ReplyErr::Invalid(error.message().to_owned()))?;
    Ok(Call::new(method.name, arguments.to_owned()))
}

/// Runs the layers around `run`. The outer error says that the method has not given a result.
async fn through<F: Future<Output = Result<RpcResult<Bytes>, ReplyErr>> + Send>(
    methods: &Methods,
    layers: &WrappedLayers,
    call: Call,
    run: impl Fn(Box<RawValue>) -> F + Send + Sync,
) -> Result<RpcResult<Bytes>, ReplyErr> {
    // Layers know only `RpcError`, and the client needs to learn which node leads.
    let ending = Mutex::new(None);
    let (run, noted) = (&run, &ending);
    let finish = move |call: Call| async move {
        let method = call.descriptor.ok_or_else(|| methods.unknown(&call.method))?;
        let result = run(LoggedCall::write(method.name, &call.arguments)?).await;
        *noted.lock() = Some(result.as_ref().map(drop).map_err(Clone::clone));
        result?
    };
    let result = layers.run(call, methods.method, finish).await;
    let ending = ending.lock().take();
    match (result, ending) {
        (Err(error), None | Some(Err(ReplyErr::Failed(_)))) => Err(ReplyErr::Failed(error)),
        (Err(_), Some(Err(error))) => Err(error),
        (result, _) => Ok(result),
    }
}

fn refuse_shared_key() -> RpcResult<()> {
    let has_key = CallContext::current().is_some_and(|context| context.headers.contains_key(&IDEMPOTENCY_KEY));
    if has_key { Err(key_header::covers_many()) } else { Ok(()) }
}

fn text(reply: Bytes) -> String {
    String::from_utf8_lossy(&reply).into_owned()
}

fn json(reply: String) -> Result<Box<RawValue>, ReplyErr> {
    let malformed = |error| ReplyErr::Failed(RpcError::internal(format!("a layer's reply is not JSON: {error}")));
    RawValue::from_string(reply).map_err(malformed)
}

/// The reply to a batch, without the outcomes for which it has no room.
fn bounded(results: Vec<Result<Box<RawValue>, ReplyErr>>) -> BatchReply {
    let mut bytes = 0;
    let outcomes = results.into_iter().map(|result| {
        let outcome = if bytes >= BATCH_REPLY_BYTES { BatchOutcome::Omitted } else { result.into() };
        bytes += outcome.bytes();
        outcome
    });
    BatchReply { outcomes: outcomes.collect() }
}

#[traitwire::async_trait]
impl<S: Rsm> Rsm for Layered<S> {
    async fn submit(&self, args: SubmitArgs) -> Result<SubmitReply, ReplyErr> {
        let context = CallContext::current().unwrap_or_default();
        let key = KeyHeader::read(&context)?;
        let (reply, is_replay) = read_replay(if context.headers.contains_key(&FORWARD) {
            Box::pin(self.submit_anywhere(args, key.as_ref(), &context)).await?
        } else if key.is_some() || self.layers().is_some() {
            Box::pin(self.submit_own(args, key.as_ref())).await?
        } else {
            return self.inner.submit(args).await;
        });
        if is_replay {
            self.rsm.raft().metrics().replays.inc();
            key_header::mark_replay(&context);
        }
        Ok(SubmitReply { reply })
    }

    async fn forward(&self, ForwardArgs { commands }: ForwardArgs) -> Result<BatchReply, ReplyErr> {
        refuse_shared_key()?;
        self.rsm.raft().metrics().forwarded_commands.inc_by(commands.len() as u64);
        if commands.len() == 1 || self.layers().is_some() {
            return Ok(bounded(join_all(commands.into_iter().map(|command| self.submit_forwarded(command))).await));
        }
        let sender = self.sender();
        let mut all: Vec<_> =
            commands.iter().map(|it| sender.submission(&it.command, it.ticket, it.origin.as_deref())).collect();
        Ok(BatchReply { outcomes: self.rsm.submit_all(&mut all).await? })
    }

    async fn query(&self, args: QueryArgs) -> Result<QueryReply, ReplyErr> {
        let Some(layers) = self.layers() else { return self.inner.query(args).await };
        Ok(QueryReply { answer: Box::pin(self.query_through(&layers, &args.question)).await? })
    }

    async fn submit_batch(&self, args: SubmitBatchArgs) -> Result<BatchReply, ReplyErr> {
        refuse_shared_key()?;
        if self.layers().is_none() {
            return self.inner.submit_batch(args).await;
        }
        let SubmitBatchArgs { session, answered_below, commands } = args;
        for NumberedCommand { command, .. } in &commands {
            self.methods.check_command(command.get())?;
        }
        let submitted = commands.into_iter().map(|NumberedCommand { number, command }| {
            let ticket = Some(Ticket { session, number, answered_below });
            self.submit_own(SubmitArgs { ticket, command }, None)
        });
        Ok(bounded(join_all(submitted).await))
    }

    async fn query_batch(&self, args: QueryBatchArgs) -> Result<BatchReply, ReplyErr> {
        let Some(layers) = self.layers() else { return self.inner.query_batch(args).await };
        let mut reply = BatchReply { outcomes: Vec::new() };
        // Answers can be large, and those that wait here count in no limit of the server.
        for questions in args.questions.chunks(QUERIES_AT_ONCE) {
            if reply.outcomes.iter().map(BatchOutcome::bytes).sum::<usize>() >= BATCH_REPLY_BYTES {
                break;
            }
            let asked = questions.iter().map(|question| self.query_through(&layers, question));
            reply.outcomes.extend(bounded(join_all(asked).await).outcomes);
        }
        reply.outcomes.resize(args.questions.len(), BatchOutcome::Omitted);
        Ok(reply)
    }

    async fn open_session(&self) -> Result<SessionReply, ReplyErr> {
        if !CallContext::current().is_some_and(|context| context.headers.contains_key(&FORWARD)) {
            return self.inner.open_session().await;
        }
        let open = |route: Route<RsmStub>| async move {
            match route {
                Route::Local => self.inner.open_session().await,
                Route::Remote(stub) => stub.open_session().await,
            }
        };
        self.at_leader(self.leader.call(0, open)).await
    }

    async fn read_index(&self) -> Result<ReadIndexReply, ReplyErr> {
        self.inner.read_index().await
    }

    async fn status(&self) -> RpcResult<StatusReply> {
        self.inner.status().await
    }

    async fn versions(&self) -> RpcResult<VersionsReply> {
        self.inner.versions().await
    }

    async fn space(&self) -> RpcResult<SpaceReply> {
        self.inner.space().await
    }

    async fn overview(&self, args: OverviewArgs) -> RpcResult<OverviewReply> {
        self.inner.overview(args).await
    }

    async fn probe(&self, members: Vec<Member>) -> RpcResult<Vec<UnreachablePeer>> {
        self.inner.probe(members).await
    }

    async fn retry_timers(&self) -> RpcResult<()> {
        self.inner.retry_timers().await
    }

    async fn reset_date(&self) -> RpcResult<()> {
        self.inner.reset_date().await
    }
}
