//! The `rsm` methods of a node with replicated services. Cluster clients wrap their calls in them, so each command and
//! query passes through the layers of the server under its own name too.
//!
//! An *outcome* is its reply or its error as JSON: see `write_outcome`.
//!
//! With such layers, the calls of a batch run side by side, each as if it had come alone.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::value::RawValue;
use traitwire::codegen::WrappedLayers;
use traitwire::sync::Mutex;
use traitwire::{Bytes, Call, CallContext, IDEMPOTENCY_KEY, RpcError, RpcResult, find_header};
use traitwire_raft_client::replicated::call::{
    LoggedCall, bytes_of, mark_replayed_error, read_outcome, read_replay, write_outcome, write_replay,
};
use traitwire_raft_client::replicated::forward_header::FORWARD;

use super::methods::Methods;
use crate::Caller;
use crate::access::caller_name;
use crate::node::{DynLeaderClient, Request, Route};
use crate::rsm::idempotency::LoggedKey;
use crate::rsm::{BatchRoom, DynRsm, Submission};
use crate::services::raft::Member;
use crate::services::replicated::key_header::{self, KeyHeader};
use crate::services::replicated::key_rules::{BoundKey, KeyRules, submit_with};
use crate::services::rsm::{
    BatchOutcome, BatchReply, CommandOrigin, DropKeysArgs, ForwardArgs, ForwardedCommand, KeyHolder, KeyHoldersReply,
    NumberedCommand, OverviewArgs, OverviewReply, PauseArgs, QueryArgs, QueryBatchArgs, QueryReply, ReadIndexReply,
    ReplyErr, Rsm, RsmStub, SessionReply, StatusReply, SubmitArgs, SubmitBatchArgs, SubmitReply, Ticket,
    UnreachablePeer, VersionsReply,
};

/// How many queries of a batch are answered at the same time.
const QUERIES_AT_ONCE: usize = 16;

/// Wraps `inner`, the node's own `rsm` service, and adds layers (middleware), idempotency keys and forwarding.
pub(super) struct Layered<S> {
    pub(super) inner: Arc<S>,
    pub(super) rsm: Arc<DynRsm>,
    pub(super) leader: DynLeaderClient,
    pub(super) methods: &'static Methods,
    pub(super) keys: Arc<KeyRules>,
}

impl<S: Rsm> Layered<S> {
    /// Whether the current call comes with the certificate of a node of this cluster.
    fn is_from_node(&self) -> bool {
        matches!(Caller::current(self.rsm.raft().cluster()), Some(Caller::Node(_)))
    }

    /// The layers that the calls inside the current call must pass, if the server has any.
    fn layers(&self) -> Option<Arc<WrappedLayers>> {
        let layers = WrappedLayers::current()?;
        // A node with a certificate forwards only what its own layers have accepted, from callers that these cannot
        // see.
        if self.is_from_node() { None } else { Some(layers) }
    }

    /// Passes `command` through the layers, if there are any, to the function `submit`, which runs it. Returns the
    /// outcome as the layers have left it.
    async fn submit_through_layers<F: Future<Output = Result<Box<RawValue>, ReplyErr>> + Send>(
        &self,
        command: Box<RawValue>,
        submit: impl Fn(Box<RawValue>) -> F + Send + Sync,
    ) -> Result<Box<RawValue>, ReplyErr> {
        let Some(layers) = self.layers() else { return submit(command).await };
        let call = call_in(self.methods, &command)?;
        let method = call.method.clone();
        // Layers see the plain result of the method. So the outcome is unwrapped for them and wrapped again afterwards,
        // and this flag remembers whether it was a replay for an idempotency key.
        let is_replay = &AtomicBool::new(false);
        let submit = &submit;
        let submit_and_unwrap = move |command| async move {
            let (outcome, is_replayed) = read_replay(submit(command).await?);
            is_replay.store(is_replayed, Ordering::Relaxed);
            Ok(read_outcome(outcome))
        };
        let result = run_layers(self.methods, &layers, call, submit_and_unwrap).await?;
        let mut outcome = write_outcome(&method, result.map(into_text));
        if is_replay.load(Ordering::Relaxed) {
            outcome = write_replay(&outcome);
        }
        into_json(outcome)
    }

    /// Adds a hash of the command to its key, if it has one, so that a reuse for another command is detected.
    fn bind(&self, key: Option<&KeyHeader>, command: &RawValue) -> Result<Option<BoundKey>, ReplyErr> {
        let Some(key) = key else { return Ok(None) };
        let call = call_in(self.methods, command)?;
        Ok(self.keys.bind(key.clone(), &call.method, &into_text(call.arguments)))
    }

