//! An annotated trait whose method returns a stream, with the usual settings.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Result;
use futures_util::StreamExt;
use tokio::net::TcpListener;
use traitwire::stream::RpcStream;
use traitwire::{HttpServer, Limits, RpcResult};

use super::Open;
use crate::rpc::message::{self, Message};

/// More streams and connections than there ever are.
const STREAMS: usize = 1 << 16;

/// Sends messages.
#[traitwire::service(grpc = "bench.Peer")]
pub trait Source: Send + Sync {
    /// Sends messages without end, or one and then no more.
    #[rpc(read_only)]
    async fn follow(&self, #[rpc(field = 3)] endless: bool) -> RpcResult<RpcStream<Message>>;

    /// Returns the message.
    async fn echo(&self, message: Message) -> RpcResult<Message>;
}

struct Messages;

#[traitwire::service]
impl Source for Messages {
    async fn follow(&self, endless: bool) -> RpcResult<RpcStream<Message>> {
        if endless {
            return Ok(Box::pin(futures_util::stream::iter((0..).map(|version| Ok(Message::numbered(version))))));
        }
        let first = futures_util::stream::iter([Ok(Message::numbered(0))]);
        Ok(Box::pin(first.chain(futures_util::stream::pending())))
    }

    async fn echo(&self, message: Message) -> RpcResult<Message> {
        Ok(message)
    }
}

impl message::Echo for SourceStub {
    async fn echo(&self, message: Message) -> Result<Message> {
        Ok(Source::echo(self, message).await?)
    }
}

/// Serves until the process ends.
pub async fn serve(listener: TcpListener) -> Result<()> {
    let limits = Limits::default().streams(STREAMS).connections(STREAMS);
    Ok(HttpServer::new(SourceServer::new(Messages)).limits(limits).serve(listener, std::future::pending()).await?)
}

/// A client of the server at this address.
pub fn connect(address: SocketAddr) -> Open {
    let stub = SourceStub::connect(format!("http://{address}"));
    Arc::new(move |endless| {
        let stub = stub.clone();
        Box::pin(async move {
            let items = stub.follow(endless).await?;
            Ok(items.map(|item| Ok(item?)).boxed())
        })
    })
}
