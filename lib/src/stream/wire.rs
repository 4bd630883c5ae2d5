//! Streams on their way through the runtime: items as JSON, whatever their type.
//!
//! A call that wants a stream has a [`StreamSlot`], in which the handler leaves its items. A stream from the caller is
//! in a second slot. So layers and transports carry streams like other calls.

use std::borrow::Cow;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::Stream;
use serde::{Deserialize, Deserializer};

use crate::error::{Code, RpcError, RpcResult};
use crate::json::decode::present;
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

/// The last item of a caller's stream that has not reached its end.
pub(crate) fn cut_off() -> RpcError {
    RpcError::new(Code::Canceled, "the stream of the caller was cut off before its end")
}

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

/// A line of a stream that is sent as JSON lines: an item, a heartbeat, or the end.
#[derive(Deserialize)]
pub(crate) struct Line<'a> {
    #[serde(borrow, default)]
    pub(crate) id: Option<Cow<'a, str>>,
    /// Null is an item like any other.
    #[serde(borrow, default, deserialize_with = "present_bytes")]
    pub(crate) item: Option<&'a [u8]>,
    #[serde(default)]
    pub(crate) end: Option<End>,
}

impl<'a> Line<'a> {
    /// Reads a line. An item is the last member of its line, so that only its own decoder needs to read it.
    pub(crate) fn read(line: &'a [u8]) -> serde_json::Result<Self> {
        match Self::recognize_item(line) {
            Some(item) => Ok(item),
            None => serde_json::from_slice(line),
        }
    }

    /// Splits `{"item":..}` and `{"id":"7","item":..}` without a parser. `None` for a line of any other form.
    fn recognize_item(line: &'a [u8]) -> Option<Self> {
        let members = line.strip_prefix(b"{")?.strip_suffix(b"}\n")?;
        let (id, rest) = match members.strip_prefix(br#""id":""#) {
            Some(rest) => {
                // An id with escapes needs the parser.
                let id_end = rest.iter().position(|byte| matches!(byte, b'"' | b'\\'))?;
                let id = std::str::from_utf8(&rest[..id_end]).ok()?;
                let after_id = rest[id_end..].strip_prefix(b"\",")?;
                (Some(id.into()), after_id)
            }
            None => (None, members),
        };
        let item = rest.strip_prefix(br#""item":"#)?;
        Some(Self { id, item: Some(item), end: None })
    }
}

fn present_bytes<'de: 'a, 'a, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'a [u8]>, D::Error> {
    Ok(present(deserializer)?.map(str::as_bytes))
}

/// How a stream has ended.
#[derive(Deserialize)]
pub(crate) struct End {
    #[serde(default)]
    pub(crate) error: Option<RpcError>,
}
