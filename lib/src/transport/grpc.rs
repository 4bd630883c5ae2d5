//! The transport to a gRPC server.

mod connection;
mod replies;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{HeaderValue, Method, Request, Uri, header};
use traitwire_schema::ServiceDescriptor;

use self::connection::{Connector, RequestBody};
use self::replies::Replies;
use super::coalesce::limits::CoalesceLimits;
use super::interface::Transport;
use super::items::ItemsBody;
use crate::call::Call;
use crate::cleartext::CleartextGuard;
use crate::envelope;
use crate::error::{RpcError, RpcResult};
use crate::grpc::method::{self, GrpcMethod, Message};
use crate::grpc::{Mistake, ReplyMetadata, frame};
use crate::log::{Excerpt, brief};

/// Sends calls by gRPC over one connection, which is opened again when it has ended. Clones share it.
///
/// A stub whose trait has the option `grpc` has the shortcut `connect_grpc`. For a server with a certificate of a
/// private certificate authority (CA), see `Tls::grpc_transport`.
///
/// ```
/// use std::sync::Arc;
///
/// use traitwire::{GrpcTransport, RpcClient, RpcResult};
///
/// #[traitwire::service(grpc = "helloworld")]
/// trait Greeter: Send + Sync {
///     async fn say_hello(&self, #[rpc(field = 1)] name: String) -> RpcResult<String>;
/// }
///
/// # fn main() {
/// let transport = GrpcTransport::new("http://127.0.0.1:50051", &[&GREETER_SERVICE]).compress_requests();
/// let greeter = GreeterStub::new(RpcClient::with_transport(Arc::new(transport)).build());
/// # }
/// ```
#[derive(Clone)]
pub struct GrpcTransport {
    /// An invalid URL or service is kept as an error, which every call returns.
    target: RpcResult<Arc<Target>>,
    cleartext: CleartextGuard,
    compresses: bool,
    max_reply_bytes: usize,
}

struct Target {
    connector: Arc<Connector>,
    /// By their wire names.
    methods: HashMap<&'static str, (Uri, Arc<GrpcMethod>)>,
}

