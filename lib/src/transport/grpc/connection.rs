//! The HTTP/2 connection of a client, and what its failures say about a call.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{Request, Response, Uri};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use crate::error::{Code, Executed, RpcError, RpcResult};
use crate::log::{Excerpt, with_causes};
use crate::sync::{Found, OnDemand};
use crate::transport::connecting::CONNECT_TIMEOUT;
use crate::transport::items::ItemsBody;
use crate::transport::receive::{is_refused_by_alert, with_advice};

/// How long a server with open calls may be silent before it gets a ping. By default, gRPC servers close connections
/// that ping more often than every five minutes.
const PING_INTERVAL: Duration = Duration::from_secs(330);

/// What a server may send ahead of its caller: on one stream, and on all together. The second also bounds the number of
/// small frames that wait.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const WINDOW_BYTES: u32 = 128 << 20;

/// How many dropped streams are remembered for a second, so that the frames that are still on their way are ignored.
const DROPPED_STREAMS_MAX: usize = 8 << 10;

/// A connection ends after this many frames that came even later, or that were invalid.
const STRAY_FRAMES_MAX: usize = 128 << 10;

/// Opens connections to one server, and keeps the current one.
pub(super) struct Connector {
    base: Uri,
    #[cfg(feature = "tls")]
    tls: Option<tokio_rustls::TlsConnector>,
    current: OnDemand<SendRequest<RequestBody>>,
}

/// The response to a request that is on its way.
pub(super) type Responding = BoxFuture<'static, RpcResult<Response<Incoming>>>;

impl Connector {
    /// Checks the URL. No connection is opened yet.
    pub(super) fn new(url: &str) -> RpcResult<Self> {
        let invalid = |why: &str| {
            RpcError::invalid_argument(format!(
                "`{}` is not a valid server URL: {why}",
                Excerpt(&crate::log::without_password(url))
            ))
        };
        let base: Uri = url.parse().map_err(|error: http::uri::InvalidUri| invalid(&error.to_string()))?;
        match base.scheme_str() {
            Some("http") => {}
            Some("https") if cfg!(feature = "tls") => {}
            Some("https") => return Err(invalid("https:// needs the feature `tls` of the crate `traitwire`")),
            _ => return Err(invalid("it must begin with http:// or https://")),
        }
        let connector = Self {
            base,
            #[cfg(feature = "tls")]
            tls: None,
            current: OnDemand::default(),
        };
        #[cfg(feature = "tls")]
        let connector = connector.with_tls(crate::tls::client_config());
        Ok(connector)
    }

    #[cfg(feature = "tls")]
    pub(super) fn with_tls(self, mut config: rustls::ClientConfig) -> Self {
        config.alpn_protocols = vec![b"h2".to_vec()];
        let tls = if self.is_secure() { Some(Arc::new(config).into()) } else { None };
        Self { tls, ..self }
    }

    fn is_secure(&self) -> bool {
        self.base.scheme_str() == Some("https")
    }

    /// The address of a path below the URL of the server.
    pub(super) fn uri(&self, path: &str) -> RpcResult<Uri> {
        let uri = format!("{}{path}", self.base.to_string().trim_end_matches('/')).parse();
        uri.map_err(|error| RpcError::invalid_argument(format!("`{path}` cannot be part of a URL: {error}")))
    }

    /// Puts a request on the connection, and returns the future of its response. If the request is certainly not
    /// executed, as when the server is just closing the connection, that future sends it once more. A stream of items
    /// cannot be sent twice.
    pub(super) async fn send(self: &Arc<Self>, head: Request<()>, body: RequestBody) -> RpcResult<Responding> {
        let again = match &body {
            RequestBody::Message(message) => Some((head.clone(), RequestBody::Message(message.clone()))),
            RequestBody::Items(..) => None,
        };
        let first = self.send_once(head, body).await?;
        let connector = Arc::clone(self);
        Ok(Box::pin(async move {
            match (first.await, again) {
                (Err(error), Some((head, body))) if error.executed() == Executed::No => {
                    // The first `await` sends the request, and the second waits for its response.
                    connector.send_once(head, body).await?.await
                }
                (result, _) => result,
            }
        }))
    }

    /// Puts a request on the connection, and returns the future of its response.
    async fn send_once(&self, head: Request<()>, body: RequestBody) -> RpcResult<Responding> {
        let responding = self.sender().await?.try_send_request(head.map(|()| body));
        Ok(Box::pin(responding.map(|responded| {
            responded.map_err(|mut failed| {
                // hyper gives a request back only if it has not begun to send it.
                let is_unsent = failed.take_message().is_some();
                let error = stream_error(&failed.into_error());
                if is_unsent { error.not_executed() } else { error }
            })
        })))
    }

