//! From JSON Schema to Python types.
//!
//! Python has neither intersections nor types of objects without a name. So each combination of flattened parts becomes
//! a `TypedDict` of its own, which is named after its place: `JobEventAdded` for the variant `added` of `JobEvent`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::hint::Hint;
use super::names;
use super::text::{docstring, list, string};
use crate::Catalogue;
use crate::catalogue::{WRITTEN, pascal};
use crate::documents::names::Names;
use crate::schema::shape::flatten;
use crate::schema::{ArrayValidation, Definitions, Schema, Type};

/// How many schemas of one document get a type. The others are `Any`. Flattened enums multiply.
const SCHEMAS_MAX: usize = 4_096;

/// How deep schemas without a name may be nested. A flattened part may contain itself.
const DEPTH_MAX: usize = 16;

/// The types of a module.
pub(super) struct Types<'a> {
    definitions: &'a Definitions,
    pub(super) names: Names,
    /// By the names of their type documents.
    documents: BTreeMap<&'a str, Hint>,
    /// The exception for each document that is the error of a method.
    exceptions: BTreeMap<&'a str, String>,
    dicts: BTreeMap<String, TypedDict>,
    aliases: Vec<Alias>,
    schemas_left: usize,
    depth: usize,
}

struct TypedDict {
    docs: String,
    fields: Vec<Field>,
    /// Whether it has no other keys, so that `"added" in event` tells a type checker the variant.
    is_closed: bool,
}

pub(super) struct Field {
    pub(super) name: String,
    hint: Hint,
    /// A class whose values the client converts for this field.
    converted: Option<&'static str>,
    pub(super) is_required: bool,
    pub(super) docs: String,
}

struct Alias {
    name: String,
    hint: Hint,
    docs: String,
}

impl<'a> Types<'a> {
    pub(super) fn new(catalogue: &'a Catalogue) -> Self {
        let mut types = Self {
            definitions: catalogue.definitions(),
            names: names::for_types(),
            documents: BTreeMap::new(),
            exceptions: BTreeMap::new(),
            dicts: BTreeMap::new(),
            aliases: Vec::new(),
            schemas_left: 0,
            depth: 0,
        };
        for (document, name) in types.name_documents(catalogue) {
            let schema = &catalogue.definitions()[document];
            types.schemas_left = SCHEMAS_MAX;
            let flat = flatten(schema, types.definitions);
            if is_struct(&flat) {
                types.add_dict(name, &flat, docs(schema));
                continue;
            }
            let hint = types.hint(schema, &name);
            if catalogue.types().contains_key(document) {
                types.aliases.push(Alias { name, hint, docs: docs(schema) });
            } else {
                // Nothing refers to a message such as `jobs.add.reply`, and `int` says more than a name.
                types.documents.insert(document, hint);
            }
        }
        types
    }

    /// Names all documents before any part of one, so that a Rust type keeps its name in a clash.
    fn name_documents(&mut self, catalogue: &'a Catalogue) -> Vec<(&'a str, String)> {
        let class = |name: &str| names::class(&if name.contains('.') { pascal(name) } else { name.to_owned() });
        for (_, method) in catalogue.methods() {
            let Some(error) = &catalogue.messages(method).error else { continue };
            let name = class(error.document.strip_suffix(WRITTEN).unwrap_or(&error.document));
            self.exceptions.entry(&error.document).or_insert_with(|| self.names.claim(&name));
        }
        let mut documents = Vec::from_iter(catalogue.document_names());
        documents.sort_by_key(|document| document.contains('.'));
        let mut named = Vec::new();
        for document in documents {
            let name = match self.exceptions.get(document) {
                Some(exception) => self.names.claim(&format!("{exception}Value")),
                None => self.names.claim(&class(document)),
            };
            self.documents.insert(document, Hint::Declared(name.clone()));
            named.push((document, name));
        }
        named
    }

    pub(super) fn of_document(&self, document: &str) -> Hint {
        self.documents.get(document).cloned().unwrap_or(Hint::Any)
    }

    pub(super) fn exception(&self, document: &str) -> &str {
        &self.exceptions[document]
    }

    /// The fields of a document, if it is an object with only named ones.
    pub(super) fn fields(&self, document: &str) -> Option<&[Field]> {
        let Hint::Declared(name) = self.documents.get(document)? else { return None };
        Some(&self.dicts.get(name)?.fields)
    }

