//! What takes the place of `grpc.rs` without the feature `grpc`: no request is one of gRPC, and nothing is compressed.

use axum::body::Body;
use bytes::Bytes;
use http::Response;
use http::request::Parts;

use crate::server::admission::source::RequestSource;
use crate::server::response::Rejection;
use crate::server::state::ServerState;

pub(super) enum GrpcRequest {}

impl GrpcRequest {
    pub(super) fn recognize(_: &ServerState, _: &Parts) -> Option<Self> {
        None
    }

    pub(super) fn by_content_type(_: &Parts) -> Option<Self> {
        None
    }

    pub(super) fn is_native(&self) -> bool {
        match *self {}
    }

    pub(super) fn refuse(&self, _: Rejection) -> Response<Body> {
        match *self {}
    }

    pub(super) async fn answer(&self, _: &ServerState, _: RequestSource<'_>, _: Parts, _: Body) -> Response<Body> {
        match *self {}
    }
}

/// A compressed body is refused before it is read.
pub(super) async fn decompress_body(_: &ServerState, body: Bytes) -> Result<Bytes, Rejection> {
    Ok(body)
}

pub(super) async fn compress_reply(_: &ServerState, response: Response<Body>) -> Response<Body> {
    response
}
