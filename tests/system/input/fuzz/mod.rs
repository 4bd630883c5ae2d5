//! Calls made from the schemas of all methods, valid and nearly valid ones, to a node in this process.
//!
//! Arguments that fit their schema are never refused for their form. Those that do not fit are refused with a message
//! that names the field, and have no effect. Replies and errors fit their schemas too. No call causes an internal
//! error, and no message of a peer ends a node. A failure prints the seed of the call, and `TRAITWIRE_TEST_SEED`
//! repeats it.
mod changes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::Request as HttpRequest;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use changes::changed;
use fastrand::Rng;
use http_body_util::BodyExt;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use traitwire::{Code, Executed, HttpServer, RpcClient, RpcError, RpcResult, Services};
use traitwire_kv::index::SERVICES;
use traitwire_kv::kv_raft::server::{KvMachine, KvNode, with_watch};
use traitwire_raft::rsm::{RsmConfig, RsmHandle};
use traitwire_raft::{ApplyStream, PeerTransport, RaftHandle};
use traitwire_raft_core::PROTOCOL;
use traitwire_raft_core::core::{RaftConfig, RaftRole, Reply, Request};
use traitwire_raft_core::services::raft::{Membership, NodeId, NodeReport};
use traitwire_raft_core::storage::Memory;
use traitwire_schema::generator::{Document, Generator, Origin};
use traitwire_schema::{Catalogue, Message, MethodDescriptor, Parameters, SchemaViolation, ViolationKind, check};

/// How streams are to be written.
const LINES: &str = "application/jsonl";
const CLUSTER: &str = "fuzz";
/// How often each method is called by a seed of a leader.
const CALLS: usize = 60;
/// How many nodes get messages from a peer, and how many each.
const NODES: u64 = 40;
const MESSAGES: usize = 100;
/// How many values in a hundred are edge cases, and the length of a long text.
const EDGE_PERCENT: u8 = 30;
const LONG_TEXT_CHARS: usize = 100_000;
/// How long a call may take, and a node to lead.
const PATIENCE: Duration = Duration::from_secs(10);

/// The seed to begin with.
fn seed() -> u64 {
    std::env::var("TRAITWIRE_TEST_SEED").map_or(1, |seed| seed.parse().expect("a seed is a number"))
}

/// The other nodes: none of them can be reached.
struct Nobody;

#[traitwire::async_trait]
impl PeerTransport for Nobody {
    async fn send(&self, _: NodeId, _: Request) -> RpcResult<Reply> {
        Err(RpcError::unavailable("nobody is there"))
    }

    async fn report(&self, _: NodeId) -> RpcResult<NodeReport> {
        Err(RpcError::unavailable("nobody is there"))
    }
}

/// Node 1 of a cluster of this size.
fn start_raft(nodes: u64, seed: u64) -> (Arc<RaftHandle>, ApplyStream) {
    let options = RaftConfig::new(1, Membership::from_voters(1..=nodes), seed);
    RaftHandle::start(CLUSTER, options, Memory::default().open(), Arc::new(Nobody)).unwrap()
}

/// A node in this process, and the ways to it.
struct Target {
    raft: Arc<RaftHandle>,
    /// Without it, there is consensus alone.
    node: Option<KvNode>,
    client: RpcClient,
    http: TowerToHyperService<traitwire::HttpService>,
    catalogue: Catalogue,
}

impl Target {
    /// The only node of the replicated store; it leads.
    async fn leader(seed: u64) -> Self {
        let (raft, apply_stream) = start_raft(1, seed);
        let rsm = RsmHandle::start(raft.clone(), apply_stream, KvMachine::default(), RsmConfig::default());
        let node = with_watch(KvNode::with_clients(rsm, []));
        let services = || node.unguarded_services();
        let target = Self::new(raft, services(), services());
        let mut status = target.raft.watch();
        let led = status.wait_for(|status| status.role == RaftRole::Leader);
        tokio::time::timeout(PATIENCE, led).await.expect("it leads in time").unwrap();
        Self { node: Some(node), ..target }
    }

