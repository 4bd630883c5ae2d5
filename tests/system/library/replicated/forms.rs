//! Unusual ways to write a service or a call mean the same as the usual ones, with a log and without one.

use std::process::ExitCode;

use clap::{Args, FromArgMatches};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use traitwire::cli::SchemaCommand;
use traitwire::{
    CallOptions, Code, Executed, HttpServer, RpcClient, RpcError, RpcResult, ServiceDescriptor, ServiceError,
};
use traitwire_raft::rsm::NodeConfig;
use traitwire_testkit::wait::soon;

use crate::common::exit;
use crate::common::http_client;

type Amount = u64;

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema, ServiceError)]
enum TallyError {
    #[doc = include_str!("forms.md")]
    #[rpc(code = "out_of_range", not_executed)]
    Beyond { most: u128, least: i128 },
    #[serde(skip)]
    #[rpc(transparent)]
    Call(RpcError),
}

const BEYOND: TallyError = TallyError::Beyond { most: u128::MAX - 1, least: i64::MIN as i128 - 1 };

fn refusal(is_typed: bool) -> TallyError {
    if is_typed { BEYOND } else { TallyError::Call(RpcError::new(Code::NotFound, "no tally").not_executed()) }
}

/// A tally.
#[doc = include_str!("forms.md")]
#[traitwire::service(replicated, grpc = "tally.v1")]
trait Tally {
    #[doc = include_str!("forms.md")]
    fn add(&mut self, by: Amount) -> u64;
    fn reset(&mut self);
    fn refuse(&mut self, #[doc = include_str!("forms.md")] is_typed: bool) -> Result<(), TallyError>;
}

impl Tally for u64 {
    fn add(&mut self, by: Amount) -> u64 {
        *self += by;
        *self
    }

    fn reset(&mut self) {
        *self = 0;
    }

    fn refuse(&mut self, is_typed: bool) -> Result<(), TallyError> {
        Err(refusal(is_typed))
    }
}

#[traitwire::service]
trait Plain: Send + Sync {
    async fn add(&self, by: Amount) -> RpcResult<u64> {
        Ok(by)
    }

    async fn reset(&self) -> RpcResult<()> {
        Ok(())
    }

    async fn refuse(&self, is_typed: bool) -> Result<(), TallyError> {
        Err(refusal(is_typed))
    }
}

impl Plain for () {}

/// Its method must not collide with the constructor.
#[traitwire::service(replicated)]
trait Wires {
    fn connect(&mut self, wire: u8) -> u8;
}

impl Wires for u64 {
    fn connect(&mut self, wire: u8) -> u8 {
        wire
    }
}

async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, url)
}

