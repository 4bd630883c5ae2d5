//! One connection: HTTP on a socket, until the caller closes it, another one needs its place, or the server shuts down.

#[cfg(feature = "grpc")]
mod http2;
#[cfg(feature = "grpc")]
mod turns;
#[cfg(feature = "grpc")]
mod unsent;

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Extensions, Request, Response};
use hyper::body::{Frame, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};

use super::admission::access::LocalAddress;
use super::admission::source::RequestSource;
use super::router;
use super::sockets::listener::ConnectionInfo;
use super::sockets::socket::Socket;
use super::sockets::table::{ActiveRequest, CloseRequest, Connection, OpenConnection};
use super::state::ServerState;

/// How long a server that shuts down waits for a caller that does not read its reply.
const SHUTDOWN_STALL_MAX: Duration = Duration::from_millis(500);

/// hyper panics if the limit for headers is smaller.
const HEADER_BYTES_MIN: usize = 8 << 10;

/// What all requests of a connection share.
struct Served {
    state: ServerState,
    address: LocalAddress,
    connection: Arc<Connection>,
    extensions: Arc<Extensions>,
}

impl Served {
    fn respond(&self, request: Request<Body>) -> impl Future<Output = Response<Body>> {
        let (connection, extensions) = (Some(&self.connection), Some(&self.extensions));
        router::respond(&self.state, RequestSource { address: self.address, connection, extensions }, request)
    }
}

/// Serves a connection until it closes.
pub(super) async fn serve_connection<S>(socket: S, info: ConnectionInfo, open: OpenConnection, state: ServerState)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let connection = &open.connection;
    let served = Arc::new(Served {
        state: state.for_connection(connection, &info.extensions),
        address: info.local_address.map_or(LocalAddress::Other, Into::into),
        connection: Arc::clone(connection),
        extensions: Arc::new(info.extensions),
    });
    let socket = Socket::new(socket, Arc::clone(connection), state.limits().write_timeout);
    #[cfg(feature = "grpc")]
    let socket = {
        let mut socket = socket;
        match speaks_http2(&mut socket, &served).await {
            Some(true) => return Box::pin(http2::serve(socket, served)).await,
            Some(false) => socket,
            None => return,
        }
    };
    serve_http1(socket, &served).await;
}

/// Looks at the first bytes of a connection. `None` if it has ended before they came.
#[cfg(feature = "grpc")]
async fn speaks_http2<S: AsyncRead + Unpin>(socket: &mut Socket<S>, served: &Served) -> Option<bool> {
    let timeout = served.state.limits().header_timeout;
    let mut begun = pin!(tokio::time::timeout(timeout, socket.begins_with(http2::PREFACE)));
    loop {
        tokio::select! {
            begun = &mut begun => return begun.ok()?.ok(),
            // During a shutdown, a request that is on its way gets an error like any other.
            request = served.connection.close_requested() => if matches!(request, CloseRequest::Abort) { return None },
        }
    }
}

async fn serve_http1<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(socket: Socket<S>, served: &Arc<Served>) {
    let respond = service_fn(|request: Request<hyper::body::Incoming>| {
        let served = Arc::clone(served);
        async move {
            let active = served.connection.begin_request();
            let response = served.respond(request.map(Body::new)).await;
            Ok::<_, Infallible>(response.map(|body| ResponseBody { body, _active: active }))
        }
    });
    let (connection, limits) = (&served.connection, served.state.limits());
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(limits.header_timeout)
        .max_buf_size(limits.header_bytes.max(HEADER_BYTES_MIN));
    let mut serving = pin!(http.serve_connection(TokioIo::new(socket), respond).with_upgrades());
    let mut is_closing = false;
    loop {
        tokio::select! {
            ended = &mut serving => {
                if let Err(error) = ended {
                    tracing::debug!(%error, "a connection ended");
                }
                break;
            }
            request = connection.close_requested() => match request {
                CloseRequest::Abort => return,
                CloseRequest::Graceful => {
                    is_closing = true;
                    // A request may be on its way on an idle connection. It gets an error instead of a closed
                    // connection, which would leave its caller in doubt whether it was executed.
                    if !connection.is_idle() {
                        serving.as_mut().graceful_shutdown();
                    }
                }
            },
            () = tokio::time::sleep(SHUTDOWN_STALL_MAX), if is_closing => {
                if connection.stalled_for() >= SHUTDOWN_STALL_MAX {
                    return;
                }
            }
        }
    }
    if let Some(continuation) = connection.take_continuation() {
        let _active = connection.begin_request();
        continue_connection(connection, continuation).await;
    }
}

/// Runs another protocol until it ends, which it does by itself when the server shuts down.
async fn continue_connection(connection: &Connection, mut continuation: BoxFuture<'static, ()>) {
    loop {
        tokio::select! {
            () = &mut continuation => return,
            request = connection.close_requested() => match request {
                CloseRequest::Abort => return,
                CloseRequest::Graceful => {}
            },
        }
    }
}

/// The body of a response. Its request is active until the body has been sent.
struct ResponseBody {
    body: Body,
    _active: ActiveRequest,
}

impl hyper::body::Body for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
