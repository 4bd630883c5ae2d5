//! The OpenAPI and OpenRPC documents keep to the official meta-schemas, and their schemas accept what is sent.

use crate::common;
use crate::common::awkward::awkward;
use crate::common::feed::feed;
use crate::common::hard::{self, hard, samples};
use crate::common::many::many;
use crate::common::small::kv;
use crate::common::{METHOD, assert_references_resolve, catalogue};
use expect_test::expect_file;
use jsonschema::{Draft, Registry, Validator};
use schemars::JsonSchema;
use serde_json::{Value, json};
use traitwire_schema::{Catalogue, Code, DocumentInfo, ErrorDescriptor, Idempotency, MethodDescriptor, schema_of};

fn meta(name: &str) -> Value {
    let path = format!("{}/tests/meta/{name}.json", env!("CARGO_MANIFEST_DIR"));
    serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()
}

/// A validator of whole OpenAPI documents, the schemas in them included.
fn openapi_validator() -> Validator {
    let known = [
        ("https://spec.openapis.org/oas/3.1/schema/2022-10-07", meta("openapi-3.1-schema")),
        ("https://spec.openapis.org/oas/3.1/dialect/base", meta("openapi-3.1-dialect")),
        ("https://spec.openapis.org/oas/3.1/meta/base", meta("openapi-3.1-vocabulary")),
    ];
    // As the official `schema-base` does, this says which dialect the schemas inside keep to.
    let base = json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "$ref": "https://spec.openapis.org/oas/3.1/schema/2022-10-07",
        "$defs": {
            "schema": { "$dynamicAnchor": "meta", "$ref": "https://spec.openapis.org/oas/3.1/dialect/base" }
        }
    });
    validator(&base, known)
}

fn openrpc_validator() -> Validator {
    let mut draft07 = meta("json-schema-tools-1.8");
    // Its dialect is itself: what it is written in is Draft-07.
    draft07["$schema"] = json!("http://json-schema.org/draft-07/schema#");
    let mut openrpc = meta("openrpc-1.4-schema");
    openrpc["$schema"] = draft07["$schema"].clone();
    validator(
        &openrpc,
        [("https://meta.json-schema.tools/", draft07.clone()), ("https://meta.json-schema.tools", draft07)],
    )
}

fn validator<'a>(schema: &Value, known: impl IntoIterator<Item = (&'a str, Value)>) -> Validator {
    let registry = Registry::new().extend(known).unwrap().prepare().unwrap();
    jsonschema::options().with_registry(&registry).build(schema).unwrap()
}

/// A validator of what the component `name` of an OpenAPI document describes.
fn component(document: &Value, name: &str, draft: Draft) -> Validator {
    let mut schema = document.clone();
    schema["$ref"] = json!(format!("#/components/schemas/{name}"));
    jsonschema::options().with_draft(draft).build(&schema).unwrap()
}

/// A validator of `schema`, which stands somewhere in an OpenAPI document.
fn inline(document: &Value, schema: &Value) -> Validator {
    let mut whole = document.clone();
    for (keyword, value) in schema.as_object().unwrap() {
        whole[keyword] = value.clone();
    }
    jsonschema::options().with_draft(Draft::Draft202012).build(&whole).unwrap()
}

#[track_caller]
fn check(validator: &Validator, document: &Value) {
    let errors: Vec<String> =
        validator.iter_errors(document).map(|error| format!("{}: {error}", error.instance_path())).collect();
    assert!(errors.is_empty(), "{errors:#?}");
}

fn all() -> [Catalogue; 5] {
    [kv(), hard(), many(), awkward(), common::replicated::commands()]
}

#[test]
fn openapi_documents_keep_to_the_meta_schema() {
    let validator = openapi_validator();
    for catalogue in all() {
        let document = catalogue.openapi();
        assert_references_resolve(&document);
        check(&validator, &document);
    }
    // The meta-schema is not one that takes everything, and reaches the schemas inside.
    let mut document = kv().openapi();
    document["components"]["schemas"]["PutArgs"]["properties"]["key"]["minLength"] = json!("one");
    assert!(!validator.is_valid(&document));
    let mut document = kv().openapi();
    document["paths"]["/kv.put"]["post"]["responses"]["200"]["description"].take();
    assert!(!validator.is_valid(&document));
}

