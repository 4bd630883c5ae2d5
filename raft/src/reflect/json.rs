//! Writes any value as one line of JSON, within a [`Budget`].
//!
//! The text is that of serde_json, except where serde_json would fail or lose something:
//!
//! | value | JSON |
//! |---|---|
//! | a float that is not finite | `"NaN"`, `"Infinity"` or `"-Infinity"` |
//! | a key of a map that is not a text | its JSON, as a text: `{"[1,2]":true}` |
//! | a table | `"<table>"` |

use std::io::{self, Write};

use super::{Group, Label, Leaf, Reflect, Shape, Stop, Visitor};

/// The deepest nesting, which is that of a snapshot. Writing it fits the stack of any thread.
const DEPTH_MAX: usize = 512;

/// How much more work may be done. Several calls can share one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    /// The bytes of JSON.
    pub(crate) bytes: usize,
    /// The fields, entries and items that may be visited.
    pub(crate) steps: usize,
}

impl Budget {
    pub(crate) const UNLIMITED: Self = Self { bytes: usize::MAX, steps: usize::MAX };

    /// Counts the visit of one child.
    pub(crate) fn step(&mut self) -> Result<(), Stop> {
        self.steps = self.steps.checked_sub(1).ok_or(Stop::TooLarge)?;
        Ok(())
    }
}

/// A value as JSON.
#[derive(Debug, PartialEq)]
pub(crate) enum Json {
    Whole(String),
    /// Only the beginning of the text, because the budget has run out.
    Cut(String),
}

/// Writes a value, and takes what that costs from the budget. The error is that of the value's `Serialize`.
pub(crate) fn to_json(value: &dyn Reflect, budget: &mut Budget) -> Result<Json, String> {
    let mut writer = Writer { text: Vec::new(), budget, depth: 0, is_first_child: true };
    let written = value.reflect(&mut writer);
    let text = into_text(writer.text);
    match written {
        Ok(()) => Ok(Json::Whole(text)),
        Err(Stop::TooLarge | Stop::Done) => Ok(Json::Cut(text)),
        Err(Stop::Failed(message)) => Err(message),
    }
}

/// Writes a value of any size.
pub(crate) fn to_whole_json(value: &dyn Reflect) -> Result<String, String> {
    let mut budget = Budget::UNLIMITED;
    let (Json::Whole(text) | Json::Cut(text)) = to_json(value, &mut budget)?;
    Ok(text)
}

/// JSON text on one line. Within a string, a line break or a tab is always escaped, so these are only white space.
pub(crate) fn on_one_line(json: &str) -> String {
    json.replace(['\n', '\r', '\t'], " ")
}

/// A text as a JSON string.
pub(crate) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// The text of what was written, without a last character that the budget has cut in two.
fn into_text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap_or_else(|error| {
        let valid_bytes = error.utf8_error().valid_up_to();
        String::from_utf8_lossy(&error.as_bytes()[..valid_bytes]).into_owned()
    })
}

struct Writer<'a> {
    text: Vec<u8>,
    budget: &'a mut Budget,
    /// How many groups are open.
    depth: usize,
    /// Whether the innermost open group has no child yet.
    is_first_child: bool,
}

/// Takes as many bytes as the budget has left, after which `write_all` fails.
impl Write for Writer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(self.budget.bytes);
        self.text.extend_from_slice(&bytes[..count]);
        self.budget.bytes -= count;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Writer<'_> {
    fn verbatim(&mut self, text: &str) -> Result<(), Stop> {
        self.write_all(text.as_bytes()).map_err(|_| Stop::TooLarge)
    }

    fn serialized<T: serde::Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Stop> {
        serde_json::to_writer(self, value).map_err(|_| Stop::TooLarge)
    }

    /// As much of a text as is needed to use up the budget, so that a long one is not searched to its end.
    fn beginning_of<'t>(&self, text: &'t str) -> &'t str {
        &text[..text.ceil_char_boundary(self.budget.bytes.saturating_add(1))]
    }

    fn float<T: serde::Serialize + Into<f64> + Copy>(&mut self, number: T) -> Result<(), Stop> {
        let wide: f64 = number.into();
        if wide.is_finite() {
            self.serialized(&number)
        } else if wide.is_nan() {
            self.serialized("NaN")
        } else if wide > 0.0 {
            self.serialized("Infinity")
        } else {
            self.serialized("-Infinity")
        }
    }

    /// Writes the key of a member, which must be a JSON string.
    fn key(&mut self, key: &dyn Reflect) -> Result<(), Stop> {
        let start = self.text.len();
        key.reflect(self)?;
        if self.text.get(start) != Some(&b'"') {
            let json = into_text(self.text.split_off(start));
            self.budget.bytes += json.len();
            self.serialized(&json)?;
        }
        self.verbatim(":")
    }
}

/// What opens and closes a group, apart from the object that names its variant.
fn brackets(shape: Shape) -> [&'static str; 2] {
    match shape {
        Shape::Struct | Shape::Map(_) | Shape::Newtype => ["{", "}"],
        Shape::Sequence => ["[", "]"],
    }
}

/// The name of the variant, if an object around the group has to give it. That of a newtype is the label of its child.
fn outer_variant(group: Group) -> Option<&'static str> {
    if group.shape == Shape::Newtype { None } else { group.variant }
}

