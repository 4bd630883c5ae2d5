//! Requests and replies that say how long their arguments and results are.
//!
//! Most of the work of reading a batch is to find where each value ends. So a stub sends the length of the arguments in
//! bytes before them, and then the server does the same with the result:
//!
//! ```text
//! {"jsonrpc":"2.0","id":7,"timeout_ms":9999,"method":"kv.get","length":11,"params":{"key":"a"}}
//! {"jsonrpc":"2.0","id":7,"length":13,"result":{"version":1}}
//! ```
//!
//! Other readers ignore the additional member. What is not exactly of this form is read by a JSON parser.

use std::borrow::Cow;

use super::{ReplyObject, Request};

/// How a request or reply with an id begins.
pub(super) const HEAD: &str = "{\"jsonrpc\":\"2.0\",\"id\":";

/// What precedes the other members.
pub(super) const TIMEOUT: &str = ",\"timeout_ms\":";
pub(super) const METHOD: &str = ",\"method\":";
pub(super) const LENGTH: &str = ",\"length\":";
pub(super) const PARAMS: &str = ",\"params\":";
pub(super) const RESULT: &str = ",\"result\":";

/// A cursor: the part of a text that has not been read yet. Its methods return `None` if it continues differently.
struct Text<'a>(&'a str);

impl<'a> Text<'a> {
    /// Skips `expected`. If the text continues differently, nothing is consumed.
    fn literal(&mut self, expected: &str) -> Option<()> {
        self.0 = self.0.strip_prefix(expected)?;
        Some(())
    }

    fn take(&mut self, length: usize) -> Option<&'a str> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    /// Takes the bytes that `is_part` accepts. Another byte must follow, since the text may be incomplete.
    fn take_while(&mut self, is_part: impl Fn(u8) -> bool) -> Option<&'a str> {
        let length = self.0.bytes().position(|byte| !is_part(byte))?;
        self.take(length)
    }

    /// The digits of a whole number. JSON allows no leading zeros.
    fn digits(&mut self) -> Option<&'a str> {
        let digits = self.take_while(|byte| byte.is_ascii_digit())?;
        match digits.as_bytes() {
            [b'0'] | [b'1'..=b'9', ..] => Some(digits),
            _ => None,
        }
    }

    fn number<T: std::str::FromStr>(&mut self) -> Option<T> {
        self.digits()?.parse().ok()
    }

    /// A value whose length precedes it, with `key` between the two.
    fn measured(&mut self, key: &str) -> Option<&'a str> {
        self.literal(LENGTH)?;
        let length = self.number()?;
        self.literal(key)?;
        self.take(length)
    }
}

/// Reads a request, and returns it with the text after it. `None` unless it has exactly the form shown above.
pub(super) fn request(text: &str) -> Option<(Request<'_>, &str)> {
    let mut text = Text(text);
    text.literal(HEAD)?;
    let id = text.digits()?;
    // The timeout is the only member that may be missing.
    let timeout_ms = match text.literal(TIMEOUT) {
        Some(()) => Some(text.number()?),
        None => None,
    };
    text.literal(METHOD)?;
    text.literal("\"")?;
    let method = text.take_while(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-'))?;
    text.literal("\"")?;
    let params = text.measured(PARAMS)?;
    text.literal("}")?;
    // Anything but an object needs a parser to tell what it means.
    if !params.starts_with('{') {
        return None;
    }
    let request = Request {
        jsonrpc: Cow::Borrowed("2.0"),
        method: Cow::Borrowed(method),
        params: Some(params),
        message: false,
        id: Some(id),
        timeout_ms,
        traceparent: None,
        length: true,
    };
    Some((request, text.0))
}

/// Reads a successful reply, and returns it with the text after it. `None` unless it has exactly the form shown above.
pub(super) fn reply(text: &str) -> Option<(ReplyObject<'_>, &str)> {
    let mut text = Text(text);
    text.literal(HEAD)?;
    let id = Some(text.number()?);
    let result = Some(text.measured(RESULT)?);
    text.literal("}")?;
    Some((ReplyObject { id, result, error: None }, text.0))
}

/// The length of the successful reply at the start of `bytes`, even if its end has not arrived yet. `None` if it states
/// no length, or if the part before its result is incomplete.
pub(super) fn reply_length(bytes: &[u8]) -> Option<usize> {
    // The id and the length each have at most the digits of `u64::MAX`.
    const DIGITS_MAX: usize = 20;
    let prefix_bytes_max = HEAD.len() + LENGTH.len() + RESULT.len() + 2 * DIGITS_MAX;
    let prefix = &bytes[..bytes.len().min(prefix_bytes_max)];
    let prefix = match std::str::from_utf8(prefix) {
        Ok(prefix) => prefix,
        // The prefix may end in the middle of a character of the result.
        Err(error) => std::str::from_utf8(&prefix[..error.valid_up_to()]).ok()?,
    };
    let mut text = Text(prefix);
    text.literal(HEAD)?;
    text.digits()?;
    text.literal(LENGTH)?;
    let length: usize = text.number()?;
    text.literal(RESULT)?;
    let bytes_before_result = prefix.len() - text.0.len();
    bytes_before_result.checked_add(length)?.checked_add("}".len())
}

/// Reads the elements of an array with `read`, which returns one element and the text after it. `None` if it does not
/// recognize one of them, if the array is empty, or if it has more than `max_elements`.
pub(super) fn elements<'a, T>(
    array: &'a str,
    max_elements: usize,
    read: impl Fn(&'a str) -> Option<(T, &'a str)>,
) -> Option<Vec<T>> {
    let mut rest = array.strip_prefix('[')?;
    let mut elements = Vec::new();
    loop {
        let (element, after) = read(rest)?;
        if elements.len() >= max_elements {
            return None;
        }
        elements.push(element);
        match after.split_at_checked(1)? {
            (",", more) => rest = more,
            ("]", "") => return Some(elements),
            _ => return None,
        }
    }
}