#[test]
fn only_version_3_2_of_openapi_describes_the_items_of_a_stream() {
    let document = feed().openapi();
    assert_eq!(document["openapi"], "3.2.0");
    assert_references_resolve(&document);
    check(&validator(&meta("openapi-3.2-schema"), []), &document);
    let operation = &document["paths"]["/feed.follow"]["post"];
    assert_eq!(
        operation["x-stream"],
        json!({ "heartbeat_ms": 5_000, "resume": { "argument": "after", "item": "id" } })
    );
    let content = &operation["responses"]["200"]["content"];
    let line = inline(&document, &content["application/jsonl"]["itemSchema"]);
    for good in [json!({}), json!({ "id": "7", "item": { "id": 7, "text": "" } }), json!({ "end": {} })] {
        check(&line, &good);
    }
    assert!(!line.is_valid(&json!({ "item": { "id": "7" } })));

    let older = feed().openapi_3_1();
    check(&openapi_validator(), &older);
    assert_eq!(
        older["paths"]["/feed.follow"]["post"]["responses"]["200"]["content"]["text/event-stream"]["schema"]["type"],
        "string"
    );
    assert_eq!(kv().openapi(), kv().openapi_3_1(), "others need no new tools");
}

/// Where a generator of clients would stumble over `schema`: a boolean for a schema, or a `$ref` with siblings.
fn stumbling_blocks(schema: &Value, path: &str, found: &mut Vec<String>) {
    let Some(keywords) = schema.as_object() else {
        found.push(format!("{path} is {schema}"));
        return;
    };
    if keywords.get("$ref").is_some() && keywords.len() > 1 {
        found.push(format!("{path} has a `$ref` with siblings"));
    }
    for (keyword, value) in keywords {
        let path = format!("{path}/{keyword}");
        match (keyword.as_str(), value) {
            ("additionalProperties" | "unevaluatedProperties", Value::Bool(false)) => {}
            ("allOf" | "anyOf" | "oneOf" | "prefixItems", Value::Array(schemas)) => {
                schemas.iter().for_each(|schema| stumbling_blocks(schema, &path, found));
            }
            ("properties" | "patternProperties" | "dependentSchemas" | "$defs", Value::Object(schemas)) => {
                for (name, schema) in schemas {
                    stumbling_blocks(schema, &format!("{path}/{name}"), found);
                }
            }
            (
                "items"
                | "contains"
                | "not"
                | "if"
                | "then"
                | "else"
                | "propertyNames"
                | "additionalProperties"
                | "unevaluatedProperties"
                | "unevaluatedItems"
                | "contentSchema"
                | "additionalItems",
                schema,
            ) => stumbling_blocks(schema, &path, found),
            ("$ref", _) => {}
            // Tools follow references also where they are data.
            (_, data) if data.to_string().contains("\"$ref\":\"") => {
                found.push(format!("{path} holds a `$ref`"));
            }
            _ => {}
        }
    }
}

/// All contents of bodies in a part of an OpenAPI document, with their paths.
fn contents<'a>(part: &'a Value, path: &str, found: &mut Vec<(String, &'a Value)>) {
    for (name, value) in part.as_object().into_iter().flatten() {
        let path = format!("{path}/{name}");
        match name.as_str() {
            "application/json" => found.push((path, value)),
            "schemas" | "example" | "examples" => {}
            _ => contents(value, &path, found),
        }
    }
}

