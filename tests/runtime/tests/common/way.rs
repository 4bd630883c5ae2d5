//! A service that tells how its calls arrive, to wait until a client has its WebSocket.

use traitwire::{CallContext, RpcClient, RpcResult};

#[traitwire::service(prefix = "way")]
pub(crate) trait Way: Send + Sync {
    #[rpc(read_only)]
    async fn is_websocket(&self) -> RpcResult<bool>;
}

pub(crate) struct Arrival;

#[traitwire::service]
impl Way for Arrival {
    async fn is_websocket(&self) -> RpcResult<bool> {
        Ok(CallContext::current().is_some_and(|context| context.headers.contains_key("sec-websocket-key")))
    }
}

/// A client of a server with the service `Way`, whose calls go over a WebSocket from now on.
pub(crate) async fn over_websocket(url: &str) -> RpcClient {
    let client = RpcClient::builder(url).websockets(1).build();
    let way = WayStub::new(client.clone());
    super::common::soon(async {
        while !way.is_websocket().await.unwrap() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    client
}
