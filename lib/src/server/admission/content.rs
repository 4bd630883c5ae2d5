//! What the path and the headers of a request say about its body. This is checked before the body is read.

use std::borrow::Cow;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, StatusCode, header};
use percent_encoding::percent_decode_str;
use tokio::time::Instant;
use traitwire_schema::text::utf8_mark_bytes;

use crate::call::{TIMEOUT_MS, deadline_after};
use crate::error::{RpcError, RpcResult};
use crate::headers::{find_header, header_values};
use crate::log::Excerpt;
use crate::server::response::Rejection;

pub(in crate::server) static ACCEPT_POST: HeaderName = HeaderName::from_static("accept-post");

/// The media type of a body with messages in envelopes, which methods with streams accept.
pub(in crate::server) const CONNECT_JSON: &str = "application/connect+json";

/// The media types of JSON lines.
pub(in crate::server) const JSON_LINES: [&str; 2] = ["application/jsonl", "application/x-ndjson"];

/// Rejects bodies that are not plain JSON, as far as the headers tell. Returns whether the body is in gzip.
///
/// Many clients describe JSON as a form or as text, or not at all, so those are left to the parser. With
/// `accepts_envelopes`, the framed JSON of Connect's streams is accepted too.
pub(in crate::server) fn check(headers: &HeaderMap, accepts_envelopes: bool) -> Result<bool, Rejection> {
    let mut is_gzip = false;
    for encoding in list_items(headers, &header::CONTENT_ENCODING) {
        // gzip comes with the feature `grpc`, and is accepted only once: a body is not decompressed twice.
        if cfg!(feature = "grpc") && !is_gzip && encoding.eq_ignore_ascii_case("gzip") {
            is_gzip = true;
        } else if !encoding.is_empty() && !encoding.eq_ignore_ascii_case("identity") {
            let error = RpcError::unimplemented(format!(
                "the content encoding `{}` is not supported: send the body uncompressed",
                Excerpt(encoding)
            ));
            let rejection = Rejection::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, error);
            let accepted = if cfg!(feature = "grpc") { "identity, gzip" } else { "identity" };
            return Err(rejection.accepts(header::ACCEPT_ENCODING, accepted));
        }
    }
    for coding in list_items(headers, &header::TRANSFER_ENCODING) {
        if !coding.eq_ignore_ascii_case("chunked") {
            let error = RpcError::unimplemented(format!(
                "the transfer coding `{}` is not supported: use `chunked`",
                Excerpt(coding)
            ));
            let rejection = Rejection::new(StatusCode::NOT_IMPLEMENTED, error);
            return Err(rejection.accepts(header::ACCEPT_ENCODING, "identity"));
        }
    }
    // The filter only saves parsing the usual value.
    for value in headers.get_all(header::CONTENT_TYPE).iter().filter(|value| *value != "application/json") {
        let text = value.to_str().unwrap_or("\u{fffd}");
        let is_accepted = is_json(text) || (accepts_envelopes && media_type(text) == CONNECT_JSON);
        if !is_accepted {
            let error = RpcError::invalid_argument(format!(
                "the content type `{}` is not supported: use `application/json`",
                Excerpt(text)
            ));
            let rejection = Rejection::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, error);
            return Err(rejection.accepts(ACCEPT_POST.clone(), "application/json"));
        }
    }
    Ok(is_gzip)
}

/// Whether a body consists of plain lines of JSON.
pub(in crate::server) fn is_lines(headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    content_type.is_some_and(|text| JSON_LINES.contains(&media_type(text).as_str()))
        && !headers.contains_key(header::CONTENT_ENCODING)
}

/// Whether a header lists gzip, and not with a weight of 0.
pub(in crate::server) fn lists_gzip(headers: &HeaderMap, name: &HeaderName) -> bool {
    // This only saves parsing the usual value of a client that does not decompress.
    if headers.get_all(name).iter().all(|value| value == "identity") {
        return false;
    }
    list_items(headers, name).any(|item| {
        let (coding, weight) = item.split_once(';').unwrap_or((item, ""));
        let is_refused = weight.trim().strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0_f32));
        coding.trim().eq_ignore_ascii_case("gzip") && !is_refused
    })
}

