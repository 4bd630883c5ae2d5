//! A method gets what its caller meant, by every protocol and under every name of a field.

use std::collections::BTreeMap;

use fastrand::Rng;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use traitwire::{Code, Executed, HttpServer, RpcClient, RpcError, RpcResult};

use crate::common::soon;

const SEEDS: u64 = 100;

/// The old name of each field that has one.
const ALIASES: [(&str, &str); 5] =
    [("percent", "share"), ("name", "title"), ("parts", "items"), ("cents", "amount"), ("rank", "level")];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Order {
    #[serde(default, alias = "share")]
    #[schemars(range(max = 100), extend("x-aliases" = ["share"]))]
    percent: u32,
    #[serde(alias = "title")]
    #[schemars(length(max = 4))]
    name: String,
    wide: u64,
    signed: i64,
    ratio: f64,
    note: Option<String>,
    gaps: Vec<Option<u8>>,
    list: Option<Vec<String>>,
    by_number: BTreeMap<u32, Option<bool>>,
    step: Option<Step>,
    #[serde(default, alias = "items")]
    parts: Vec<Order>,
    #[serde(flatten)]
    extra: Extra,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind")]
enum Step {
    Wait,
    Pay {
        #[serde(alias = "amount")]
        #[schemars(range(min = 1))]
        cents: u16,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Extra {
    #[serde(default, alias = "level")]
    #[schemars(range(max = 3))]
    rank: u8,
}

/// In each field, null means something else than its absence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Patch {
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    address: Option<Option<String>>,
    #[serde(default = "a_week")]
    days: Option<u32>,
}

fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

fn a_week() -> Option<u32> {
    Some(7)
}

/// Each method returns the debug output of what it has received.
#[traitwire::service(prefix = "desk", grpc = "desk.v1", validate, derive(PartialEq))]
trait Desk: Send + Sync {
    /// Takes an order.
    #[rpc(tool)]
    async fn order(&self, order: Order) -> RpcResult<String> {
        Ok(format!("{order:?}"))
    }

    /// Takes a patch.
    #[rpc(tool)]
    async fn patch(&self, patch: Patch) -> RpcResult<String> {
        Ok(format!("{patch:?}"))
    }

    /// Takes optional parameters.
    #[rpc(tool)]
    async fn hold(
        &self,
        #[rpc(default = Some(60))] seconds: Option<u32>,
        #[rpc(default)] reason: Option<String>,
    ) -> RpcResult<String> {
        Ok(format!("{seconds:?} {reason:?}"))
    }

    /// Returns a patch that removes the address.
    async fn removal(&self) -> RpcResult<Patch> {
        Ok(Patch { address: Some(None), days: a_week() })
    }
}

impl Desk for () {}

fn one_of<T: Clone>(random: &mut Rng, values: &[T]) -> T {
    values[random.usize(..values.len())].clone()
}

fn text(random: &mut Rng) -> String {
    one_of(random, &["", "a", "null", "\"\\\0", "ü\u{2028}"]).to_owned()
}

fn maybe<T>(random: &mut Rng, make: impl FnOnce(&mut Rng) -> T) -> Option<T> {
    if random.bool() { Some(make(random)) } else { None }
}

fn several<T, C: FromIterator<T>>(random: &mut Rng, mut make: impl FnMut(&mut Rng) -> T) -> C {
    (0..random.u8(..3)).map(|_| make(random)).collect()
}

impl Order {
    fn random(random: &mut Rng, depth: u8) -> Self {
        Self {
            percent: one_of(random, &[0, 0, 1, 100, 100, 100, 5_000]),
            name: if random.u8(..12) == 0 { "longer".to_owned() } else { text(random) },
            wide: one_of(random, &[0, (1 << 53) + 1, u64::MAX]),
            signed: one_of(random, &[0, -1, i64::MIN]),
            ratio: one_of(random, &[0.0, 0.1, -2.0, 1e300, f64::MIN_POSITIVE]),
            note: maybe(random, text),
            gaps: several(random, |random| one_of(random, &[None, Some(0), Some(255)])),
            list: maybe(random, |random| several(random, text)),
            by_number: several(random, |random| (random.u32(..), maybe(random, Rng::bool))),
            step: maybe(random, |random| one_of(random, &[Step::Wait, Step::Pay { cents: 0 }, Step::Pay { cents: 1 }])),
            parts: if depth == 0 { Vec::new() } else { several(random, |random| Self::random(random, depth - 1)) },
            extra: Extra { rank: one_of(random, &[0, 0, 1, 3, 3, 3, 4]) },
        }
    }

    fn is_valid(&self) -> bool {
        let are_numbers_valid =
            self.percent <= 100 && self.extra.rank <= 3 && self.step != Some(Step::Pay { cents: 0 });
        are_numbers_valid && self.name.chars().count() <= 4 && self.parts.iter().all(Self::is_valid)
    }
}

/// Gives some fields their old names.
fn with_aliases(mut value: Value, random: &mut Rng) -> Value {
    if let Some(object) = value.as_object_mut() {
        for (name, alias) in ALIASES {
            if random.bool()
                && let Some(member) = object.remove(name)
            {
                object.insert(alias.to_owned(), member);
            }
        }
    }
    match value {
        Value::Object(object) => object.into_iter().map(|(name, inner)| (name, with_aliases(inner, random))).collect(),
        Value::Array(items) => items.into_iter().map(|item| with_aliases(item, random)).collect(),
        scalar => scalar,
    }
}

struct Callers {
    url: String,
    http: reqwest::Client,
    stub: DeskStub,
    grpc: DeskStub,
}

impl Callers {
    async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(HttpServer::new(DeskServer::new(())).serve(listener, std::future::pending()));
        let stub = DeskStub::new(RpcClient::new(url.clone(), 0));
        Self { grpc: DeskStub::connect_grpc(&url), url, http: reqwest::Client::new(), stub }
    }

    async fn post(&self, path: &str, body: &Value) -> Value {
        let response = soon(self.http.post(format!("{}/{path}", self.url)).json(body).send()).await.unwrap();
        soon(response.json()).await.unwrap()
    }

    /// What the method receives by JSON, JSON-RPC and MCP. `None` if it has not run.
    async fn received(&self, method: &str, arguments: &Value) -> [Option<String>; 3] {
        let request = |method: &str, params| json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        let plain = self.post(&format!("desk.{method}"), arguments).await;
        let json_rpc = self.post("", &request(&format!("desk.{method}"), arguments.clone())).await;
        let tool = json!({ "name": format!("desk_{method}"), "arguments": arguments });
        let mcp = self.post("mcp", &request("tools/call", tool)).await;
        [&plain, &json_rpc["result"], &mcp["result"]["structuredContent"]["result"]]
            .map(|reply| reply.as_str().map(str::to_owned))
    }
}

/// Protobuf has no null.
fn assert_refused_for_a_null(error: &RpcError) {
    assert!(error.message().contains("would arrive as a missing field"), "{error}");
}

#[tokio::test]
async fn every_protocol_and_every_name_gives_the_same_value_or_the_same_refusal() {
    let callers = Callers::start().await;
    let mut valid_orders = 0;
    for seed in 0..SEEDS {
        let random = &mut Rng::with_seed(seed);
        let order = Order::random(random, u8::from(seed % 2 == 0));
        let expected = if order.is_valid() { Some(format!("{order:?}")) } else { None };
        valid_orders += u64::from(order.is_valid());
        for stub in [&callers.stub, &callers.grpc] {
            let received = soon(stub.order(order.clone())).await.map_err(|error| error.code());
            assert_eq!(received, expected.clone().ok_or(Code::InvalidArgument), "seed {seed}");
        }
        let arguments = with_aliases(json!(order), random);
        for received in callers.received("order", &arguments).await {
            assert_eq!(received, expected, "seed {seed}: {arguments}");
        }
    }
    assert!((SEEDS / 5..SEEDS * 4 / 5).contains(&valid_orders), "{valid_orders}");
}

#[tokio::test]
async fn a_null_with_a_meaning_arrives_or_the_call_is_refused() {
    let callers = Callers::start().await;
    for address in [None, Some(None), Some(Some(String::new()))] {
        for days in [None, Some(0), a_week()] {
            let patch = Patch { address: address.clone(), days };
            let expected = format!("{patch:?}");
            assert_eq!(soon(callers.stub.patch(patch.clone())).await.as_ref(), Ok(&expected));
            assert_eq!(callers.received("patch", &json!(patch)).await, [(); 3].map(|()| Some(expected.clone())));
            let by_grpc = soon(callers.grpc.patch(patch)).await;
            if address == Some(None) {
                let error = by_grpc.expect_err(&expected);
                assert_eq!(error.executed(), Executed::No);
                assert_refused_for_a_null(&error);
            } else {
                assert_eq!(by_grpc, Ok(expected));
            }
        }
    }
    assert_refused_for_a_null(&soon(callers.grpc.removal()).await.unwrap_err());
}

#[tokio::test]
async fn none_is_not_the_default_of_its_parameter() {
    let callers = Callers::start().await;
    for stub in [&callers.stub, &callers.grpc] {
        assert_eq!(soon(stub.hold(None, None)).await.as_deref(), Ok("None None"));
        assert_eq!(soon(stub.hold(Some(0), None)).await.as_deref(), Ok("Some(0) None"));
    }
    for (arguments, expected) in [(json!({}), "Some(60) None"), (json!({ "seconds": null }), "None None")] {
        assert_eq!(callers.received("hold", &arguments).await, [(); 3].map(|()| Some(expected.to_owned())));
    }
}

#[test]
fn structs_of_arguments_derive_what_the_service_names() {
    let arguments = DeskHoldArgs { seconds: None, reason: None };
    assert_ne!(arguments, DeskHoldArgs { seconds: Some(1), reason: None });
    assert_eq!(json!(arguments), json!({ "seconds": null }));
}
