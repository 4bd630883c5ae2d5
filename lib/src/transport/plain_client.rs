//! Sends requests to an `http://` URL with the client that lies below reqwest.
//!
//! For each request, reqwest parses its URL again and copies it whole, in case a redirect or a retry follows. That is a
//! tenth of the time of a lone call. So a client uses reqwest only for what needs it: TLS, Unix sockets, settings of
//! the user, streams, and a server that redirects.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use reqwest::{Body, Response, ResponseBuilderExt, Url};

use super::connecting::{CONNECT_TIMEOUT, IDLE_TIMEOUT, KEEPALIVE, KEEPALIVE_PROBES};
use super::dns::Resolver;
use super::receive::with_advice;
use crate::error::{RpcError, RpcResult};
use crate::log::with_causes;

pub(super) struct PlainClient {
    client: Client<HttpConnector<Resolver>, Body>,
    was_redirected: AtomicBool,
}

impl PlainClient {
    /// A client with the same settings as those that reqwest gets.
    pub(super) fn new() -> Self {
        let mut connector = HttpConnector::new_with_resolver(Resolver);
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        connector.set_keepalive(Some(KEEPALIVE));
        connector.set_keepalive_interval(Some(KEEPALIVE));
        connector.set_keepalive_retries(Some(KEEPALIVE_PROBES));
        #[cfg(target_os = "linux")]
        connector.set_tcp_user_timeout(Some(super::connecting::UNACKNOWLEDGED_TIME_MAX));
        let mut settings = Client::builder(TokioExecutor::new());
        settings.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        Self { client: settings.build(connector), was_redirected: AtomicBool::new(false) }
    }

    /// Whether the server has redirected a request. It will probably do the same with the next.
    pub(super) fn was_redirected(&self) -> bool {
        self.was_redirected.load(Ordering::Relaxed)
    }

    /// Returns the response as soon as its headers have arrived. `uri` must be `url`.
    ///
    /// `None` if the server asks for the same request elsewhere. It has then not acted on this one, so a client that
    /// follows redirects may send it again.
    pub(super) async fn post(
        &self,
        url: &Url,
        uri: &Uri,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> RpcResult<Option<Response>> {
        headers.entry(header::ACCEPT).or_insert(HeaderValue::from_static("*/*"));
        let mut request = Request::new(Body::from(body));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = uri.clone();
        *request.headers_mut() = headers;
        let response = self.client.request(request).await.map_err(|error| request_error(url, &error))?;
        if matches!(response.status(), StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT) {
            self.was_redirected.store(true, Ordering::Relaxed);
            return Ok(None);
        }

        // Without a URL, the conversion would parse a made-up one.
        let (head, body) = response.into_parts();
        let builder = http::Response::builder().status(head.status).url(url.clone());
        let mut response = builder.body(Body::wrap(body)).expect("the status is valid");
        *response.headers_mut() = head.headers;
        Ok(Some(response.into()))
    }
}

/// It has the words of reqwest, which the command line and `status` shorten.
fn request_error(url: &Url, error: &Error) -> RpcError {
    let message = format!("error sending request for url ({url}): {}", with_causes(error));
    let call_error = RpcError::unavailable(with_advice(message));
    // Without a connection, no byte of the request can have reached a server.
    if error.is_connect() { call_error.not_executed() } else { call_error }
}
