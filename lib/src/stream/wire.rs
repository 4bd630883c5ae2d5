//! A stream on the wire: its lines of JSON, and the error of one that is cut off.

use std::borrow::Cow;

use serde::{Deserialize, Deserializer};

use crate::error::{Code, RpcError};
use crate::json::decode::present;

/// The last item of a caller's stream that has not reached its end.
pub(crate) fn cut_off() -> RpcError {
    RpcError::new(Code::Canceled, "the stream of the caller was cut off before its end")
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
