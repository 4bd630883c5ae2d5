//! Lists everything that a caller without credentials reaches, for each way to run a node.
//!
//! The paths come from the route table of a real node, so a new method or page is tried without a change here.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::future::pending;
use std::sync::Arc;

use reqwest::{Client, Method, RequestBuilder, StatusCode};
use tempfile::TempDir;
use tokio::net::TcpListener;
use traitwire::{Code, HttpServer, HttpService, RouterConfig, RpcClient, Server};
use traitwire_kv::kv_raft::server::{self, KvNode};
use traitwire_kv::services::kv::{KV_SERVICE, KvServer, KvStub};
use traitwire_kv::services::watch::KV_WATCH_SERVICE;
use traitwire_kv::state::KvState;
use traitwire_raft::rsm::NodeConfig;

use crate::common::credentials::Credentials;
use crate::common::http_client;
use crate::common::process::{ServerProcess, free_ports};
use crate::common::wait::{PATIENCE, soon, until};

const HEALTH_CHECKS: [&str; 3] = ["healthz", "livez", "readyz"];

/// A path that no server has. It looks like one of gRPC.
const MADE_UP: &str = "made.up/Nothing";

/// The documents below `/_schema` have no routes of their own.
const DOCUMENTS: [&str; 4] = ["_schema/docs", "_schema/contract.json", "_schema/public/client.py", "_schema/grpc"];

/// A way to ask for a URL.
type Form = fn(&Client, String) -> RequestBuilder;

const GET: Form = |http, url| http.get(url);
const POST: Form = |http, url| http.post(url).header("content-type", "application/json").body("{}");
const FORMS: [Form; 8] = [
    GET,
    POST,
    |http, url| http.get(url + "?verbose&message=%7B%7D"),
    |http, url| http.get(url).header("accept", "text/html,*/*;q=0.8"),
    |http, url| http.request(Method::DELETE, url),
    |http, url| http.post(url).header("content-type", "application/grpc-web"),
    |http, url| http.post(url).header("content-type", "application/connect+json"),
    |http, url| {
        let request = http.get(url).header("connection", "upgrade").header("upgrade", "websocket");
        request.header("sec-websocket-version", "13").header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==")
    },
];

#[derive(Debug, PartialEq)]
struct Answer {
    status: StatusCode,
    /// All but the date.
    headers: BTreeSet<String>,
    body: String,
}

async fn ask(request: RequestBuilder) -> Answer {
    let response = soon(request.send()).await.unwrap();
    let headers = response.headers().iter().filter(|(name, _)| *name != "date");
    let headers = headers.map(|(name, value)| format!("{name}: {value:?}")).collect();
    Answer { status: response.status(), headers, body: soon(response.text()).await.unwrap() }
}

/// The store as a library, which has the routes of its binary.
struct Store {
    node: KvNode,
    paths: BTreeSet<String>,
    _data: TempDir,
}

impl Store {
    fn open(configure: impl FnOnce(NodeConfig) -> NodeConfig) -> Self {
        let data = tempfile::tempdir().unwrap();
        let node = server::start(&configure(NodeConfig::new("traitwire", 1, data.path()))).unwrap();
        let mut paths = server::http(&node).into_service().paths();
        paths.extend(DOCUMENTS.map(str::to_owned));
        let samples = ["put", "backup.download", "traitwire.kv.v1.Kv/Get", "grpc.health.v1.Health/List", "status"];
        assert!(samples.iter().all(|path| paths.contains(*path)), "{paths:?}");
        Self { node, paths, _data: data }
    }

    /// The paths at which a server that requires credentials answers anything but what it says about a made-up one.
    async fn reached(&self, http: &Client, url: &str) -> BTreeSet<&str> {
        let mut reached = BTreeSet::new();
        for form in FORMS {
            let refusal = ask(form(http, format!("{url}/{MADE_UP}"))).await;
            let said = format!("{refusal:?}");
            assert!(["unauthenticated", "grpc-status", "Sign in"].iter().any(|word| said.contains(word)), "{said}");
            assert!(!said.contains("x-traitwire"), "{said}");
            for path in &self.paths {
                let answer = ask(form(http, format!("{url}/{path}"))).await;
                // MCP has its own form of errors.
                let is_refused = answer == refusal || (path == "mcp" && answer.status == StatusCode::UNAUTHORIZED);
                if !is_refused {
                    assert_brief(path, &answer);
                    reached.insert(path.as_str());
                }
            }
        }
        reached
    }

