//! One connection: HTTP/1.1 on a socket, until the caller closes it, another one needs its place, or the server shuts
//! down.

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Request;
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

/// Serves a connection until it closes.
pub(super) async fn serve_connection<S>(socket: S, info: ConnectionInfo, open: OpenConnection, state: ServerState)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let state = state.for_connection(&open.connection, &info.extensions);
    let address = info.local_address.map_or(LocalAddress::Other, Into::into);
    let extensions = Arc::new(info.extensions);
    let connection = Arc::clone(&open.connection);
    let respond = service_fn(|request: Request<hyper::body::Incoming>| {
        let state = state.clone();
        let connection = Arc::clone(&connection);
        let extensions = Arc::clone(&extensions);
        async move {
            let active = connection.begin_request();
            let source = RequestSource { address, connection: Some(&connection), extensions: Some(&extensions) };
            let response = router::respond(&state, source, request.map(Body::new)).await;
            Ok::<_, Infallible>(response.map(|body| ResponseBody { body, _active: active }))
        }
    });
    let limits = state.limits();
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(limits.header_timeout)
        .max_buf_size(limits.header_bytes.max(HEADER_BYTES_MIN));
    let socket = Socket::new(socket, Arc::clone(&connection), limits.write_timeout);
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
        continue_connection(&connection, continuation).await;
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
