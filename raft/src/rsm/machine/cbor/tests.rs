//! States come back from their snapshots as they were.

use std::collections::BTreeMap;
use std::net::IpAddr;

use proptest::prelude::*;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::*;

fn saved<T: Serialize + DeserializeOwned + 'static>(state: &T) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    save(state).read_to_end(&mut bytes).map(|_| bytes)
}

fn again<T: Serialize + DeserializeOwned + 'static>(state: &T) -> T {
    load(&mut &saved(state).unwrap()[..]).unwrap()
}

/// A float that is equal only to the same bits, and can be a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "f64", into = "f64")]
struct Double(u64);

impl From<f64> for Double {
    fn from(value: f64) -> Self {
        Self(value.to_bits())
    }
}

impl From<Double> for f64 {
    fn from(value: Double) -> Self {
        Self::from_bits(value.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "f32", into = "f32")]
struct Single(u32);

impl From<f32> for Single {
    fn from(value: f32) -> Self {
        Self(value.to_bits())
    }
}

impl From<Single> for f32 {
    fn from(value: Single) -> Self {
        Self::from_bits(value.0)
    }
}

/// Every form of serde's data model.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Any {
    Nothing,
    Unit(()),
    Numbers(i8, u64, i64, i128, u128),
    Floats(Single, Double),
    Text { text: String, letter: char, truth: bool },
    Options(Option<Option<Option<()>>>),
    Maybe(Option<Box<Any>>),
    List(Vec<Any>),
    Map(BTreeMap<Any, Any>),
    Keys(BTreeMap<Option<i64>, u8>, BTreeMap<Double, bool>, BTreeMap<(u8, bool), ()>),
    Tagged(Tagged),
    Ids(BTreeMap<Id, u8>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
enum Id {
    Number(u64),
    Name(String),
}

/// serde reads these forms through a buffer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Host {
        address: IpAddr,
        load: Double,
        limit: Option<Option<u8>>,
        #[serde(flatten)]
        ports: Ports,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Ports {
    open: BTreeMap<u16, bool>,
}

fn double() -> impl Strategy<Value = Double> {
    prop::num::f64::ANY.prop_map(Double::from)
}

fn state() -> impl Strategy<Value = Any> {
    use prop::collection::{btree_map, vec};
    let host = (any::<IpAddr>(), double(), any::<Option<Option<u8>>>(), btree_map(any::<u16>(), any::<bool>(), 0..3));
    let keys = (
        btree_map(any::<Option<i64>>(), any::<u8>(), 0..3),
        btree_map(double(), any::<bool>(), 0..3),
        btree_map(any::<(u8, bool)>(), Just(()), 0..2),
    );
    let leaf = prop_oneof![
        Just(Any::Nothing),
        Just(Any::Unit(())),
        btree_map(prop_oneof![(0..9_u64).prop_map(Id::Number), "[0-9a]".prop_map(Id::Name)], any::<u8>(), 0..3)
            .prop_map(Any::Ids),
        any::<(i8, u64, i64, i128, u128)>().prop_map(|(a, b, c, d, e)| Any::Numbers(a, b, c, d >> (b % 128), e)),
        (prop::num::f32::ANY, double()).prop_map(|(single, double)| Any::Floats(single.into(), double)),
        any::<(String, char, bool)>().prop_map(|(text, letter, truth)| Any::Text { text, letter, truth }),
        any::<Option<Option<Option<()>>>>().prop_map(Any::Options),
        keys.prop_map(|(a, b, c)| Any::Keys(a, b, c)),
        host.prop_map(|(address, load, limit, open)| {
            Any::Tagged(Tagged::Host { address, load, limit, ports: Ports { open } })
        }),
    ];
    let tree = leaf.prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            prop::option::of(inner.clone().prop_map(Box::new)).prop_map(Any::Maybe),
            vec(inner.clone(), 0..4).prop_map(Any::List),
            btree_map(inner.clone(), inner, 0..3).prop_map(Any::Map),
        ]
    });
    let levels = prop_oneof![3 => Just(0), 1 => 0..240_usize];
    (tree, levels).prop_map(|(tree, levels)| (0..levels).fold(tree, |inner, _| Any::List(vec![inner])))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn any_state_comes_back_equal(state in state()) {
        prop_assert_eq!(again(&state), state);
    }

    #[test]
    fn damaged_bytes_are_an_error_or_another_state(state in state(), place: prop::sample::Index, byte: u8) {
        let mut cbor = write::write(&state).unwrap();
        let place = place.index(cbor.len());
        prop_assert!(load::<Any>(&mut &cbor[..place]).is_err());
        cbor[place] = byte;
        // Any result is right, as long as loading does not panic.
        let _ = load::<Any>(&mut &cbor[..]);
    }
}

