//! How a stream is written, as the caller has asked for it.

use bytes::Bytes;
use http::{HeaderMap, header};
use serde::Serialize;
use serde_json::json;

use crate::envelope::{self, COMPRESSED, END, MESSAGE};
use crate::error::{RpcError, RpcResult};
use crate::server::admission::content::{CONNECT_JSON, JSON_LINES, list_items, media_type};
use crate::stream::StreamItem;

/// What any encoding puts around an item and its id, at most.
const FRAMING_BYTES: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server) enum Encoding {
    /// Server-sent events, for browsers and `curl` (HTML, "Server-sent events").
    Events,
    /// One JSON object on each line.
    Lines,
    /// The envelopes of the Connect protocol.
    Connect,
}

impl Encoding {
    /// What the headers of a request ask for.
    pub(in crate::server) fn from_headers(headers: &HeaderMap) -> Self {
        let is_connect = headers
            .get(header::CONTENT_TYPE)
            .and_then(|value| value.to_str().ok())
            .is_some_and(|content_type| media_type(content_type) == CONNECT_JSON);
        let wants_lines =
            || list_items(headers, &header::ACCEPT).any(|accepted| JSON_LINES.contains(&media_type_of(accepted)));
        if is_connect {
            Self::Connect
        } else if wants_lines() {
            Self::Lines
        } else {
            Self::Events
        }
    }

    pub(super) fn media_type(self) -> &'static str {
        match self {
            Self::Events => "text/event-stream",
            Self::Lines => "application/jsonl",
            Self::Connect => CONNECT_JSON,
        }
    }

    /// The arguments in the body of a request.
    pub(super) fn message(self, body: Bytes) -> RpcResult<Bytes> {
        if self != Self::Connect {
            return Ok(body);
        }
        let not_plain = "the flags of the envelope are not 0: send the message uncompressed";
        // The body must be exactly one envelope, which consists of flags and a message.
        match envelope::only(&body)? {
            (MESSAGE, message) => Ok(message),
            (COMPRESSED, _) => Err(RpcError::unimplemented(not_plain)),
            _ => Err(RpcError::invalid_argument(not_plain)),
        }
    }

    /// Writes an item. One without JSON only reports progress, by its id.
    pub(super) fn write_item(self, out: &mut Vec<u8>, StreamItem { id, json }: &StreamItem) {
        // Otherwise the few bytes after a large item would double the buffer.
        out.reserve(json.as_ref().map_or(0, Bytes::len) + id.as_ref().map_or(0, String::len) + FRAMING_BYTES);
        match self {
            Self::Events => {
                // An id with a line break would end the field. Without an id, the browser keeps the one before.
                if let Some(id) = id.as_ref().filter(|id| !id.contains(['\n', '\r', '\0'])) {
                    write_all(out, [b"id:", id.as_bytes(), b"\n"]);
                }
                match json {
                    Some(json) => {
                        out.extend_from_slice(b"data:");
                        write_on_one_line(out, json);
                        out.extend_from_slice(b"\n\n");
                    }
                    None => out.extend_from_slice(b"event:progress\ndata:{}\n\n"),
                }
            }
            Self::Lines => {
                out.push(b'{');
                if let Some(id) = id {
                    out.extend_from_slice(b"\"id\":");
                    write_json(out, id);
                }
                if let Some(json) = json {
                    out.extend_from_slice(if id.is_some() { b",\"item\":" } else { b"\"item\":" });
                    write_on_one_line(out, json);
                }
                out.extend_from_slice(b"}\n");
            }
            Self::Connect => {
                if let Some(json) = json {
                    envelope::write(out, MESSAGE, |out| out.extend_from_slice(json));
                }
            }
        }
    }

    /// Writes a heartbeat, which readers skip. The Connect protocol has none.
    pub(super) fn write_heartbeat(self, out: &mut Vec<u8>) {
        match self {
            Self::Events => out.extend_from_slice(b":\n\n"),
            Self::Lines => out.extend_from_slice(b"{}\n"),
            Self::Connect => {}
        }
    }

    /// Writes the end of a stream, with its error if it has failed.
    pub(super) fn write_end(self, out: &mut Vec<u8>, error: Option<&RpcError>) {
        let end = error.map_or_else(|| json!({}), |error| json!({ "error": error }));
        match self {
            Self::Events => {
                out.extend_from_slice(b"event:end\ndata:");
                write_json(out, &end);
                out.extend_from_slice(b"\n\n");
            }
            Self::Lines => {
                write_json(out, &json!({ "end": end }));
                out.push(b'\n');
            }
            Self::Connect => envelope::write(out, END, |out| write_json(out, &end)),
        }
    }
}