    /// The type for `schema`. An object in it is declared under the name `place`, or one that begins with that.
    fn hint(&mut self, schema: &Schema, place: &str) -> Hint {
        let is_combined = schema.has_own_rules() || !schema.all_of.is_empty() || !schema.alternatives.is_empty();
        if !is_combined {
            return schema.reference.as_ref().map_or(Hint::Any, |document| self.of_document(document));
        }
        if self.schemas_left == 0 || self.depth == DEPTH_MAX {
            return Hint::Any;
        }
        self.schemas_left -= 1;
        self.depth += 1;
        let flat = Schema { description: schema.description.clone(), ..flatten(schema, self.definitions) };
        let hint = if !flat.values.is_empty() {
            Hint::union(flat.values.iter().map(literal))
        } else if !flat.alternatives.is_empty() {
            self.alternatives(flat, place)
        } else {
            Hint::union(flat.implied_types().into_iter().map(|kind| self.of_kind(&flat, kind, place)))
        };
        self.depth -= 1;
        hint
    }

    /// The union of the first group of alternatives, each together with the rest of the schema.
    fn alternatives(&mut self, mut rest: Schema, place: &str) -> Hint {
        let group = rest.alternatives.remove(0);
        let has_rest = rest.has_own_rules() || !rest.alternatives.is_empty();
        let mut hints = Vec::new();
        for (index, mut alternative) in group.schemas.into_iter().enumerate() {
            let variant = variant_name(&alternative).map_or_else(|| format!("Variant{}", index + 1), pascal);
            if has_rest {
                alternative.all_of.push(rest.clone());
            }
            if !flatten(&alternative, self.definitions).is_false {
                hints.push(self.hint(&alternative, &format!("{place}{variant}")));
            }
        }
        Hint::union(hints)
    }

    fn of_kind(&mut self, flat: &Schema, kind: Type, place: &str) -> Hint {
        match kind {
            Type::Null => Hint::None,
            Type::Boolean => Hint::plain("bool"),
            Type::Number => Hint::plain("float"),
            Type::Integer => Hint::plain("int"),
            Type::String => Hint::plain("str"),
            Type::Array => self.array(&flat.array, &format!("{place}Item")),
            Type::Object if flat.object.is_open() => Hint::dict(self.map_value(flat, &format!("{place}Value"))),
            Type::Object => {
                let name = self.names.claim(place);
                self.add_dict(name.clone(), flat, docs(flat));
                Hint::Declared(name)
            }
        }
    }

    fn array(&mut self, array: &ArrayValidation, place: &str) -> Hint {
        if array.prefix_items.is_empty() {
            return Hint::list(array.items.as_ref().map_or(Hint::Any, |items| self.hint(items, place)));
        }
        let length = array.prefix_items.len() as u64;
        if array.count.min != length || array.count.max != Some(length) {
            return Hint::list(Hint::Any);
        }
        Hint::Standard("tuple", array.prefix_items.iter().map(|item| self.hint(item, place)).collect())
    }

    /// The type of the values of an open object. A `TypedDict` cannot have named keys beside further ones.
    fn map_value(&mut self, flat: &Schema, place: &str) -> Hint {
        let object = &flat.object;
        if !object.properties.is_empty() {
            return Hint::Any;
        }
        let schemas = object.map_values().filter(|values| !values.is_false);
        Hint::union(schemas.map(|values| self.hint(values, place)))
    }

    fn add_dict(&mut self, name: String, flat: &Schema, docs: String) {
        let mut fields = Vec::new();
        for (key, schema) in &flat.object.properties {
            // The only field of a variant has the name of that variant.
            let part = pascal(key);
            let place = if name.ends_with(&part) { format!("{name}Fields") } else { format!("{name}{part}") };
            let hint = self.hint(schema, &place);
            let is_required = flat.object.is_required(key);
            let converted = converted_class(&flatten(schema, self.definitions));
            fields.push(Field { name: key.clone(), hint, converted, is_required, docs: self::docs(schema) });
        }
        let is_closed = flat.object.additional_properties.as_ref().is_some_and(|others| others.is_false);
        self.dicts.insert(name, TypedDict { docs, fields, is_closed });
    }

    pub(super) fn declared_names(&self) -> impl Iterator<Item = &str> {
        let aliases = self.aliases.iter().map(|alias| &alias.name);
        self.dicts.keys().chain(aliases).chain(self.exceptions.values()).map(String::as_str)
    }

    /// The source of each type, in an order in which Python can run it.
    pub(super) fn into_declarations(mut self) -> Vec<String> {
        let mut blocks: Vec<_> = self.dicts.iter().map(|(name, dict)| dict.declaration(name)).collect();
        // Unlike the types of fields, an alias is evaluated at once. In a cycle, it is written as a string instead.
        while !self.aliases.is_empty() {
            let is_ready = |alias: &Alias| !self.aliases.iter().any(|later| alias.hint.mentions(&later.name));
            let Some(next) = self.aliases.iter().position(is_ready) else { break };
            let alias = self.aliases.remove(next);
            blocks.push(alias.declaration(&alias.hint.text()));
        }
        blocks.extend(self.aliases.iter().map(|alias| alias.declaration(&string(&alias.hint.text()))));
        for (document, exception) in &self.exceptions {
            let docs = docstring(&self.definitions[*document].description, "    ");
            let value = self.of_document(document).text();
            blocks.push(format!("class {exception}(RpcError):\n{docs}    error: {value}\n"));
        }
        blocks
    }
}

