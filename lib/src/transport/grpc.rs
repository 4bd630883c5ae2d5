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
use crate::envelope;
use crate::error::{RpcError, RpcResult};
use crate::grpc::method::{self, GrpcMethod};
use crate::grpc::{ReplyMetadata, Role, frame};
use crate::log::{Excerpt, brief};

/// Sends calls by gRPC over one connection, which is opened again when it has ended. Clones share it.
///
/// A stub whose trait has the option `grpc` has the shortcut `connect_grpc`. For a server with a certificate of a
/// private authority, see `Tls::grpc_transport`.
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
    compresses: bool,
    max_reply_bytes: usize,
}

struct Target {
    connector: Arc<Connector>,
    /// By their wire names.
    methods: HashMap<&'static str, (Uri, Arc<GrpcMethod>)>,
}

impl GrpcTransport {
    /// A transport for calls of `services` at `url`, such as `http://127.0.0.1:50051`. A mistake in either is reported
    /// by the first call.
    pub fn new(url: &str, services: &[&'static ServiceDescriptor]) -> Self {
        Self::with_connector(Connector::new(url), services)
    }

    #[cfg(feature = "tls")]
    pub(crate) fn with_tls(url: &str, services: &[&'static ServiceDescriptor], config: rustls::ClientConfig) -> Self {
        Self::with_connector(Connector::new(url).map(|connector| connector.with_tls(config)), services)
    }

    fn with_connector(connector: RpcResult<Connector>, services: &[&'static ServiceDescriptor]) -> Self {
        let target = connector.and_then(|connector| {
            let packages = method::packages(services).map_err(|error| RpcError::invalid_argument(error.to_string()))?;
            let methods = GrpcMethod::all(&packages).map(|method| {
                let uri = connector.uri(&method.paths().next().unwrap_or_default())?;
                Ok((method.descriptor().name, (uri, method)))
            });
            Ok(Arc::new(Target { methods: methods.collect::<RpcResult<_>>()?, connector: Arc::new(connector) }))
        });
        Self { target, compresses: false, max_reply_bytes: CoalesceLimits::default().max_reply_bytes }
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
        (*request.method_mut(), *request.uri_mut()) = (Method::POST, uri.clone());
        let headers = request.headers_mut();
        headers.clone_from(&call.headers);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        headers.insert(frame::ACCEPT_ENCODING.clone(), frame::GZIP);
        if self.compresses {
            headers.insert(frame::ENCODING.clone(), frame::GZIP);
        }
        // The deadline of a stream only covers opening it, but a server would apply it to the whole stream.
        if let Some(left) = call.time_left().filter(|_| !call.wants_stream()) {
            headers.insert(frame::TIMEOUT.clone(), frame::write_timeout(left));
        }
        request
    }
}

#[async_trait]
impl Transport for GrpcTransport {
    async fn send(&self, call: Call) -> RpcResult<Bytes> {
        let target = self.target.as_ref().map_err(Clone::clone)?;
        let (uri, method) = target.methods.get(&*call.method).ok_or_else(|| {
            let name = Excerpt(&call.method);
            RpcError::unimplemented(format!(
                "no service with the option `grpc` in this transport has a method `{name}`"
            ))
        })?;
        let write = {
            let (method, compresses) = (Arc::clone(method), self.compresses);
            move |out: &mut Vec<u8>, json: &[u8]| write_message(&method, compresses, out, json)
        };
        let (body, cancel) = match &call.input {
            Some(slot) => RequestBody::items(ItemsBody::new(slot.clone(), Box::new(write))),
            None => {
                let mut message = Vec::with_capacity(call.arguments.len() + envelope::HEAD_BYTES);
                write(&mut message, &call.arguments)?;
                (RequestBody::Message(Some(message.into())), None)
            }
        };
        let response = target.connector.send(self.head(uri, &call), body).await?;
        let metadata = call.extensions.get::<ReplyMetadata>().cloned();
        let opening = Replies::open(response, Arc::clone(method), self.max_reply_bytes, metadata, cancel);
        let Some(slot) = &call.stream else { return opening.await?.only().await };
        // A server may hold back its headers until its first item, which may wait for one of the caller.
        let descriptor = method.descriptor();
        let needs_refusal = descriptor.error.is_some()
            || descriptor.stream.is_some_and(|stream| stream.resume.is_some())
            || method.table().service.is_replicated;
        let items = match needs_refusal {
            true => opening.await?.into_items(),
            false => stream::once(opening).map_ok(Replies::into_items).try_flatten().boxed(),
        };
        let timeout = call.headers.get(&frame::TIMEOUT).and_then(frame::read_timeout);
        slot.put(replies::within(timeout, items));
        Ok(Bytes::new())
    }
}

fn write_message(method: &GrpcMethod, compresses: bool, out: &mut Vec<u8>, json: &[u8]) -> RpcResult<()> {
    let transcode = |out: &mut Vec<u8>| method.codec().to_binary(method.mapped.request, json, Role::Request, out);
    let written = if compresses {
        let mut binary = Vec::new();
        transcode(&mut binary)
            .map(|()| envelope::write(out, envelope::COMPRESSED, |it| it.extend(frame::compress(&binary))))
    } else {
        envelope::write(out, envelope::MESSAGE, transcode)
    };
    written.map_err(|it| RpcError::invalid_argument(format!("the request cannot be sent in Protobuf: {}", brief(it))))
}

impl fmt::Debug for GrpcTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GrpcTransport").field("compresses", &self.compresses).finish_non_exhaustive()
    }
}
