//! Batches of requests, which servers of revision 2025-03-26 must accept.

use std::fmt;

use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{Response, StatusCode};
use serde::Deserializer as _;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::reply::Failure;
use super::request::{Request, malformed};
use super::{accepted, respond};
use crate::call::Call;
use crate::jsonrpc::{INVALID_REQUEST, PARSE_ERROR};
use crate::log::brief;
use crate::server::pace;
use crate::server::response::json;
use crate::server::state::ServerState;

/// The requests of one batch. They run in turn, and their replies count as unread until all have run.
const REQUESTS_MAX: usize = 64;

/// Answers a batch. If one of its requests is malformed, none runs.
pub(super) async fn answer(state: &ServerState, call: &Call, body: &Bytes) -> Result<Response<Body>, Failure> {
    let requests = parse(body)?;
    let mut parts = Vec::new();
    for request in &requests {
        pace::yield_if_long().await;
        let call = Call { shares_headers: requests.len() > 1, ..call.clone() };
        let response = respond(state, call, request, body).await;
        // Only this status makes a client log in. Once a request has run, its reply matters more.
        if response.status() == StatusCode::UNAUTHORIZED && parts.is_empty() {
            return Ok(response);
        }
        if request.id.is_some() {
            parts.push(Body::from(if parts.is_empty() { "[" } else { "," }));
            parts.push(response.into_body());
        }
    }
    if parts.is_empty() {
        return Ok(accepted());
    }
    parts.push(Body::from("]"));
    // The replies are not copied into one, because each holds its share of the budget until it is sent.
    Ok(json(StatusCode::OK, Body::from_stream(stream::iter(parts).flat_map(Body::into_data_stream))))
}

fn parse(body: &[u8]) -> Result<Vec<Request<'_>>, Failure> {
    let invalid = |error: serde_json::Error| {
        let code = if error.is_data() { INVALID_REQUEST } else { PARSE_ERROR };
        malformed(code, format!("invalid batch: {}", brief(error)))
    };
    let mut parser = serde_json::Deserializer::from_slice(body);
    let texts = parser.deserialize_seq(RequestTexts).map_err(invalid)?;
    parser.end().map_err(invalid)?;
    texts.into_iter().map(|text| Request::parse(text.get().as_bytes()).map_err(|(_, failure)| failure)).collect()
}

/// Splits a batch, and stops at the first request beyond the limit.
struct RequestTexts;

impl<'de> Visitor<'de> for RequestTexts {
    type Value = Vec<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1 to {REQUESTS_MAX} requests")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut texts = Vec::new();
        while texts.len() <= REQUESTS_MAX
            && let Some(text) = items.next_element()?
        {
            texts.push(text);
        }
        if !(1..=REQUESTS_MAX).contains(&texts.len()) {
            return Err(A::Error::custom(format_args!("send 1 to {REQUESTS_MAX} requests")));
        }
        Ok(texts)
    }
}
