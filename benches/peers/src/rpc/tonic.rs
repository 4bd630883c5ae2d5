//! gRPC with tonic: what its code generator would write is written by hand, so that building needs no `protoc`.

use std::net::SocketAddr;
use std::task::{Context, Poll};

use anyhow::Result;
use futures_util::future::{Ready, ready};
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::message::{Echo, Message};
use crate::harness::grpc::{self, unary};

fn answer(request: http::Request<Body>) -> grpc::Reply {
    Box::pin(async {
        let mut grpc = Grpc::new(ProstCodec::<Message, Message>::default());
        Ok(grpc.unary(Method, request).await)
    })
}

/// The method.
struct Method;

impl Service<Request<Message>> for Method {
    type Response = Response<Message>;
    type Error = Status;
    type Future = Ready<Result<Response<Message>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Message>) -> Self::Future {
        ready(Ok(Response::new(request.into_inner())))
    }
}

/// Serves until the process ends.
pub async fn serve(listener: TcpListener) -> Result<()> {
    grpc::serve(listener, answer).await
}

/// A client; clones share its connection.
#[derive(Clone)]
pub struct Client(Channel);

/// A client of the server at this address.
pub async fn connect(address: SocketAddr) -> Result<Client> {
    Ok(Client(Endpoint::from_shared(format!("http://{address}"))?.tcp_nodelay(true).connect().await?))
}

impl Echo for Client {
    async fn echo(&self, message: Message) -> Result<Message> {
        Ok(unary(&self.0, "/bench.Peer/Echo", message).await?)
    }
}
