//! Changes of the commands of a replicated service.
//!
//! The title of each case in the golden file ends with the worst finding if the new program declares nothing, raises
//! `version`, or raises `oldest`. The lines below it are the findings of the first.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use expect_test::{expect, expect_file};
use serde_json::json;
use traitwire_schema::{ErrorDescriptor, Idempotency, Parameters, SchemaOf, schema_of};

use super::program::{FIRST, Program, case, report, schema};

#[test]
fn arguments_stay_readable_for_both_programs() {
    let check = |title, old, new| case(title, Program { arguments: old, ..FIRST }, Program { arguments: new, ..FIRST });
    let cases = [
        check(
            "reworded docs",
            schema! { #[doc = "Teh seats."] enum T { #[doc = "Ful."] A, B } },
            schema! { #[doc = "The seats."] enum T { #[doc = "Full."] A, B } },
        ),
        check(
            "a new optional argument",
            schema! { struct T { a: u32 } },
            schema! { struct T { a: u32, b: Option<u32> } },
        ),
        check(
            "a new argument with a default",
            schema! { struct T { a: u32 } },
            schema! { struct T { a: u32, #[serde(default)] b: u32 } },
        ),
        check("a new required argument", schema! { struct T { a: u32 } }, schema! { struct T { a: u32, b: u32 } }),
        check(
            "a new optional argument where unknown ones are refused",
            schema! { #[serde(deny_unknown_fields)] struct T { a: u32 } },
            schema! { #[serde(deny_unknown_fields)] struct T { a: u32, b: Option<u32> } },
        ),
        check(
            "an optional argument is removed",
            schema! { struct T { a: u32, b: Option<u32> } },
            schema! { struct T { a: u32 } },
        ),
        check(
            "a required argument is removed",
            schema! { struct T { a: u32, b: u32 } },
            schema! { struct T { a: u32 } },
        ),
        check(
            "an argument becomes optional",
            schema! { struct T { a: u32, b: u32 } },
            schema! { struct T { a: u32, #[serde(default)] b: u32 } },
        ),
        check(
            "another default",
            schema! { struct T { #[serde(default)] a: u32 } },
            schema! { struct T { #[serde(default = "two")] a: u32 } },
        ),
        check("a new variant", schema! { enum T { A, B } }, schema! { enum T { A, B, C } }),
        check("a removed variant", schema! { enum T { A, B, C } }, schema! { enum T { A, B } }),
        check(
            "a new variant of an open enum",
            schema! { #[schemars(extend("x-open-enum" = true))] enum T { A, #[serde(other)] Other } },
            schema! { #[schemars(extend("x-open-enum" = true))] enum T { A, B, #[serde(other)] Other } },
        ),
        check(
            "a removed variant of an open enum",
            schema! { #[schemars(extend("x-open-enum" = true))] enum T { A, B, #[serde(other)] Other } },
            schema! { #[schemars(extend("x-open-enum" = true))] enum T { A, #[serde(other)] Other } },
        ),
        check("a wider integer", schema_of::<u32>, schema_of::<u64>),
        check("a narrower integer", schema_of::<u64>, schema_of::<u32>),
        check("a wider float", schema_of::<f32>, schema_of::<f64>),
        check(
            "a looser bound",
            schema! { struct T { #[schemars(range(max = 4))] a: u32 } },
            schema! { struct T { #[schemars(range(max = 8))] a: u32 } },
        ),
        check(
            "fields in another order",
            schema! { struct T { a: u32, b: u32 } },
            schema! { struct T { b: u32, a: u32 } },
        ),
    ];
    expect_file!["replicated/arguments.txt"].assert_eq(&cases.concat());
}

#[test]
fn a_new_variant_in_the_arguments_needs_the_mark_of_a_new_version() {
    let check = |title, old, new| case(title, Program { arguments: old, ..FIRST }, Program { arguments: new, ..FIRST });
    let cases = [
        check(
            "a new variant with the mark of the next version",
            schema! { enum T { A, B } },
            schema! { enum T { A, B, #[schemars(extend("x-since" = 2))] C } },
        ),
        check(
            "the same with a tag and fields",
            schema! { #[serde(tag = "kind")] enum T { A { a: u32 }, B } },
            schema! {
                #[serde(tag = "kind")] enum T { A { a: u32 }, B, #[schemars(extend("x-since" = 2))] C { c: u32 } }
            },
        ),
        check(
            "a new variant with the mark of the old version",
            schema! { enum T { A, B } },
            schema! { enum T { A, B, #[schemars(extend("x-since" = 1))] C(u32) } },
        ),
    ];
    expect_file!["replicated/marked_variants.txt"].assert_eq(&cases.concat());
}

#[test]
fn replies_keep_what_nodes_compare() {
    let check = |title, old, new| case(title, Program { reply: old, ..FIRST }, Program { reply: new, ..FIRST });
    let cases = [
        check(
            "reworded docs",
            schema! { #[doc = "Teh seats."] enum T { #[doc = "Ful."] A, B } },
            schema! { #[doc = "The seats."] enum T { #[doc = "Full."] A, B } },
        ),
        check("a new optional field", schema! { struct T { a: u32 } }, schema! { struct T { a: u32, b: Option<u32> } }),
        check("a new required field", schema! { struct T { a: u32 } }, schema! { struct T { a: u32, b: u32 } }),
        check("a removed field", schema! { struct T { a: u32, b: u32 } }, schema! { struct T { a: u32 } }),
        check("a renamed field", schema! { struct T { a: u32 } }, schema! { struct T { b: u32 } }),
        check(
            "a field that is not always written",
            schema! { struct T { a: u32 } },
            schema! { struct T { #[serde(skip_serializing_if = "is_zero")] a: u32 } },
        ),
        check("a wider integer", schema_of::<u32>, schema_of::<u64>),
        check("a narrower integer", schema_of::<u64>, schema_of::<u32>),
        check("wider keys", schema_of::<BTreeMap<u32, bool>>, schema_of::<BTreeMap<i64, bool>>),
        check("an integer becomes a float", schema_of::<u32>, schema_of::<f64>),
        check("a value becomes an option", schema_of::<u32>, schema_of::<Option<u32>>),
        check("a field becomes an option", schema! { struct T { a: u32 } }, schema! { struct T { a: Option<u32> } }),
        check(
            "a field becomes an option that is not always written",
            schema! { struct T { a: u32 } },
            schema! { struct T { #[serde(skip_serializing_if = "Option::is_none")] a: Option<u32> } },
        ),
        check("an option becomes a value", schema! { struct T { a: Option<u32> } }, schema! { struct T { a: u32 } }),
        check("nothing becomes a value", schema_of::<()>, schema_of::<u32>),
        check("a list becomes a map", schema_of::<Vec<u32>>, schema_of::<BTreeMap<String, u32>>),
        check("a longer tuple", schema_of::<(u32, u32)>, schema_of::<(u32, u32, u32)>),
        check("a tuple in another order", schema_of::<(u32, bool)>, schema_of::<(bool, u32)>),
        check("a new variant", schema! { enum T { A, B } }, schema! { enum T { A, B, C } }),
        check("a renamed variant", schema! { enum T { A, B } }, schema! { enum T { A, C } }),
        check("a removed variant", schema! { enum T { A, B, C } }, schema! { enum T { A, B } }),
        check("a string of another format", schema_of::<String>, schema_of::<Ipv4Addr>),
    ];
    expect_file!["replicated/replies.txt"].assert_eq(&cases.concat());
}

#[test]
fn errors_keep_their_variants() {
    let with = |error: SchemaOf| Program { error: Some(ErrorDescriptor::new(error)), ..FIRST };
    let check = |title, old, new| case(title, with(old), with(new));
    let cases = [
        check(
            "reworded docs",
            schema! { #[doc = "Teh seats."] enum T { #[doc = "Ful."] A, B } },
            schema! { #[doc = "The seats."] enum T { #[doc = "Full."] A, B } },
        ),
        check("a string of another format", schema! { enum T { A(String), B } }, schema! { enum T { A(Ipv4Addr), B } }),
        check(
            "a new field in a variant",
            schema! { enum T { A { a: u32 }, B } },
            schema! { enum T { A { a: u32, b: u32 }, B } },
        ),
        check("a new variant", schema! { enum T { A, B } }, schema! { enum T { A, B, C } }),
        check("a renamed variant", schema! { enum T { A, B } }, schema! { enum T { A, C } }),
        case("a new error type", FIRST, with(schema_of::<bool>)),
        case("a removed error type", with(schema_of::<bool>), FIRST),
    ];
    expect_file!["replicated/errors.txt"].assert_eq(&cases.concat());
}

#[test]
fn errors_keep_their_codes() {
    let with = |schema, response| {
        let error = ErrorDescriptor { response, ..ErrorDescriptor::new(schema) };
        Program { error: Some(error), ..FIRST.with_versions(1, 2) }
    };
    let schemas: [SchemaOf; 3] = [
        schema! { enum T { Full, Closed { until: u32 } } },
        schema! { #[serde(tag = "kind")] enum T { Full, Closed { until: u32 } } },
        schema! { struct T { until: u32, reason: String } },
    ];
    let reports = schemas.map(|schema| {
        let old = with(schema, |_, _| Some(json!({ "code": "aborted" })));
        let new = with(schema, |_, error| {
            Some(json!({ "code": if error.to_string().contains("until") { "unavailable" } else { "aborted" } }))
        });
        assert_eq!(report(old, old), "");
        report(old, new.with_versions(1, 3))
    });
    expect![[r#"
        error R25 book.error/Closed: the error has another code; nodes compare the codes of errors, also of old entries: keep the code, and add a variant for a new `version`
        error R25 book.error/Closed: the error has another code; nodes compare the codes of errors, also of old entries: keep the code, and add a variant for a new `version`
        error R25 book.error: the error has another code; nodes compare the codes of errors, also of old entries: keep the code, and add a variant for a new `version`
    "#]].assert_eq(&reports.concat());
}

#[test]
fn a_command_stays_a_command() {
    let query = Program { idempotency: Idempotency::ReadOnly, ..FIRST };
    let one = Program { parameters: Parameters::Fields(&["a"]), arguments: schema! { struct T { a: u32 } }, ..FIRST };
    let arguments = schema! { struct T { a: u32, b: Option<u32> } };
    let two = Program { parameters: Parameters::Fields(&["a", "b"]), arguments, ..FIRST };
    let cases = [
        case("a command is removed", FIRST, Program { method: "reserve", ..FIRST }),
        case("a command becomes a query", FIRST, query),
        case("a query becomes a command", query, FIRST),
        case("a command is no longer idempotent", Program { idempotency: Idempotency::Idempotent, ..FIRST }, FIRST),
        case("a query changes", query, Program { arguments: schema_of::<u32>, reply: schema_of::<u32>, ..query }),
        case("a query gives way to a new command", query, Program { method: "reserve", ..FIRST }),
        case("the only argument gets a second", one, two),
    ];
    expect_file!["replicated/methods.txt"].assert_eq(&cases.concat());
}

fn two() -> u32 {
    2
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}
