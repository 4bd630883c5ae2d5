//! The typed model of JSON Schema: the part of it that Rust types have, as schemars writes them. Whatever interprets a
//! schema parses it into a [`Schema`] once and works on that. Code that must keep every keyword, such as the conversion
//! to other dialects, works on the JSON itself, with `references.rs`.

#[cfg(feature = "documents")]
pub(crate) mod bounds;
#[cfg(feature = "documents")]
mod merge;
mod number;
mod parse;
#[cfg(feature = "documents")]
pub(crate) mod shape;
mod words;

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Number, Value};

#[cfg(feature = "documents")]
pub(crate) use number::{Edge, format_range};
pub(crate) use number::{Exact, Range};
pub(crate) use words::type_text;
#[cfg(feature = "documents")]
pub(crate) use words::{Piece, pieces, text};

/// The schemas that others refer to, by name.
pub(crate) type Definitions = BTreeMap<String, Schema>;

/// What references to a definition begin with.
pub(crate) const DEFINITIONS: &str = "#/$defs/";

/// The reference to a document as a whole, and its name among the definitions of [`Schema::parse_document`].
pub(crate) const ROOT: &str = "#";

/// The extension that says what a server counts where it bounds the length of a string: `bytes` of UTF-8 instead of
/// characters, which `minLength` and `maxLength` count. Written `#[schemars(extend("x-length-unit" = "bytes"))]`.
pub(crate) const LENGTH_UNIT: &str = "x-length-unit";

/// A schema. All that it says must hold for a value; one that says nothing allows everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Schema {
    pub(crate) description: String,
    pub(crate) is_deprecated: bool,
    pub(crate) default: Option<Value>,
    pub(crate) examples: Vec<Value>,
    /// Further names under which a field is read (`x-aliases`).
    pub(crate) aliases: Vec<String>,
    /// Whether values that the enum does not list are read too (`x-open-enum`).
    pub(crate) is_open_enum: bool,
    /// The version of its replicated service that a variant needs (`x-since`).
    pub(crate) since: Option<u32>,
    /// How the keys of a table in a state are stored (`x-table-key`).
    pub(crate) key_kind: Option<String>,
    pub(crate) protobuf: Protobuf,

    /// Whether this is the schema `false`, which allows nothing.
    pub(crate) is_false: bool,
    /// The name of the definition that `$ref` leads to.
    pub(crate) reference: Option<String>,
    pub(crate) all_of: Vec<Schema>,
    /// `oneOf` and `anyOf`.
    pub(crate) alternatives: Vec<Alternatives>,
    pub(crate) not: Option<Box<Schema>>,

    pub(crate) types: Vec<Type>,
    /// The values of `enum`, or the one of `const`.
    pub(crate) values: Vec<Value>,
    pub(crate) format: Option<String>,
    pub(crate) number: NumberValidation,
    pub(crate) string: StringValidation,
    pub(crate) array: ArrayValidation,
    pub(crate) object: ObjectValidation,
    /// Keywords that decide what is valid but that not all readers understand, and references out of the document.
    pub(crate) unsupported: BTreeMap<String, Value>,
}

/// What a schema says about its form in gRPC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Protobuf {
    /// The number of a field or a variant (`x-field`).
    pub(crate) number: Option<Value>,
    /// Another scalar type than the usual one (`x-field-type`).
    pub(crate) scalar: Option<String>,
    /// Whether a message refuses unknown fields although the schema does not (`x-unknown-fields`).
    pub(crate) denies_unknown: bool,
}

/// Schemas of which one must hold.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Alternatives {
    pub(crate) schemas: Vec<Schema>,
    /// Whether only one may hold, as `oneOf` demands.
    pub(crate) is_exclusive: bool,
}

