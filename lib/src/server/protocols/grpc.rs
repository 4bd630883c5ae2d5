//! Calls at the paths of gRPC services, in gRPC, gRPC-Web or Connect. They become ordinary calls with JSON here.
//!
//! Protobuf is not decoded straight into Rust types, because layers, permissions and the log would then need a second
//! form of every call. tonic is not used, because it would read bodies outside the server's limits, and lacks Connect.

mod expand;
mod reply;
mod wire;

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use http::request::Parts;
use http::{Method, Response, StatusCode, Version, header};
use traitwire_schema::nearest;

pub(super) use self::expand::{compress_reply, decompress_body};
use self::reply::Replies;
use self::wire::{Protocol, Wire};
use super::body::{self, Expected};
use super::input::Input;
use super::streams;
use crate::call::{Call, ReplyHeaders};
use crate::envelope;
use crate::error::{RpcError, RpcResult};
use crate::log::Excerpt;
use crate::server::admission::content;
use crate::server::admission::source::RequestSource;
use crate::server::response::Rejection;
use crate::server::routes::Route;
use crate::server::state::{ServerState, shutting_down};
use crate::stream::StreamSlot;

/// A request that is answered here.
pub(super) struct GrpcRequest<'a> {
    /// `None` if its content type is not known.
    wire: Option<Wire>,
    /// The form of the response.
    reply: Wire,
    /// The method at the path of the request, or `None` if there is none.
    route: Option<&'a Route>,
}

impl<'a> GrpcRequest<'a> {
    /// Recognizes a request at the path of a gRPC method, or one that expects its error in such a protocol. Returns
    /// `None` for any other request, which is left to the router.
    pub(super) fn recognize(state: &'a ServerState, head: &Parts) -> Option<Self> {
        let path = head.uri.path();
        // A path of gRPC has two parts: `/package.Service/Method`.
        if !path.strip_prefix('/')?.contains('/') {
            return None;
        }
        // A listener for monitoring serves only the health service.
        let is_served = !state.is_only_monitoring() || path.starts_with("/grpc.health.");
        let route = if is_served { state.routes().find(path) } else { None };
        // The protocol and the encoding of the request; `None` if its content type is not known.
        let wire = Wire::new(head);
        // Without a route, the form of the request decides whether it gets its error here.
        let is_meant_for_grpc =
            || head.method == Method::POST && wire.is_some_and(|wire| needs_grpc_error(state, path, wire));
        if route.is_none() && !is_meant_for_grpc() {
            return None;
        }
        Some(Self { wire, reply: Wire::for_reply(wire, &head.headers), route })
    }

    /// Recognizes a request that could not read an error in plain JSON, without a look at the routes.
    pub(super) fn by_content_type(head: &Parts) -> Option<Self> {
        let wire = Wire::new(head).filter(|wire| wire.protocol != Protocol::Connect)?;
        Some(Self { wire: Some(wire), reply: Wire::for_reply(Some(wire), &head.headers), route: None })
    }

    /// Whether it is in gRPC itself.
    pub(super) fn is_native(&self) -> bool {
        self.reply.protocol == Protocol::Grpc
    }

    /// The response to a request that reaches no method.
    pub(super) fn refuse(&self, rejection: Rejection) -> Response<Body> {
        self.replies().refuse(rejection)
    }

    fn replies(&self) -> Replies {
        let method = self.route.map(|route| Arc::clone(&route.method));
        Replies { wire: self.reply, method, metadata: ReplyHeaders::default(), compressed_bytes: None }
    }

    /// Reads the request, runs its call, and answers in the protocol of the request.
    pub(super) async fn answer(
        &self,
        state: &ServerState,
        source: RequestSource<'_>,
        head: Parts,
        body: Body,
    ) -> Response<Body> {
        let Admitted { wire, route } = match self.admit(state, &head) {
            Ok(admitted) => admitted,
            Err(rejection) => return source.leave_unread(&body, self.refuse(rejection)),
        };
        let mut replies = self.replies();
        // The size from which a reply is compressed, if the caller accepts that.
        replies.compressed_bytes = wire.accepts_gzip(&head.headers).then(|| state.limits().compressed_reply_bytes);
        let mut call = match read_call(state, source, Admitted { wire, route }, head, body).await {
            Ok(call) => call,
            Err(rejection) => return replies.refuse(rejection),
        };
        // The clones share their content, so the response gets the metadata that the handler adds.
        call.reply_headers = Some(replies.metadata.clone());
        // Health and reflection have a handler of their own, which bypasses the layers and the limit on calls.
        let run = |call| match &route.handler {
            Some(handler) => handler.run(call, ()).into(),
            None => state.call(call),
        };
        match route.method.descriptor().stream {
            None => {
                // Only in native gRPC may a handler send its headers ahead of its reply.
                let early = (wire.protocol == Protocol::Grpc).then(|| replies.metadata.offer_early());
                replies.single(state, source, run(call), early).await
            }
            Some(stream) => match Box::pin(streams::open(state, stream, call, Box::new(replies.clone()), run)).await {
                Ok(body) => replies.response(body),
                Err(error) => replies.fail(&error),
            },
        }
    }

