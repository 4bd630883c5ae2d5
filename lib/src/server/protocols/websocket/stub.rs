//! What stubs get that other callers do not; see [`STUB_PROTOCOL`](crate::websocket::STUB_PROTOCOL).

use std::collections::HashSet;
use std::future::poll_fn;

use bytes::Bytes;
use futures_util::StreamExt;

use super::{Disconnect, Session};
use crate::error::{Code, RpcError};
use crate::jsonrpc::RequestId;
use crate::server::protocols::batch::UNREAD_BYTES_MAX;
use crate::server::protocols::batch::replies::{Reply, ReplyWriter};
use crate::server::protocols::batch::requests::{RunningCall, items};
use crate::server::protocols::batch::turns::Turns;
use crate::websocket::WAVE_CALLS_MIN;

/// How many calls a stub may send together, even if the limit for batches is lower: it does not know that.
const STUB_CALLS_MAX: usize = 1_024;

impl Session {
    /// Answers every request of a stub's batch with `refusal`, without waiting. If there is no room for those errors
    /// either, one error refuses the whole message. `body` and `text` are the same message.
    pub(super) fn refuse_all(&mut self, body: &Bytes, text: &str, refusal: &RpcError) -> Result<(), Disconnect> {
        if let Err(error) = self.state.check_room_for_batch() {
            return self.refuse(error.not_executed().into());
        }
        match items(text, self.batch_calls_max()) {
            Ok(mut items) => items.try_for_each(|item| self.start_call(body, item, Some(refusal))),
            Err(error) => self.refuse(error),
        }
    }

    fn batch_calls_max(&self) -> usize {
        self.state.limits().batch_calls.max(STUB_CALLS_MAX)
    }

    /// Starts the calls in a stub's batch. `body` and `text` are the same message. Waits in between while the stub has
    /// too many replies left to read.
    pub(super) async fn start_all(&mut self, body: &Bytes, text: &str) -> Result<(), Disconnect> {
        let items = match items(text, self.batch_calls_max()) {
            Ok(items) => items,
            Err(error) => return self.refuse(error),
        };
        // A wave is a message with enough calls to be answered at once, without waiting for the next message.
        let is_wave = items.left() >= WAVE_CALLS_MIN;
        let was_idle = self.calls.is_empty();
        // `turns` adds up the bytes of requests and replies, and yields to other tasks after each share of work. A long
        // batch holds one of the server's few permits for such work, which it must release before it waits.
        let mut turns = Turns::new(&self.state, &self.context);
        for item in items {
            turns.add(item.bytes());
            self.start(body, item, None)?;
            turns.add(std::mem::take(&mut self.reply_bytes));
            turns.end_if_due().await;
            if !self.make_room_for_replies() {
                turns.release_permit();
                self.until_sent().await?;
            }
        }
        if is_wave {
            self.send_replies_to_stub()?;
            if was_idle && !self.calls.is_empty() {
                // Some calls of this wave wait for other tasks. Yielding lets those tasks begin before the next wave
                // is read. If earlier calls were under way, the tasks are at work already, and reading on is better:
                // they handle many calls at once more cheaply than in two smaller groups.
                turns.release_permit();
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Returns `false` if the stub must read its replies before more calls start. Small errors are sent even without
    /// room, so while the unread replies of all callers exceed their limit, a connection adds only what its socket
    /// takes, and the most stalled one is closed.
    fn make_room_for_replies(&self) -> bool {
        let unsent_bytes = self.socket.unsent_bytes();
        unsent_bytes == 0 || (unsent_bytes < UNREAD_BYTES_MAX && self.state.check_room_for_batch().is_ok())
    }

    /// Waits until the caller has read what was sent. Calls that are under way go on meanwhile.
    async fn until_sent(&mut self) -> Result<(), Disconnect> {
        loop {
            let Self { socket, calls, .. } = self;
            let reply = tokio::select! {
                biased;
                sent = poll_fn(|context| socket.poll_sent(context)) => return sent,
                Some(reply) = calls.next() => reply,
            };
            self.reply(reply)?;
        }
    }

    /// Gives up calls whose callers no longer want a reply. Handlers that may change state run to their end anyway. As
    /// every request has a reply, these get an error. Returns whether any of them was under way.
    pub(super) fn cancel_calls(&mut self, ids: &HashSet<u64>) -> Result<bool, Disconnect> {
        // `Measured` is the kind of id that stubs use.
        let is_meant = |call: &RunningCall| matches!(call.id, Some(RequestId::Measured(id)) if ids.contains(&id));
        if !self.calls.iter().any(is_meant) {
            return Ok(false);
        }
        // `FuturesUnordered` cannot remove single entries, so all are taken out and the others are put back.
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
        let Some(stub_replies) = &mut self.stub_replies else { return Ok(()) };
        if !stub_replies.has_any() {
            return Ok(());
        }
        let mut replies = std::mem::replace(stub_replies, ReplyWriter::for_batch(&self.state));
        // This ends the JSON array.
        replies.close();
        self.send(replies)
    }
}
