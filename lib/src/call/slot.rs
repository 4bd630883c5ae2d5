//! Streams on their way through the runtime: items as JSON, whatever their type.
//!
//! A call that wants a stream has a [`StreamSlot`], in which the handler leaves its items. A stream from the caller is
//! in a second slot. So layers and transports carry streams like other calls.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::Stream;

use crate::error::RpcResult;
use crate::sync::Mutex;

/// The items of a stream as JSON. An error of code `unavailable` may mean that only the connection has ended.
pub(crate) type Items = Pin<Box<dyn Stream<Item = RpcResult<StreamItem>> + Send>>;

/// One item, or the news that there is none up to a position.
#[derive(Debug, PartialEq)]
pub(crate) struct StreamItem {
    /// The position of the item, from which the stream can continue.
    pub(crate) id: Option<String>,
    /// The item.
    pub(crate) json: Option<Bytes>,
}

/// Where the handler of a call leaves its stream, or finds that of its caller.
#[derive(Clone, Default)]
pub(crate) struct StreamSlot(Arc<Mutex<Option<Items>>>);

impl StreamSlot {
    pub(crate) fn filled(items: Items) -> Self {
        Self(Arc::new(Mutex::new(Some(items))))
    }

    pub(crate) fn put(&self, items: Items) {
        *self.0.lock() = Some(items);
    }

    pub(crate) fn take(&self) -> Option<Items> {
        self.0.lock().take()
    }
}

impl fmt::Debug for StreamSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamSlot").finish_non_exhaustive()
    }
}
