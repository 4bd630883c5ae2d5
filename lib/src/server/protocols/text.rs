//! Reads a body of JSON text.

use axum::body::Body;
use bytes::Bytes;
use http::HeaderMap;

use super::{body, grpc};
use crate::server::admission::content;
use crate::server::admission::source::RequestSource;
use crate::server::response::Rejection;
use crate::server::state::ServerState;

/// What the head of a request says about its body.
#[derive(Clone, Copy)]
pub(super) struct BodyKind {
    pub(super) is_gzip: bool,
    /// Whether it counts among the bodies of peers.
    pub(super) is_peer: bool,
}

/// The body, decompressed and without a byte order mark.
pub(super) async fn receive(
    state: &ServerState,
    source: RequestSource<'_>,
    headers: &HeaderMap,
    body: Body,
    kind: BodyKind,
) -> Result<Bytes, Rejection> {
    let mut body = body::receive(state, source, headers, body, kind.is_peer).await?;
    if kind.is_gzip {
        body = Box::pin(grpc::decompress_body(state, body)).await?;
    }
    Ok(content::text(body)?)
}
