//! What the tasks of a replicated service need of their types.

use std::mem::discriminant;

use traitwire_schema::MethodDescriptor;

use super::bounds::{FromFailedCall as _, Method};
use crate::error::{RpcError, embedded};
use crate::json::encode;

/// The error inside the variant for failed calls. `None` for any other variant, even one that holds an [`RpcError`].
pub fn failed_call<M: Method<INDEX>, const INDEX: usize>(
    method: &MethodDescriptor,
    error: &M::Error,
) -> Option<RpcError> {
    let sample = RpcError::unavailable("the attempt has failed");
    if discriminant(error) != discriminant(&M::Error::from_failed_call(sample.clone())) {
        return None;
    }
    let (_, inside) = embedded::encode(method, || encode::typed(error));
    Some(inside.unwrap_or(sample))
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
