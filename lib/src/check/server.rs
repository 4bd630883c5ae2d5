//! A plain server as the target of a check.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use traitwire_schema::ServiceDescriptor;
use traitwire_schema::generator::Document;

use super::contract::check_encoded;
use super::panics::last_panic;
use super::rule::Violation;
use super::target::{Observation, Outcome, Request, Target};
use crate::call::Call;
use crate::dispatch::Server;
use crate::error::{Cause, RpcError, RpcResult};
use crate::stream::{self, Items, StreamItem, StreamSlot};

/// Streams stay open while later calls run, since those may cause their items. The oldest makes room.
const OPEN_STREAMS_MAX: usize = 4;

/// How many items are read from each stream after each step. A stream may be endless.
const ITEMS_PER_STEP_MAX: usize = 4;

/// How long, and how often in all, a check waits for streams whose items take time.
const STREAM_WAIT: Duration = Duration::from_millis(100);
const STREAM_WAITS_MAX: u32 = 20;

type NewServer<'a> = Box<dyn Fn() -> Arc<dyn Server> + 'a>;

pub(super) struct PlainServer<'a> {
    new_server: NewServer<'a>,
    /// `None` before the first run, because making a server may need a runtime.
    server: Option<Arc<dyn Server>>,
    /// With the name of each one's method.
    streams: VecDeque<(&'static str, Items)>,
    has_pending_stream: bool,
    waits: u32,
}

impl<'a> PlainServer<'a> {
    pub(super) fn new(new_server: NewServer<'a>) -> Self {
        Self { new_server, server: None, streams: VecDeque::new(), has_pending_stream: false, waits: 0 }
    }

    /// Runs a call in its context. `None` if it takes too long, which breaks no rule: it may wait for another call.
    async fn dispatch(&self, call: Call, timeout: Duration, seen: &mut Observation) -> Option<RpcResult<Bytes>> {
        let server = self.server.as_ref().expect("a run begins with a reset");
        let (context, method, arguments) = call.into_context();
        let mut running = Box::pin(context.scope(server.try_dispatch(&method, arguments)));
        // A call that never waits is not timed, so that a busy machine cannot change what a seed does.
        if let Some(result) = running.as_mut().now_or_never() {
            return Some(result);
        }
        let began = Instant::now();
        let result = tokio::time::timeout(timeout, running).await.ok();
        seen.waited = began.elapsed();
        result
    }

    /// Takes the items that are ready.
    async fn read_streams(&mut self, seen: &mut Observation) -> Result<(), Violation> {
        // This lets the tasks run that a call has spawned or woken.
        tokio::task::yield_now().await;
        self.has_pending_stream = false;
        for (method, items) in &mut self.streams {
            for _ in 0..ITEMS_PER_STEP_MAX {
                let Some(next) = items.next().now_or_never() else {
                    self.has_pending_stream = true;
                    break;
                };
                match next {
                    Some(Ok(item)) => seen.items.extend(item.json.map(|json| (*method, text_of(&json)))),
                    Some(Err(error)) => check_error(&error)?,
                    None => break,
                }
            }
        }
        Ok(())
    }
}

#[async_trait(?Send)]
impl Target for PlainServer<'_> {
    fn services(&self) -> Vec<&'static ServiceDescriptor> {
        (self.new_server)().services()
    }

    fn is_replicated(&self) -> bool {
        false
    }

    fn reset(&mut self) -> Result<(), Violation> {
        self.streams.clear();
        self.has_pending_stream = false;
        // The old server may hold a file or a port that the new one needs.
        self.server = None;
        self.server = Some((self.new_server)());
        Ok(())
    }

    async fn call(&mut self, request: &Request, _: &Document, seen: &mut Observation) -> Result<(), Violation> {
        let method = request.method;
        let slot = StreamSlot::default();
        let result = self.dispatch(call_of(request, &slot), request.timeout, seen).await;
        seen.outcome = match (result, slot.take()) {
            (None, _) => Outcome::None,
            (Some(Err(error)), _) if error.cause() == Cause::Misfit => Outcome::Refused(error),
            (Some(Err(error)), _) => {
                check_error(&error)?;
                Outcome::Failed(error)
            }
            (Some(Ok(reply)), None) => Outcome::Replied(text_of(&reply)),
            (Some(Ok(_)), Some(items)) => {
                self.streams.truncate(OPEN_STREAMS_MAX - 1);
                self.streams.push_front((method.name, Box::pin(items.fuse())));
                Outcome::Streaming
            }
        };
        self.read_streams(seen).await
    }

    fn choose_wait(&mut self, _: u64) -> Option<Duration> {
        if !self.has_pending_stream || self.waits == STREAM_WAITS_MAX {
            return None;
        }
        self.waits += 1;
        Some(STREAM_WAIT)
    }

    async fn wait(&mut self, time: Duration, seen: &mut Observation) -> Result<(), Violation> {
        tokio::time::sleep(time).await;
        seen.waited = time;
        self.read_streams(seen).await
    }
}

/// The call of a request. If its method returns a stream, it leaves that in `slot`.
fn call_of(request: &Request, slot: &StreamSlot) -> Call {
    let mut call = Call::new(request.method.name, request.arguments.to_string());
    call.descriptor = Some(request.method);
    if request.method.is_stream() {
        call.stream = Some(slot.clone());
    }
    if request.sends_stream {
        let values = request.arguments.as_array().cloned().unwrap_or_default();
        let items = values.into_iter().map(|value| StreamItem { id: None, json: Some(value.to_string().into()) });
        call.input = Some(StreamSlot::filled(stream::iter(items)));
    }
    call
}

/// Fails if the runtime has made this error of a panic, or of a message that JSON cannot hold.
fn check_error(error: &RpcError) -> Result<(), Violation> {
    if error.cause() == Cause::Panic {
        return Err(last_panic(error.message()));
    }
    check_encoded(error)
}

fn text_of(json: &[u8]) -> String {
    String::from_utf8_lossy(json).into_owned()
}
