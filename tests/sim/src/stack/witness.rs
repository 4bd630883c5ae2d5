//! What the nodes of any replicated service have applied and what its clients have received, and whether one copy of
//! the service explains both.
//!
//! The log decides the order of the commands, so nothing has to be searched. A command took effect when the first node
//! applied it, which lies within the call that it belongs to. A query saw the state between two commands. The state is
//! run once more, alone, through the same commands; it must give the same replies.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, Read};
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use traitwire::codegen::Unwritten;
use traitwire::{Bytes, Call, Executed, Layer, MethodDescriptor, Next, RpcResult, ServiceDescriptor};
use traitwire_raft::replicated::Replicated;
use traitwire_raft::rsm::{ApplyContext, Snapshot};
use traitwire_raft::services::raft::{Index, NodeId};

use super::log::RunLog;
use crate::violation::{Rule, Violation, ensure};

/// Counts what happens in a run.
type Moment = u64;

/// The records of a run.
pub(super) struct Witness {
    pub(super) log: Arc<RunLog>,
    records: Mutex<Records>,
}

#[derive(Default)]
struct Records {
    moment: Moment,
    applied: BTreeMap<Index, Applied>,
    calls: Vec<ClientCall>,
}

impl Records {
    fn next_moment(&mut self) -> Moment {
        self.moment += 1;
        self.moment
    }
}

/// A command in the log, as the first node applied it.
struct Applied {
    node: NodeId,
    at: Moment,
    cx: ApplyContext,
    method: String,
    arguments: String,
    outcome: RpcResult<String>,
}

/// A call of a client.
struct ClientCall {
    client: u64,
    method: String,
    arguments: String,
    is_query: bool,
    began: Moment,
    ended: Option<(Moment, RpcResult<String>)>,
}

impl Witness {
    pub(super) fn new(log: Arc<RunLog>) -> Arc<Self> {
        Arc::new(Self { log, records: Mutex::default() })
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().expect("nobody panics while it is held")
    }

    /// How many calls there were, and how many of them have a reply.
    pub(super) fn counts(&self) -> [u64; 2] {
        let records = self.records();
        let answered = records.calls.iter().filter(|call| matches!(call.ended, Some((_, Ok(_)))));
        [records.calls.len() as u64, answered.count() as u64]
    }

    /// Notes a command that a node has applied. All nodes must see the same.
    fn applied(&self, node: NodeId, cx: ApplyContext, method: &str, arguments: &str, outcome: &RpcResult<String>) {
        let mut records = self.records();
        let at = records.next_moment();
        let index = cx.revision();
        let Some(first) = records.applied.get(&index) else {
            let (method, arguments, outcome) = (method.to_owned(), arguments.to_owned(), outcome.clone());
            records.applied.insert(index, Applied { node, at, cx, method, arguments, outcome });
            return;
        };
        if (first.method.as_str(), first.arguments.as_str()) == (method, arguments) && first.outcome == *outcome {
            return;
        }
        let first = format!("node {} ran {} {}: {:?}", first.node, first.method, first.arguments, first.outcome);
        let what = format!("at index {index}, {first}; and node {node} ran {method} {arguments}: {outcome:?}");
        drop(records);
        self.log.broken(Violation::new(Rule::EqualReplicas, what));
    }

    /// The context of a query that sees the log up to an index: that of the last command.
    fn context(&self, index: Index) -> ApplyContext {
        let records = self.records();
        context_after(records.applied.range(..=index).next_back().map(|(_, applied)| applied))
    }

    /// Checks that a single copy of the service, which starts with `state`, explains everything. Returns its last
    /// state.
    pub(super) fn check<M: Replicated>(&self, state: M::State, promises_hold: bool) -> Result<M::State, Violation> {
        self.log.check()?;
        let records = self.records();
        let commands = match_commands(&records, promises_hold)?;
        replay::<M>(&records, &commands, state)
    }
}

fn context_after(last: Option<&Applied>) -> ApplyContext {
    let (revision, time) = last.map_or((0, Duration::ZERO), |last| (last.cx.revision(), last.cx.time()));
    ApplyContext::new(revision, time, revision)
}

