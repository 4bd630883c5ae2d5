//! Turns the arguments of a tool into those of its method. Values are copied as text, so numbers keep all digits.

use std::fmt;

use serde::Deserializer as _;
use serde::de::{Error as _, MapAccess, Visitor};
use serde_json::value::RawValue;
use traitwire_schema::Tool;

use super::lenient;
use crate::call::Call;
use crate::error::{RpcError, RpcResult};
use crate::idempotency::{IDEMPOTENCY_KEY, header_value};
use crate::jsonrpc::write_json;
use crate::log::{Excerpt, brief};

/// Replaces the tool's arguments in `call` with the message of its method, and moves an idempotency key among them to
/// the header. Returns whether there was such a key.
pub(super) fn translate(tool: &Tool, call: &mut Call) -> RpcResult<bool> {
    // A tool can differ from its method in two ways: by an extra argument for the idempotency key (`takes_key`), and by
    // having the whole message in the one argument `Tool::VALUE` (`wraps_arguments`).
    let split = Split { tool, message: Vec::with_capacity(call.arguments.len()) };
    let (message, key) = serde_json::Deserializer::from_slice(&call.arguments)
        .deserialize_map(split)
        .map_err(|error| RpcError::invalid_argument(brief(error)))?;
    call.arguments = message.into();
    let Some(key) = key.filter(|key| !key.is_empty()) else { return Ok(false) };
    // A key in the header gives way. It may come from a proxy, which makes a new one for each retry.
    call.set_header(IDEMPOTENCY_KEY.clone(), header_value(&key)?);
    // Even in a batch, this key belongs to one call.
    call.shares_headers = false;
    Ok(true)
}

/// Splits the arguments of a tool into the message of its method and the idempotency key.
struct Split<'a> {
    tool: &'a Tool,
    message: Vec<u8>,
}

impl<'de> Visitor<'de> for Split<'_> {
    type Value = (Vec<u8>, Option<String>);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    /// Splits the tool's arguments into the JSON of the method's message and the idempotency key, if there is one:
    /// `{"a":1,"idempotency_key":"k"}` becomes `{"a":1}` and `k`. `message` is empty until a member has been copied.
    fn visit_map<M: MapAccess<'de>>(self, mut members: M) -> Result<Self::Value, M::Error> {
        let Self { tool, mut message } = self;
        let mut key: Option<String> = None;
        let input = &tool.definition["inputSchema"];
        let is_declared = |name: &str| input["properties"].get(name).is_some();
        while let Some((name, value)) = members.next_entry::<String, &RawValue>()? {
            let is_key = name == Tool::KEY || (name.strip_prefix('_') == Some(Tool::KEY) && !is_declared(&name));
            if tool.takes_key && is_key {
                let not_one_string = || M::Error::custom(format_args!("`{name}` must be one string"));
                if key.is_some() {
                    return Err(not_one_string());
                }
                // Null and the empty string stand for no key.
                key = serde_json::from_str(value.get()).map_err(|_| not_one_string())?;
                continue;
            }
            // The method would ignore a misspelled key, and a retry would run again.
            if tool.takes_key && resembles_key(&name) && !is_declared(&name) {
                return Err(M::Error::custom(format_args!("write `{}` instead of `{}`", Tool::KEY, Excerpt(&name))));
            }
            let Some(value) = lenient::meant(input, &name, value.get()) else { continue };
            if tool.wraps_arguments {
                // The value of the only member is the whole message.
                if name != Tool::VALUE || !message.is_empty() {
                    let found = Excerpt(&name);
                    return Err(M::Error::custom(format_args!("expected one `{}`, found `{found}`", Tool::VALUE)));
                }
            } else {
                // Any other member is copied into a new object, which is closed after the loop.
                message.push(if message.is_empty() { b'{' } else { b',' });
                write_json(&mut message, &name);
                message.push(b':');
            }
            message.extend_from_slice(value.as_bytes());
        }
        if tool.wraps_arguments {
            if message.is_empty() {
                return Err(M::Error::missing_field(Tool::VALUE));
            }
        } else if message.is_empty() {
            message.extend_from_slice(b"{}");
        } else {
            message.push(b'}');
        }
        Ok((message, key))
    }
}

/// Whether a name looks like an attempt at `idempotency_key`, such as `idempotencyKey`.
fn resembles_key(name: &str) -> bool {
    const STEM: &str = "idempoten";
    name.get(..STEM.len()).is_some_and(|first| first.eq_ignore_ascii_case(STEM))
}
