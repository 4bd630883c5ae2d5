//! The text of a call in the log, and of what its method has returned.

use std::fmt;

use serde_json::value::RawValue;
use traitwire::codegen::only_field;
use traitwire::{Bytes, RpcError, RpcResult};

use crate::services::rsm::input::InvalidInput;

/// A call as the log holds it: `{"counter.add":{"name":"visits","by":2}}`. The reply has the same form:
/// `{"counter.add":2}`.
#[derive(Debug)]
pub struct LoggedCall;

impl LoggedCall {
    /// Writes the call of a declared method. Only [`LoggedCall::read`] checks that `arguments` is a single value.
    pub fn write(method: &str, arguments: &[u8]) -> RpcResult<Box<RawValue>> {
        let malformed = |error: &dyn fmt::Display| {
            RpcError::invalid_argument(format!("malformed JSON in the arguments of `{method}`: {error}"))
        };
        let arguments = std::str::from_utf8(arguments).map_err(|error| malformed(&error))?;
        // `member` builds `{"METHOD":ARGUMENTS}`, and `from_string` checks that this is JSON.
        RawValue::from_string(member(method, arguments.trim_ascii())).map_err(|error| malformed(&error))
    }

    /// The method and the arguments of a call.
    pub fn parts(text: &str) -> Result<(&str, &str), InvalidInput> {
        let call = only_field(text, "an object with the name of a method and its arguments");
        call.map_err(|error| InvalidInput(format!("this is not a call: {error}")))
    }

    /// Passes the method and the arguments of a call to `decode`, which must refuse arguments that are not JSON.
    ///
    /// Usually only `decode` reads the arguments. The whole call is parsed if it has an unusual form, or is refused.
    pub fn read<'a, T>(
        text: &'a str,
        decode: impl FnOnce(&'a str, &'a str) -> Result<T, InvalidInput>,
    ) -> Result<T, InvalidInput> {
        // `first_member` splits the usual form without parsing. Any further members end up in `arguments`, which are
        // then not JSON, so `decode` refuses them.
        match first_member(text) {
            Some((method, arguments)) => match decode(method, arguments) {
                Ok(decoded) => Ok(decoded),
                Err(error) => {
                    // If the text is not a call at all, that error says more than the one about its arguments.
                    Self::parts(text)?;
                    Err(error)
                }
            },
            None => {
                let (method, arguments) = Self::parts(text)?;
                decode(method, arguments)
            }
        }
    }
}

/// The name of the first member of an object, and everything from its value to the end of the object: `{"a":1,"b":2}`
/// gives `a` and `1,"b":2`. It parses nothing, and returns `None` for spaces around the name or an escape in it.
// Several steps of each command want only the name, and then need not trim the rest.
#[inline]
pub fn first_member(object: &str) -> Option<(&str, &str)> {
    let members = object.strip_prefix("{\"")?.strip_suffix('}')?;
    let name_end = members.bytes().position(|byte| matches!(byte, b'"' | b'\\'))?;
    let (name, rest) = members.split_at(name_end);
    Some((name, rest.strip_prefix("\":")?.trim_ascii()))
}

/// An object with one member. The names of declared methods need no escapes in JSON.
pub fn member(method: &str, value: &str) -> String {
    ["{\"", method, "\":", value, "}"].concat()
}

/// What a command has returned if that is an error. With two fields, it cannot be taken for a reply.
#[derive(serde::Serialize, serde::Deserialize)]
struct Failed<'a> {
    method: &'a str,
    error: RpcError,
    /// Set only on the way to a cluster client, and never in what the nodes keep.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    replayed: bool,
}

/// Writes what a command has returned, as the nodes keep it and pass it on.
pub fn write_outcome(method: &str, result: RpcResult<String>) -> String {
    match result {
        Ok(reply) => member(method, &reply),
        // An error has string keys, and what it carries was written as JSON before.
        Err(error) => serde_json::to_string(&Failed { method, error, replayed: false }).unwrap_or_default(),
    }
}

