//! The stream of a caller as the body of a request.

use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::Frame;

use crate::error::{RpcError, RpcResult};
use crate::stream::{Items, StreamSlot};
use crate::sync::Mutex;

/// Items that are ready are sent together, up to this size.
const CHUNK_BYTES: usize = 16 << 10;

/// Appends an item in the form of its protocol.
pub(super) type WriteItem = Box<dyn Fn(&mut Vec<u8>, &[u8]) -> RpcResult<()> + Send + Sync>;

/// A request body of items. It fails if the stream does, so that a server never takes a part of a stream for the whole.
pub(super) struct ItemsBody {
    /// It keeps the items until the request is under way. So a call that finds no server can go to another one.
    slot: StreamSlot,
    /// The items, once they are taken from the slot. The lock is only there to make the body `Sync`.
    items: Mutex<Option<Items>>,
    write: WriteItem,
    has_ended: bool,
}

impl ItemsBody {
    pub(super) fn new(slot: StreamSlot, write: WriteItem) -> Self {
        Self { slot, items: Mutex::new(None), write, has_ended: false }
    }

    /// The items that are ready, as one chunk; `None` at the end of the stream.
    ///
    /// The first poll takes the stream out of `slot`, which all attempts of a call share. This fails if an earlier
    /// attempt has taken it.
    pub(super) fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<RpcResult<Option<Bytes>>> {
        let mut items = self.items.lock();
        if items.is_none() {
            *items = self.slot.take();
        }
        let items = items.as_mut().ok_or_else(|| RpcError::internal("a stream cannot be sent a second time"))?;
        let mut chunk = Vec::new();
        while !self.has_ended && chunk.len() < CHUNK_BYTES {
            match items.as_mut().poll_next(context) {
                Poll::Ready(Some(item)) => {
                    // An item without JSON has only a position, so there is nothing to send.
                    if let Some(json) = item?.json {
                        (self.write)(&mut chunk, &json)?;
                    }
                }
                Poll::Ready(None) => self.has_ended = true,
                Poll::Pending if chunk.is_empty() => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        if chunk.is_empty() {
            return Poll::Ready(Ok(None));
        }
        Poll::Ready(Ok(Some(chunk.into())))
    }
}

impl http_body::Body for ItemsBody {
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let chunk = ready!(self.poll_chunk(context))?;
        Poll::Ready(chunk.map(|chunk| Ok(Frame::data(chunk))))
    }
}