/// When the caller stops waiting, according to its `Connect-Timeout-Ms`.
pub(in crate::server) fn deadline(headers: &HeaderMap) -> RpcResult<Option<Instant>> {
    let Some(value) = find_header(headers, &TIMEOUT_MS) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number || text.len() > 10 {
        return Err(RpcError::invalid_argument("`connect-timeout-ms` must be a whole number of at most 10 digits"));
    }
    let left = Duration::from_millis(text.parse().expect("ten digits fit into 64 bits"));
    Ok(deadline_after(left))
}

/// The body without its byte order mark. JSON is UTF-8, and a parser may ignore that mark (RFC 8259, section 8.1).
pub(in crate::server) fn text(body: Bytes) -> Result<Bytes, RpcError> {
    match utf8_mark_bytes(&body) {
        Ok(0) => Ok(body),
        Ok(mark_bytes) => Ok(body.slice(mark_bytes..)),
        Err(encoding) => Err(RpcError::invalid_argument(format!("the body is {encoding}: send it as UTF-8"))),
    }
}

/// The media type in `text`, without its parameters.
pub(in crate::server) fn media_type(text: &str) -> String {
    text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// The items of a comma-separated list in a header.
pub(in crate::server) fn list_items<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> {
    header_values(headers, name).flat_map(|value| value.to_str().unwrap_or("\u{fffd}").split(',')).map(str::trim)
}

/// Whether a body of this content type may be plain JSON in UTF-8.
pub(in crate::server) fn is_json(content_type: &str) -> bool {
    let is_json = match media_type(content_type).as_str() {
        // By default, curl describes a body as a form, and `fetch` describes it as text.
        "" | "application/json" | "text/json" | "application/x-www-form-urlencoded" | "text/plain" => true,
        "application/json-rpc" | "application/jsonrpc" | "application/jsonrequest" => true,
        // These frame each message, even if the messages are JSON.
        other if other.starts_with("application/connect+") || other.starts_with("application/grpc") => false,
        other => other.starts_with("application/") && other.ends_with("+json"),
    };
    is_json && allows_utf8(content_type)
}

/// Whether a content type names no character set, or only UTF-8 and its subset ASCII.
fn allows_utf8(content_type: &str) -> bool {
    let parameters = content_type.split(';').skip(1).filter_map(|parameter| parameter.split_once('='));
    let mut charsets = parameters.filter(|(name, _)| name.trim().eq_ignore_ascii_case("charset"));
    charsets.all(|(_, charset)| {
        let charset = charset.trim().trim_matches('"').to_ascii_lowercase();
        ["utf-8", "utf8", "us-ascii", "ascii"].contains(&charset.as_str())
    })
}

/// The arguments in the query of a GET request; `None` if there are none (Connect protocol, "Unary-Get-Request").
pub(in crate::server) fn query_message(query: &str) -> Result<Option<Bytes>, Rejection> {
    query_message_in(query, &["json"], &["identity"])
}

/// The value of `name` in a query, as it is written there.
pub(in crate::server) fn query_value<'a>(query: &'a str, name: &str) -> Option<&'a str> {
    query.split('&').filter_map(|pair| pair.split_once('=')).find(|(key, _)| *key == name).map(|(_, value)| value)
}

/// The decoded value of `message` in a query such as `message=%7B%7D&encoding=json`; `None` if there is none.
///
/// The value is percent-encoded, and with `base64=1` also in base64url. It is not decompressed here. Fails if the query
/// has an `encoding` that is not in `encodings`, a `compression` that is not in `compressions`, or a version of the
/// Connect protocol other than `connect=v1`.
pub(in crate::server) fn query_message_in(
    query: &str,
    encodings: &[&str],
    compressions: &[&str],
) -> Result<Option<Bytes>, Rejection> {
    let Some(message) = query_value(query, "message") else { return Ok(None) };
    for (name, supported) in [("encoding", encodings), ("compression", compressions), ("connect", &["v1"])] {
        if let Some(other) = query_value(query, name).filter(|value| !supported.contains(value)) {
            let other = Excerpt(other);
            let supported = supported.join("` or `");
            let message = format!("`{name}={other}` is not supported: use `{supported}`");
            return Err(match name {
                "encoding" => Rejection::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, RpcError::invalid_argument(message)),
                "compression" => RpcError::unimplemented(message).into(),
                _ => RpcError::invalid_argument(message).into(),
            });
        }
    }
    // In a query, `+` stands for a space, and other characters are percent-encoded.
    let message = decode(&message.replace('+', " "), "query")?.into_owned();
    if query_value(query, "base64") != Some("1") {
        return Ok(Some(message.into()));
    }
    match URL_SAFE_NO_PAD.decode(message.trim_end_matches('=')) {
        Ok(decoded) => Ok(Some(decoded.into())),
        Err(_) => Err(RpcError::invalid_argument("`message` is not valid base64url").into()),
    }
}