/// Finds the call of each command in the log: exactly one, which was under way when the command took effect. Returns
/// the ends of the answered calls and the indices of their commands.
fn match_commands(records: &Records, promises_hold: bool) -> Result<Vec<(Moment, Index)>, Violation> {
    let mut open: HashMap<(&str, &str), Vec<&ClientCall>> = HashMap::new();
    for call in records.calls.iter().filter(|call| !call.is_query) {
        open.entry((&call.method, &call.arguments)).or_default().push(call);
    }
    let mut answered = Vec::new();
    for (index, applied) in &records.applied {
        let calls = open.get_mut(&(applied.method.as_str(), applied.arguments.as_str()));
        // An answer ties a call to commands with this outcome, and the one that ended first has the fewest left.
        let rank = |call: &ClientCall| match (&call.ended, &applied.outcome) {
            _ if call.began > applied.at => None,
            (Some((end, Ok(reply))), Ok(outcome)) => (reply == outcome && *end > applied.at).then_some((0, *end)),
            (Some((_, Ok(_))), Err(_)) => None,
            (Some((end, Err(error))), Err(outcome)) if error.code() == outcome.code() => Some((1, *end)),
            (Some((_, Err(error))), _) if promises_hold && error.executed() == Executed::No => None,
            (Some((_, Err(_))) | None, _) => Some((2, 0)),
        };
        let best = calls.and_then(|calls| {
            let ranked = calls.iter().enumerate().filter_map(|(place, call)| Some((rank(call)?, place)));
            let (_, place) = ranked.min()?;
            Some(calls.swap_remove(place))
        });
        let Some(call) = best else {
            let Applied { method, arguments, outcome, .. } = applied;
            let what = format!("{method} {arguments} ran too often: no call explains index {index} ({outcome:?})");
            return Err(Violation::new(Rule::AppliedOnce, what));
        };
        answered.extend(call.ended.iter().filter(|(_, result)| result.is_ok()).map(|(end, _)| (*end, *index)));
    }
    for call in open.into_values().flatten() {
        if let Some((_, Ok(reply))) = &call.ended {
            let ClientCall { client, method, arguments, .. } = call;
            let what = format!("client {client} received {reply} for {method} {arguments}, which no node has run");
            return Err(Violation::new(Rule::AppliedOnce, what));
        }
    }
    Ok(answered)
}

/// Runs the commands one after the other, and finds a moment for each query.
fn replay<M: Replicated>(
    records: &Records,
    answered: &[(Moment, Index)],
    mut state: M::State,
) -> Result<M::State, Violation> {
    let queries = records.calls.iter().filter(|call| call.is_query);
    let mut open: Vec<OpenQuery<'_>> = queries.filter_map(|call| OpenQuery::new(call, answered)).collect();
    answer_queries::<M>(&mut open, None, &state);
    for (index, applied) in &records.applied {
        missed(&open, applied.at)?;
        let Applied { node, cx, method, arguments, outcome, .. } = applied;
        let alone = M::run(&mut state, &cx.clone(), method, arguments).flatten();
        ensure(alone == *outcome, Rule::EqualReplicas, || {
            format!("{method} {arguments} at index {index}: {outcome:?} on node {node}, {alone:?} on a single copy")
        })?;
        answer_queries::<M>(&mut open, Some(applied), &state);
    }
    missed(&open, Moment::MAX)?;
    Ok(state)
}

/// An answered query whose moment was not found yet.
struct OpenQuery<'a> {
    call: &'a ClientCall,
    ended: Moment,
    reply: &'a str,
    /// The last command that was over before the query began.
    sees: Index,
    /// What the latest state that it may have seen answers.
    latest: String,
}

impl<'a> OpenQuery<'a> {
    fn new(call: &'a ClientCall, answered: &[(Moment, Index)]) -> Option<Self> {
        let Some((ended, Ok(reply))) = &call.ended else { return None };
        let before = answered.iter().filter(|(end, _)| *end < call.began);
        let sees = before.map(|(_, index)| *index).max().unwrap_or(0);
        Some(Self { call, ended: *ended, reply, sees, latest: String::new() })
    }
}

