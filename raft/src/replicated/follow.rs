//! The streams of replicated services: their events, and the answers of live queries. Any node serves them.
//!
//! Each follower pulls. So a slow one costs no memory, and no task runs while nobody follows.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};
use traitwire::codegen::{answer_with_items, last_position, text};
use traitwire::stream::ItemSender;
use traitwire::sync::Mutex;
use traitwire::{Bytes, Code, MethodDescriptor, RpcError, RpcResult};

use super::Replicated;
use super::methods::Methods;
use crate::WatchPermit;
use crate::bugs::effects::EffectBug;
use crate::rsm::effects::Effects;

/// How many different live queries a node serves. Followers with equal arguments count once.
pub const LIVE_QUERIES_MAX: usize = 10_000;

/// The pause after a live query was answered. The changes within it lead to a single answer.
const LIVE_PAUSE: Duration = Duration::from_millis(10);

/// How often a live query that reads the time is answered while the state does not change.
const TIMED_INTERVAL: Duration = Duration::from_secs(1);

/// The events of one command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Emitted{T}")]
#[non_exhaustive]
pub struct Emitted<T> {
    /// The revision of the command. Pass it as `after` to continue from here.
    pub revision: u64,
    /// The events, in order. Only the first item of a stream without `after` has none.
    pub events: Vec<T>,
}

/// A service with the option `events`.
pub trait Emits: Replicated {
    /// The type of its events.
    type Event: serde::de::DeserializeOwned;
}

/// An item of a stream as JSON, after its position if it has one.
type Item = (Option<u64>, Bytes);

/// A state that can be followed.
#[traitwire::async_trait]
pub(super) trait Followed: Send + Sync + 'static {
    fn effects(&self) -> &Effects;

    fn live(&self) -> &LiveQueries;

    fn revision(&self) -> u64;

    /// Waits until the state has every command that was acknowledged before this call.
    async fn catch_up(&self) -> RpcResult<()>;

    /// Answers a query, unless the state cannot be read at the moment.
    fn try_answer(&self, method: &str, arguments: &str) -> Option<Answer>;

    /// Completes with the error that ends the streams.
    async fn outdated(&self) -> RpcError;
}

/// The answer to a query.
pub(super) struct Answer {
    pub(super) json: RpcResult<Bytes>,
    /// Whether the query has asked who calls. No other follower gets that answer.
    pub(super) is_personal: bool,
    pub(super) has_read_time: bool,
}

