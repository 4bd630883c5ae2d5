//! One connection: HTTP on a socket, until the caller closes it, another one needs its place, or the server shuts down.
//!
//! hyper serves HTTP/1.1 directly, because `axum::serve` has no time limit for the head of a request, and its
//! connections cannot be asked to close. `http2` serves HTTP/2.

#[cfg(feature = "grpc")]
mod fair_socket;
mod farewell;
#[cfg(feature = "grpc")]
mod footprint;
#[cfg(feature = "grpc")]
mod frame;
mod header_timer;
#[cfg(feature = "grpc")]
mod http2;
#[cfg(feature = "grpc")]
mod inbox;
mod intake;
#[cfg(feature = "grpc")]
mod malformed;
#[cfg(feature = "grpc")]
mod pending_writes;
#[cfg(feature = "grpc")]
mod responder;

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{Extensions, Request, Response, StatusCode};
use hyper::body::{Frame, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::time::timeout;

use self::intake::Intake;
use super::admission::access::LocalAddress;
use super::admission::limits::Limits;
use super::admission::source::RequestSource;
use super::pace;
use super::protocols::router;
use super::response::set_connection_close;
use super::sockets::listener::ConnectionInfo;
use super::sockets::socket::Socket;
use super::sockets::table::{ActiveRequest, CloseRequest, Connection, OpenConnection};
use super::state::{ServerState, shutting_down};

/// How long a server that shuts down waits for a caller that does not read, send or close.
const SHUTDOWN_STALL_MAX: Duration = Duration::from_millis(500);

/// hyper panics if the limit for headers is smaller.
const HEADER_BYTES_MIN: usize = 8 << 10;

/// What a client of HTTP/2 sends first (RFC 9113, 3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// What all requests of a connection share.
struct ConnectionContext {
    state: ServerState,
    address: LocalAddress,
    connection: Arc<Connection>,
    extensions: Arc<Extensions>,
}

impl ConnectionContext {
    fn respond(&self, request: Request<Body>) -> impl Future<Output = Response<Body>> {
        let source = RequestSource {
            address: self.address,
            connection: Some(&self.connection),
            extensions: Some(&self.extensions),
        };
        router::respond(&self.state, source, request)
    }
}

/// Serves a connection until it closes. The WebSocket of a peer moves to the runtime `for_peers`, where its messages
/// do not wait behind the calls of clients.
pub(super) async fn serve_connection<S>(
    mut socket: Socket<S>,
    info: ConnectionInfo,
    open: OpenConnection,
    state: ServerState,
    for_peers: Option<Handle>,
) where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let connection = Arc::clone(&open.connection);
    let context = Arc::new(ConnectionContext {
        // This adds the quota of the caller's address, and whether the caller may be a peer.
        state: state.for_connection(&connection, &info.extensions),
        address: info.local_address.map_or(LocalAddress::Other, Into::into),
        connection: Arc::clone(&connection),
        extensions: Arc::new(info.extensions),
    });
    let serving = async move {
        match speaks_http2(&mut socket, &context).await {
            #[cfg(feature = "grpc")]
            Some(true) => Box::pin(http2::serve(socket, context)).await,
            // Without the feature `grpc`, there is no HTTP/2, whatever the caller speaks.
            Some(_) => serve_http1(socket, &context, open, for_peers).await,
            None => {}
        }
    };
    // Even what is only read and refused takes time, so the whole task is paced. One that is aborted only frees its
    // socket, which must not wait behind the work of others.
    pace::run(|| connection.is_peer() || connection.is_aborted(), &connection.weight, pin!(serving)).await;
}

/// Whether the connection begins with the preface of HTTP/2. The bytes stay available to the protocol. Returns `None`
/// if the socket fails, the caller sends too little in time, or the server aborts the connection.
async fn speaks_http2<S: AsyncRead + Unpin>(socket: &mut Socket<S>, context: &ConnectionContext) -> Option<bool> {
    let mut begun = pin!(timeout(context.state.limits().header_timeout, socket.begins_with(HTTP2_PREFACE)));
    let begun = tokio::select! {
        begun = &mut begun => begun,
        request = context.connection.close_requested() => match request {
            CloseRequest::Abort => return None,
            // A first request that is on its way gets an error, in its own protocol.
            CloseRequest::Graceful => {
                // This wait has used up the request to close, which the protocol must see too.
                context.connection.request_close();
                timeout(SHUTDOWN_STALL_MAX, begun).await.ok()?
            }
        },
    };
    match begun {
        Ok(Ok(is_http2)) => Some(is_http2),
        // The socket has failed, or the caller has sent nothing in time.
        Ok(Err(_)) | Err(_) => None,
    }
}

