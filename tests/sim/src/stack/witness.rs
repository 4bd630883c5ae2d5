//! What the nodes of any replicated service have applied and what its clients have received, and whether one copy of
//! the service explains both.
//!
//! The log decides the order of the commands, so nothing has to be searched. A command took effect when the first node
//! applied it, which lies within the call that it belongs to. A query saw the state between two commands. The state is
//! run once more, alone, through the same commands; it must give the same replies.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use traitwire::{Bytes, Call, Executed, Layer, Next, RpcResult};
use traitwire_raft::replicated::{Replicated, TaskType};
use traitwire_raft::rsm::{ApplyContext, Digest, Effect, Snapshot};
use traitwire_raft_core::services::raft::{Index, NodeId};

use super::alike;
use super::effects::{Expected, Tokens};
use super::log::RunLog;
use super::matching::Matching;
use super::saved::digest_of;
use super::tasks::Attempts;
use crate::violation::{Rule, Violation, ensure};

/// Counts what happens in a run.
type Moment = u64;

/// The id under which a restore from the log reports its steps.
pub(super) const RESTORED: NodeId = 0;

/// The records of a run.
pub(super) struct Witness {
    pub(super) log: Arc<RunLog>,
    pub(super) tokens: Tokens,
    pub(super) attempts: Arc<Attempts>,
    expects: Expects,
    records: Mutex<Records>,
}

/// What a run may contain.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Expects {
    /// Two programs, whose replies need only be [alike]. Their states are compared after each step.
    pub(super) upgrade: bool,
    pub(super) panics: bool,
    /// A restore from the log at the end, whose state is compared after each step.
    pub(super) restore: bool,
}

#[derive(Default)]
struct Records {
    moment: Moment,
    applied: BTreeMap<Index, Applied>,
    /// The steps that a restore has repeated.
    restored: BTreeSet<Index>,
    calls: Vec<ClientCall>,
    has_upgrade_panicked: bool,
    /// The context of the first query, for its versions.
    first_query: Option<ApplyContext>,
}

impl Records {
    fn next_moment(&mut self) -> Moment {
        self.moment += 1;
        self.moment
    }
}

/// An entry of the log, as the first node applied it.
struct Applied {
    node: NodeId,
    at: Moment,
    cx: ApplyContext,
    step: Step,
    effects: Vec<Effect>,
    /// The state after it, if the run compares that.
    state: Option<Digest>,
}

/// What an entry has done to a service.
#[derive(Clone, PartialEq)]
pub(super) enum Step {
    Command { method: String, arguments: String, outcome: RpcResult<String>, is_timer: bool },
    Upgrade { service: String, to: u32 },
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command { method, arguments, outcome, .. } => write!(f, "{method} {arguments}: {outcome:?}"),
            Self::Upgrade { service, to } => write!(f, "the upgrade of `{service}` to version {to}"),
        }
    }
}

impl Expects {
    fn is_same_reply(self, one: &str, other: &str) -> bool {
        if self.upgrade { alike::replies(one, other) } else { one == other }
    }

