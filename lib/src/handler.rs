//! Runs one call of a server: within its deadline, with the layers around it, and with panics caught. A handler that
//! may change state runs to its end even if its caller gives up.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, Sleep, sleep_until};
use tracing::{Instrument, Span, field};
use traitwire_schema::{MethodDescriptor, ServiceDescriptor};

use crate::call::{Call, CallContext, outlives_caller};
use crate::dispatch::Server;
use crate::error::{RpcError, RpcResult};
use crate::layer::wrapped::{ServerLayers, WrappedLayers};
use crate::layer::{Endpoint, Layer, Next, Runs};
use crate::log::{Excerpt, LogThrottle};
use crate::sync::Mutex;

/// How often panics are logged. Callers may be able to cause any number of them.
const PANIC_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// A server with the layers around it.
pub(crate) struct Handler {
    server: Arc<dyn Server>,
    pub(crate) layers: Arc<ServerLayers>,
}

/// What the layers surround. They may have changed the call, and may run it more than once.
struct ServerEndpoint {
    server: Arc<dyn Server>,
    /// Dropped after the last handler has ended.
    guard: Arc<dyn Any + Send + Sync>,
    /// Whether any of the methods that were called may change state.
    may_change_state: Arc<AtomicBool>,
    wrapped: Arc<WrappedLayers>,
    runs: Runs,
}

#[async_trait]
impl Endpoint for ServerEndpoint {
    fn describe(&self, call: &mut Call) {
        call.descriptor = self.server.method(&call.method);
    }

    /// Runs the handler. The deadline is checked again, since the layers may have shortened it or used up the time.
    async fn finish(&self, mut call: Call) -> RpcResult<Bytes> {
        let method = call.descriptor;
        let deadline = call.deadline;
        if !call.is_read_only() {
            // A layer may have made this call out of a read-only one. An error must then say whether it was executed.
            self.may_change_state.store(true, Ordering::Relaxed);
        }
        // A layer may have made a new call in place of the one that the server has admitted.
        if call.memory.is_none() {
            call.memory = CallContext::current_memory();
        }
        let run = self.runs.begin(&call);
        if is_past(deadline) {
            return run.end(Err(too_late(method)));
        }
        let handler =
            dispatch(Arc::clone(&self.server), call, Some(Arc::clone(&self.wrapped)), Arc::clone(&self.guard));
        run.end(RunningHandler::new(handler, method, deadline).await)
    }
}

impl Handler {
    pub(crate) fn new(server: Arc<dyn Server>, layers: Vec<Arc<dyn Layer>>) -> Self {
        Self { server, layers: Arc::new(ServerLayers::new(layers)) }
    }

