//! One call on its way: what a transport carries, what a layer sees, and what a handler can ask about its caller.

mod reply_headers;
mod slot;
mod typed_errors;

use std::any::Any;
use std::borrow::Cow;
use std::fmt;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, header};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use traitwire_schema::MethodDescriptor;

#[cfg(feature = "grpc")]
pub(crate) use self::reply_headers::EarlyHeaders;
pub(crate) use self::reply_headers::ReplyHeaders;
pub(crate) use self::slot::{Items, StreamItem, StreamSlot};
use self::typed_errors::ReceivedTypedErrors;
use crate::error::{Executed, RpcError, Subject};
use crate::log::HeaderNames;
use crate::memory::Memory;

/// The header with the id of the client, a decimal number.
pub static CLIENT_ID: HeaderName = HeaderName::from_static("x-client-id");

/// The header with the time that the caller is still willing to wait, in milliseconds (Connect protocol, "Timeout").
pub static TIMEOUT_MS: HeaderName = HeaderName::from_static("connect-timeout-ms");

/// The longest time that fits into [`TIMEOUT_MS`], whose numbers have at most ten digits.
pub(crate) const TIMEOUT_MS_MAX: u64 = 9_999_999_999;

/// The header that makes a call part of a trace (W3C Trace Context).
pub static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// The header with the position of the last item that the caller of a stream has received (HTML, "Server-sent events").
pub(crate) static LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// The option of the header `Connection` by which a client asks for a last response before its connection is closed.
#[cfg(any(feature = "client", feature = "server"))]
pub(crate) static FAREWELL: HeaderValue = HeaderValue::from_static("farewell");

/// The header by which a router says that it takes no batches, and its value.
pub(crate) static BATCHES: HeaderName = HeaderName::from_static("x-traitwire-batches");
pub(crate) static NO_BATCHES: HeaderValue = HeaderValue::from_static("no");

/// The header that marks a request as coming from another server of the same cluster; see
/// [`HttpServer::reserve_for_peers`](crate::HttpServer::reserve_for_peers).
pub static PEER: HeaderName = HeaderName::from_static("x-traitwire-peer");

/// One call: what a [`Transport`](crate::Transport) sends and a [`Layer`](crate::Layer) sees, on both sides of the
/// wire.
///
/// ```
/// use traitwire::http::{HeaderValue, header};
/// use traitwire::{Call, TRACEPARENT};
///
/// let mut call = Call::new("greet", r#"{"name":"Ada"}"#);
/// call.set_header(header::AUTHORIZATION, HeaderValue::from_static("Bearer sesame"));
/// assert_eq!(call.headers["authorization"], "Bearer sesame");
/// assert_eq!(call.time_left(), None, "this call has no deadline");
/// ```
#[derive(Clone)]
pub struct Call {
    /// The wire name of the method.
    pub method: Cow<'static, str>,
    /// The descriptor of the method. `None` if the server is hand-written or the client calls the method by name.
    pub descriptor: Option<&'static MethodDescriptor>,
    /// The arguments, as JSON.
    pub arguments: Bytes,
    /// When the caller stops waiting.
    pub deadline: Option<Instant>,
    /// The HTTP headers that go with the call. They are shared, since most calls of a client have the same ones.
    pub headers: Arc<HeaderMap>,
    /// Values that go with the call within this process, one of each type, such as the user whom a layer has
    /// recognized. They are not sent. On a server they begin with those of the HTTP request, such as the caller's
    /// address.
    pub extensions: Arc<Extensions>,
    /// Where the handler puts headers for the response. `None` if the call has no response of its own.
    pub(crate) reply_headers: Option<ReplyHeaders>,
    /// Whether the call has arrived in a batch of several calls, or on a WebSocket.
    pub(crate) shares_headers: bool,
    /// Where the handler puts its stream. `None` if the caller wants a single reply.
    pub(crate) stream: Option<StreamSlot>,
    /// Where the handler finds the stream of the caller. `None` if it sends a single message.
    pub(crate) input: Option<StreamSlot>,
    /// The budgets that the call is charged to. `None` unless a server has admitted it.
    pub(crate) memory: Option<Arc<Memory>>,
}

/// The headers of a request that only mean something to the server that has received it: they describe its connection
/// and its body (RFC 9110, 7.6.1), the encodings that its caller reads, and the web page that has sent it.
const CONNECTION_HEADERS: [HeaderName; 20] = [
    header::ACCEPT_ENCODING,
    header::CONNECTION,
    header::CONTENT_ENCODING,
    header::CONTENT_LENGTH,
    header::EXPECT,
    header::HOST,
    header::ORIGIN,
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("connect-accept-encoding"),
    HeaderName::from_static("connect-content-encoding"),
    HeaderName::from_static("grpc-accept-encoding"),
    HeaderName::from_static("grpc-encoding"),
    HeaderName::from_static("grpc-timeout"),
    HeaderName::from_static("sec-fetch-dest"),
    HeaderName::from_static("sec-fetch-mode"),
    HeaderName::from_static("sec-fetch-site"),
];

