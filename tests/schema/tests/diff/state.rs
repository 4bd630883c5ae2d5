//! Changes of the state of a replicated service.
//!
//! The title of each case in the golden file ends with the worst finding if the new program declares nothing, raises
//! `version`, or raises `oldest`. The lines below it are the findings of the first.

use std::collections::{BTreeMap, BTreeSet};

use expect_test::{expect, expect_file};
use traitwire_schema::{Compat, SchemaOf, schema_of};

use super::findings;
use super::program::{FIRST, Program, case, report, schema};

fn with_state(state: SchemaOf) -> Program {
    Program { state: Some(state), ..FIRST }
}

fn check(title: &str, old: SchemaOf, new: SchemaOf) -> String {
    case(title, with_state(old), with_state(new))
}

#[test]
fn new_fields_need_defaults() {
    let cases = [
        check(
            "reworded docs",
            schema! { #[doc = "Teh seats."] enum T { #[doc = "Ful."] A, B } },
            schema! { #[doc = "The seats."] enum T { #[doc = "Full."] A, B } },
        ),
        check(
            "a renamed type",
            schema! { struct T { a: Seat } struct Seat { b: u32 } },
            schema! { struct T { a: Chair } struct Chair { b: u32 } },
        ),
        check(
            "a new field with a default",
            schema! { struct T { a: u32 } },
            schema! { struct T { a: u32, #[serde(default)] b: u32 } },
        ),
        check("a new optional field", schema! { struct T { a: u32 } }, schema! { struct T { a: u32, b: Option<u32> } }),
        check(
            "a new field without a default",
            schema! { struct T { a: u32 } },
            schema! { struct T { a: u32, b: u32 } },
        ),
        check(
            "a new field deep inside",
            schema! { struct T { a: Vec<U> } struct U { b: Option<Box<T>> } },
            schema! { struct T { a: Vec<U> } struct U { b: Option<Box<T>>, c: u32 } },
        ),
        check(
            "a new field where unknown ones are refused",
            schema! { #[serde(deny_unknown_fields)] struct T { a: u32 } },
            schema! { #[serde(deny_unknown_fields)] struct T { a: u32, #[serde(default)] b: u32 } },
        ),
        check(
            "unknown fields are no longer refused",
            schema! { #[serde(deny_unknown_fields)] struct T { a: u32 } },
            schema! { struct T { a: u32 } },
        ),
        check(
            "unknown fields are refused",
            schema! { struct T { a: u32 } },
            schema! { #[serde(deny_unknown_fields)] struct T { a: u32 } },
        ),
        check(
            "a new field in a struct that is a default",
            schema! { #[derive(Default)] #[serde(default)] struct T { a: U } #[derive(Default)] struct U { b: u32 } },
            schema! {
                #[derive(Default)] #[serde(default)] struct T { a: U }
                #[derive(Default)] struct U { b: u32, #[serde(default)] c: u32 }
            },
        ),
        check(
            "a new field in a variant",
            schema! { #[serde(tag = "kind")] enum T { A { a: Option<u32> }, B } },
            schema! { #[serde(tag = "kind")] enum T { A { a: Option<u32>, b: Option<u32> }, B } },
        ),
        check(
            "a new field in an untagged variant",
            schema! { #[serde(untagged)] enum T { A { a: u32, c: Option<u32> }, B { b: bool, c: Option<u32> } } },
            schema! {
                #[serde(untagged)]
                enum T { A { a: u32, c: Option<u32>, d: Option<u32> }, B { b: bool, c: Option<u32> } }
            },
        ),
    ];
    expect_file!["replicated/state_additions.txt"].assert_eq(&cases.concat());
}

#[test]
fn fields_stay_readable_for_both_programs() {
    let cases = [
        check(
            "a field gets a default",
            schema! { struct T { a: u32, b: u32 } },
            schema! { struct T { a: u32, #[serde(default)] b: u32 } },
        ),
        check(
            "a field loses its default",
            schema! { struct T { a: u32, #[serde(default)] b: u32 } },
            schema! { struct T { a: u32, b: u32 } },
        ),
        check(
            "another default",
            schema! { struct T { #[serde(default)] a: u32 } },
            schema! { struct T { #[serde(default = "two")] a: u32 } },
        ),
        check(
            "a field with a default is not always written",
            schema! { struct T { #[serde(default)] a: u32 } },
            schema! { struct T { #[serde(default, skip_serializing_if = "is_zero")] a: u32 } },
        ),
        check(
            "a required field is not always written",
            schema! { struct T { a: u32 } },
            schema! { struct T { #[serde(default, skip_serializing_if = "is_zero")] a: u32 } },
        ),
        check("a required field is removed", schema! { struct T { a: u32, b: u32 } }, schema! { struct T { a: u32 } }),
        check(
            "a field with a default is removed",
            schema! { struct T { a: u32, #[serde(default)] b: u32 } },
            schema! { struct T { a: u32 } },
        ),
        check(
            "a field is skipped",
            schema! { struct T { a: u32, #[serde(default)] b: u32 } },
            schema! { struct T { a: u32, #[serde(skip)] b: u32 } },
        ),
        check("a renamed field", schema! { struct T { a: u32 } }, schema! { struct T { b: u32 } }),
        check("a field becomes an option", schema! { struct T { a: u32 } }, schema! { struct T { a: Option<u32> } }),
        check("an option becomes a value", schema! { struct T { a: Option<u32> } }, schema! { struct T { a: u32 } }),
    ];
    expect_file!["replicated/state_fields.txt"].assert_eq(&cases.concat());
}

#[test]
fn values_stay_readable_for_both_programs() {
    let cases = [
        check("a wider integer", schema_of::<u32>, schema_of::<u64>),
        check("a narrower integer", schema_of::<u64>, schema_of::<u32>),
        check("an integer becomes a float", schema_of::<u32>, schema_of::<f64>),
        check("a narrower float", schema_of::<f64>, schema_of::<f32>),
        check("a list becomes a map", schema_of::<Vec<u32>>, schema_of::<BTreeMap<String, u32>>),
        check("integer keys become strings", schema_of::<BTreeMap<u32, u8>>, schema_of::<BTreeMap<String, u8>>),
        check("keys gain a sign", schema_of::<BTreeMap<u32, u8>>, schema_of::<BTreeMap<i64, u8>>),
        check("a list becomes a set", schema_of::<Vec<u32>>, schema_of::<BTreeSet<u32>>),
        check("a new variant", schema! { enum T { A, B } }, schema! { enum T { A, B, C } }),
        check("a removed variant", schema! { enum T { A, B, C } }, schema! { enum T { A, B } }),
        check(
            "a new variant of an open enum",
            schema! { #[schemars(extend("x-open-enum" = true))] enum T { A, #[serde(other)] Other } },
            schema! { #[schemars(extend("x-open-enum" = true))] enum T { A, B, #[serde(other)] Other } },
        ),
        check(
            "a type whose name needs escaping",
            schema! { struct T { a: Größe } struct Größe { b: u32 } },
            schema! { struct T { a: Größe } struct Größe { b: u32, c: u32 } },
        ),
    ];
    expect_file!["replicated/state_values.txt"].assert_eq(&cases.concat());
}

#[test]
fn a_field_is_replaced_in_two_releases() {
    let first = with_state(schema! { struct T { seats: u32 } });
    let second = with_state(schema! { struct T { #[serde(default)] seats: u32, #[serde(default)] rows: Vec<u32> } });
    let third = with_state(schema! { struct T { #[serde(default)] rows: Vec<u32> } });
    let [first, second, third] = [first, second.with_versions(1, 2), third.with_versions(2, 2)]
        .map(|program| Program { compat: Compat::Full, ..program });
    assert_eq!(findings(&first.contract(), &second.contract()), []);
    expect![[r#"
        warning R09 Seats.state.seats: the optional field `seats` is gone; make sure that no state or entry of version 2 or later needs it
    "#]].assert_eq(&report(second, third));
}

#[test]
fn the_option_can_be_added_but_not_removed() {
    assert_eq!(report(FIRST, with_state(schema_of::<u32>)), "");
    expect![[r#"
        error R29 Seats.state: the option `state` is gone; nothing checks that snapshots stay readable: name the type again
    "#]].assert_eq(&report(with_state(schema_of::<u32>), FIRST));
}

fn two() -> u32 {
    2
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

#[test]
fn pending_timers_are_a_part_of_the_state() {
    let with = |timer: Option<SchemaOf>| Program { timer, ..FIRST };
    let old: Option<SchemaOf> = Some(schema! { struct T { a: u32 } });
    let cases = [
        case("a new timer", with(None), with(old)),
        case("a timer is gone", with(old), with(None)),
        case("a new argument", with(old), with(Some(schema! { struct T { a: u32, b: u32 } }))),
        case("an optional one", with(old), with(Some(schema! { struct T { a: u32, b: Option<u32> } }))),
    ];
    expect_file!["replicated/timers.txt"].assert_eq(&cases.concat());
}
