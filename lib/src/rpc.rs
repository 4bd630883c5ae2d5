//! The base layer: [`Server`] answers calls by name, and [`RpcClient`] makes them. Generated code builds on these two;
//! hand-written code can use them directly.

mod builder;
mod input;
mod pipeline;
mod streams;

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Extensions, HeaderMap};
use serde::Serialize;
use serde::de::DeserializeOwned;
use traitwire_schema::MethodDescriptor;

use self::pipeline::{Pipeline, SentCall};
use crate::call::{Call, CallContext, deadline_after};
use crate::cleartext::Insecure;
use crate::error::{Executed, RpcError, RpcResult, Subject};
use crate::idempotency::IDEMPOTENCY_KEY;
use crate::json::decode;
use crate::json::encode::{self, Unencodable};
use crate::log::brief;
use crate::options::CallOptions;
use crate::retry::Retry;
use crate::transport::{InProcessTransport, Transport};

pub use self::builder::RpcClientBuilder;
pub use crate::dispatch::Server;

/// Calls methods of a server. It is cheap to clone. Clones share connections, and calls that are made at the same time
/// share HTTP requests.
///
/// Dropping the future of a call cancels it. A call that still waits to be sent is not sent then. Otherwise the
/// server stops working on it if its method is read-only, and completes it if the method may change state, so that no
/// change is left half done.
///
/// Generated stubs take one. Without a stub, methods are called by name:
///
/// ```
/// use traitwire::{Code, Executed, RpcClient, RpcResult};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let client = RpcClient::new("http://127.0.0.1:9".to_owned(), 1);
/// let reply: RpcResult<String> = client.try_call("greet", &"Ada").await;
/// let error = reply.expect_err("nobody listens on this port");
/// assert_eq!(error.code(), Code::Unavailable);
/// assert_eq!(error.executed(), Executed::No);
/// # }
/// ```
#[derive(Clone)]
pub struct RpcClient {
    shared: Arc<Shared>,
}

struct Shared {
    client_id: usize,
    headers: Arc<HeaderMap>,
    extensions: Arc<Extensions>,
    /// How long a call may take if its method does not say.
    default_timeout: Duration,
    /// Set by [`CallOptions`]; overrides what the method declares.
    timeout: Option<Duration>,
    retry: Option<Retry>,
    /// The error of all calls, if the idempotency key cannot be sent.
    invalid_key: Option<RpcError>,
    /// The call that its errors are about: another one than a handler is serving, unless the client forwards that.
    subject: Subject,
    pipeline: Arc<Pipeline>,
}

impl RpcClient {
    /// A client of the server at `proxy_url`, such as `http://127.0.0.1:7101` or `unix:/run/greeter.sock`. An invalid
    /// URL is reported by the first call.
    #[cfg(feature = "client")]
    pub fn new(proxy_url: String, client_id: usize) -> Self {
        Self::builder(proxy_url).client_id(client_id).build()
    }

    /// Starts to build a client with other settings.
    #[cfg(feature = "client")]
    pub fn builder(url: impl Into<String>) -> RpcClientBuilder {
        Self::builder_for_any([url])
    }

    /// Starts to build a client of several servers that have the same services, and need no leader.
    ///
    /// The servers take turns. A call that one of them has certainly not executed, because it is down, goes to the
    /// next. A server that is unavailable or misses a deadline is left out for a random time of up to 1 s. That bound
    /// doubles with each further failure, up to 30 s.
    #[cfg(feature = "client")]
    pub fn builder_for_any<U: Into<String>>(urls: impl IntoIterator<Item = U>) -> RpcClientBuilder {
        RpcClientBuilder::http(urls.into_iter().map(Into::into).collect())
    }

    /// Starts to build a client that sends its calls through `transport`.
    pub fn with_transport(transport: Arc<dyn Transport>) -> RpcClientBuilder {
        RpcClientBuilder::with_transport(transport)
    }

    /// A client of a server in the same process. Messages still pass through JSON.
    pub fn in_process(server: impl Server + 'static) -> Self {
        Self::with_transport(Arc::new(InProcessTransport::new(Arc::new(server)))).build()
    }

    /// A client for calls with `options`, which shares everything else with this one.
    #[must_use]
    pub fn with(&self, options: CallOptions) -> Self {
        Self { shared: Arc::new(self.adapted(options)) }
    }