    /// Node 1 of three, whose state machine takes whatever comes: what entries and snapshots hold is their sender's
    /// word, and consensus does not look at it.
    fn member(seed: u64) -> Self {
        let (raft, mut apply_stream) = start_raft(3, seed);
        tokio::spawn(async move { while apply_stream.next().await.is_some() {} });
        let services = || Services::new().mount(raft.server());
        Self::new(raft.clone(), services(), services())
    }

    fn new(raft: Arc<RaftHandle>, here: Services, there: Services) -> Self {
        let client = RpcClient::in_process(here);
        let http = TowerToHyperService::new(HttpServer::new(there).into_service());
        Self { raft, node: None, client, http, catalogue: Catalogue::new(SERVICES).unwrap() }
    }

    fn methods(&self) -> impl Iterator<Item = &'static MethodDescriptor> {
        self.catalogue.services().to_vec().into_iter().flat_map(|service| service.methods.iter().copied())
    }

    /// Calls a method through `POST /{method}`.
    async fn by_http(&self, method: &str, arguments: &str) -> Result<Value, RpcError> {
        let (status, reply) = self.post(&format!("/{method}"), arguments.to_owned()).await;
        if status == 200 {
            return Ok(reply);
        }
        let error: RpcError = serde_json::from_value(reply).expect("an error is one");
        assert_eq!(status, error.code().http_status(), "{error}");
        Err(error)
    }

    /// Calls a method through JSON-RPC, by name.
    async fn by_json_rpc(&self, method: &str, arguments: &str) -> Result<Value, RpcError> {
        let body = format!(r#"{{"jsonrpc":"2.0","id":7,"method":"{method}","params":{arguments}}}"#);
        let (status, mut reply) = self.post("/", body).await;
        assert_eq!((status, &reply["id"], &reply["jsonrpc"]), (200, &json!(7), &json!("2.0")), "{reply}");
        match reply.get_mut("error") {
            None => Ok(reply["result"].take()),
            Some(error) => Err(serde_json::from_value(error["data"].take()).expect("an error is one")),
        }
    }

    /// The status and the reply. Of a stream, these are the items that are there at once.
    async fn post(&self, path: &str, body: String) -> (u16, Value) {
        let request = HttpRequest::post(path).header(ACCEPT, LINES).body(Body::from(body)).unwrap();
        let response = self.http.call(request).await.unwrap();
        let status = response.status().as_u16();
        if response.headers()[CONTENT_TYPE] == LINES {
            let mut body = response.into_body();
            let chunk = tokio::time::timeout(Duration::ZERO, body.frame()).await.ok().flatten();
            let bytes = chunk.map(|chunk| chunk.unwrap().into_data().unwrap()).unwrap_or_default();
            let lines = serde_json::Deserializer::from_slice(&bytes).into_iter::<Value>();
            return (status, lines.filter_map(|line| line.unwrap().get("item").cloned()).collect());
        }
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, serde_json::from_slice(&body).expect("an answer is JSON"))
    }

    /// That the node runs and answers.
    async fn lives(&self) {
        if let Ok(ended) = tokio::time::timeout(Duration::ZERO, self.raft.join()).await {
            panic!("consensus has ended: {ended:?}");
        }
        let inspected = tokio::time::timeout(PATIENCE, self.raft.inspect(|core| core.id())).await;
        assert_eq!(inspected, Ok(Some(1)), "the core does not answer");
        let Some(node) = &self.node else { return };
        if let Ok(failed) = tokio::time::timeout(Duration::ZERO, node.node().failed()).await {
            panic!("the node has ended: {failed}");
        }
        self.client.try_call::<_, Value>("rsm.status", &json!({})).await.expect("a status");
    }

    /// Calls a method in one of the ways and checks what comes of it.
    async fn call(&self, method: &'static MethodDescriptor, arguments: &Value, route: Route) {
        let text = arguments.to_string();
        let calling = async {
            match route {
                Route::InProcess => {
                    let raw = RawValue::from_string(text.clone()).unwrap();
                    self.client.try_call(method.name, &raw).await
                }
                Route::Http => self.by_http(method.name, &text).await,
                Route::JsonRpc => self.by_json_rpc(method.name, &text).await,
            }
        };
        let outcome = tokio::time::timeout(PATIENCE, calling).await.expect("an answer in time");
        let (refusals, unknown_fields): (Vec<_>, Vec<_>) =
            self.violations(method, arguments).into_iter().partition(|it| it.kind == ViolationKind::Invalid);
        match &outcome {
            Ok(reply) => {
                assert!(refusals.is_empty(), "it was taken, but {}", refusals[0]);
                let items = if method.is_stream() { reply.as_array() } else { None };
                let replies = items.map_or(std::slice::from_ref(reply), Vec::as_slice);
                replies.iter().for_each(|reply| self.fits(method, Part::Reply, reply));
            }
            // A schema cannot say that the store refuses unknown fields that are probably typos.
            Err(error)
                if refusals.is_empty()
                    && !unknown_fields.is_empty()
                    && error.message().contains("is an unknown field") =>
            {
                assert_eq!(error.code(), Code::InvalidArgument, "{error}");
                assert!(method.is_read_only() || error.executed() == Executed::No, "{error}");
            }
            Err(error) if refusals.is_empty() => self.is_good_refusal(method, error),
            // Of two mistakes, the store names an unknown field first, because a typo often causes the other one.
            // `unknown_fields` lacks those of an invalid alternative, so the name is looked up in the arguments.
            Err(error) if unknown_field(error).is_some_and(|name| text.contains(&format!("{}:", json!(name)))) => {
                assert_eq!(error.code(), Code::InvalidArgument, "{error}");
                assert!(method.is_read_only() || error.executed() == Executed::No, "{error}");
            }
            Err(error) => is_refusal_of(error, &refusals, method),
        }
    }

    /// Why arguments do not fit their schema. The only argument of a method may come without its name, and
    /// null stands for no arguments.
    fn violations(&self, method: &'static MethodDescriptor, arguments: &Value) -> Vec<SchemaViolation> {
        let named = match method.parameters {
            Parameters::Fields(&[name]) if !arguments.is_object() => json!({ name: arguments }),
            Parameters::Fields([]) if arguments.is_null() => json!({}),
            _ => arguments.clone(),
        };
        check(&self.document(method, Part::Arguments).unwrap(), &named).unwrap()
    }

    /// That an error says something else than that the arguments do not fit.
    fn is_good_refusal(&self, method: &'static MethodDescriptor, error: &RpcError) {
        let broken = [Code::Internal, Code::Unknown, Code::Unimplemented, Code::DataLoss];
        assert!(!broken.contains(&error.code()), "{error}");
        // A command in the arguments has a form of its own, which their schema does not describe.
        for words in [format!("not fit `{}`", method.name), "malformed".to_owned()] {
            assert!(!error.message().contains(&words), "the schema says that it fits: {error}");
        }
        let own = error.details().iter().find_map(|detail| detail.get("error"));
        if let Some(own) = own {
            self.fits(method, Part::Error, own);
        }
    }

    fn fits(&self, method: &'static MethodDescriptor, part: Part, value: &Value) {
        let document = self.document(method, part).expect("the schema has each part that is returned");
        let violations = check(&document, value).unwrap();
        assert!(violations.is_empty(), "{part:?} {value}: {}", violations[0]);
    }

    fn document(&self, method: &'static MethodDescriptor, part: Part) -> Option<Value> {
        let messages = self.catalogue.messages(method);
        let message: Option<&Message> = match part {
            Part::Arguments => Some(&messages.arguments),
            Part::Reply => Some(&messages.reply),
            Part::Error => messages.error.as_ref(),
        };
        message.map(|message| self.catalogue.message_document(message))
    }
}

