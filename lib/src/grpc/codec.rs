//! The transcoder between binary Protobuf and JSON. It follows the table of a service, and builds no tree.

mod to_binary;
mod to_json;

use std::fmt;

use prost::encoding::WireType;
use traitwire_schema::grpc::{Element, Field, Integer, Label, Type};

/// How deep messages may be nested, as in Protobuf's own libraries.
const DEPTH_MAX: usize = 100;

/// From this length on, the path in a mistake leaves out the outer fields.
const PATH_BYTES: usize = 60;

/// Transcodes the messages of one service, each known by its index among the types.
#[derive(Debug)]
pub struct Codec(Vec<Type>);

/// What a message is for. Only requests are refused for unknown or duplicate fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Arguments.
    Request,
    /// A reply or an error.
    Reply,
}

/// Why a message cannot be transcoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// It is not valid for its type.
    Invalid {
        /// The fields that lead to the place, separated by dots.
        path: String,
        /// What is wrong there.
        why: String,
        /// Whether it breaks the rules of Protobuf or gzip, and not only those of its Rust type.
        is_damaged: bool,
    },
    /// It expands beyond the limit.
    TooLarge,
}

impl Codec {
    /// A codec for these types.
    pub fn new(types: Vec<Type>) -> Self {
        Self(types)
    }

    /// The JSON of a binary message.
    ///
    /// # Errors
    /// If the message is invalid, or its JSON has more than `max_bytes`.
    pub fn to_json(&self, message: usize, binary: &[u8], role: Role, max_bytes: usize) -> Result<Vec<u8>, Mistake> {
        to_json::transcode(&self.0, message, binary, role, max_bytes)
    }

    /// Appends the binary form of a message to `out`.
    ///
    /// # Errors
    /// If the JSON does not fit the message. Then `out` has a part of it.
    pub fn to_binary(&self, message: usize, json: &[u8], role: Role, out: &mut Vec<u8>) -> Result<(), Mistake> {
        to_binary::transcode(&self.0, message, json, role, out)
    }
}

impl Mistake {
    #[cold]
    pub(crate) fn invalid(why: impl fmt::Display) -> Self {
        Self::Invalid { path: String::new(), why: why.to_string(), is_damaged: false }
    }

    #[cold]
    pub(crate) fn damaged(why: impl fmt::Display) -> Self {
        Self::Invalid { path: String::new(), why: why.to_string(), is_damaged: true }
    }

    /// Puts the field `name` before the path of the mistake: `city` becomes `address.city`. A path that is too long
    /// gets `...` instead, once.
    #[cold]
    fn within(mut self, name: &str) -> Self {
        match &mut self {
            Self::Invalid { path, .. } if path.is_empty() => path.push_str(name),
            Self::Invalid { path, .. } if path.len() < PATH_BYTES => *path = format!("{name}.{path}"),
            Self::Invalid { path, .. } if !path.starts_with('.') => path.insert_str(0, "..."),
            Self::Invalid { .. } | Self::TooLarge => {}
        }
        self
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid { path, why, .. } if path.is_empty() => f.write_str(why),
            Self::Invalid { path, why, .. } => write!(f, "`{path}`: {why}"),
            Self::TooLarge => f.write_str("it is too large"),
        }
    }
}

/// Whether a field can have this wire type. With any other, Protobuf takes it for an unknown field.
fn accepts(field: &Field, found: WireType) -> bool {
    match field.label {
        Label::Map(_) => found == WireType::LengthDelimited,
        // A list of numbers may be packed.
        Label::Repeated if found == WireType::LengthDelimited => true,
        Label::Repeated | Label::Single | Label::Optional => found == wire_type(field.element),
    }
}

fn wire_type(element: Element) -> WireType {
    match element {
        Element::Integer(integer) | Element::Quoted(integer) => match integer {
            Integer::Fixed32 | Integer::Sfixed32 => WireType::ThirtyTwoBit,
            Integer::Fixed64 | Integer::Sfixed64 => WireType::SixtyFourBit,
            _ => WireType::Varint,
        },
        Element::Bool | Element::Null | Element::Enum(_) => WireType::Varint,
        Element::Float => WireType::ThirtyTwoBit,
        Element::Double | Element::Number => WireType::SixtyFourBit,
        Element::String | Element::Base64 | Element::ByteList => WireType::LengthDelimited,
        Element::Decimal | Element::Json | Element::Message(_) => WireType::LengthDelimited,
    }
}
