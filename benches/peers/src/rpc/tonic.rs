//! gRPC with tonic: what its code generator would write is written by hand, so that building needs no `protoc`.

use std::net::SocketAddr;
use std::task::{Context, Poll};

use anyhow::{Context as _, Result, ensure};
use futures_util::future::{Ready, ready};
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::message::{ENTRIES, Echo, Entries, Message};
use crate::harness::grpc::{self, unary};

const LIST: &str = "/bench.Peer/List";

fn answer(request: http::Request<Body>) -> grpc::Reply {
    Box::pin(async {
        Ok(match request.uri().path() {
            LIST => Grpc::new(ProstCodec::default()).unary(Method(Entries::new), request).await,
            _ => Grpc::new(ProstCodec::default()).unary(Method(|message| message), request).await,
        })
    })
}

/// A method.
struct Method<R>(fn(Message) -> R);

impl<R> Service<Request<Message>> for Method<R> {
    type Response = Response<R>;
    type Error = Status;
    type Future = Ready<Result<Response<R>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Message>) -> Self::Future {
        ready(Ok(Response::new(self.0(request.into_inner()))))
    }
}

/// Serves until the process ends.
pub async fn serve(listener: TcpListener) -> Result<()> {
    grpc::serve(listener, answer).await
}

/// A client; clones share its connection.
#[derive(Clone)]
pub struct Client {
    channel: Channel,
    /// Whether it asks for its message a hundred times.
    lists: bool,
}

/// A client of the server at this address.
pub async fn connect(address: SocketAddr, lists: bool) -> Result<Client> {
    let channel = Endpoint::from_shared(format!("http://{address}"))?.tcp_nodelay(true).connect().await?;
    Ok(Client { channel, lists })
}

impl Echo for Client {
    async fn echo(&self, message: Message) -> Result<Message> {
        if !self.lists {
            return Ok(unary(&self.channel, "/bench.Peer/Echo", message).await?);
        }
        let Entries { mut entries } = unary(&self.channel, LIST, message).await?;
        ensure!(entries.len() == ENTRIES, "entries are missing");
        entries.pop().context("there are no entries")
    }
}
