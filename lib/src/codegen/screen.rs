//! Reads the arguments of a call as it arrives. A command in a log is read without these checks: a later version may
//! refuse what an earlier one has accepted.

use traitwire_schema::MethodDescriptor;

use super::bounds::Method;
use crate::error::RpcResult;
use crate::json::decode::{self, UnknownFields};

/// Decodes arguments, unless the options of their service refuse them.
#[inline]
pub(super) fn arguments<M: Method<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    json: &str,
) -> RpcResult<M::Arguments> {
    let decoded = decode::arguments(method, json);
    screen::<M, INDEX>(method, json, decoded.as_ref().map_or(true, |(_, has_skipped)| *has_skipped))?;
    decoded.map(|(arguments, _)| arguments)
}

/// Applies the options `unknown_fields` and `validate`. `has_skipped` says whether there may be unknown fields.
#[inline]
pub(super) fn screen<M: Method<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    json: &str,
    has_skipped: bool,
) -> RpcResult<()> {
    if const { !matches!(M::UNKNOWN_FIELDS, UnknownFields::Ignore) } && has_skipped {
        decode::refuse_unknown::<M::Arguments>(method, json, M::UNKNOWN_FIELDS)?;
    }
    if M::VALIDATES { decode::validate(method, json) } else { Ok(()) }
}