#[derive(Clone, Copy, Debug)]
enum Part {
    Arguments,
    Reply,
    Error,
}

#[derive(Clone, Copy, Debug)]
enum Route {
    InProcess,
    Http,
    JsonRpc,
}

/// The field that the store has refused as unknown, without its path.
fn unknown_field(error: &RpcError) -> Option<&str> {
    let (path, _advice) = error.message().strip_prefix("unknown field `")?.split_once('`')?;
    path.rsplit('.').next()
}

/// That an error refuses the arguments, before anything was done, and names one of the fields that are wrong.
fn is_refusal_of(error: &RpcError, violations: &[SchemaViolation], method: &MethodDescriptor) {
    assert_eq!(error.code(), Code::InvalidArgument, "{error}: {}", violations[0]);
    if !method.is_read_only() {
        assert_eq!(error.executed(), Executed::No, "{error}");
    }
    // An element is named by its list as well, a field too many by what holds it; what has no name is wrong as a whole.
    let named = violations.iter().any(|violation| {
        let (holder, field) = violation.path.rsplit_once('.').unwrap_or(("", &violation.path));
        let field = field.split('[').next().unwrap_or_default();
        error.message().contains(field) || error.message().contains(&format!("`{holder}`"))
    });
    assert!(named, "{error} does not name {}", violations[0]);
}