#[test]
fn generators_of_clients_stumble_over_no_schema_and_no_example() {
    for catalogue in all() {
        let document = catalogue.openapi();
        let mut found = Vec::new();
        for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
            stumbling_blocks(schema, name, &mut found);
        }
        let mut bodies = Vec::new();
        contents(&document, "", &mut bodies);
        assert!(bodies.len() > 20, "{}", bodies.len());
        for (path, content) in bodies {
            stumbling_blocks(&content["schema"], &path, &mut found);
            let examples = [&content["example"], &content["examples"]];
            if examples.iter().any(|example| example.to_string().contains("\"$ref\":\"")) {
                found.push(format!("{path} has an example with a `$ref`"));
            }
        }
        assert!(found.is_empty(), "{found:#?}");
    }
}

/// The keywords of 3.0 have other meanings than those of any JSON Schema, so a validator of Draft-04 needs help.
fn without_nullable(schema: &mut Value) {
    match schema {
        Value::Object(keywords) => {
            keywords.values_mut().for_each(without_nullable);
            if keywords.get("nullable") == Some(&json!(true)) {
                keywords.shift_remove("nullable");
                let schema = keywords.clone();
                *keywords = json!({ "anyOf": [{ "type": "null" }, schema] }).as_object().unwrap().clone();
            }
        }
        Value::Array(values) => values.iter_mut().for_each(without_nullable),
        _ => {}
    }
}

#[test]
fn openapi_3_0_documents_keep_to_the_meta_schema() {
    let validator = jsonschema::options().with_draft(Draft::Draft4).build(&meta("openapi-3.0-schema")).unwrap();
    for catalogue in all() {
        let document = catalogue.openapi_3_0();
        assert_references_resolve(&document);
        check(&validator, &document);
        assert_eq!(document["paths"].as_object().unwrap().len(), catalogue.methods().count());
    }
    let mut document = kv().openapi_3_0();
    document["components"]["schemas"]["PutReply"]["properties"]["err"] = json!({ "type": ["string", "null"] });
    assert!(!validator.is_valid(&document));
}

#[test]
fn openapi_3_0_accepts_what_serde_writes() {
    let catalogue = hard();
    let mut document = catalogue.openapi_3_0();
    without_nullable(&mut document);
    for sample in samples() {
        let (_, method) = catalogue.method(sample.method).unwrap();
        let validator = component(&document, &catalogue.messages(method).arguments.document, Draft::Draft4);
        sample.values.iter().for_each(|value| check(&validator, value));
        let refused = sample.wrong.iter().filter(|value| !validator.is_valid(value)).count();
        assert!(refused > 0, "{} allows everything", sample.method);
    }
}

#[test]
fn openrpc_documents_keep_to_the_meta_schema() {
    let validator = openrpc_validator();
    for catalogue in all() {
        let document = catalogue.openrpc();
        assert_references_resolve(&document);
        check(&validator, &document);
    }
    let mut document = kv().openrpc();
    document["components"]["schemas"]["PutArgs"]["type"] = json!("thing");
    assert!(!validator.is_valid(&document));
    let mut document = kv().openrpc();
    document["methods"][0]["paramStructure"] = json!("by-luck");
    assert!(!validator.is_valid(&document));
}

#[test]
fn the_openapi_document_of_a_small_service() {
    expect_file!["../golden/openapi.json"].assert_eq(&format!("{:#}\n", kv().openapi()));
}

#[test]
fn hard_types_accept_what_serde_writes_and_refuse_what_it_does_not_read() {
    let catalogue = hard();
    let documents = [(catalogue.openapi(), Draft::Draft202012), (catalogue.openrpc(), Draft::Draft7)];
    for sample in samples() {
        let (_, method) = catalogue.method(sample.method).unwrap();
        let name = &catalogue.messages(method).arguments.document;
        let own = jsonschema::validator_for(&catalogue.type_document(name).unwrap()).unwrap();
        let mut validators: Vec<Validator> =
            documents.iter().map(|(document, draft)| component(document, name, *draft)).collect();
        validators.push(own);
        for validator in &validators {
            sample.values.iter().for_each(|value| check(validator, value));
            for value in &sample.wrong {
                assert!(!validator.is_valid(value), "{value} is refused by {name}, and not by its schema");
            }
        }
    }
}