/// Answers the call of a method with a stream, whose arguments were checked.
pub(super) async fn follow(
    state: Arc<dyn Followed>,
    methods: &Methods,
    method: &'static MethodDescriptor,
    arguments: &[u8],
) -> RpcResult<Bytes> {
    let position = last_position(method)?;
    let items = match method.name.strip_suffix(".live").and_then(methods.method) {
        Some(query) => {
            let follower = state.live().join(query.name, text(arguments)?)?;
            // Another node may have shown this caller a later state.
            unless_outdated(&*state, state.catch_up()).await?;
            WatchPermit::generate(async move |items| {
                unless_outdated(&*state, send_answers(&*state, &follower, items)).await
            })
        }
        None => {
            let after = position_in(arguments, position)?;
            let first = unless_outdated(&*state, first_position(&*state, after)).await?;
            state.effects().events_after(method.name, first)?;
            WatchPermit::generate(async move |items: ItemSender<Item>| {
                if after.is_none() {
                    items.send((Some(first), format!(r#"{{"revision":{first},"events":[]}}"#).into())).await?;
                }
                unless_outdated(&*state, send_events(state.effects(), method.name, first, items)).await
            })
        }
    };
    answer_with_items(method, items)
}

async fn unless_outdated<T>(state: &dyn Followed, work: impl Future<Output = RpcResult<T>>) -> RpcResult<T> {
    tokio::select! {
        biased;
        error = state.outdated() => Err(error),
        done = work => done,
    }
}

/// The position that a browser has sent, or else the argument `after`.
fn position_in(arguments: &[u8], sent: Option<String>) -> RpcResult<Option<u64>> {
    if let Some(id) = sent {
        let invalid = |_| RpcError::invalid_argument("`Last-Event-ID` is not a revision");
        return id.parse().map(Some).map_err(invalid);
    }
    let arguments: serde_json::Value = serde_json::from_slice(arguments).unwrap_or_default();
    let after = arguments.get("after").unwrap_or(&arguments);
    // The arguments fit their type, which accepts `7.0` too.
    Ok(after.as_u64().or_else(|| after.as_f64().map(|number| number as u64)))
}

async fn first_position(state: &dyn Followed, after: Option<u64>) -> RpcResult<u64> {
    if after.is_none_or(|after| after > state.revision()) {
        state.catch_up().await?;
    }
    match (after, state.revision()) {
        (Some(after), latest) if after > latest => {
            let message = format!("revision {after} is in the future; the latest one is {latest}");
            Err(RpcError::new(Code::OutOfRange, message).with_detail(serde_json::json!({ "latest": latest })))
        }
        // A stream continues after the revision that its subscriber names.
        (Some(after), _) => Ok(after - u64::from(after > 0 && EffectBug::EventIsRepeated.is_seeded())),
        (None, latest) => Ok(latest),
    }
}

async fn send_events(effects: &Effects, stream: &str, mut after: u64, items: ItemSender<Item>) -> RpcResult<()> {
    let mut emitted = effects.emitted();
    loop {
        emitted.mark_unchanged();
        let page = effects.events_after(stream, after)?;
        if page.is_empty() {
            let _the_effects_have_the_sender = emitted.changed().await;
        }
        for (revision, item) in page {
            items.send((Some(revision), item)).await?;
            after = revision;
        }
    }
}

async fn send_answers(state: &dyn Followed, follower: &Follower, items: ItemSender<Item>) -> RpcResult<()> {
    let (mut changes, mut sent) = (state.effects().changes(), None);
    loop {
        let count = *changes.borrow_and_update();
        let Some((answer, expiry)) = follower.answer(state, count) else {
            sleep(LIVE_PAUSE).await;
            continue;
        };
        let answer = answer?;
        if sent.as_ref() != Some(&answer) {
            sent = Some(answer.clone());
            items.send((None, answer)).await?;
        }
        sleep(LIVE_PAUSE).await;
        let changed = async { drop(changes.wait_for(|now| *now != count).await) };
        match expiry {
            Some(expiry) => timeout_at(expiry, changed).await.unwrap_or(()),
            None => changed.await,
        }
    }
}

/// A method and its arguments.
type Question = (&'static str, Arc<str>);

/// The last answer to a question, and how often the state had changed before it.
type LastAnswer = Arc<Mutex<Option<(u64, Expiring)>>>;

/// An answer, and when it expires if it depends on the time.
type Expiring = (RpcResult<Bytes>, Option<Instant>);

/// The live queries that have followers.
#[derive(Clone, Default)]
pub(super) struct LiveQueries(Arc<Mutex<HashMap<Question, (usize, LastAnswer)>>>);

struct Follower {
    queries: LiveQueries,
    question: Question,
    last: LastAnswer,
}

impl LiveQueries {
    fn join(&self, method: &'static str, arguments: &str) -> RpcResult<Follower> {
        let (question, mut queries) = ((method, arguments.into()), self.0.lock());
        if queries.len() >= LIVE_QUERIES_MAX && !queries.contains_key(&question) {
            let message = format!("this node has {LIVE_QUERIES_MAX} different live queries, which is the limit");
            return Err(RpcError::resource_exhausted(message).not_executed());
        }
        let (followers, last) = queries.entry(question.clone()).or_default();
        *followers += 1;
        Ok(Follower { queries: self.clone(), question, last: last.clone() })
    }
}

impl Follower {
    /// The answer of a state that has changed at least `changes` times.
    fn answer(&self, state: &dyn Followed, changes: u64) -> Option<Expiring> {
        let mut last = self.last.lock();
        if let Some((_, answer)) = last.as_ref().filter(|(count, _)| *count >= changes)
            && answer.1.is_none_or(|expiry| Instant::now() < expiry)
        {
            return Some(answer.clone());
        }
        let Answer { json, is_personal, has_read_time } = state.try_answer(self.question.0, &self.question.1)?;
        let answer = (json, has_read_time.then(|| Instant::now() + TIMED_INTERVAL));
        *last = (!is_personal).then(|| (changes, answer.clone()));
        Some(answer)
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let mut queries = self.queries.0.lock();
        match queries.get_mut(&self.question) {
            Some((1, _)) | None => drop(queries.remove(&self.question)),
            Some((followers, _)) => *followers -= 1,
        }
    }
}
