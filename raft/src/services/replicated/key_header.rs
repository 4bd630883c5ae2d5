//! The idempotency key in the headers of a call.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use traitwire::http::{HeaderMap, HeaderValue};
use traitwire::{
    CallContext, IDEMPOTENCY_KEY, IDEMPOTENCY_LIFETIME, IDEMPOTENT_REPLAYED, RpcError, RpcResult, ServiceDescriptor,
};

use super::fingerprint::Fingerprinter;
use crate::services::rsm::{CommandKey, ReplyErr};

const KEY_BYTES_MAX: usize = 255;

/// A key as its caller has sent it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct KeyHeader {
    text: String,
    lifetime_s: u64,
}

impl KeyHeader {
    pub(crate) fn read(context: &CallContext) -> RpcResult<Option<Self>> {
        match Self::parse(&context.headers)? {
            Some(_) if context.shares_headers() => Err(covers_many()),
            key => Ok(key),
        }
    }

    pub(crate) fn parse(headers: &HeaderMap) -> RpcResult<Option<Self>> {
        let mut keys = headers.get_all(&IDEMPOTENCY_KEY).iter();
        let Some(key) = keys.next() else { return Ok(None) };
        if keys.any(|other| other != key) {
            return Err(invalid("the call has several different idempotency keys: send one".to_owned()));
        }
        let text = unquoted(key.as_bytes().trim_ascii());
        let bytes = if text.is_ascii() { text.len() } else { text.chars().count() };
        if !(1..=KEY_BYTES_MAX).contains(&bytes) {
            return Err(invalid(format!("`Idempotency-Key` must have 1 to {KEY_BYTES_MAX} bytes, not {bytes}")));
        }
        let seconds = |value: &HeaderValue| value.to_str().ok()?.trim().parse().ok().filter(|seconds| *seconds > 0);
        let lifetime_s = headers.get(&IDEMPOTENCY_LIFETIME).map_or(Some(u64::MAX), seconds).ok_or_else(|| {
            invalid("`Idempotency-Lifetime` must be a whole number of seconds, at least 1, such as `60`".to_owned())
        })?;
        Ok(Some(Self { text, lifetime_s }))
    }
}

/// One character for each byte. A value in quotes is a string of RFC 8941, in which a backslash escapes.
fn unquoted(value: &[u8]) -> String {
    let [b'"', inner @ .., b'"'] = value else {
        let ascii = str::from_utf8(value).ok().filter(|text| text.is_ascii());
        return ascii.map_or_else(|| value.iter().copied().map(char::from).collect(), str::to_owned);
    };
    let mut rest = inner.iter().copied().map(char::from);
    std::iter::from_fn(|| rest.next().map(|next| if next == '\\' { rest.next().unwrap_or(next) } else { next }))
        .collect()
}

/// What services say about the keys of their commands.
pub(crate) struct KeyRules {
    services: fn() -> Vec<&'static ServiceDescriptor>,
    /// The longest lifetime and the hasher of each command. They need schemas, so they wait for the first key.
    commands: OnceLock<BTreeMap<&'static str, (u64, Fingerprinter)>>,
}

impl KeyRules {
    pub(crate) fn new(services: fn() -> Vec<&'static ServiceDescriptor>) -> Self {
        Self { services, commands: OnceLock::new() }
    }

    /// Ties a key to a call, or returns `None` for a query. `method` must not be an alias.
    pub(crate) fn bind(&self, key: KeyHeader, method: &str, arguments: &str) -> Option<CommandKey> {
        let rules = |service: &'static ServiceDescriptor| {
            let longest_s = service.extensions().keep_keys().as_secs_f64().ceil() as u64;
            let commands = service.methods.iter().filter(|method| !method.is_read_only());
            commands.map(move |method| (method.name, (longest_s, Fingerprinter::new(method))))
        };
        let commands = self.commands.get_or_init(|| (self.services)().into_iter().flat_map(rules).collect());
        let (longest_s, hasher) = commands.get(method)?;
        let fingerprint = hasher.hash_call(method, arguments);
        Some(CommandKey { text: key.text, fingerprint, lifetime_s: key.lifetime_s.min(*longest_s) })
    }
}

/// Tells the caller that its reply is a stored one.
pub(crate) fn mark_replay(context: &CallContext) {
    context.add_reply_header(IDEMPOTENT_REPLAYED.clone(), HeaderValue::from_static("true"));
}

pub(crate) fn covers_many() -> RpcError {
    invalid(
        "an `Idempotency-Key` belongs to one command, and cannot cover a batch or a WebSocket: send the command in a \
         request of its own"
            .to_owned(),
    )
}

/// Generated clients recognize this error by its first words.
pub(crate) fn not_available() -> ReplyErr {
    let message = "idempotency keys are not available yet: upgrade the remaining nodes, and end any `--hold-version`";
    ReplyErr::NotYetKnown(message.to_owned())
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
