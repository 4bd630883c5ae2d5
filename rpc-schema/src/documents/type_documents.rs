//! The type documents: for each message and each named type, a JSON Schema that needs no other file.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::catalogue::WRITTEN;
use crate::documents::keywords::{bound_integer, drop_nonstandard, for_each_schema};
use crate::documents::names::{Names, document_names};
use crate::references::{reachable, with_references};
use crate::schema::{DEFINITIONS, ROOT};
use crate::{Catalogue, Message};

/// The dialect of every type document.
const DIALECT: &str = "https://json-schema.org/draft/2020-12/schema";

impl Catalogue {
    /// The type document `name`: JSON Schema 2020-12 that contains all definitions it refers to. Each integer has the
    /// bounds of its Rust type.
    pub fn type_document(&self, name: &str) -> Option<Value> {
        let mut document = self.derived_document(name)?;
        for_each_schema(&mut document, bound_integer);
        Some(if self.is_public { self.in_public_form(document, name) } else { document })
    }

    /// The schema of `message` as a document of its own, as [`Catalogue::type_document`] gives it.
    pub fn message_document(&self, message: &Message) -> Value {
        self.type_document(&message.document).expect("every message has a document")
    }

    /// The schema `name` as its type has written it, with the definitions that it refers to. References to itself
    /// become `#`.
    pub(crate) fn derived_document(&self, name: &str) -> Option<Value> {
        let schema = self.json_schema(name)?;
        let mut needed = reachable([schema], self.types());
        needed.remove(name);
        let target = |other: &str| if other == name { ROOT.to_owned() } else { format!("{DEFINITIONS}{other}") };
        let retargeted = |schema: &Value| with_references(schema.clone(), &target);

        let mut document = Map::new();
        document.insert("$schema".to_owned(), json!(DIALECT));
        document.insert("title".to_owned(), json!(self.title_of(name)));
        document.extend(keywords_of(retargeted(schema)));
        if !needed.is_empty() {
            let definitions = needed.into_iter().map(|name| (name.to_owned(), retargeted(&self.types()[name])));
            document.insert("$defs".to_owned(), Value::Object(definitions.collect()));
        }
        Some(Value::Object(document))
    }

    /// `get.reply`, a message without a named type, is "The reply of get". `Name.written` is just "Name".
    fn title_of(&self, name: &str) -> String {
        match name.rsplit_once('.') {
            Some((method, role)) if !self.types().contains_key(name) => format!("The {role} of {method}"),
            _ => name.strip_suffix(WRITTEN).unwrap_or(name).to_owned(),
        }
    }

    /// Generators name a type after its `title`, and strict validators refuse what the standard does not define.
    fn in_public_form(&self, document: Value, name: &str) -> Value {
        let identifiers: BTreeMap<&str, String> = document_names(&self.document_names(), &mut Names::without(&[]));
        let identifier = |name: &str| identifiers.get(name).map_or(name, String::as_str).to_owned();
        let mut document = with_references(document, &|name| format!("{DEFINITIONS}{}", identifier(name)));
        for_each_schema(&mut document, drop_nonstandard);
        document["title"] = json!(identifier(name));
        if let Some(Value::Object(definitions)) = document.get_mut("$defs") {
            for (name, schema) in std::mem::take(definitions) {
                let mut keywords = keywords_of(schema);
                keywords.shift_insert(0, "title".to_owned(), json!(identifier(&name)));
                definitions.insert(identifier(&name), Value::Object(keywords));
            }
        }
        document
    }
}

/// A schema as an object, so that it can take further keywords.
fn keywords_of(schema: Value) -> Map<String, Value> {
    match schema {
        Value::Object(keywords) => keywords,
        // The schema `false` allows nothing, which is "not anything".
        Value::Bool(false) => Map::from_iter([("not".to_owned(), json!({}))]),
        // The schema `true` allows everything, and so does an object that says nothing.
        _ => Map::new(),
    }
}
