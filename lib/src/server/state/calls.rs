//! Admits calls within the limits of the server, and measures them.
//!
//! A runtime with a single thread may also run consensus, so nothing there may take many milliseconds. Such a server
//! decodes large arguments on other threads.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::Span;
use traitwire_schema::MethodDescriptor;

use super::callers::quota_exceeded;
use super::{ServerState, Shared, shutting_down};
use crate::call::{Call, deadline_after};
use crate::error::{RpcError, RpcResult};
use crate::handler::RunningHandler;
use crate::log::Excerpt;
use crate::memory::{UNCOUNTED_BYTES, check_reply};
use crate::server::admission::limits::Limits;
use crate::server::pace;
use crate::server::pages::metrics::MeasuredCall;

/// Of this many calls that may run at the same time, one is reserved for urgent methods.
const CALLS_PER_URGENT: usize = 16;

/// While the process is short of memory, only this part of the calls may run. No budget counts what a small one takes.
const SHORTAGE_PART: usize = 8;

/// Arguments of this size can take milliseconds to decode.
pub(in crate::server) const LARGE_ARGUMENTS_BYTES: usize = 256 << 10;

/// So can arguments with this many values, such as a list of empty objects, which has only 24 KiB.
const MANY_VALUES: usize = 8 << 10;

/// A server decodes on one more thread for this many of its largest bodies that it has room for.
const BODIES_PER_DECODING_THREAD: usize = 4;

/// A call that the server has admitted or refused.
pub(in crate::server) struct ServerCall {
    handler: RunningHandler,
    method: Option<&'static MethodDescriptor>,
    reply_bytes_max: usize,
    measured: Option<MeasuredCall>,
    /// Where to note a success, if it would be the first of its connection.
    first_success: Option<Arc<AtomicBool>>,
    pacing: Pacing,
}

/// Whether a call pauses while its thread has worked for too long.
#[derive(Clone, Copy)]
enum Pacing {
    /// It is a call of a peer, which the pause is for, or the request around it is paced.
    Never,
    /// Not when it begins, or a later call of its batch could begin first. The batch has waited instead.
    OnceBegun,
    Always,
}

impl ServerCall {
    /// The same call, paced by itself because it shares its request with others. It begins when it is first polled, so
    /// wait for the turn of the thread before that.
    pub(in crate::server) fn paced(self) -> Self {
        Self { pacing: Pacing::OnceBegun, ..self }
    }

    fn poll_handler(&mut self, context: &mut Context<'_>) -> Poll<RpcResult<Bytes>> {
        match self.pacing {
            Pacing::Never => return self.handler.poll_unpin(context),
            Pacing::OnceBegun => self.pacing = Pacing::Always,
            Pacing::Always => ready!(pace::poll_turn(context)),
        }
        pace::count(|| self.handler.poll_unpin(context))
    }
}

/// Room for a call, among all and among those of its caller.
struct CallPermits {
    _all: OwnedSemaphorePermit,
    _own: Option<OwnedSemaphorePermit>,
    /// Keeps large arguments charged until the handler has ended, even if it or a layer goes on with a copy of them.
    _arguments: Option<Bytes>,
}

/// A call that does not count in the metrics.
impl From<RunningHandler> for ServerCall {
    fn from(handler: RunningHandler) -> Self {
        Self {
            handler,
            method: None,
            reply_bytes_max: usize::MAX,
            measured: None,
            first_success: None,
            pacing: Pacing::Never,
        }
    }
}

impl Future for ServerCall {
    type Output = RpcResult<Bytes>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<RpcResult<Bytes>> {
        let mut result = ready!(self.poll_handler(context));
        if let Ok(reply) = &result
            && let Err(error) = check_reply(reply, self.reply_bytes_max)
        {
            result = Err(error.for_method(self.method));
        }
        if let Some(measured) = self.measured.take() {
            measured.end(&result);
        }
        // This marks the call's connection, because a full server first closes those without a successful call.
        if let Some(has_succeeded) = &self.first_success
            && result.is_ok()
        {
            has_succeeded.store(true, Ordering::Relaxed);
        }
        Poll::Ready(result)
    }
}

