//! The request id of a command that a client first sent to the leader, and then through another node.
//!
//! The leader may still receive a copy of the first attempt, for example from a proxy that repeats requests. With the
//! same request id on both ways, the command runs once.

use traitwire::http::{HeaderMap, HeaderName, HeaderValue};
use traitwire::{CallOptions, RpcError, RpcResult, find_header};

use crate::services::rsm::{NO_SESSION, ReplyErr, Ticket};

/// Holds `session.number.answered_below`.
pub static TICKET: HeaderName = HeaderName::from_static("x-traitwire-ticket");

pub fn write(Ticket { session, number, answered_below }: Ticket) -> CallOptions {
    let value = HeaderValue::try_from(format!("{session}.{number}.{answered_below}")).expect("digits and dots fit");
    CallOptions::new().header(TICKET.clone(), value)
}

/// The request id in these headers, if there is one.
pub fn read(headers: &HeaderMap) -> RpcResult<Option<Ticket>> {
    let Some(value) = find_header(headers, &TICKET) else { return Ok(None) };
    let mut numbers = value.to_str().unwrap_or_default().split('.').map(str::parse);
    // A fourth part is read to see that there is none.
    match std::array::from_fn(|_| numbers.next()) {
        [Some(Ok(session)), Some(Ok(number)), Some(Ok(answered_below)), None] => {
            Ok(Some(Ticket { session, number, answered_below }))
        }
        _ => Err(RpcError::invalid_argument(format!("`{TICKET}` must be three numbers with dots between them"))
            .not_executed()),
    }
}

/// Whether a forwarded command has failed because its session has ended. Only the client knows whether an earlier copy
/// may have run, so only it may send the command again without the request id.
pub fn is_refused(error: &ReplyErr) -> bool {
    match error {
        ReplyErr::NoSession => true,
        ReplyErr::NoAnswer { submitted: false, cause: Some(cause), .. } => cause.has_reason(NO_SESSION),
        _ => false,
    }
}
