//! gRPC with tonic. All streams share a connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use anyhow::Result;
use futures_util::StreamExt;
use futures_util::future::{Ready, ready};
use futures_util::stream::{self, BoxStream};
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Service, http};
use tonic::server::Grpc;
use tonic::transport::Endpoint;
use tonic::{Request, Response, Status, Streaming, client};
use tonic_prost::ProstCodec;

use super::Open;
use crate::harness::grpc;
use crate::rpc::message::Message;

fn answer(request: http::Request<Body>) -> grpc::Reply {
    Box::pin(async {
        let mut grpc = Grpc::new(ProstCodec::<Message, Message>::default());
        Ok(grpc.server_streaming(Method, request).await)
    })
}

/// The method. Version 1 of the message asks for items without end.
struct Method;

impl Service<Request<Message>> for Method {
    type Response = Response<BoxStream<'static, Result<Message, Status>>>;
    type Error = Status;
    type Future = Ready<Result<Self::Response, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Message>) -> Self::Future {
        let items = if request.into_inner().version == 1 {
            stream::iter((0..).map(|version| Ok(Message::numbered(version)))).boxed()
        } else {
            stream::iter([Ok(Message::numbered(0))]).chain(stream::pending()).boxed()
        };
        ready(Ok(Response::new(items)))
    }
}

/// Serves until the process ends.
pub async fn serve(listener: TcpListener) -> Result<()> {
    grpc::serve(listener, answer).await
}

/// A client of the server at this address.
pub async fn connect(address: SocketAddr) -> Result<Open> {
    let channel = Endpoint::from_shared(format!("http://{address}"))?.tcp_nodelay(true).connect().await?;
    Ok(Arc::new(move |endless| {
        let channel = channel.clone();
        Box::pin(async move {
            let request = Request::new(Message::numbered(u64::from(endless)));
            let mut grpc = client::Grpc::new(channel);
            grpc.ready().await?;
            let path = PathAndQuery::from_static("/bench.Peer/Follow");
            let codec = ProstCodec::default();
            let items: Streaming<Message> = grpc.server_streaming(request, path, codec).await?.into_inner();
            Ok(items.map(|item| Ok(item?)).boxed())
        })
    }))
}
