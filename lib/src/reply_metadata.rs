//! The headers and trailers of a reply, for a caller that asks for them.

use std::sync::Arc;

use http::{HeaderMap, HeaderName};

use crate::call::Call;
use crate::sync::Mutex;

/// A response without trailers has them as headers with this prefix, as in the Connect protocol.
const TRAILER_PREFIX: &str = "trailer-";

/// Receives the headers and trailers that a server sends with its reply, such as `Set-Cookie`. Pass a clone to
/// [`CallOptions::extension`](crate::CallOptions::extension), and read it after the call, whether that has succeeded or
/// failed. Such a call gets an HTTP request of its own.
///
/// ```
/// use traitwire::http::{HeaderValue, header};
/// use traitwire::{CallContext, CallOptions, ReplyMetadata, RpcClient, RpcResult};
///
/// #[traitwire::service]
/// trait Door: Send + Sync {
///     async fn log_in(&self) -> RpcResult<()>;
/// }
///
/// struct Open;
///
/// #[traitwire::service]
/// impl Door for Open {
///     async fn log_in(&self) -> RpcResult<()> {
///         let context = CallContext::current().unwrap_or_default();
///         context.add_reply_header(header::SET_COOKIE, HeaderValue::from_static("session=7"));
///         Ok(())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> RpcResult<()> {
/// # let door = DoorStub::new(RpcClient::in_process(DoorServer::new(Open)));
/// let reply = ReplyMetadata::default();
/// door.with(CallOptions::new().extension(reply.clone())).log_in().await?;
/// assert_eq!(reply.headers()[header::SET_COOKIE], "session=7");
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
pub struct ReplyMetadata(Arc<Mutex<Received>>);

#[derive(Debug, Default)]
struct Received {
    headers: HeaderMap,
    trailers: HeaderMap,
}

impl ReplyMetadata {
    /// What came before the first message.
    pub fn headers(&self) -> HeaderMap {
        self.0.lock().headers.clone()
    }

    /// What came with the status. It is empty until the call or its stream has ended.
    pub fn trailers(&self) -> HeaderMap {
        self.0.lock().trailers.clone()
    }

    /// The place that the caller has left for the metadata of the reply, if it wants them.
    pub(crate) fn wanted_by(call: &Call) -> Option<&Self> {
        call.extensions.get()
    }

    /// Begins a reply, and forgets the trailers of an earlier one.
    pub(crate) fn set_headers(&self, headers: &HeaderMap) {
        *self.0.lock() = Received { headers: headers.clone(), trailers: HeaderMap::new() };
    }

    pub(crate) fn set_trailers(&self, trailers: &HeaderMap) {
        self.0.lock().trailers.clone_from(trailers);
    }

    /// Takes the headers of a response that has its trailers among them.
    pub(crate) fn set_headers_with_trailers(&self, all: &HeaderMap) {
        let mut received = Received::default();
        for (name, value) in all {
            match name.as_str().strip_prefix(TRAILER_PREFIX).map(HeaderName::try_from) {
                Some(Ok(trailer)) => received.trailers.append(trailer, value.clone()),
                Some(Err(_)) | None => received.headers.append(name, value.clone()),
            };
        }
        *self.0.lock() = received;
    }
}
