//! Gathers the concurrent commands, or queries, for one node into batches.
//!
//! A batch is only a shortcut. A caller whose batch the node refuses, or whose outcome it omits, makes a call of its
//! own. So an invalid or forbidden command does not fail its neighbours.
//!
//! Each command of a batch has its own request id, entry and revision, and keeps the request id when it is sent again
//! alone. As with a lost reply, its outcome is unknown if the session has expired by then.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde_json::value::RawValue;
use tokio::sync::oneshot;
use tokio::time::Instant;
use traitwire::log::Excerpt;
use traitwire::sync::Mutex;
use traitwire::task::after_others;
use traitwire::{Bytes, RpcError};

use crate::replicated::call::{bytes_of, member};
use crate::services::rsm::{
    BATCH_ITEMS_MAX, BatchOutcome, BatchReply, CommandOrigin, ForwardArgs, ForwardedCommand, NumberedCommand,
    QueryBatchArgs, QueryReply, ReplyErr, Rsm as _, RsmStub, SubmitArgs, SubmitBatchArgs, Ticket,
};

/// With fewer calls under way, a batch costs more than it saves.
const CONCURRENT_CALLS_MIN: usize = 4;

/// The calls under way are spread over this many batches, so that the client works on one while the nodes work on the
/// other.
const WAVES: usize = 2;

/// Calls are not spread over smaller batches than this. A node syncs the commands of a batch together, so smaller ones
/// would save no time and cost more syncs.
pub(super) const BATCH_CALLS_MIN: usize = 32;

/// The greatest size of a batch, which is small enough for a WebSocket.
const BATCH_BYTES_MAX: usize = 30 << 10;

/// The size of the JSON around an item.
const ITEM_OVERHEAD_BYTES: usize = 32;

/// A larger command or query is sent alone.
const ITEM_BYTES_MAX: usize = 4 << 10;

/// How long calls are sent alone after a node has refused a batch or omitted an outcome.
const PAUSE: Duration = Duration::from_secs(1);

/// One attempt at the node that is believed to lead.
pub struct Attempt<'a> {
    pub stub: RsmStub,
    /// `None` if the attempt must go alone.
    pub batcher: Option<&'a Batcher>,
}

/// The batches of one kind for one node.
#[derive(Default)]
pub struct Batcher {
    method: BatchMethod,
    /// The number of calls under way, whether in a batch or alone.
    calls: AtomicUsize,
    state: Mutex<State>,
}

/// The method that carries the batches.
#[derive(Clone, Copy, Default)]
enum BatchMethod {
    /// For a client: `rsm.submit_batch` if the items have request ids, and otherwise `rsm.query_batch`.
    #[default]
    SubmitOrQuery,
    /// For a follower: `rsm.forward`.
    Forward,
}

#[derive(Default)]
struct State {
    /// The batch that still accepts items. Its task owns it, so that its callers notice if the task is dropped.
    open: Weak<Mutex<Batch>>,
    /// Until then, all calls are sent alone: see [`PAUSE`].
    paused_until: Option<Instant>,
}

/// Commands of one session, or queries.
#[derive(Default)]
struct Batch {
    items: Vec<Item>,
    bytes: usize,
}

struct Item {
    /// The request id of a command. A query has none.
    request_id: Option<Ticket>,
    text: Box<RawValue>,
    origin: Option<Box<CommandOrigin>>,
    caller: oneshot::Sender<Batched>,
}

/// What a batch has done for one caller.
enum Batched {
    Answered(BatchOutcome),
    /// Nothing in the batch has taken effect.
    Refused,
}