#[test]
fn examples_are_valid() {
    for catalogue in [kv(), hard()] {
        let document = catalogue.openapi();
        let operations = document["paths"].as_object().unwrap().values().map(|item| &item["post"]);
        let bodies = operations.clone().map(|operation| &operation["requestBody"]);
        let responses = operations.flat_map(|operation| operation["responses"].as_object().unwrap().values());
        let shared = document["components"]["responses"].as_object().unwrap().values();
        let mut count = 0;
        for holder in bodies.chain(responses).chain(shared).filter(|holder| holder.get("content").is_some()) {
            let content = &holder["content"]["application/json"];
            let validator = inline(&document, &content["schema"]);
            let several = content["examples"].as_object().into_iter().flat_map(|examples| examples.values());
            for example in several.map(|example| &example["value"]).chain(content.get("example")) {
                check(&validator, example);
                count += 1;
            }
        }
        assert!(count > 10);
    }
}

#[test]
fn a_methods_own_error_stands_in_its_response() {
    let document = hard().openapi();
    let operation = &document["paths"]["/hard.assorted_things"]["post"];
    let schema = |status: &str| &operation["responses"][status]["content"]["application/json"]["schema"];
    let validator = inline(&document, schema("400"));
    // The error may choose any code, and some generators allow one schema for all errors.
    assert_eq!(schema("503"), schema("400"));
    let error = |error: Value| json!({ "code": "failed_precondition", "message": "", "details": [{ "error": error }] });
    check(&validator, &error(json!("Broken")));
    check(&validator, &error(json!({ "Missing": 3 })));
    assert!(!validator.is_valid(&error(json!("Other"))));
    let codes = operation["responses"]["400"]["x-codes"].as_array().unwrap();
    assert!(codes.contains(&json!("failed_precondition")) && !codes.contains(&json!("unavailable")));
}

#[test]
fn a_methods_own_error_is_shown_with_the_codes_that_its_type_chooses() {
    let error = ErrorDescriptor {
        codes: || &[Code::NotFound, Code::Aborted],
        response: |_, error| {
            let code = if error.is_string() { "aborted" } else { "not_found" };
            Some(json!({ "code": code, "message": "", "details": [{ "error": error }] }))
        },
        ..ErrorDescriptor::new(schema_of::<hard::Error>)
    };
    let coded = catalogue(&[Box::leak(Box::new(MethodDescriptor { error: Some(error), ..METHOD }))]);
    let operation = &coded.openapi()["paths"]["/method"]["post"];
    assert_eq!(operation["x-error-codes"], json!(["not_found", "aborted"]));
    let shown = |status: &str| &operation["responses"][status]["content"]["application/json"]["examples"];
    assert_eq!(shown("409")["own_aborted"]["value"]["details"][0]["error"], "Broken");
    assert!(shown("404")["own_not_found"]["value"]["details"][0]["error"]["Missing"].is_number());
    assert!(shown("400").is_null());
    let text = coded.show("method", "http://localhost").unwrap();
    for code in ["aborted", "not_found"] {
        assert!(text.contains(&format!("{{\"code\":\"{code}\"")), "{text}");
    }
    assert!(coded.markdown().contains("Sent with the code `not_found` or `aborted`."));
}

#[test]
fn an_error_of_a_method_that_changes_state_says_whether_it_was_executed() {
    let document = kv().openapi();
    let change = component(&document, "rpc.ChangeError", Draft::Draft202012);
    let error = |details: Value| json!({ "code": "unavailable", "message": "", "details": details });
    check(&change, &error(json!([{ "executed": "unknown" }, 7])));
    for wrong in [json!([]), json!([7]), json!([{ "executed": "perhaps" }])] {
        assert!(!change.is_valid(&error(wrong.clone())), "{wrong}");
    }
    assert!(!change.is_valid(&json!({ "code": "unavailable", "message": "" })));
    let read = component(&document, "rpc.ReadError", Draft::Draft202012);
    check(&read, &json!({ "code": "unavailable", "message": "" }));
    assert!(!read.is_valid(&json!({ "code": "unheard_of", "message": "" })));
    let response = |idempotency| {
        let method = Box::leak(Box::new(MethodDescriptor { idempotency, ..METHOD }));
        catalogue(&[method]).openapi()["paths"]["/method"]["post"]["responses"]["503"]["$ref"].clone()
    };
    assert_eq!(response(Idempotency::Idempotent), "#/components/responses/error.503.change");
    assert_eq!(response(Idempotency::ReadOnly), "#/components/responses/error.503.read");
}

