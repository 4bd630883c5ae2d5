//! `.proto` files: Protobuf's own rules accept them, and its JSON is that of serde.
#![allow(dead_code, reason = "types are looked at only through their schemas")]

use std::collections::BTreeMap;

use crate::common::awkward::awkward;
use crate::common::feed::feed;
use crate::common::hard::{hard, samples};
use crate::common::many::many;
use crate::common::small::{KV, kv};
use crate::common::versions::{self, Version, contract};
use crate::common::{METHOD, SERVICE, catalogue};
use expect_test::{expect, expect_file};
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor as ProtoMethod};
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};
use schemars::JsonSchema;
use serde_json::{Value, json};
use traitwire_schema::{Catalogue, Contract, ContractLock, MethodDescriptor, ServiceDescriptor, check, schema_of};

/// Files that are only in memory.
struct Files(BTreeMap<String, String>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let text = self.0.get(name).ok_or_else(|| protox::Error::file_not_found(name))?;
        File::from_source(name, text)
    }
}

/// What Protobuf makes of files. Fails if it rejects them.
#[track_caller]
pub(crate) fn compiled(files: Vec<(String, String)>) -> DescriptorPool {
    let files: BTreeMap<String, String> = files.into_iter().filter(|(path, _)| path.ends_with(".proto")).collect();
    let names: Vec<String> = files.keys().cloned().collect();
    let mut resolver = ChainFileResolver::new();
    resolver.add(Files(files.clone()));
    resolver.add(GoogleFileResolver::new());
    let mut compiler = protox::Compiler::with_file_resolver(resolver);
    compiler.include_imports(true);
    for name in &names {
        compiler.open_file(name).unwrap_or_else(|error| panic!("{error:?}\n{}", files[name]));
    }
    compiler.descriptor_pool()
}

fn method(pool: &DescriptorPool, path: &str) -> ProtoMethod {
    let (service, name) = path.split_once('/').unwrap();
    let service = pool.get_service_by_name(service).unwrap_or_else(|| panic!("there is no {service}"));
    service.methods().find(|method| method.name() == name).unwrap_or_else(|| panic!("there is no {path}"))
}

fn file(catalogue: &Catalogue) -> String {
    let [_settings, (_, text)] = <[_; 2]>::try_from(catalogue.proto_files()).unwrap();
    text
}

#[test]
fn protobuf_accepts_the_files_of_all_catalogues() {
    for catalogue in [kv(), hard(), many(), awkward(), feed()] {
        compiled(catalogue.proto_files());
        let lock = ContractLock::new(Contract::new(&catalogue), "1.0.0");
        compiled(lock.proto_files());
    }
}

#[test]
fn a_small_service_and_hard_types() {
    expect_file!["../golden/kv.proto"].assert_eq(&file(&kv()));
    expect_file!["../golden/hard.proto"].assert_eq(&file(&hard()));
    expect_file!["../golden/feed.proto"].assert_eq(&file(&feed()));
}

#[test]
fn places_without_an_exact_type_are_listed() {
    let gaps: String = hard().proto_gaps().iter().map(|gap| format!("{gap}\n")).collect();
    expect![[r#"
        traitwire.hard.FlatRequest: google.protobuf.Struct (object whose fields vary)
        traitwire.hard.FlatResponse: google.protobuf.Struct (object whose fields vary)
        traitwire.hard.OpenRequest: google.protobuf.Struct (object whose fields vary)
        traitwire.hard.OpenResponse: google.protobuf.Struct (object whose fields vary)
        traitwire.hard.ExternalRequest: google.protobuf.Value ("Nothing" or "Plain" or object)
        traitwire.hard.ExternalResponse: google.protobuf.Value ("Nothing" or "Plain" or object)
        traitwire.hard.InternalRequest: google.protobuf.Struct (object whose fields vary)
        traitwire.hard.InternalResponse: google.protobuf.Struct (object whose fields vary)
        traitwire.hard.AdjacentRequest: google.protobuf.Struct (object whose fields vary)
        traitwire.hard.AdjacentResponse: google.protobuf.Struct (object whose fields vary)
        traitwire.hard.UntaggedRequest: google.protobuf.Value (uint32 or string or object)
        traitwire.hard.UntaggedResponse: google.protobuf.Value (uint32 or string or object)
        traitwire.hard.ListRequest: google.protobuf.ListValue (list)
        traitwire.hard.ListResponse: google.protobuf.ListValue (list)
        traitwire.hard.AssortedThingsResponse.pair: google.protobuf.ListValue (tuple)
        traitwire.hard.AssortedThingsResponse.the-end: google.protobuf.Value (list or map with null in it)
        traitwire.hard.AssortedThingsResponse.external: google.protobuf.Value ("Nothing" or "Plain" or object)
        traitwire.hard.AssortedThingsResponse.adjacent: google.protobuf.Struct (object whose fields vary)
        traitwire.hard.AssortedThingsResponse.untagged: google.protobuf.Value (uint32 or string or object)
    "#]]
    .assert_eq(&gaps);
}

/// What serde writes, without fields that Protobuf does not distinguish from absent ones, and with numbers as texts.
fn as_protobuf(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(_, value)| !value.is_null());
            Value::Object(fields.map(|(name, value)| (name.clone(), as_protobuf(value))).collect())
        }
        Value::Array(items) => items.iter().map(as_protobuf).collect(),
        // Protobuf writes `1.0` for `1` in a `double`, and a text for an `int64`.
        Value::Number(number) => {
            let text =
                number.as_f64().filter(|real| real.fract() == 0.0 && real.abs() < 1e15).map(|real| real.to_string());
            json!(text.unwrap_or_else(|| number.to_string()))
        }
        other => other.clone(),
    }
}

