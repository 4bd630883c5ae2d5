//! Authentication and logging as layers around every call. The same trait serves the server and the client. `cargo run
//! --example layers`

use std::time::Instant;

use traitwire::http::{HeaderValue, header};
use traitwire::{Bytes, Call, Code, HttpServer, Layer, Next, RpcClient, RpcError, RpcResult, async_trait};

/// Tells the time to callers with a token.
#[traitwire::service]
pub trait Clock: Send + Sync {
    /// Returns the seconds since 1970.
    #[rpc(read_only)]
    async fn now(&self) -> RpcResult<u64>;
}

struct SystemClock;

#[traitwire::service]
impl Clock for SystemClock {
    async fn now(&self) -> RpcResult<u64> {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        since.map(|since| since.as_secs()).map_err(|error| RpcError::internal(error.to_string()))
    }
}

const TOKEN: HeaderValue = HeaderValue::from_static("Bearer sesame");

/// On the server: rejects callers that do not know the token.
struct RequireToken;

#[async_trait]
impl Layer for RequireToken {
    async fn call(&self, call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        match call.headers.get(header::AUTHORIZATION) {
            Some(token) if token == TOKEN => next.run(call).await,
            _ => Err(RpcError::new(Code::Unauthenticated, "a token is required")),
        }
    }
}

/// On the client: sends the token, and prints how long each call took.
struct SendToken;

#[async_trait]
impl Layer for SendToken {
    async fn call(&self, mut call: Call, next: Next<'_>) -> RpcResult<Bytes> {
        call.set_header(header::AUTHORIZATION, TOKEN);
        let method = call.method.clone();
        let began = Instant::now();
        let result = next.run(call).await;
        let outcome = if result.is_ok() { "ok" } else { "failed" };
        println!("{method}: {outcome} after {:?}", began.elapsed());
        result
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let server = HttpServer::new(ClockServer::new(SystemClock)).layer(RequireToken);
    tokio::spawn(server.serve(listener, std::future::pending()));
    match ClockStub::connect(&url).now().await {
        Err(error) if error.code() == Code::Unauthenticated => println!("without a token: {error}"),
        other => return Err(format!("a call without a token was not rejected: {other:?}").into()),
    }
    let clock = ClockStub::new(RpcClient::builder(&url).layer(SendToken).build());
    println!("it is {}", clock.now().await?);
    Ok(())
}

#[tokio::test]
async fn the_server_holds() {
    traitwire::check_server(|| ClockServer::new(SystemClock)).await;
}
