//! Elements that are not messages. As in Protobuf's JSON, a number can be a string, and a value of an enum a number.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_PAD_INDIFFERENT, URL_SAFE_PAD_INDIFFERENT};
use prost::encoding::WireType;
use serde::Deserialize as _;
use serde::de::{DeserializeSeed, Deserializer, Error, Unexpected, Visitor};
use serde_json::value::RawValue;
use traitwire_schema::grpc::{Element, Integer, Type};

use super::{KeySeed, push_key, push_varint, wire_type};

/// Writes one scalar.
pub(super) struct Scalar<'a> {
    pub(super) types: &'a [Type],
    pub(super) out: &'a mut Vec<u8>,
    pub(super) element: Element,
    /// The number of its field; `None` in a packed list, whose elements have no keys.
    pub(super) number: Option<u32>,
    /// Whether a zero or empty value is left out, as proto3 does for a field that is not `optional`.
    pub(super) skips_zero: bool,
}

impl Scalar<'_> {
    /// Writes a value of at most 64 bits in the wire type of the element.
    fn bits(self, bits: u64) {
        if bits == 0 && self.skips_zero {
            return;
        }
        let wire_type = wire_type(self.element);
        if let Some(number) = self.number {
            push_key(self.out, number, wire_type);
        }
        match wire_type {
            WireType::ThirtyTwoBit => self.out.extend_from_slice(&(bits as u32).to_le_bytes()),
            WireType::SixtyFourBit => self.out.extend_from_slice(&bits.to_le_bytes()),
            _ => push_varint(self.out, bits),
        }
    }

    /// Writes a value that is delimited by its length. Such values are never packed, so they have a number.
    pub(super) fn bytes(self, bytes: &[u8]) {
        if bytes.is_empty() && self.skips_zero {
            return;
        }
        if let Some(number) = self.number {
            push_key(self.out, number, WireType::LengthDelimited);
            push_varint(self.out, bytes.len() as u64);
            self.out.extend_from_slice(bytes);
        }
    }

    /// Writes a whole number as an integer, an enum's value or a double. Fails if it is out of range, or if the element
    /// has another type. A `float` never gets here, because `deserialize` parses it from its text.
    fn integer<E: Error>(self, value: i128) -> Result<(), E> {
        let bits = match self.element {
            Element::Integer(integer) | Element::Quoted(integer) => integer_bits(integer, value),
            Element::Enum(_) => integer_bits(Integer::Int32, value),
            Element::Double => Some((value as f64).to_bits()),
            // A `google.protobuf.Value` has every number as a double, which must not round this one.
            Element::Number if value as f64 as i128 == value => Some((value as f64).to_bits()),
            Element::Number => {
                return Err(E::custom(format_args!("a `google.protobuf.Value` cannot hold {value} exactly")));
            }
            _ => None,
        };
        let Some(bits) = bits else { return Err(E::invalid_value(Unexpected::Other(&value.to_string()), &self)) };
        self.bits(bits);
        Ok(())
    }
}

/// The bits of `value` on the wire; `None` if it is out of range for its type. A wide type has 64 bits, any other 32.
fn integer_bits(integer: Integer, value: i128) -> Option<u64> {
    let fits = match (integer.is_signed(), integer.is_wide()) {
        (true, true) => i64::try_from(value).is_ok(),
        (true, false) => i32::try_from(value).is_ok(),
        (false, true) => u64::try_from(value).is_ok(),
        (false, false) => u32::try_from(value).is_ok(),
    };
    if !fits {
        return None;
    }
    let bits = match integer {
        // ZigZag encoding keeps small negative numbers short: 0, -1, 1, -2 become 0, 1, 2, 3.
        Integer::Sint32 | Integer::Sint64 => (value << 1) ^ (value >> 127),
        _ => value,
    };
    Some(bits as u64)
}

impl<'de> DeserializeSeed<'de> for Scalar<'_> {
    type Value = ();

    /// Reads one JSON value and writes it. Most elements go through the `visit_` method for the kind of that value.
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let raw = |deserializer| <&RawValue>::deserialize(deserializer).map(RawValue::get);
        match self.element {
            Element::ByteList => self.bytes(&Vec::deserialize(deserializer)?),
            // Protobuf has no type for these, so their JSON text is sent as a string.
            Element::Json | Element::Decimal => self.bytes(raw(deserializer)?.as_bytes()),
            // By way of a double, some floats would be rounded twice.
            Element::Float => match raw(deserializer)?.trim_matches('"').parse::<f32>() {
                Ok(value) if value.is_finite() => self.bits(value.to_bits().into()),
                _ => return Err(D::Error::custom("it is not a finite `float`")),
            },
            _ => return deserializer.deserialize_any(self),
        }
        Ok(())
    }
}

impl Visitor<'_> for Scalar<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a value of `{}`", self.element.name(self.types))
    }

    /// Writes `null` as a `google.protobuf.NullValue`, an enum whose only value is 0. No other element can be null.
    fn visit_unit<E: Error>(self) -> Result<(), E> {
        if self.element != Element::Null {
            return Err(E::invalid_type(Unexpected::Unit, &self));
        }
        self.bits(0);
        Ok(())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        if self.element != Element::Bool {
            return Err(E::invalid_type(Unexpected::Bool(value), &self));
        }
        self.bits(value.into());
        Ok(())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.integer(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.integer(value.into())
    }

    /// Writes a finite float. For an integer type, only a whole number such as `3.0` is accepted.
    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        /// Below 2^53, a double has not been rounded to a whole number.
        const EXACT_END: f64 = (1_u64 << 53) as f64;
        match self.element {
            Element::Double | Element::Number if value.is_finite() => self.bits(value.to_bits()),
            _ if value.fract() == 0.0 && value.abs() < EXACT_END => return self.integer(value as i128),
            _ => return Err(E::invalid_value(Unexpected::Float(value), &self)),
        }
        Ok(())
    }

    /// Writes a JSON string as the element's type: a text, bytes in base64, the name of an enum's value, or a number.
    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        match self.element {
            Element::String => self.bytes(text.as_bytes()),
            Element::Base64 => {
                let bytes = STANDARD_PAD_INDIFFERENT.decode(text).or_else(|_| URL_SAFE_PAD_INDIFFERENT.decode(text));
                self.bytes(&bytes.map_err(|error| E::custom(format_args!("it is not base64: {error}")))?);
            }
            Element::Enum(type_index) => {
                let enum_type = &self.types[type_index];
                // The seed finds the index of the value with this name. An unknown name is an error, never `None`.
                let key = KeySeed { owner: enum_type, next: 0, denies_unknown: true };
                let index = key.visit_str(text)?;
                self.bits(index.map_or(0, |index| enum_type.fields[index].number.into()));
            }
            _ if let Ok(value) = text.parse::<i128>() => return self.integer(value),
            _ if let Ok(value) = text.parse::<f64>() => return self.visit_f64(value),
            _ => return Err(E::invalid_type(Unexpected::Other("a string"), &self)),
        }
        Ok(())
    }
}
