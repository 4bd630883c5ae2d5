//! Replies on their way out.

use bytes::Bytes;

use super::{Disconnect, Session};
use crate::jsonrpc::{ErrorObject, RequestId};
use crate::server::protocols::batch::replies::ReplyWriter;

impl Session {
    /// Answers a message that is not a valid request, and ends all streams from the caller with an error.
    pub(super) fn refuse(&mut self, error: ErrorObject) -> Result<(), Disconnect> {
        // It may have been an item, and a stream with a gap must not pass for complete.
        self.inputs.cut_off();
        // A stub gets the error together with its next replies. The id is null because that of the request is unknown.
        if let Some(stub_replies) = &mut self.stub_replies {
            stub_replies.write_error(&RequestId::null(), error);
            return Ok(());
        }
        let mut replies = ReplyWriter::for_single(&self.state);
        replies.write_error(&RequestId::null(), error);
        self.send(replies)
    }

    /// Sends replies as one message. Notifications have none.
    pub(super) fn send(&mut self, mut replies: ReplyWriter) -> Result<(), Disconnect> {
        let mut chunks = replies.take_chunks();
        let Some(first) = chunks.next() else { return Ok(()) };
        // A single chunk needs no copy, and the writer has counted it among the unread replies already.
        if chunks.as_slice().is_empty() {
            return self.socket.send_counted(first);
        }
        let bytes = first.len() + chunks.as_slice().iter().map(Bytes::len).sum::<usize>();
        let mut text = Vec::with_capacity(bytes);
        // Each chunk is freed once it has been copied, so that the message is never there twice.
        for chunk in std::iter::once(first).chain(chunks) {
            text.extend_from_slice(&chunk);
        }
        self.socket.send(text.into())
    }
}