    /// Checks what can be checked before the body is read.
    fn admit(&self, state: &ServerState, head: &Parts) -> Result<Admitted<'a>, Rejection> {
        let route = self.route.ok_or_else(|| unknown_method(state, head.uri.path()))?;
        let descriptor = route.method.descriptor();
        let takes_stream = descriptor.takes_stream;
        let is_unary = !descriptor.is_stream() && !takes_stream;
        let is_allowed_get = head.method == Method::GET && is_unary && descriptor.is_read_only();
        if head.method != Method::POST && !is_allowed_get {
            let error = RpcError::unimplemented("this path only accepts POST");
            return Err(Rejection::new(StatusCode::METHOD_NOT_ALLOWED, error).accepts(header::ALLOW, "POST"));
        }
        // Connect has one content type for single messages and one for streams. A body in base64 is only decoded as a
        // whole, so it cannot be a stream.
        let fits = |wire: &Wire| match wire.protocol {
            Protocol::Connect => is_unary,
            Protocol::ConnectStream => !is_unary,
            Protocol::WebText => !takes_stream,
            Protocol::Grpc | Protocol::Web => true,
        };
        let wire = self.wire.filter(fits).ok_or_else(|| {
            let types =
                if is_unary { "proto` or `application/json" } else { "connect+proto` or `application/connect+json" };
            let message = format!("this content type is not supported: use gRPC, gRPC-Web, `application/{types}`");
            Rejection::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, RpcError::invalid_argument(message))
        })?;
        if wire.protocol == Protocol::Grpc && head.version != Version::HTTP_2 {
            return Err(RpcError::unimplemented("gRPC needs HTTP/2: use that, or gRPC-Web").into());
        }
        if state.is_shutting_down() {
            return Err(shutting_down().into());
        }
        Ok(Admitted { wire, route })
    }
}

/// A request whose method exists, and can be called in its protocol.
struct Admitted<'a> {
    wire: Wire,
    route: &'a Route,
}

/// Whether a POST in the form `wire`, at a path without a route, gets its error here. Otherwise it is left to the
/// router, because JSON can also be meant for a method whose name has a slash.
fn needs_grpc_error(state: &ServerState, path: &str, wire: Wire) -> bool {
    // gRPC and gRPC-Web, which end with `grpc-status`, and binary Protobuf are only spoken here.
    if wire.protocol.has_status() || !wire.is_json {
        return true;
    }
    // The router also serves streams of Connect in JSON, but only for a method that it knows by name.
    wire.protocol == Protocol::ConnectStream && state.method(path.trim_start_matches('/')).is_none()
}

/// The rejection of a path without a route, with a guess at what the caller has meant.
#[cold]
fn unknown_method(state: &ServerState, path: &str) -> Rejection {
    let error = |hint| RpcError::unimplemented(format!("there is no gRPC method `{}`; {hint}", Excerpt(path)));
    // A method of an unrelated service is a bad guess, even if it has the same name.
    let wanted = PathParts::of(path);
    let related = state.routes().paths().filter(|known| {
        let known = PathParts::of(known);
        known.package == wanted.package || known.service == wanted.service
    });
    // A method of the same name is the best guess, however much the rest of its path differs.
    let same_name = related.clone().filter(|known| PathParts::of(known).method == wanted.method);
    let near = nearest(path, same_name.clone()).or_else(|| same_name.min()).or_else(|| nearest(path, related));
    let hint = match (near, state.routes().paths().next()) {
        (Some(near), _) => format!("did you mean `{near}`?"),
        (None, Some(_)) => "reflection and /_schema/grpc list the services that have the option `grpc`".to_owned(),
        (None, None) => "no service of this server has the option `grpc`".to_owned(),
    };
    Rejection::new(StatusCode::NOT_FOUND, error(hint))
}