#[test]
fn a_state_is_saved_as_cbor_and_also_read_from_json() {
    assert_eq!(saved(&[f32::INFINITY]).unwrap(), b"\xd9\xd9\xf7\x83\x69traitwire\x01\x9f\xfa\x7f\x80\x00\x00\xff");
    let state = (BTreeMap::from([(7_u64, Some(0.1))]), u128::MAX, None::<u8>, json!({ "a": [null] }));
    let json = serde_json::to_vec(&state).unwrap();
    assert_eq!(load::<(BTreeMap<u64, Option<f64>>, u128, Option<u8>, Value)>(&mut &json[..]).unwrap(), state);
}

#[test]
fn the_types_of_serde_json_come_back() {
    for float in [1.0, f64::INFINITY] {
        let raw = RawValue::from_string("[1, 2]".to_owned()).unwrap();
        let (raw, value, back): (Box<RawValue>, Value, f64) = again(&(raw, json!({ "a": [1, -1, 0.5, null] }), float));
        assert_eq!((raw.get(), value, back), ("[1, 2]", json!({ "a": [1, -1, 0.5, null] }), float));
    }
}

#[test]
fn nesting_is_bounded_in_both_forms() {
    let nested = |levels| (0..levels).fold(json!("[\\\"["), |inner, _| Value::Array(vec![inner]));
    assert_eq!(again(&nested(DEPTH_MAX)), nested(DEPTH_MAX));
    assert_eq!(load::<Value>(&mut nested(DEPTH_MAX).to_string().as_bytes()).unwrap(), nested(DEPTH_MAX));
    let cbor = [&MAGIC[..], &[byte::ARRAY; 100_000]].concat();
    let errors = [
        saved(&nested(DEPTH_MAX + 1)).unwrap_err(),
        load::<Value>(&mut "[".repeat(100_000).as_bytes()).unwrap_err(),
        load::<Value>(&mut &cbor[..]).unwrap_err(),
    ];
    assert!(errors.iter().all(|error| error.to_string().contains("deeper than 512")), "{errors:?}");
}

#[test]
fn a_state_that_would_not_come_back_fails_its_check() {
    #[derive(Serialize, Deserialize)]
    struct Forgets {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        names: Vec<String>,
    }
    let error = check::<Forgets>(&mut save(&Forgets { names: Vec::new() })).unwrap_err();
    assert_eq!(error.to_string(), "missing field `names`");
}

#[test]
fn a_newer_format_is_refused_by_its_number() {
    let error = load::<u8>(&mut &b"\xd9\xd9\xf7\x83\x69traitwire\x02\x07"[..]).unwrap_err();
    assert_eq!(error.to_string(), "the state has format 2, and this binary reads format 1");
}

proptest! {
    #[test]
    fn any_state_comes_back_at_any_size(state in state(), padding in 0..40_000_usize) {
        let state = ("x".repeat(padding), state);
        prop_assert_eq!(load::<(String, Any)>(&mut save(&state)).unwrap(), state);
    }
}
