//! The writer agrees with serde_json on every shape, and notices each value that JSON loses.

use std::collections::BTreeMap;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::test_runner::{RngSeed, TestRunner};
use serde::{Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};

use super::write;
use crate::json::encode::loss;

/// Every part of serde's data model.
#[derive(Clone, Debug, Serialize)]
enum Shape {
    #[serde(rename = "a \"unit\"")]
    Unit,
    Units((), Nothing),
    Integers(i8, i16, i32, i64, i128, u8, u16, u32, u64, u128),
    Floats(f32, f64),
    Texts(String, char, bool),
    Bytes(#[serde(serialize_with = "bytes")] Vec<u8>),
    Shown(#[serde(serialize_with = "shown")] String),
    Fields {
        #[serde(rename = "line\nbreak")]
        first: Box<Self>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        rest: Vec<Self>,
    },
    NoFields {},
    Structs(Pair, Record),
    ByText(BTreeMap<String, Self>),
    ByNumber(BTreeMap<i64, (Self,)>),
    /// JSON has no such keys.
    ByList(BTreeMap<Vec<u8>, bool>),
    #[serde(untagged)]
    Raw(Box<RawValue>),
    #[serde(untagged)]
    Optional(Option<Box<Self>>),
}

#[derive(Clone, Debug, Serialize)]
struct Nothing;

#[derive(Clone, Debug, Serialize)]
struct Pair(Vec<Shape>, Newtype);

#[derive(Clone, Debug, Serialize)]
struct Newtype(u8);

#[derive(Clone, Debug, Serialize)]
struct Record {
    raw: Box<RawValue>,
    text: String,
}

fn bytes<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

fn shown<S: Serializer>(text: &str, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(text)
}

/// Mostly plain, with any character at any place.
fn text() -> impl Strategy<Value = String> {
    let odd = prop_oneof![(0..=0x7f_u8).prop_map(char::from), any::<char>()];
    ("[a-z]{0,70}", vec(odd, 0..3), "[a-z]{0,40}")
        .prop_map(|(first, odd, last)| first + &String::from_iter(odd) + &last)
}

fn shape() -> impl Strategy<Value = Shape> {
    let leaf = prop_oneof![
        Just(Shape::Unit),
        Just(Shape::Units((), Nothing)),
        Just(Shape::NoFields {}),
        Just(Shape::Optional(None)),
        any::<i128>().prop_map(|n| {
            Shape::Integers(n as _, n as _, n as _, n as _, n, n as _, n as _, n as _, n as _, n as _)
        }),
        (prop::num::f32::ANY, prop::num::f64::ANY).prop_map(|(short, long)| Shape::Floats(short, long)),
        (text(), any::<char>(), any::<bool>()).prop_map(|(text, letter, flag)| Shape::Texts(text, letter, flag)),
        vec(any::<u8>(), 0..3).prop_map(Shape::Bytes),
        text().prop_map(Shape::Shown),
        prop::option::of(text()).prop_map(|text| Shape::Raw(to_raw_value(&text).unwrap())),
        btree_map(vec(any::<u8>(), 0..2), any::<bool>(), 0..2).prop_map(Shape::ByList),
    ];
    leaf.prop_recursive(3, 16, 3, |inner| {
        prop_oneof![
            (inner.clone(), vec(inner.clone(), 0..3))
                .prop_map(|(first, rest)| Shape::Fields { first: first.into(), rest }),
            (vec(inner.clone(), 0..3), text()).prop_map(|(list, text)| {
                Shape::Structs(Pair(list, Newtype(7)), Record { raw: to_raw_value(&[&text]).unwrap(), text })
            }),
            btree_map(text(), inner.clone(), 0..3).prop_map(Shape::ByText),
            btree_map(any::<i64>(), (inner.clone(),), 0..3).prop_map(Shape::ByNumber),
            inner.prop_map(|shape| Shape::Optional(Some(shape.into()))),
        ]
    })
}

#[test]
fn the_text_and_the_errors_are_those_of_serde_json_and_each_loss_is_noticed() {
    let config = ProptestConfig { cases: 3_000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() };
    let check = |shape: Shape| {
        let expected = serde_json::to_string(&shape).map(|json| (json, loss::find(&shape).is_some()));
        let said = |error: serde_json::Error| error.to_string();
        prop_assert_eq!(write(&shape, String::new(), usize::MAX).map_err(said), expected.map_err(said));
        Ok(())
    };
    TestRunner::new(config).run(&shape(), check).unwrap();
}

#[test]
fn the_fields_after_a_long_string_do_not_double_the_buffer() {
    for text in ["x".repeat(1 << 20), format!("{}\n", "x".repeat(1 << 20))] {
        let (json, _) = super::write(&(text, [u64::MAX; 32]), String::new(), usize::MAX).unwrap();
        assert!(json.capacity() < json.len() + json.len() / 8, "{} bytes hold {}", json.capacity(), json.len());
    }
}

#[test]
fn a_string_is_not_written_beyond_the_limit() {
    for (letter, count, fits) in [("x", 900, true), ("x", 1_100, false), ("\u{1}", 150, true), ("\u{1}", 200, false)] {
        let written = write(&letter.repeat(count), String::new(), 1_000);
        let error_kind = written.err().map(|error| error.io_error_kind());
        assert_eq!(error_kind, (!fits).then_some(Some(std::io::ErrorKind::OutOfMemory)), "{count} of {letter:?}");
    }
}
