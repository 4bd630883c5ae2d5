//! A handler stays in the span of its request, also where it moves to another task.

use axum::Router;
use http::StatusCode;
use tower_http::trace::{DefaultMakeSpan, TraceLayer};
use tracing::Level;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::prelude::*;
use traitwire::{RouterConfig, RpcClient, TIMEOUT_MS};

use super::{CONCURRENCIES, Desk, Orders, OrdersStub, at_once, mounted, serve, service};
use crate::common::soon;

/// Serves an application within `TraceLayer`, whose spans are called "request".
async fn serve_traced(application: Router) -> String {
    // The subscriber is global, because a thread of its own would miss the spans that other tests have disabled. If
    // this fails, another test has set it.
    let _ = tracing_subscriber::registry().with(LevelFilter::INFO).try_init();
    serve(application.layer(TraceLayer::new_for_http().make_span_with(DefaultMakeSpan::new().level(Level::INFO)))).await
}

#[tokio::test]
async fn every_call_is_in_the_span_of_its_request() {
    let desk = Desk::new();
    let with_batches = service(&desk).router_with(RouterConfig::new().batches().websockets());
    let urls = [serve_traced(mounted(&desk)).await, serve_traced(Router::new().nest("/rpc", with_batches)).await];
    for url in urls {
        for websockets in [0, 1] {
            let orders = OrdersStub::new(RpcClient::builder(&url).websockets(websockets).build());
            for calls in CONCURRENCIES {
                for seen in at_once(calls, || orders.place(String::new())).await {
                    assert_eq!(seen.unwrap().span.as_deref(), Some("request"));
                }
            }
        }
    }
}

/// The server answers `deadline_exceeded` only once it has moved the handler to a task of its own.
#[tokio::test]
async fn a_write_whose_caller_has_gone_stays_in_its_span() {
    let desk = Desk::new();
    let url = serve_traced(mounted(&desk)).await;
    // On a busy machine, the deadline can pass before the handler begins.
    while desk.begun() == 0 {
        let request = reqwest::Client::new().post(format!("{url}/orders.wait")).header(&TIMEOUT_MS, 20);
        assert_eq!(soon(request.send()).await.unwrap().status(), StatusCode::GATEWAY_TIMEOUT);
    }
    assert_eq!(desk.finish(1).await, [Some("request".to_owned())]);
}
