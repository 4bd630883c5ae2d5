//! The API descriptions offer idempotency keys for the commands of replicated services, and for nothing else.

use crate::common::replicated::replicated;

#[test]
fn only_commands_have_the_headers() {
    let catalogue = replicated();
    for document in [catalogue.openapi(), catalogue.openapi_3_1(), catalogue.openapi_3_0()] {
        for (path, item) in document["paths"].as_object().unwrap() {
            let operation = &item["post"];
            let found = [
                operation["parameters"][0]["name"] == "Idempotency-Key",
                operation["parameters"][1]["name"] == "Idempotency-Lifetime",
                operation["responses"]["200"]["headers"]["Idempotent-Replayed"].is_object(),
                operation["x-keep-keys-seconds"] == 600,
            ];
            assert_eq!(found, [path == "/counter.add"; 4], "{path}");
        }
    }
    for method in catalogue.openrpc()["methods"].as_array().unwrap() {
        assert_eq!(method["x-keep-keys-seconds"].as_u64(), (method["name"] == "counter.add").then_some(600));
    }
    assert_eq!(catalogue.html().matches(" data-keyed>").count(), 1);
}

#[test]
fn readers_learn_how_long_keys_are_kept() {
    let catalogue = replicated();
    let joined = |files: Vec<(String, String)>| files.into_iter().map(|(_, text)| text).collect::<String>();
    for (text, name) in [
        (catalogue.markdown(), "`Idempotency-Key`"),
        (catalogue.html(), "<code>Idempotency-Key</code>"),
        (joined(catalogue.grpc_files().unwrap()), "`idempotency-key`"),
    ] {
        assert_eq!([name, "Keys are kept for 10 minutes."].map(|it| text.matches(it).count()), [1, 1], "{text}");
    }
}
