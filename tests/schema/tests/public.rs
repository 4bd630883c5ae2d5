//! The public descriptions say the same as the others, in a form that strict tools accept.

use serde_json::Value;
use traitwire_schema::example;

use crate::common::hard::hard;
use crate::common::{assert_references_resolve, references};

/// All keys of all objects in a value, and all texts under the key `format`.
fn words(value: &Value) -> Vec<&str> {
    match value {
        Value::Object(members) => {
            let format = members.get("format").and_then(Value::as_str);
            members.keys().map(String::as_str).chain(format).chain(members.values().flat_map(words)).collect()
        }
        Value::Array(items) => items.iter().flat_map(words).collect(),
        _ => Vec::new(),
    }
}

#[test]
fn a_public_schema_has_only_standard_words_and_a_title_for_each_type() {
    let whole = hard();
    let public = whole.public();
    assert_eq!(public.fingerprint(), whole.fingerprint());
    for name in public.document_names() {
        let document = public.type_document(name).unwrap();
        assert_references_resolve(&document);
        let is_nonstandard = |word: &&str| word.starts_with("x-") || ["uint32", "uint64", "double"].contains(word);
        assert_eq!(words(&document).into_iter().find(is_nonstandard), None, "{name}");
        for (key, definition) in document["$defs"].as_object().into_iter().flatten() {
            assert!(definition["title"] == *key && !key.contains('.'), "{name}: {key}");
        }
        let released = whole.type_document(name).unwrap();
        let allows = |schema| traitwire_schema::check(schema, &example(&released)).unwrap().is_empty();
        assert_eq!(allows(&document), allows(&released), "{name}");
    }
}

#[test]
fn a_public_openapi_document_has_no_integer_that_generators_would_hold_in_too_few_bits() {
    let public = hard().public();
    for document in [public.openapi(), public.openapi_3_1(), public.openapi_3_0()] {
        let text = document.to_string();
        for word in [r#""uint32""#, r#""uint64""#, r#""uint""#, r#""maximum":18446744073709551615"#] {
            assert!(!text.contains(word), "{word}");
        }
    }
    assert!(hard().openapi().to_string().contains(r#""uint64""#), "the complete document stays as it was released");
}

#[test]
fn a_public_openapi_document_uses_each_component_and_has_no_dot_in_their_names() {
    let public = hard().public();
    for document in [public.openapi(), public.openapi_3_1(), public.openapi_3_0()] {
        assert_references_resolve(&document);
        let used = references(&document);
        for name in document["components"]["schemas"].as_object().unwrap().keys() {
            assert!(!name.contains('.'), "{name}");
            assert!(used.contains(&format!("#/components/schemas/{name}").as_str()), "{name} is not used");
        }
    }
    // Code that was generated from a release has these names.
    assert!(hard().openapi()["components"]["schemas"]["rpc.Code"].is_object());
}