fn media_type_of(accepted: &str) -> &str {
    accepted.split(';').next().unwrap_or_default().trim()
}

fn write_all<const N: usize>(out: &mut Vec<u8>, parts: [&[u8]; N]) {
    for part in parts {
        out.extend_from_slice(part);
    }
}

fn write_json(out: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(out, value).expect("texts and errors have a JSON form, and writing to a Vec cannot fail");
}

/// Writes JSON without line breaks. They can only occur between tokens, where a space means the same.
fn write_on_one_line(out: &mut Vec<u8>, json: &[u8]) {
    let begin = out.len();
    out.extend_from_slice(json);
    for at in memchr::memchr2_iter(b'\n', b'\r', json) {
        out[begin + at] = b' ';
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn written(encoding: Encoding) -> String {
        let mut out = Vec::new();
        encoding.write_heartbeat(&mut out);
        let json = |json: &'static str| Some(Bytes::from_static(json.as_bytes()));
        encoding.write_item(&mut out, &StreamItem { id: Some("7".into()), json: json("[1,\n\"\\n\"]") });
        encoding.write_item(&mut out, &StreamItem { id: None, json: json("2") });
        encoding.write_item(&mut out, &StreamItem { id: Some("9".into()), json: None });
        encoding.write_end(&mut out, None);
        encoding.write_end(&mut out, Some(&RpcError::unavailable("x").with_executed(None)));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn each_encoding_has_its_form() {
        let events = ":\n\nid:7\ndata:[1, \"\\n\"]\n\ndata:2\n\nid:9\nevent:progress\ndata:{}\n\nevent:end\ndata:{}\n\n\
                      event:end\ndata:{\"error\":{\"code\":\"unavailable\",\"message\":\"x\"}}\n\n";
        assert_eq!(written(Encoding::Events), events);
        let lines = "{}\n{\"id\":\"7\",\"item\":[1, \"\\n\"]}\n{\"item\":2}\n{\"id\":\"9\"}\n{\"end\":{}}\n\
                     {\"end\":{\"error\":{\"code\":\"unavailable\",\"message\":\"x\"}}}\n";
        assert_eq!(written(Encoding::Lines), lines);
        let envelopes = "\0\0\0\0\x09[1,\n\"\\n\"]\0\0\0\0\x012\x02\0\0\0\x02{}\
                         \x02\0\0\0\x2e{\"error\":{\"code\":\"unavailable\",\"message\":\"x\"}}";
        assert_eq!(written(Encoding::Connect), envelopes);
    }

    #[test]
    fn a_message_has_exactly_one_envelope() {
        let message = |body: &'static [u8]| Encoding::Connect.message(Bytes::from_static(body));
        assert_eq!(message(b"\0\0\0\0\x02{}"), Ok(Bytes::from_static(b"{}")));
        for wrong in
            [&b""[..], b"\0\0\0\0", b"\0\0\0\0\x02{", b"\0\0\0\0\x02{}\0", b"\x01\0\0\0\x02{}", b"\0\xff\0\0\0{}"]
        {
            assert!(message(wrong).is_err(), "{wrong:?}");
        }
    }
}
