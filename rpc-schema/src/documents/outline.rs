//! A schema as people read it: its fields, its alternatives, and everything else in a few words.

use std::fmt::Display;

use serde_json::Value;

use crate::arguments::Fields;
use crate::schema::{Count, Definitions, Piece, Schema, format_range, pieces, type_text};
use crate::{Catalogue, Message};

/// The parts of a schema that documents show.
pub(crate) struct Outline<'a> {
    pub(crate) docs: &'a str,
    /// The named fields, in the order of declaration.
    pub(crate) fields: Vec<Field<'a>>,
    /// The schemas or values of which a value matches one.
    pub(crate) alternatives: Vec<Alternative<'a>>,
    /// The type in words, unless fields and alternatives say it all.
    pub(crate) whole: Option<Vec<Piece<'a>>>,
}

/// A field of an object.
pub(crate) struct Field<'a> {
    pub(crate) name: &'a str,
    pub(crate) is_required: bool,
    pub(crate) is_deprecated: bool,
    pub(crate) pieces: Vec<Piece<'a>>,
    pub(crate) docs: &'a str,
    /// Bounds, lengths and the default, each in a few words.
    pub(crate) notes: Vec<String>,
}

/// One of several schemas or values.
pub(crate) struct Alternative<'a> {
    pub(crate) pieces: Vec<Piece<'a>>,
    pub(crate) docs: &'a str,
}

impl<'a> Outline<'a> {
    pub(crate) fn new(schema: &'a Schema, definitions: &'a Definitions) -> Self {
        let fields = Fields::new(schema, definitions);
        let fields = fields.iter().flat_map(|fields| {
            fields.properties.iter().map(|(name, schema)| Field {
                name,
                is_required: fields.is_required(name),
                is_deprecated: schema.is_deprecated,
                pieces: pieces(schema),
                docs: &schema.description,
                notes: notes(schema),
            })
        });
        let fields: Vec<Field<'a>> = fields.collect();
        let mut alternatives = Vec::new();
        collect_alternatives(schema, &mut alternatives);
        let is_complete = !(fields.is_empty() && alternatives.is_empty()) && schema.object.others().is_none();
        let whole = (!is_complete).then(|| pieces(schema));
        Self { docs: &schema.resolved(definitions).description, fields, alternatives, whole }
    }
}

impl Catalogue {
    /// The outline of a message. If its type has a name, the section of that type lists the alternatives.
    pub(crate) fn message_outline<'a>(&'a self, message: &'a Message) -> Outline<'a> {
        let mut outline = Outline::new(&self.definitions()[&message.document], self.definitions());
        if self.types().contains_key(&message.document) {
            outline.alternatives.clear();
            outline.whole = outline.fields.is_empty().then(|| vec![Piece::Type(&message.document)]);
        }
        outline
    }

    /// The type of a message in words.
    pub(crate) fn message_type(&self, message: &Message) -> String {
        let is_named = self.types().contains_key(&message.document);
        if is_named { message.document.clone() } else { type_text(&self.definitions()[&message.document]) }
    }
}

fn collect_alternatives<'a>(schema: &'a Schema, alternatives: &mut Vec<Alternative<'a>>) {
    for schema in schema.alternatives.iter().flat_map(|alternatives| &alternatives.schemas) {
        let docs = &schema.description;
        match &schema.values[..] {
            [] => alternatives.push(Alternative { pieces: pieces(schema), docs }),
            values => alternatives.extend(values.iter().map(|value| alternative(value, docs))),
        }
    }
    if schema.values.len() > 1 {
        alternatives.extend(schema.values.iter().map(|value| alternative(value, "")));
    }
    for part in &schema.all_of {
        collect_alternatives(part, alternatives);
    }
}

fn alternative<'a>(value: &Value, docs: &'a str) -> Alternative<'a> {
    Alternative { pieces: vec![Piece::Text(value.to_string())], docs }
}

/// Bounds, lengths and the default of a schema, each in a few words.
fn notes(schema: &Schema) -> Vec<String> {
    let mut notes = Vec::new();
    notes.extend(schema.format.clone());
    let (min, max) = (schema.number.minimum.as_ref(), schema.number.maximum.as_ref());
    // The format says already that an unsigned integer is at least 0, and everything about one of 8 or 16 bits.
    let min = min.filter(|min| min.as_u64() != Some(0) || max.is_some());
    let is_small = schema.format.as_ref().is_some_and(|it| format_range(it).1.is_some_and(|max| max <= 1 << 16));
    notes.extend(span(min, max).filter(|_| !is_small));
    let count = |count: Count, unit: &str| (count != Count::default()).then(|| format!("{count} {unit}"));
    notes.extend(count(schema.string.length, if schema.string.counts_bytes { "bytes" } else { "characters" }));
    if schema.array.prefix_items.is_empty() {
        notes.extend(count(schema.array.count, "elements"));
    }
    notes.extend(schema.string.pattern.as_ref().map(|pattern| format!("pattern {}", Value::from(pattern.as_str()))));
    notes.extend(schema.default.as_ref().map(|default| format!("default {default}")));
    notes
}

fn span(min: Option<&impl Display>, max: Option<&impl Display>) -> Option<String> {
    match (min, max) {
        (Some(min), Some(max)) => Some(format!("{min} to {max}")),
        (Some(min), None) => Some(format!("at least {min}")),
        (None, Some(max)) => Some(format!("at most {max}")),
        (None, None) => None,
    }
}
