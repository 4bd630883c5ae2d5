//! Reads a body of JSON text.

use axum::body::Body;
use bytes::Bytes;
use http::request::Parts;

use super::{body, grpc};
use crate::server::admission::content;
use crate::server::admission::source::RequestSource;
use crate::server::response::Rejection;
use crate::server::state::ServerState;

/// What the head of a request says about its text.
#[derive(Clone, Copy)]
pub(super) struct BodyKind {
    pub(super) is_gzip: bool,
    pub(super) expected: body::Expected,
}

/// The body, decompressed and without a byte order mark.
pub(super) async fn receive(
    state: &ServerState,
    source: RequestSource<'_>,
    head: &Parts,
    body: Body,
    kind: BodyKind,
) -> Result<Bytes, Rejection> {
    let mut body = body::receive(state, source, head, body, kind.expected).await?;
    if kind.is_gzip {
        body = Box::pin(grpc::decompress_body(state, body)).await?;
    }
    Ok(content::text(body)?)
}
