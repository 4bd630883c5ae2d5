//! The streams of replicated services: their events, and the answers of live queries. Any node serves them.
//!
//! The macro declares both as ordinary methods with streams. A live query is named after its query, with `.live` at the
//! end, and sends the answer again whenever it changes.
//!
//! Each subscriber pulls. So a slow one costs no memory, and no task runs while nobody is subscribed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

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

/// How many different live queries a node serves. Subscribers with equal arguments count once.
pub const LIVE_QUERIES_MAX: usize = 10_000;

/// The pause after a live query was answered. The changes within it lead to a single answer.
const LIVE_PAUSE: Duration = Duration::from_millis(10);

/// How often a live query that reads the time is answered while the state does not change.
const TIMED_INTERVAL: Duration = Duration::from_secs(1);

/// A service with the option `events`.
pub trait Emits: Replicated {
    /// The type of its events.
    type Event: serde::de::DeserializeOwned;
}

/// An item of a stream as JSON, after its position if it has one.
type StreamItem = (Option<u64>, Bytes);

/// What streams need of a node or a local server.
#[traitwire::async_trait]
pub(super) trait StreamSource: Send + Sync + 'static {
    fn effects(&self) -> &Effects;

    fn live(&self) -> &LiveQueries;

    /// The revision of the state at this moment.
    fn revision(&self) -> u64;

    /// Waits until the state has every command that was acknowledged before this call.
    async fn catch_up(&self) -> RpcResult<()>;

    /// Answers a query, unless the state cannot be read at the moment.
    fn try_answer(&self, method: &str, arguments: &str) -> Option<QueryAnswer>;

    /// Completes once the state may be stale, with the error that closes the streams.
    async fn outdated(&self) -> RpcError;
}

/// The answer to a query.
pub(super) struct QueryAnswer {
    pub(super) json: RpcResult<Bytes>,
    /// Whether the query has asked who calls. No other subscriber gets that answer.
    pub(super) is_personal: bool,
    /// Whether the query has read the time. Its answer may then change although the state does not.
    pub(super) has_read_time: bool,
}

