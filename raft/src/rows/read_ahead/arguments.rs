//! The values in a call that may be parts of keys, and their bytes as such.

use serde_json::Value;
use traitwire::codegen::tree_bytes;
use traitwire_raft_client::replicated::call::first_member;

use crate::rows::key_encoding::{Integer, begin_text, invert, write_integer, write_text, write_uuid};

/// Larger arguments are not parsed, which would take longer than a read.
const ARGUMENT_BYTES_MAX: usize = 256 << 10;

/// The most memory that parsed arguments may take. Larger ones are not parsed.
const TREE_BYTES_MAX: usize = 1 << 20;

/// A longer text is taken for content, and not for a part of a key. This also bounds the keys that wait for the pool.
const TEXT_BYTES_MAX: usize = 1 << 10;

/// Only this many values of a call are compared with its keys.
const VALUES_MAX: usize = 256;

/// And only this many elements of each list, which is enough for the longest tuple that can be a key.
const ELEMENTS_MAX: usize = 5;

/// Each value is kept with its path, so one that lies deeper or below a longer name is left out.
const DEPTH_MAX: usize = 8;
const NAME_BYTES_MAX: usize = 64;

/// A command or a query.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) method: &'a str,
    /// In JSON.
    pub(crate) arguments: &'a str,
    pub(crate) caller: Option<&'a str>,
}

impl<'a> Call<'a> {
    /// The call in the form of the log, such as `{"counter.add":{"by":2}}`. `None` for any other.
    pub(crate) fn from_json(call: &'a str, caller: Option<&'a str>) -> Option<Self> {
        let (method, arguments) = first_member(call)?;
        Some(Self { method, arguments, caller })
    }
}

/// One step from a value to one within it.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    Field(String),
    Position(usize),
}

/// A call as one object, with its arguments and its caller. `None` if the arguments are too large, or not JSON.
pub(super) fn parse(call: Call<'_>) -> Option<Value> {
    if call.arguments.len() > ARGUMENT_BYTES_MAX || tree_bytes(call.arguments) > TREE_BYTES_MAX {
        return None;
    }
    let arguments: Value = serde_json::from_str(call.arguments).ok()?;
    Some(Value::from_iter([("arguments", arguments), ("caller", call.caller.into())]))
}

/// The value at the end of a path.
pub(super) fn follow<'a>(value: &'a Value, path: &[Step]) -> Option<&'a Value> {
    path.iter().try_fold(value, |outer, step| match step {
        Step::Field(name) => outer.get(name),
        Step::Position(position) => outer.get(position),
    })
}

/// The numbers, texts and booleans within a value, each with its path.
pub(super) fn scalars(value: &Value) -> Vec<(Vec<Step>, &Value)> {
    let mut found = Vec::new();
    collect_scalars(value, &mut Vec::new(), &mut found);
    found
}

fn collect_scalars<'a>(value: &'a Value, path: &mut Vec<Step>, found: &mut Vec<(Vec<Step>, &'a Value)>) {
    if path.len() > DEPTH_MAX || found.len() >= VALUES_MAX {
        return;
    }
    let mut visit = |step, inner| {
        path.push(step);
        collect_scalars(inner, path, found);
        path.pop();
    };
    match value {
        Value::Object(fields) => {
            for (name, inner) in fields.iter().filter(|(name, _)| name.len() <= NAME_BYTES_MAX) {
                visit(Step::Field(name.clone()), inner);
            }
        }
        // The first elements show the rule for all of them.
        Value::Array(elements) => {
            for (position, inner) in elements.iter().take(ELEMENTS_MAX).enumerate() {
                visit(Step::Position(position), inner);
            }
        }
        Value::Bool(_) | Value::Number(_) | Value::String(_) => found.push((path.clone(), value)),
        Value::Null => {}
    }
}

/// How a value becomes a part of a key.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Encoding {
    /// An integer, a boolean or a text, as itself.
    Plain,
    /// The same within `Reverse`.
    Reversed,
    /// A text with a UUID.
    Uuid,
    /// A text without its end, as `prefix` passes it.
    TextPrefix,
}

impl Encoding {
    /// A text's own bytes begin with those of its prefix, so that comes last.
    pub(super) const ALL: [Self; 4] = [Self::Plain, Self::Reversed, Self::Uuid, Self::TextPrefix];

    /// `None` if the value has no such form.
    pub(super) fn encode(self, value: &Value) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        match self {
            Self::Plain | Self::Reversed if value.is_string() => write_text(short_text(value)?.as_bytes(), &mut bytes),
            Self::Plain | Self::Reversed => write_integer(integer(value)?, &mut bytes),
            Self::Uuid => write_uuid(&uuid(short_text(value)?)?, &mut bytes),
            Self::TextPrefix => begin_text(short_text(value)?.as_bytes(), &mut bytes),
        }
        if self == Self::Reversed {
            invert(&mut bytes);
        }
        Some(bytes)
    }
}

fn short_text(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| text.len() <= TEXT_BYTES_MAX)
}

fn integer(value: &Value) -> Option<Integer> {
    if let Some(number) = value.as_u64().or(value.as_bool().map(u64::from)) {
        return Some(Integer::NonNegative(number.into()));
    }
    Some(Integer::Negative(value.as_i64()?.into()))
}

/// The bytes of 32 hexadecimal digits, with or without hyphens.
fn uuid(text: &str) -> Option<[u8; 16]> {
    let digits = text.replace('-', "");
    if digits.len() != 32 {
        return None;
    }
    u128::from_str_radix(&digits, 16).ok().map(u128::to_be_bytes)
}