    /// Runs the command of a cluster client at this node, which must lead, and returns its outcome. With an idempotency
    /// `key`, that may be the stored outcome of an earlier call, which `read_replay` recognizes.
    async fn submit_here(&self, args: SubmitArgs, key: Option<&KeyHeader>) -> Result<Box<RawValue>, ReplyErr> {
        let SubmitArgs { ticket: request_id, command } = args;
        let submit = move |command: Box<RawValue>| async move {
            let caller = caller_name::current(self.rsm.raft().cluster());
            let caller = caller.as_deref();
            let submitted = submit_with(self.bind(key, &command)?, |key| {
                let key = key.map(|key| LoggedKey::new(caller, &key));
                // With `checked: None`, the node checks the command before it enters the log.
                self.rsm.submit(Submission { command: &command, checked: None, request_id, caller, key })
            });
            submitted.await
        };
        self.submit_through_layers(command, submit).await
    }

    /// Takes the command of a cluster client to the leader, which the client cannot reach itself.
    async fn submit_at_leader(
        &self,
        args: SubmitArgs,
        key: Option<&KeyHeader>,
        context: &CallContext,
    ) -> Result<Box<RawValue>, ReplyErr> {
        let SubmitArgs { ticket: request_id, command } = args;
        let submit = move |command: Box<RawValue>| async move {
            let method = self.methods.check_command(command.get())?;
            let request = |key| Request { command: &command, method, request_id, key, announce: None };
            let submitted = submit_with(self.bind(key, &command)?, |key| self.leader.submit(request(key)));
            // Only the outer call has the headers that the layers of the leader need.
            self.await_forwarded(context.clone().scope(submitted)).await
        };
        self.submit_through_layers(command, submit).await
    }

    /// Awaits a call that this node forwards to the leader. Fails at once if no leader is known, because the client is
    /// better off at another node than waiting here.
    ///
    /// The error never names a leader, because a client of release 0.1.6 would take that for a refusal to forward.
    async fn await_forwarded<T>(&self, call: impl Future<Output = Result<T, ReplyErr>>) -> Result<T, ReplyErr> {
        if self.rsm.raft().status().leader.is_none() {
            return Err(ReplyErr::WrongLeader { leader: None, submitted: false });
        }
        Box::pin(call).await.map_err(|error| match error {
            ReplyErr::WrongLeader { submitted, .. } => ReplyErr::WrongLeader { leader: None, submitted },
            other => other,
        })
    }

    /// Runs a command that a follower has forwarded to this node.
    async fn submit_forwarded(&self, forwarded: ForwardedCommand) -> Result<Box<RawValue>, ReplyErr> {
        let request_id = forwarded.ticket;
        let origin = forwarded.origin.as_deref();
        let submit = move |command: Box<RawValue>| async move {
            let forwarder = self.forwarder();
            self.rsm.submit(forwarder.submission(&command, request_id, origin)).await
        };
        self.submit_through_layers(forwarded.command, submit).await
    }

    /// Who has sent the current call of `rsm.forward`.
    fn forwarder(&self) -> Forwarder {
        if self.is_from_node() {
            Forwarder::Node
        } else {
            Forwarder::Other(caller_name::current(self.rsm.raft().cluster()))
        }
    }

    /// Answers a query inside the layers.
    async fn query_through_layers(
        &self,
        layers: &WrappedLayers,
        question: &RawValue,
    ) -> Result<Box<RawValue>, ReplyErr> {
        let ask = |question| async move {
            let reply = self.inner.query(QueryArgs { question }).await?;
            // The inner result is that of the method. Its error has left through the `?` above, as `Failed`.
            Ok(Ok(bytes_of(reply.answer)))
        };
        let answer = run_layers(self.methods, layers, call_in(self.methods, question)?, ask).await?;
        into_json(into_text(answer.map_err(ReplyErr::Failed)?))
    }
}

/// Who has sent forwarded commands.
enum Forwarder {
    /// A node with a certificate, which may name their callers.
    Node,
    /// Anybody else, with the name that the layers have recognized.
    Other(Option<String>),
}

