//! Writes the elements that are not messages as JSON.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::value::RawValue;
use traitwire_schema::grpc::{Element, Form, Integer, Type};

use super::{Mistake, Reader, Written, find};

impl Reader<'_> {
    /// Writes the JSON of a Protobuf `string` or `bytes`. A `Decimal` is a string with the digits of an integer, and a
    /// `Json` one with any JSON: both are written without quotes. If they are empty, as a missing field is, they become
    /// `0` and `null`.
    pub(super) fn text(&mut self, element: Element, bytes: &[u8]) -> Written {
        let text = || std::str::from_utf8(bytes).map_err(|_| Mistake::damaged("it is not valid UTF-8"));
        // Checked before writing, so that a long value is not copied in vain. A decimal may shrink: `007` becomes `7`.
        if element != Element::Decimal && self.out.len() + bytes.len() > self.max_bytes {
            return Err(Mistake::TooLarge);
        }
        match element {
            Element::Base64 => self.out.extend_from_slice(format!("\"{}\"", STANDARD.encode(bytes)).as_bytes()),
            Element::ByteList => self.json(bytes),
            Element::Decimal if bytes.is_empty() => self.out.push(b'0'),
            Element::Decimal => match (text()?.parse::<i128>(), text()?.parse::<u128>()) {
                (Ok(number), _) => self.json(&number),
                (_, Ok(number)) => self.json(&number),
                _ => return Err(Mistake::invalid("it is not a decimal integer of 128 bits")),
            },
            Element::Json if bytes.is_empty() => self.out.extend_from_slice(b"null"),
            Element::Json => {
                let json = serde_json::from_str::<&RawValue>(text()?);
                self.json(json.map_err(|error| Mistake::invalid(format_args!("it is not JSON: {error}")))?);
            }
            _ => self.json(text()?),
        }
        Ok(())
    }

    /// Writes an element of at most 64 bits, from its raw `bits` on the wire.
    pub(super) fn number(&mut self, element: Element, bits: u64) -> Written {
        // The bits as a float. Only the arms for floats use it.
        let real = if element == Element::Float { f32::from_bits(bits as u32).into() } else { f64::from_bits(bits) };
        match element {
            Element::Bool => self.json(&(bits != 0)),
            Element::Integer(integer) => self.integer(integer, bits),
            Element::Quoted(integer) => {
                self.out.push(b'"');
                self.integer(integer, bits);
                self.out.push(b'"');
            }
            Element::Enum(type_index) => self.enum_value(&self.types[type_index], bits as i32)?,
            Element::Null => self.out.extend_from_slice(b"null"),
            _ if !real.is_finite() => return Err(Mistake::invalid(format_args!("{real} is not a finite number"))),
            Element::Float => self.json(&(real as f32)),
            // A `google.protobuf.Value` has only doubles, so an integer that was put into it must come back as one.
            Element::Number if is_exact_integer(real) => self.json(&(real as i64)),
            _ => self.json(&real),
        }
        Ok(())
    }

    /// Writes the number that the raw `bits` on the wire stand for in the Protobuf type `integer`.
    fn integer(&mut self, integer: Integer, bits: u64) {
        // This reverses ZigZag encoding: 0, 1, 2, 3 become 0, -1, 1, -2.
        let from_zigzag = |bits: u64| (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed();
        match integer {
            Integer::Uint64 | Integer::Fixed64 => self.json(&bits),
            Integer::Uint32 | Integer::Fixed32 => self.json(&(bits as u32)),
            Integer::Int64 | Integer::Sfixed64 => self.json(&bits.cast_signed()),
            Integer::Int32 | Integer::Sfixed32 => self.json(&(bits as i32)),
            Integer::Sint64 => self.json(&from_zigzag(bits)),
            Integer::Sint32 => self.json(&from_zigzag((bits as u32).into())),
        }
    }

    /// Writes the name of a value. An open enum takes an unknown value as the string of its number.
    fn enum_value(&mut self, enum_type: &Type, number: i32) -> Written {
        match u32::try_from(number).ok().and_then(|number| find(enum_type, number)) {
            Some(index) => self.out.extend_from_slice(enum_type.fields[index].quoted_key.as_bytes()),
            None if enum_type.form == (Form::Enum { is_open: true }) => self.json(&number.to_string()),
            // A missing field is read as 0, so the sender has probably not set it.
            None if number == 0 => {
                return Err(Mistake::invalid(format_args!("it needs a value of `{}`", enum_type.name)));
            }
            None => return Err(Mistake::invalid(format_args!("{number} is not a value of `{}`", enum_type.name))),
        }
        Ok(())
    }
}

/// Whether `real` is the same number as an `i64`. Bits are compared, so that -0.0 stays a float.
fn is_exact_integer(real: f64) -> bool {
    let converted_back = real as i64 as f64;
    // The conversion saturates, so 2^63 would come back unchanged although it does not fit.
    converted_back.to_bits() == real.to_bits() && real.abs() < i64::MAX as f64
}
