//! The `rsm` methods of a node with replicated services. Cluster clients wrap their calls in them, so each command and
//! query passes through the layers of the server under its own name too.
//!
//! With such layers, the calls of a batch run side by side, each as if it had come alone.

use std::sync::Arc;

use futures_util::future::join_all;
use serde_json::value::RawValue;
use traitwire::codegen::WrappedLayers;
use traitwire::sync::Mutex;
use traitwire::{Bytes, Call, RpcError, RpcResult};

use super::methods::Methods;
use crate::Caller;
use crate::services::replicated::call::{LoggedCall, bytes_of, read_outcome, write_outcome};
use crate::services::rsm::{
    BATCH_REPLY_BYTES, BatchOutcome, BatchReply, NumberedCommand, QueryArgs, QueryBatchArgs, QueryReply,
    ReadIndexReply, ReplyErr, Rsm, SessionReply, SpaceReply, StatusReply, SubmitArgs, SubmitBatchArgs, SubmitReply,
    Ticket, VersionsReply,
};

/// How many queries of a batch are answered at the same time.
const QUERIES_AT_ONCE: usize = 16;

pub(super) struct Layered<S> {
    inner: Arc<S>,
    cluster: String,
    methods: &'static Methods,
}

impl<S: Rsm> Layered<S> {
    pub(super) fn new(inner: Arc<S>, cluster: &str, methods: &'static Methods) -> Self {
        Self { inner, cluster: cluster.to_owned(), methods }
    }

    /// A node with a certificate forwards only what its own layers have accepted, from callers that these cannot see.
    fn layers(&self) -> Option<Arc<WrappedLayers>> {
        WrappedLayers::current().filter(|_| !matches!(Caller::current(&self.cluster), Some(Caller::Node(_))))
    }

    async fn submit_through(&self, layers: &WrappedLayers, args: SubmitArgs) -> Result<Box<RawValue>, ReplyErr> {
        let (call, ticket) = (call_in(self.methods, &args.command)?, args.ticket);
        let name = call.method.clone();
        let submit =
            |command| async move { Ok(read_outcome(self.inner.submit(SubmitArgs { ticket, command }).await?.reply)) };
        let result = through(self.methods, layers, call, submit).await?;
        json(write_outcome(&name, result.map(text)))
    }

    async fn query_through(&self, layers: &WrappedLayers, question: &RawValue) -> Result<Box<RawValue>, ReplyErr> {
        let ask = |question| async move { Ok(Ok(bytes_of(self.inner.query(QueryArgs { question }).await?.answer))) };
        let answer = through(self.methods, layers, call_in(self.methods, question)?, ask).await?;
        json(text(answer.map_err(ReplyErr::Failed)?))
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
        let Some(layers) = self.layers() else { return self.inner.submit(args).await };
        Ok(SubmitReply { reply: Box::pin(self.submit_through(&layers, args)).await? })
    }

    async fn query(&self, args: QueryArgs) -> Result<QueryReply, ReplyErr> {
        let Some(layers) = self.layers() else { return self.inner.query(args).await };
        Ok(QueryReply { answer: Box::pin(self.query_through(&layers, &args.question)).await? })
    }

    async fn submit_batch(&self, args: SubmitBatchArgs) -> Result<BatchReply, ReplyErr> {
        let Some(layers) = self.layers() else { return self.inner.submit_batch(args).await };
        let SubmitBatchArgs { session, answered_below, commands } = args;
        for NumberedCommand { command, .. } in &commands {
            self.methods.check_command(command.get())?;
        }
        let submitted = commands.into_iter().map(|NumberedCommand { number, command }| {
            let ticket = Some(Ticket { session, number, answered_below });
            self.submit_through(&layers, SubmitArgs { ticket, command })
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
        self.inner.open_session().await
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

    async fn retry_timers(&self) -> RpcResult<()> {
        self.inner.retry_timers().await
    }

    async fn reset_date(&self) -> RpcResult<()> {
        self.inner.reset_date().await
    }
}