    /// A client that applies `options` to all its calls, for many calls with the same headers.
    ///
    /// A WebSocket sends headers only once, when it opens, so a call with different headers must go over HTTP. If this
    /// client uses WebSockets, the new one avoids that: it opens its own, with the headers of `options` added.
    #[must_use]
    pub fn with_own_connections(&self, options: CallOptions) -> Self {
        let mut shared = self.adapted(options);
        // `None` if the transport sends headers with each call. Then its connections can stay shared.
        if let Some(pipeline) = shared.pipeline.for_headers(&shared.headers) {
            shared.pipeline = Arc::new(pipeline);
        }
        Self { shared: Arc::new(shared) }
    }

    /// The settings of this client, overridden by `options`.
    fn adapted(&self, options: CallOptions) -> Shared {
        let Shared { client_id, default_timeout, pipeline, .. } = &*self.shared;
        // A valid key in the options replaces an invalid one of this client.
        let has_new_key = options.headers.contains_key(&IDEMPOTENCY_KEY);
        let inherited_invalid_key = if has_new_key { None } else { self.shared.invalid_key.clone() };
        let mut headers = Arc::clone(&self.shared.headers);
        if !options.headers.is_empty() {
            Arc::make_mut(&mut headers).extend(options.headers);
        }
        let mut extensions = Arc::clone(&self.shared.extensions);
        if !options.extensions.is_empty() {
            Arc::make_mut(&mut extensions).extend(options.extensions);
        }
        Shared {
            client_id: *client_id,
            headers,
            extensions,
            default_timeout: *default_timeout,
            timeout: options.timeout.or(self.shared.timeout),
            retry: options.retry.or_else(|| self.shared.retry.clone()),
            invalid_key: options.invalid_key.or(inherited_invalid_key),
            subject: options.subject.unwrap_or(self.shared.subject),
            pipeline: Arc::clone(pipeline),
        }
    }

    /// The id that this client sends with every call.
    pub fn client_id(&self) -> usize {
        self.shared.client_id
    }

    /// The headers that this client sends with every call of its own.
    pub fn headers(&self) -> &HeaderMap {
        &self.shared.headers
    }

    /// Calls a method by name, once. Returns `None` on any failure; [`RpcClient::try_call`] says which.
    pub async fn call<A: Serialize, R: DeserializeOwned>(&self, method: &str, args: &A) -> Option<R> {
        self.try_call(method, args).await.ok()
    }

    /// Calls a method by name, once. The call is never retried, since the client does not know whether that is safe.
    pub async fn try_call<A, R>(&self, method: &str, args: &A) -> RpcResult<R>
    where
        A: Serialize + ?Sized,
        R: DeserializeOwned,
    {
        let call = self.new_call(Cow::Owned(method.to_owned()), None, encode::untyped(args))?;
        decode_reply(&self.send(call).await?)
    }