/// A type of JSON values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Type {
    Null,
    Boolean,
    Number,
    Integer,
    String,
    Array,
    Object,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct NumberValidation {
    pub(crate) minimum: Option<Number>,
    pub(crate) maximum: Option<Number>,
    pub(crate) exclusive_minimum: Option<Number>,
    pub(crate) exclusive_maximum: Option<Number>,
    pub(crate) multiple_of: Option<Number>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct StringValidation {
    pub(crate) length: Count,
    /// Whether the length is in bytes, by [`LENGTH_UNIT`].
    pub(crate) counts_bytes: bool,
    pub(crate) pattern: Option<String>,
    pub(crate) content_encoding: Option<String>,
    pub(crate) content_media_type: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct ArrayValidation {
    /// The schemas of the first items, which make it a tuple.
    pub(crate) prefix_items: Vec<Schema>,
    /// The schema of the other items.
    pub(crate) items: Option<Box<Schema>>,
    pub(crate) count: Count,
    pub(crate) has_unique_items: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct ObjectValidation {
    /// In the order of declaration.
    pub(crate) properties: Vec<(String, Schema)>,
    pub(crate) required: Vec<String>,
    pub(crate) pattern_properties: Vec<(String, Schema)>,
    pub(crate) additional_properties: Option<Box<Schema>>,
    pub(crate) unevaluated_properties: Option<Box<Schema>>,
    pub(crate) count: Count,
}

/// How many characters, items or fields there may be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Count {
    pub(crate) min: u64,
    pub(crate) max: Option<u64>,
}

impl Schema {
    /// Whether this is a `u8`. A list of them stands for bytes.
    pub(crate) fn is_byte(&self) -> bool {
        self.types == [Type::Integer] && self.format.as_deref() == Some("uint8")
    }

    /// The name of the definition that this schema is, if it is a reference and nothing else.
    pub(crate) fn alias(&self) -> Option<&str> {
        let alias = Self { reference: self.reference.clone(), ..Self::default() };
        if *self == alias { self.reference.as_deref() } else { None }
    }

    /// This schema, or the definition that it is an alias of.
    pub(crate) fn resolved<'a>(&'a self, definitions: &'a Definitions) -> &'a Self {
        let mut schema = self;
        // A chain of aliases that is longer than the number of definitions is a cycle.
        for _ in 0..=definitions.len() {
            let Some(definition) = schema.alias().and_then(|name| definitions.get(name)) else { break };
            schema = definition;
        }
        schema
    }

    /// This schema and those that must hold with it, by `$ref` and `allOf`, each once.
    pub(crate) fn parts<'a>(&'a self, definitions: &'a Definitions) -> Vec<&'a Self> {
        let mut parts = vec![self];
        let mut next = 0;
        while let Some(part) = parts.get(next).copied() {
            let target = part.reference.as_ref().and_then(|name| definitions.get(name));
            for more in target.into_iter().chain(&part.all_of) {
                if !parts.iter().any(|known| std::ptr::eq(*known, more)) {
                    parts.push(more);
                }
            }
            next += 1;
        }
        parts
    }

    /// Whether it says something of values itself, and not only through `$ref`, `allOf`, `anyOf` or `oneOf`.
    pub(crate) fn has_own_rules(&self) -> bool {
        let lists_allowed = !self.types.is_empty() || !self.values.is_empty() || self.format.is_some();
        let may_forbid = self.is_false || self.not.is_some() || !self.unsupported.is_empty();
        if lists_allowed || may_forbid {
            return true;
        }
        let bounds_scalars = self.number != NumberValidation::default() || self.string != StringValidation::default();
        bounds_scalars || self.array != ArrayValidation::default() || self.object != ObjectValidation::default()
    }

    /// The types that it names, or else the one that its keywords are about. Strictly, `properties` without a `type`
    /// also allows every string, but nobody means that.
    pub(crate) fn implied_types(&self) -> Vec<Type> {
        if !self.types.is_empty() {
            return self.types.clone();
        }
        if self.object != ObjectValidation::default() {
            vec![Type::Object]
        } else if self.array != ArrayValidation::default() {
            vec![Type::Array]
        } else if self.string != StringValidation::default() {
            vec![Type::String]
        } else if self.number != NumberValidation::default() {
            vec![Type::Number]
        } else {
            Vec::new()
        }
    }

    /// Whether it allows everything, as `true` and `{}` do.
    pub(crate) fn is_anything(&self) -> bool {
        *self == Self::default()
    }
}

impl ObjectValidation {
    /// Whether it allows fields that it does not name.
    pub(crate) fn is_open(&self) -> bool {
        let others = [&self.additional_properties, &self.unevaluated_properties];
        !self.pattern_properties.is_empty() || others.into_iter().flatten().any(|schema| !schema.is_false)
    }

    /// The schemas of the members that have no fixed name.
    pub(crate) fn map_values(&self) -> impl Iterator<Item = &Schema> {
        let by_pattern = self.pattern_properties.iter().map(|(_, values)| values);
        by_pattern.chain(self.additional_properties.as_deref())
    }

    pub(crate) fn property(&self, name: &str) -> Option<&Schema> {
        self.properties.iter().find(|(known, _)| known == name).map(|(_, schema)| schema)
    }

    pub(crate) fn is_required(&self, name: &str) -> bool {
        self.required.iter().any(|required| required == name)
    }
}

impl Type {
    const ALL: [Self; 7] =
        [Self::Null, Self::Boolean, Self::Number, Self::Integer, Self::String, Self::Array, Self::Object];

    /// The name as schemas write it.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Number => "number",
            Self::Integer => "integer",
            Self::String => "string",
            Self::Array => "array",
            Self::Object => "object",
        }
    }

    /// The narrowest type of `value`.
    pub(crate) fn from_value(value: &Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(_) => Self::Boolean,
            // A number without a fraction is an integer, however it is written (JSON Schema Core, 6.1.1).
            Value::Number(number) if Exact::new(number).is_integer() => Self::Integer,
            Value::Number(_) => Self::Number,
            Value::String(_) => Self::String,
            Value::Array(_) => Self::Array,
            Value::Object(_) => Self::Object,
        }
    }

    pub(crate) fn allows(self, value: &Value) -> bool {
        self == Self::from_value(value) || (self == Self::Number && value.is_number())
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.min, self.max) {
            (0, None) => f.write_str("any number of"),
            (min, None) => write!(f, "at least {min}"),
            (0, Some(max)) => write!(f, "at most {max}"),
            (min, Some(max)) if min == max => write!(f, "{min}"),
            (min, Some(max)) => write!(f, "{min} to {max}"),
        }
    }
}

/// Keeps the first of all equal items, wherever they are.
pub(crate) fn dedup<T: PartialEq>(items: &mut Vec<T>) {
    let mut kept: Vec<T> = Vec::with_capacity(items.len());
    for item in items.drain(..) {
        if !kept.contains(&item) {
            kept.push(item);
        }
    }
    *items = kept;
}
