//! The idempotency key in the headers of a call.

use std::time::Duration;

use traitwire::http::{HeaderMap, HeaderName, HeaderValue};
use traitwire::log::LogThrottle;
use traitwire::{
    CallContext, IDEMPOTENCY_KEY, IDEMPOTENCY_LIFETIME, IDEMPOTENT_REPLAYED, RpcError, RpcResult, find_header,
};

/// The name that some other APIs give the header.
static PREFIXED_KEY: HeaderName = HeaderName::from_static("x-idempotency-key");

static IGNORED_LOG: LogThrottle = LogThrottle::new(Duration::from_secs(60));

const KEY_BYTES_MAX: usize = 255;

/// A key as its caller has sent it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct KeyHeader {
    pub(super) text: String,
    /// `u64::MAX` if the caller has asked for no lifetime. The service's limit applies then.
    pub(super) lifetime_s: u64,
}

impl KeyHeader {
    /// The key of a call, if it has one. Fails if the call shares its headers with others, as in a batch.
    pub(crate) fn read(context: &CallContext) -> RpcResult<Option<Self>> {
        match Self::parse(&context.headers)? {
            Some(_) if context.shares_headers() => Err(covers_many()),
            Some(key) => Ok(Some(key)),
            None => Self::read_prefixed(context),
        }
    }

    /// The key in `X-Idempotency-Key`, if there is one.
    fn read_prefixed(context: &CallContext) -> RpcResult<Option<Self>> {
        let Some(key) = context.headers.get(&PREFIXED_KEY).filter(|key| !key.is_empty()) else { return Ok(None) };
        // Releases have run batches with this header, so they are not refused.
        if context.shares_headers() {
            if let Some(suppressed) = IGNORED_LOG.permit() {
                tracing::warn!(suppressed, "`X-Idempotency-Key` is ignored: it cannot cover a batch or a WebSocket");
            }
            return Ok(None);
        }
        Self::from_header(key, &context.headers).map(Some)
    }

    /// The key in these headers with its lifetime, if there is one. A malformed key or lifetime is an error.
    pub(crate) fn parse(headers: &HeaderMap) -> RpcResult<Option<Self>> {
        let Some(key) = find_header(headers, &IDEMPOTENCY_KEY) else { return Ok(None) };
        if headers.get_all(&IDEMPOTENCY_KEY).iter().any(|other| other != key) {
            return Err(invalid("the call has several different idempotency keys: send one".to_owned()));
        }
        Self::from_header(key, headers).map(Some)
    }

    /// A proxy may join the lines of a header to a list. As a key, that list would run the command a second time.
    fn from_header(value: &HeaderValue, headers: &HeaderMap) -> RpcResult<Self> {
        if is_list(value.as_bytes()) {
            let message = "`Idempotency-Key` is a list: send the header once, and put a key with commas in quotes";
            return Err(invalid(message.to_owned()));
        }
        Self::new(value.as_bytes(), headers)
    }

    /// Checks a key, and gives it the lifetime that `headers` ask for.
    pub(super) fn new(key: &[u8], headers: &HeaderMap) -> RpcResult<Self> {
        let text = key_text(key);
        // `key_text` has made one character of each byte, so the characters are counted, not their length in UTF-8.
        let bytes = if text.is_ascii() { text.len() } else { text.chars().count() };
        if !(1..=KEY_BYTES_MAX).contains(&bytes) {
            return Err(invalid(format!("`Idempotency-Key` must have 1 to {KEY_BYTES_MAX} bytes, not {bytes}")));
        }
        let lifetime_s = match headers.get(&IDEMPOTENCY_LIFETIME) {
            Some(value) => parse_lifetime_s(value)?,
            // The lifetime is later cut to the service's limit, so this asks for that limit.
            None => u64::MAX,
        };
        Ok(Self { text, lifetime_s })
    }
}

