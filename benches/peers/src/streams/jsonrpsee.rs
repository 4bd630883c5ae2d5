//! Subscriptions of jsonrpsee. All of them share a WebSocket.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Result;
use futures_util::{FutureExt, StreamExt, stream};
use jsonrpsee_core::client::{Subscription, SubscriptionClientT};
use jsonrpsee_core::params::ArrayParams;
use jsonrpsee_server::{RpcModule, ServerBuilder, ServerConfig};
use jsonrpsee_ws_client::WsClientBuilder;
use tokio::net::TcpListener;
use tokio::task::unconstrained;

use super::Open;
use crate::rpc::message::Message;

/// More subscriptions than there ever are.
const SUBSCRIPTIONS: u32 = 1 << 16;

/// How many items a client holds. It drops a subscription that it reads too slowly.
const BUFFERED: usize = 1 << 20;

/// Serves until the process ends.
pub async fn serve(listener: TcpListener) -> Result<()> {
    let mut module = RpcModule::new(());
    module.register_subscription("follow", "item", "stop", async |params, pending, _, _| {
        let Ok(endless) = params.one::<bool>() else { return };
        let Ok(sink) = pending.accept().await else { return };
        for version in 0.. {
            let Ok(item) = serde_json::value::to_raw_value(&Message::numbered(version)) else { return };
            if sink.send(item).await.is_err() {
                return;
            }
            if !endless {
                sink.closed().await;
                return;
            }
        }
    })?;
    let config = ServerConfig::builder().max_subscriptions_per_connection(SUBSCRIPTIONS).build();
    let server = ServerBuilder::new().set_config(config).build_from_tcp(listener.into_std()?)?;
    server.start(module).stopped().await;
    Ok(())
}

/// A client of the server at this address.
pub async fn connect(address: SocketAddr) -> Result<Open> {
    let client = WsClientBuilder::new()
        .max_concurrent_requests(SUBSCRIPTIONS as usize)
        .max_buffer_capacity_per_subscription(BUFFERED)
        .build(format!("ws://{address}"));
    let client = Arc::new(client.await?);
    Ok(Arc::new(move |endless| {
        let client = client.clone();
        Box::pin(async move {
            let mut params = ArrayParams::new();
            params.insert(endless)?;
            let mut items: Subscription<Message> = client.subscribe("follow", params, "stop").await?;
            // Within Tokio's budget, a reader takes fewer items in its turn than the client's own task receives.
            let items = stream::poll_fn(move |context| unconstrained(StreamExt::next(&mut items)).poll_unpin(context));
            Ok(items.map(|item| Ok(item?)).boxed())
        })
    }))
}
