//! Call errors inside typed errors.
//!
//! A method can have an error type of its own, and that type may contain an [`RpcError`], typically as the variant for
//! failed calls. A caller that does not know the type must still see the code, the message and the promise about
//! execution of the error inside. And the error inside must not promise more than the error around it.
//!
//! Serde offers no way to hand such context to the `Serialize` and `Deserialize` of a nested value, so it travels in a
//! thread-local variable while one typed error is encoded or decoded.

use std::borrow::Cow;
use std::cell::RefCell;

use traitwire_schema::MethodDescriptor;

use super::{Executed, RpcError, Subject};

thread_local! {
    /// Set while this thread encodes or decodes a typed error.
    static SCOPE: RefCell<Option<Scope>> = const { RefCell::new(None) };
}

/// What an [`RpcError`] inside a typed error must know, and what it leaves behind.
struct Scope {
    promise: Promise,
    /// The call that a decoded error is about: that of the error around it.
    subject: Subject,
    /// The first error that was encoded. Its `executed` covers all errors that were encoded.
    found: Option<RpcError>,
}

/// What an embedded error may say about execution.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Promise {
    /// Nothing, since the method is read-only and has no effect.
    Meaningless,
    /// That the request may have taken effect, since the error around it promises nothing better.
    Unknown,
    /// Whatever it says itself.
    Own,
}

impl Scope {
    /// Runs `work` with this as the thread's scope. Returns its output, and the first `RpcError` that it has encoded.
    fn run<T>(self, work: impl FnOnce() -> T) -> (T, Option<RpcError>) {
        // Scopes can be nested, and `work` runs code of the user, which may panic.
        struct RestoreOuter(Option<Scope>);
        impl Drop for RestoreOuter {
            fn drop(&mut self) {
                SCOPE.set(self.0.take());
            }
        }
        let _outer = RestoreOuter(SCOPE.replace(Some(self)));
        let output = work();
        let found = SCOPE.with_borrow_mut(|scope| scope.as_mut().and_then(|scope| scope.found.take()));
        (output, found)
    }
}

/// Encodes a typed error of `method`. Also returns the [`RpcError`] inside it, if there is one.
pub(crate) fn encode<T>(method: &MethodDescriptor, encode: impl FnOnce() -> T) -> (T, Option<RpcError>) {
    let promise = if method.is_read_only() { Promise::Meaningless } else { Promise::Own };
    Scope { promise, subject: Subject::ThisCall, found: None }.run(encode)
}

/// Runs `decode`, which decodes a typed error that arrived in `envelope`. An [`RpcError`] inside it then promises no
/// more about execution than the envelope does.
pub(crate) fn decode<T>(envelope: &RpcError, decode: impl FnOnce() -> T) -> T {
    let promise = match envelope.inner.executed {
        // The envelope says nothing, as for a read-only method, so the error inside says nothing either.
        None => Promise::Meaningless,
        Some(Executed::Unknown) => Promise::Unknown,
        // The envelope makes the strongest promise, so the error inside can keep its own statement.
        Some(Executed::No) => Promise::Own,
    };
    let (decoded, _) = Scope { promise, subject: envelope.subject(), found: None }.run(decode);
    decoded
}

/// The error whose JSON stands for `error`. Inside a typed error, the error of another call loses its promise, and one
/// of a read-only method says nothing about execution.
///
/// The first error inside a typed error is also recorded in `Scope::found`, so that the envelope can adopt it.
pub(super) fn on_serialize(error: &RpcError) -> Cow<'_, RpcError> {
    SCOPE.with_borrow_mut(|scope| {
        let Some(scope) = scope else { return Cow::Borrowed(error) };
        let sent = error.clone().for_caller_unlogged();
        let executed = match scope.promise {
            Promise::Meaningless => None,
            // Only a scope for decoding has `Promise::Unknown`. An error that says nothing may have been executed.
            Promise::Unknown | Promise::Own => Some(sent.inner.executed.unwrap_or(Executed::Unknown)),
        };
        match &mut scope.found {
            None => scope.found = Some(error.clone().with_executed(executed)),
            // One request that may have been executed is enough to spoil the promise for all of them.
            Some(first) if executed == Some(Executed::Unknown) => first.inner.executed = executed,
            Some(_) => {}
        }
        Cow::Owned(sent.with_executed(executed))
    })
}

/// What a decoded error says about execution: the statement `given` in its JSON, or `Unknown` if there is none. Inside
/// a typed error, the envelope overrides this if it says nothing, or says `Unknown`.
///
/// Also returns the call that the error is about.
pub(super) fn on_deserialize(given: Option<Executed>) -> (Option<Executed>, Subject) {
    let (promise, subject) = SCOPE.with_borrow(|scope| match scope {
        Some(scope) => (scope.promise, scope.subject),
        None => (Promise::Own, Subject::ThisCall),
    });
    let executed = match promise {
        Promise::Meaningless => None,
        Promise::Unknown => Some(Executed::Unknown),
        Promise::Own => Some(given.unwrap_or(Executed::Unknown)),
    };
    (executed, subject)
}
