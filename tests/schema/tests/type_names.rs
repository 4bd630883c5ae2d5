//! Types that give themselves the same name get names of their own, and every document describes them all.
#![allow(dead_code, reason = "most types here are looked at only through their schemas")]

use crate::common::{METHOD, SERVICE, assert_references_resolve, service};
use schemars::JsonSchema;
use serde_json::{Value, json};
use traitwire_schema::{Catalogue, MethodDescriptor, SchemaOf, ServiceDescriptor, schema_of};

#[derive(JsonSchema)]
struct Page<T> {
    items: Vec<T>,
    has_more: bool,
}

#[derive(JsonSchema)]
struct Pair<A, B> {
    left: A,
    right: B,
    again: Option<Box<A>>,
}

#[derive(JsonSchema)]
struct Plain {
    text: String,
}

#[derive(JsonSchema)]
struct Holder {
    plain: Plain,
}

mod other {
    #[derive(schemars::JsonSchema)]
    pub(crate) struct Plain {
        number: u64,
    }

    #[derive(schemars::JsonSchema)]
    pub(crate) struct Plain2 {
        meant: bool,
    }

    /// Differs from its namesake only in the type that it refers to.
    #[derive(schemars::JsonSchema)]
    pub(crate) struct Holder {
        plain: Plain,
    }
}

fn method(name: &'static str, arguments: SchemaOf, reply: SchemaOf) -> &'static MethodDescriptor {
    Box::leak(Box::new(MethodDescriptor { name, arguments, reply, ..METHOD }))
}

/// A service with one method, which takes and returns the type of `schema`.
fn echo(name: &'static str, prefix: &'static str, schema: SchemaOf) -> &'static ServiceDescriptor {
    let wire_name = if prefix.is_empty() { "echo".to_owned() } else { format!("{prefix}.echo") };
    let methods = vec![method(wire_name.leak(), schema, schema)].leak();
    Box::leak(Box::new(ServiceDescriptor { name, prefix, methods, ..SERVICE }))
}

/// Fails unless the types of `services` have these names, and all documents are complete.
#[track_caller]
fn check(services: &[&'static ServiceDescriptor], expected: &[&str]) -> Catalogue {
    let catalogue = Catalogue::new(services).unwrap();
    assert_eq!(catalogue.types().keys().collect::<Vec<_>>(), expected);
    for (path, text) in catalogue.files() {
        if path.starts_with("types/") {
            assert_references_resolve(&serde_json::from_str(&text).unwrap());
            continue;
        }
        for method in services.iter().flat_map(|service| service.methods) {
            assert!(text.contains(method.name), "{} is not in {path}", method.name);
        }
    }
    for document in [catalogue.openapi(), catalogue.openapi_3_0(), catalogue.openrpc()] {
        assert_references_resolve(&document);
    }
    let again = Catalogue::new(services).unwrap();
    assert_eq!(again.files(), catalogue.files(), "the names do not depend on chance");
    catalogue
}

fn properties<'a>(catalogue: &'a Catalogue, name: &str) -> Vec<&'a String> {
    catalogue.types()[name]["properties"].as_object().unwrap().keys().collect()
}

#[test]
fn the_types_of_two_services_are_called_after_them() {
    let services = [echo("Kv", "kv", schema_of::<Plain>), echo("Raft", "raft", schema_of::<other::Plain>)];
    let catalogue = check(&services, &["KvPlain", "RaftPlain"]);
    assert_eq!(properties(&catalogue, "KvPlain"), ["text"]);
    assert_eq!(properties(&catalogue, "RaftPlain"), ["number"]);
}

#[test]
fn two_versions_of_a_trait_stand_side_by_side() {
    let first = echo("Kv", "", schema_of::<Holder>);
    let second = echo("Kv", "v2", schema_of::<other::Holder>);
    let catalogue = check(&[first, second], &["Holder", "Plain", "V2Holder", "V2Plain"]);
    assert_eq!(catalogue.types()["V2Holder"]["properties"]["plain"], json!({ "$ref": "#/$defs/V2Plain" }));
    let openapi = catalogue.openapi();
    let tags: Vec<&Value> = openapi["tags"].as_array().unwrap().iter().map(|tag| &tag["name"]).collect();
    assert_eq!(tags, ["Kv", "KvV2"]);
    let typescript = catalogue.typescript();
    assert!(typescript.contains("readonly kv: KvService;") && typescript.contains("readonly kvV2: KvV2Service;"));
    let page = catalogue.html();
    assert_eq!(page.matches("id=\"service-Kv\"").count(), 1);
    assert_eq!(page.matches("id=\"service-KvV2\"").count(), 1);
}

