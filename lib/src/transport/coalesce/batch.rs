//! A batch on the wire: which calls can share a request, and how they are encoded.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName};
use tokio::time::Instant;

use crate::call::{Call, TRACEPARENT};
use crate::jsonrpc;

/// An estimate of the bytes that a request has besides its method and arguments.
const REQUEST_OVERHEAD_BYTES: usize = 128;

/// A call's deadline is only sent if it precedes that of its batch by this much.
const DEADLINE_SLACK: Duration = Duration::from_millis(5);

/// A call that waits to be sent.
pub(super) struct QueuedCall {
    pub(super) call: Call,
    /// Its id in the table of calls.
    pub(super) id: usize,
    pub(super) since: Instant,
}

/// Whether two calls have the same headers. If they did not, the server would take one caller for the other. The header
/// `traceparent` may differ if both values fit into JSON, because each call of a batch then carries its own.
pub(in crate::transport) fn can_share_request(first: &Call, next: &Call) -> bool {
    if Arc::ptr_eq(&first.headers, &next.headers) {
        return true;
    }
    let traces_may_differ = has_textual_trace(first) && has_textual_trace(next);
    let is_shared = |name: &&HeaderName| !(traces_may_differ && **name == TRACEPARENT);
    let shared_count = |call: &Call| call.headers.keys().filter(is_shared).count();
    let is_same = |name: &HeaderName| first.headers.get_all(name).iter().eq(next.headers.get_all(name).iter());
    shared_count(first) == shared_count(next) && first.headers.keys().filter(is_shared).all(is_same)
}

/// The headers of a batch that begins with the call `first`, without those that each call carries itself.
pub(super) fn shared_headers(first: &Call) -> Arc<HeaderMap> {
    let mut headers = Arc::clone(&first.headers);
    if has_textual_trace(first) && headers.contains_key(&TRACEPARENT) {
        Arc::make_mut(&mut headers).remove(&TRACEPARENT);
    }
    headers
}

/// The deadline of the whole request, so that no call ends early because of the others. `None` if any call has none.
pub(super) fn latest_deadline(batch: &[QueuedCall]) -> Option<Instant> {
    let mut latest = batch.first()?.call.deadline?;
    for queued in &batch[1..] {
        latest = latest.max(queued.call.deadline?);
    }
    Some(latest)
}

/// The trace of a call, if it fits into JSON: a single value that is text.
pub(in crate::transport) fn textual_trace(call: &Call) -> Option<&str> {
    let trace = call.headers.get(&TRACEPARENT)?;
    // Several values would not fit into the one member of the JSON.
    if has_textual_trace(call) { trace.to_str().ok() } else { None }
}

/// Whether the call has either no trace or one that fits into JSON.
fn has_textual_trace(call: &Call) -> bool {
    let mut values = call.headers.get_all(&TRACEPARENT).iter();
    let Some(trace) = values.next() else { return true };
    let is_only_value = values.next().is_none();
    is_only_value && trace.to_str().is_ok()
}

/// Encodes calls as a JSON-RPC batch. The id of each call is its index. `deadline` is that of the whole request.
pub(super) fn encode(batch: &[QueuedCall], deadline: Option<Instant>) -> Bytes {
    let estimated_bytes =
        |QueuedCall { call, .. }: &QueuedCall| call.method.len() + call.arguments.len() + REQUEST_OVERHEAD_BYTES;
    let mut out = Vec::with_capacity(batch.iter().map(estimated_bytes).sum());
    let now = Instant::now();
    out.push(b'[');
    for (id, QueuedCall { call, .. }) in batch.iter().enumerate() {
        if id > 0 {
            out.push(b',');
        }
        let timeout_ms = own_timeout_ms(call, deadline, now);
        jsonrpc::write_request(&mut out, id, &call.method, &call.arguments, timeout_ms, textual_trace(call));
    }
    out.push(b']');
    out.into()
}

/// The timeout that a call carries in its JSON. `None` if it has no deadline, or if that of the batch, which is in a
/// header, is close enough.
fn own_timeout_ms(call: &Call, batch_deadline: Option<Instant>, now: Instant) -> Option<u64> {
    let deadline = call.deadline?;
    if let Some(batch_deadline) = batch_deadline
        && batch_deadline.saturating_duration_since(deadline) <= DEADLINE_SLACK
    {
        return None;
    }
    let left = deadline.saturating_duration_since(now);
    Some(u64::try_from(left.as_millis()).unwrap_or(u64::MAX))
}
