//! What the JSON of a service is in Protobuf, as plain data.

use std::collections::BTreeMap;
use std::fmt;

use super::names::default_json_name;
use crate::{MethodDescriptor, ServiceDescriptor};

/// A place where Protobuf has no type for exactly the JSON of a service. The `.proto` file has a type for all JSON of
/// that kind instead, so clients can send and read everything, but must know its structure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtoGap {
    /// The message or the field, such as `Order.details`.
    pub place: String,
    /// What the JSON is, in a few words.
    pub lost: String,
    /// The type in the file, such as `google.protobuf.Value`.
    pub stand_in: &'static str,
}

impl fmt::Display for ProtoGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} ({})", self.place, self.stand_in, self.lost)
    }
}

/// One service. It depends on no other, so that a client and a server agree whatever else they have.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Table {
    /// The trait.
    pub service: &'static ServiceDescriptor,
    /// Such as `shop.v1`.
    pub package: String,
    /// The name of the service in its package.
    pub name: String,
    /// In the order of the trait.
    pub methods: Vec<Method>,
    /// The messages and enums, which refer to each other by their places here.
    pub types: Vec<Type>,
    /// The places that allow any JSON, although their schemas say more.
    pub gaps: Vec<ProtoGap>,
    /// The fields whose numbers are neither explicit nor in a file.
    pub unrecorded: Vec<String>,
}

/// A method, with the places of its messages among the types.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Method {
    /// The method of the trait.
    pub descriptor: &'static MethodDescriptor,
    /// Its name in paths, and then those of its aliases.
    pub names: Vec<String>,
    /// The arguments.
    pub request: usize,
    /// The reply, or an item of it.
    pub response: usize,
    /// The method's own error.
    pub error: Option<usize>,
}

/// A message or an enum.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Type {
    /// Its name in its package. Protobuf's own types have their full names.
    pub name: String,
    /// The doc comment.
    pub docs: String,
    /// What it is in JSON.
    pub form: Form,
    /// Whether a value has only one of the fields.
    pub is_oneof: bool,
    /// Whether a request with an unknown field is refused.
    pub denies_unknown: bool,
    /// Whether a request in JSON is refused for an unknown field that is probably a mistake.
    pub refuses_typos: bool,
    /// The fields, or the values of an enum, in the order of their numbers.
    pub fields: Vec<Field>,
    /// The numbers of removed fields, with the keys that they had.
    pub reserved: BTreeMap<u32, String>,
    /// The name of 0 in an enum that has no variant with that number.
    pub unspecified: Option<String>,
}

/// What a message or an enum is in JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Form {
    /// An object with the keys of the fields.
    Object,
    /// A list of the fields.
    Tuple,
    /// The only field itself.
    Value,
    /// `null`.
    Unit,
    /// An object whose only key names the variant, or the name alone.
    Keyed,
    /// The object of the variant, with its name under this key.
    Tagged(String),
    /// The variant itself, which its type of JSON tells from the others.
    Untagged,
    /// The key of a value. An open enum also reads values that it does not know.
    Enum {
        /// Whether it is open.
        is_open: bool,
    },
}

/// A field of a message, or a value of an enum.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Field {
    /// Its name in JSON.
    pub key: String,
    /// That name as JSON, with its quotes.
    pub quoted_key: String,
    /// Further names in JSON.
    pub aliases: Vec<String>,
    /// Its name in Protobuf.
    pub name: String,
    /// Its number.
    pub number: u32,
    /// How many elements it has.
    pub label: Label,
    /// Their type.
    pub element: Element,
    /// Whether the JSON has it even if the binary message lacks it.
    pub is_required: bool,
    /// Whether `null` means that it is absent.
    pub is_nullable: bool,
    /// Whether it is a variant whose JSON is its name alone.
    pub is_bare: bool,
    /// The doc comment.
    pub docs: String,
    /// Whether it is deprecated.
    pub is_deprecated: bool,
    /// The number that the source gives it.
    pub(super) explicit: Option<serde_json::Value>,
}

/// How many elements a field has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Label {
    /// One. A scalar that is zero is not sent.
    Single,
    /// One or none.
    Optional,
    /// A list.
    Repeated,
    /// A map with such keys.
    Map(Element),
}

/// A type in Protobuf, and what it is in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Element {
    /// `bool`.
    Bool,
    /// An integer.
    Integer(Integer),
    /// An integer that is a string in JSON.
    Quoted(Integer),
    /// `float`.
    Float,
    /// `double`.
    Double,
    /// A `double` that stands for any number. Whole ones are integers in JSON.
    Number,
    /// `google.protobuf.NullValue`.
    Null,
    /// `string`.
    String,
    /// `bytes`, as a base64 string.
    Base64,
    /// `bytes`, as a list of numbers.
    ByteList,
    /// A `string` with the digits of an integer of 128 bits.
    Decimal,
    /// A `string` with the text of any JSON.
    Json,
    /// The enum at this place among the types.
    Enum(usize),
    /// The message at this place.
    Message(usize),
}

/// Protobuf's integers, by their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Integer {
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
}