#[test]
fn instances_of_a_generic_type_are_called_after_their_arguments() {
    let pages = method("pages", schema_of::<Page<u64>>, schema_of::<Page<Page<Plain>>>);
    let lists = method("lists", schema_of::<Page<Vec<String>>>, schema_of::<Plain>);
    let names = ["Page_of_Array_of_string", "Page_of_Page", "Page_of_Plain", "Page_of_uint64", "Plain"];
    check(&[service(&[pages, lists])], &names);
    let pairs = method("pairs", schema_of::<Pair<u8, String>>, schema_of::<Pair<bool, Plain>>);
    check(&[service(&[pairs])], &["Pair_of_boolean_and_Plain", "Pair_of_uint8_and_string", "Plain"]);
}

#[test]
fn a_type_of_several_services_is_not_called_after_one() {
    let first = schema_of::<Page<u64>> as SchemaOf;
    let second = schema_of::<Page<String>> as SchemaOf;
    let both: Vec<_> = vec![method("both.one", first, first), method("both.two", second, second)];
    let both = Box::leak(Box::new(ServiceDescriptor { name: "Both", prefix: "both", methods: both.leak(), ..SERVICE }));
    check(&[echo("One", "one", first), both], &["Page_of_string", "Page_of_uint64"]);
}

#[test]
fn types_of_one_service_are_called_after_their_methods() {
    // Both have the id `type_names::Local`, since functions do not count as modules.
    fn one() -> SchemaOf {
        #[derive(JsonSchema)]
        struct Local {
            one: u64,
        }
        schema_of::<Local>
    }
    fn two() -> SchemaOf {
        #[derive(JsonSchema)]
        struct Local {
            two: u64,
        }
        schema_of::<Local>
    }
    let methods = [method("one", one(), schema_of::<()>), method("two", schema_of::<()>, two())];
    check(&[service(&methods)], &["OneLocal", "TwoLocal"]);
}

#[test]
fn types_of_one_method_are_called_after_their_messages() {
    let get = method("get", schema_of::<Plain>, schema_of::<other::Plain>);
    let catalogue = check(&[service(&[get])], &["ArgumentsPlain", "ReplyPlain"]);
    assert_eq!(properties(&catalogue, "ArgumentsPlain"), ["text"]);
}

#[test]
fn types_of_one_message_are_numbered_and_leave_other_names_alone() {
    #[derive(JsonSchema)]
    struct Both {
        one: Plain,
        two: other::Plain,
        three: other::Plain2,
    }
    let get = method("get", schema_of::<Both>, schema_of::<()>);
    let catalogue = check(&[service(&[get])], &["Both", "Plain", "Plain2", "Plain3"]);
    assert_eq!(properties(&catalogue, "Plain2"), ["meant"]);
    assert_eq!(properties(&catalogue, "Plain3"), ["number"]);
}

#[test]
fn a_type_whose_name_is_its_own_keeps_it() {
    let meant = method("meant", schema_of::<other::Plain2>, schema_of::<other::Plain2>);
    let plain = method("plain", schema_of::<Plain>, schema_of::<Plain>);
    for methods in [[meant, plain], [plain, meant]] {
        check(&[service(&methods)], &["Plain", "Plain2"]);
    }
    // A type that only looks different because it refers to another is the same everywhere else.
    let holders = [echo("Kv", "kv", schema_of::<Holder>), echo("Raft", "raft", schema_of::<Holder>)];
    check(&holders, &["Holder", "Plain"]);
}

#[test]
fn names_that_no_file_can_have_are_changed() {
    #[derive(JsonSchema)]
    #[schemars(rename = "../up<down>")]
    struct Escaping {
        plain: Plain,
    }
    #[derive(JsonSchema)]
    #[schemars(rename = "___up_down_")]
    struct Escaped {}
    check(&[service(&[method("up", schema_of::<Escaping>, schema_of::<Vec<Escaping>>)])], &["Plain", "___up_down_"]);
    let both = method("up", schema_of::<Escaping>, schema_of::<Escaped>);
    check(&[service(&[both])], &["Plain", "___up_down_", "___up_down_2"]);
}