/// A path without its leading slashes and with percent-encoded characters decoded.
pub(in crate::server) fn decode_path(path: &str) -> Result<Cow<'_, str>, RpcError> {
    decode(path.trim_start_matches('/'), "path")
}

/// Decodes percent-encoded characters. `what` names the text in the error.
fn decode<'a>(text: &'a str, what: &str) -> Result<Cow<'a, str>, RpcError> {
    percent_decode_str(text)
        .decode_utf8()
        .map_err(|_| RpcError::invalid_argument(format!("the {what} `{}` is not percent-encoded UTF-8", Excerpt(text))))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn status(name: &'static str, value: &str) -> u16 {
        let headers = HeaderMap::from_iter([(header::HeaderName::from_static(name), value.parse().unwrap())]);
        check(&headers, false).err().map_or(0, |rejection| rejection.status().as_u16())
    }

    #[test]
    fn bodies_that_are_described_as_something_else_are_refused() {
        for json in [
            "application/json",
            "Application/JSON; charset=UTF-8",
            "application/json;charset=\"utf-8\"; x=y",
            "text/json",
            "application/json-rpc",
            "application/x-www-form-urlencoded",
            "text/plain;charset=utf-8",
            "application/vnd.api+json",
            "",
        ] {
            assert_eq!(status("content-type", json), 0, "{json}");
        }
        for other in [
            "application/proto",
            "application/grpc",
            "application/grpc+json",
            "application/grpc-web+json",
            "application/connect+json",
            "application/connect+proto",
            "application/x-protobuf",
            "application/msgpack",
            "multipart/form-data; boundary=x",
            "application/xml",
            "application/json; charset=utf-16",
            "application/jsonx",
        ] {
            assert_eq!(status("content-type", other), 415, "{other}");
        }
        for encoding in ["br", "deflate", "zstd", "gzip, gzip", "x"] {
            assert_eq!(status("content-encoding", encoding), 415, "{encoding}");
        }
        for encoding in ["gzip", "identity, gzip", "GZIP"] {
            assert_eq!(
                status("content-encoding", encoding),
                if cfg!(feature = "grpc") { 0 } else { 415 },
                "{encoding}"
            );
        }
        assert_eq!((status("content-encoding", "Identity"), status("content-encoding", "")), (0, 0));
        assert_eq!((status("transfer-encoding", "gzip, chunked"), status("transfer-encoding", "chunked")), (501, 0));
    }

    #[test]
    fn a_query_can_hold_the_arguments() {
        let message = |query| {
            query_message(query)
                .map_err(|rejection| rejection.status().as_u16())
                .map(|message| message.map(|bytes| String::from_utf8(bytes.into()).unwrap()))
        };
        for query in [
            "message=%7B%22a%22%3A%22b+c%22%7D",
            "connect=v1&encoding=json&message={%22a%22:%22b%20c%22}&compression=identity",
            "base64=1&message=eyJhIjoiYiBjIn0",
            "base64=1&message=eyJhIjoiYiBjIn0%3D",
        ] {
            assert_eq!(message(query).unwrap().as_deref(), Some(r#"{"a":"b c"}"#), "{query}");
        }
        assert_eq!((message(""), message("verbose"), message("messages=1")), (Ok(None), Ok(None), Ok(None)));
        assert_eq!(message("message=1&encoding=proto"), Err(415));
        for query in ["message=%ff", "base64=1&message=*", "message=1&compression=gzip"] {
            assert!(message(query).is_err(), "{query}");
        }
    }

    #[test]
    fn paths_are_percent_decoded() {
        for (path, decoded) in [
            ("/put", "put"),
            ("//put", "put"),
            ("/p%75t", "put"),
            ("/%70%75%74", "put"),
            ("/%c3%a4", "ä"),
            ("/a%2fb", "a/b"),
            ("/a%2Eb", "a.b"),
            ("/%25", "%"),
            ("/%zz%4", "%zz%4"),
            ("/a+b", "a+b"),
            ("/%5fschema", "_schema"),
        ] {
            assert_eq!(decode_path(path).unwrap(), decoded, "{path}");
        }
        for path in ["/%ff", "/%c3"] {
            assert!(decode_path(path).is_err(), "{path}");
        }
    }
}
