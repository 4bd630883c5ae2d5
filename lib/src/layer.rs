//! Layers: what a user puts around every call, on the client or on the server, such as tracing or authentication.

mod runs;
pub(crate) mod wrapped;

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::TryFutureExt;

pub(crate) use self::runs::Runs;
use crate::call::Call;
use crate::error::{RpcError, RpcResult};

/// Middleware around every call. The same trait serves both sides: on a client, `next` sends the call; on a server, it
/// runs the handler.
///
/// A layer can change a call, answer it itself, or look at the reply. Its changes apply to everything inside it. On a
/// server, the handler sees the changed method and arguments, and its [`CallContext`](crate::CallContext) has the
/// changed headers and deadline. A layer can shorten the deadline, but not extend it past the caller's: by then the
/// caller has given up.
///
/// ```
/// use traitwire::{Bytes, Call, Code, Layer, Next, RpcError, RpcResult};
///
/// /// Rejects callers that do not know the token.
/// struct RequireToken;
///
/// #[traitwire::async_trait]
/// impl Layer for RequireToken {
///     async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
///         match call.headers.get("authorization") {
///             Some(token) if token == "Bearer sesame" => next.run(call).await,
///             _ => Err(RpcError::new(Code::Unauthenticated, "a token is required")),
///         }
///     }
/// }
/// ```
///
/// [`HttpServer::layer`](crate::HttpServer::layer) and [`RpcClientBuilder::layer`](crate::RpcClientBuilder::layer) add
/// layers. The one that is added first is the outermost.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a `traitwire::Layer`, which handles calls and not HTTP requests",
    note = "a tower layer goes around the router: `HttpServer::into_service().router().layer(..)`; see \"Inside an \
        axum application\" in the guide"
)]
#[async_trait]
pub trait Layer: Send + Sync {
    /// Handles one call.
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes>;

    /// Whether the layer also gets the calls inside others, each under its own name: the commands and queries that a
    /// cluster client sends to a node as `rsm.submit`, `rsm.query` or a batch of them. A layer that looks only at the
    /// caller can return `false`. If all do, a node runs each batch as a whole, which is faster.
    fn sees_wrapped_calls(&self) -> bool {
        true
    }

    /// Whether the list at `/mcp` shows a tool to a caller. `call` has the method and the caller's headers, but no
    /// arguments, and is never run. Inner layers see changes to it. This must not block.
    ///
    /// Hiding a tool does not protect it: [`Layer::call`] must refuse its calls.
    ///
    /// # Errors
    /// An error, such as `unauthenticated`, refuses the whole request.
    fn lists_tool(&self, _call: &mut Call) -> RpcResult<bool> {
        Ok(true)
    }
}

/// What is inside the innermost layer: a transport on the client, a server on the server.
#[async_trait]
pub(crate) trait Endpoint: Send + Sync {
    /// Sets the descriptor of the method, which the layer outside may have changed.
    fn describe(&self, _call: &mut Call) {}

    /// Carries out the call.
    async fn finish(&self, call: Call) -> RpcResult<Bytes>;
}

/// The layers inside the current one, and what they surround.
#[derive(Clone, Copy)]
pub struct Next<'a> {
    layers: &'a [Arc<dyn Layer>],
    endpoint: &'a dyn Endpoint,
}

impl<'a> Next<'a> {
    pub(crate) fn new(layers: &'a [Arc<dyn Layer>], endpoint: &'a dyn Endpoint) -> Self {
        Self { layers, endpoint }
    }

    /// Passes the call on and returns its reply. A layer that keeps a copy of `Next` can run a call again. An error
    /// then says "not executed" only if that holds for all runs.
    pub fn run(self, mut call: Call) -> impl Future<Output = RpcResult<Bytes>> + Send + 'a {
        // This is not an `async fn`, for which each layer would keep room for another copy of the call.
        // The previous layer may have changed the method, so the descriptor of the call is set again.
        self.endpoint.describe(&mut call);
        let reply = match self.layers.split_first() {
            Some((layer, layers)) => layer.call(call, Next { layers, endpoint: self.endpoint }),
            None => self.endpoint.finish(call),
        };
        // A layer may return the error of a call of its own, such as one to an audit service after this call has run.
        reply.map_err(RpcError::for_caller)
    }
}

impl std::fmt::Debug for Next<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Next").field("layers", &self.layers.len()).finish_non_exhaustive()
    }
}