impl Integer {
    /// In the order of the variants, because [`Element::name`] uses those as indexes.
    pub(super) const ALL: [(Self, &str); 10] = [
        (Self::Int32, "int32"),
        (Self::Int64, "int64"),
        (Self::Uint32, "uint32"),
        (Self::Uint64, "uint64"),
        (Self::Sint32, "sint32"),
        (Self::Sint64, "sint64"),
        (Self::Fixed32, "fixed32"),
        (Self::Fixed64, "fixed64"),
        (Self::Sfixed32, "sfixed32"),
        (Self::Sfixed64, "sfixed64"),
    ];

    /// Whether it has 64 bits.
    pub fn is_wide(self) -> bool {
        matches!(self, Self::Int64 | Self::Uint64 | Self::Sint64 | Self::Fixed64 | Self::Sfixed64)
    }

    /// Whether it can be negative.
    pub fn is_signed(self) -> bool {
        !matches!(self, Self::Uint32 | Self::Uint64 | Self::Fixed32 | Self::Fixed64)
    }
}

impl Element {
    /// The name of the type in a `.proto` file.
    pub fn name(self, types: &[Type]) -> &str {
        match self {
            Self::Bool => "bool",
            Self::Integer(integer) | Self::Quoted(integer) => Integer::ALL[integer as usize].1,
            Self::Float => "float",
            Self::Double | Self::Number => "double",
            Self::Null => "google.protobuf.NullValue",
            Self::String | Self::Decimal | Self::Json => "string",
            Self::Base64 | Self::ByteList => "bytes",
            Self::Enum(at) | Self::Message(at) => &types[at].name,
        }
    }
}

impl Field {
    /// A single field that may be absent from the JSON, and has no number yet.
    pub(super) fn new(key: &str, element: Element) -> Self {
        Self {
            key: key.to_owned(),
            quoted_key: serde_json::Value::from(key).to_string(),
            aliases: Vec::new(),
            name: String::new(),
            number: 0,
            label: Label::Single,
            element,
            is_required: false,
            is_nullable: false,
            is_bare: false,
            docs: String::new(),
            is_deprecated: false,
            explicit: None,
        }
    }

    /// Its name in Protobuf's JSON.
    pub fn json_name(&self) -> String {
        default_json_name(&self.name)
    }
}

impl Type {
    pub(super) fn new(name: String, form: Form) -> Self {
        Self {
            name,
            docs: String::new(),
            is_oneof: matches!(form, Form::Keyed | Form::Tagged(_) | Form::Untagged),
            form,
            denies_unknown: false,
            refuses_typos: false,
            fields: Vec::new(),
            reserved: BTreeMap::new(),
            unspecified: None,
        }
    }

    /// Whether it is one of `google/protobuf/struct.proto`.
    pub fn is_imported(&self) -> bool {
        self.name.contains('.')
    }

    /// Whether it is an enum, and not a message.
    pub fn is_enum(&self) -> bool {
        matches!(self.form, Form::Enum { .. })
    }

    /// The same type with the JSON that Protobuf defines for it (ProtoJSON): keys in camel case, 64-bit integers as
    /// strings, bytes as base64. A field's other names become aliases. `types` are all types of the table.
    fn in_proto_json(&self, types: &[Self]) -> Self {
        let field = |field: &Field| {
            let element = match field.element {
                Element::Integer(integer) if integer.is_wide() => Element::Quoted(integer),
                Element::ByteList => Element::Base64,
                Element::Decimal | Element::Json => Element::String,
                other => other,
            };
            let key = if self.is_enum() { field.name.clone() } else { field.json_name() };
            // In ProtoJSON, `null` means that a field is absent, except in one `google.protobuf.Value`, which holds it.
            let is_any_json = matches!(element, Element::Message(at) if types[at].form == Form::Untagged);
            let holds_null = is_any_json && matches!(field.label, Label::Single | Label::Optional);
            Field {
                aliases: [&field.name, &field.key].into_iter().chain(&field.aliases).cloned().collect(),
                number: field.number,
                label: field.label,
                is_nullable: !holds_null,
                ..Field::new(&key, element)
            }
        };
        // ProtoJSON also has a name for the 0 of an enum that has no such variant.
        let unspecified = self.unspecified.iter().map(|name| Field::new(name, Element::Null));
        Self {
            form: if self.is_enum() { self.form.clone() } else { Form::Object },
            fields: unspecified.chain(self.fields.iter().map(field)).collect(),
            ..self.clone()
        }
    }
}

impl Table {
    /// The full name of the service, such as `shop.v1.Shop`.
    pub fn path(&self) -> String {
        format!("{}.{}", self.package, self.name)
    }

    /// The types with the JSON that Protobuf defines for them ([ProtoJSON]), in place of that of the service.
    ///
    /// [ProtoJSON]: https://protobuf.dev/programming-guides/json
    pub fn types_in_proto_json(&self) -> Vec<Type> {
        let converted = |own: &Type| if own.is_imported() { own.clone() } else { own.in_proto_json(&self.types) };
        self.types.iter().map(converted).collect()
    }
}