impl Forwarder {
    /// Prepares a forwarded command for the log. The command runs as the caller that `origin` names only if a node has
    /// forwarded it. Otherwise it runs as the sender, if this node has recognized one.
    fn submission<'a>(
        &'a self,
        command: &'a RawValue,
        request_id: Option<Ticket>,
        origin: Option<&'a CommandOrigin>,
    ) -> Submission<'a> {
        let named = origin.and_then(|origin| origin.caller.as_deref());
        let caller = match self {
            Self::Node => named,
            Self::Other(recognized) => recognized.as_deref(),
        };
        // An idempotency key is stored with its caller, and must match whichever node a retry reaches. So if only the
        // follower has recognized the caller, the name in `origin` is used for the key, though not for the command.
        let key = origin.and_then(|origin| origin.key.as_ref()).map(|key| LoggedKey::new(caller.or(named), key));
        Submission { command, checked: None, request_id, caller, key }
    }
}

/// The call in a command or a query.
fn call_in(methods: &Methods, logged: &RawValue) -> Result<Call, ReplyErr> {
    let (name, arguments) = LoggedCall::parts(logged.get())?;
    let method = methods.find(name).map_err(|error| ReplyErr::Invalid(error.message().to_owned()))?;
    Ok(Call::new(method.name, arguments.to_owned()))
}

/// Runs the layers around `run`, which takes the call in the form of the log.
///
/// The inner result is that of the method, as the layers have left it. The outer error says that the method has not
/// given a result: a layer has refused the call, or the node could not run it.
async fn run_layers<F: Future<Output = Result<RpcResult<Bytes>, ReplyErr>> + Send>(
    methods: &Methods,
    layers: &WrappedLayers,
    call: Call,
    run: impl Fn(Box<RawValue>) -> F + Send + Sync,
) -> Result<RpcResult<Bytes>, ReplyErr> {
    // Layers know only `RpcError`, and the client needs to learn which node leads. So the node's own error is noted
    // beside them. The value stays `None` if no layer passes the call on, and is `Ok` once the method has a result.
    let node_result = &Mutex::new(None);
    let run = &run;
    let innermost = move |call: Call| async move {
        let method = call.descriptor.ok_or_else(|| methods.unknown(&call.method))?;
        let result = run(LoggedCall::write(method.name, &call.arguments)?).await;
        *node_result.lock() = match &result {
            Ok(_) => Some(Ok(())),
            Err(error) => Some(Err(error.clone())),
        };
        result?
    };
    let layers_error = match layers.run(call, methods.method, innermost).await {
        Ok(reply) => return Ok(Ok(reply)),
        Err(error) => error,
    };
    match node_result.lock().take() {
        // The method has run, so the error is its own, or one that a layer has made of its result.
        Some(Ok(())) => Ok(Err(layers_error)),
        // A layer has refused the call, or has seen a plain `RpcError` and may have replaced it.
        None | Some(Err(ReplyErr::Failed(_))) => Err(ReplyErr::Failed(layers_error)),
        // The node could not run the call. Its own error says more, such as who leads.
        Some(Err(node_error)) => Err(node_error),
    }
}

/// Refuses a batch that has an idempotency key in its headers, because a key belongs to a single command.
fn refuse_shared_key() -> RpcResult<()> {
    let has_key =
        CallContext::current().is_some_and(|context| find_header(&context.headers, &IDEMPOTENCY_KEY).is_some());
    if has_key { Err(key_header::covers_many()) } else { Ok(()) }
}

fn into_text(reply: Bytes) -> String {
    String::from_utf8_lossy(&reply).into_owned()
}

/// Checks that a reply is still JSON after the layers, which may have replaced it.
fn into_json(reply: String) -> Result<Box<RawValue>, ReplyErr> {
    let malformed = |error| ReplyErr::Failed(RpcError::internal(format!("a layer's reply is not JSON: {error}")));
    RawValue::from_string(reply).map_err(malformed)
}

/// The reply to a batch whose commands run side by side.
async fn batch_reply(submitted: impl Iterator<Item: Future<Output = Result<Box<RawValue>, ReplyErr>>>) -> BatchReply {
    BatchReply { outcomes: BatchRoom::default().join(submitted).await }
}

#[traitwire::async_trait]
impl<S: Rsm> Rsm for Layered<S> {
    /// Forwards the command to the leader if a header asks for that, and otherwise runs it here. If the reply is the
    /// stored one of an idempotency key, a response header says so.
    async fn submit(&self, args: SubmitArgs) -> Result<SubmitReply, ReplyErr> {
        let context = CallContext::current().unwrap_or_default();
        let key = KeyHeader::read(&context)?;
        // The first two futures are boxed, so that they do not enlarge the future of a call that needs neither.
        let outcome = if find_header(&context.headers, &FORWARD).is_some() {
            Box::pin(self.submit_at_leader(args, key.as_ref(), &context)).await?
        } else if key.is_some() || self.layers().is_some() {
            Box::pin(self.submit_here(args, key.as_ref())).await?
        } else {
            return self.inner.submit(args).await;
        };
        let (mut reply, is_replay) = read_replay(outcome);
        if is_replay {
            reply = mark_replayed_error(reply);
            self.rsm.raft().metrics().replays.inc();
            key_header::announce_stored_reply(&context);
        }
        Ok(SubmitReply { reply })
    }