#[test]
fn protobuf_reads_and_writes_the_json_of_serde() {
    let catalogue = hard();
    let pool = compiled(hard().proto_files());
    let methods = catalogue.connect_methods();
    for sample in samples() {
        let (path, connect) = methods.iter().find(|(_, method)| method.descriptor.name == sample.method).unwrap();
        let method = method(&pool, path);
        let arguments = catalogue.type_document(&catalogue.messages(connect.descriptor).arguments.document).unwrap();
        for message in [method.input(), method.output()] {
            for value in &sample.values {
                let read = DynamicMessage::deserialize(message.clone(), value.clone())
                    .unwrap_or_else(|error| panic!("{}: {error}: {value}", sample.method));
                let options = prost_reflect::SerializeOptions::new().skip_default_fields(false);
                let written = read.serialize_with_options(serde_json::value::Serializer, &options).unwrap();
                assert_eq!(as_protobuf(&written), as_protobuf(value), "{}", sample.method);
                // Without the fields that are zero, as Protobuf writes it by itself.
                let mut arguments_read = serde_json::to_value(&read).unwrap();
                connect.read_arguments(&mut arguments_read);
                assert_eq!(check(&arguments, &arguments_read).unwrap(), [], "{}: {arguments_read}", sample.method);
                assert_eq!(as_protobuf(&arguments_read), as_protobuf(value), "{}", sample.method);
                let mut reply = value.clone();
                connect.write_reply(&mut reply);
                assert_eq!(DynamicMessage::deserialize(message.clone(), reply).unwrap(), read, "{}", sample.method);
            }
        }
    }
}

/// The fields of a message with their numbers, and what is reserved in it.
fn numbers(lock: &ContractLock, message: &str) -> (BTreeMap<String, u32>, Vec<u32>) {
    let pool = compiled(lock.proto_files());
    let message = pool.get_message_by_name(message).unwrap();
    let fields = message.fields().map(|field| (field.json_name().to_owned(), field.number()));
    (fields.collect(), message.reserved_ranges().map(|range| range.start).collect())
}

#[test]
fn the_lock_keeps_the_numbers_of_fields() {
    let [first, second, back] = [Version::First, Version::Second, Version::Third].map(contract);
    let mut lock = ContractLock::new(first, "1");
    let named = |fields: &[(&str, u32)]| fields.iter().map(|(name, number)| ((*name).to_owned(), *number)).collect();
    let message = "traitwire.shop.Item";
    assert_eq!(numbers(&lock, message), (named(&[("name", 1), ("note", 2), ("price", 3)]), vec![]));
    lock.bless(second, "2", &[]).unwrap();
    assert_eq!(numbers(&lock, message), (named(&[("name", 1), ("price", 3), ("stock", 4)]), vec![2]));
    lock.bless(back, "3", &[]).unwrap();
    assert_eq!(numbers(&lock, message).0["note"], 5, "a field that comes back is a new one");
    assert_eq!(numbers(&lock, message).1, [2]);

    let read = ContractLock::from_json(&serde_json::from_str(&lock.to_text()).unwrap()).unwrap();
    assert_eq!(read, lock);
}

/// Earlier versions wrote locks without numbers, and ignore them.
#[test]
fn a_lock_without_numbers_still_reads() {
    let mut document = json!(ContractLock::new(contract(Version::First), "1"));
    document.as_object_mut().unwrap().remove("field_numbers").unwrap();
    let mut lock = ContractLock::from_json(&document).unwrap();
    lock.bless(contract(Version::Second), "2", &[]).unwrap();
    let (fields, reserved) = numbers(&lock, "traitwire.shop.Item");
    assert_eq!((fields["price"], fields["stock"], &reserved[..]), (3, 4, &[2][..]));
    document["field_numbers"] = json!({ "traitwire.shop.Item": { "fields": { "name": 0 } } });
    let error = ContractLock::from_json(&document).unwrap_err().to_string();
    assert!(error.contains("traitwire.shop.Item: 0 is not a valid number"), "{error}");
}

