//! A rule says how a method builds a key from its call.
//!
//! Take `transfer` with `{"tenant": "acme", "from": 7, "to": 9}`, which looks up `("acme", 7)`. The bytes of that key
//! are those of `tenant` and then those of `from`, so that is the rule. No part's bytes begin with those of another, so
//! a key can be taken apart from its front, without knowing its type.

use serde_json::Value;

use super::LOOKUPS_PER_CALL_MAX;
use super::arguments::{Encoding, Step, follow, scalars};
use crate::rows::header::TableId;
use crate::rows::key_encoding::{Integer, read_integer};
use crate::rows::lookup::{Access, Lookup};

/// A number up to this one that is in no argument is taken for the discriminant of a variant, or the start of a range.
/// A higher one more likely comes from the state, and differs in the next call.
const CONSTANT_MAX: u128 = 31;

/// A key of more parts has no rule. With the bound on texts, this bounds the size of a predicted key.
const PARTS_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Rule {
    table: TableId,
    access: Access,
    parts: Vec<Part>,
    /// The path of a list in the call, if there is a lookup for each of its elements.
    list: Option<Vec<Step>>,
}

#[derive(Clone, Debug, PartialEq)]
enum Part {
    Constant(Vec<u8>),
    /// The value at this path in the call.
    InCall(Vec<Step>, Encoding),
    /// The value at this path in an element of the rule's list.
    InElement(Vec<Step>, Encoding),
}

/// Each part that a call could give to a key, with its bytes.
pub(super) struct PossibleParts(Vec<(Part, Vec<u8>)>);

impl PossibleParts {
    pub(super) fn of(call: &Value) -> Self {
        let scalars = scalars(call);
        let mut parts = Vec::new();
        for encoding in Encoding::ALL {
            for (path, value) in &scalars {
                if let Some(bytes) = encoding.encode(value) {
                    parts.push((Part::InCall(path.clone(), encoding), bytes));
                }
            }
        }
        Self(parts)
    }

    /// Takes the first part from the rest of a key. Of several values that are equal, any may be the wrong one, which
    /// later calls show.
    fn take_first(&self, rest: &mut &[u8]) -> Option<Part> {
        if let Some((part, bytes)) = self.0.iter().find(|(_, bytes)| rest.starts_with(bytes)) {
            *rest = &rest[bytes.len()..];
            return Some(part.clone());
        }
        let length = constant_length(rest)?;
        Some(Part::Constant(rest.split_off(..length)?.to_vec()))
    }
}

/// The length of the part with which these bytes begin, if it is likely to be the same in each call.
fn constant_length(bytes: &[u8]) -> Option<usize> {
    // The bound of a range may be the least bytes above a key, which are that key and a zero.
    if bytes == [0] {
        return Some(1);
    }
    let mut rest = bytes;
    let Integer::NonNegative(number) = read_integer(&mut rest)? else { return None };
    let ends_range = number == u32::MAX.into() || number == u64::MAX.into();
    if number <= CONSTANT_MAX || ends_range { Some(bytes.len() - rest.len()) } else { None }
}

impl Rule {
    /// The rule that explains a lookup. `None` if a part of its key is not in the call, or if none is.
    pub(super) fn explain(lookup: &Lookup, possible: &PossibleParts) -> Option<Self> {
        let mut parts = Vec::new();
        let mut rest = &lookup.key[..];
        while !rest.is_empty() && parts.len() < PARTS_MAX {
            parts.push(possible.take_first(&mut rest)?);
        }
        // The same key in each call stays in the cache by itself.
        let is_constant = parts.iter().all(|part| matches!(part, Part::Constant(_)));
        if is_constant || !rest.is_empty() {
            return None;
        }
        Some(Self { table: lookup.table, access: lookup.access, parts, list: None }.for_each_element())
    }

    /// Extends a rule about one element of a list to all of them. One about several elements stays as it is: that list
    /// is a tuple.
    fn for_each_element(mut self) -> Self {
        let mut elements = self.parts.iter().filter_map(Part::element);
        let Some(element) = elements.next().map(<[Step]>::to_vec) else { return self };
        if elements.any(|other| other != element) {
            return self;
        }
        for part in &mut self.parts {
            if let Part::InCall(path, encoding) = part
                && let Some(within) = path.strip_prefix(&element[..])
            {
                *part = Part::InElement(within.to_vec(), *encoding);
            }
        }
        self.list = element.split_last().map(|(_position, list)| list.to_vec());
        self
    }

    /// The lookups that a call makes by this rule. There are none if it lacks a part, as with another variant.
    pub(super) fn predict<'a>(&'a self, call: &'a Value) -> impl Iterator<Item = Lookup> + 'a {
        let elements = match &self.list {
            Some(list) => follow(call, list).and_then(Value::as_array).map_or(&[][..], Vec::as_slice),
            // No part reads the element.
            None => &[Value::Null],
        };
        elements.iter().take(LOOKUPS_PER_CALL_MAX).filter_map(|element| self.lookup(call, element))
    }

    fn lookup(&self, call: &Value, element: &Value) -> Option<Lookup> {
        let mut key = Vec::new();
        for part in &self.parts {
            match part {
                Part::Constant(bytes) => key.extend(bytes),
                Part::InCall(path, encoding) => key.extend(encoding.encode(follow(call, path)?)?),
                Part::InElement(path, encoding) => key.extend(encoding.encode(follow(element, path)?)?),
            }
        }
        Some(Lookup { table: self.table, access: self.access, key: key.into() })
    }
}

impl Part {
    /// The path of the element of the outermost list that has its value, if a list has it.
    fn element(&self) -> Option<&[Step]> {
        let Self::InCall(path, _) = self else { return None };
        let depth = path.iter().position(|step| matches!(step, Step::Position(_)))?;
        Some(&path[..=depth])
    }
}