/// Says which call it was that failed.
struct Said(String);

impl Drop for Said {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.0);
        }
    }
}

fn say(seed: u64, route: Route, method: &MethodDescriptor, arguments: &Value) -> Said {
    let mut text = arguments.to_string();
    if let Some((at, _)) = text.char_indices().nth(2_000) {
        text.truncate(at);
    }
    Said(format!("TRAITWIRE_TEST_SEED={seed}: {method} {text} ({route:?})", method = method.name))
}

/// A generator that knows commands and queries of the store, so that more than refusals come of its values.
fn generator(seed: u64) -> Generator {
    let key = "\u{1f980}";
    let known = [
        json!({ "put": { "key": "a", "value": "b", "version": 0 } }),
        json!({ "put": { "key": key, "value": "\u{0}", "version": 1 } }),
        json!({ "put": { "key": "", "value": "b", "version": 0 } }),
        json!({ "put": { "key": "b", "value": "c", "version": 0, "lease": 2 } }),
        json!({ "delete": { "key": "a", "version": 1 } }),
        json!({ "txn": { "then": [{ "put": { "key": "c", "value": "d" } }, { "get": { "key": "a" } }] } }),
        json!({ "lease.grant": { "ttl_ms": 100 } }),
        json!({ "lease.expire": {} }),
        json!({ "range": { "prefix": "a" } }),
        json!({ "get": { "key": "a" } }),
        json!({ "get": { "key": "" } }),
    ];
    let mut generator = Generator::new(seed, EDGE_PERCENT, LONG_TEXT_CHARS);
    for call in &known {
        generator.remember(call, Origin::Caller);
    }
    generator
}

#[tokio::test]
#[ignore = "slow: many cases"]
async fn a_leader_answers_what_the_schemas_say() {
    let seed = seed();
    let target = Target::leader(seed).await;
    for method in target.methods() {
        let document = Document::new(&target.document(method, Part::Arguments).unwrap());
        let mut random = Rng::with_seed(seed);
        let mut generator = generator(random.u64(..));
        for index in 0..CALLS {
            let route = [Route::InProcess, Route::Http, Route::JsonRpc][index % 3];
            let good = generator.value(&document).unwrap();
            let changed = changed(&good, &mut random);
            for arguments in [good, changed] {
                // By JSON-RPC a list is arguments by position, and `null` none; in the process they are taken as they
                // are. Neither way has streams here.
                let only_by_http = method.is_stream() || !arguments.is_object();
                if only_by_http && !matches!(route, Route::Http) {
                    continue;
                }
                let _said = say(seed, route, method, &arguments);
                target.call(method, &arguments, route).await;
            }
        }
        target.lives().await;
    }
}

