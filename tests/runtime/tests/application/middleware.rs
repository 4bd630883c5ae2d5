//! An application's middleware acts on each of many concurrent calls of a default stub as it does on one.
//!
//! Each stub is new, so its first calls are made before it knows that the server takes no batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use tower_http::timeout::TimeoutLayer;
use traitwire::{CallOptions, Code, Executed, ReplyMetadata, RpcClient, RpcError};

use super::{CONCURRENCIES, Desk, Orders, OrdersStub, Public, PublicStub, TENANT, at_once, mounted, serve};

pub(super) async fn require_login(request: Request, next: Next) -> Response {
    if request.headers().get(header::COOKIE).is_some_and(|cookie| cookie == "session=ada") {
        return next.run(request).await;
    }
    (StatusCode::UNAUTHORIZED, "sign in first").into_response()
}

#[tokio::test]
async fn route_layer_guards_every_call() {
    for calls in CONCURRENCIES {
        let desk = Desk::new();
        let url = serve(mounted(&desk).route_layer(from_fn(require_login))).await;
        let stranger = OrdersStub::connect(&url);
        for refused in at_once(calls, || stranger.place(String::new())).await {
            let expected = "the server answered HTTP 401 Unauthorized: sign in first";
            assert_eq!(refused, Err(RpcError::new(Code::Unauthenticated, expected)));
        }
        assert_eq!(desk.begun(), 0);

        let cookie = HeaderValue::from_static("session=ada");
        let ada = OrdersStub::new(RpcClient::builder(url).header(header::COOKIE, cookie).build());
        assert!(at_once(calls, || ada.place(String::new())).await.iter().all(Result::is_ok));
        assert_eq!(desk.begun(), calls);
    }
}

/// One guard refuses the paths of a service, and the other all paths but those of one, which includes the root.
#[tokio::test]
async fn a_guard_by_path_sees_every_call() {
    let guards: [fn(&str) -> bool; 2] =
        [|path| !path.starts_with("/rpc/orders."), |path| path.starts_with("/rpc/public.")];
    for is_allowed in guards {
        for calls in CONCURRENCIES {
            let desk = Desk::new();
            let guard = move |request: Request, next: Next| async move {
                if is_allowed(request.uri().path()) {
                    return Ok(next.run(request).await);
                }
                Err(RpcError::new(Code::PermissionDenied, "only for staff").not_executed())
            };
            let url = serve(mounted(&desk).layer(from_fn(guard))).await;
            let orders = OrdersStub::connect(&url);
            for refused in at_once(calls, || orders.place(String::new())).await {
                assert_eq!(refused, Err(RpcError::new(Code::PermissionDenied, "only for staff").not_executed()));
            }
            assert_eq!(desk.begun(), 0);
            let public = PublicStub::connect(&url);
            assert_eq!(at_once(calls, || public.ping()).await, vec![Ok(()); calls]);
        }
    }
}

/// A server with its own listener would decode the large note on another thread, since this runtime has only one.
#[tokio::test]
async fn a_handler_sees_the_task_local_and_the_route() {
    for (calls, note_bytes) in [(1, 0), (32, 0), (1, 300_000)] {
        let with_tenant = async |request: Request, next: Next| TENANT.scope("acme", next.run(request)).await;
        let orders = OrdersStub::connect(serve(mounted(&Desk::new()).layer(from_fn(with_tenant))).await);
        for seen in at_once(calls, || orders.place("x".repeat(note_bytes))).await {
            let seen = seen.unwrap();
            assert_eq!(seen.tenants, ["acme", "acme"]);
            assert_eq!(seen.route.as_deref(), Some("/rpc/orders.place"));
        }
    }
}

/// The handlers wait until all callers have their answers, so only the timeout can have ended the requests.
#[tokio::test]
async fn a_timeout_ends_every_request_and_the_writes_go_on() {
    for calls in CONCURRENCIES {
        let desk = Desk::new();
        let timeout = TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, Duration::from_millis(50));
        let orders = OrdersStub::connect(serve(mounted(&desk).layer(timeout)).await);
        for ended in at_once(calls, || orders.wait()).await {
            let error = ended.unwrap_err();
            assert_eq!(error.message(), "the server answered HTTP 408 Request Timeout");
            assert_eq!(error.executed(), Executed::Unknown);
        }
        assert_eq!(desk.finish(desk.begun()).await.len(), desk.begun());
    }
}

#[tokio::test]
async fn every_response_has_the_cookie_of_its_handler() {
    for calls in CONCURRENCIES {
        let cookies = Arc::new(AtomicUsize::new(0));
        let counted = cookies.clone();
        let count_cookies = move |response: Response| {
            counted.fetch_add(response.headers().get_all(header::SET_COOKIE).iter().count(), Ordering::SeqCst);
            std::future::ready(response)
        };
        let application = mounted(&Desk::new()).layer(axum::middleware::map_response(count_cookies));
        let orders = OrdersStub::connect(serve(application).await);
        assert!(at_once(calls, || orders.place(String::new())).await.iter().all(Result::is_ok));
        assert_eq!(cookies.load(Ordering::SeqCst), calls);

        let read_cookie = async || {
            let reply = ReplyMetadata::default();
            orders.with(CallOptions::new().extension(reply.clone())).place(String::new()).await.unwrap();
            reply.headers()[header::SET_COOKIE].clone()
        };
        assert_eq!(at_once(calls, read_cookie).await, vec!["basket=1"; calls]);
    }
}

#[derive(Debug, traitwire::ServiceError)]
enum MailError {
    /// The mailbox is full.
    #[rpc(code = "unavailable", not_executed)]
    Full,
}

/// The variant may be the answer of another service, and the order is placed by then.
#[tokio::test]
async fn middleware_passes_on_no_promise_of_a_typed_error() {
    let desk = Desk::new();
    let mail_afterwards = async |request: Request, next: Next| -> traitwire::RpcResult<()> {
        next.run(request).await;
        Err(MailError::Full.into())
    };
    let orders = OrdersStub::connect(serve(mounted(&desk).layer(from_fn(mail_afterwards))).await);
    let error = orders.place(String::new()).await.unwrap_err();
    assert_eq!((error.message(), error.executed()), ("The mailbox is full.", traitwire::Executed::Unknown));
    assert_eq!(desk.begun(), 1);
}
