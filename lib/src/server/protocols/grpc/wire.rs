//! Which protocol a request speaks, and what its headers say in that protocol.

use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, header};
use tokio::time::Instant;

use crate::call::deadline_after;
use crate::error::{RpcError, RpcResult};
use crate::grpc::frame;
use crate::log::Excerpt;
use crate::server::admission::content;
use crate::server::protocols::body::Layout;

pub(super) static CONNECT_ENCODING: HeaderName = HeaderName::from_static("connect-content-encoding");
static CONNECT_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("connect-accept-encoding");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Grpc,
    Web,
    /// gRPC-Web in base64.
    WebText,
    /// Connect with one message in each direction, and no envelopes.
    Connect,
    ConnectStream,
}

impl Protocol {
    /// Whether a call ends with `grpc-status`.
    pub(super) fn has_status(self) -> bool {
        matches!(self, Self::Grpc | Self::Web | Self::WebText)
    }

    /// How the body of a request holds its message.
    pub(super) fn layout(self) -> Layout {
        match self {
            Self::Connect => Layout::Plain,
            Self::Grpc | Self::Web | Self::ConnectStream => Layout::Envelope,
            Self::WebText => Layout::EnvelopeInBase64,
        }
    }
}

/// The form of a request or a response: its protocol, and the encoding of its messages.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wire {
    pub(super) protocol: Protocol,
    /// Whether the messages are in Protobuf's JSON, and not binary.
    pub(super) is_json: bool,
    pub(super) media_type: &'static str,
}

const MEDIA_TYPES: [(&str, Protocol); 12] = [
    ("application/grpc", Protocol::Grpc),
    ("application/grpc+proto", Protocol::Grpc),
    ("application/grpc+json", Protocol::Grpc),
    ("application/grpc-web", Protocol::Web),
    ("application/grpc-web+proto", Protocol::Web),
    ("application/grpc-web+json", Protocol::Web),
    ("application/grpc-web-text", Protocol::WebText),
    ("application/grpc-web-text+proto", Protocol::WebText),
    ("application/proto", Protocol::Connect),
    ("application/json", Protocol::Connect),
    ("application/connect+proto", Protocol::ConnectStream),
    ("application/connect+json", Protocol::ConnectStream),
];

impl Wire {
    /// `None` if the content type of the request is not known.
    pub(super) fn new(head: &Parts) -> Option<Self> {
        let known = |name: &str| MEDIA_TYPES.iter().find(|(known, _)| name.eq_ignore_ascii_case(known));
        let &(media_type, protocol) = if head.method == Method::GET {
            // A GET has no body, so its query names the encoding.
            let encoding = head.uri.query().and_then(|query| content::query_value(query, "encoding"));
            known(&format!("application/{}", encoding.unwrap_or("json")))?
        } else {
            let text = match head.headers.get(header::CONTENT_TYPE) {
                Some(value) => value.to_str().ok()?,
                None => "",
            };
            match known(text.split(';').next()?.trim()) {
                Some(found) => found,
                // Many clients describe JSON as something else, or not at all.
                None if content::is_json(text) => known("application/json")?,
                None => return None,
            }
        };
        Some(Self { protocol, is_json: media_type.ends_with("json"), media_type })
    }

    /// The form of the response to a request, whose own form may be unknown.
    pub(super) fn for_reply(request: Option<Self>, headers: &HeaderMap) -> Self {
        let wire =
            request.unwrap_or(Self { protocol: Protocol::Connect, is_json: true, media_type: "application/json" });
        let is_text = |accepted| content::media_type(accepted).starts_with("application/grpc-web-text");
        // A caller of gRPC-Web may send binary and ask for base64.
        let wants_text = wire.protocol == Protocol::Web && content::list_items(headers, &header::ACCEPT).any(is_text);
        if !wants_text {
            return wire;
        }
        let media_type = if wire.is_json { "application/grpc-web-text+json" } else { "application/grpc-web-text" };
        Self { protocol: Protocol::WebText, media_type, ..wire }
    }

    /// When the caller stops waiting.
    pub(super) fn deadline(self, headers: &HeaderMap) -> RpcResult<Option<Instant>> {
        // Connect has no `grpc-timeout`. It uses `connect-timeout-ms`, as plain HTTP calls do.
        if !self.protocol.has_status() {
            return content::deadline(headers);
        }
        let Some(value) = headers.get(&frame::TIMEOUT) else { return Ok(None) };
        let invalid = || RpcError::invalid_argument("`grpc-timeout` must be a number and a unit, such as `500m`");
        frame::read_timeout(value).map(deadline_after).ok_or_else(invalid)
    }

    /// Whether the request announces gzip for its messages. Fails if it names another compression.
    pub(super) fn is_gzip(self, head: &Parts) -> RpcResult<bool> {
        // A value that is not text gets a placeholder, so that it is refused below as an unknown compression.
        let named = |name: &HeaderName| head.headers.get(name).map(|value| value.to_str().unwrap_or("\u{fffd}"));
        let encoding = match self.protocol {
            Protocol::Connect if head.method == Method::GET => {
                head.uri.query().and_then(|query| content::query_value(query, "compression"))
            }
            Protocol::Connect => named(&header::CONTENT_ENCODING),
            Protocol::ConnectStream => named(&CONNECT_ENCODING),
            Protocol::Grpc | Protocol::Web | Protocol::WebText => named(&frame::ENCODING),
        };
        let encoding = encoding.unwrap_or_default();
        if encoding.is_empty() || encoding.eq_ignore_ascii_case("identity") {
            return Ok(false);
        }
        if encoding.eq_ignore_ascii_case("gzip") {
            return Ok(true);
        }
        let message = format!("the compression `{}` is not supported: use `gzip`, or none", Excerpt(encoding));
        Err(RpcError::unimplemented(message))
    }

    /// Whether replies in envelopes may be compressed. Most gRPC clients accept gzip even if their users have not asked
    /// for it, so in gRPC and gRPC-Web the request must announce gzip for its own messages too.
    pub(super) fn accepts_gzip(self, headers: &HeaderMap) -> bool {
        match self.protocol {
            Protocol::Connect => false,
            Protocol::ConnectStream => content::lists_gzip(headers, &CONNECT_ACCEPT_ENCODING),
            Protocol::Grpc | Protocol::Web | Protocol::WebText => {
                content::lists_gzip(headers, &frame::ENCODING)
                    && (content::lists_gzip(headers, &frame::ACCEPT_ENCODING)
                        || !headers.contains_key(&frame::ACCEPT_ENCODING))
            }
        }
    }
}