/// Whether a header stays when a call is sent on.
pub(crate) fn is_forwarded(name: &HeaderName) -> bool {
    !CONNECTION_HEADERS.contains(name)
}

impl Call {
    /// A call without a deadline and without headers.
    pub fn new(method: impl Into<Cow<'static, str>>, arguments: impl Into<Bytes>) -> Self {
        Self {
            method: method.into(),
            descriptor: None,
            arguments: arguments.into(),
            deadline: None,
            headers: Arc::default(),
            extensions: Arc::default(),
            reply_headers: None,
            shares_headers: false,
            stream: None,
            input: None,
            memory: None,
        }
    }

    /// Sets a header of this call only.
    pub fn set_header(&mut self, name: HeaderName, value: HeaderValue) {
        Arc::make_mut(&mut self.headers).insert(name, value);
    }

    /// Removes a header from this call only.
    pub fn remove_header(&mut self, name: &HeaderName) {
        if self.headers.contains_key(name) {
            Arc::make_mut(&mut self.headers).remove(name);
        }
    }

    /// Removes the headers that belong to the incoming connection before a client forwards the call. The forwarded
    /// request has its own length and host.
    pub(crate) fn remove_connection_headers(&mut self) {
        if !self.headers.keys().all(is_forwarded) {
            let headers = Arc::make_mut(&mut self.headers);
            for name in CONNECTION_HEADERS {
                headers.remove(name);
            }
        }
    }

    /// Sets the value of a type in the extensions of this call only.
    pub fn set_extension<T: Clone + Send + Sync + 'static>(&mut self, value: T) {
        Arc::make_mut(&mut self.extensions).insert(value);
    }

    /// What the handler needs: its context, and the method and arguments to dispatch.
    pub(crate) fn into_context(self) -> (CallContext, Cow<'static, str>, Bytes) {
        let Self { deadline, headers, extensions, reply_headers, shares_headers, stream, input, memory, .. } = self;
        let context = CallContext {
            deadline,
            headers,
            extensions,
            reply_headers,
            shares_headers,
            stream,
            input,
            memory,
            wrapped: None,
            outlives_caller: outlives_caller(self.descriptor),
            typed_errors: ReceivedTypedErrors::default(),
            own_turn: OnceLock::new(),
        };
        (context, self.method, self.arguments)
    }

    /// Whether the caller wants a stream. A transport passes such a call on, as [`RpcClient::forward`] does, and
    /// returns the empty reply.
    ///
    /// [`RpcClient::forward`]: crate::RpcClient::forward
    pub fn wants_stream(&self) -> bool {
        self.stream.is_some()
    }

    /// Whether the caller sends a stream. The arguments are empty then, and layers do not see the items. Such a call
    /// can be passed on only once.
    pub fn sends_stream(&self) -> bool {
        self.input.is_some()
    }

    /// Whether the method is known to be read-only.
    pub fn is_read_only(&self) -> bool {
        self.descriptor.is_some_and(MethodDescriptor::is_read_only)
    }

    /// The time left until the deadline.
    pub fn time_left(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call")
            .field("method", &self.method)
            .field("arguments", &self.arguments)
            .field("deadline", &self.deadline)
            .field("headers", &HeaderNames(&self.headers))
            .finish_non_exhaustive()
    }
}

/// Whether the handler of `method` runs to its end even if its caller gives up. One without a descriptor may do
/// anything, so it does.
pub(crate) fn outlives_caller(method: Option<&MethodDescriptor>) -> bool {
    method.is_none_or(|method| method.detach)
}

/// The deadline of a caller that waits for `time`. `None` if it is too far in the future for the clock.
pub(crate) fn deadline_after(time: Duration) -> Option<Instant> {
    Instant::now().checked_add(time)
}

/// The earlier of two deadlines; `None` if there is neither.
pub(crate) fn earlier(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    one.into_iter().chain(other).min()
}

tokio::task_local! {
    static CURRENT: CallContext;
}