    async fn forward(&self, ForwardArgs { commands }: ForwardArgs) -> Result<BatchReply, ReplyErr> {
        // An idempotency key belongs to a single command, so a batch must have none in its headers.
        refuse_shared_key()?;
        self.rsm.raft().metrics().forwarded_commands.inc_by(commands.len() as u64);
        // Layers must see each command alone, and a single one gains nothing from a batch.
        if commands.len() == 1 || self.layers().is_some() {
            let submitted = commands.into_iter().map(|command| self.submit_forwarded(command));
            return Ok(batch_reply(submitted).await);
        }
        // Without layers, the commands enter the log together.
        let forwarder = self.forwarder();
        let mut submissions: Vec<_> = commands
            .iter()
            .map(|forwarded| forwarder.submission(&forwarded.command, forwarded.ticket, forwarded.origin.as_deref()))
            .collect();
        Ok(BatchReply { outcomes: self.rsm.submit_all(&mut submissions).await? })
    }

    async fn query(&self, args: QueryArgs) -> Result<QueryReply, ReplyErr> {
        let Some(layers) = self.layers() else { return self.inner.query(args).await };
        Ok(QueryReply { answer: Box::pin(self.query_through_layers(&layers, &args.question)).await? })
    }

    async fn submit_batch(&self, args: SubmitBatchArgs) -> Result<BatchReply, ReplyErr> {
        // An idempotency key belongs to a single command, so a batch must have none in its headers.
        refuse_shared_key()?;
        if self.layers().is_none() {
            return self.inner.submit_batch(args).await;
        }
        let SubmitBatchArgs { session, answered_below, commands } = args;
        // One invalid command fails the batch before any has run.
        for NumberedCommand { command, .. } in &commands {
            self.methods.check_command(command.get())?;
        }
        let submitted = commands.into_iter().map(|NumberedCommand { number, command }| {
            let request_id = Some(Ticket { session, number, answered_below });
            self.submit_here(SubmitArgs { ticket: request_id, command }, None)
        });
        Ok(batch_reply(submitted).await)
    }

    async fn query_batch(&self, args: QueryBatchArgs) -> Result<BatchReply, ReplyErr> {
        let Some(layers) = self.layers() else { return self.inner.query_batch(args).await };
        let mut reply = BatchReply { outcomes: Vec::new() };
        let mut room = BatchRoom::default();
        for questions in args.questions.chunks(QUERIES_AT_ONCE) {
            if room.is_full() {
                break;
            }
            let asked = questions.iter().map(|question| self.query_through_layers(&layers, question));
            reply.outcomes.extend(room.join(asked).await);
        }
        // The client repeats the queries for which the reply had no room.
        reply.outcomes.resize(args.questions.len(), BatchOutcome::Omitted);
        Ok(reply)
    }

    async fn open_session(&self) -> Result<SessionReply, ReplyErr> {
        let asks_to_forward =
            CallContext::current().is_some_and(|context| find_header(&context.headers, &FORWARD).is_some());
        if !asks_to_forward {
            return self.inner.open_session().await;
        }
        let open = |route: Route<RsmStub>| async move {
            match route {
                Route::Local => self.inner.open_session().await,
                Route::Remote(stub) => stub.open_session().await,
            }
        };
        // The 0 is the size of the command, by which the time limit grows.
        self.await_forwarded(self.leader.call(0, open)).await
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

    async fn overview(&self, args: OverviewArgs) -> RpcResult<OverviewReply> {
        self.inner.overview(args).await
    }

    async fn probe(&self, members: Vec<Member>) -> RpcResult<Vec<UnreachablePeer>> {
        self.inner.probe(members).await
    }

    async fn key_holders(&self) -> RpcResult<KeyHoldersReply> {
        self.inner.key_holders().await
    }

    async fn drop_keys(&self, args: DropKeysArgs) -> RpcResult<KeyHolder> {
        self.inner.drop_keys(args).await
    }

    async fn retry_timers(&self) -> RpcResult<()> {
        self.inner.retry_timers().await
    }

    async fn reset_date(&self) -> RpcResult<()> {
        self.inner.reset_date().await
    }

    async fn pause(&self, args: PauseArgs) -> RpcResult<()> {
        self.inner.pause(args).await
    }
}