    /// The paths that a server has, in this form.
    async fn found(&self, form: Form, url: &str) -> BTreeSet<&str> {
        let http = http_client();
        let mut found = BTreeSet::new();
        for path in &self.paths {
            if ask(form(&http, format!("{url}/{path}"))).await.status != StatusCode::NOT_FOUND {
                found.insert(path.as_str());
            }
        }
        found
    }
}

fn assert_brief(path: &str, answer: &Answer) {
    assert!(answer.body == "ok\n" || answer.body == format!("{path} check failed\n"), "/{path}: {answer:?}");
    assert!(!answer.headers.iter().any(|header| header.starts_with("x-traitwire-cluster")), "/{path}: {answer:?}");
}

async fn bind(scheme: &str) -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("{scheme}://{}", listener.local_addr().unwrap());
    (listener, url)
}

/// Serves a service in an axum application with every protocol, and returns its URL.
async fn mount(service: &HttpService) -> String {
    let (listener, url) = bind("http").await;
    let router: axum::Router = service.router_with(RouterConfig::new().batches().websockets().mcp().grpc());
    tokio::spawn(async { axum::serve(listener, router).await });
    url
}

/// Starts `traitwire serve` with certificates and these options, of which `--tokens` and `--data` get their values.
async fn serve(credentials: &Credentials, options: &str) -> ServerProcess {
    let mut arguments: Vec<OsString> = Vec::new();
    for option in ["--ca", "--cert", "--key", "--mcp"].into_iter().chain(options.split(' ')) {
        arguments.push(option.into());
        let file = match option {
            "--ca" => "ca.pem",
            "--cert" => "node-1.pem",
            "--key" => "node-1.key",
            "--tokens" => "tokens.json",
            "--data" => "data",
            _ => continue,
        };
        arguments.push(credentials.file(file).into());
    }
    ServerProcess::start(arguments).await
}