/// Whether a value has several items, as `"a", "b"` does. A key without quotes may have commas, so there only a
/// repetition such as `a, a` counts.
fn is_list(value: &[u8]) -> bool {
    let value = value.trim_ascii();
    if !value.contains(&b',') {
        return false;
    }
    if !value.starts_with(b"\"") {
        let text = key_text(value);
        return text.split_once(", ").is_some_and(|(first, rest)| rest.split(", ").all(|item| item == first));
    }
    let mut is_quoted = false;
    let mut bytes = value.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' if is_quoted => _ = bytes.next(),
            b'"' => is_quoted = !is_quoted,
            b',' if !is_quoted => return true,
            _ => {}
        }
    }
    false
}

fn parse_lifetime_s(value: &HeaderValue) -> RpcResult<u64> {
    match value.to_str().unwrap_or_default().trim().parse() {
        Ok(seconds) if seconds > 0 => Ok(seconds),
        Ok(_) | Err(_) => {
            let message = "`Idempotency-Lifetime` must be a whole number of seconds, at least 1, such as `60`";
            Err(invalid(message.to_owned()))
        }
    }
}

/// The text of a header's value, with one character for each byte. A value in quotes is a string of RFC 8941, in which
/// a backslash escapes the next character.
pub(crate) fn key_text(value: &[u8]) -> String {
    let value = value.trim_ascii();
    let [b'"', inner @ .., b'"'] = value else {
        return match str::from_utf8(value) {
            Ok(text) if text.is_ascii() => text.to_owned(),
            Ok(_) | Err(_) => value.iter().copied().map(char::from).collect(),
        };
    };
    let mut text = String::new();
    let mut characters = inner.iter().copied().map(char::from);
    while let Some(character) = characters.next() {
        if character == '\\' {
            // A backslash at the end stands for itself.
            text.push(characters.next().unwrap_or('\\'));
        } else {
            text.push(character);
        }
    }
    text
}

/// Tells the caller that its reply is a stored one.
pub(crate) fn announce_stored_reply(context: &CallContext) {
    context.add_reply_header(IDEMPOTENT_REPLAYED.clone(), HeaderValue::from_static("true"));
}

/// The error for a key in headers that several calls share.
pub(crate) fn covers_many() -> RpcError {
    invalid(
        "an `Idempotency-Key` belongs to one command, and cannot cover a batch or a WebSocket: send the command in a \
         request of its own"
            .to_owned(),
    )
}

fn invalid(message: String) -> RpcError {
    RpcError::invalid_argument(message).not_executed()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(keys: &[&str], lifetime: &str) -> Option<KeyHeader> {
        let keys = keys.iter().map(|key| (&IDEMPOTENCY_KEY, *key)).chain([(&IDEMPOTENCY_LIFETIME, lifetime)]);
        let headers = keys.map(|(name, value)| (name.clone(), value.parse().unwrap())).collect();
        KeyHeader::parse(&headers).ok().map(Option::unwrap)
    }

    #[test]
    fn lines_that_a_proxy_has_joined_are_refused() {
        for (value, expected) in [
            (r#""a", "a""#, None),
            (r#""a","b""#, None),
            (r#""k";v=1, "k";v=1"#, None),
            ("order-17, order-17", None),
            (r#""a, a""#, Some("a, a")),
            (r#""a\", \"a""#, Some(r#"a", "a"#)),
            (r#""k";v=1"#, Some(r#""k";v=1"#)),
            ("1,1", Some("1,1")),
            ("Lovelace, Ada", Some("Lovelace, Ada")),
        ] {
            assert_eq!(parse(&[value], "5").map(|key| key.text).as_deref(), expected, "{value}");
        }
    }

    #[test]
    fn a_key_has_1_to_255_bytes_with_or_without_quotes() {
        let longest = "ä".repeat(127) + "a";
        for key in ["a", "a\"b\\", "\"", &longest] {
            assert_eq!(parse(&[key, key], "5").unwrap(), parse(&[&format!("{key:?}")], " 5").unwrap());
        }
        for wrong in [&[""][..], &["\"\""], &[&(longest + "a")], &["a", "b"]] {
            assert_eq!(parse(wrong, "5"), None, "{wrong:?}");
        }
        for wrong in ["", "0", "-1", "1.5", "1h"] {
            assert_eq!(parse(&["a"], wrong), None, "{wrong}");
        }
    }
}
