//! Gives all values of a type one order, which is the same on every node, whatever map holds them.
//!
//! A *sort key* is a string of bytes. Numbers sort by their value, texts by their bytes, tuples and structs part by
//! part, and the variants of an enum by their names. Values that serde writes differently have different sort keys.

use super::{Group, Label, Leaf, Reflect, Stop, Visitor};

/// The deepest nesting of a key. Walking it fits the stack of any thread.
const DEPTH_MAX: usize = 64;

/// The first byte of each part. `End` is the lowest, so that a list sorts before the longer ones that begin like it.
#[derive(Clone, Copy)]
enum Tag {
    End,
    Null,
    Bool,
    Negative,
    Unsigned,
    Float,
    Text,
    Group,
}

/// Replaces the contents of `bytes` with the sort key of a value.
pub(crate) fn write(value: &dyn Reflect, bytes: &mut Vec<u8>) -> Result<(), Stop> {
    bytes.clear();
    value.reflect(&mut Writer { bytes, depth: 0 })
}

struct Writer<'a> {
    bytes: &'a mut Vec<u8>,
    depth: usize,
}

impl Writer<'_> {
    fn part(&mut self, tag: Tag, bytes: &[u8]) {
        self.bytes.push(tag as u8);
        self.bytes.extend_from_slice(bytes);
    }

    /// Two zeros end a text, and a zero within it is followed by a one.
    fn text(&mut self, text: &[u8]) {
        self.part(Tag::Text, &[]);
        for (position, piece) in text.split(|byte| *byte == 0).enumerate() {
            if position > 0 {
                self.bytes.extend_from_slice(&[0, 1]);
            }
            self.bytes.extend_from_slice(piece);
        }
        self.bytes.extend_from_slice(&[0, 0]);
    }

    /// The bits of a negative float grow as it gets smaller, so they are inverted.
    fn float(&mut self, number: f64) {
        let bits = number.to_bits();
        let ordered = if number.is_sign_negative() { !bits } else { bits | (1 << 63) };
        self.part(Tag::Float, &ordered.to_be_bytes());
    }
}

impl Visitor for Writer<'_> {
    fn leaf(&mut self, leaf: Leaf<'_>) -> Result<(), Stop> {
        match leaf {
            Leaf::Null | Leaf::Table => self.part(Tag::Null, &[]),
            Leaf::Bool(value) => self.part(Tag::Bool, &[u8::from(value)]),
            Leaf::Signed(number) if number < 0 => self.part(Tag::Negative, &number.to_be_bytes()),
            Leaf::Signed(number) => self.part(Tag::Unsigned, &number.to_be_bytes()),
            Leaf::Unsigned(number) => self.part(Tag::Unsigned, &number.to_be_bytes()),
            Leaf::F32(number) => self.float(f64::from(number)),
            Leaf::F64(number) => self.float(number),
            Leaf::Text(text) | Leaf::Json(text) => self.text(text.as_bytes()),
            Leaf::Bytes(bytes) => self.text(bytes),
        }
        Ok(())
    }

    fn begin(&mut self, group: Group) -> Result<(), Stop> {
        if self.depth == DEPTH_MAX {
            return Err(Stop::TooLarge);
        }
        self.depth += 1;
        self.part(Tag::Group, &[]);
        self.text(group.variant.unwrap_or_default().as_bytes());
        Ok(())
    }

    fn child(&mut self, label: Label<'_>, value: &dyn Reflect) -> Result<(), Stop> {
        // A struct may leave fields out, so their names count too.
        if let Label::Key(key) = label {
            key.reflect(self)?;
        }
        value.reflect(self)
    }

    fn end(&mut self, _: Group) -> Result<(), Stop> {
        self.depth -= 1;
        self.part(Tag::End, &[]);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sort_key(value: &dyn Reflect) -> Vec<u8> {
        let mut bytes = Vec::new();
        assert_eq!(write(value, &mut bytes), Ok(()));
        bytes
    }

    type Key = (String, Vec<i8>, Option<bool>, i128);

    /// Few different values, so that two keys often begin alike.
    fn key() -> impl Strategy<Value = Key> {
        ("[\0\u{1}a]{0,2}", prop::collection::vec(-1..2_i8, 0..3), any::<Option<bool>>(), any::<i128>())
    }

    proptest! {
        #[test]
        fn sort_keys_have_the_order_of_their_values(left in key(), right in key()) {
            prop_assert_eq!(sort_key(&left).cmp(&sort_key(&right)), left.cmp(&right));
        }

        #[test]
        fn floats_sort_by_their_value(left: f64, right: f64) {
            prop_assert_eq!(sort_key(&left).cmp(&sort_key(&right)), left.total_cmp(&right));
        }
    }
}