#[test]
fn documents_have_the_numbers_of_the_lock() {
    let catalogue = versions::catalogue(Version::Second);
    let mut lock = ContractLock::new(contract(Version::First), "1");
    let ahead = catalogue.clone().with_field_numbers(lock.field_numbers.clone()).proto_files();
    lock.bless(contract(Version::Second), "2", &[]).unwrap();
    assert_eq!(ahead, catalogue.clone().with_field_numbers(lock.field_numbers.clone()).proto_files());
    assert_ne!(ahead, catalogue.proto_files());
    assert!(ahead[1].1.contains("  reserved 2;\n  reserved \"note\";\n"), "{}", ahead[1].1);
}

/// Fields whose names are words of Protobuf, not valid in it, or the same in it.
#[derive(JsonSchema)]
struct Words {
    message: String,
    option: u32,
    returns: Option<bool>,
    reserved: Vec<String>,
    oneof: u8,
    repeated: u8,
    #[serde(rename = "$ref")]
    target: String,
    #[serde(rename = "ref-id")]
    id: u32,
    #[serde(rename = "refId")]
    camel: u32,
    ref_id: u32,
    #[serde(rename = "a\"b\\\n")]
    quote: u32,
    variant: Variant,
}

#[derive(JsonSchema)]
#[serde(rename_all = "snake_case")]
#[allow(clippy::enum_variant_names, reason = "these names are what is tested")]
enum Variant {
    Variant(u32),
    Value { string: String },
    Google(Option<u32>),
}

#[test]
fn names_that_protobuf_has_another_use_for() {
    static GET: MethodDescriptor =
        MethodDescriptor { name: "get", arguments: schema_of::<Words>, reply: schema_of::<Words>, ..METHOD };
    static REQUEST: MethodDescriptor = MethodDescriptor { name: "get_request", ..GET };
    let catalogue = catalogue(&[&GET, &REQUEST]);
    let pool = compiled(catalogue.proto_files());
    let get = method(&pool, "traitwire.service.Service/Get");
    assert_eq!(get.input().name(), "ServiceGetRequest");
    let names: Vec<String> =
        get.input().fields().map(|field| format!("{}: {}", field.name(), field.json_name())).collect();
    expect![[r#"
        [
            "message: message",
            "option: option",
            "returns: returns",
            "reserved: reserved",
            "oneof: oneof",
            "repeated: repeated",
            "ref: $ref",
            "ref_id: ref-id",
            "ref_id_2: refId",
            "ref_id_3: ref_id",
            "a_b: a\"b\\\n",
            "variant: variant",
        ]"#]]
    .assert_eq(&format!("{names:#?}"));
}

#[test]
fn each_service_has_a_package_with_all_that_it_needs() {
    static SYNC: MethodDescriptor = MethodDescriptor { name: "v2.sync", ..METHOD };
    static SECOND: ServiceDescriptor = ServiceDescriptor { name: "Kv", prefix: "v2", methods: &[&SYNC], ..SERVICE };
    let files = Catalogue::new(&[&KV, &SECOND]).unwrap().proto_files();
    let paths: Vec<&str> = files.iter().map(|(path, _)| path.as_str()).collect();
    assert_eq!(paths, ["buf.yaml", "traitwire/kv/kv.proto", "traitwire/kv/v2/kv.proto"]);
    method(&compiled(files), "traitwire.kv.v2.Kv/Sync");
}

/// A type that contains itself beside rules of its own.
struct Endless;

impl JsonSchema for Endless {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Endless".into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let own = generator.subschema_for::<Self>().to_value();
        schemars::json_schema!({
            "type": "object",
            "properties": {
                "bounded": { "$ref": own["$ref"], "minProperties": 1 },
                "extended": { "allOf": [own], "properties": { "more": { "type": "string" } } },
                "listed": { "type": "array", "items": { "type": "array", "items": own } },
            },
        })
    }
}

#[test]
fn recursive_types_have_an_end() {
    static LOOP: MethodDescriptor = MethodDescriptor { name: "loop", reply: schema_of::<Endless>, ..METHOD };
    let catalogue = catalogue(&[&LOOP]);
    let pool = compiled(catalogue.proto_files());
    let message = pool.get_message_by_name("traitwire.service.Endless").unwrap();
    assert_eq!(message.get_field_by_name("bounded").unwrap().kind().as_message(), Some(&message));
    assert!(catalogue.proto_gaps().iter().any(|gap| gap.lost.contains("deep inside")));
}