async fn assert_all_forms_work(url: &str) {
    let post = async |method: &str, body: &'static str| {
        let reply = soon(http_client().post(format!("{url}/{method}")).body(body).send()).await.unwrap();
        (reply.status().as_u16(), reply.text().await.unwrap())
    };
    for body in ["7", r#"{"by":7}"#, r#" { "by" : 7.0 } "#] {
        assert_eq!(post("reset", " null").await, (200, "null".to_owned()));
        assert_eq!(post("add", body).await, (200, "7".to_owned()), "{body}");
    }
    for body in ["null", "{}", r#"{"bye":7}"#, r#"{"by":7,"x":1}"#, r#"{"by":{"by":7}}"#, r#"{"by":7}7"#] {
        assert_eq!(post("add", body).await.0, 400, "{body}");
    }
    let (_, bad_amount) = post("add", r#"{"by":"nope"}"#).await;
    assert!(bad_amount.contains("invalid type: string"), "{bad_amount}");
    assert_eq!(post("reset", "7").await.0, 400);
    let (_, untyped) = post("refuse", "true").await;
    assert!(untyped.contains(&format!(r#""most":{}"#, u128::MAX - 1)), "{untyped}");
    assert!(untyped.contains(r#""message":"Counts what *others* count.""#), "{untyped}");

    let stub = PlainStub::connect(url);
    // Calls that are made together travel as JSON-RPC.
    let (typed, again, skipped) =
        soon(async { tokio::join!(stub.refuse(true), stub.refuse(true), stub.refuse(false)) }).await;
    assert_eq!((typed, again), (Err(BEYOND), Err(BEYOND)));
    let Err(TallyError::Call(skipped)) = skipped else { panic!("{skipped:?}") };
    assert_eq!((skipped.code(), skipped.message(), skipped.executed()), (Code::NotFound, "no tally", Executed::No));
}

#[tokio::test]
async fn a_plain_service_takes_all_forms() {
    let (listener, url) = listen().await;
    tokio::spawn(HttpServer::new(PlainServer::new(())).serve(listener, std::future::pending()));
    assert_all_forms_work(&url).await;
}

#[tokio::test]
async fn a_replicated_service_takes_all_forms_and_replays_them() {
    let folder = tempfile::tempdir().unwrap();
    let (listener, url) = listen().await;
    let config = NodeConfig::new("tally", 1, folder.path());
    let node = TallyReplica::open(&config, 0).unwrap();
    tokio::spawn(node.serve(listener, std::future::pending()));
    let stub = TallyStub::connect(&url);
    assert_eq!(soon(stub.refuse(true)).await, Err(BEYOND));
    assert_all_forms_work(&url).await;
    node.stop().await;

    let node = TallyReplica::open(&config, 0).unwrap();
    assert_eq!(soon(TallyStub::new(RpcClient::in_process(node.services())).add(1)).await, Ok(8));
    node.stop().await;
    assert_eq!(WiresStub::new(RpcClient::in_process(WiresServer::local(0))).connect(3).await, Ok(3));
}

#[test]
fn docs_from_files_reach_the_documents() {
    let included = "Counts what *others* count.";
    assert_eq!(TALLY_SERVICE.docs, format!("A tally.\n{included}"));
    assert_eq!(TallyStub::ADD.docs, included);
    let schema = Value::from(schemars::schema_for!(TallyRefuseArgs));
    assert_eq!(
        schema["properties"]["is_typed"]["description"].as_str().map(str::trim).map(Value::from),
        Some(json!(included))
    );
}

#[tokio::test]
async fn a_node_of_the_same_program_passes_the_probe() {
    let folder = tempfile::tempdir().unwrap();
    let (listener, url) = listen().await;
    let node = TallyReplica::open(&NodeConfig::new("tally", 1, folder.path()), 0).unwrap();
    tokio::spawn(node.serve(listener, std::future::pending()));
    let probe = move |services: &'static [&'static ServiceDescriptor]| {
        let command = clap::Command::new("schema");
        let arguments = SchemaCommand::augment_args(command).get_matches_from(["schema", "probe", &url]);
        SchemaCommand::from_arg_matches(&arguments).unwrap().run(services, "1.0.0")
    };
    static SAME: &[&ServiceDescriptor] = &[&TALLY_SERVICE];
    static OTHER: &[&ServiceDescriptor] = &[&WIRES_SERVICE];
    let codes = tokio::task::spawn_blocking(move || [SAME, OTHER].map(probe)).await.unwrap();
    let expected = [exit::SUCCESS, exit::INCOMPATIBLE].map(|code| ExitCode::from(u8::try_from(code).unwrap()));
    assert_eq!(codes, expected);
    node.stop().await;
}

#[tokio::test]
async fn a_stored_error_says_that_it_is_replayed_at_every_client() {
    let folder = tempfile::tempdir().unwrap();
    let (listener, url) = listen().await;
    let node = TallyReplica::open(&NodeConfig::new("tally", 1, folder.path()), 0).unwrap();
    tokio::spawn(node.serve(listener, std::future::pending()));
    let cluster = TallyStub::cluster([&url]);
    soon(cluster.reset()).await.unwrap();
    for (key, stub) in [
        ("cluster", cluster),
        ("http", TallyStub::connect(&url)),
        ("grpc", TallyStub::connect_grpc(&url)),
        ("in process", TallyStub::new(RpcClient::in_process(node.services()))),
        ("without a log", TallyStub::new(TallyServer::local(0_u64).client())),
    ] {
        let stub = stub.with(CallOptions::new().idempotency_key(key));
        for is_replayed in [false, true] {
            let Err(TallyError::Call(error)) = soon(stub.refuse(false)).await else { panic!("{key}") };
            assert_eq!(error.code(), Code::NotFound, "{key}");
            assert_eq!(error.is_replayed(), is_replayed, "{key}");
        }
    }
    node.stop().await;
}

/// These have the names of type parameters and variables of the expansion, and only have to compile.
#[allow(dead_code)]
mod hygiene {
    #[derive(Clone, Debug, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
    struct T(u8);

    #[traitwire::service(replicated, atomic, events = T)]
    trait S {
        fn state(&mut self, cx: &SContext, state: T, method: T, arguments: u8) -> traitwire::RpcResult<T>;
        fn run(&self, to: T) -> T;
        #[rpc(timer)]
        fn answer(&mut self, service: T, #[rpc(default = Some(1))] given: Option<u8>);
    }
}
