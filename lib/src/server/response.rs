//! Responses with a JSON body, and rejections of requests that never reach a method.

use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};

use crate::call::ReplyHeaders;
use crate::error::RpcError;

/// Tells nginx and others not to hold back a response until it is complete.
pub(super) static ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// The headers of a response that handlers cannot set, because they describe the body or the connection.
const SERVER_HEADERS: [HeaderName; 4] =
    [header::CONNECTION, header::CONTENT_LENGTH, header::CONTENT_TYPE, header::TRANSFER_ENCODING];

/// The headers that HTTP/2 forbids in a response (RFC 9113, 8.2.2).
#[cfg(feature = "grpc")]
pub(super) static HTTP1_HEADERS: [HeaderName; 6] = [
    header::CONNECTION,
    header::TE,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
];

/// How long a caller should wait after `resource_exhausted`. The header has no shorter time.
const RETRY_AFTER_SECONDS: &str = "1";

/// Has an HTTP/1 connection closed after this response.
pub(super) fn set_connection_close<B>(response: &mut Response<B>) {
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
}

/// Why a request is rejected before any method is called.
#[derive(Debug)]
pub(super) struct Rejection {
    status: StatusCode,
    error: RpcError,
    /// A header that says what the server would accept.
    accepts: Option<(HeaderName, HeaderValue)>,
}

impl Rejection {
    /// A rejection with a status of its own.
    pub(super) fn new(status: StatusCode, error: RpcError) -> Self {
        Self { status, error, accepts: None }
    }

    /// Adds a header that says what the server would accept.
    #[must_use]
    pub(super) fn accepts(mut self, name: HeaderName, value: &'static str) -> Self {
        self.accepts = Some((name, HeaderValue::from_static(value)));
        self
    }

    #[cfg(test)]
    pub(super) fn status(&self) -> StatusCode {
        self.status
    }

    /// Whether its status says more than the code of its error.
    #[cfg(feature = "grpc")]
    pub(super) fn has_own_status(&self) -> bool {
        self.status != self.error.http_status()
    }

    pub(super) fn into_error(self) -> RpcError {
        self.error
    }

    pub(super) fn into_response(self) -> Response<Body> {
        self.into_response_with(error_json)
    }

    /// The response with the JSON that `write` makes of the error.
    pub(super) fn into_response_with(self, write: impl FnOnce(&RpcError) -> Vec<u8>) -> Response<Body> {
        let mut response = json(self.status, write(&self.error));
        if let Some((name, value)) = self.accepts {
            response.headers_mut().insert(name, value);
        }
        response
    }
}

impl From<RpcError> for Rejection {
    fn from(error: RpcError) -> Self {
        Self::new(error.http_status(), error)
    }
}

/// Lets the routes and the middleware of an axum application fail as a method does, so that stubs can read the error.
impl IntoResponse for RpcError {
    fn into_response(self) -> Response<Body> {
        Rejection::from(self.for_caller_outside_handler()).into_response()
    }
}

/// A response with a JSON body.
pub(super) fn json(status: StatusCode, body: impl Into<Body>) -> Response<Body> {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if status == StatusCode::TOO_MANY_REQUESTS {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static(RETRY_AFTER_SECONDS));
    }
    response
}

/// A response with an HTML page that may do what `policy`, its Content-Security-Policy, allows.
pub(super) fn page(text: Bytes, policy: HeaderValue) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    response
}

/// Adds the headers of a handler to a response that has trailers of its own, or is a stream.
pub(super) fn add_headers(response: &mut Response<Body>, added: &ReplyHeaders) {
    if !added.is_empty() {
        extend_headers(response, added.take());
    }
}

/// Adds the headers of a handler to a response that has no trailers. So its trailers become headers too, with the
/// prefix `trailer-`, as in the Connect protocol.
pub(super) fn add_headers_and_trailers(response: &mut Response<Body>, added: &ReplyHeaders) {
    if added.is_empty() {
        return;
    }
    let mut headers = added.take();
    for (name, value) in &added.take_trailers() {
        if let Ok(name) = HeaderName::try_from(format!("trailer-{name}")) {
            headers.append(name, value.clone());
        }
    }
    extend_headers(response, headers);
}

/// Adds those of `headers` that a handler may set.
fn extend_headers(response: &mut Response<Body>, mut headers: HeaderMap) {
    if !headers.is_empty() {
        for name in SERVER_HEADERS {
            headers.remove(name);
        }
        response.headers_mut().extend(headers);
    }
}

/// Adds to the trailers of a gRPC call what its handler has added after the headers left.
#[cfg(feature = "grpc")]
pub(super) fn add_late_headers(trailers: &mut HeaderMap, added: &ReplyHeaders) {
    for (name, value) in &added.take() {
        let is_reserved =
            SERVER_HEADERS.contains(name) || HTTP1_HEADERS.contains(name) || name.as_str().starts_with("grpc-");
        if !is_reserved {
            trailers.append(name, value.clone());
        }
    }
}

/// The JSON of an error.
pub(super) fn error_json(error: &RpcError) -> Vec<u8> {
    serde_json::to_vec(error).expect("an error has string keys, and writing to a Vec cannot fail")
}
