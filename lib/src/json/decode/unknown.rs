//! Finds the unknown fields that a service refuses. Most messages have none, so this is a second pass over those in
//! which the decoder has skipped something.

use std::cell::RefCell;
use std::fmt;

use serde::de::value::StringDeserializer;
use serde::de::{DeserializeSeed, MapAccess, Visitor};
use traitwire_schema::{MethodDescriptor, nearest, resembles};

use super::rules::rules;
use crate::log::Excerpt;

/// How many unknown fields of a message are compared with the known ones. This bounds the work for one request.
const COMPARED_MAX: usize = 4_096;

/// What a server does about fields that it does not know: the option `unknown_fields` of a service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum UnknownFields {
    /// Skips them.
    #[default]
    Ignore,
    /// Refuses those that are probably mistakes.
    Typos,
    /// Refuses all.
    Deny,
}

/// The search in one message.
#[derive(Default)]
pub(super) struct Search {
    pub(super) policy: UnknownFields,
    pub(super) method: Option<&'static MethodDescriptor>,
    /// How many unknown fields have been kept for comparison, up to [`COMPARED_MAX`].
    pub(super) compared: usize,
    /// How many objects are open around the current place.
    pub(super) depth: usize,
    /// Why the message is refused. The first object that ends with a reason provides it.
    pub(super) refusal: Option<String>,
}

fn begin_object(search: &RefCell<Search>, known: &'static [&'static str]) -> FieldNames<'static> {
    search.borrow_mut().depth += 1;
    FieldNames::new(known)
}

fn end_object(search: &RefCell<Search>, object: FieldNames<'_>) {
    let mut search = search.borrow_mut();
    search.depth -= 1;
    if search.policy == UnknownFields::Ignore || search.refusal.is_some() {
        return;
    }
    // The rules of a method describe only the lists in its outermost object.
    let method = if search.depth == 0 { search.method } else { None };
    let items_have = |list: &str, name: &str| method.is_some_and(|method| rules(method).schema.items_have(list, name));
    search.refusal = object.refusal(search.policy, items_have);
}

/// Wraps the visitor of a struct with the fields `known`, and records in `search` why its object is refused.
pub(super) struct Screened<'s, V> {
    pub(super) visitor: V,
    pub(super) known: &'static [&'static str],
    pub(super) search: &'s RefCell<Search>,
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Screened<'_, V> {
    type Value = V::Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.visitor.expecting(formatter)
    }

    /// Decodes a struct, and then checks the names of its members. A reason to refuse them does not fail the decoding:
    /// the first one in the message is recorded in `search.refusal`.
    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        let Self { visitor, known, search } = self;
        let mut object = begin_object(search, known);
        // `Keys` notes each name in `object` while the struct is decoded as usual.
        let visited = visitor.visit_map(Keys { map, object: &mut object, search });
        end_object(search, object);
        visited
    }
}

/// The names in one object.
pub(crate) struct FieldNames<'a> {
    known: &'a [&'a str],
    /// The known fields that the object has not had so far.
    left_out: Vec<&'a str>,
    unknown: Vec<String>,
}

impl<'a> FieldNames<'a> {
    pub(crate) fn new(known: &'a [&'a str]) -> Self {
        Self { known, left_out: known.to_vec(), unknown: Vec::new() }
    }

    /// Notes the name of a member: a known one is no longer left out, and an unknown one is kept for the search for
    /// typos. `compared` counts the unknown names of the whole message. Those beyond `COMPARED_MAX` are ignored, to
    /// bound the work for one request.
    pub(crate) fn note(&mut self, name: &str, compared: &mut usize) {
        if self.known.contains(&name) {
            self.left_out.retain(|known| *known != name);
        } else if *compared < COMPARED_MAX {
            *compared += 1;
            self.unknown.push(name.to_owned());
        }
    }

    /// Why the object is refused, if it is. An unknown field is refused if it looks like a mistake, if the object has
    /// none of its known fields, or if `policy` is `Deny`.
    ///
    /// `items_have(list, name)` says whether the field `list` is a list whose items have a field `name`.
    pub(crate) fn refusal(&self, policy: UnknownFields, items_have: impl Fn(&str, &str) -> bool) -> Option<String> {
        let first_unknown = self.unknown.first()?;
        for name in &self.unknown {
            if let Some(mistake) = self.likely_mistake(name, &items_have) {
                return Some(mistake);
            }
        }
        // An object without a single known field is probably a mistake too.
        let has_only_unknown = !self.known.is_empty() && self.left_out.len() == self.known.len();
        if !has_only_unknown && policy != UnknownFields::Deny {
            return None;
        }
        let known: Vec<_> = self.known.iter().map(|name| format!("`{name}`")).collect();
        let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        Some(format!("`{}` is an unknown field; known fields are {known}", Excerpt(first_unknown)))
    }

    /// Describes the unknown field `name` if it looks like a typo of a field that was left out, or belongs into the
    /// items of a list that was left out.
    fn likely_mistake(&self, name: &str, items_have: impl Fn(&str, &str) -> bool) -> Option<String> {
        let shown = Excerpt(name);
        // `nearest` picks the fewest edits, but is stricter than `resembles`. If it finds none, any similar name will
        // do.
        let mut similar = self.left_out.iter().copied().filter(|known| resembles(name, known));
        if let Some(meant) = nearest(name, similar.clone()).or_else(|| similar.next()) {
            return Some(format!("`{shown}` is an unknown field; did you mean `{meant}`?"));
        }
        let list = self.left_out.iter().find(|list| items_have(list, name))?;
        Some(format!("`{shown}` is an unknown field here; it belongs into an item of `{list}`"))
    }
}

/// Notes the keys of an object on their way to its visitor.
struct Keys<'a, A> {
    map: A,
    object: &'a mut FieldNames<'static>,
    search: &'a RefCell<Search>,
}

impl<'de, A: MapAccess<'de>> Keys<'_, A> {
    fn next_name(&mut self) -> Result<Option<String>, A::Error> {
        let Some(name) = self.map.next_key::<String>()? else { return Ok(None) };
        self.object.note(&name, &mut self.search.borrow_mut().compared);
        Ok(Some(name))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Keys<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        match self.next_name()? {
            Some(name) => seed.deserialize(StringDeserializer::new(name)).map(Some),
            None => Ok(None),
        }
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}