    /// Calls a method by its descriptor, as generated code does: with the deadline and the retries that it declares.
    pub async fn invoke<A, R>(&self, method: &'static MethodDescriptor, args: &A) -> RpcResult<R>
    where
        A: Serialize + ?Sized,
        R: DeserializeOwned,
    {
        self.invoke_encoded(method, encode::untyped(args)).await
    }

    /// [`RpcClient::invoke`] with arguments that are encoded already. They must be valid JSON, or the other calls in
    /// the same batch may fail too.
    #[doc(hidden)]
    pub async fn invoke_json<R: DeserializeOwned>(
        &self,
        method: &'static MethodDescriptor,
        json: Vec<u8>,
    ) -> RpcResult<R> {
        self.invoke_encoded(method, Ok(json)).await
    }

    /// Calls a method with arguments that are valid JSON already, and returns its reply neither decoded nor checked.
    /// `E` is the method's own error type.
    #[doc(hidden)]
    pub async fn invoke_undecoded<E>(&self, method: &'static MethodDescriptor, json: Vec<u8>) -> Result<Bytes, E>
    where
        E: From<RpcError> + DeserializeOwned,
    {
        let call = self.new_call(Cow::Borrowed(method.name), Some(method), Ok(json))?;
        let reply = self.send(call).await;
        // If the error carries an `E` that the handler has returned, that is decoded. Any other is converted.
        reply.map_err(|error| error.typed_as().unwrap_or_else(|| error.into()))
    }

    /// Calls a method by its descriptor, and frees `args` before it waits for the reply.
    ///
    /// The server must decode the arguments as `A` too. Then a value that JSON seems to lose, such as `Some(None)`, can
    /// be sent as long as `A` decodes it to the same value again.
    pub(crate) async fn invoke_message<A, R>(&self, method: &'static MethodDescriptor, args: A) -> RpcResult<R>
    where
        A: Serialize + DeserializeOwned,
        R: DeserializeOwned,
    {
        let reply = self.invoke_encoded(method, encode::typed(&args));
        drop(args);
        reply.await
    }

    /// Begins a call, and returns the future of its decoded reply. This is not an `async fn`, whose future would keep
    /// room for the arguments and the call.
    fn invoke_encoded<R: DeserializeOwned>(
        &self,
        method: &'static MethodDescriptor,
        arguments: Result<impl Into<Bytes>, Unencodable>,
    ) -> impl Future<Output = RpcResult<R>> {
        // This adjusts what an error says about execution: a read-only method has no effect to report.
        let for_method = move |error: RpcError| error.for_method(Some(method));
        let call = self.new_call(Cow::Borrowed(method.name), Some(method), arguments).map_err(for_method);
        let sent = call.map(|call| self.send(call));
        // The first `?` is for a call that could not be built, the second for one that has failed.
        async move { decode_reply(&sent?.await?).map_err(for_method) }
    }

    /// Sends a call of another client, once, with its own headers and deadline. This is for transports and layers.
    ///
    /// Headers that belong to the connection on which a server has received the call are left out, such as `Host`.
    /// An error counts as that of the forwarded call, so it keeps its promise when a layer returns it.
    pub async fn forward(&self, mut call: Call) -> RpcResult<Bytes> {
        call.remove_connection_headers();
        // This client knows the network to its server, which the one that has made the call may not.
        if self.shared.extensions.get::<Insecure>().is_some() {
            call.set_extension(Insecure);
        }
        self.shared.pipeline.send(call).await
    }

    /// Sends a call that this client has made, and retries it if its method allows that.
    fn send(&self, call: Call) -> SentCall<'_> {
        self.shared.pipeline.run(call, self.shared.retry.as_ref()).about(self.shared.subject)
    }

    /// A call with the headers and the deadline of this client. Inside a handler, it also inherits the trace of the
    /// call being served, and may inherit its deadline. Fails if the arguments or the idempotency key cannot be sent.
    fn new_call(
        &self,
        method: Cow<'static, str>,
        descriptor: Option<&'static MethodDescriptor>,
        arguments: Result<impl Into<Bytes>, Unencodable>,
    ) -> RpcResult<Call> {
        if let Some(error) = &self.shared.invalid_key {
            return Err(error.clone().about(self.shared.subject));
        }
        let arguments = arguments.map_err(|error| {
            let error = brief(error);
            RpcError::invalid_argument(format!("the arguments of `{method}` cannot be sent as JSON: {error}"))
                .about(self.shared.subject)
        })?;
        let declared = || descriptor.and_then(|method| method.timeout_ms).map(Duration::from_millis);
        let timeout = self.shared.timeout.or_else(declared).unwrap_or(self.shared.default_timeout);
        let mut call = Call {
            method,
            descriptor,
            arguments: arguments.into(),
            deadline: deadline_after(timeout),
            headers: Arc::clone(&self.shared.headers),
            extensions: Arc::clone(&self.shared.extensions),
            reply_headers: None,
            shares_headers: false,
            stream: None,
            input: None,
            memory: None,
        };
        CallContext::inherit(&mut call, self.shared.subject);
        Ok(call)
    }
}

impl fmt::Debug for RpcClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RpcClient").field("client_id", &self.shared.client_id).finish_non_exhaustive()
    }
}

fn decode_reply<R: DeserializeOwned>(reply: &[u8]) -> RpcResult<R> {
    decode::reply(reply).map_err(|error| {
        // The server has executed the request. Only its answer is not understood.
        RpcError::internal(format!("the reply is not of the expected type: {}", brief(error)))
            .with_executed(Some(Executed::Unknown))
    })
}
