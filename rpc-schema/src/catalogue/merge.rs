//! Merges the schemas for reading and for writing into one set of types, with different names for types that differ.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::derive::{Role, Root};
use super::{Message, Messages};
use crate::references::{JsonDefinitions, alias, reachable, references, with_references};
use crate::schema::DEFINITIONS;

/// The suffix of the written form of a type that has another form when it is read.
pub(crate) const WRITTEN: &str = ".written";

/// The schemas of all messages under one contract.
pub(super) struct Schemas {
    /// The schema of each message.
    pub(super) messages: Vec<Value>,
    pub(super) definitions: JsonDefinitions,
}

impl Schemas {
    /// The names of the types that are reachable from the messages whose role `is_wanted`.
    fn types_used(&self, roots: &[Root], is_wanted: fn(Role) -> bool) -> BTreeSet<String> {
        let wanted = roots.iter().zip(&self.messages).filter(|(root, _)| is_wanted(root.role));
        let schemas = wanted.map(|(_, schema)| schema);
        reachable(schemas, &self.definitions).into_iter().map(str::to_owned).collect()
    }
}

/// The types that `roots` need, by the names of their documents, and the messages of each method. A root is one message
/// of one method. A type that is both read and written, in different forms, gets two documents: `Name` and
/// `Name.written`.
pub(super) fn merge(
    roots: &[Root],
    read: Schemas,
    written: Schemas,
) -> (JsonDefinitions, BTreeMap<&'static str, Messages>) {
    let read_names = read.types_used(roots, Role::is_read);
    let written_names = written.types_used(roots, |role| !role.is_read());
    let both = read_names.intersection(&written_names);
    let differ = differing(both, &read.definitions, &written.definitions);
    let written_name = |name: &str| {
        if differ.contains(name) { format!("{name}{WRITTEN}") } else { name.to_owned() }
    };
    // A written schema must refer to the written forms of other types.
    let retargeted = |schema| with_references(schema, &|name| format!("{DEFINITIONS}{}", written_name(name)));

    let mut types: JsonDefinitions =
        read.definitions.into_iter().filter(|(name, _)| read_names.contains(name)).collect();
    for (name, schema) in written.definitions {
        if written_names.contains(&name) {
            types.insert(written_name(&name), retargeted(schema));
        }
    }
    let schemas = read.messages.into_iter().zip(written.messages);
    let messages = roots.iter().zip(schemas).map(|(root, (read, written))| {
        let schema = if root.role.is_read() { read } else { retargeted(written) };
        // A message that is only a reference has the document of that type. Any other is named after its method.
        let document = alias(&schema).map_or_else(|| root.document_name(), str::to_owned);
        (root, Message { document, schema })
    });
    (types, by_method(messages))
}

/// The types in `both` whose two schemas differ, or refer to a type whose schemas differ.
fn differing<'a>(
    both: impl Iterator<Item = &'a String>,
    read: &JsonDefinitions,
    written: &JsonDefinitions,
) -> BTreeSet<&'a str> {
    let (mut same, mut differ): (BTreeSet<&str>, _) =
        both.map(String::as_str).partition(|name| read[*name] == written[*name]);
    // Each round follows the references one step further.
    loop {
        let refers_to_one = |name: &&str| references(&read[*name]).iter().any(|used| differ.contains(used));
        let (more, rest): (BTreeSet<&str>, _) = same.into_iter().partition(refers_to_one);
        if more.is_empty() {
            return differ;
        }
        differ.extend(more);
        same = rest;
    }
}

/// Groups messages by method. The roots of a method are in the order of [`Role`].
fn by_method<'a>(messages: impl Iterator<Item = (&'a Root, Message)>) -> BTreeMap<&'static str, Messages> {
    let mut methods = BTreeMap::new();
    let mut messages = messages.peekable();
    while let Some((root, arguments)) = messages.next() {
        let Some((_, reply)) = messages.next() else { break };
        let error = messages.next_if(|(root, _)| root.role == Role::Error).map(|(_, error)| error);
        methods.insert(root.method.name, Messages { arguments, reply, error });
    }
    methods
}