impl Attempt<'_> {
    /// Sends a command in a batch if possible. If there is no batch, or it gives no outcome, sends the command alone.
    /// Sets `maybe_executed` if the copy in the batch may have taken effect before that. An error describes only the
    /// last copy.
    pub(super) async fn submit(
        &self,
        request_id: Ticket,
        command: &RawValue,
        maybe_executed: &mut bool,
    ) -> Result<Box<RawValue>, ReplyErr> {
        // The call counts as under way until this is dropped. Batches form only while enough calls are under way.
        let _counted = self.batcher.map(Batcher::count);
        let request_id = Some(request_id);
        if let Some(result) = self.in_batch(request_id, None, command, maybe_executed).await {
            return result;
        }
        Ok(self.stub.submit(SubmitArgs { ticket: request_id, command: command.to_owned() }).await?.reply)
    }

    /// Sends a command from a follower to the leader, in a batch if possible. Sets `maybe_executed` if it sends a
    /// second copy after one that may have taken effect. The inner result is that of the command.
    /// The outer error says that the call of `rsm.forward` itself has failed, as it does at a node without that method.
    pub async fn forward(
        &self,
        request_id: Option<Ticket>,
        origin: Option<&CommandOrigin>,
        command: &RawValue,
        maybe_executed: &mut bool,
    ) -> Result<Result<Box<RawValue>, ReplyErr>, ReplyErr> {
        let _counted = self.batcher.map(Batcher::count);
        if let Some(result) = self.in_batch(request_id, origin, command, maybe_executed).await {
            return Ok(result);
        }
        let command =
            ForwardedCommand { ticket: request_id, origin: origin.cloned().map(Box::new), command: command.to_owned() };
        // Sent alone, the command is a batch of one, with a single outcome.
        let outcome = self.stub.forward(ForwardArgs { commands: vec![command] }).await?.outcomes.pop();
        match outcome.and_then(BatchOutcome::into_result) {
            Some(result) => Ok(result),
            None => Err(RpcError::internal("no outcome has come").into()),
        }
    }

    /// Sends a query, in a batch if possible and otherwise alone. Returns the JSON of its answer.
    pub(super) async fn ask(&self, question: &RawValue) -> Result<Bytes, ReplyErr> {
        let _counted = self.batcher.map(Batcher::count);
        if let Some(result) = self.in_batch(None, None, question, &mut false).await {
            return result.map(bytes_of);
        }
        // This writes `{"question":..}` around the JSON of the query, without parsing it again.
        let arguments = member("question", question.get()).into_bytes();
        answer_in(&self.stub.client().invoke_undecoded::<ReplyErr>(RsmStub::QUERY, arguments).await?)
    }

    /// Sends an item in a batch, and returns its result. `None` if it must be sent alone. Sets `maybe_executed` if the
    /// batch may have run it nevertheless.
    ///
    /// If the node refuses the batch or omits the outcome, all calls of this batcher go alone for `PAUSE`.
    async fn in_batch(
        &self,
        request_id: Option<Ticket>,
        origin: Option<&CommandOrigin>,
        text: &RawValue,
        maybe_executed: &mut bool,
    ) -> Option<Result<Box<RawValue>, ReplyErr>> {
        let batcher = self.batcher?;
        let batched = batcher.join(&self.stub, request_id, origin, text)?;
        // The task of the batch may have been dropped with its runtime.
        match batched.await.unwrap_or(Batched::Answered(BatchOutcome::Omitted)) {
            Batched::Answered(outcome) => match outcome.into_result() {
                Some(result) => return Some(result),
                // The node has omitted the outcome, so the item may have run.
                None => *maybe_executed = true,
            },
            Batched::Refused => {}
        }
        batcher.state.lock().paused_until = Some(Instant::now() + PAUSE);
        None
    }
}

/// The answer in the JSON of a [`QueryReply`]. In the usual form it is cut out without parsing: answers that go alone
/// are often long, and the decoder of their type reads them anyway.
fn answer_in(reply: &Bytes) -> Result<Bytes, ReplyErr> {
    if let Some(answer) = reply.strip_prefix(br#"{"answer":"#).and_then(|rest| rest.strip_suffix(b"}")) {
        return Ok(reply.slice_ref(answer));
    }
    let unreadable = |error: serde_json::Error| {
        RpcError::internal(format!("the node's answer cannot be read: {}", Excerpt(&error.to_string())))
    };
    Ok(bytes_of(serde_json::from_slice::<QueryReply>(reply).map_err(unreadable)?.answer))
}

impl Batcher {
    /// A batcher for the commands that a follower forwards.
    pub fn forwarding() -> Self {
        Self { method: BatchMethod::Forward, ..Self::default() }
    }

    fn count(&self) -> Counted<'_> {
        Counted::new(&self.calls)
    }

    /// Adds an item to the open batch, or to a new one, for which it spawns the task that sends it. Returns the
    /// receiver of the item's outcome, or `None` if the item should be sent alone.
    fn join(
        &self,
        stub: &RsmStub,
        request_id: Option<Ticket>,
        origin: Option<&CommandOrigin>,
        text: &RawValue,
    ) -> Option<oneshot::Receiver<Batched>> {
        let calls = self.calls.load(Ordering::Relaxed);
        let bytes = text.get().len() + ITEM_OVERHEAD_BYTES;
        if calls < CONCURRENT_CALLS_MIN || bytes > ITEM_BYTES_MAX {
            return None;
        }
        let mut state = self.state.lock();
        state.paused_until.take_if(|until| *until <= Instant::now());
        if state.paused_until.is_some() {
            return None;
        }
        let (caller, batched) = oneshot::channel();
        let item = Item { request_id, text: text.to_owned(), origin: origin.cloned().map(Box::new), caller };
        // 200 calls under way go in batches of 100, and 40 calls in batches of up to 32.
        let items_max = calls.div_ceil(WAVES).clamp(BATCH_CALLS_MIN, BATCH_ITEMS_MAX);
        if let Some(open) = state.open.upgrade()
            && let mut open = open.lock()
            && open.is_open_for(&item)
            && open.items.len() < items_max
            && open.bytes + bytes <= BATCH_BYTES_MAX
        {
            open.items.push(item);
            open.bytes += bytes;
            return Some(batched);
        }
        let mut items = Vec::with_capacity(items_max.min(calls));
        items.push(item);
        let batch = Arc::new(Mutex::new(Batch { items, bytes }));
        state.open = Arc::downgrade(&batch);
        drop(state);
        let stub = stub.clone();
        let method = self.method;
        tokio::spawn(async move {
            // Let the callers that are ready join first. A runtime with several threads would run this task before
            // them.
            after_others().await;
            // Taking the items closes the batch, because `is_open_for` is false for an empty one.
            let items = std::mem::take(&mut batch.lock().items);
            send(&stub, items, method).await;
        });
        Some(batched)
    }
}

