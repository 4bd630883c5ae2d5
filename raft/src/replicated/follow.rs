//! The streams of replicated services: their events, and the answers of live queries. Any node serves them.
//!
//! The macro declares both as ordinary methods with streams. A live query is named after its query, with `.live` at the
//! end, and sends the answer again whenever it changes.
//!
//! A subscriber of events pulls them, so a slow one costs no memory. `live.rs` runs the live queries.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::Number;
use traitwire::codegen::{StreamMemory, answer_with_items, last_position, text};
use traitwire::stream::ItemSender;
use traitwire::{Bytes, Code, MethodDescriptor, RpcError, RpcResult};

use super::Replicated;
use super::guards::{Admitted, admit_live};
use super::live::{LiveQueries, QuerySource};
use super::methods::Methods;
use crate::WatchPermit;
use crate::rsm::effects::Effects;
use crate::rules;

/// A service with the option `events`.
pub trait Emits: Replicated {
    /// The type of its events.
    type Event: serde::de::DeserializeOwned;
}

/// An item of a stream as JSON, after its position if it has one.
type StreamItem = (Option<u64>, Bytes);

/// What streams need of a node or a local server.
#[traitwire::async_trait]
pub(super) trait StreamSource: QuerySource {
    fn effects(&self) -> &Effects;

    fn live(&self) -> &LiveQueries;

    /// The revision of the state at this moment.
    fn revision(&self) -> u64;

    /// Waits until the state has every command that was acknowledged before this call.
    async fn catch_up(&self) -> RpcResult<()>;

    /// Answers a query whose arguments were checked, as if it had been called.
    async fn answer_query(&self, name: &str, arguments: Bytes) -> RpcResult<Bytes>;

    /// Completes once the state may be stale, with the error that closes the streams.
    async fn outdated(&self) -> RpcError;
}

/// Opens the stream of a live query or of events, for a call whose arguments were checked.
///
/// The stream reaches the caller through the context of the current call, so the returned bytes are empty. It closes
/// once the state may be stale, or the caller's permissions change (`WatchPermit`).
pub(super) async fn follow(
    state: Arc<dyn StreamSource>,
    methods: &Methods,
    method: &'static MethodDescriptor,
    arguments: &Bytes,
) -> RpcResult<Bytes> {
    let last_event_id = last_position(method)?;
    let memory = StreamMemory::for_arguments(arguments.len(), 0)?;
    // A live query has a query of the same name without `.live`. Any other stream is one of events.
    let live_query = method.name.strip_suffix(".live").and_then(methods.method);
    let items = match live_query {
        Some(query) => {
            let answer_query = |arguments| state.answer_query(query.name, arguments);
            let Admitted { arguments, context } = admit_live(methods, query, arguments.clone(), answer_query).await?;
            let arguments = text(&arguments)?;
            let subscription =
                context.scope(async { state.live().subscribe(state.clone(), query.name, arguments) }).await;
            // Another node may have shown this caller a later state.
            unless_outdated(&*state, state.catch_up()).await?;
            WatchPermit::generate(async move |items| unless_outdated(&*state, subscription.send_answers(items)).await)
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
    answer_with_items(method, items, memory)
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
    #[derive(Deserialize)]
    struct Arguments {
        after: Option<Number>,
    }
    // The arguments are `{"after":7}`, or the bare value `7`.
    let after = match serde_json::from_slice(arguments) {
        Ok(Arguments { after }) => after,
        Err(_) => serde_json::from_slice(arguments).ok(),
    };
    // The arguments fit their type, which accepts `7.0` too.
    Ok(after.and_then(|after| after.as_u64().or_else(|| after.as_f64().map(|number| number as u64))))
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
    Ok(rules::effects::stream_continues_after(after))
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
            items.hand_over((Some(revision), item)).await?;
            after = revision;
        }
    }
}
