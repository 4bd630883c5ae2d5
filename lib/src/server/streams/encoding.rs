//! How a stream is written, as the caller has asked for it.

use bytes::Bytes;
use http::{HeaderMap, header};
use serde::Serialize;
use serde_json::json;

use crate::error::{RpcError, RpcResult};
use crate::server::admission::content::{CONNECT_JSON, list_items, media_type};
use crate::stream::StreamItem;

/// The flag of an envelope with a message, and that of the last one, which says how the stream has ended.
const MESSAGE: u8 = 0;
const END: u8 = 2;
/// The flag of an envelope with a compressed message.
const COMPRESSED: u8 = 1;

/// The flag and the length before each message (Connect protocol, "Enveloped-Message").
const ENVELOPE_BYTES: usize = 5;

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
            .and_then(|it| it.to_str().ok())
            .is_some_and(|it| media_type(it) == CONNECT_JSON);
        let wants_lines = || {
            list_items(headers, &header::ACCEPT)
                .any(|accepted| matches!(media_type_of(accepted), "application/jsonl" | "application/x-ndjson"))
        };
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
        let invalid =
            |why: &str| RpcError::invalid_argument(format!("the body must be one message in an envelope, but {why}"));
        let Some((head, message)) = body.split_first_chunk::<ENVELOPE_BYTES>() else {
            return Err(invalid("it has fewer than 5 bytes"));
        };
        let [flags, length @ ..] = *head;
        if flags != MESSAGE {
            let error = invalid("its flags are not 0: send the message uncompressed");
            return Err(if flags == COMPRESSED { RpcError::unimplemented(error.message()) } else { error });
        }
        if u32::from_be_bytes(length) as usize != message.len() {
            return Err(invalid(&format!("it has {} bytes after the envelope", message.len())));
        }
        Ok(body.slice(ENVELOPE_BYTES..))
    }

    pub(super) fn write_item(self, out: &mut Vec<u8>, StreamItem { id, json }: &StreamItem) {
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
                    write_envelope(out, MESSAGE, |out| out.extend_from_slice(json));
                }
            }
        }
    }

    /// Writes a sign of life, which readers skip. The Connect protocol has none.
    pub(super) fn write_heartbeat(self, out: &mut Vec<u8>) {
        match self {
            Self::Events => out.extend_from_slice(b":\n\n"),
            Self::Lines => out.extend_from_slice(b"{}\n"),
            Self::Connect => {}
        }
    }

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
            Self::Connect => write_envelope(out, END, |out| write_json(out, &end)),
        }
    }
}

fn media_type_of(accepted: &str) -> &str {
    accepted.split(';').next().unwrap_or_default().trim()
}

fn write_all<const N: usize>(out: &mut Vec<u8>, parts: [&[u8]; N]) {
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

fn write_json(out: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(out, value).expect("texts and errors have a JSON form, and writing to a Vec cannot fail");
}

/// Writes JSON without line breaks. They can only occur between tokens, where a space means the same.
fn write_on_one_line(out: &mut Vec<u8>, json: &[u8]) {
    let begin = out.len();
    out.extend_from_slice(json);
    for byte in &mut out[begin..] {
        // Without a branch, the compiler handles many bytes at a time.
        *byte = if matches!(*byte, b'\n' | b'\r') { b' ' } else { *byte };
    }
}

fn write_envelope(out: &mut Vec<u8>, flags: u8, write: impl FnOnce(&mut Vec<u8>)) {
    let begin = out.len();
    write_all(out, [&[flags], &[0; 4]]);
    write(out);
    let length = u32::try_from(out.len() - begin - ENVELOPE_BYTES).expect("a reply has less than 4 GiB");
    out[begin + 1..begin + ENVELOPE_BYTES].copy_from_slice(&length.to_be_bytes());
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
