//! What stubs get that other callers do not; see [`STUB_PROTOCOL`](crate::websocket::STUB_PROTOCOL).

use std::collections::HashSet;

use super::{Disconnect, Session};
use crate::error::{Code, RpcError};
use crate::jsonrpc::RequestId;
use crate::server::replies::{Reply, ReplyWriter};
use crate::server::requests::RunningCall;

impl Session {
    /// Gives up calls whose callers no longer want a reply. Handlers that may change state run to their end anyway. As
    /// every request has a reply, these get an error.
    pub(super) fn cancel_calls(&mut self, ids: &HashSet<u64>) -> Result<bool, Disconnect> {
        let is_meant = |it: &RunningCall| matches!(it.id, Some(RequestId::Measured(id)) if ids.contains(&id));
        if !self.calls.iter().any(is_meant) {
            return Ok(false);
        }
        for call in std::mem::take(&mut self.calls) {
            let method = call.method;
            match call.id {
                Some(RequestId::Measured(id)) if ids.contains(&id) => {
                    drop(call.call);
                    let result = Err(RpcError::new(Code::Canceled, "the caller has given up").for_method(method));
                    self.reply(Reply { id: Some(RequestId::Measured(id)), method, result, stream: None })?;
                }
                _ => self.calls.push(call),
            }
        }
        Ok(true)
    }

    /// Sends the replies that are ready as one message.
    pub(super) fn send_replies_to_stub(&mut self) -> Result<(), Disconnect> {
        let Some(ready) = self.ready.as_mut().filter(|ready| ready.has_any()) else { return Ok(()) };
        let mut replies = std::mem::replace(ready, ReplyWriter::for_batch(&self.state));
        replies.close();
        self.send(replies)
    }
}
