//! Reads a body of JSON text.

use axum::body::Body;
use bytes::Bytes;
use http::HeaderMap;

use super::{body, grpc};
use crate::server::admission::content;
use crate::server::admission::source::RequestSource;
use crate::server::response::Rejection;
use crate::server::state::ServerState;

/// The body, decompressed and without a byte order mark.
pub(super) async fn receive(
    state: &ServerState,
    source: RequestSource<'_>,
    headers: &HeaderMap,
    body: Body,
    (is_gzip, is_peer): (bool, bool),
) -> Result<Bytes, Rejection> {
    let body = body::receive(state, source, headers, body, is_peer).await?;
    Ok(content::text(if is_gzip { Box::pin(grpc::decompress_body(state, body)).await? } else { body })?)
}