    pub(crate) fn services(&self) -> Vec<&'static ServiceDescriptor> {
        self.server.services()
    }

    pub(crate) fn method(&self, name: &str) -> Option<&'static MethodDescriptor> {
        self.server.method(name)
    }

    /// Runs `call`. `guard` is dropped when the handler has ended, which may be after the caller has given up.
    ///
    /// The handler runs on the caller's task. Most handlers end the first time they are polled, and a task of its own
    /// would cost more than such a handler does. Only if the caller gives up midway does a handler that may change
    /// state move to a task of its own.
    pub(crate) fn run<G: Send + Sync + 'static>(&self, call: Call, guard: G) -> RunningHandler {
        let span = tracing::debug_span!("call", method = %Excerpt(&call.method), code = field::Empty);
        let running = self.run_call(call, guard);
        if span.is_disabled() {
            return running;
        }
        RunningHandler::plain(async move {
            let result = running.instrument(span.clone()).await;
            span.record("code", result.as_ref().map_or_else(|error| error.code().as_str(), |_| "ok"));
            if let Err(error) = &result {
                span.in_scope(|| tracing::debug!(error = %Excerpt(error.message()), "the call failed"));
            }
            result
        })
    }

    /// The future that runs `call` through the layers, if there are any, and its handler. It fails at once if the
    /// deadline has passed. `guard` is dropped when the handler has ended.
    fn run_call<G: Send + Sync + 'static>(&self, call: Call, guard: G) -> RunningHandler {
        let method = call.descriptor;
        let deadline = call.deadline;
        if is_past(deadline) {
            return RunningHandler::failed(too_late(method));
        }
        if self.layers.all.is_empty() {
            let handler = dispatch(Arc::clone(&self.server), call, None, guard);
            return RunningHandler::new(handler, method, deadline);
        }
        let may_change_state = Arc::new(AtomicBool::new(false));
        let handler = self.dispatch_with_layers(call, guard, Arc::clone(&may_change_state));
        let mut running = RunningHandler::new(handler, method, deadline);
        // A layer can call another method than the caller did. If that one may change state, an error must say whether
        // it was executed, even if `method` only reads.
        running.errors = Errors::OfLayers(method, may_change_state);
        running
    }

    /// The future that runs the layers with the handler inside them, and turns a panic into an error. It sets
    /// `may_change_state` if the layers pass on any call that is not read-only.
    fn dispatch_with_layers<G: Send + Sync + 'static>(
        &self,
        call: Call,
        guard: G,
        may_change_state: Arc<AtomicBool>,
    ) -> BoxFuture<'static, RpcResult<Bytes>> {
        let context = CallContext::from(&call);
        let layers = Arc::clone(&self.layers);
        // The arguments of this call may wrap another call, which the handler runs. The layers must surround that one
        // too, so they are passed on to the handler.
        let wrapped = Arc::new(WrappedLayers {
            layers: Arc::clone(&self.layers),
            headers: Arc::clone(&call.headers),
            stream_arguments: call.wants_stream().then(|| Mutex::new(call.arguments.clone())),
        });
        let server = Arc::clone(&self.server);
        let endpoint =
            ServerEndpoint { server, guard: Arc::new(guard), may_change_state, wrapped, runs: Runs::default() };
        let running = async move {
            // The block also catches the panic of a layer that has not returned its future yet.
            let layered = async { Next::new(&layers.all, &endpoint).run(call).await };
            let result = AssertUnwindSafe(layered).catch_unwind().await;
            if let Some(arguments) = &endpoint.wrapped.stream_arguments {
                *arguments.lock() = Bytes::new();
            }
            // This releases the guard, unless a handler that has moved to its own task still holds it.
            drop(endpoint);
            match result {
                Ok(returned) => returned.map_err(CallContext::error_for_caller),
                Err(panic) => Err(panic_error("a layer", &panic)),
            }
        };
        Box::pin(context.scope(running))
    }
}

/// The future that runs the handler of a call within its `CallContext`, and turns a panic into an error. `guard` is
/// dropped when the handler has ended. The handler runs the layers `wrapped` around any call that it finds wrapped in
/// the arguments of this one.
fn dispatch<G: Send + 'static>(
    server: Arc<dyn Server>,
    call: Call,
    wrapped: Option<Arc<WrappedLayers>>,
    guard: G,
) -> BoxFuture<'static, RpcResult<Bytes>> {
    let (mut context, method, arguments) = call.into_context();
    context.wrapped = wrapped.map(|layers| layers as _);
    let handler = async move {
        // The call is made inside the block, so that a panic before it returns a future is caught as well.
        let dispatched = async { (*server).try_dispatch(&method, arguments).await };
        let result = AssertUnwindSafe(dispatched).catch_unwind().await;
        drop(guard);
        match result {
            Ok(returned) => returned.map_err(CallContext::error_for_caller),
            Err(panic) => Err(panic_error("the handler", &panic)),
        }
    };
    Box::pin(context.scope(handler))
}

fn is_past(deadline: Option<Instant>) -> bool {
    deadline.is_some_and(|deadline| deadline <= Instant::now())
}

fn too_late(method: Option<&MethodDescriptor>) -> RpcError {
    RpcError::deadline_exceeded("the deadline passed before the call began").not_executed().for_method(method)
}

/// Logs a panic and returns the error for the caller. The caller does not see its message, which may quote secrets.
pub fn panic_error(what: &str, panic: &Box<dyn Any + Send>) -> RpcError {
    static THROTTLE: LogThrottle = LogThrottle::new(PANIC_LOG_INTERVAL);
    if let Some(suppressed) = THROTTLE.permit() {
        tracing::error!(suppressed, "{what} panicked: {}", Excerpt(panic_message(panic)));
    }
    RpcError::internal(format!("{what} panicked; see the server's log")).for_panic()
}

pub(crate) fn panic_message(panic: &Box<dyn Any + Send>) -> &str {
    panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("no message")
}