    /// How a step and the state after it differ from those of the first node.
    fn difference(self, first: &Applied, step: &Step, state: &impl Snapshot) -> Option<String> {
        let is_same = match (&first.step, step) {
            (
                Step::Command { method, arguments, outcome, .. },
                Step::Command { method: m, arguments: a, outcome: o, .. },
            ) if self.upgrade => {
                // Each release writes the arguments of a timer itself, and may add fields.
                method == m && alike::replies(arguments, a) && alike::outcomes(outcome, o)
            }
            (one, other) => one == other,
        };
        let ran = || format!("at index {}, node {} ran {}", first.cx.revision(), first.node, first.step);
        if !is_same {
            return Some(format!("{}; another copy ran {step}", ran()));
        }
        let field = first.state.as_ref()?.difference(&digest_of(state))?;
        Some(format!("{}; another copy has stored something else in `{field}`", ran()))
    }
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
    pub(super) fn new(log: Arc<RunLog>, expects: Expects) -> Arc<Self> {
        Arc::new(Self { log, tokens: Tokens::default(), attempts: Arc::default(), expects, records: Mutex::default() })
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

    /// Notes a step that a node has taken, and the state after it. All nodes must see the same.
    pub(super) fn applied(
        &self,
        node: NodeId,
        cx: ApplyContext,
        (step, effects): (Step, Vec<Effect>),
        state: &impl Snapshot,
    ) {
        let mut records = self.records();
        let at = records.next_moment();
        if node == RESTORED {
            records.restored.insert(cx.revision());
        }
        let Some(first) = records.applied.get(&cx.revision()) else {
            for effect in &effects {
                if let Effect::Start { id, .. } = effect {
                    self.attempts.note_start(id);
                }
            }
            let is_compared = self.expects.upgrade || self.expects.restore;
            let state = if is_compared { Some(digest_of(state)) } else { None };
            records.applied.insert(cx.revision(), Applied { node, at, cx, step, effects, state });
            return;
        };
        let difference = self.expects.difference(first, &step, state);
        drop(records);
        if let Some(what) = difference {
            self.log.broken(Violation::new(Rule::EqualReplicas, format!("{what} (node {node})")));
        }
    }

    /// Checks that a restore has taken the steps of the nodes up to an index, and no others.
    pub(super) fn check_restore(&self, last: Index) -> Result<(), Violation> {
        self.log.check()?;
        let records = self.records();
        for (index, Applied { node, step, .. }) in records.applied.range(..=last) {
            ensure(*node != RESTORED, Rule::EqualReplicas, || format!("only a restore runs {step} at index {index}"))?;
            let is_restored = records.restored.contains(index);
            ensure(is_restored, Rule::EqualReplicas, || format!("a restore leaves out {step} at index {index}"))?;
        }
        Ok(())
    }

    /// The index of the last step.
    pub(super) fn last_index(&self) -> Index {
        self.records().applied.last_key_value().map_or(0, |(index, _)| *index)
    }

    /// Checks that each timer has run once and in its turn, and each `then` once. Returns what is still to come.
    pub(super) fn check_effects(&self, tasks: &[TaskType]) -> Result<Expected, Violation> {
        let mut expected = Expected::new(tasks);
        for (index, Applied { cx, step, effects, .. }) in &self.records().applied {
            // A timer that panics leaves no step, and delays others.
            if let (Step::Command { method, arguments, is_timer: true, outcome }, false) = (step, self.expects.panics) {
                expected.ran(cx, method, arguments, outcome)?;
            }
            if !self.expects.panics {
                expected.check_time(cx)?;
            }
            expected.add(*index, effects);
        }
        Ok(expected)
    }

    /// The steps in the order of the log.
    pub(super) fn steps(&self) -> Vec<(ApplyContext, Step)> {
        self.records().applied.values().map(|applied| (applied.cx.clone(), applied.step.clone())).collect()
    }

    pub(super) fn has_upgraded(&self, service: &str, to: u32) -> bool {
        let step = Step::Upgrade { service: service.to_owned(), to };
        self.records().applied.values().any(|applied| applied.step == step)
    }

    pub(super) fn upgrade_panicked(&self, service: &str, to: u32) {
        self.records().has_upgrade_panicked = true;
        self.panicked(&format!("the upgrade of `{service}`"), &format!("to version {to}"));
    }

    pub(super) fn has_upgrade_panicked(&self) -> bool {
        self.records().has_upgrade_panicked
    }

    pub(super) fn panicked(&self, method: &str, arguments: &str) {
        if !self.expects.panics {
            let what = format!("{method} {arguments} has panicked; if it may, add `.allowing_panics()`");
            self.log.broken(Violation::new(Rule::StaysUp, what));
        }
    }

    /// The context of a query, with the revision and the time of the last step before it.
    pub(super) fn context(&self, query: &ApplyContext) -> ApplyContext {
        let mut records = self.records();
        records.first_query.get_or_insert_with(|| query.clone());
        moved_after(query, records.applied.range(..=query.revision()).next_back().map(|(_, applied)| applied))
    }

    /// Checks that a single copy of the service, which starts with `state`, explains everything. Returns its last
    /// state.
    pub(super) fn check<M: Replicated>(&self, state: M::State, promises_hold: bool) -> Result<M::State, Violation> {
        self.log.check()?;
        let records = self.records();
        let commands = match_commands(&records, self.expects, promises_hold)?;
        replay::<M>(&records, self.expects, &commands, state)
    }
}

fn moved_after(cx: &ApplyContext, last: Option<&Applied>) -> ApplyContext {
    let (revision, time) = last.map_or((0, Duration::ZERO), |last| (last.cx.revision(), last.cx.time()));
    cx.moved_to(revision, time)
}

/// Finds the call of each command in the log: exactly one, which was under way when the command took effect. Returns
/// the ends of the answered calls and the indices of their commands.
fn match_commands(records: &Records, expects: Expects, promises_hold: bool) -> Result<Vec<(Moment, Index)>, Violation> {
    let calls: Vec<&ClientCall> = records.calls.iter().filter(|call| !call.is_query).collect();
    let mut alike_calls: HashMap<(&str, &str), Vec<usize>> = HashMap::new();
    for (number, call) in calls.iter().enumerate() {
        alike_calls.entry((&call.method, &call.arguments)).or_default().push(number);
    }
    let mut matching = Matching::default();
    let mut matched_indices = Vec::new();
    // A command without a caller fits the calls of all clients, so it must not take the only one that fits another.
    let (named, anonymous): (Vec<_>, Vec<_>) = records.applied.iter().partition(|(_, it)| it.cx.caller().is_some());
    for (index, applied) in named.into_iter().chain(anonymous) {
        let Step::Command { method, arguments, outcome, is_timer: false } = &applied.step else { continue };
        let mut alike = alike_calls.get(&(method.as_str(), arguments.as_str())).cloned().unwrap_or_default();
        alike.retain(|number| calls[*number].may_have_caused(applied));
        // A client may repeat a command that says that it has had no effect, so one call explains any number of those.
        let is_explained = if outcome.as_ref().is_err_and(|error| error.executed() == Executed::No) {
            !alike.is_empty()
        } else {
            let rank = |number: usize| Some((calls[number].rank(applied.at, outcome, expects, promises_hold)?, number));
            let ranked: BTreeSet<_> = alike.into_iter().filter_map(rank).collect();
            matched_indices.push(*index);
            matching.add(ranked.into_iter().map(|(_, number)| number).collect())
        };
        if !is_explained {
            let by = applied.cx.caller().map(|name| format!(" of the caller `{name}`")).unwrap_or_default();
            let what = format!("{method} {arguments} ran too often: no call{by} explains index {index} ({outcome:?})");
            return Err(Violation::new(Rule::AppliedOnce, what));
        }
    }
    let mut answered = Vec::new();
    for (number, ClientCall { client, method, arguments, ended, .. }) in calls.into_iter().enumerate() {
        let Some((end, Ok(reply))) = ended else { continue };
        let Some(command) = matching.command_of(number) else {
            let what = format!("client {client} received {reply} for {method} {arguments}, which no node has run");
            return Err(Violation::new(Rule::AppliedOnce, what));
        };
        answered.push((*end, matched_indices[command]));
    }
    Ok(answered)
}

impl ClientCall {
    /// Whether this call had begun when a command ran, and has its caller. A forwarding node may not know the caller.
    fn may_have_caused(&self, applied: &Applied) -> bool {
        self.began <= applied.at && applied.cx.caller().is_none_or(|name| name == caller_name(self.client))
    }