impl Alias {
    fn declaration(&self, value: &str) -> String {
        format!("{}: TypeAlias = {value}\n{}", self.name, docstring(&self.docs, ""))
    }
}

impl TypedDict {
    /// A class, or a call of `TypedDict` if a key cannot be the name of a field.
    fn declaration(&self, name: &str) -> String {
        if !self.fields.iter().all(|field| names::can_be_field(&field.name)) {
            let entry = |field: &Field| format!("{}: {}", string(&field.name), field.annotation(string));
            let entries: Vec<_> = self.fields.iter().map(entry).collect();
            let mut docs = format!("{}\n", self.docs);
            for field in self.fields.iter().filter(|field| !field.docs.is_empty()) {
                docs += &format!("\n- `{}`: {}", field.name, field.docs);
            }
            return list("", &format!("{name} = TypedDict(\"{name}\", {{"), &entries, "})") + &docstring(&docs, "");
        }
        let mut body = docstring(&self.docs, "    ");
        if !body.is_empty() && !self.fields.is_empty() {
            body += "\n";
        }
        for field in &self.fields {
            body += &format!("    {}: {}\n", field.name, field.annotation(str::to_owned));
            body += &docstring(&field.docs, "    ");
        }
        let body = if body.is_empty() { "    pass\n" } else { &body };
        let decorator = if self.is_closed { "@final\n" } else { "" };
        format!("{decorator}class {name}(TypedDict):\n{body}")
    }
}

impl Field {
    /// The type of this field as a keyword argument, in a method that may be able to send bytes.
    pub(super) fn parameter_hint(&self, sends_bytes: bool) -> Hint {
        match self.converted {
            Some(class) if sends_bytes || class != "bytes" => Hint::union([self.hint.clone(), Hint::plain(class)]),
            Some(_) | None => self.hint.clone(),
        }
    }

    /// `write` may put the type in quotes.
    fn annotation(&self, write: fn(&str) -> String) -> String {
        let hint = write(&self.hint.text());
        if self.is_required { hint } else { format!("NotRequired[{hint}]") }
    }
}

/// The class that the runtime's `_encode` turns into a value of this schema.
fn converted_class(flat: &Schema) -> Option<&'static str> {
    let has_byte_items = flat.array.items.as_deref().is_some_and(Schema::is_byte);
    if has_byte_items || flat.string.content_encoding.as_deref() == Some("base64") {
        return Some("bytes");
    }
    match flat.format.as_deref()? {
        "uuid" => Some("_UUID"),
        "date" => Some("_Date"),
        "date-time" | "partial-date-time" => Some("_Datetime"),
        _ => None,
    }
}

/// Whether a schema is one object with only named fields.
fn is_struct(flat: &Schema) -> bool {
    let has_choices = !flat.alternatives.is_empty() || !flat.values.is_empty();
    flat.implied_types() == [Type::Object] && !flat.object.is_open() && !has_choices
}

/// The name of an enum's variant: the value of its tag, or else the name of its only field.
fn variant_name(variant: &Schema) -> Option<&str> {
    let fields = &variant.object.properties;
    for (_, field) in fields {
        if let [Value::String(tag)] = &field.values[..] {
            return Some(tag);
        }
    }
    if let [(name, _)] = &fields[..] { Some(name) } else { None }
}

/// The type of one value. `Literal` takes neither floats nor collections.
fn literal(value: &Value) -> Hint {
    let source = match value {
        Value::Null => return Hint::None,
        Value::Array(_) => return Hint::list(Hint::Any),
        Value::Object(_) => return Hint::dict(Hint::Any),
        Value::Number(number) if number.is_f64() => return Hint::plain("float"),
        Value::Number(number) => number.to_string(),
        Value::Bool(true) => "True".to_owned(),
        Value::Bool(false) => "False".to_owned(),
        Value::String(text) => string(text),
    };
    Hint::Literal(vec![source])
}

/// The description of a schema, with those of its single values, which have no other place.
fn docs(schema: &Schema) -> String {
    let mut docs = schema.description.clone();
    if let Some(default) = schema.default.as_ref().filter(|default| !default.is_null()) {
        docs += &format!(" The default is `{default}`.");
    }
    if schema.is_deprecated {
        docs += " Deprecated.";
    }
    docs += "\n";
    for variant in schema.alternatives.iter().flat_map(|group| &group.schemas) {
        if let [value] = &variant.values[..]
            && !variant.description.is_empty()
        {
            docs += &format!("\n- `{value}`: {}", variant.description);
        }
    }
    docs.trim().to_owned()
}
