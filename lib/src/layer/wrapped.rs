//! Calls that arrive inside another one, as commands do inside `rsm.submit`. Their handler passes them through the
//! layers of its server, so that nobody gets past a guard by wrapping a call.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use http::HeaderMap;
use traitwire_schema::MethodDescriptor;

use super::{Endpoint, Layer, Next};
use crate::call::{Call, CallContext};
use crate::error::RpcResult;

/// The layers of a server that see wrapped calls, for one call that may wrap others.
pub struct WrappedLayers {
    pub(crate) layers: Arc<[Arc<dyn Layer>]>,
    /// The headers as the outermost layer got them.
    pub(crate) headers: Arc<HeaderMap>,
}

impl fmt::Debug for WrappedLayers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WrappedLayers").field("layers", &self.layers.len()).finish_non_exhaustive()
    }
}

/// Finds the descriptor of a wrapped method.
type Describe = fn(&str) -> Option<&'static MethodDescriptor>;

impl WrappedLayers {
    /// Those of the call that this task serves. `None` if its server has no such layers.
    pub fn current() -> Option<Arc<Self>> {
        CallContext::current_layers()?.downcast().ok()
    }

    /// The headers that the caller has sent.
    pub fn headers(&self) -> &Arc<HeaderMap> {
        &self.headers
    }

    /// Runs the layers around `finish`, for a call inside the current one. That call gets the deadline and the
    /// extensions of the current one, and the headers that the caller has sent. `describe` finds the descriptor of its
    /// method.
    ///
    /// # Errors
    /// Those of the layers and of `finish`.
    pub async fn run<F: Future<Output = RpcResult<Bytes>> + Send>(
        &self,
        mut call: Call,
        describe: Describe,
        finish: impl Fn(Call) -> F + Send + Sync,
    ) -> RpcResult<Bytes> {
        // The wrapped call has no response of its own, so it also uses the reply headers of the current one.
        let CallContext { deadline, extensions, reply_headers, shares_headers, .. } =
            CallContext::current().unwrap_or_default();
        call.deadline = deadline;
        call.extensions = extensions;
        call.reply_headers = reply_headers;
        call.headers = Arc::clone(&self.headers);
        call.shares_headers = shares_headers;
        Next::new(&self.layers, &Inner { describe, finish }).run(call).await
    }
}

/// What the layers surround for a wrapped call.
struct Inner<F> {
    describe: Describe,
    finish: F,
}

#[async_trait]
impl<F: Fn(Call) -> R + Send + Sync, R: Future<Output = RpcResult<Bytes>> + Send> Endpoint for Inner<F> {
    fn describe(&self, call: &mut Call) {
        call.descriptor = (self.describe)(&call.method);
    }

    async fn finish(&self, call: Call) -> RpcResult<Bytes> {
        CallContext::from(&call).scope((self.finish)(call)).await
    }
}
