//! No transport sends credentials to another machine without TLS, unless its caller says `insecure`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use tokio::net::TcpListener;
use traitwire::http::{HeaderValue, header};
use traitwire::{
    Bytes, Call, CallOptions, Code, Executed, GrpcTransport, HttpServer, Layer, Next, RpcClient, RpcClientBuilder,
    RpcResult,
};

use crate::common::soon;

const TOKEN: HeaderValue = HeaderValue::from_static("Bearer sesame");

#[traitwire::service(grpc = "door.v1")]
trait Door: Send + Sync {
    async fn knock(&self) -> RpcResult<()>;
}

struct Open;

#[traitwire::service]
impl Door for Open {
    async fn knock(&self) -> RpcResult<()> {
        Ok(())
    }
}

struct AddToken;

#[traitwire::async_trait]
impl Layer for AddToken {
    async fn call(&self, mut call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        call.set_header(header::AUTHORIZATION, TOKEN);
        next.run(call).await
    }
}

/// Starts a server that seems to be on another machine. Returns its URL, and how many requests have had a token.
async fn start() -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    // `127.1` leads to 127.0.0.1, but a client does not count that spelling as this machine.
    let url = format!("http://127.1:{}", listener.local_addr().unwrap().port());
    let tokens = Arc::new(AtomicUsize::new(0));
    let seen = Arc::clone(&tokens);
    let server = HttpServer::new(DoorServer::new(Open)).check_requests(move |headers| {
        seen.fetch_add(usize::from(headers.contains_key(header::AUTHORIZATION)), Ordering::Relaxed);
        Ok(())
    });
    tokio::spawn(server.serve(listener, std::future::pending()));
    (url, tokens)
}

const WAYS: [fn(&str) -> RpcClientBuilder; 4] = [
    |url| RpcClient::builder(url),
    |url| RpcClient::builder(url).websockets(1),
    |url| RpcClient::builder_for_any([url, url]),
    |url| RpcClient::with_transport(Arc::new(GrpcTransport::new(url, &[&DOOR_SERVICE]))),
];

/// Clients that get their token from the builder, from options, and from a layer.
fn with_tokens(builder: impl Fn() -> RpcClientBuilder) -> [RpcClient; 3] {
    [
        builder().header(header::AUTHORIZATION, TOKEN).build(),
        builder().build().with_own_connections(CallOptions::new().header(header::AUTHORIZATION, TOKEN)),
        builder().layer(AddToken).build(),
    ]
}

#[tokio::test]
async fn a_token_stays_on_this_machine() {
    let (url, tokens) = start().await;
    for way in WAYS {
        for door in with_tokens(|| way(&url)).map(DoorStub::new) {
            // Calls at the same time would share a batch.
            for error in soon(join_all((0..3).map(|_| door.knock()))).await.into_iter().map(Result::unwrap_err) {
                assert_eq!((error.code(), error.executed()), (Code::FailedPrecondition, Executed::No), "{error}");
                assert!(error.message().contains(&url) && error.message().contains("insecure"), "{error}");
            }
        }
        assert_eq!(soon(DoorStub::new(way(&url).build()).knock()).await, Ok(()), "a call without a token");
    }
    assert_eq!(tokens.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn an_insecure_client_sends_its_token() {
    let (url, tokens) = start().await;
    for way in WAYS {
        let by_builder = with_tokens(|| way(&url).insecure());
        let by_options = with_tokens(|| way(&url)).map(|client| client.with(CallOptions::new().insecure()));
        for client in by_builder.into_iter().chain(by_options) {
            let before = tokens.load(Ordering::Relaxed);
            assert_eq!(soon(DoorStub::new(client).knock()).await, Ok(()));
            assert!(tokens.load(Ordering::Relaxed) > before);
        }
    }
}

#[tokio::test]
async fn a_forwarded_call_needs_the_word_of_the_client_that_sends_it() {
    let (url, _) = start().await;
    let mut call = Call::new("knock", "{}");
    call.set_header(header::AUTHORIZATION, TOKEN);
    let refusal = soon(RpcClient::builder(&url).build().forward(call.clone())).await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition);
    soon(RpcClient::builder(&url).insecure().build().forward(call)).await.unwrap();
}