impl Target {
    /// Finds the gRPC path and the codec of every method. Fails if the services cannot be mapped to Protobuf.
    fn new(connector: Connector, services: &[&'static ServiceDescriptor]) -> RpcResult<Self> {
        let packages = method::packages(services).map_err(|error| RpcError::invalid_argument(error.to_string()))?;
        let mut methods = HashMap::new();
        for method in GrpcMethod::all(&packages) {
            // The first path is the method's own. The others are those of its aliases.
            let uri = connector.uri(&method.paths().next().unwrap_or_default())?;
            methods.insert(method.descriptor().name, (uri, method));
        }
        Ok(Self { connector: Arc::new(connector), methods })
    }
}

impl GrpcTransport {
    /// A transport for calls of `services` at `url`, such as `http://127.0.0.1:50051`. A mistake in either is reported
    /// by the first call.
    pub fn new(url: &str, services: &[&'static ServiceDescriptor]) -> Self {
        Self::with_connector(url, Connector::new(url), services)
    }

    #[cfg(feature = "tls")]
    pub(crate) fn with_tls(url: &str, services: &[&'static ServiceDescriptor], config: rustls::ClientConfig) -> Self {
        Self::with_connector(url, Connector::new(url).map(|connector| connector.with_tls(config)), services)
    }

    fn with_connector(url: &str, connector: RpcResult<Connector>, services: &[&'static ServiceDescriptor]) -> Self {
        let target = connector.and_then(|connector| Target::new(connector, services)).map(Arc::new);
        let cleartext = CleartextGuard::new(url);
        Self { target, cleartext, compresses: false, max_reply_bytes: CoalesceLimits::default().max_reply_bytes }
    }

    /// Compresses requests with gzip. Most servers then do the same with their replies.
    #[must_use]
    pub fn compress_requests(self) -> Self {
        Self { compresses: true, ..self }
    }

    /// Sets the greatest size of a reply or an item, also as JSON. 64 MiB by default.
    #[must_use]
    pub fn max_reply_bytes(self, max_reply_bytes: usize) -> Self {
        Self { max_reply_bytes, ..self }
    }

    /// The head of the request for a call.
    fn head(&self, uri: &Uri, call: &Call) -> Request<()> {
        let mut request = Request::new(());
        *request.method_mut() = Method::POST;
        *request.uri_mut() = uri.clone();
        let headers = request.headers_mut();
        headers.clone_from(&call.headers);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        headers.insert(frame::ACCEPT_ENCODING.clone(), frame::GZIP);
        if self.compresses {
            headers.insert(frame::ENCODING.clone(), frame::GZIP);
        }
        // The deadline of a stream only covers opening it, but a server would apply it to the whole stream.
        if let Some(left) = call.time_left()
            && !call.wants_stream()
        {
            headers.insert(frame::TIMEOUT.clone(), frame::write_timeout(left));
        }
        request
    }
}

#[async_trait]
impl Transport for GrpcTransport {
    /// Sends a call and returns its reply as JSON. A stream of replies is left in `call.stream` instead, and the
    /// returned reply is empty.
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        let target = self.target.as_ref().map_err(Clone::clone)?;
        self.cleartext.check(&call)?;
        let (uri, method) = target.methods.get(&*call.method).ok_or_else(|| {
            let name = Excerpt(&call.method);
            RpcError::unimplemented(format!(
                "no service with the option `grpc` in this transport has a method `{name}`"
            ))
        })?;
        let write = {
            let method = Arc::clone(method);
            let write_message = if self.compresses { write_compressed } else { write_plain };
            move |out: &mut Vec<u8>, json: &[u8]| write_message(&method, out, json).map_err(unsendable)
        };
        // Dropping `cancel` ends the caller's own stream, so it is kept for as long as replies are read.
        // `call.input` holds that stream, if the call sends one instead of a single message.
        let (body, cancel) = match &call.input {
            Some(slot) => RequestBody::items(ItemsBody::new(slot.clone(), Box::new(write))),
            None => {
                let mut message = Vec::with_capacity(call.arguments.len() + envelope::HEAD_BYTES);
                write(&mut message, &call.arguments)?;
                (RequestBody::Message(Some(message.into())), None)
            }
        };
        let response = target.connector.send(self.head(uri, &call), body).await?;
        // A caller that wants the headers and trailers of the response has left a place for them in the call.
        let metadata = ReplyMetadata::wanted_by(&call).cloned();
        let opening = Replies::open(
            response,
            Arc::clone(method),
            super::receive::reply_bytes_max(self.max_reply_bytes),
            metadata,
            cancel,
        );
        // `call.stream` is there only if the caller expects a stream of replies.
        let Some(slot) = &call.stream else { return opening.await?.only().await };
        let items = if waits_for_headers(method) {
            opening.await?.into_items()
        } else {
            // The headers are awaited only when the caller asks for the first item.
            stream::once(opening).map_ok(Replies::into_items).try_flatten().boxed()
        };
        // Only a `grpc-timeout` that the caller has set itself limits the whole stream.
        let timeout = call.headers.get(&frame::TIMEOUT).and_then(frame::read_timeout);
        slot.put(replies::within(timeout, items));
        Ok(Bytes::new())
    }
}

/// Whether a call with a stream of replies waits for the headers of the response before it returns the stream.
///
/// Most calls do not: a server may hold back its headers until its first item, which may wait for an item of the
/// caller. A refusal is then the first item. But if the method has a typed error, can resume or is replicated, a
/// refusal must be the error of the call itself.
fn waits_for_headers(method: &GrpcMethod) -> bool {
    let descriptor = method.descriptor();
    let can_resume = descriptor.stream.is_some_and(|stream| stream.resume.is_some());
    descriptor.error.is_some() || can_resume || method.table().service.is_replicated
}

/// Appends a request, which is given as JSON, as a gRPC message.
fn write_plain(method: &GrpcMethod, out: &mut Vec<u8>, json: &[u8]) -> Result<(), Mistake> {
    envelope::write(out, envelope::MESSAGE, |body| method.write(Message::Request, json, body))
}

/// Appends a request, which is given as JSON, as a gRPC message that is compressed with gzip.
fn write_compressed(method: &GrpcMethod, out: &mut Vec<u8>, json: &[u8]) -> Result<(), Mistake> {
    let mut binary = Vec::new();
    method.write(Message::Request, json, &mut binary)?;
    envelope::write(out, envelope::COMPRESSED, |body| body.extend(frame::compress(&binary)));
    Ok(())
}

fn unsendable(mistake: Mistake) -> RpcError {
    RpcError::invalid_argument(format!("the request cannot be sent in Protobuf: {}", brief(mistake)))
}

impl fmt::Debug for GrpcTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GrpcTransport").field("compresses", &self.compresses).finish_non_exhaustive()
    }
}