async fn only_health_checks_are_open(options: &str) {
    let store = Store::open(|config| config);
    let credentials = Credentials::create(1).await;
    let node = serve(&credentials, options).await;
    let stranger = credentials.tls(None);
    assert_eq!(store.reached(&stranger.http_client(), node.url()).await, HEALTH_CHECKS.into());
    let grpc = RpcClient::with_transport(Arc::new(stranger.grpc_transport(node.url(), &[&KV_SERVICE])));
    assert_eq!(soon(KvStub::new(grpc.build()).get("key")).await.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test(flavor = "multi_thread")]
async fn with_tokens_a_stranger_gets_only_health_checks() {
    only_health_checks_are_open("--data --tokens").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_only_tokens_a_stranger_gets_only_health_checks() {
    only_health_checks_are_open("--data --tokens --client-auth=none").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_optional_certificates_a_stranger_gets_only_health_checks() {
    only_health_checks_are_open("--data --client-auth=optional").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_memory_a_stranger_gets_only_health_checks() {
    only_health_checks_are_open("--memory --tokens").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_required_certificates_a_stranger_gets_no_connection_and_another_cluster_only_health_checks() {
    let store = Store::open(|config| config);
    let credentials = Credentials::create(1).await;
    credentials.cert(&["client", "eve", "--admin", "--cluster", "other"]).await;
    let node = serve(&credentials, "--data").await;
    soon(credentials.tls(None).http_client().get(format!("{}/livez", node.url())).send()).await.unwrap_err();
    assert_eq!(store.reached(&credentials.tls(Some("eve")).http_client(), node.url()).await, HEALTH_CHECKS.into());
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_and_details_need_a_known_token_or_certificate() {
    let credentials = Credentials::create(1).await;
    credentials.cert(&["client", "ada"]).await;
    let token = credentials.token(&["add", "prometheus", "--read", "nothing/"]).await;
    let node = serve(&credentials, "--data --tokens").await;
    for (certificate, token, is_known) in [
        (None, Some(&*token), true),
        (Some("ada"), None, true),
        (None, Some("tw_guessed"), false),
        (Some("ada"), Some("tw_guessed"), false),
    ] {
        let http = credentials.tls(certificate).http_client();
        let get = async |path: &str| {
            let request = http.get(format!("{}/{path}", node.url()));
            ask(token.into_iter().fold(request, RequestBuilder::bearer_auth)).await
        };
        for path in ["", "status", "metrics", "_schema/docs"] {
            let expected = if is_known { StatusCode::OK } else { StatusCode::UNAUTHORIZED };
            assert_eq!(get(path).await.status, expected, "/{path} for {certificate:?} with {token:?}");
        }
        assert_eq!(get("readyz?verbose").await.body.contains("]leader"), is_known);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_listener_for_metrics_has_only_metrics_and_health_checks() {
    let store = Store::open(|config| config);
    let credentials = Credentials::create(1).await;
    let address = format!("127.0.0.1:{}", free_ports(1));
    let _node = serve(&credentials, &format!("--data --tokens --metrics-listen={address}")).await;
    let url = format!("http://{address}");
    let grpc_health = ["Check", "List", "Watch"].map(|method| format!("grpc.health.v1.Health/{method}"));
    let expected = grpc_health.iter().map(String::as_str).chain(HEALTH_CHECKS).chain(["metrics"]).collect();
    for form in [GET, POST] {
        assert_eq!(store.found(form, &url).await, expected);
    }
    // A node has the id of its cluster only once it is ready.
    let readiness = async || {
        let answer = ask(http_client().get(format!("{url}/readyz?verbose"))).await;
        assert_brief("readyz", &answer);
        answer.status.is_success().then_some(())
    };
    until(PATIENCE, "a node that is ready", readiness).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_with_a_certificate_gives_a_stranger_only_health_checks() {
    let credentials = Credentials::create(1).await;
    let tls = credentials.tls(Some("node-1"));
    // Its peer never answers, so it is not ready, and has details to keep.
    let (listener, url) = bind("https").await;
    let (_silent, peer) = bind("https").await;
    let store = Store::open(|config| config.certificate(tls.http_client()).peer(1, &url).peer(2, peer));
    tokio::spawn(store.node.serve(tls.listener(listener).unwrap(), pending()));
    let stranger = credentials.tls(None).http_client();
    assert_eq!(store.reached(&stranger, &url).await, HEALTH_CHECKS.into());
    assert_eq!(ask(stranger.get(format!("{url}/readyz"))).await.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(ask(tls.http_client().get(format!("{url}/readyz"))).await.body.contains("no leader known"));

    // In an application's router, `server()` has the same checks. axum itself answers for paths without a route.
    let url = mount(&store.node.server().into_service()).await;
    let http = http_client();
    let mut open = BTreeSet::new();
    for form in [GET, POST] {
        for path in &store.paths {
            let status = ask(form(&http, format!("{url}/{path}"))).await.status;
            if ![StatusCode::UNAUTHORIZED, StatusCode::METHOD_NOT_ALLOWED].contains(&status) {
                open.insert(path.as_str());
            }
        }
    }
    assert_eq!(open, HEALTH_CHECKS.into());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_without_credentials_is_open_to_this_machine() {
    let store = Store::open(|config| config);
    let (listener, url) = bind("http").await;
    tokio::spawn(store.node.serve(listener, pending()));
    let is_ready = async || ask(http_client().get(format!("{url}/readyz"))).await.status.is_success().then_some(());
    until(PATIENCE, "a node that is ready", is_ready).await;
    let found = store.found(GET, &url).await;
    let missing: Vec<_> = store.paths.iter().filter(|path| !found.contains(path.as_str())).collect();
    // Only the binary has a console, and the tools of the store are opt-in.
    assert_eq!(missing, ["", "mcp"]);
}

/// Checks that a router with `server` has the methods of these services, the pages that describe them, and no more.
async fn has_only(store: &Store, server: impl Server + 'static, services: &[&traitwire::ServiceDescriptor]) {
    let url = mount(&HttpServer::new(server).into_service()).await;
    let methods = services.iter().flat_map(|service| service.methods);
    let mut expected: BTreeSet<&str> = methods.flat_map(|method| [&[method.name], method.aliases].concat()).collect();
    expected.extend(HEALTH_CHECKS.into_iter().chain(DOCUMENTS).chain(["_schema"]));
    let grpc_services = services.iter().map(|service| format!("traitwire.kv.v1.{}/", service.name));
    let prefixes: Vec<_> = grpc_services.chain(["grpc.".to_owned()]).collect();
    let is_grpc = |path: &&str| prefixes.iter().any(|prefix| path.starts_with(prefix));
    expected.extend(store.paths.iter().map(String::as_str).filter(is_grpc));
    assert_eq!(store.found(GET, &url).await, expected);

    // A batch has no path, so each other method is tried by its name.
    let http = http_client();
    for method in store.paths.iter().filter(|path| !expected.contains(path.as_str())) {
        let call = serde_json::json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": {} });
        let answer = ask(http.post(&url).json(&call)).await;
        assert!(answer.body.contains("there is no method"), "{method}: {answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_services_of_a_replica_are_only_those_of_its_author() {
    let store = Store::open(|config| config);
    has_only(&store, store.node.services(), &[&KV_SERVICE, &KV_WATCH_SERVICE]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_in_memory_has_only_the_methods_of_its_author() {
    let store = Store::open(|config| config);
    has_only(&store, KvServer::local(KvState::default()), &[&KV_SERVICE]).await;
}
