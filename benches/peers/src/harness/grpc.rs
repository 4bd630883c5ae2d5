//! Calls and servers with tonic, as its code generator would write them.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

/// How many calls and streams may be under way on a connection: more than there ever are.
const STREAMS: u32 = 1 << 16;

/// The response of a method.
pub type Reply = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

/// A service in which every path is the same method.
#[derive(Clone)]
struct OneMethod(fn(http::Request<Body>) -> Reply);

impl NamedService for OneMethod {
    const NAME: &'static str = "bench.Peer";
}

impl Service<http::Request<Body>> for OneMethod {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Reply;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Reply {
        (self.0)(request)
    }
}

/// Serves a method at all paths under `/bench.Peer/`, until the process ends.
pub async fn serve(listener: TcpListener, method: fn(http::Request<Body>) -> Reply) -> anyhow::Result<()> {
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    let mut server = Server::builder().max_concurrent_streams(STREAMS);
    Ok(server.add_service(OneMethod(method)).serve_with_incoming(incoming).await?)
}

/// Calls a method of one message in and one message out.
pub async fn unary<A, R>(channel: &Channel, path: &'static str, args: A) -> Result<R, Status>
where
    A: prost::Message + 'static,
    R: prost::Message + Default + 'static,
{
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let codec = ProstCodec::<A, R>::default();
    Ok(grpc.unary(Request::new(args), PathAndQuery::from_static(path), codec).await?.into_inner())
}
