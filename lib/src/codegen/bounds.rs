//! The trait bounds that a message type must satisfy, stated in one place.
//!
//! Generated code names the types of its methods once, in implementations of [`Method`], and uses them only through the
//! functions below. So a message that lacks a derive causes one error, at its name in the trait, instead of one in each
//! generated function.

use std::pin::Pin;

use futures_util::TryFutureExt;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use traitwire_schema::{ErrorDescriptor, MessageDecoder, MethodDescriptor, schema_of};

use super::respond::{Charged, ReplyFuture, respond, respond_typed, typed_error};
use super::status::Status;
use crate::error::{RpcError, RpcResult};
use crate::json::decode::{self, Checks, UnknownFields};
use crate::json::encode;
use crate::rpc::RpcClient;

/// What an `async` method of a trait returns when it is called through `dyn`.
pub type BoxFuture<'a, Output> = Pin<Box<dyn Future<Output = Output> + Send + 'a>>;

/// The types of the method with the number `INDEX` in its service.
pub trait Method<const INDEX: usize> {
    /// The only parameter, or a struct of all parameters.
    type Arguments: DeserializeOwned + Serialize + Described + Send + Sync + 'static;
    /// What a successful call returns.
    type Reply: DeserializeOwned + Serialize + Described + Send + 'static;
    /// What a failed call returns; [`RpcError`] if the method has no error type of its own.
    type Error: DeserializeOwned + Serialize + Described + FromFailedCall + Send + 'static;
    /// The option `unknown_fields` of the service.
    const UNKNOWN_FIELDS: UnknownFields = UnknownFields::Ignore;
    /// The option `validate` of the service.
    const VALIDATES: bool = false;
    /// Whether code that has only the descriptor must be able to decode the messages: for gRPC, for `validate`, or for
    /// the versions of a replicated service. The crate of the trait then compiles a decoder for each.
    const IS_REWRITTEN: bool = false;
    /// The name of the only parameter, if that is the whole message.
    const PARAMETER: Option<&'static str> = None;
    /// The optional parameters with `#[rpc(default = ..)]`, for which `None` may differ from leaving them out.
    const OPTIONS_WITH_DEFAULTS: &'static [&'static str] = &[];
}

/// An error type that can be made from the error of a failed call.
#[diagnostic::on_unimplemented(
    message = "`{Self}` needs a variant for failed calls: derive `ServiceError`, and add \
        `#[rpc(transparent)] Call(RpcError)`",
    label = "or implement `From<RpcError>` for `{Self}`"
)]
pub trait FromFailedCall {
    /// The error of a call that failed for a reason of its own.
    fn from_failed_call(error: RpcError) -> Self;
}

impl<E: From<RpcError>> FromFailedCall for E {
    fn from_failed_call(error: RpcError) -> Self {
        error.into()
    }
}

/// A type with a JSON Schema. Serde's traits name the missing derive in their errors; this trait does the same for
/// schemars.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no JSON Schema, so it cannot be a message",
    label = "add `#[derive(schemars::JsonSchema)]` to `{Self}`",
    note = "a message derives `serde::Serialize`, `serde::Deserialize` and `schemars::JsonSchema`",
    note = "for types of other crates, schemars has features, such as `uuid1`, `chrono04`, `url2` and `bytes1`",
    note = "otherwise wrap the type, and name one with the same JSON: \
        `struct Wrapper(#[schemars(with = \"String\")] Foreign)`, with `#[serde(with = \"..\")]` if it lacks serde too",
    note = "what the server knows, such as axum's `Extension<T>`, is not a parameter: the method reads it with \
        `traitwire::CallContext::extension::<T>()`"
)]
pub trait Described {
    /// The schema of the type.
    fn describe(generator: &mut SchemaGenerator) -> Schema;
}

impl<T: JsonSchema> Described for T {
    fn describe(generator: &mut SchemaGenerator) -> Schema {
        schema_of::<T>(generator)
    }
}

/// Like [`Described`], for a parameter that is a field of a generated struct. The compiler would blame `JsonSchema`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no JSON Schema, so it cannot be a parameter",
    label = "add `#[derive(schemars::JsonSchema)]` to `{Self}`",
    note = "for types of other crates, schemars has features, such as `uuid1`, `chrono04`, `url2` and `bytes1`",
    note = "otherwise name a type with the same JSON on the parameter: `#[schemars(with = \"String\")]`",
    note = "what the server knows, such as axum's `Extension<T>`, is not a parameter: the method reads it with \
        `traitwire::CallContext::extension::<T>()`"
)]
pub trait DescribedParameter: JsonSchema {}

#[diagnostic::do_not_recommend]
impl<T: JsonSchema + ?Sized> DescribedParameter for T {}

/// Like [`Described`], for the type that the option `state` of a service names.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no JSON Schema, so `schema check` cannot compare the state",
    label = "add `#[derive(schemars::JsonSchema)]` to `{Self}`, or remove the option `state`"
)]
pub trait DescribedState: Described {}

#[diagnostic::do_not_recommend]
impl<T: JsonSchema> DescribedState for T {}

/// The schema of the state of a replicated service.
pub fn state_schema<S: DescribedState>(generator: &mut SchemaGenerator) -> Schema {
    S::describe(generator)
}