/// Serves HTTP/1.1, and then the WebSocket that the connection may have become.
///
/// A caller may ask for a *farewell*: an error response that the server sends before it closes an idle connection. It
/// tells the caller that a request which was on its way has not been executed.
async fn serve_http1<S>(
    socket: Socket<S>,
    context: &Arc<ConnectionContext>,
    open: OpenConnection,
    for_peers: Option<Handle>,
) where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let wants_farewell = AtomicBool::new(false);
    let budget = context.state.connection_budget();
    let respond = service_fn(|request: Request<hyper::body::Incoming>| {
        // Idle connections must not keep the room that the long heads of others need.
        let may_stay = !context.connection.has_long_head.load(Ordering::Relaxed) || budget.is_ample();
        wants_farewell.store(farewell::is_requested(request.headers()), Ordering::Relaxed);
        let context = Arc::clone(context);
        let active = context.connection.begin_request();
        async move {
            // hyper serves pipelined requests in one poll.
            pace::yield_if_long().await;
            let mut response = context.respond(request.map(Body::new)).await;
            // A WebSocket has buffers of its own.
            if !may_stay && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                set_connection_close(&mut response);
            }
            Ok::<_, Infallible>(response.map(|body| ResponseBody { body, _active: active }))
        }
    });
    let connection = &context.connection;
    let http = http1_settings(context.state.limits());
    let socket = Intake::new(socket, Arc::clone(connection), budget, header_bytes(context.state.limits()));
    let mut serving = http.serve_connection(TokioIo::new(socket), respond).with_upgrades();
    // A farewell promises that the next request is not executed, which is only certain between two requests.
    let is_farewell_due = || wants_farewell.load(Ordering::Relaxed) && connection.is_idle();
    let mut is_closing = false;
    loop {
        tokio::select! {
            biased;
            // An aborted connection is not polled: it could begin a request whose reply would be dropped.
            ended = poll_fn(|task| if connection.is_aborted() { Poll::Pending } else { serving.poll_unpin(task) }) => {
                let Err(error) = ended else { break };
                tracing::debug!(%error, "a connection ended");
                // A response that is still being written must not be mixed with another.
                let Some(parts) = serving.into_parts().filter(|_| connection.is_idle()) else { break };
                // The head that has been read so far is not kept while the caller reads the refusal.
                drop(parts.read_buf);
                let intake = parts.io.into_inner();
                let (socket, Some(no_room)) = intake.into_parts() else { break };
                return farewell::refuse(socket, &no_room.into()).await;
            }
            // This needs no waker: it can only change while `serving` is polled.
            () = poll_fn(|_| if is_farewell_due() { Poll::Ready(()) } else { Poll::Pending }), if is_closing => {
                let Some(parts) = serving.into_parts() else { return };
                return farewell::refuse(parts.io.into_inner(), &shutting_down()).await;
            }
            request = connection.close_requested() => match request {
                CloseRequest::Abort => {
                    if is_farewell_due() && let Some(parts) = serving.into_parts() {
                        farewell::at_once(parts.io.into_inner());
                    }
                    return;
                }
                // The branch that waits for `is_farewell_due` closes the connection as soon as it is idle.
                CloseRequest::Graceful if wants_farewell.load(Ordering::Relaxed) => is_closing = true,
                CloseRequest::Graceful => {
                    is_closing = true;
                    if connection.is_idle() {
                        // The shutdown need not wait for this connection. It stays open until the server stops, so that
                        // a request on its way gets an error.
                        open.release();
                    } else {
                        Pin::new(&mut serving).graceful_shutdown();
                    }
                }
            },
            // A shutdown does not wait for a caller that has stopped reading.
            () = tokio::time::sleep(SHUTDOWN_STALL_MAX), if is_closing => {
                if connection.stalled_for() >= SHUTDOWN_STALL_MAX {
                    return;
                }
            }
        }
    }
    continue_after_http(open, for_peers).await;
}

/// Runs the WebSocket that the last request has opened, if it has.
async fn continue_after_http(open: OpenConnection, for_peers: Option<Handle>) {
    let connection = &open.connection;
    let Some(continuation) = connection.take_continuation() else { return };
    if let Some(runtime) = for_peers
        && connection.is_peer()
    {
        // This makes the socket register with the other runtime at its next read.
        connection.note_move();
        runtime.spawn(continue_connection(open, continuation));
    } else {
        continue_connection(open, continuation).await;
    }
}

fn http1_settings(limits: &Limits) -> http1::Builder {
    let mut settings = http1::Builder::new();
    settings
        .timer(header_timer::HeaderTimer::default())
        .header_read_timeout(limits.header_timeout)
        .max_buf_size(header_bytes(limits));
    settings
}

fn header_bytes(limits: &Limits) -> usize {
    limits.header_bytes.max(HEADER_BYTES_MIN)
}

/// Runs `continuation`, the session of a WebSocket, until it ends or the connection is aborted. A graceful close is
/// ignored here, because the session notices a shutdown by itself.
async fn continue_connection(open: OpenConnection, mut continuation: BoxFuture<'static, ()>) {
    let connection = &open.connection;
    // The session counts as one request that is under way for as long as it lasts.
    let _active = connection.begin_request();
    loop {
        tokio::select! {
            biased;
            request = connection.close_requested() => match request {
                CloseRequest::Abort => return,
                CloseRequest::Graceful => {}
            },
            () = &mut continuation => return,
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

    fn poll_frame(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(task)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