impl Batch {
    /// Whether the batch has not been sent yet, and belongs to the session of this item.
    fn is_open_for(&self, item: &Item) -> bool {
        self.items.first().is_some_and(|first| first.session() == item.session())
    }
}

impl Item {
    fn session(&self) -> Option<u64> {
        self.request_id.map(|request_id| request_id.session)
    }
}

/// Sends the items as commands if they have request ids, and otherwise as queries.
fn submit_or_query(stub: &RsmStub, items: Vec<ForwardedCommand>) -> BoxFuture<'_, Result<BatchReply, ReplyErr>> {
    // `answered_below` only grows, so the greatest holds for all request ids.
    let newest = items.iter().filter_map(|item| item.ticket).max_by_key(|request_id| request_id.answered_below);
    let texts = items.into_iter().map(|ForwardedCommand { ticket: request_id, command, .. }| NumberedCommand {
        number: request_id.map_or(0, |request_id| request_id.number),
        command,
    });
    match newest {
        Some(Ticket { session, answered_below, .. }) => {
            stub.submit_batch(SubmitBatchArgs { session, answered_below, commands: texts.collect() })
        }
        None => stub.query_batch(QueryBatchArgs { questions: texts.map(|text| text.command).collect() }),
    }
}

/// Sends a batch, and passes each outcome to its caller. The call ends when the last caller gives up.
async fn send(stub: &RsmStub, mut items: Vec<Item>, method: BatchMethod) {
    items.retain(|item| !item.caller.is_closed());
    let split = |Item { request_id, text, origin, caller }| {
        (caller, ForwardedCommand { ticket: request_id, origin, command: text })
    };
    let (mut callers, items): (Vec<_>, _) = items.into_iter().map(split).unzip();
    let call = match method {
        BatchMethod::SubmitOrQuery => submit_or_query(stub, items),
        BatchMethod::Forward => stub.forward(ForwardArgs { commands: items }),
    };
    let abandoned = async {
        for caller in &mut callers {
            caller.closed().await;
        }
    };
    let replied = tokio::select! {
        biased;
        () = abandoned => return,
        replied = call => replied,
    };
    let error = match replied {
        Ok(BatchReply { outcomes }) if outcomes.len() == callers.len() => {
            for (caller, outcome) in callers.into_iter().zip(outcomes) {
                // The caller may have given up.
                let _ = caller.send(Batched::Answered(outcome));
            }
            return;
        }
        Ok(BatchReply { outcomes }) => {
            let message = format!("the node has sent {} outcomes for a batch of {}", outcomes.len(), callers.len());
            ReplyErr::from(RpcError::internal(message))
        }
        Err(error) => error,
    };
    for caller in callers {
        let _ = caller.send(Batched::after_failure(&error));
    }
}

impl Batched {
    /// What the failure of a whole batch means for one of its items.
    fn after_failure(error: &ReplyErr) -> Self {
        match error {
            // These are about the node or the session, and so about each item.
            ReplyErr::WrongLeader { .. } | ReplyErr::NoAnswer { submitted: true, .. } | ReplyErr::NoSession => {
                Self::Answered(BatchOutcome::Error(Box::new(error.clone())))
            }
            // Any other error may be the fault of another item, so both arms below have this item sent again alone.
            // `Omitted` says that it may have run already, and `Refused` that it has not.
            _ if error.may_be_submitted() => Self::Answered(BatchOutcome::Omitted),
            _ => Self::Refused,
        }
    }
}

/// Counts a call until it ends.
pub struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    pub fn new(calls: &'a AtomicUsize) -> Self {
        calls.fetch_add(1, Ordering::Relaxed);
        Self(calls)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn an_answer_is_found_in_every_form_of_its_reply() {
        let answer = RawValue::from_string(r#"{"a":[1]}"#.to_owned()).unwrap();
        let usual = serde_json::to_string(&QueryReply { answer }).unwrap();
        for reply in [&usual, r#"{"new":1,"answer":{"a":[1]}}"#, "{ \"answer\": {\"a\":[1]} }\n"] {
            assert_eq!(answer_in(&reply.to_owned().into()).unwrap(), r#"{"a":[1]}"#);
        }
        assert!(answer_in(&"{}".into()).unwrap_err().to_string().contains("missing field `answer`"));
    }
}
