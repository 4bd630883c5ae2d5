//! The server's side of a call in generated code: decode the arguments, call the method, encode its reply or its error.

use std::fmt::Display;
use std::pin::Pin;

use serde::Serialize;
use serde::de::DeserializeOwned;
use traitwire_schema::MethodDescriptor;

use super::status::Status;
use crate::error::{RpcError, RpcResult, embedded};
use crate::json::encode::{self, Unencodable};
use crate::log::brief;
use crate::memory::Reservation;

/// What an async method of a trait returns after `async_trait` has rewritten it.
pub(super) type ReplyFuture<'a, T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'a>>;

/// Decoded arguments, and the charge for their memory if they are large. That is kept until their handler has ended.
pub(super) type Charged<A> = (A, Option<Reservation>);

/// Answers a call of a method whose errors are [`RpcError`]s: decodes the arguments with `arguments`, passes them to
/// `call`, and returns the JSON of the reply.
pub(super) async fn respond<'a, A, R>(
    method: &'static MethodDescriptor,
    arguments: impl FnOnce() -> RpcResult<Charged<A>>,
    call: impl FnOnce(A) -> ReplyFuture<'a, R, RpcError>,
) -> RpcResult<String>
where
    R: DeserializeOwned + Serialize,
{
    let (arguments, _reservation) = arguments()?;
    match call(arguments).await {
        Ok(reply) => encode_reply(method, &reply),
        Err(error) => Err(error),
    }
}

/// Answers a call of a method with an error type of its own: decodes the arguments with `arguments`, passes them to
/// `call`, and returns the JSON of the reply. An error of the method is wrapped in an `RpcError`, whose code and
/// message come from `status` if the type has such a conversion.
pub(super) async fn respond_typed<'a, A, R, E>(
    method: &'static MethodDescriptor,
    arguments: impl FnOnce() -> RpcResult<Charged<A>>,
    status: Status<E>,
    call: impl FnOnce(A) -> ReplyFuture<'a, R, E>,
) -> RpcResult<String>
where
    R: DeserializeOwned + Serialize,
    E: DeserializeOwned + Serialize,
{
    let (arguments, _reservation) = arguments()?;
    match call(arguments).await {
        Ok(reply) => encode_reply(method, &reply),
        Err(error) => Err(typed_error(method, status, error)),
    }
}

/// How serde refuses a variant with `#[serde(skip)]`.
const SKIPPED_VARIANT: &str = "cannot be serialized";

/// Wraps a typed error, so that callers that do not know its type still get a code, a message and a promise about
/// execution. These come from the type's own conversion, else from an [`RpcError`] inside the error, else from a
/// default.
#[cold]
pub(super) fn typed_error<E>(method: &MethodDescriptor, status: Status<E>, error: E) -> RpcError
where
    E: DeserializeOwned + Serialize,
{
    // Encoding the error also finds the `RpcError` inside it, if there is one.
    let (json, embedded_error) = embedded::encode(method, || encode::typed(&error));
    let json = match json {
        Ok(json) => json,
        // A variant with `#[serde(skip)]` is sent as the plain error that it stands for.
        Err(failed) if failed.to_string().contains(SKIPPED_VARIANT) => {
            let plain = status(error).unwrap_or_else(|| unencodable(method, "error", &failed));
            return plain.without_typed_error_of_other_call();
        }
        Err(failed) => return unencodable(method, "error", &failed),
    };
    let envelope = status(error).or(embedded_error).unwrap_or_else(RpcError::typed_error_envelope);
    envelope.with_typed_error(json).unwrap_or_else(|failed| unencodable(method, "error", &failed))
}

#[inline]
pub(super) fn encode_reply<R>(method: &'static MethodDescriptor, reply: &R) -> RpcResult<String>
where
    R: DeserializeOwned + Serialize,
{
    reply_or_error(method, encode::typed(reply))
}

/// Encodes a message that a command of a replicated service has made: an event, or the arguments of a timer.
pub fn encode_message<T: DeserializeOwned + Serialize>(method: &MethodDescriptor, message: &T) -> RpcResult<String> {
    encode::typed(message).map_err(|error| unencodable(method, "message", &error))
}

/// The JSON of a query's answer, written into `buffer`, which must be empty. Fails for a value that JSON cannot hold,
/// and stops beyond `bytes_max`, since an answer can be as large as the whole state.
pub(super) fn encode_answer<R>(
    method: &MethodDescriptor,
    answer: &R,
    buffer: String,
    bytes_max: usize,
) -> RpcResult<String>
where
    R: DeserializeOwned + Serialize,
{
    encode::typed_into(answer, buffer, bytes_max).map_err(|error| answer_error(method, &error, bytes_max))
}

#[cold]
fn answer_error(method: &MethodDescriptor, error: &Unencodable, bytes_max: usize) -> RpcError {
    if !error.is_too_long() {
        return unencodable(method, "reply", error);
    }
    RpcError::resource_exhausted(format!(
        "the answer of `{}` would exceed {bytes_max} bytes, the limit of this server: ask for a part of it",
        method.name
    ))
}

#[inline]
fn reply_or_error(method: &MethodDescriptor, json: Result<String, Unencodable>) -> RpcResult<String> {
    json.map_err(|error| unencodable(method, "reply", &error))
}

/// The error for a value that JSON cannot hold. `what` names its role in the call, such as "reply".
#[cold]
pub(super) fn unencodable(method: &MethodDescriptor, what: &str, error: &dyn Display) -> RpcError {
    RpcError::internal(format!("the {what} of `{}` cannot be sent as JSON: {}", method.name, brief(error)))
        .with_reason(UNENCODABLE)
}

/// The reason of that error. A replicated service passes errors on as JSON, which has no private cause.
const UNENCODABLE: &str = "unencodable";

/// Whether [`unencodable`] has made this error.
#[cfg(feature = "testing")]
pub(crate) fn is_unencodable(error: &RpcError) -> bool {
    error.has_reason(UNENCODABLE)
}