    /// How well this call explains a command that had this outcome at this moment; the lowest rank is the best. `None`
    /// if it cannot.
    fn rank(
        &self,
        at: Moment,
        outcome: &RpcResult<String>,
        expects: Expects,
        promises_hold: bool,
    ) -> Option<(u8, Moment)> {
        // An answer ties a call to commands with this outcome, and the one that ended first has the fewest left.
        match (&self.ended, outcome) {
            (Some((end, Ok(reply))), Ok(outcome)) => {
                (*end > at && expects.is_same_reply(reply, outcome)).then_some((0, *end))
            }
            (Some((_, Ok(_))), Err(_)) => None,
            (Some((end, Err(error))), Err(outcome)) if error.code() == outcome.code() && *end > at => Some((1, *end)),
            (Some((_, Err(error))), _) if promises_hold && error.executed() == Executed::No => None,
            // Of the calls without an answer, the one that began last fits the fewest commands.
            (Some((_, Err(_))) | None, _) => Some((2, Moment::MAX - self.began)),
        }
    }
}

/// Runs the commands one after the other, and finds a moment for each query.
fn replay<M: Replicated>(
    records: &Records,
    expects: Expects,
    answered: &[(Moment, Index)],
    mut state: M::State,
) -> Result<M::State, Violation> {
    let queries = records.calls.iter().filter(|call| call.is_query);
    let mut open: Vec<OpenQuery<'_>> = queries.filter_map(|call| OpenQuery::new(call, answered)).collect();
    if let Some(first) = &records.first_query {
        answer_queries::<M>(&mut open, expects, &moved_after(first, None), &state);
    }
    for applied in records.applied.values() {
        missed(&open, applied.at)?;
        let cx = applied.cx.clone();
        let mut alone = applied.step.clone();
        match &mut alone {
            Step::Command { method, arguments, outcome, .. } => {
                *outcome = M::run(&mut state, &cx, method, arguments).flatten();
            }
            Step::Upgrade { service, to } => M::upgrade_service(&mut state, &cx, service, *to),
        }
        if let Some(what) = expects.difference(applied, &alone, &state) {
            return Err(Violation::new(Rule::EqualReplicas, format!("{what} (a single copy)")));
        }
        answer_queries::<M>(&mut open, expects, &moved_after(&cx, Some(applied)), &state);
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
fn answer_queries<M: Replicated>(open: &mut Vec<OpenQuery<'_>>, expects: Expects, cx: &ApplyContext, state: &M::State) {
    let mut first_end = Moment::MAX;
    open.retain_mut(|query| {
        let ClientCall { method, arguments, began, .. } = query.call;
        if query.sees <= cx.revision() && *began < first_end {
            let answer = M::answer(state, cx, method, arguments).flatten().and_then(|mut write| write(String::new()));
            if answer.as_deref().is_ok_and(|answer| expects.is_same_reply(answer, query.reply)) {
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
    let ClientCall { client, method, arguments, .. } = query.call;
    let reply = query.reply;
    let known = if query.latest.is_empty() { "an earlier answer was newer" } else { &query.latest };
    let what = format!("client {client} received {reply} for {method} {arguments}; a single copy answers {known}");
    Err(Violation::new(Rule::Linearizable, what))
}

/// The name by which the nodes know a client, if they do.
pub(super) fn caller_name(client: u64) -> String {
    format!("client-{client}")
}

/// A client whose calls are recorded.
pub(super) struct WatchedClient {
    pub(super) client: u64,
    pub(super) witness: Arc<Witness>,
}

#[traitwire::async_trait]
impl Layer for WatchedClient {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        if call.wants_stream() {
            return next.run(call).await;
        }
        let Self { client, witness } = self;
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let method = call.method.to_string();
        let arguments = text(&call.arguments);
        witness.log.line(|| format!("c{client} calls {method} {arguments}"));
        let place = {
            let mut records = witness.records();
            let began = records.next_moment();
            let is_query = call.is_read_only();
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
