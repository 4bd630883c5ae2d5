//! Seeded properties of the transcoder. `TRAITWIRE_TEST_SEED` chooses other values.

use fastrand::Rng;
use prost_reflect::DynamicMessage;
use prost_reflect::prost::Message as _;
use traitwire::grpc::{Mistake, Role};

use super::oracle::{JSON_BYTES_MAX, ORACLE};
use super::shapes::SHAPES;

/// The number of values of each shape.
const VALUES: usize = 150;
/// The number of damaged messages of each shape.
const MUTANTS: usize = 600;

fn random() -> Rng {
    Rng::with_seed(std::env::var("TRAITWIRE_TEST_SEED").map_or(42, |seed| seed.parse().unwrap()))
}

fn binary(method: usize, json: &str) -> Vec<u8> {
    let mut binary = Vec::new();
    let written = ORACLE.codec.to_binary(ORACLE.message(method).0, json.as_bytes(), Role::Reply, &mut binary);
    written.unwrap_or_else(|mistake| panic!("{mistake}: {json}"));
    binary
}

fn to_json(name: &str, binary: &[u8], role: Role) -> Result<String, String> {
    let method = ORACLE.table.methods.iter().find(|method| method.descriptor.name == name).unwrap();
    let json = ORACLE.codec.to_json(method.response, binary, role, JSON_BYTES_MAX);
    json.map(|json| String::from_utf8(json).unwrap()).map_err(|mistake| mistake.to_string())
}

#[test]
fn every_shape_comes_back_equal_and_prost_reflect_agrees() {
    let mut random = random();
    for (method, shape) in SHAPES.iter().enumerate().cycle().take(SHAPES.len() * VALUES) {
        let (at, descriptor) = ORACLE.message(method);
        let json = (shape.random)(&mut random);
        let ours = binary(method, &json);
        let theirs = DynamicMessage::decode(descriptor.clone(), &ours[..]).unwrap();
        assert_eq!(theirs.unknown_fields().count(), 0, "{json}");
        for binary in [&ours, &theirs.encode_to_vec()] {
            let back = ORACLE.codec.to_json(at, binary, Role::Request, JSON_BYTES_MAX);
            let back = (shape.rewrite)(&back.unwrap_or_else(|mistake| panic!("{mistake}: {json}"))).unwrap();
            // Only the order of the keys in a `Value` can differ.
            let value = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
            assert!(back.len() == json.len() && value(&back) == value(&json), "{back}\n{json}");
            assert!(back == json || !json.contains("unsigned"), "{back}\n{json}");
        }

        // Each side reads the other's ProtoJSON.
        let proto_json = ORACLE.proto_json.to_json(at, &ours, Role::Reply, JSON_BYTES_MAX).unwrap();
        let read =
            DynamicMessage::deserialize(descriptor.clone(), &mut serde_json::Deserializer::from_slice(&proto_json));
        assert_eq!(read.unwrap(), theirs, "{json}");
        let proto_json = serde_json::to_vec(&theirs).unwrap();
        let mut read = Vec::new();
        ORACLE.proto_json.to_binary(at, &proto_json, Role::Request, &mut read).unwrap();
        assert_eq!(DynamicMessage::decode(descriptor, &read[..]).unwrap(), theirs, "{json}");
    }
}

/// The short run of what `.ci/fuzz` does for long.
#[test]
fn merged_and_damaged_messages_are_read_as_prost_reflect_reads_them() {
    let mut random = random();
    let mut compared = 0;
    for (method, shape) in SHAPES.iter().enumerate().cycle().take(SHAPES.len() * MUTANTS) {
        let [one, other] = [(); 2].map(|()| (shape.random)(&mut random));
        let mut input = match random.u8(..4) {
            0 => one.into_bytes(),
            1 => binary(method, &one),
            _ => [binary(method, &one), binary(method, &other)].concat(),
        };
        for _ in 0..random.u8(..3) {
            let at = random.usize(..=input.len());
            let end = random.usize(at..=input.len().min(at + 3));
            input.splice(at..end, (0..random.u8(..3)).map(|_| random.u8(..) >> random.u8(..6)));
        }
        input.insert(0, method as u8);
        compared += usize::from(ORACLE.check(&input));
    }
    assert!(compared > SHAPES.len() * MUTANTS / 5, "only {compared} messages were valid");
}

#[test]
fn an_invalid_message_names_the_field_and_the_cause() {
    let cases: [(&str, &[u8], &str); 8] = [
        ("tree", b"\x12\x05\x08", "field 2 is cut off"),
        ("tree", b"\x12\x02\x08\x80", "`children`: it is cut off or damaged (invalid varint)"),
        ("map", b"\x0a\x03\x12\x01\xff", "`value`: it is not valid UTF-8"),
        ("maybe", b"\x0a\x05\x15\x00\x00\xc0\x7f", "`value.y`: NaN is not a finite number"),
        ("color", b"", "`value`: it needs a value of `Color`"),
        ("color", b"\x08\x09", "`value`: 9 is not a value of `Color`"),
        ("external", b"\x78\x01", "no known variant of `External` is set"),
        ("wide", b"\x0a\x031.5", "`signed`: it is not a decimal integer of 128 bits"),
    ];
    for (name, binary, expected) in cases {
        assert_eq!(to_json(name, binary, Role::Reply), Err(expected.to_owned()));
    }
}

#[test]
fn only_requests_of_types_that_say_so_refuse_unknown_fields() {
    assert_eq!(to_json("tree", b"\x78\x01", Role::Request).unwrap(), r#"{"value":0,"children":[],"next":null}"#);
    assert!(to_json("enums", b"\x08\x01\x78\x01", Role::Reply).is_ok());
    assert_eq!(
        to_json("enums", b"\x08\x01\x78\x01", Role::Request).unwrap_err(),
        "field 15 is unknown, and cannot be skipped"
    );
}

#[test]
fn an_absent_field_gets_the_default_of_its_type() {
    let json = to_json("fields", b"", Role::Reply).unwrap();
    assert!((SHAPES[4].rewrite)(json.as_bytes()).unwrap().contains(r#""retries":3"#), "{json}");
}

#[test]
fn depth_and_growth_are_bounded() {
    let nested = |depth: usize| {
        (1..depth).fold(Vec::new(), |inner, _| {
            let mut outer = vec![0x1a];
            prost_reflect::prost::encoding::encode_varint(inner.len() as u64, &mut outer);
            [outer, inner].concat()
        })
    };
    assert!(to_json("tree", &nested(100), Role::Request).is_ok());
    assert!(to_json("tree", &nested(101), Role::Request).unwrap_err().ends_with("nested more than 100 deep"));
    // Each empty child takes two bytes, and 38 as JSON.
    let children = b"\x12\x00".repeat(JSON_BYTES_MAX / 20);
    assert_eq!(to_json("tree", &children, Role::Request), Err(Mistake::TooLarge.to_string()));
}

#[test]
fn a_field_with_another_wire_type_is_unknown() {
    let tree = to_json("tree", b"\x08\x05\x0a\x00\x10\x01\x18\x01", Role::Request).unwrap();
    assert_eq!(tree, r#"{"value":5,"children":[],"next":null}"#);
    assert_eq!(to_json("map", b"\x08\x01\x0a\x02\x10\x01", Role::Request), to_json("map", b"\x0a\x00", Role::Request));
    assert_eq!(to_json("enums", b"\x0a\x00", Role::Request).unwrap_err(), "field 1 is unknown, and cannot be skipped");
}
