//! Admits calls within the limits of the server, and measures them.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::callers::quota_exceeded;
use super::{ServerState, shutting_down};
use crate::call::{Call, deadline_after};
use crate::error::{RpcError, RpcResult};
use crate::handler::RunningHandler;
use crate::log::Excerpt;
use crate::server::admission::limits::Limits;
use crate::server::pages::metrics::MeasuredCall;

/// Of this many calls that may run at the same time, one is reserved for urgent methods.
const CALLS_PER_URGENT: usize = 16;

/// Arguments of this size can take milliseconds to decode.
pub(in crate::server) const LARGE_ARGUMENTS_BYTES: usize = 256 << 10;

/// A call that the server has admitted or refused.
pub(in crate::server) struct ServerCall {
    handler: RunningHandler,
    measured: Option<MeasuredCall>,
    /// Where to note a success, if it would be the first of its connection.
    first_success: Option<Arc<AtomicBool>>,
}

/// A call that does not count in the metrics.
impl From<RunningHandler> for ServerCall {
    fn from(handler: RunningHandler) -> Self {
        Self { handler, measured: None, first_success: None }
    }
}

impl Future for ServerCall {
    type Output = RpcResult<Bytes>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<RpcResult<Bytes>> {
        let result = ready!(self.handler.poll_unpin(context));
        if let Some(measured) = self.measured.take() {
            measured.end(&result);
        }
        if let (Some(has_succeeded), Ok(_)) = (&self.first_success, &result) {
            has_succeeded.store(true, Ordering::Relaxed);
        }
        Poll::Ready(result)
    }
}

impl ServerState {
    /// Runs a call within the limits. `call.descriptor` must be that of its method.
    pub(in crate::server) fn call(&self, call: Call) -> ServerCall {
        let measured = self.shared.metrics.as_ref().map(|metrics| metrics.begin(call.descriptor));
        let first_success = self.has_succeeded.as_ref().filter(|it| !it.load(Ordering::Relaxed)).cloned();
        ServerCall { handler: self.admit(call), measured, first_success }
    }

    /// Whether all layers show the caller of `call` its tool.
    #[cfg(feature = "documents")]
    pub(in crate::server) fn lists_tool(&self, mut call: Call) -> RpcResult<bool> {
        let mut verdicts = self.shared.handler.layers.iter().map(|layer| layer.lists_tool(&mut call));
        verdicts.find(|verdict| !matches!(verdict, Ok(true))).unwrap_or(Ok(true))
    }

    fn admit(&self, mut call: Call) -> RunningHandler {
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
        if let Some(method) = call.descriptor
            && call.deadline.is_none()
        {
            call.deadline = method.timeout_ms.and_then(|ms| deadline_after(Duration::from_millis(ms)));
        }
        let Limits { concurrent_calls, concurrent_peer_calls, .. } = self.shared.limits;
        let (calls, limit, reserved) = if self.is_for_peers(&call.method) {
            (&self.shared.peer_calls, concurrent_peer_calls, 0)
        } else if call.descriptor.is_some_and(|method| method.urgent) {
            (&self.shared.calls, concurrent_calls, 0)
        } else {
            (&self.shared.calls, concurrent_calls, concurrent_calls / CALLS_PER_URGENT)
        };
        // Peers have their own limits.
        let quota = self.quota.as_ref().filter(|_| !Arc::ptr_eq(calls, &self.shared.peer_calls));
        let own = match quota.map(|quota| Arc::clone(&quota.calls).try_acquire_owned()) {
            Some(Err(_)) if !self.is_shutting_down() => return refuse(quota_exceeded("calls").not_executed()),
            own => own.and_then(Result::ok),
        };
        let has_room = calls.available_permits() > reserved;
        let permit = has_room.then(|| Arc::clone(calls).try_acquire_owned().ok()).flatten();
        match permit {
            Some(permit) if blocks_runtime(&call) => self.begin_on_other_thread(call, (permit, own)),
            Some(permit) => self.shared.handler.run(call, (permit, own)),
            // The shutdown itself takes all permits.
            None if self.is_shutting_down() => refuse(shutting_down()),
            None => refuse(RpcError::resource_exhausted(format!(
                "{} calls are under way, the limit of this server: try again later",
                limit - reserved
            ))),
        }
    }

    /// Polls a handler on another thread until it waits for the first time. By then it has decoded and checked its
    /// arguments, and so have the layers around it.
    #[cold]
    fn begin_on_other_thread(&self, call: Call, guard: impl Send + Sync + 'static) -> RunningHandler {
        let (state, method) = (self.clone(), call.descriptor);
        RunningHandler::plain(async move {
            // Peers do not wait behind clients.
            let threads = &state.shared.decoding_threads[usize::from(state.is_for_peers(&call.method))];
            // If the deadline passes first, the handler refuses to begin.
            let permit = timeout(call.time_left().unwrap_or(Duration::MAX), Arc::clone(threads).acquire_owned()).await;
            let begun = spawn_blocking(move || {
                let _permit = permit;
                let mut handler = state.shared.handler.run(call, guard);
                ((&mut handler).now_or_never(), handler)
            });
            match begun.await {
                Ok((Some(result), _)) => result,
                Ok((None, handler)) => handler.await,
                Err(_) => Err(shutting_down().maybe_executed().for_method(method)),
            }
        })
        .detached_like(method)
    }

    /// Runs a call whose arguments are positional, as a JSON array.
    pub(in crate::server) fn call_with_positional(&self, call: Call) -> ServerCall {
        let Some(method) = call.descriptor else { return self.call(call) };
        match self.shared.positional.to_named(method, &call.arguments) {
            Ok(arguments) => self.call(Call { arguments, ..call }),
            Err(error) => RunningHandler::failed(error.for_method(Some(method))).into(),
        }
    }
}

/// Whether decoding the arguments of a call would hold up everything else, because the runtime has only one thread.
fn blocks_runtime(call: &Call) -> bool {
    call.arguments.len() >= LARGE_ARGUMENTS_BYTES && Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread
}