/// Removes the queries that the state after a command explains. Each gets the earliest state that does: that leaves the
/// most to those that began after its end.
fn answer_queries<M: Replicated>(open: &mut Vec<OpenQuery<'_>>, last: Option<&Applied>, state: &M::State) {
    let cx = context_after(last);
    let mut first_end = Moment::MAX;
    open.retain_mut(|query| {
        let ClientCall { method, arguments, began, .. } = query.call;
        if query.sees <= cx.revision() && *began < first_end {
            let answer = M::answer(state, &cx, method, arguments).flatten().and_then(|mut write| write(String::new()));
            if answer.as_deref() == Ok(query.reply) {
                return false;
            }
            query.latest = format!("{answer:?} after index {}", cx.revision());
        }
        first_end = first_end.min(query.ended);
        true
    });
}

/// Fails if a query that ended before this moment has not been explained.
fn missed(open: &[OpenQuery<'_>], now: Moment) -> Result<(), Violation> {
    let Some(query) = open.iter().find(|query| query.ended < now) else { return Ok(()) };
    let (ClientCall { client, method, arguments, .. }, reply) = (query.call, query.reply);
    let known = if query.latest.is_empty() { "an earlier answer was newer" } else { &query.latest };
    let what = format!("client {client} received {reply} for {method} {arguments}; a single copy answers {known}");
    Err(Violation::new(Rule::Linearizable, what))
}

/// A client whose calls are recorded.
pub(super) struct WatchedClient {
    pub(super) client: u64,
    pub(super) witness: Arc<Witness>,
}

#[traitwire::async_trait]
impl Layer for WatchedClient {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        let Self { client, witness } = self;
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let (method, arguments) = (call.method.to_string(), text(&call.arguments));
        witness.log.line(|| format!("c{client} calls {method} {arguments}"));
        let place = {
            let mut records = witness.records();
            let (began, is_query) = (records.next_moment(), call.is_read_only());
            records.calls.push(ClientCall { client: *client, method, arguments, is_query, began, ended: None });
            records.calls.len() - 1
        };
        let result = next.run(call).await;
        let returned = result.as_ref().map(text).map_err(Clone::clone);
        witness.log.line(|| match &returned {
            Ok(reply) => format!("c{client} receives {reply}"),
            Err(error) => format!("c{client} receives {error}, executed: {:?}", error.executed()),
        });
        let mut records = witness.records();
        let moment = records.next_moment();
        records.calls[place].ended = Some((moment, returned));
        drop(records);
        result
    }
}

/// Services whose commands are recorded.
pub(super) struct Watched<R>(PhantomData<fn() -> R>);

/// The state of [`Watched`] services on one node.
pub(super) struct WatchedState<S> {
    pub(super) state: S,
    pub(super) node: NodeId,
    pub(super) witness: Arc<Witness>,
}

impl<R: Replicated> Replicated for Watched<R> {
    type State = WatchedState<R::State>;

    fn services() -> Vec<&'static ServiceDescriptor> {
        R::services()
    }

    fn method(name: &str) -> Option<&'static MethodDescriptor> {
        R::method(name)
    }

    fn check(method: &str, arguments: &str) -> RpcResult<()> {
        R::check(method, arguments)
    }

    fn run(
        WatchedState { state, node, witness }: &mut Self::State,
        cx: &ApplyContext,
        method: &str,
        arguments: &str,
    ) -> RpcResult<RpcResult<String>> {
        let before = cx.clone();
        let outcome = R::run(state, cx, method, arguments)?;
        witness.applied(*node, before, method, arguments, &outcome);
        Ok(outcome)
    }

    fn answer(
        WatchedState { state, witness, .. }: &Self::State,
        cx: &ApplyContext,
        method: &str,
        arguments: &str,
    ) -> RpcResult<RpcResult<Unwritten>> {
        R::answer(state, &witness.context(cx.revision()), method, arguments)
    }
}

impl<S: Snapshot> Snapshot for WatchedState<S> {
    fn snapshot(&self) -> Box<dyn Read + Send> {
        self.state.snapshot()
    }

    fn snapshot_bytes_estimate(&self) -> Option<u64> {
        self.state.snapshot_bytes_estimate()
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.state.restore(snapshot)
    }

    fn check_snapshot(snapshot: &mut dyn Read) -> io::Result<()> {
        S::check_snapshot(snapshot)
    }
}