/// A descriptor with all that follows from the types of a method. Generated code adds the options.
pub const fn method_descriptor<M: Method<INDEX>, const INDEX: usize>(name: &'static str) -> MethodDescriptor {
    MethodDescriptor {
        arguments: M::Arguments::describe,
        reply: M::Reply::describe,
        // A check makes the arguments itself, and only judges what comes back.
        arguments_decoder: MessageDecoder { check: None, ..decoder::<M::Arguments>(M::IS_REWRITTEN) },
        reply_decoder: decoder::<M::Reply>(M::IS_REWRITTEN),
        ..MethodDescriptor::new(name)
    }
}

/// A descriptor with all that follows from the method's own error type. Generated code adds the codes.
pub const fn error_descriptor<M: Method<INDEX>, const INDEX: usize>() -> ErrorDescriptor {
    ErrorDescriptor { decoder: decoder::<M::Error>(M::IS_REWRITTEN), ..ErrorDescriptor::new(M::Error::describe) }
}

/// The compiler evaluates this, so the crate of the trait compiles only the functions that end up in a descriptor.
const fn decoder<T: DeserializeOwned + Serialize>(is_rewritten: bool) -> MessageDecoder {
    MessageDecoder {
        check: if cfg!(feature = "testing") { Some(check_decodes::<T>) } else { None },
        rewrite: if is_rewritten { Some(encode::rewrite::<T>) } else { None },
    }
}

fn check_decodes<T: DeserializeOwned>(json: &str) -> serde_json::Result<()> {
    serde_json::from_str::<T>(json).map(drop)
}

/// The error object that callers receive if a method fails with `error`, for the examples in API descriptions. `error`
/// is the JSON of a value of the method's own error type; `None` if it does not fit that type.
pub fn error_response<M: Method<INDEX>, const INDEX: usize>(
    method: &MethodDescriptor,
    status: Status<M::Error>,
    error: &Value,
) -> Option<Value> {
    let error = decode::quietly(&error.to_string())?;
    // The error is wrapped as a server would send it, and then loses the keys that only Connect clients need.
    Some(typed_error(method, status, error).for_method(Some(method)).to_example())
}

/// Decodes the arguments of a caller, and applies the options `unknown_fields` and `validate` of their service.
/// Commands in a log are read without these checks, because a later release may refuse what an earlier one has
/// accepted.
#[inline]
pub(super) fn screened<M: Method<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    json: &str,
) -> RpcResult<Charged<M::Arguments>> {
    let mut arguments = None;
    let reservation = decode::screened(method, json, M::PARAMETER, const { checks::<M, INDEX>() }, &mut arguments)?;
    Ok((arguments.expect("they were decoded"), reservation))
}

pub(super) const fn checks<M: Method<INDEX>, const INDEX: usize>() -> Checks {
    Checks { unknown_fields: M::UNKNOWN_FIELDS, validates: M::VALIDATES }
}

/// Decodes and checks the arguments, passes them to `call`, and returns the JSON of its reply.
pub fn answer<'a, M: Method<INDEX, Error = RpcError>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
    call: impl FnOnce(M::Arguments) -> ReplyFuture<'a, M::Reply, RpcError>,
) -> impl Future<Output = RpcResult<String>> {
    respond(method, move || screened::<M, INDEX>(method, arguments), call)
}

/// Decodes and checks the arguments, passes them to `call`, and returns the JSON of its reply. The method has an error
/// type of its own, and `status` gives such an error its code and message.
pub fn answer_typed<'a, M: Method<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
    status: Status<M::Error>,
    call: impl FnOnce(M::Arguments) -> ReplyFuture<'a, M::Reply, M::Error>,
) -> impl Future<Output = RpcResult<String>> {
    respond_typed(method, move || screened::<M, INDEX>(method, arguments), status, call)
}

/// What a mock returns for a method that it has no closure for.
pub fn unanswered<M: Method<INDEX>, const INDEX: usize>(message: &str) -> M::Error {
    M::Error::from_failed_call(RpcError::unimplemented(message))
}

/// Calls the method through `client`, and decodes its reply.
pub fn ask<'a, M: Method<INDEX, Error = RpcError>, const INDEX: usize>(
    client: &'a RpcClient,
    method: &'static MethodDescriptor,
    arguments: M::Arguments,
) -> ReplyFuture<'a, M::Reply, RpcError> {
    Box::pin(client.invoke_message(method, arguments))
}

/// Calls a method with an error type of its own through `client`, and decodes its reply or its error. A call that fails
/// for another reason becomes that type's variant for failed calls.
pub fn ask_typed<'a, M: Method<INDEX>, const INDEX: usize>(
    client: &'a RpcClient,
    method: &'static MethodDescriptor,
    arguments: M::Arguments,
) -> ReplyFuture<'a, M::Reply, M::Error> {
    Box::pin(client.invoke_message(method, arguments).map_err(into_typed_error))
}

/// The typed error inside `error`, or else the variant for failed calls.
pub(super) fn into_typed_error<E: FromFailedCall + DeserializeOwned>(error: RpcError) -> E {
    error.typed_as().unwrap_or_else(|| E::from_failed_call(error))
}
