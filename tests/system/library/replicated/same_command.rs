//! Which calls an idempotency key takes for the same command, and where the key may stand.

use std::collections::{BTreeMap, HashSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use traitwire::http::{HeaderName, HeaderValue};
use traitwire::{CallOptions, RpcClient};

#[derive(Serialize, Deserialize, JsonSchema)]
struct Order {
    #[serde(alias = "amount")]
    cents: u32,
    #[serde(default)]
    tags: HashSet<u8>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Labels(BTreeMap<String, String>);

/// Each command returns how many have run.
#[traitwire::service(replicated)]
trait Till {
    fn note(&mut self, text: &str) -> u64;
    fn pay(&mut self, order: Order) -> u64;
    fn label(&mut self, labels: Labels) -> u64;
    fn record(&mut self, idempotency_key: String) -> u64;
}

impl Till for u64 {
    fn note(&mut self, _: &str) -> u64 {
        *self += 1;
        *self
    }

    fn pay(&mut self, _: Order) -> u64 {
        self.note("")
    }

    fn label(&mut self, _: Labels) -> u64 {
        self.note("")
    }

    fn record(&mut self, _: String) -> u64 {
        self.note("")
    }
}

const REPLAYED: Option<u64> = Some(1);
const RUNS: Option<u64> = Some(2);
const REFUSED: Option<u64> = None;

/// The reply to the second of two calls to a new server.
async fn second_reply(header: &'static str, value: &'static str, method: &str, calls: [&Value; 2]) -> Option<u64> {
    let server = TillServer::local(0_u64);
    let options = CallOptions::new().header(HeaderName::from_static(header), HeaderValue::from_static(value));
    let client: RpcClient = server.client().with(options);
    assert_eq!(client.try_call(method, calls[0]).await, Ok(1));
    let reply = client.try_call(method, calls[1]).await;
    reply.inspect_err(|error| assert_eq!(error.details(), [json!({ "reason": "idempotency_key_reused" })])).ok()
}

#[tokio::test]
async fn a_key_compares_what_the_method_receives() {
    let tags: Vec<u8> = (0..20).collect();
    for (method, first, second, expected) in [
        ("note", json!({ "text": "a", "trace": 1 }), json!({ "trace": 2, "text": "a" }), REPLAYED),
        ("note", json!("a"), json!({ "text": "a" }), REPLAYED),
        ("note", json!({ "text": "a", "trace": 1 }), json!({ "text": "b", "trace": 1 }), REFUSED),
        ("pay", json!({ "cents": 1, "tags": tags }), json!({ "cents": 1.0, "tags": tags, "at": [] }), REPLAYED),
        ("pay", json!({ "amount": 1, "trace": 1 }), json!({ "amount": 2, "trace": 1 }), REFUSED),
        ("label", json!({ "trace": "1" }), json!({ "trace": "2" }), REFUSED),
    ] {
        assert_eq!(second_reply("idempotency-key", "k", method, [&first, &second]).await, expected, "{second}");
    }
}

#[tokio::test]
async fn other_spellings_of_a_key_count_unless_they_are_arguments() {
    for (header, method, arguments, expected) in [
        ("x-idempotency-key", "note", json!("a"), REPLAYED),
        ("x-other", "note", json!({ "text": "a", "idempotency_key": "k" }), REPLAYED),
        ("x-other", "pay", json!({ "cents": 1, "idempotencyKey": "k" }), REPLAYED),
        ("x-other", "note", json!({ "text": "idempotency_key" }), RUNS),
        ("x-other", "label", json!({ "idempotency_key": "k" }), RUNS),
        ("x-other", "record", json!({ "idempotency_key": "k" }), RUNS),
        ("grpc-previous-rpc-attempts", "note", json!("a"), RUNS),
    ] {
        assert_eq!(second_reply(header, "0", method, [&arguments; 2]).await, expected, "{header}: {arguments}");
    }
}