impl Visitor for Writer<'_> {
    fn leaf(&mut self, leaf: Leaf<'_>) -> Result<(), Stop> {
        match leaf {
            Leaf::Null => self.verbatim("null"),
            Leaf::Bool(value) => self.serialized(&value),
            Leaf::Signed(number) => self.serialized(&number),
            Leaf::Unsigned(number) => self.serialized(&number),
            Leaf::F32(number) => self.float(number),
            Leaf::F64(number) => self.float(number),
            Leaf::Text(text) => self.serialized(self.beginning_of(text)),
            // This is a list of numbers, so each byte is a step.
            Leaf::Bytes(bytes) => bytes.reflect(self),
            Leaf::Json(json) => self.verbatim(&on_one_line(self.beginning_of(json))),
            Leaf::Table => self.serialized("<table>"),
        }
    }

    fn begin(&mut self, group: Group) -> Result<(), Stop> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Stop::Failed(format!("it is nested deeper than {DEPTH_MAX} levels")));
        }
        if let Some(variant) = outer_variant(group) {
            self.verbatim("{")?;
            self.key(&variant)?;
        }
        self.is_first_child = true;
        let [opening, _] = brackets(group.shape);
        self.verbatim(opening)
    }

    fn child(&mut self, label: Label<'_>, value: &dyn Reflect) -> Result<(), Stop> {
        self.budget.step()?;
        if !self.is_first_child {
            self.verbatim(",")?;
        }
        if let Label::Key(key) = label {
            self.key(key)?;
        }
        value.reflect(self)?;
        self.is_first_child = false;
        Ok(())
    }

    fn end(&mut self, group: Group) -> Result<(), Stop> {
        self.depth -= 1;
        let [_, closing] = brackets(group.shape);
        self.verbatim(closing)?;
        if outer_variant(group).is_some() {
            self.verbatim("}")?;
        }
        Ok(())
    }
}

/// Two copies of a hash map write their keys in different orders.
#[cfg(feature = "cli")]
pub(crate) fn is_same_json(one: &str, other: &str) -> bool {
    if one == other {
        return true;
    }
    let value = |reply: &str| serde_json::from_str::<serde_json::Value>(reply).ok();
    // The lengths tell large numbers apart that a `Value` rounds alike.
    one.len() == other.len() && value(one).is_some_and(|one| Some(one) == value(other))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use serde::Serialize;
    use serde_json::value::RawValue;

    use super::*;

    #[derive(Clone, Debug, Serialize)]
    enum Sample {
        Unit,
        Newtype(Option<Box<Sample>>),
        Tuple(i128, f32, char),
        Struct { text: String, items: Vec<Sample> },
        Map(BTreeMap<u64, Sample>),
        Flattened(Outer),
    }

    #[derive(Clone, Debug, Serialize)]
    struct Outer {
        flag: bool,
        #[serde(flatten)]
        rest: BTreeMap<String, ()>,
    }

    fn samples() -> impl Strategy<Value = Sample> {
        let leaves = prop_oneof![
            Just(Sample::Unit),
            (any::<i128>(), -1e9_f32..1e9, any::<char>()).prop_map(|(a, b, c)| Sample::Tuple(a, b, c)),
            (any::<bool>(), prop::collection::btree_map(".{0,3}", Just(()), 0..3))
                .prop_map(|(flag, rest)| Sample::Flattened(Outer { flag, rest })),
        ];
        leaves.prop_recursive(4, 24, 3, |inner| {
            prop_oneof![
                prop::option::of(inner.clone()).prop_map(|content| Sample::Newtype(content.map(Box::new))),
                (".{0,8}", prop::collection::vec(inner.clone(), 0..3))
                    .prop_map(|(text, items)| Sample::Struct { text, items }),
                prop::collection::btree_map(any::<u64>(), inner, 0..3).prop_map(Sample::Map),
            ]
        })
    }

    proptest! {
        #[test]
        fn the_text_is_that_of_serde_json_or_cut_within_the_budget(sample in samples(), bytes in 0_usize..200) {
            let expected = serde_json::to_string(&sample).unwrap();
            prop_assert_eq!(&to_whole_json(&sample).unwrap(), &expected);
            match to_json(&sample, &mut Budget { bytes, steps: usize::MAX }).unwrap() {
                Json::Whole(text) => prop_assert!(text == expected && text.len() <= bytes),
                Json::Cut(text) => prop_assert!(expected.len() > bytes && text.len() <= bytes),
            }
        }
    }

    #[test]
    fn what_json_cannot_hold_becomes_text() {
        let raw = RawValue::from_string("{\n\t\"a\": \"\\n\"}".to_owned()).unwrap();
        let cases: [(&dyn Reflect, &str); 4] = [
            (&[f64::NAN, f64::INFINITY, f64::NEG_INFINITY], r#"["NaN","Infinity","-Infinity"]"#),
            (&BTreeMap::from([((1, "a"), true)]), r#"{"[1,\"a\"]":true}"#),
            (&BTreeMap::from([(None, 1), (Some(7), 2)]), r#"{"null":1,"7":2}"#),
            (&[raw], r#"[{  "a": "\n"}]"#),
        ];
        for (value, expected) in cases {
            assert_eq!(to_whole_json(value).unwrap(), expected);
        }
    }

    #[test]
    fn a_large_value_is_not_visited_beyond_the_budget() {
        struct Endless;

        impl Serialize for Endless {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_seq(std::iter::repeat(7))
            }
        }
        let cut = |bytes, steps| to_json(&Endless, &mut Budget { bytes, steps }).unwrap();
        assert_eq!(cut(4, usize::MAX), Json::Cut("[7,7".to_owned()));
        assert_eq!(cut(usize::MAX, 3), Json::Cut("[7,7,7".to_owned()));
        assert_eq!(to_json(&"ééé", &mut Budget { bytes: 4, steps: 0 }), Ok(Json::Cut("\"é".to_owned())));
    }
}