/// What a handler can ask about the call that it serves.
///
/// Calls that the handler makes through an [`RpcClient`](crate::RpcClient) inherit the trace. Those of a `read_only`
/// handler also inherit the deadline, so a chain of reads stops once its first caller has given up. A handler that may
/// change state runs to its end, and so its calls have only their own timeouts.
///
/// ```
/// use traitwire::{CallContext, RpcClient, RpcResult};
///
/// #[traitwire::service]
/// trait Caller: Send + Sync {
///     /// Returns the id of the client that calls.
///     #[rpc(read_only)]
///     async fn whoami(&self) -> RpcResult<Option<usize>>;
/// }
///
/// struct Context;
///
/// #[traitwire::service]
/// impl Caller for Context {
///     async fn whoami(&self) -> RpcResult<Option<usize>> {
///         Ok(CallContext::current().and_then(|context| context.client_id()))
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> RpcResult<()> {
/// let client = RpcClient::in_process(CallerServer::new(Context));
/// assert_eq!(CallerStub::new(client).whoami().await?, Some(0));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
pub struct CallContext {
    /// When the caller stops waiting.
    pub deadline: Option<Instant>,
    /// The headers of the call. A call of a batch has the headers of the batch and its own trace.
    pub headers: Arc<HeaderMap>,
    /// The extensions of the call as it left the innermost layer; see [`Call::extensions`].
    pub extensions: Arc<Extensions>,
    pub(crate) reply_headers: Option<ReplyHeaders>,
    pub(crate) shares_headers: bool,
    pub(crate) stream: Option<StreamSlot>,
    pub(crate) input: Option<StreamSlot>,
    pub(crate) memory: Option<Arc<Memory>>,
    /// The `WrappedLayers` for calls inside this one. They are held as `Any`, because their module uses this one.
    pub(crate) wrapped: Option<Arc<dyn Any + Send + Sync>>,
    /// Whether the handler runs to its end even if its caller gives up.
    pub(crate) outlives_caller: bool,
    typed_errors: ReceivedTypedErrors,
    /// See [`CallContext::own_turn`].
    #[cfg_attr(not(feature = "client"), allow(dead_code, reason = "only clients of HTTP wait for a turn"))]
    own_turn: OnceLock<Arc<Semaphore>>,
}

impl CallContext {
    /// The context of a call with these headers.
    pub fn with_headers(headers: HeaderMap) -> Self {
        Self { headers: Arc::new(headers), ..Self::default() }
    }

    /// The context of the call that this task serves. `None` outside a handler.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok()
    }

    /// The deadline of the call that this task handles, without a copy of its context.
    pub fn current_deadline() -> Option<Instant> {
        CURRENT.try_with(|context| context.deadline).ok().flatten()
    }

    /// Reads the headers of the call that this task serves, without a copy of its context.
    #[doc(hidden)]
    pub fn read_headers<T>(read: impl FnOnce(&HeaderMap) -> T) -> Option<T> {
        CURRENT.try_with(|context| read(&context.headers)).ok()
    }

    /// The budgets of the call that this task serves. `None` unless a server has admitted that.
    pub(crate) fn current_memory() -> Option<Arc<Memory>> {
        CURRENT.try_with(|context| context.memory.clone()).ok().flatten()
    }

    /// The longest answer that a query may build for the call that this task serves.
    pub(crate) fn answer_bytes_max() -> usize {
        let limit = CURRENT.try_with(|context| context.memory.as_ref().map(|memory| memory.answer_bytes_max));
        limit.ok().flatten().unwrap_or(usize::MAX)
    }

    /// The layers for calls inside the one that this task serves.
    pub(crate) fn current_layers() -> Option<Arc<dyn Any + Send + Sync>> {
        CURRENT.try_with(|context| context.wrapped.clone()).ok().flatten()
    }

    /// The extension of type `T` of the call that this task serves, such as the user whom a layer has recognized.
    ///
    /// ```
    /// use traitwire::{Bytes, Call, CallContext, Code, Layer, Next, RpcClient, RpcError, RpcResult};
    ///
    /// #[derive(Clone)]
    /// struct User(String);
    ///
    /// /// Recognizes users by their tokens.
    /// struct Authenticate;
    ///
    /// #[traitwire::async_trait]
    /// impl Layer for Authenticate {
    ///     async fn call(&self, mut call: Call, next: Next<'_>) -> RpcResult<Bytes> {
    ///         match call.headers.get("authorization").and_then(|token| token.to_str().ok()) {
    ///             Some("Bearer sesame") => call.set_extension(User("Ali Baba".to_owned())),
    ///             _ => return Err(RpcError::new(Code::Unauthenticated, "a valid token is required")),
    ///         }
    ///         next.run(call).await
    ///     }
    /// }
    ///
    /// #[traitwire::service]
    /// trait Cave: Send + Sync {
    ///     async fn open(&self) -> RpcResult<String>;
    /// }
    ///
    /// struct Door;
    ///
    /// #[traitwire::service]
    /// impl Cave for Door {
    ///     async fn open(&self) -> RpcResult<String> {
    ///         // The layer lets no call pass without a user.
    ///         let User(name) = CallContext::extension().ok_or_else(|| RpcError::internal("there is no user"))?;
    ///         Ok(format!("Welcome, {name}!"))
    ///     }
    /// }
    /// # let _server = traitwire::HttpServer::new(CaveServer::new(Door)).layer(Authenticate);
    /// ```
    pub fn extension<T: Clone + Send + Sync + 'static>() -> Option<T> {
        CURRENT.try_with(|context| context.extensions.get().cloned()).ok().flatten()
    }

    /// Adds a header to the HTTP response to this call, whether it succeeds or fails.
    ///
    /// The calls of a JSON-RPC batch or of a WebSocket have no responses of their own, so for them this has no effect.
    /// Headers that describe the body or the connection belong to the server and are left out.
    pub fn add_reply_header(&self, name: HeaderName, value: HeaderValue) {
        if let Some(added) = &self.reply_headers {
            added.add(name, value);
        }
    }

    /// Adds metadata that follows the reply, or the last item of a stream in gRPC, gRPC-Web or Connect.
    ///
    /// A response without trailers and with a single reply has it as a header, with `trailer-` before its name.
    pub fn add_reply_trailer(&self, name: HeaderName, value: HeaderValue) {
        if let Some(added) = &self.reply_headers {
            added.add_trailer(name, value);
        }
    }

    /// The id that the client was given.
    pub fn client_id(&self) -> Option<usize> {
        self.headers.get(&CLIENT_ID)?.to_str().ok()?.parse().ok()
    }

    /// Runs `future` as the handler of a call with this context.
    pub fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, future)
    }

    /// Polls `future` once, with the context in `own` as the current one. That context is moved out of `own` and back,
    /// because a clone is slower. So `own` is `None` after a panic, and must not be used again.
    pub(crate) fn poll_within<F: Future>(own: &mut Option<Self>, future: F, task: &mut Context<'_>) -> Poll<F::Output> {
        let mut scoped = pin!(CURRENT.scope(own.take().expect("only a panic keeps the context"), future));
        let polled = scoped.as_mut().poll(task);
        *own = scoped.take_value();
        polled
    }

    /// One permit for an outgoing request of the current handler, beside those that its stubs share. Otherwise services
    /// that call each other would deadlock once the outer calls hold all of those. `None` outside a handler.
    #[cfg(feature = "client")]
    pub(crate) fn own_turn() -> Option<Arc<Semaphore>> {
        CURRENT.try_with(|context| context.own_turn.get_or_init(|| Arc::new(Semaphore::new(1))).clone()).ok()
    }

    /// Notes the error of an outgoing call, if a stub will turn it into a value of its method's error type.
    pub(crate) fn note_received(error: &RpcError) {
        if error.typed_error().is_some() {
            // Outside a handler, nobody passes it on.
            let _ = CURRENT.try_with(|context| context.typed_errors.note(error));
        }
    }

    /// The error for the caller of the current handler, which has returned `error`. That of another call loses its
    /// promise, also if it has been a typed error in between.
    pub(crate) fn error_for_caller(error: RpcError) -> RpcError {
        let error = error.for_caller();
        let is_passed_on = || CURRENT.try_with(|context| context.typed_errors.may_contain(&error)).unwrap_or(false);
        if error.executed() == Executed::No && is_passed_on() { error.maybe_executed() } else { error }
    }

    /// Lets an outgoing call inherit the trace, if it has none, and the deadline, if that is earlier than its own.
    /// `subject` says whether the call forwards the current one.
    pub(crate) fn inherit(call: &mut Call, subject: Subject) {
        // Outside a handler there is nothing to inherit.
        let _ = CURRENT.try_with(|context| {
            // A handler that must run to its end cannot do so if its caller's deadline cuts its calls short.
            if !context.outlives_caller || subject == Subject::ThisCall {
                call.deadline = earlier(call.deadline, context.deadline);
            }
            if let Some(trace) = context.headers.get(&TRACEPARENT)
                && !call.headers.contains_key(&TRACEPARENT)
            {
                call.set_header(TRACEPARENT.clone(), trace.clone());
            }
        });
    }
}

impl fmt::Debug for CallContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallContext")
            .field("deadline", &self.deadline)
            .field("headers", &HeaderNames(&self.headers))
            .finish_non_exhaustive()
    }
}

impl From<&Call> for CallContext {
    fn from(call: &Call) -> Self {
        Self {
            deadline: call.deadline,
            headers: Arc::clone(&call.headers),
            extensions: Arc::clone(&call.extensions),
            reply_headers: call.reply_headers.clone(),
            shares_headers: call.shares_headers,
            stream: call.stream.clone(),
            input: call.input.clone(),
            memory: call.memory.clone(),
            wrapped: None,
            outlives_caller: outlives_caller(call.descriptor),
            typed_errors: ReceivedTypedErrors::default(),
            own_turn: OnceLock::new(),
        }
    }
}
