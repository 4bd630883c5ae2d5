//! Calls at the paths of gRPC services, in gRPC, gRPC-Web or Connect. They become ordinary calls with JSON here.

mod expand;
mod reply;
mod wire;

use std::sync::Arc;

use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use bytes::Bytes;
use http::request::Parts;
use http::{Method, Response, StatusCode, Version, header};
use traitwire_schema::nearest;

pub(super) use self::expand::{compress_reply, decompress_body};
use self::reply::Replies;
use self::wire::{Protocol, Wire};
use super::body;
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
    /// `None` for requests that are about something else.
    pub(super) fn recognize(state: &'a ServerState, head: &Parts) -> Option<Self> {
        let path = head.uri.path();
        if !path.strip_prefix('/')?.contains('/') {
            return None;
        }
        let is_served = !state.is_only_monitoring() || path.starts_with("/grpc.health.");
        let (route, wire) = (state.routes().find(path).filter(|_| is_served), Wire::new(head));
        // JSON can also be meant for a service without the option `grpc`.
        let is_unknown = || {
            state.documents().connect_method(&path[1..]).is_none()
                && state.method(path.trim_start_matches('/')).is_none()
        };
        let expects_us = |wire: Wire| {
            wire.protocol.has_status() || !wire.is_json || (wire.protocol == Protocol::ConnectStream && is_unknown())
        };
        (route.is_some() || (head.method == Method::POST && wire.is_some_and(expects_us))).then(|| Self {
            wire,
            reply: Wire::for_reply(wire, &head.headers),
            route,
        })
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

    pub(super) async fn answer(
        &self,
        state: &ServerState,
        source: RequestSource<'_>,
        head: Parts,
        body: Body,
    ) -> Response<Body> {
        let (wire, route) = match self.admit(state, &head) {
            Ok(admitted) => admitted,
            Err(rejection) => return source.leave_unread(&body, self.refuse(rejection)),
        };
        let mut replies = self.replies();
        replies.compressed_bytes = wire.accepts_gzip(&head.headers).then(|| state.limits().compressed_reply_bytes);
        let mut call = match read_call(state, source, (wire, route), head, body).await {
            Ok(call) => call,
            Err(rejection) => return replies.refuse(rejection),
        };
        call.reply_headers = Some(replies.metadata.clone());
        let run = |call| match &route.handler {
            Some(handler) => handler.run(call, ()).into(),
            None => state.call(call),
        };
        match route.method.descriptor().stream {
            None => {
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
    fn admit(&self, state: &ServerState, head: &Parts) -> Result<(Wire, &'a Route), Rejection> {
        let route = self.route.ok_or_else(|| unknown_method(state, head.uri.path()))?;
        let (descriptor, takes_stream) = (route.method.descriptor(), route.method.mapped.takes_stream);
        let is_unary = !descriptor.is_stream() && !takes_stream;
        if head.method != Method::POST && !(head.method == Method::GET && is_unary && descriptor.is_read_only()) {
            let error = RpcError::unimplemented("this path only accepts POST");
            return Err(Rejection::new(StatusCode::METHOD_NOT_ALLOWED, error).accepts(header::ALLOW, "POST"));
        }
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
        Ok((wire, route))
    }
}

#[cold]
fn unknown_method(state: &ServerState, path: &str) -> Rejection {
    let error = |hint| RpcError::unimplemented(format!("there is no gRPC method `{}`; {hint}", Excerpt(path)));
    if let Some(method) = state.documents().connect_method(&path[1..]) {
        let hint = match state.routes().path_of(method.descriptor) {
            Some(own) => format!("this path only accepts `application/json`: did you mean `{own}`?"),
            None => "this service has no option `grpc`, so it only accepts `application/json`".to_owned(),
        };
        let rejection = Rejection::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, error(hint));
        return rejection.accepts(content::ACCEPT_POST.clone(), "application/json");
    }
    // A method of an unrelated service is a bad guess, even if it has the same name.
    let [package, service, method] = path_parts(path);
    let related = state.routes().paths().filter(|it| path_parts(it)[0] == package || path_parts(it)[1] == service);
    let elsewhere = related.clone().filter(|known| path_parts(known)[2] == method);
    let near = nearest(path, elsewhere.clone()).or_else(|| elsewhere.min()).or_else(|| nearest(path, related));
    let hint = match (near, state.routes().paths().next()) {
        (Some(near), _) => format!("did you mean `{near}`?"),
        (None, Some(_)) => "reflection and /_schema/grpc list the services that have the option `grpc`".to_owned(),
        (None, None) => "no service of this server has the option `grpc`".to_owned(),
    };
    Rejection::new(StatusCode::NOT_FOUND, error(hint))
}

/// The package, the service and the method in a path.
fn path_parts(path: &str) -> [&str; 3] {
    let (service, method) = path[1..].rsplit_once('/').unwrap_or_default();
    let (package, service) = service.rsplit_once('.').unwrap_or(("", service));
    [package, service, method]
}

/// The call in a request, with its arguments or its stream as JSON.
async fn read_call(
    state: &ServerState,
    source: RequestSource<'_>,
    (wire, route): (Wire, &Route),
    head: Parts,
    body: Body,
) -> Result<Call, Rejection> {
    let (method, descriptor) = (&route.method, route.method.descriptor());
    let deadline = wire.deadline(&head.headers)?;
    let is_gzip = wire.is_gzip(&head);
    let (mut arguments, mut input) = (Bytes::new(), None);
    if method.mapped.takes_stream {
        let (method, is_gzip) = (Arc::clone(method), is_gzip?);
        let items = Input::new(state, source, descriptor, body)?.into_items(move |mut input| {
            let method = Arc::clone(&method);
            async move {
                let Some((flags, message)) = input.envelope().await? else { return Ok(None) };
                let is_compressed = is_compressed(flags, is_gzip)?;
                let json = expand::request(input.state(), &method, wire, is_compressed, message).await?;
                Ok(Some((json, input)))
            }
        });
        input = Some(StreamSlot::filled(items));
    } else {
        let message = match head.uri.query().filter(|_| head.method == Method::GET) {
            Some(query) => content::query_message_in(query, &["json", "proto"], &["identity", "gzip"])?,
            None if head.method == Method::GET => None,
            None => Some(body::receive(state, source, &head.headers, body, false).await?),
        };
        let message = message.ok_or_else(|| RpcError::invalid_argument("a GET needs the query `?message=...`"))?;
        let (is_compressed, message) = match wire.protocol {
            Protocol::Connect => (is_gzip?, message),
            protocol => {
                let is_text = protocol == Protocol::WebText;
                let (flags, message) = only_message(&if is_text { from_text(&message)? } else { message })?;
                (is_compressed(flags, is_gzip?)?, message)
            }
        };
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
    })
}

/// The flags and the message of a call that takes exactly one, with the codes that gRPC prescribes for other bodies.
fn only_message(body: &Bytes) -> RpcResult<(u8, Bytes)> {
    let wrong_count = |count| RpcError::unimplemented(format!("this method takes one message, but got {count}"));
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

fn is_compressed(flags: u8, is_gzip: bool) -> RpcResult<bool> {
    match flags {
        envelope::MESSAGE => Ok(false),
        envelope::COMPRESSED if is_gzip => Ok(true),
        envelope::COMPRESSED => Err(damaged("a message is compressed, but no header says how")),
        _ => Err(damaged(format!("an envelope has the unknown flags {flags}"))),
    }
}

/// The bytes of a body in base64. Each piece that a client has sent may have padding of its own.
fn from_text(text: &[u8]) -> RpcResult<Bytes> {
    let mut bytes = Vec::with_capacity(text.len() / 4 * 3);
    for piece in text.trim_ascii().split(|byte| *byte == b'=').filter(|piece| !piece.is_empty()) {
        let decoded = STANDARD_PAD_INDIFFERENT.decode_vec(piece, &mut bytes);
        decoded.map_err(|error| damaged(format!("the body is not base64: {error}")))?;
    }
    Ok(bytes.into())
}
