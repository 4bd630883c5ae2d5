//! FROZEN: never edit. An application of axum that mounts `HttpServer::into_router` and `HttpService::into_router`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::extract::Request;
use axum::middleware::map_request;
use axum::routing::get;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use traitwire::{Code, HttpServer, HttpService, RpcClient, RpcError, RpcResult};

use super::{PATIENCE, patient};

const CONCURRENT_CALLS: u32 = 32;

#[traitwire::service(prefix = "scale")]
trait Scale: Send + Sync {
    async fn double(&self, grams: u32) -> RpcResult<u32>;
}

struct Kitchen;

#[traitwire::async_trait]
impl Scale for Kitchen {
    async fn double(&self, grams: u32) -> RpcResult<u32> {
        grams.checked_mul(2).ok_or_else(|| RpcError::invalid_argument("that is too heavy"))
    }
}

fn server() -> HttpServer {
    HttpServer::new(ScaleServer::new(Kitchen))
}

fn application() -> Router {
    Router::new().route("/welcome", get("Welcome"))
}

#[tokio::test]
async fn the_router_of_a_server_is_nested() {
    let rpc: Router = server().into_router();
    serve_and_call(application().nest("/rpc", rpc), "/rpc").await;
}

#[tokio::test]
async fn the_router_of_a_server_is_merged() {
    serve_and_call(application().merge(server().into_router()), "").await;
}

#[tokio::test]
async fn the_router_of_a_service_is_nested() {
    let service: HttpService = server().into_service();
    let rpc: Router = service.clone().into_router();
    serve_and_call(application().nest("/api/rpc", rpc), "/api/rpc").await;
    service.shutdown().await;
}

#[tokio::test]
async fn the_router_of_a_service_is_merged() {
    let service: HttpService = server().into_service();
    serve_and_call(application().merge(service.clone().into_router()), "").await;
    service.shutdown().await;
}

/// Makes single and concurrent calls to the service below `path`, and asks for the application's own page.
async fn serve_and_call(application: Router, path: &str) {
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = requests.clone();
    let count = move |request: Request| {
        counter.fetch_add(1, Ordering::Relaxed);
        std::future::ready(request)
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, application.layer(map_request(count))).into_future());

    let scale = ScaleStub::new(RpcClient::new(format!("http://{address}{path}"), 0)).with(patient());
    assert_eq!(scale.double(21).await, Ok(42));
    assert_eq!(scale.double(u32::MAX).await.unwrap_err().code(), Code::InvalidArgument);

    // The test has one thread, so all these calls begin before the server sees the first.
    requests.store(0, Ordering::Relaxed);
    let mut calls = JoinSet::new();
    for grams in 0..CONCURRENT_CALLS {
        let scale = scale.clone();
        calls.spawn(async move { assert_eq!(scale.double(grams).await, Ok(2 * grams)) });
    }
    calls.join_all().await;
    assert!(requests.load(Ordering::Relaxed) < CONCURRENT_CALLS as usize, "no calls have shared a request");

    let mut connection = TcpStream::connect(address).await.unwrap();
    let request = format!("GET /welcome HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).await.unwrap();
    let mut page = String::new();
    tokio::time::timeout(PATIENCE, connection.read_to_string(&mut page)).await.unwrap().unwrap();
    assert!(page.ends_with("Welcome"), "{page}");
}