#[test]
fn a_body_may_be_left_out_where_an_empty_object_is_right() {
    #[derive(JsonSchema)]
    #[expect(dead_code, reason = "only its schema is looked at")]
    struct Optional {
        limit: Option<u64>,
    }
    #[derive(JsonSchema)]
    #[expect(dead_code, reason = "only its schema is looked at")]
    #[serde(untagged)]
    enum Either {
        Optional(Optional),
        Number(u64),
    }
    let is_required = |arguments| {
        let method: &'static MethodDescriptor = Box::leak(Box::new(MethodDescriptor { arguments, ..METHOD }));
        catalogue(&[method]).openapi()["paths"]["/method"]["post"]["requestBody"]["required"].clone()
    };
    assert_eq!(is_required(schema_of::<Optional>), json!(false));
    assert_eq!(is_required(schema_of::<Either>), json!(false));
    assert_eq!(is_required(schema_of::<std::collections::BTreeMap<String, u64>>), json!(false));
    assert_eq!(is_required(schema_of::<u64>), json!(true));
    assert_eq!(is_required(schema_of::<common::small::PutArgs>), json!(true));
}

#[test]
fn a_call_without_a_reply_has_no_schema_for_null() {
    let document = kv().openapi();
    let operation = &document["paths"]["/kv.sync"]["post"];
    assert_eq!(operation["responses"]["200"].get("content"), None);
    assert_eq!(operation["requestBody"]["content"]["application/json"]["example"], Value::Null);
    assert!(!document.to_string().contains(r#""type":"null"}}"#), "no component is `null`");
}

#[test]
fn the_author_chooses_what_the_documents_say_about_the_program() {
    let info = DocumentInfo::new()
        .title("Corner shop")
        .version("2.1.0")
        .description("Sells a *little* of everything.")
        .server("https://shop.example.com/api")
        .server("https://test.example.com/api")
        .bearer_security();
    let catalogue = kv().with_info(info);
    let openapi = catalogue.openapi();
    let openrpc = catalogue.openrpc();
    check(&openapi_validator(), &openapi);
    check(&openrpc_validator(), &openrpc);
    for document in [&openapi, &openrpc] {
        assert_eq!(
            (&document["info"]["title"], &document["info"]["version"]),
            (&json!("Corner shop"), &json!("2.1.0"))
        );
        assert_eq!(document["info"]["x-fingerprint"], json!(catalogue.fingerprint()));
        assert!(document["info"]["description"].as_str().unwrap().starts_with("Sells a *little*"));
        assert_eq!(document["servers"][1], json!({ "url": "https://test.example.com/api" }));
    }
    assert_eq!(openapi["security"], json!([{ "bearer": [] }]));
    assert_eq!(openapi["components"]["securitySchemes"]["bearer"], json!({ "type": "http", "scheme": "bearer" }));
    assert!(catalogue.html().contains("<h1>Corner shop</h1>\n<div class=\"prose\">"));
    assert!(catalogue.markdown().starts_with("# Corner shop\n\nSells a *little* of everything.\n"));
    // Without any of it, clients call the server that the document comes from, and need no token.
    let openapi = kv().openapi();
    let openrpc = kv().openrpc();
    assert_eq!((&openapi["servers"][0]["url"], openapi.get("security")), (&json!(".."), Some(&json!([]))));
    assert_eq!(
        (&openrpc["info"]["version"], openrpc.get("servers")),
        (&json!(format!("0.0.0+{}", kv().fingerprint())), None)
    );
}
