//! Which requests reach a method through a router.

use axum::Router;
use axum::middleware::from_fn;
use http::{HeaderValue, Method, StatusCode, header};
use traitwire::{Code, Executed, RouterConfig, RpcError};

use super::middleware::require_login;
use super::{Desk, Orders, OrdersStub, at_once, mounted, serve, server, service};
use crate::common::soon;

const PLACE: &str = r#"{"jsonrpc":"2.0","id":1,"method":"orders.place","params":{"note":""}}"#;

/// A request by which some protocol calls `orders.place`, or opens the way to it.
struct Way {
    method: Method,
    path: &'static str,
    headers: &'static [(&'static str, &'static str)],
    body: Vec<u8>,
}

impl Way {
    fn post(path: &'static str, body: impl Into<Vec<u8>>) -> Self {
        Self { method: Method::POST, path, headers: &[("content-type", "application/json")], body: body.into() }
    }

    async fn send(&self, url: &str, cookie: &str) -> reqwest::Response {
        let mut request = reqwest::Client::new().request(self.method.clone(), format!("{url}{}", self.path));
        for (name, value) in self.headers {
            request = request.header(*name, *value);
        }
        soon(request.header(header::COOKIE, cookie).body(self.body.clone()).send()).await.unwrap()
    }
}

/// The ways that a router has only on request.
fn other_protocols() -> Vec<Way> {
    let tool =
        r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"orders_place","arguments":{"note":""}}}"#;
    let websocket = &[
        ("connection", "upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA=="),
    ];
    let grpc_web = &[("content-type", "application/grpc-web")];
    vec![
        Way::post("", PLACE),
        Way::post("", format!("[{PLACE}]")),
        Way::post("/mcp", tool),
        Way::post("/orders.v1.Orders/Place", r#"{"note":""}"#),
        Way { headers: grpc_web, ..Way::post("/orders.v1.Orders/Place", [0; 5]) },
        Way { method: Method::GET, headers: websocket, ..Way::post("", "") },
    ]
}

fn own_paths() -> Vec<Way> {
    ["/orders.place", "/orders.create"].into_iter().map(|path| Way::post(path, r#"{"note":""}"#)).collect()
}

/// Other spellings of the method's path, which a guard by path would not recognize.
fn other_spellings() -> Vec<Way> {
    let paths =
        ["/orders%2Eplace", "/%6Frders.place", "//orders.place", "/orders.place/", "/_schema/%2E%2E%2Forders.place"];
    paths.into_iter().map(|path| Way::post(path, r#"{"note":""}"#)).collect()
}

fn everything() -> RouterConfig {
    RouterConfig::new().batches().websockets().mcp().grpc()
}

#[tokio::test]
async fn no_protocol_gets_past_route_layer() {
    let desk = Desk::new();
    let nested = Router::new().nest("/rpc", service(&desk).router_with(everything()));
    let nested = serve(nested.route_layer(from_fn(require_login))).await;
    let merged = Router::new().merge(service(&desk).router_with(everything()));
    let merged = serve(merged.route_layer(from_fn(require_login))).await.replace("/rpc", "");
    for url in [nested, merged] {
        for way in own_paths().into_iter().chain(other_protocols()) {
            let before = desk.begun();
            assert_eq!(way.send(&url, "").await.status(), StatusCode::UNAUTHORIZED, "{}", way.path);
            assert_eq!(desk.begun(), before);

            let response = way.send(&url, "session=ada").await;
            if way.method == Method::GET {
                assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
            } else {
                let answer = soon(response.text()).await.unwrap();
                assert_eq!(desk.begun(), before + 1, "{}: {answer}", way.path);
            }
        }
    }
}

/// The server has a page at its root, so that route takes `GET` too.
#[tokio::test]
async fn by_default_a_method_has_no_other_way_in_than_its_names() {
    let desk = Desk::new();
    let rpc = server(&desk).page("", "Hello", HeaderValue::from_static("default-src 'none'")).into_service();
    let url = serve(Router::new().nest("/rpc", rpc.router())).await;
    for way in other_protocols().into_iter().chain(other_spellings()) {
        let response = way.send(&url, "").await;
        assert_ne!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
        soon(response.bytes()).await.unwrap();
        assert_eq!(desk.begun(), 0, "{}", way.path);
    }
    for way in own_paths() {
        assert_eq!(way.send(&url, "").await.status(), StatusCode::OK);
    }
}

#[tokio::test]
async fn a_refused_batch_names_both_remedies() {
    let url = serve(mounted(&Desk::new())).await;
    let error: RpcError = Way::post("", format!("[{PLACE}]")).send(&url, "").await.json().await.unwrap();
    assert_eq!((error.code(), error.executed()), (Code::FailedPrecondition, Executed::No));
    assert!(["CoalesceLimits::disabled", "RouterConfig::batches"].iter().all(|name| error.message().contains(name)));
}

#[tokio::test]
async fn pages_are_routes_too() {
    let rpc = server(&Desk::new()).metrics(|_| {}).json_endpoint("{build} info", || 7).into_service();
    let url = serve(Router::new().nest("/rpc", rpc.router()).route_layer(from_fn(require_login))).await;
    let paths = ["/readyz", "/livez", "/metrics", "/{build} info", "/_schema", "/_schema/public/client.py"];
    for path in paths.into_iter().chain(["/public.ping?message=%7B%7D"]) {
        let way = Way { method: Method::GET, ..Way::post(path, "") };
        assert_eq!(way.send(&url, "").await.status(), StatusCode::UNAUTHORIZED, "{path}");
        assert_eq!(way.send(&url, "session=ada").await.status(), StatusCode::OK, "{path}");
    }
}

#[tokio::test]
async fn a_merged_router_leaves_the_application_its_state_its_root_and_its_fallback() {
    let greet = async |axum::extract::State(name): axum::extract::State<&'static str>| name;
    let application = Router::new().route("/", axum::routing::get(greet)).fallback("Not here");
    let url = serve(application.merge(service(&Desk::new()).router()).with_state("Ada")).await.replace("/rpc", "");
    for (path, expected) in [("/", "Ada"), ("/about", "Not here")] {
        assert_eq!(soon(reqwest::get(format!("{url}{path}"))).await.unwrap().text().await.unwrap(), expected);
    }
    let orders = OrdersStub::connect(url);
    assert!(at_once(32, || orders.place(String::new())).await.iter().all(Result::is_ok));
}