/// Opens the stream of a live query or of events, for a call whose arguments were checked.
///
/// The stream reaches the caller through the context of the current call, so the returned bytes are empty. It closes
/// once the state may be stale, or the caller's permissions change (`WatchPermit`).
pub(super) async fn follow(
    state: Arc<dyn StreamSource>,
    methods: &Methods,
    method: &'static MethodDescriptor,
    arguments: &[u8],
) -> RpcResult<Bytes> {
    let last_event_id = last_position(method)?;
    // A live query has a query of the same name without `.live`. Any other stream is one of events.
    let live_query = method.name.strip_suffix(".live").and_then(methods.method);
    let items = match live_query {
        Some(query) => {
            let subscription = state.live().subscribe(query.name, text(arguments)?)?;
            // Another node may have shown this caller a later state.
            unless_outdated(&*state, state.catch_up()).await?;
            WatchPermit::generate(async move |items| {
                unless_outdated(&*state, send_answers(&*state, &subscription, items)).await
            })
        }
        None => {
            let after = requested_revision(arguments, last_event_id)?;
            let start = unless_outdated(&*state, start_revision(&*state, after)).await?;
            // If the events are gone, the call fails before its stream begins.
            state.effects().events_after(method.name, start)?;
            WatchPermit::generate(async move |items: ItemSender<StreamItem>| {
                if after.is_none() {
                    // An item without events gives the subscriber a revision from which it can resume.
                    items.send((Some(start), format!(r#"{{"revision":{start},"events":[]}}"#).into())).await?;
                }
                unless_outdated(&*state, send_events(state.effects(), method.name, start, items)).await
            })
        }
    };
    answer_with_items(method, items)
}

/// Runs `work`, but fails as soon as the state may be stale.
async fn unless_outdated<T>(state: &dyn StreamSource, work: impl Future<Output = RpcResult<T>>) -> RpcResult<T> {
    tokio::select! {
        biased;
        error = state.outdated() => Err(error),
        done = work => done,
    }
}

/// The revision after which a subscriber wants events: the `Last-Event-ID` of a browser that reconnects, or else the
/// argument `after`.
fn requested_revision(arguments: &[u8], last_event_id: Option<String>) -> RpcResult<Option<u64>> {
    if let Some(id) = last_event_id {
        let revision = id.parse().map_err(|_| RpcError::invalid_argument("`Last-Event-ID` is not a revision"))?;
        return Ok(Some(revision));
    }
    let arguments: serde_json::Value = serde_json::from_slice(arguments).unwrap_or_default();
    // The arguments are `{"after":7}`, or the bare value `7`.
    let after = arguments.get("after").unwrap_or(&arguments);
    // The arguments fit their type, which accepts `7.0` too.
    Ok(after.as_u64().or_else(|| after.as_f64().map(|number| number as u64)))
}

/// The revision after which a stream of events begins: `after`, or else the latest one.
///
/// # Errors
/// If `after` is in the future even though the state has caught up.
async fn start_revision(state: &dyn StreamSource, after: Option<u64>) -> RpcResult<u64> {
    let Some(after) = after else {
        state.catch_up().await?;
        return Ok(state.revision());
    };
    // The subscriber may come from a node that is ahead of this one.
    if after > state.revision() {
        state.catch_up().await?;
    }
    let latest = state.revision();
    if after > latest {
        let message = format!("revision {after} is in the future; the latest one is {latest}");
        return Err(RpcError::new(Code::OutOfRange, message).with_detail(serde_json::json!({ "latest": latest })));
    }
    // The seeded bug begins one revision too early, and so repeats events that the subscriber has.
    if after > 0 && EffectBug::EventIsRepeated.is_seeded() {
        return Ok(after - 1);
    }
    Ok(after)
}

/// Sends the events after a revision, and then each new one. Returns only with an error: if the subscriber is gone, or
/// is so slow that the node no longer keeps its next events.
async fn send_events(effects: &Effects, stream: &str, mut after: u64, items: ItemSender<StreamItem>) -> RpcResult<()> {
    // This receiver sees a change whenever a command has emitted events.
    let mut emitted = effects.emitted();
    loop {
        // This precedes the read, so that an event after the read ends the wait.
        emitted.mark_unchanged();
        let page = effects.events_after(stream, after)?;
        if page.is_empty() {
            // This cannot fail, because `effects` holds the sender.
            let _ = emitted.changed().await;
        }
        for (revision, item) in page {
            items.send((Some(revision), item)).await?;
            after = revision;
        }
    }
}

/// Sends the answer to a live query, and again whenever it differs. Returns only if the query fails, or the subscriber
/// is gone.
async fn send_answers(
    state: &dyn StreamSource,
    subscription: &Subscription,
    items: ItemSender<StreamItem>,
) -> RpcResult<()> {
    // This watches a number that grows whenever the state changes.
    let mut changes = state.effects().changes();
    let mut last_sent = None;
    loop {
        let change_count = *changes.borrow_and_update();
        // `answer` returns `None` if the state cannot be read. Retry after a pause.
        let Some(LiveAnswer { json, expires_at, .. }) = subscription.answer(state, change_count) else {
            sleep(LIVE_PAUSE).await;
            continue;
        };
        let json = json?;
        if last_sent.as_ref() != Some(&json) {
            last_sent = Some(json.clone());
            items.send((None, json)).await?;
        }
        // All changes during this pause lead to a single answer.
        sleep(LIVE_PAUSE).await;
        let state_changes = async {
            // This cannot fail, because the effects of `state` hold the sender.
            let _ = changes.wait_for(|count| *count != change_count).await;
        };
        if let Some(expires_at) = expires_at {
            // An answer that depends on the time expires, so the query then runs again even without a change.
            let _ = timeout_at(expires_at, state_changes).await;
        } else {
            state_changes.await;
        }
    }
}

/// What identifies a live query.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Question {
    method: &'static str,
    arguments: Arc<str>,
}

/// An answer to a live query, and for how long it holds.
#[derive(Clone)]
struct LiveAnswer {
    json: RpcResult<Bytes>,
    /// The state had changed at least this often when it gave the answer.
    change_count: u64,
    /// Set if the answer depends on the time.
    expires_at: Option<Instant>,
}

/// The last answer to a question. Its subscribers share it, so that the query runs once for all of them.
type AnswerCache = Arc<Mutex<Option<LiveAnswer>>>;

#[derive(Default)]
struct LiveQuery {
    subscriber_count: usize,
    cache: AnswerCache,
}

/// The live queries that have subscribers.
#[derive(Clone, Default)]
pub(super) struct LiveQueries(Arc<Mutex<HashMap<Question, LiveQuery>>>);

/// One subscriber of a live query. The query is forgotten when the last one is dropped.
struct Subscription {
    queries: LiveQueries,
    question: Question,
    cache: AnswerCache,
}

impl LiveQueries {
    /// Adds a subscriber, unless its query would be one more than [`LIVE_QUERIES_MAX`].
    fn subscribe(&self, method: &'static str, arguments: &str) -> RpcResult<Subscription> {
        let question = Question { method, arguments: arguments.into() };
        let mut queries = self.0.lock();
        if queries.len() >= LIVE_QUERIES_MAX && !queries.contains_key(&question) {
            let message = format!("this node has {LIVE_QUERIES_MAX} different live queries, which is the limit");
            return Err(RpcError::resource_exhausted(message).not_executed());
        }
        let query = queries.entry(question.clone()).or_default();
        query.subscriber_count += 1;
        Ok(Subscription { queries: self.clone(), question, cache: query.cache.clone() })
    }
}

impl Subscription {
    /// The answer of a state that has changed at least `change_count` times: from the cache, or else from the state.
    /// `None` if the state cannot be read at the moment. If the query has read the time, its answer expires soon,
    /// because it may change while the state does not.
    fn answer(&self, state: &dyn StreamSource, change_count: u64) -> Option<LiveAnswer> {
        let mut cache = self.cache.lock();
        if let Some(cached) = &*cache
            && cached.change_count >= change_count
            && cached.expires_at.is_none_or(|expires_at| Instant::now() < expires_at)
        {
            return Some(cached.clone());
        }
        let fresh = state.try_answer(self.question.method, &self.question.arguments)?;
        let expires_at = if fresh.has_read_time { Some(Instant::now() + TIMED_INTERVAL) } else { None };
        let answer = LiveAnswer { json: fresh.json, change_count, expires_at };
        // An answer that depends on its caller must not reach other subscribers.
        *cache = if fresh.is_personal { None } else { Some(answer.clone()) };
        Some(answer)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut queries = self.queries.0.lock();
        let Some(query) = queries.get_mut(&self.question) else { return };
        query.subscriber_count -= 1;
        if query.subscriber_count == 0 {
            queries.remove(&self.question);
        }
    }
}
