//! Runs methods of replicated services. They are not `async`, and read the arguments that they borrow in place: from
//! the request, or from the entry of the log.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;

use serde::Serialize;
use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error, Visitor};
use traitwire_schema::MethodDescriptor;

use super::bounds::{Method, checks};
use super::respond::{encode_answer, encode_reply, typed_error, unencodable};
use super::status::Status;
use crate::call::CallContext;
use crate::error::{RpcError, RpcResult};
use crate::json::decode::{self, Charge};
use crate::json::encode;

/// A method that can read its arguments in place.
pub trait InPlace<const INDEX: usize>: Method<INDEX> {
    /// The arguments, which borrow texts from their JSON.
    type Borrowed<'a>: Deserialize<'a>;
}

/// A text that is borrowed from JSON, unless it contains escaped characters.
#[derive(Clone, Debug)]
pub struct Text<'a>(Cow<'a, str>);

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Text<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Borrowing;

        impl<'de> Visitor<'de> for Borrowing {
            type Value = Cow<'de, str>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<Self::Value, E> {
                Ok(Cow::Borrowed(text))
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
                Ok(Cow::Owned(text.to_owned()))
            }

            fn visit_string<E: Error>(self, text: String) -> Result<Self::Value, E> {
                Ok(Cow::Owned(text))
            }
        }

        deserializer.deserialize_str(Borrowing).map(Self)
    }
}

/// Checks that the arguments of a caller fit a method, and that `accept` accepts them. The method is not run. The error
/// is that of decoding, or else that of `accept`.
pub fn check<M: InPlace<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
    accept: impl for<'a> FnOnce(M::Borrowed<'a>) -> RpcResult<()>,
) -> RpcResult<()> {
    with_arguments::<M, INDEX, _>(method, arguments, Source::Caller, accept)?
}

/// Checks that [`run`] could decode the arguments of a command in the log. The method is not run.
pub fn check_logged<M: InPlace<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
) -> RpcResult<()> {
    with_arguments::<M, INDEX, _>(method, &decode::logged(method, arguments), Source::Log, |_| ())
}

/// Checked arguments as the method receives them: as a whole message, and without the members that it ignores. `None`
/// if they have that form already, as most do.
pub fn received<M: InPlace<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
) -> Option<String> {
    let decoded = decode::in_place::<M::Borrowed<'_>>(method, arguments, Charge::Nothing);
    let is_all_read = decoded.is_some_and(|(_, has_skipped)| !has_skipped);
    if is_all_read { None } else { Some(decode::received(method, arguments, &mut None::<M::Arguments>)) }
}

/// Runs a method with arguments from the log. The inner result is that of the method, with its reply as JSON; the outer
/// error says that the arguments do not fit it.
pub fn run<M: InPlace<INDEX, Error = RpcError>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
    call: impl for<'a> FnOnce(M::Borrowed<'a>) -> RpcResult<M::Reply>,
) -> RpcResult<RpcResult<String>> {
    // `logged` puts a bare value, from a release in which the method had one parameter, into an object.
    let result = with_arguments::<M, INDEX, _>(method, &decode::logged(method, arguments), Source::Log, call)?;
    Ok(result.and_then(|reply| encode_reply(method, &reply)))
}

/// Runs a method that has an error type of its own with arguments from the log. The outer error says that they do not
/// fit it. The inner result is that of the method: its reply as JSON, or its error with the code and message that
/// `status` gives it.
pub fn run_typed<M: InPlace<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
    status: Status<M::Error>,
    call: impl for<'a> FnOnce(M::Borrowed<'a>) -> Result<M::Reply, M::Error>,
) -> RpcResult<RpcResult<String>> {
    // `logged` puts a bare value, from a release in which the method had one parameter, into an object.
    Ok(match with_arguments::<M, INDEX, _>(method, &decode::logged(method, arguments), Source::Log, call)? {
        Ok(reply) => encode_reply(method, &reply),
        Err(error) => Err(typed_error(method, status, error)),
    })
}

/// A reply that is not JSON yet. Called once, with an empty buffer, this returns its text.
pub type Unwritten = Box<dyn FnMut(String) -> RpcResult<String> + Send>;

/// Runs a query with the arguments of a caller, and leaves its reply to be encoded later. The inner result is that of
/// the method; the outer error says that the arguments are refused.
pub fn query<M: InPlace<INDEX, Error = RpcError>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
    call: impl for<'a> FnOnce(M::Borrowed<'a>) -> RpcResult<M::Reply>,
) -> RpcResult<RpcResult<Unwritten>> {
    let result = with_arguments::<M, INDEX, _>(method, arguments, Source::Caller, call)?;
    Ok(result.map(|reply| unwritten(method, reply)))
}

/// Runs a query that has an error type of its own with the arguments of a caller. The outer error says that they are
/// refused. The inner result is that of the method: its reply, to be encoded later, or its error with the code and
/// message that `status` gives it.
pub fn query_typed<M: InPlace<INDEX>, const INDEX: usize>(
    method: &'static MethodDescriptor,
    arguments: &str,
    status: Status<M::Error>,
    call: impl for<'a> FnOnce(M::Borrowed<'a>) -> Result<M::Reply, M::Error>,
) -> RpcResult<RpcResult<Unwritten>> {
    let result = with_arguments::<M, INDEX, _>(method, arguments, Source::Caller, call)?;
    Ok(result.map(|reply| unwritten(method, reply)).map_err(|error| typed_error(method, status, error)))
}

fn unwritten<R: DeserializeOwned + Serialize + Send + 'static>(
    method: &'static MethodDescriptor,
    reply: R,
) -> Unwritten {
    // Another thread may do the writing, outside the context of the call.
    let bytes_max = CallContext::answer_bytes_max();
    Box::new(move |buffer| encode_answer(method, &reply, buffer, bytes_max))
}

/// Where arguments come from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Caller,
    /// A committed command. It was accepted once, so the options of a later release must not refuse it.
    Log,
}

/// Decodes arguments in place, passes them to `call`, and returns its output. Fails without calling it if they do not
/// fit the method. The arguments themselves cannot be returned, since they may borrow from a text that is made here.
#[inline]
fn with_arguments<M: InPlace<INDEX>, const INDEX: usize, T>(
    method: &'static MethodDescriptor,
    json: &str,
    source: Source,
    call: impl for<'a> FnOnce(M::Borrowed<'a>) -> T,
) -> RpcResult<T> {
    let charge = match source {
        Source::Caller => Charge::Briefly,
        Source::Log => Charge::Nothing,
    };
    // These are the options `unknown_fields` and `validate` of the service.
    let checks = const { checks::<M, INDEX>() };
    let mut owned = None::<M::Arguments>;
    // Serde skips the value of an unknown field.
    if let Some((arguments, has_skipped)) = decode::in_place(method, json, charge) {
        if source == Source::Caller {
            decode::screen(method, json, checks, has_skipped, &mut owned)?;
        }
        return Ok(call(arguments));
    }
    // The arguments are invalid, or use an unusual form such as `1.0` for an integer. In the latter case, encoding them
    // again makes them readable in place.
    match source {
        Source::Caller => drop(decode::checked(method, json, checks, charge, &mut owned)?),
        Source::Log => drop(decode::arguments(method, json, charge, &mut owned)??),
    }
    let json = encode::typed(&owned.expect("they were decoded"));
    let json = json.map_err(|error| unencodable(method, "message", &error))?;
    match decode::own(&json) {
        Ok(arguments) => Ok(call(arguments)),
        Err(error) => Err(unencodable(method, "message", &error)),
    }
}
