//! The calls of a batch that is under way: who gets which reply, and when nobody waits for the rest.

use std::sync::Arc;

use bytes::Bytes;
use tokio::time::{Instant, timeout_at};

use super::Batcher;
use super::batch::QueuedCall;
use crate::call::earlier;
use crate::error::{RpcError, RpcResult};
use crate::jsonrpc::splitter::Splitter;
use crate::jsonrpc::{self, ReplyObject};
use crate::transport::interface::no_reply_in_time;

/// The calls of a batch that have no reply yet. If this is dropped, they fail.
pub(super) struct PendingReplies {
    batcher: Arc<Batcher>,
    /// The id that each call has in the table, by its id in the batch; `None` after its reply.
    ids: Vec<Option<usize>>,
    /// How many calls have no reply.
    open: usize,
    /// No caller before this index of `ids` still waits, so the search for one starts here.
    first_waiting: usize,
    /// When to look for expired calls next. No call that waits has an earlier deadline.
    next_deadline: Option<Instant>,
}

impl PendingReplies {
    pub(super) fn new(batcher: &Arc<Batcher>, batch: &[QueuedCall]) -> Self {
        Self {
            batcher: Arc::clone(batcher),
            ids: batch.iter().map(|queued| Some(queued.id)).collect(),
            open: batch.len(),
            first_waiting: 0,
            next_deadline: batch.iter().filter_map(|queued| queued.call.deadline).min(),
        }
    }

    /// Runs `future` for as long as anybody waits for a reply, and ends calls at their deadlines meanwhile. Returns
    /// `None` if all callers give up before it ends.
    pub(super) async fn while_wanted<T>(&mut self, future: impl Future<Output = T>) -> Option<T> {
        // A body that keeps arriving must not postpone the deadlines.
        self.expire();
        tokio::select! {
            biased;
            output = future => Some(output),
            () = self.unwanted() => None,
        }
    }

    /// Returns once some calls have no reply and all their callers have given up. Meanwhile it ends calls at their
    /// deadlines. If every call has its reply, it never returns: the rest of the body is then still read, so that the
    /// connection can be reused.
    async fn unwanted(&mut self) {
        let batcher = Arc::clone(&self.batcher);
        loop {
            // This comes before the check, or a wake-up could be lost.
            let abandoned = batcher.abandoned.notified();
            if self.open > 0 && !self.has_caller() {
                return;
            }
            match self.next_deadline {
                Some(deadline) => {
                    // `expire` finds out whether the deadline has passed.
                    let _ = timeout_at(deadline, abandoned).await;
                }
                None => abandoned.await,
            }
            self.expire();
        }
    }

    /// Whether any caller still waits for a reply. A caller that has stopped waiting never waits again, so each search
    /// continues at `first_waiting`, where the last one ended.
    fn has_caller(&mut self) -> bool {
        let table = &self.batcher.state().table;
        while let Some(id) = self.ids.get(self.first_waiting) {
            if id.is_some_and(|id| table.is_waiting(id)) {
                return true;
            }
            self.first_waiting += 1;
        }
        false
    }

    /// Ends the calls whose deadlines have passed.
    fn expire(&mut self) {
        let now = Instant::now();
        if self.next_deadline.is_none_or(|next| next > now) {
            return;
        }
        self.next_deadline = None;
        let table = &mut self.batcher.state().table;
        for &id in self.ids.iter().flatten() {
            // Only a caller that still waits has a deadline. `answer` wakes it, and keeps the id reserved for the late
            // reply.
            match table.deadline(id) {
                Some(deadline) if deadline <= now => table.answer(id, Err(no_reply_in_time())),
                deadline => self.next_deadline = earlier(self.next_deadline, deadline),
            }
        }
    }

    /// Distributes the replies that a chunk of a body completes. `splitter` keeps an incomplete one for the next chunk.
    /// An error applies to all calls that have no reply yet.
    pub(super) fn deliver_chunk(&mut self, chunk: Bytes, splitter: &mut Splitter) -> RpcResult<()> {
        // Most bodies arrive in one chunk, which need not be split.
        // If `chunk` is not a whole array of replies after all, `jsonrpc::replies` returns `None`.
        if splitter.held_bytes() == 0
            && chunk.ends_with(b"]")
            && let Some(replies) = std::str::from_utf8(&chunk).ok().and_then(jsonrpc::replies)
        {
            return self.deliver(replies, &chunk);
        }
        splitter.push(chunk);
        while let Some(object) = splitter.next_object() {
            let reply = jsonrpc::reply(&object)
                .map_err(|error| RpcError::internal(format!("the server's reply is not valid JSON-RPC: {error}")))?;
            self.deliver([reply], &object)?;
        }
        Ok(())
    }

    /// Passes replies, which are parts of `text`, to their callers. Fails if the server has rejected the whole batch.
    fn deliver<'a>(&mut self, replies: impl IntoIterator<Item = ReplyObject<'a>>, text: &Bytes) -> RpcResult<()> {
        let table = &mut self.batcher.state().table;
        for reply in replies {
            // The id on the wire is the position of the call in the batch, not its id in the table.
            let Some(index) = reply.id else {
                // An error without an id is returned, and ends the batch. A result without an id is ignored.
                reply.into_result(text)?;
                continue;
            };
            // A reply to a call that is not in the batch, or that has its reply already, is ignored.
            let Ok(index) = usize::try_from(index) else { continue };
            let Some(slot) = self.ids.get_mut(index) else { continue };
            if let Some(id) = slot.take() {
                self.open -= 1;
                table.finish(id, reply.into_result(text));
            }
        }
        Ok(())
    }

    /// Leaves the calls open, for others to answer.
    pub(super) fn hand_over(mut self) {
        self.open = 0;
    }

    /// Gives this result to all calls that have no reply yet.
    pub(super) fn finish(&mut self, result: &RpcResult<Bytes>) {
        let table = &mut self.batcher.state().table;
        for slot in &mut self.ids {
            if let Some(id) = slot.take() {
                table.finish(id, result.clone());
            }
        }
        self.open = 0;
    }
}

impl Drop for PendingReplies {
    fn drop(&mut self) {
        if self.open > 0 {
            // A caller still waits only if the runtime that sent the request has shut down.
            self.finish(&Err(RpcError::unavailable("the request was dropped before its reply arrived")));
        }
    }
}