/// Whether an outcome is an error.
pub fn is_error(outcome: &str) -> bool {
    // A method may be called `method`, so only the number of members is certain.
    outcome.starts_with(r#"{"method":""#) && LoggedCall::parts(outcome).is_err()
}

/// The method that has returned an outcome. `None` if the text is not an outcome.
pub fn method_of_outcome(outcome: &str) -> Option<String> {
    match LoggedCall::parts(outcome) {
        Ok((method, _reply)) => Some(method.to_owned()),
        Err(_) => serde_json::from_str::<Failed<'_>>(outcome).ok().map(|failed| failed.method.to_owned()),
    }
}

/// Marks an outcome as the stored one of an idempotency key. No other outcome is an array.
pub fn write_replay(outcome: &str) -> String {
    ["[", outcome, "]"].concat()
}

/// Returns an outcome, and whether it is the stored one of an idempotency key. Such an outcome arrives wrapped in an
/// array, which this removes.
pub fn read_replay(outcome: Box<RawValue>) -> (Box<RawValue>, bool) {
    if outcome.get().starts_with('[')
        && let Ok([stored]) = serde_json::from_str::<[Box<RawValue>; 1]>(outcome.get())
    {
        return (stored, true);
    }
    (outcome, false)
}

/// Tells a cluster client that an error is the stored one of an idempotency key. A reply stays as it is.
pub fn mark_replayed_error(outcome: Box<RawValue>) -> Box<RawValue> {
    let failed = serde_json::from_str::<Failed<'_>>(outcome.get());
    let marked = failed.and_then(|failed| serde_json::value::to_raw_value(&Failed { replayed: true, ..failed }));
    marked.unwrap_or(outcome)
}

/// Reads what a command has returned: the JSON of its reply, or its error.
pub fn read_outcome(outcome: Box<RawValue>) -> RpcResult<Bytes> {
    // The usual outcome is `{"METHOD":REPLY}`, from which the reply is cut without parsing. An error is
    // `{"method":..,"error":..}`, so an outcome that begins with one of these two names is parsed below.
    if let Some((name, _)) = first_member(outcome.get())
        && !matches!(name, "method" | "error")
    {
        let begin = name.len() + r#"{"":"#.len();
        let text = bytes_of(outcome);
        return Ok(text.slice(begin..text.len() - 1));
    }
    let text = bytes_of(outcome);
    // `parts` accepts only an object with one member, which is a reply. An error has two.
    if let Ok(json) = std::str::from_utf8(&text)
        && let Ok((_, reply)) = LoggedCall::parts(json)
    {
        return Ok(text.slice_ref(reply.as_bytes()));
    }
    match serde_json::from_slice(&text) {
        Ok(Failed { error, replayed, .. }) => Err(error.replayed_if(replayed)),
        // Only another version of the service writes something else. The method has run all the same.
        Err(error) => Err(RpcError::internal(format!("the node's answer cannot be read: {error}"))),
    }
}

/// The text of a value, without a copy.
pub fn bytes_of(value: Box<RawValue>) -> Bytes {
    Bytes::from(Box::<str>::from(value).into_string())
}

#[cfg(test)]
mod tests {
    use serde::de::IgnoredAny;

    use super::*;

    #[test]
    fn a_call_is_an_object_with_a_single_entry() {
        let written = LoggedCall::write("bank.deposit", br#" {"cents": 5} "#).unwrap();
        assert_eq!(written.get(), r#"{"bank.deposit":{"cents": 5}}"#);
        let read = |text: &str| {
            LoggedCall::read(text, |method, arguments| match serde_json::from_str::<IgnoredAny>(arguments) {
                Ok(_) => Ok(format!("{method} {arguments}")),
                Err(error) => Err(InvalidInput(error.to_string())),
            })
        };
        for text in [written.get(), r#"{ "bank.deposit":{"cents": 5}}"#, r#"{"bank.deposit": {"cents": 5} }"#] {
            assert_eq!(read(text).unwrap(), r#"bank.deposit {"cents": 5}"#);
        }
        for wrong in ["7", "{}", r#"{"a":1,"b":2}"#, r#"["a",1]"#, r#"{"a":}"#] {
            let refused = read(wrong).expect_err(wrong).0;
            assert!(refused.starts_with("this is not a call: "), "{refused}");
        }
        assert!(LoggedCall::write("a", b"{").is_err());
    }

    #[test]
    fn an_outcome_is_a_reply_or_an_error() {
        let read = |text: &str| read_outcome(RawValue::from_string(text.to_owned()).unwrap());
        let reply = write_outcome("error", Ok("[1]".to_owned()));
        assert_eq!(reply, r#"{"error":[1]}"#, "a method may have this name");
        assert_eq!(read(&reply), Ok(Bytes::from_static(b"[1]")));
        let error = RpcError::unavailable("later").not_executed();
        assert_eq!(read(&write_outcome("error", Err(error.clone()))), Err(error));
        assert_eq!(read("7").unwrap_err().code(), traitwire::Code::Internal);
    }
}
