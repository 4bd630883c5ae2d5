//! Sends requests to an `http://` URL with the client that lies below reqwest.
//!
//! For each request, reqwest parses its URL again and copies it whole, in case a redirect or a retry follows. That is a
//! tenth of the time of a lone call. So a client uses reqwest only for what needs it: TLS, Unix sockets, settings of
//! the user, streams, and a server that redirects.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use reqwest::{Body, Response, ResponseBuilderExt, Url};
use tokio::time::timeout;
use tower_service::Service;

use super::connecting::{CONNECT_TIMEOUT, IDLE_TIMEOUT, KEEPALIVE, KEEPALIVE_PROBES};
use super::dns::Resolver;
use super::receive::with_advice;
use crate::error::{RpcError, RpcResult};
use crate::log::with_causes;

pub(super) struct PlainClient {
    client: Client<TimedConnector<HttpConnector<Resolver>>, Body>,
    was_redirected: AtomicBool,
}

impl PlainClient {
    /// A client with the same settings as those that reqwest gets.
    pub(super) fn new() -> Self {
        let mut connector = HttpConnector::new_with_resolver(Resolver);
        connector.set_nodelay(true);
        // The addresses of a name share this time, so that a dead one leaves some to the next.
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        connector.set_keepalive(Some(KEEPALIVE));
        connector.set_keepalive_interval(Some(KEEPALIVE));
        connector.set_keepalive_retries(Some(KEEPALIVE_PROBES));
        #[cfg(target_os = "linux")]
        connector.set_tcp_user_timeout(Some(super::connecting::UNACKNOWLEDGED_TIME_MAX));
        let mut settings = Client::builder(TokioExecutor::new());
        settings.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        Self { client: settings.build(TimedConnector(connector)), was_redirected: AtomicBool::new(false) }
    }

    /// Whether it should send a request with these headers. A server that has redirected one request will probably do
    /// the same with the next, and only reqwest can decompress a reply.
    pub(super) fn suits(&self, headers: &HeaderMap) -> bool {
        !self.was_redirected.load(Ordering::Relaxed) && !headers.contains_key(header::ACCEPT_ENCODING)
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
        let keeps_method = matches!(response.status(), StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
        if keeps_method && response.headers().contains_key(header::LOCATION) {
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

/// Limits the lookup of a name and the connection together.
#[derive(Clone)]
struct TimedConnector<C>(C);

type ConnectError = Box<dyn std::error::Error + Send + Sync>;

impl<C> Service<Uri> for TimedConnector<C>
where
    C: Service<Uri, Error: Into<ConnectError>, Future: Send + 'static>,
{
    type Response = C::Response;
    type Error = ConnectError;
    type Future = BoxFuture<'static, Result<C::Response, ConnectError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), ConnectError>> {
        self.0.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = self.0.call(uri);
        Box::pin(async move {
            let connected = timeout(CONNECT_TIMEOUT, connecting).await.map_err(|_| "operation timed out")?;
            connected.map_err(Into::into)
        })
    }
}

/// It has the words of reqwest, which the command line and `status` shorten.
fn request_error(url: &Url, error: &Error) -> RpcError {
    let message = format!("error sending request for url ({url}): {}", with_causes(error));
    let call_error = RpcError::unavailable(with_advice(message));
    // Without a connection, no byte of the request can have reached a server.
    if error.is_connect() { call_error.not_executed() } else { call_error }
}

#[cfg(test)]
mod tests {
    use std::future::{Pending, pending};

    use super::*;
    use crate::error::Executed;
    use crate::transport::http_client::http_client_builder;
    use crate::transport::receive::connection_error;

    struct NeverConnects;

    impl Service<Uri> for NeverConnects {
        type Response = ();
        type Error = ConnectError;
        type Future = Pending<Result<(), ConnectError>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ConnectError>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, _: Uri) -> Self::Future {
            pending()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connecting_has_one_time_limit() {
        let began = tokio::time::Instant::now();
        TimedConnector(NeverConnects).call(Uri::default()).await.unwrap_err();
        assert_eq!(began.elapsed(), CONNECT_TIMEOUT);
    }

    #[tokio::test]
    async fn a_refused_connection_has_the_error_of_reqwest() {
        // The socket keeps its port, and does not listen.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let url = Url::parse(&format!("http://{}/echo", socket.local_addr().unwrap())).unwrap();
        let uri = url.as_str().parse().unwrap();
        let error = PlainClient::new().post(&url, &uri, HeaderMap::new(), Bytes::new()).await.unwrap_err();
        let of_reqwest = http_client_builder().build().unwrap().post(url).send().await.unwrap_err();
        assert_eq!(error.message(), connection_error(&of_reqwest).message());
        assert_eq!(error.executed(), Executed::No);
    }
}
