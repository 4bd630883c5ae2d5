//! How large a value that serde has buffered can become, judged by the schema of its message.
//!
//! Serde decodes flattened structs and untagged or internally tagged enums from a buffer, where no meter sees their
//! types. So each buffered value is charged as the largest type of the message that could be made of it.

use std::collections::HashMap;

use schemars::SchemaGenerator;
use serde_json::{Map, Value};
use traitwire_schema::MethodDescriptor;

/// The size of a number, a pointer, or the tag of an enum.
const WORD_BYTES: usize = 8;

/// The sizes in memory of the largest types in the arguments of a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Widths {
    /// Of all types.
    pub(super) any: usize,
    /// Of the elements of lists and maps that can be made of a scalar, as `Option<Large>` can of null.
    pub(super) scalar: usize,
}

/// What a schema tells about its Rust type.
#[derive(Clone, Copy)]
struct Layout {
    bytes: usize,
    accepts_scalar: bool,
}

/// The layouts of the named types of a message.
struct Layouts<'a> {
    definitions: &'a Map<String, Value>,
    known: HashMap<&'a str, Layout>,
}

impl Widths {
    pub(super) fn of_arguments(method: &MethodDescriptor) -> Self {
        let mut generator = SchemaGenerator::default();
        let root = (method.arguments)(&mut generator);
        Self::of_schema(root.as_value(), generator.definitions())
    }

    fn of_schema(root: &Value, definitions: &Map<String, Value>) -> Self {
        let mut layouts = Layouts { definitions, known: HashMap::new() };
        let mut widths = Self { any: WORD_BYTES, scalar: 0 };
        let named = definitions.iter().map(|(name, schema)| (Some(name), schema));
        let mut unvisited: Vec<_> = named.chain([(None, root)]).collect();
        while let Some((name, schema)) = unvisited.pop() {
            // Without its name, a type that contains itself would count twice.
            let layout = match name {
                Some(name) => layouts.of_named(name),
                None => layouts.of(schema),
            };
            widths.any = widths.any.max(layout.bytes);
            for element in elements(schema) {
                let layout = layouts.of(element);
                if layout.accepts_scalar {
                    widths.scalar = widths.scalar.max(layout.bytes);
                }
            }
            let inner = elements(schema).chain(parts(schema)).chain(variants(schema));
            unvisited.extend(inner.map(|schema| (None, schema)));
        }
        widths
    }
}

impl<'a> Layouts<'a> {
    fn of(&mut self, schema: &'a Value) -> Layout {
        let mut layout = match schema["$ref"].as_str().and_then(|path| path.rsplit('/').next()) {
            Some(name) => self.of_named(name),
            None => own_layout(schema),
        };
        for part in parts(schema) {
            layout.bytes = layout.bytes.saturating_add(self.of(part).bytes);
        }
        let mut widest_variant = 0;
        for variant in variants(schema) {
            let variant = self.of(variant);
            widest_variant = widest_variant.max(variant.bytes.saturating_add(WORD_BYTES));
            layout.accepts_scalar |= variant.accepts_scalar;
        }
        Layout { bytes: layout.bytes.saturating_add(widest_variant), ..layout }
    }

    fn of_named(&mut self, name: &'a str) -> Layout {
        if let Some(layout) = self.known.get(name) {
            return *layout;
        }
        // A type can contain itself only behind a pointer.
        self.known.insert(name, Layout { bytes: WORD_BYTES, accepts_scalar: false });
        let layout = self.of(self.definitions.get(name).unwrap_or(&Value::Bool(true)));
        self.known.insert(name, layout);
        layout
    }
}

/// The layout of a schema without its fields and variants.
fn own_layout(schema: &Value) -> Layout {
    let types: Vec<&str> = match &schema["type"] {
        Value::Array(types) => types.iter().filter_map(Value::as_str).collect(),
        other => other.as_str().into_iter().collect(),
    };
    let is_composed = parts(schema).chain(variants(schema)).next().is_some();
    if types.is_empty() && !is_composed {
        return Layout { bytes: size_of::<Value>(), accepts_scalar: true };
    }
    let bytes_of = |name: &&str| match *name {
        "object" if elements(schema).next().is_none() => 0,
        "object" => size_of::<HashMap<String, ()>>(),
        "array" | "string" => size_of::<String>(),
        _ => WORD_BYTES,
    };
    let accepts_scalar = types.iter().any(|name| !matches!(*name, "object" | "array"));
    Layout { bytes: types.iter().map(bytes_of).sum(), accepts_scalar }
}

/// The schemas of what a value holds in its own memory: its fields, or the members of a tuple.
fn parts(schema: &Value) -> impl Iterator<Item = &Value> {
    let fields = schema["properties"].as_object().into_iter().flat_map(Map::values);
    fields.chain(listed(schema, "prefixItems")).chain(listed(schema, "allOf"))
}

fn variants(schema: &Value) -> impl Iterator<Item = &Value> {
    listed(schema, "anyOf").chain(listed(schema, "oneOf"))
}

/// The schemas of the elements of a list or a map.
fn elements(schema: &Value) -> impl Iterator<Item = &Value> {
    let by_pattern = schema["patternProperties"].as_object().into_iter().flat_map(Map::values);
    let by_keyword = ["items", "additionalProperties", "unevaluatedProperties"].map(|keyword| schema.get(keyword));
    by_keyword.into_iter().flatten().chain(by_pattern).filter(|element| **element != Value::Bool(false))
}

fn listed<'a>(schema: &'a Value, keyword: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    schema[keyword].as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    #![allow(dead_code, reason = "only the schemas and the sizes of these types are used")]
    use std::collections::BTreeMap;

    use schemars::JsonSchema;

    use super::*;

    #[derive(JsonSchema)]
    struct Address {
        street: Option<String>,
        city: String,
        zip: u64,
    }

    #[derive(JsonSchema)]
    struct Person {
        home: Address,
        work: Option<Address>,
        friends: Vec<Person>,
        partner: Option<Box<Person>>,
    }

    fn widths<T: JsonSchema>() -> Widths {
        let mut generator = SchemaGenerator::default();
        let root = generator.subschema_for::<T>();
        Widths::of_schema(root.as_value(), generator.definitions())
    }

    #[test]
    fn a_width_is_at_least_the_size_of_its_type_and_at_most_twice_that() {
        for (name, width, size) in [
            ("a list of structs", widths::<Vec<Address>>().any, size_of::<Address>()),
            ("a recursive struct", widths::<Person>().any, size_of::<Person>()),
            ("null in a list", widths::<Vec<Option<Person>>>().scalar, size_of::<Person>()),
            ("a number in a list", widths::<(Person, Vec<f64>)>().scalar, size_of::<f64>()),
            ("any value in a map", widths::<BTreeMap<String, Value>>().scalar, size_of::<Value>()),
            ("no list of scalars", widths::<Person>().scalar, 0),
        ] {
            assert!((size..=2 * size).contains(&width), "{name}: {width} for {size} bytes");
        }
    }
}