impl ServerState {
    /// Runs a call within the limits. `call.descriptor` must be that of its method.
    pub(in crate::server) fn call(&self, call: Call) -> ServerCall {
        let measured = self.shared.metrics.as_ref().map(|metrics| metrics.begin(call.descriptor));
        let first_success = self.has_succeeded.as_ref().filter(|flag| !flag.load(Ordering::Relaxed)).cloned();
        let method = call.descriptor;
        let is_for_peers = self.is_for_peers(&call.method);
        let reply_bytes_max = self.memory(is_for_peers).reply_bytes_max;
        let handler = self.admit(call, is_for_peers);
        ServerCall { handler, method, reply_bytes_max, measured, first_success, pacing: Pacing::Never }
    }

    /// Whether all layers show the caller of `call` its tool.
    #[cfg(feature = "documents")]
    pub(in crate::server) fn lists_tool(&self, mut call: Call) -> RpcResult<bool> {
        for layer in &self.shared.handler.layers.all {
            if !layer.lists_tool(&mut call)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Starts the handler of a call, which holds the call's permits until it ends. If the call is refused, the result
    /// is a handler that has failed already.
    fn admit(&self, mut call: Call, is_for_peers: bool) -> RunningHandler {
        // `for_method` adjusts what the error says about execution: nothing, if the method is read-only.
        let refuse = |error: RpcError| RunningHandler::failed(error.for_method(call.descriptor));
        if call.method.starts_with('_') || call.method.starts_with("rpc.") {
            let name = Excerpt(&call.method);
            return refuse(RpcError::unimplemented(format!(
                "`{name}` is not a method: names that begin with `_` or `rpc.` are reserved"
            )));
        }
        if self.is_shutting_down() {
            return refuse(shutting_down());
        }
        // A caller without a deadline gets the timeout that the method declares, if any.
        if let Some(method) = call.descriptor
            && call.deadline.is_none()
        {
            call.deadline = method.timeout_ms.and_then(|ms| deadline_after(Duration::from_millis(ms)));
        }
        call.memory = Some(Arc::clone(self.memory(is_for_peers)));
        match self.take_permits(&call, is_for_peers) {
            Ok(permits) if blocks_runtime(&call, is_for_peers) && self.mount.may_change_threads() => {
                self.begin_on_other_thread(call, permits)
            }
            Ok(permits) => self.shared.handler.run(call, permits),
            Err(error) => refuse(error),
        }
    }

    /// Makes room for a call within the quota of its caller's address, and then within the limit of the server.
    fn take_permits(&self, call: &Call, is_for_peers: bool) -> RpcResult<CallPermits> {
        let Shared { calls, peer_calls, limits, .. } = &*self.shared;
        let calls = if is_for_peers { peer_calls } else { calls };
        let limit = if is_for_peers { limits.concurrent_peer_calls } else { limits.concurrent_calls };
        // By default, other calls of clients leave 1,024 of the 16,384 permits to urgent methods.
        let is_urgent = call.descriptor.is_some_and(|method| method.urgent);
        let withheld_in_shortage = limit - limit.div_ceil(SHORTAGE_PART);
        let reserved = if is_for_peers || is_urgent {
            0
        } else if calls.available_permits() <= withheld_in_shortage && self.is_short_of_memory() {
            withheld_in_shortage
        } else {
            limit / CALLS_PER_URGENT
        };

        let mut own = None;
        // Peers have their own limits, so no quota applies to them.
        if !is_for_peers && let Some(quota) = &self.quota {
            own = Arc::clone(&quota.calls).try_acquire_owned().ok();
            // During a shutdown the call goes on to the checks below, which can report the shutdown instead.
            if own.is_none() && !self.is_shutting_down() {
                return Err(quota_exceeded("calls").not_executed());
            }
        }
        if calls.available_permits() > reserved
            && let Ok(permit) = Arc::clone(calls).try_acquire_owned()
        {
            let arguments = (call.arguments.len() > UNCOUNTED_BYTES).then(|| call.arguments.clone());
            return Ok(CallPermits { _all: permit, _own: own, _arguments: arguments });
        }
        // The shutdown itself takes all permits.
        if self.is_shutting_down() {
            return Err(shutting_down());
        }
        Err(RpcError::resource_exhausted(format!(
            "{} calls are under way, the limit of this server: try again later",
            limit - reserved
        )))
    }

    /// Polls a handler on another thread until it waits for the first time. By then it has decoded and checked its
    /// arguments, and so have the layers around it.
    #[cold]
    fn begin_on_other_thread(&self, call: Call, permits: CallPermits) -> RunningHandler {
        let state = self.clone();
        let method = call.descriptor;
        RunningHandler::plain(async move {
            // Peers do not wait behind clients.
            let threads = if state.is_for_peers(&call.method) {
                &state.shared.peer_decoding_threads
            } else {
                &state.shared.decoding_threads
            };
            // If the deadline passes first, the handler refuses to begin.
            let permit = timeout(call.time_left().unwrap_or(Duration::MAX), Arc::clone(threads).acquire_owned()).await;
            let span = Span::current();
            let begun = spawn_blocking(move || {
                let _permit = permit;
                let _entered = span.enter();
                let mut handler = state.shared.handler.run(call, permits);
                let result = (&mut handler).now_or_never();
                (result, handler)
            });
            match begun.await {
                // The handler has ended at its first poll. Otherwise, in the next arm, it continues on this thread.
                Ok((Some(result), _)) => result,
                Ok((None, handler)) => handler.await,
                // The blocking task has ended without a result, so the call may have run.
                Err(_) => Err(shutting_down().maybe_executed().for_method(method)),
            }
        })
        // Like the handler itself, this continues without its caller if the method must run to completion.
        .detached_like(method)
    }

    /// Runs a call whose arguments are positional, as a JSON array.
    pub(in crate::server) fn call_with_positional(&self, call: Call) -> ServerCall {
        let Some(method) = call.descriptor else { return self.call(call) };
        let named = self.shared.positional.to_named(method, &call.arguments);
        // These arguments are a copy, which may outlive the body.
        match named.and_then(|named| self.count_body(self.is_for_peers(&call.method), named)) {
            Ok(arguments) => self.call(Call { arguments, ..call }),
            Err(error) => RunningHandler::failed(error.for_method(Some(method))).into(),
        }
    }
}

/// Whether decoding the arguments of a call would hold up everything else, because the runtime has only one thread.
fn blocks_runtime(call: &Call, is_for_peers: bool) -> bool {
    let bytes = call.arguments.len();
    if bytes < MANY_VALUES {
        return false;
    }
    // The messages of peers must keep their order where they can, and their values are not decoded one by one.
    let is_slow = bytes >= LARGE_ARGUMENTS_BYTES || (!is_for_peers && values_at_most(&call.arguments) >= MANY_VALUES);
    is_slow && Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread
}

/// An upper bound on the number of values inside a JSON text: each follows one of three characters. Counting those
/// takes far less time than parsing.
fn values_at_most(json: &[u8]) -> usize {
    [b',', b'[', b'{'].into_iter().map(|character| memchr::memchr_iter(character, json).count()).sum()
}

/// How many threads may decode and expand large arguments at once. Each takes memory while it works, so a server with
/// little room for bodies has few, however many cores there are: four by default.
pub(super) fn decoding_threads(limits: &Limits, spare_cores: usize) -> usize {
    let bodies = limits.total_body_bytes / limits.body_bytes.max(1);
    (bodies / BODIES_PER_DECODING_THREAD).clamp(1, spare_cores)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_server_decodes_on_few_threads() {
        for (total_mib, spare_cores, expected) in [(12, 63, 1), (32, 63, 2), (64, 63, 4), (64, 1, 1), (0, 8, 1)] {
            let limits = Limits::default().total_body_bytes(total_mib << 20);
            assert_eq!(decoding_threads(&limits, spare_cores), expected, "{total_mib} MiB, {spare_cores} cores");
        }
    }

    #[tokio::test]
    async fn arguments_leave_the_only_thread_if_they_are_long_or_have_many_values() {
        for (arguments, is_for_peers, expected) in [
            (format!("\"{}\"", "a".repeat(200_000)), false, false),
            (format!("\"{}\"", "a".repeat(300_000)), false, true),
            (format!("[{}0]", "0,".repeat(8_000)), false, false),
            (format!("[{}0]", "0,".repeat(9_000)), false, true),
            (format!("[{}0]", "[[[]]],".repeat(3_000)), false, true),
            (format!("[{}0]", "0,".repeat(9_000)), true, false),
        ] {
            let bytes = arguments.len();
            assert_eq!(blocks_runtime(&Call::new("put", arguments), is_for_peers), expected, "{bytes} bytes");
        }
    }
}
