//! Checks of what commands set in motion: timers, events, and the tasks of leaders.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use traitwire::stream::StreamExt;
use traitwire::sync::Mutex;
use traitwire::{Code, RpcClient, RpcResult};
use traitwire_raft::replicated::TaskType;
use traitwire_raft::rsm::{ApplyContext, Effect};
use traitwire_raft_core::services::raft::{Index, NodeId};

use super::alike;
use super::log::RunLog;
use super::tasks::OpenTasks;
use crate::violation::{Rule, Violation, ensure};

/// How late a timer may be in a cluster without faults.
pub(super) const LATE_MAX: Duration = Duration::from_secs(1);

/// The pause before a subscriber tries again.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How long a subscriber keeps a connection. A call by name expects no heartbeats, so it would not notice a dead node.
const CONNECTION_MAX: Duration = Duration::from_secs(2);

/// What the effects of the commands so far must lead to.
#[derive(Default)]
pub(super) struct Expected {
    /// The pending timers by their keys, each with its time, its number and its call.
    timers: BTreeMap<String, (u64, u64, String)>,
    /// The same for timers with dates.
    dated: BTreeMap<String, (u64, u64, String)>,
    /// The calls of the timers that have returned an error. They run again when a version rises.
    failed: Vec<String>,
    pub(super) tasks: OpenTasks,
    /// The time that the last command has seen.
    time: Duration,
    /// By how much its date was ahead of the time of the log.
    date_offset: Duration,
    set_count: u64,
    /// The items of each stream.
    events: BTreeMap<&'static str, Vec<Value>>,
}

impl Expected {
    pub(super) fn new(tasks: &[TaskType]) -> Self {
        Self { tasks: OpenTasks::new(tasks), ..Self::default() }
    }