#[tokio::test]
async fn an_unknown_field_is_named_before_an_invalid_one() {
    let target = Target::leader(1).await;
    let txn = target.methods().find(|method| method.name == "txn").unwrap();
    let arguments = json!({ "then": [{ "delete": { "key": "", "version": 1 } }] });
    let error = target.by_http(txn.name, &arguments.to_string()).await.unwrap_err();
    assert!(error.message().starts_with("unknown field `delete.version`"), "{error}");
    target.call(txn, &arguments, Route::Http).await;
}

/// Messages of the right form from a peer that does not keep the rules: they may make a node believe anything, but not
/// end.
#[tokio::test]
#[ignore = "slow: many cases"]
async fn no_message_of_a_peer_ends_a_node() {
    for seed in seed()..seed() + NODES {
        let target = Target::member(seed);
        let mut random = Rng::with_seed(seed);
        let mut generator = generator(random.u64(..));
        let methods: Vec<_> = target.methods().filter(|method| method.name.starts_with("raft.")).collect();
        let documents: BTreeMap<&str, Document> = methods
            .iter()
            .map(|method| (method.name, Document::new(&target.document(method, Part::Arguments).unwrap())))
            .collect();
        for _ in 0..MESSAGES {
            let method = methods[random.usize(..methods.len())];
            let mut message = generator.value(&documents[method.name]).unwrap();
            if random.u8(..4) == 0 {
                message = changed(&message, &mut random);
            }
            if message["sender"].is_object() {
                let from = random.u64(2..=3);
                message["sender"] = json!({ "cluster": CLUSTER, "protocol": PROTOCOL, "from": from, "to": 1 });
            }
            let _said = say(seed, Route::Http, method, &message);
            target.call(method, &message, Route::Http).await;
            target.lives().await;
        }
        target.raft.stop().await;
    }
}

/// Invalid JSON, deeply nested values and impossible numbers get an answer that says so, from every method.
#[tokio::test]
async fn invalid_messages_are_refused_by_every_method() {
    let target = Target::leader(1).await;
    let deep = format!("{}{}", "[".repeat(50_000), "]".repeat(50_000));
    let bodies = [
        "{",
        "}",
        "nonsense",
        "null",
        "7",
        "\"text\"",
        "[1]",
        "[null]",
        "\u{feff}\u{feff}{}",
        "{}{}",
        "NaN",
        "'",
        "{\"a\":\"\u{1}\"}",
        &deep,
    ];
    for method in target.methods() {
        for body in bodies {
            let start: String = body.chars().take(60).collect();
            let fits = serde_json::from_str(body)
                .is_ok_and(|body| target.violations(method, &body).iter().all(|it| it.kind != ViolationKind::Invalid));
            match target.by_http(method.name, body).await {
                Err(error) if fits => target.is_good_refusal(method, &error),
                Err(error) => {
                    assert_eq!(error.code(), Code::InvalidArgument, "{} {start}: {error}", method.name);
                    if !method.is_read_only() {
                        assert_eq!(error.executed(), Executed::No, "{} {start}: {error}", method.name);
                    }
                }
                Ok(reply) => assert!(fits, "{} took {start}: {reply}", method.name),
            }
        }
    }
    // Half of a surrogate pair is not text, and a repeated field is a mistake.
    for body in [r#"{"key":"\ud800","value":"","version":0}"#, r#"{"key":"k","key":"l","value":"","version":0}"#] {
        let error = target.by_http("put", body).await.unwrap_err();
        assert!(error.code() == Code::InvalidArgument && error.message().contains("key"), "{error}");
    }
    // An argument of any form may be as deep as it likes.
    let command = format!(r#"{{"command":{deep}}}"#);
    let error = target.by_http("rsm.submit", &command).await.unwrap_err();
    assert!(error.details().iter().any(|detail| detail["error"]["invalid"].is_string()), "{error:?}");
    target.lives().await;
}
