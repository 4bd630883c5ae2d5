//! A transport to a server in the same process.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use super::interface::Transport;
use crate::call::{Call, ReplyHeaders};
use crate::dispatch::Server;
use crate::error::{RpcError, RpcResult};
use crate::handler::Handler;
use crate::reply_metadata::ReplyMetadata;

/// Calls a [`Server`] without a network. Messages are still encoded as JSON and decoded again.
///
/// Handlers behave as they do behind HTTP: one that may change state runs to its end even if the caller gives up, and a
/// panic becomes an error. The caller's task runs the handler. So if a caller keeps the future of a call without
/// polling it, the handler stands still, together with every lock that it holds.
pub struct InProcessTransport {
    handler: Arc<Handler>,
}

impl InProcessTransport {
    /// A transport to `server`.
    pub fn new(server: Arc<dyn Server>) -> Self {
        Self { handler: Arc::new(Handler::new(server, Vec::new())) }
    }
}

#[async_trait]
impl Transport for InProcessTransport {
    async fn send(&self, mut call: Call) -> RpcResult<Bytes> {
        call.descriptor = self.handler.method(&call.method);
        let wanted = ReplyMetadata::wanted_by(&call).cloned();
        // A call that a server forwards keeps the headers of its own response.
        let added = match wanted {
            Some(_) => Some(call.reply_headers.insert(ReplyHeaders::default()).clone()),
            None => None,
        };
        let result = self.handler.run(call, ()).await;
        if let Some((metadata, added)) = wanted.zip(added) {
            metadata.set_headers(&added.take());
            metadata.set_trailers(&added.take_trailers());
        }
        result.map_err(RpcError::written_by_server)
    }
}

impl fmt::Debug for InProcessTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InProcessTransport").finish_non_exhaustive()
    }
}