    /// The current connection, or a new one if that is closed.
    async fn sender(&self) -> RpcResult<SendRequest<RequestBody>> {
        self.current.forget_if(SendRequest::is_closed);
        let turn = match self.current.find().await {
            Found::Value(sender) => return Ok(sender),
            Found::Turn(turn) => turn,
        };
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, Box::pin(self.connect())).await;
        match connected.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(sender) => Ok(turn.finish(sender)),
            Err(error) => {
                turn.fail();
                // The error and its causes as text, with advice for common mistakes in TLS or the URL.
                let why = with_advice(with_causes(&*error));
                Err(RpcError::unavailable(format!("cannot connect to {}: {why}", self.base)).not_executed())
            }
        }
    }

    /// Opens a TCP connection, with TLS for an `https://` URL, and starts HTTP/2 on it.
    async fn connect(&self) -> Result<SendRequest<RequestBody>, Box<dyn Error + Send + Sync>> {
        let host = self.base.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = self.base.port_u16().unwrap_or(if self.is_secure() { 443 } else { 80 });
        let socket = TcpStream::connect((host, port)).await?;
        socket.set_nodelay(true)?;
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            return Ok(handshake(tls.connect(host.to_owned().try_into()?, socket).await?).await?);
        }
        Ok(handshake(socket).await?)
    }
}

/// Starts HTTP/2 on a socket, and spawns the task of the connection.
async fn handshake(
    socket: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> hyper::Result<SendRequest<RequestBody>> {
    let mut settings = http2::Builder::new(TokioExecutor::new());
    settings
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .max_concurrent_reset_streams(DROPPED_STREAMS_MAX)
        .max_local_error_reset_streams(STRAY_FRAMES_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES);
    let (sender, connection) = settings.handshake(TokioIo::new(socket)).await?;
    // It ends after the last call, once the sender is gone. Calls report its errors.
    tokio::spawn(connection);
    Ok(sender)
}

/// The error of a call whose stream or connection has ended without a status.
pub(super) fn stream_error(error: &hyper::Error) -> RpcError {
    let cause = error.source().and_then(|source| source.downcast_ref::<h2::Error>());
    let text = with_advice(with_causes(error));
    // Only a reason that the server has sent says more about the call than that its connection broke.
    let Some(remote) = cause.filter(|cause| cause.is_remote()) else {
        let broken = RpcError::unavailable(text);
        return if is_refused_by_alert(&broken) { broken.not_executed() } else { broken };
    };
    let Some(reason) = remote.reason() else { return RpcError::unavailable(text) };
    // Only streams that a server has not looked at end with a graceful GOAWAY or with REFUSED_STREAM (RFC 9113, 8.7).
    if remote.is_go_away() {
        let error = RpcError::unavailable(text);
        return if reason == h2::Reason::NO_ERROR { error.not_executed() } else { error };
    }
    // The server has reset this stream. The codes are those that the gRPC protocol assigns to the reasons.
    match reason {
        h2::Reason::REFUSED_STREAM => RpcError::unavailable(text).not_executed(),
        h2::Reason::CANCEL => RpcError::new(Code::Canceled, text),
        h2::Reason::ENHANCE_YOUR_CALM => RpcError::new(Code::ResourceExhausted, text),
        h2::Reason::INADEQUATE_SECURITY => RpcError::new(Code::PermissionDenied, text),
        _ => RpcError::internal(text),
    }
}

/// What a call sends.
pub(super) enum RequestBody {
    /// A single message; `None` once it is sent.
    Message(Option<Bytes>),
    /// The receiver completes when the caller no longer wants the replies.
    Items(ItemsBody, oneshot::Receiver<()>),
}

impl RequestBody {
    /// A body of items, and what cancels it when it is dropped.
    pub(super) fn items(items: ItemsBody) -> (Self, Option<oneshot::Sender<()>>) {
        let (cancel, cancelled) = oneshot::channel();
        (Self::Items(items, cancelled), Some(cancel))
    }
}

impl hyper::body::Body for RequestBody {
    type Data = Bytes;
    type Error = h2::Error;

    /// The next bytes of the request. If the caller has given up or its stream has failed, the error resets the HTTP/2
    /// stream, so that the server does not take the items so far for all of them.
    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let chunk = match self.get_mut() {
            Self::Message(message) => message.take(),
            Self::Items(items, cancelled) => match cancelled.poll_unpin(context) {
                Poll::Ready(_) => return Poll::Ready(Some(Err(h2::Reason::CANCEL.into()))),
                Poll::Pending => ready!(items.poll_chunk(context)).map_err(|_| h2::Reason::CANCEL)?,
            },
        };
        Poll::Ready(chunk.map(|chunk| Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Message(None))
    }
}