/// Polls a handler on the caller's task until the deadline, and detaches it when the caller gives up.
///
/// If this is dropped before the handler has ended, the handler moves to a task of its own, unless its method is
/// declared as one that need not finish. A handler that has not begun yet is simply dropped: it has done nothing.
///
/// It is written by hand, because nested `async` functions would copy kilobytes for each call.
pub(crate) struct RunningHandler {
    handler: BoxFuture<'static, RpcResult<Bytes>>,
    errors: Errors,
    deadline: Option<Instant>,
    /// Most handlers end the first time they are polled, and need no timer.
    timer: Option<Pin<Box<Sleep>>>,
    /// Whether the handler continues on a task of its own if this is dropped.
    detaches: bool,
    /// Where the handler would continue. Set while it has begun and not ended.
    place: Option<Place>,
}

/// Where a handler runs.
struct Place {
    runtime: Handle,
    span: Span,
}

impl Place {
    /// `None` outside a runtime.
    fn current() -> Option<Self> {
        Some(Self { runtime: Handle::try_current().ok()?, span: Span::current() })
    }
}

/// What decides whether an error says that its call may have been executed.
enum Errors {
    /// Nothing: the errors are passed on as they are.
    Complete,
    /// The method: see [`RpcError::for_method`].
    OfMethod(Option<&'static MethodDescriptor>),
    /// The method, unless a layer has turned a read-only call into one that may change state.
    OfLayers(Option<&'static MethodDescriptor>, Arc<AtomicBool>),
}

impl RunningHandler {
    /// Runs `handler` until `deadline`. If it is dropped midway, the handler continues on a task of its own, provided
    /// that `method` has `detach` set or is unknown.
    fn new(
        handler: BoxFuture<'static, RpcResult<Bytes>>,
        method: Option<&'static MethodDescriptor>,
        deadline: Option<Instant>,
    ) -> Self {
        Self { handler, errors: Errors::OfMethod(method), deadline, timer: None, detaches: false, place: None }
            .detached_like(method)
    }

    /// A future that has no deadline and is not detached.
    pub(crate) fn plain(reply: impl Future<Output = RpcResult<Bytes>> + Send + 'static) -> Self {
        let handler = Box::pin(reply);
        Self { handler, errors: Errors::Complete, deadline: None, timer: None, detaches: false, place: None }
    }

    /// Decides, as for the handler of `method`, whether the future continues on a task of its own if this is dropped.
    pub(crate) fn detached_like(mut self, method: Option<&MethodDescriptor>) -> Self {
        self.detaches = outlives_caller(method);
        self
    }

    /// A call that has failed before its handler began.
    pub(crate) fn failed(error: RpcError) -> Self {
        Self::plain(std::future::ready(Err(error)))
    }

    /// Polls the handler, and then the deadline. If the handler is pending and must run to its end, this also notes
    /// where `drop` would spawn it.
    fn poll_result(&mut self, context: &mut Context<'_>) -> Poll<RpcResult<Bytes>> {
        // Taken first: if the handler ends or panics now, nothing is left that could continue.
        let place = self.place.take();
        if let Poll::Ready(result) = self.handler.as_mut().poll(context) {
            return Poll::Ready(result);
        }
        if self.detaches {
            self.place = place.or_else(Place::current);
        }
        let Some(deadline) = self.deadline else { return Poll::Pending };
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        // A handler that uses up the budget of its task each time must not keep the timer from being polled.
        ready!(unconstrained(timer).poll_unpin(context));
        Poll::Ready(Err(RpcError::deadline_exceeded("the deadline passed before the call ended")))
    }
}

impl Future for RunningHandler {
    type Output = RpcResult<Bytes>;

    /// Polls the handler, and adjusts what its error says about execution: `for_method` removes that statement for a
    /// read-only method, and makes sure that there is one for any other.
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.poll_result(context).map_err(|error| match &self.errors {
            Errors::Complete => error,
            Errors::OfMethod(method) => error.for_method(*method),
            Errors::OfLayers(method, may_change_state) => {
                // Without a method, the error is treated as that of a call that may change state.
                let method = if may_change_state.load(Ordering::Relaxed) { None } else { *method };
                error.for_method(method)
            }
        })
    }
}

impl Drop for RunningHandler {
    /// Moves a handler that has begun and must run to its end to a task of its own.
    fn drop(&mut self) {
        if let Some(Place { runtime, span }) = self.place.take() {
            let placeholder = Box::pin(std::future::pending());
            let handler = std::mem::replace(&mut self.handler, placeholder);
            // Thousands of them may go on at the same moment, and the task that has paced them is gone.
            #[cfg(feature = "server")]
            let handler = crate::server::paced(false, handler);
            runtime.spawn(handler.instrument(span));
        }
    }
}