    /// Notes that a timer or a `then` has run, with this result.
    pub(super) fn ran(
        &mut self,
        cx: &ApplyContext,
        method: &str,
        arguments: &str,
        result: &RpcResult<String>,
    ) -> Result<(), Violation> {
        let call = format!(r#"{{"{method}":{arguments}}}"#);
        let ran = self.tasks.ran(cx.revision(), method, arguments).unwrap_or_else(|| self.take_due(cx, &call));
        if ran.is_err() {
            let Some(place) = self.failed.iter().position(|failed| *failed == call) else { return ran };
            self.failed.remove(place);
        }
        if result.is_err() {
            self.failed.push(call);
        }
        Ok(())
    }

    /// Removes the first timer, which must have this call and be due.
    fn take_due(&mut self, cx: &ApplyContext, call: &str) -> Result<(), Violation> {
        let index = cx.revision();
        let mut what = format!("the timer {call} ran at index {index}, although it was not the first one that is set");
        for (timers, now) in [(&mut self.timers, cx.time()), (&mut self.dated, date_of(cx))] {
            // Another release may have set it, whose arguments have further fields.
            let first = first_in(timers).filter(|(_, (_, own))| alike::replies(own, call));
            let Some((key, (due, _))) = first else { continue };
            if due <= now {
                timers.remove(&key);
                return Ok(());
            }
            what = format!("the timer {call} ran {:?} early at index {index}", due - now);
        }
        Err(Violation::new(Rule::AppliedOnce, what))
    }

    /// Checks that a command sees a time that neither goes back nor passes a pending timer.
    pub(super) fn check_time(&mut self, cx: &ApplyContext) -> Result<(), Violation> {
        let time = cx.time();
        let before = std::mem::replace(&mut self.time, cx.time());
        self.date_offset = date_of(cx).saturating_sub(cx.entry_time());
        let most = first_in(&self.timers).map_or(Duration::MAX, |(_, (due, _))| due.max(before));
        let what = || format!("index {} has the time {time:?}, not {before:?} to {most:?}", cx.revision());
        ensure((before..=most).contains(&time), Rule::AppliedOnce, what)
    }

    /// Removes the first timer. Returns its key, its call and its context, which follows `last`.
    pub(super) fn take_next(&mut self, last: &ApplyContext) -> Option<(String, String, ApplyContext)> {
        let firsts = [(&self.timers, last.time()), (&self.dated, date_of(last))]
            .map(|(timers, now)| first_in(timers).map(|(key, (due, call))| (due.saturating_sub(now), key, call)));
        let (wait, key, call) = firsts.into_iter().flatten().min()?;
        self.cancel(&key);
        let cx = last.moved_to(last.revision() + 1, last.time() + wait).without_caller();
        Some((key, call, cx.with_wall_time(last.wall_time() + wait)))
    }

    fn cancel(&mut self, key: &str) {
        self.timers.remove(key);
        self.dated.remove(key);
    }

    /// Notes the effects of the command at an index.
    pub(super) fn add(&mut self, index: Index, effects: &[Effect]) {
        let mut emitted: BTreeMap<_, Vec<Value>> = BTreeMap::new();
        for effect in effects.iter().cloned() {
            self.set_count += 1;
            match effect {
                Effect::Set { key, due_ms, call } => {
                    self.cancel(&key);
                    self.timers.insert(key, (due_ms, self.set_count, call));
                }
                Effect::SetDate { key, date_ms, call } => {
                    self.cancel(&key);
                    self.dated.insert(key, (date_ms, self.set_count, call));
                }
                Effect::Cancel { key } => self.cancel(&key),
                Effect::Emit { stream, json } => emitted.entry(stream).or_default().extend(json.parse()),
                Effect::Start { id, call } => self.tasks.start(index, &id, &call),
                other => panic!("the simulator has no rule for the effect {other:?}"),
            }
        }
        for (stream, events) in emitted {
            self.events.entry(stream).or_default().push(json!({ "revision": index, "events": events }));
        }
    }

    /// Checks that no timer has been left behind at this time of the log.
    pub(super) fn check_timers(&self, now: Duration) -> Result<(), Violation> {
        let lateness =
            |(timers, now): (_, Duration)| first_in(timers).map(|(_, (due, call))| (now.saturating_sub(due), call));
        let queues = [(&self.timers, now), (&self.dated, now + self.date_offset)];
        let Some((late, call)) = queues.into_iter().filter_map(lateness).max() else { return Ok(()) };
        ensure(late <= LATE_MAX, Rule::Liveness, || format!("the timer {call} is {late:?} late, and has not run"))
    }

    /// Checks that a subscriber has each event once and in order, at least up to an index.
    pub(super) fn check_events(&self, subscriber: &Subscriber, through: Index) -> Result<(), Violation> {
        let stream = subscriber.stream;
        let received = subscriber.received.lock();
        let emitted = self.events.get(stream).map_or(&[][..], Vec::as_slice);
        let due = emitted.partition_point(|item| item["revision"].as_u64() <= Some(through));
        let wrong = (0..received.len().max(due)).find(|place| received.get(*place) != emitted.get(*place));
        let Some(place) = wrong else { return Ok(()) };
        let [received, emitted] = [&received[..], emitted].map(|all| all.get(place).unwrap_or(&Value::Null));
        let what = format!("a subscriber of `{stream}` has received {received} where {emitted} was emitted");
        Err(Violation::new(Rule::AppliedOnce, what))
    }
}

/// The key, the time and the call of the first timer.
fn first_in(timers: &BTreeMap<String, (u64, u64, String)>) -> Option<(String, (Duration, String))> {
    let (key, (due_ms, _, call)) = timers.iter().min_by_key(|(_, timer)| *timer)?;
    Some((key.clone(), (Duration::from_millis(*due_ms), call.clone())))
}

fn date_of(cx: &ApplyContext) -> Duration {
    cx.wall_time().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// A client that follows a stream from its beginning.
#[derive(Clone)]
pub(super) struct Subscriber {
    stream: &'static str,
    received: Arc<Mutex<Vec<Value>>>,
}

impl Subscriber {
    pub(super) fn new(stream: &'static str) -> Self {
        Self { stream, received: Arc::default() }
    }

    /// Subscribes again and again. `pause` is how long it stays away after a broken connection, and after some items.
    pub(super) async fn follow(self, client: RpcClient, pause: Duration, log: Arc<RunLog>) {
        let mut after = 0;
        loop {
            let ended = async {
                let mut items = client.stream::<_, Value>(self.stream, &json!({ "after": after })).await?.take(50);
                while let Some(item) = items.next().await.transpose()? {
                    after = item["revision"].as_u64().unwrap_or(after);
                    self.received.lock().push(item);
                }
                Ok::<_, traitwire::RpcError>(())
            };
            if let Ok(Err(error)) = timeout(CONNECTION_MAX, ended).await
                && error.code() == Code::OutOfRange
                // A service may emit more than a node keeps.
                && self.received.lock().len() < 1_000
            {
                return log.broken(Violation::new(Rule::AppliedOnce, format!("a subscriber gets {error}")));
            }
            sleep(RETRY_PAUSE + pause).await;
        }
    }
}

/// The tokens with which the tasks of leaders have started, by their terms.
#[derive(Default)]
pub(super) struct Tokens(Mutex<BTreeMap<u64, (NodeId, u64)>>);

impl Tokens {
    /// Notes a start. A later leader must have a greater token.
    pub(super) fn note(&self, node: NodeId, term: u64, token: u64) -> Result<(), Violation> {
        let mut tokens = self.0.lock();
        let is_same = tokens.insert(term, (node, token)).is_none_or(|before| before == (node, token));
        let grow = tokens.values().is_sorted_by(|(_, earlier), (_, later)| earlier < later);
        ensure(is_same && grow, Rule::AppliedOnce, || format!("nodes and tokens by their terms: {tokens:?}"))
    }
}
