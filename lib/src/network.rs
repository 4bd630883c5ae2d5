//! A network without sockets, which tests provide: it carries the HTTP requests of an
//! [`HttpTransport`](crate::HttpTransport).

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use reqwest::{Body, Request, Response};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::error::{RpcError, RpcResult};

/// The chunks of a response body as they arrive. An error breaks the connection. The receiver is dropped when the
/// client no longer wants the response.
pub type BodyChunks = UnboundedReceiver<RpcResult<Bytes>>;

/// Carries HTTP requests instead of sockets.
///
/// [`HttpServer::into_network`](crate::HttpServer::into_network) is one that leads straight to a server. A test can put
/// its own around it to lose, delay or record requests:
///
/// ```
/// use std::sync::Arc;
///
/// use traitwire::http::{Request, Response};
/// use traitwire::{BodyChunks, Bytes, CoalesceLimits, HttpServer, HttpTransport};
/// use traitwire::{Network, RpcClient, RpcResult, Server, async_trait};
///
/// struct Echo;
///
/// #[async_trait]
/// impl Server for Echo {
///     async fn dispatch(&self, _name: &str, args: String) -> String {
///         args
///     }
/// }
///
/// struct Logged(Arc<dyn Network>);
///
/// #[async_trait]
/// impl Network for Logged {
///     async fn exchange(&self, request: Request<Bytes>) -> RpcResult<Response<BodyChunks>> {
///         println!("{} {}", request.method(), request.uri());
///         self.0.exchange(request).await
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> RpcResult<()> {
/// let network = Arc::new(Logged(HttpServer::new(Echo).into_network()));
/// let transport = HttpTransport::with_network(network, CoalesceLimits::default());
/// let client = RpcClient::with_transport(Arc::new(transport)).build();
/// assert_eq!(client.try_call::<_, u32>("echo", &7).await?, 7);
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait Network: Send + Sync {
    /// Sends a request and returns its response as soon as the headers have arrived. The future is dropped when the
    /// client gives up.
    async fn exchange(&self, request: http::Request<Bytes>) -> RpcResult<http::Response<BodyChunks>>;
}

/// Sends a request of the HTTP client through `network`.
pub(crate) async fn execute(network: &dyn Network, request: Request) -> RpcResult<Response> {
    // A body that is not available as bytes is a stream.
    let stream_error = || RpcError::unimplemented("this network does not carry streams from callers");
    let body = match request.body() {
        Some(body) => body.as_bytes().ok_or_else(stream_error)?,
        None => &[],
    };
    let mut sent = http::Request::new(Bytes::copy_from_slice(body));
    *sent.method_mut() = request.method().clone();
    *sent.uri_mut() = request.url().path().parse().map_err(|error: http::uri::InvalidUri| {
        RpcError::internal(format!("`{}` is not a path: {error}", request.url().path()))
    })?;
    *sent.headers_mut() = request.headers().clone();
    let response = network.exchange(sent).await?;
    Ok(response.map(into_body).into())
}

fn into_body(mut chunks: BodyChunks) -> Body {
    let frames = stream::poll_fn(move |context| chunks.poll_recv(context)).map_ok(Frame::data);
    Body::wrap(StreamBody::new(frames))
}

#[async_trait]
impl<N: Network + ?Sized> Network for Arc<N> {
    async fn exchange(&self, request: http::Request<Bytes>) -> RpcResult<http::Response<BodyChunks>> {
        (**self).exchange(request).await
    }
}