/// The parts of a path such as `/shop.v1.Shop/Order`.
struct PathParts<'a> {
    package: &'a str,
    service: &'a str,
    method: &'a str,
}

impl<'a> PathParts<'a> {
    fn of(path: &'a str) -> Self {
        let (service, method) = path[1..].rsplit_once('/').unwrap_or_default();
        let (package, service) = service.rsplit_once('.').unwrap_or(("", service));
        Self { package, service, method }
    }
}

/// The call in a request, with its arguments or its stream as JSON.
async fn read_call(
    state: &ServerState,
    source: RequestSource<'_>,
    Admitted { wire, route }: Admitted<'_>,
    head: Parts,
    body: Body,
) -> Result<Call, Rejection> {
    let method = &route.method;
    let descriptor = method.descriptor();
    let deadline = wire.deadline(&head.headers)?;
    // This fails for an unsupported compression. A call with a single message returns that error only after it has read
    // the body, so that a caller that is still sending gets the response.
    let is_gzip = wire.is_gzip(&head);
    let mut arguments = Bytes::new();
    let mut input = None;
    if descriptor.takes_stream {
        let is_gzip = is_gzip?;
        let method = Arc::clone(method);
        // The closure reads one envelope, and returns its message as JSON together with the input for the next.
        let items = Input::new(state, source, descriptor, body)?.into_items(move |mut input| {
            let method = Arc::clone(&method);
            async move {
                let Some((flags, message)) = input.envelope().await? else { return Ok(None) };
                let is_compressed = is_compressed(flags, is_gzip)?;
                let json = expand::request(input.state(), &method, wire, is_compressed, message).await;
                Ok(Some((json.map_err(Rejection::into_error)?, input)))
            }
        });
        input = Some(StreamSlot::filled(items));
    } else {
        let message = if head.method == Method::GET {
            let query = head.uri.query().unwrap_or_default();
            let message = content::query_message_in(query, &["json", "proto"], &["identity", "gzip"])?;
            message.ok_or_else(|| RpcError::invalid_argument("a GET needs the query `?message=...`"))?
        } else {
            // A body in these protocols always counts among those of clients.
            let expected = Expected { is_peer: false, deadline, layout: wire.protocol.layout() };
            body::receive(state, source, &head, body, expected).await?
        };
        // A single message of Connect has no envelope, so only the headers or the query say whether it is compressed.
        let (is_compressed, message) = if wire.protocol == Protocol::Connect {
            (is_gzip?, message)
        } else {
            let enveloped = if wire.protocol == Protocol::WebText {
                envelope::from_text(&message).map_err(|error| damaged(format!("the body is not base64: {error}")))?
            } else {
                message
            };
            let (flags, message) = only_message(&enveloped)?;
            (is_compressed(flags, is_gzip?)?, message)
        };
        // This decompresses the message, and transcodes it to the JSON of the method.
        arguments = expand::request(state, method, wire, is_compressed, message).await?;
    }
    Ok(Call {
        method: descriptor.name.into(),
        descriptor: Some(descriptor),
        arguments,
        deadline,
        headers: Arc::new(head.headers),
        extensions: source.extensions(head.extensions),
        reply_headers: None,
        shares_headers: false,
        stream: None,
        input,
        memory: None,
    })
}

/// The flags and the message of the only envelope in `body`. If there is not exactly one, the error has the code that
/// gRPC prescribes.
fn only_message(body: &Bytes) -> RpcResult<(u8, Bytes)> {
    let wrong_count = |count| RpcError::unimplemented(format!("this method takes one message, but got {count}"));
    // The length in the head of the first envelope tells whether more follows it, or whether it is cut off.
    envelope::only(body).map_err(|_| match envelope::head(body) {
        None if body.is_empty() => wrong_count("none"),
        Some((_, length)) if length < body.len() - envelope::HEAD_BYTES => wrong_count("more"),
        _ => damaged("the body ends inside a message"),
    })
}

/// The error of a request that no correct client sends.
fn damaged(message: impl Into<String>) -> RpcError {
    RpcError::internal(message).not_executed()
}

/// Whether the message in an envelope with these flags is compressed. `is_gzip` is what the headers have announced.
fn is_compressed(flags: u8, is_gzip: bool) -> RpcResult<bool> {
    match flags {
        envelope::MESSAGE => Ok(false),
        envelope::COMPRESSED if is_gzip => Ok(true),
        envelope::COMPRESSED => Err(damaged("a message is compressed, but no header says how")),
        _ => Err(damaged(format!("an envelope has the unknown flags {flags}"))),
    }
}
