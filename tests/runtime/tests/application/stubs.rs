//! How a stub finds out whether an application takes batches, and what it does if not.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::{Html, IntoResponse};
use http::{StatusCode, header};
use traitwire::{CallOptions, CoalesceLimits, Code, Executed, ReplyMetadata, RouterConfig, RpcClient};

use super::{Desk, Orders, OrdersStub, at_once, mounted, serve, server, service};
use crate::common::soon;

/// Counts the requests to an application.
fn counted(application: Router) -> (Router, Arc<AtomicUsize>) {
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = requests.clone();
    let count = move |request: Request, next: Next| {
        counter.fetch_add(1, Ordering::SeqCst);
        next.run(request)
    };
    (application.layer(from_fn(count)), requests)
}

async fn place_all(orders: &OrdersStub, calls: usize) {
    for placed in at_once(calls, || orders.place(String::new())).await {
        placed.unwrap();
    }
}

/// Batches go to `/rpc/`, which belongs to the application and not to the router.
#[tokio::test]
async fn a_url_with_a_slash_at_its_end_works_whatever_the_fallback() {
    let desk = Desk::new();
    let application = Router::new().nest("/rpc", service(&desk).router());
    for application in [application.clone(), application.fallback(Html("<!doctype html>"))] {
        let before = desk.begun();
        place_all(&OrdersStub::connect(serve(application).await + "/"), 32).await;
        assert_eq!(desk.begun(), before + 32);
    }
}

#[tokio::test]
async fn once_a_stub_has_a_reply_it_sends_nothing_but_its_calls() {
    let (application, requests) = counted(mounted(&Desk::new()));
    let orders = OrdersStub::connect(serve(application).await);
    place_all(&orders, 1).await;
    place_all(&orders, 32).await;
    assert_eq!(requests.load(Ordering::SeqCst), 33);
}

/// A release with batches is replaced by one without, and then returns.
#[tokio::test]
async fn a_stub_follows_the_releases_of_its_server() {
    let desk = Desk::new();
    let has_batches = Arc::new(AtomicBool::new(true));
    let is_new = has_batches.clone();
    let with_batches = service(&desk).router_with(RouterConfig::new().batches());
    let (with_batches, requests) = counted(Router::new().nest("/rpc", with_batches));
    let releases = [mounted(&desk), with_batches];
    let choose = move |request: Request| {
        let mut release = releases[usize::from(is_new.load(Ordering::SeqCst))].clone();
        tower_service::Service::call(&mut release, request)
    };
    let orders = OrdersStub::connect(serve(Router::new().fallback(choose)).await);
    for (round, batches) in (1..).zip([true, false, true, true]) {
        has_batches.store(batches, Ordering::SeqCst);
        requests.store(0, Ordering::SeqCst);
        place_all(&orders, 64).await;
        assert_eq!(desk.begun(), round * 64, "each call runs once");
    }
    assert!(requests.load(Ordering::SeqCst) < 64, "it batches again");
}

#[tokio::test]
async fn calls_that_wait_for_an_overloaded_proxy_to_answer_are_not_sent() {
    let desk = Desk::new();
    let shed_root = async |request: Request, next: Next| match request.uri().path() {
        "/rpc" => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        _ => next.run(request).await,
    };
    let orders = OrdersStub::connect(serve(mounted(&desk).layer(from_fn(shed_root))).await);
    let errors: Vec<_> =
        at_once(32, || orders.place(String::new())).await.into_iter().filter_map(Result::err).collect();
    assert!(!errors.is_empty());
    assert!(errors.iter().all(|error| (error.code(), error.executed()) == (Code::Unavailable, Executed::No)));
    assert_eq!(desk.begun(), 32 - errors.len());
}

#[tokio::test]
async fn only_so_many_calls_have_a_connection_and_the_others_wait() {
    let desk = Desk::new();
    let limits = CoalesceLimits::default().max_unbatched_calls(3).max_queued_calls(2);
    let client = RpcClient::builder(serve(mounted(&desk)).await).coalesce(limits).timeout(Duration::MAX).build();
    let orders = OrdersStub::new(client);
    place_all(&orders, 1).await;
    let spawn_wait = || {
        let orders = orders.clone();
        tokio::spawn(async move { orders.wait().await })
    };
    let mut waiting: Vec<_> = (0..4).map(|_| spawn_wait()).collect();
    desk.until_begun(1 + 3).await;

    let late = orders.with(CallOptions::new().timeout(Duration::from_millis(20))).wait().await.unwrap_err();
    assert_eq!((late.code(), late.executed()), (Code::DeadlineExceeded, Executed::No));
    waiting.push(spawn_wait());
    // The new task takes the last place in the queue.
    tokio::task::yield_now().await;
    let refused = soon(orders.wait()).await.unwrap_err();
    assert_eq!((refused.code(), refused.executed()), (Code::ResourceExhausted, Executed::No));
    assert_eq!(desk.begun(), 1 + 3);

    desk.finish(5).await;
    for call in waiting {
        assert_eq!(soon(call).await.unwrap(), Ok(()));
    }
}

#[tokio::test]
async fn a_caller_reads_the_headers_of_its_reply_although_others_share_a_request() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(server(&Desk::new()).serve(listener, std::future::pending()));
    for websockets in [0, 1] {
        let orders = OrdersStub::new(RpcClient::builder(&url).websockets(websockets).build());
        place_all(&orders, 32).await;
        let read_cookie = async || {
            let reply = ReplyMetadata::default();
            orders.with(CallOptions::new().extension(reply.clone())).place(String::new()).await.unwrap();
            reply.headers()[header::SET_COOKIE].clone()
        };
        assert_eq!(at_once(32, read_cookie).await, vec!["basket=1"; 32]);
    }
}

#[cfg(unix)]
#[tokio::test]
async fn a_stub_reaches_a_path_on_a_unix_socket() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("shop.sock");
    let listener = tokio::net::UnixListener::bind(&socket).unwrap();
    tokio::spawn(async move { axum::serve(listener, mounted(&Desk::new())).await });
    let socket = socket.to_str().unwrap();
    place_all(&OrdersStub::connect(format!("http+unix://{}/rpc", socket.replace('/', "%2F"))), 32).await;

    let error = OrdersStub::connect(format!("http+unix://{socket}/rpc")).wait().await.unwrap_err();
    assert!(error.message().contains("`%2F`"), "{error}");
}

#[traitwire::service(prefix = "chain")]
trait Chain: Send + Sync {
    /// Calls itself `depth` times, each call from inside the one before.
    async fn descend(&self, depth: u32) -> traitwire::RpcResult<u32>;
}

#[derive(Default)]
struct Link(std::sync::OnceLock<ChainStub>);

#[traitwire::service]
impl Chain for Link {
    async fn descend(&self, depth: u32) -> traitwire::RpcResult<u32> {
        if depth == 0 { Ok(0) } else { Ok(self.0.get().unwrap().descend(depth - 1).await? + 1) }
    }
}

#[tokio::test]
async fn calls_that_hold_all_turns_do_not_starve_the_calls_inside_them() {
    let link = Arc::new(Link::default());
    let rpc = traitwire::HttpServer::new(ChainServer::new(link.clone())).into_service();
    let url = serve(Router::new().nest("/rpc", rpc.router())).await;
    let limits = CoalesceLimits::default().max_unbatched_calls(2);
    let chain = ChainStub::new(RpcClient::builder(url).coalesce(limits).timeout(Duration::MAX).build());
    link.0.set(chain.clone()).unwrap();
    assert_eq!(soon(at_once(8, || chain.descend(4))).await, vec![Ok(4); 8]);
}
