//! What the tasks of a replicated service need of their types.

use std::mem::discriminant;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use traitwire_schema::MethodDescriptor;

use super::bounds::{FromFailedCall, Method};
use super::status::Status;
use crate::error::{Cause, RpcError, embedded};
use crate::json::encode;

/// The error inside the variant for failed calls. Any other variant is handed back, even one that holds an
/// [`RpcError`].
pub fn failed_call<M: Method<INDEX>, const INDEX: usize>(
    method: &MethodDescriptor,
    status: Status<M::Error>,
    error: M::Error,
) -> Result<RpcError, M::Error> {
    let sample = RpcError::unavailable("the attempt has failed");
    if discriminant(&error) != discriminant(&M::Error::from_failed_call(sample.clone())) {
        return Err(error);
    }
    // Encoding finds nothing in a variant with `#[serde(skip)]`, and not every type has a conversion.
    let (_, inside) = embedded::encode(method, || encode::typed(&error));
    Ok(inside.or_else(|| status(error)).unwrap_or(sample))
}

/// What stands for `error` if that is a hidden variant, whose text this logs.
pub fn hidden_error<E>(status: Status<E>, error: E) -> Option<RpcError> {
    status(error).filter(|shown| shown.cause() == Cause::Hidden)
}

/// An outcome as the log has it: a `Result`, or a failed call. That has a form of its own, since the variant for it
/// usually has `#[serde(skip)]`.
#[derive(Serialize, Deserialize)]
enum StoredOutcome<T, E> {
    Ok(T),
    Err(E),
    Failed(RpcError),
}

/// The JSON of the outcome of a task that has no result of its own.
pub fn failed_outcome(error: RpcError) -> String {
    serde_json::to_string(&StoredOutcome::<(), ()>::Failed(error)).expect("an error has only JSON values")
}

/// The last parameter of a `then` method.
#[diagnostic::on_unimplemented(message = "the last parameter of a `then` method takes the `Result` of its task")]
pub trait TaskOutcome: Sized {
    /// Decodes a `Result`, or what [`failed_outcome`] has made.
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error>;
}

impl<T: DeserializeOwned, E: DeserializeOwned + FromFailedCall> TaskOutcome for Result<T, E> {
    fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(match StoredOutcome::deserialize(deserializer)? {
            StoredOutcome::Ok(value) => Ok(value),
            StoredOutcome::Err(error) => Err(error),
            StoredOutcome::Failed(error) => Err(E::from_failed_call(error)),
        })
    }
}

/// Holds if a parameter of a `then` method has the type that its task gives it.
#[diagnostic::on_unimplemented(
    message = "the task gives this parameter a `{Given}`, and not a `{Self}`",
    label = "a `then` method takes the parameters of its task, and then its result"
)]
pub trait GivenByTask<Given> {}

#[diagnostic::do_not_recommend]
impl<T> GivenByTask<T> for T {}

/// Compiles only if both types are the same.
pub const fn assert_given_by_task<Taken: GivenByTask<Given>, Given>() {}
