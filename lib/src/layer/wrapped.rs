//! Calls that arrive inside another one, as commands do inside `rsm.submit`. Their handler passes them through the
//! layers of its server, so that nobody gets past a guard by wrapping a call.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use http::HeaderMap;
use traitwire_schema::MethodDescriptor;

use super::{Endpoint, Layer, Next};
use crate::Code;
use crate::call::{Call, CallContext};
use crate::error::{RpcError, RpcResult};
use crate::sync::Mutex;

/// The layers of a server, for one call that may wrap others.
pub struct WrappedLayers {
    pub(crate) layers: Arc<ServerLayers>,
    /// The headers as the outermost layer got them.
    pub(crate) headers: Arc<HeaderMap>,
    /// The same for the arguments, if the caller wants a stream. They are released when the call has ended: its stream
    /// keeps these layers, and must not keep its request among the bodies of the server.
    pub(crate) stream_arguments: Option<Mutex<Bytes>>,
}

/// The layers of a server, from the outermost to the innermost.
pub(crate) struct ServerLayers {
    pub(crate) all: Vec<Arc<dyn Layer>>,
    /// Those that also see wrapped calls: see [`Layer::sees_wrapped_calls`].
    wrapped: Vec<Arc<dyn Layer>>,
}

impl ServerLayers {
    pub(crate) fn new(all: Vec<Arc<dyn Layer>>) -> Self {
        let wrapped = all.iter().filter(|layer| layer.sees_wrapped_calls()).cloned().collect();
        Self { all, wrapped }
    }
}

impl fmt::Debug for WrappedLayers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WrappedLayers").field("layers", &self.layers.wrapped.len()).finish_non_exhaustive()
    }
}

/// Finds the descriptor of a wrapped method.
type Describe = fn(&str) -> Option<&'static MethodDescriptor>;

impl WrappedLayers {
    /// Those of the call that this task serves. `None` if its server has no layer that sees wrapped calls.
    pub fn current() -> Option<Arc<Self>> {
        Self::of_current_call().filter(|current| !current.layers.wrapped.is_empty())
    }

    fn of_current_call() -> Option<Arc<Self>> {
        CallContext::current_layers()?.downcast().ok()
    }

    /// Checks that the current caller could make another call, which is not run. All layers get that call as if it had
    /// arrived on its own, and see it succeed with an empty reply.
    ///
    /// # Errors
    /// That of the layer that refuses the call, or `permission_denied` if a layer does not pass it on.
    pub async fn check_allowed(call: Call, describe: Describe) -> RpcResult<()> {
        let Some(current) = Self::of_current_call() else { return Ok(()) };
        let method = &call.method.clone();
        let has_passed = &AtomicBool::new(false);
        let finish = |passed: Call| async move {
            has_passed.store(passed.method == *method, Ordering::Relaxed);
            Ok(Bytes::new())
        };
        let result = Next::new(&current.layers.all, &Inner { describe, finish }).run(current.wrap(call)).await;
        // What the layers make of the empty reply does not matter.
        if has_passed.load(Ordering::Relaxed) {
            return Ok(());
        }
        result?;
        Err(RpcError::new(Code::PermissionDenied, format!("this call needs the permission for `{method}`")))
    }

    /// The headers that the caller has sent.
    pub fn headers(&self) -> &Arc<HeaderMap> {
        &self.headers
    }

    /// The arguments that the caller has sent, if it wants a stream.
    pub fn stream_arguments(&self) -> Option<Bytes> {
        self.stream_arguments.as_ref().map(|arguments| arguments.lock().clone())
    }

    /// Runs the layers around `finish`, for a call inside the current one. `describe` looks up its method.
    ///
    /// # Errors
    /// Those of the layers and of `finish`.
    pub async fn run<F: Future<Output = RpcResult<Bytes>> + Send>(
        &self,
        call: Call,
        describe: Describe,
        finish: impl Fn(Call) -> F + Send + Sync,
    ) -> RpcResult<Bytes> {
        Next::new(&self.layers.wrapped, &Inner { describe, finish }).run(self.wrap(call)).await
    }

    /// Gives a call the deadline and the extensions of the current one, and the headers that the caller has sent.
    fn wrap(&self, mut call: Call) -> Call {
        // The wrapped call has no response of its own, so it also uses the reply headers of the current one.
        let CallContext { deadline, extensions, reply_headers, shares_headers, memory, .. } =
            CallContext::current().unwrap_or_default();
        call.deadline = deadline;
        call.extensions = extensions;
        call.reply_headers = reply_headers;
        call.headers = Arc::clone(&self.headers);
        call.shares_headers = shares_headers;
        call.memory = memory;
        call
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
