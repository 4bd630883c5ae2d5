//! An annotated trait, its generated server and its generated client, with the usual settings.

use std::net::SocketAddr;

use anyhow::Result;
use tokio::net::TcpListener;
use traitwire::{RpcClient, RpcResult};

use super::message::{self, Entries, Message};

/// Gives back what it gets.
#[traitwire::service(grpc = "bench.Peer")]
pub trait Echo: Send + Sync {
    /// Gives back the message.
    async fn echo(&self, message: Message) -> RpcResult<Message>;

    /// Gives back copies of the message.
    async fn list(&self, message: Message) -> RpcResult<Entries>;
}

struct Echoing;

#[traitwire::async_trait]
impl Echo for Echoing {
    async fn echo(&self, message: Message) -> RpcResult<Message> {
        Ok(message)
    }

    async fn list(&self, message: Message) -> RpcResult<Entries> {
        Ok(Entries::new(message))
    }
}

/// Serves until the process ends.
pub async fn serve(listener: TcpListener) -> Result<()> {
    Ok(traitwire::serve(listener, EchoServer::new(Echoing), std::future::pending()).await?)
}

/// A client of the server at this address, with this many WebSockets.
pub fn connect(address: SocketAddr, websockets: usize) -> EchoStub {
    EchoStub::new(RpcClient::builder(format!("http://{address}")).client_id(1).websockets(websockets).build())
}

impl message::Echo for EchoStub {
    async fn echo(&self, message: Message) -> Result<Message> {
        Ok(Echo::echo(self, message).await?)
    }
}
