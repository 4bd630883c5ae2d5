//! Why a call failed: [`RpcError`], and whether the failed request may have taken effect.

pub(crate) mod embedded;
pub(crate) mod foreign;
pub(crate) mod handshake;
pub(crate) mod internal;
mod origin;
mod service_error;
mod wire;

use std::borrow::Cow;
use std::fmt;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use traitwire_schema::MethodDescriptor;

use self::foreign::Foreign;
use self::origin::Origin;
use crate::log::brief;

pub use self::internal::OrInternal;
pub(crate) use self::origin::Subject;
pub use self::service_error::ServiceError;
pub use traitwire_schema::Code;

/// The result of a method that has no error type of its own.
pub type RpcResult<T> = Result<T, RpcError>;

/// Whether a request that failed may have taken effect.
///
/// A client that knows the answer can safely repeat a request that was not executed. The Connect protocol has no such
/// field, so it travels in the details of the error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Executed {
    /// It has not taken effect and never will.
    No,
    /// It may have taken effect, or may still do so.
    Unknown,
}

/// Why a call failed: a [`Code`] for programs, a message for people, and whether the request may have taken effect.
///
/// ```
/// use traitwire::{Code, Executed, RpcError};
///
/// // A handler that refuses a call before it changes anything says so. The caller can then safely try again.
/// let refused = RpcError::new(Code::FailedPrecondition, "the account is frozen").not_executed();
/// assert_eq!(refused.executed(), Executed::No);
/// assert_eq!(refused.to_string(), "failed_precondition: the account is frozen");
///
/// // Without that promise, the caller must assume that the request may have taken effect.
/// let failed = RpcError::internal("the disk is full");
/// assert_eq!(failed.executed(), Executed::Unknown);
/// ```
///
/// The promise belongs to one call. If a handler or a layer returns the error of a stub, as `?` does, its own caller
/// gets the code, but [`Executed::Unknown`]: the handler has run, whatever became of the call that it made.
///
/// On the wire, an error is the JSON of the Connect protocol: `{"code": "...", "message": "...", "details": [...]}`. If
/// the method is not read-only, the first detail has the key `executed`, which is `"no"` or `"unknown"`. Every detail
/// also has the keys `type` and `value` that clients of the Connect protocol expect. `"settled": true` in the first
/// says that the command has returned this error under the call's idempotency key. Messages of more than 4 KiB are
/// shortened.
#[derive(Clone, PartialEq, Eq)]
pub struct RpcError {
    // Boxed, because results move through every layer of a call and nearly all of them are successes.
    inner: Box<Inner>,
}

#[derive(Clone, PartialEq, Eq)]
struct Inner {
    code: Code,
    message: String,
    /// `None` for read-only methods, which have no effect that a request could have had.
    executed: Option<Executed>,
    details: Vec<Value>,
    /// The JSON of the first typed error, if it has integers that a [`Value`] cannot hold.
    exact: Option<String>,
    cause: Uncompared<Cause>,
    origin: Uncompared<Origin>,
    foreign: Uncompared<Foreign>,
}

/// What the runtime has made an error of, for code in this process that must not go by its message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Cause {
    #[default]
    Other,
    /// The method has panicked.
    Panic,
    /// It stands for an error whose text is only in the log.
    Hidden,
    /// The arguments do not fit the method, so it has not run.
    Misfit,
    /// The method has returned it for an earlier call with the same idempotency key.
    Replay,
    /// The command has returned it, and it is stored under the idempotency key of this call.
    Outcome,
}

/// A part of an error that is not sent. An error still equals the one that its receiver reads.
#[derive(Clone, Copy, Default, Eq)]
struct Uncompared<T>(T);

impl<T> PartialEq for Uncompared<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The key of the detail that holds the error of a method with an error type of its own.
const TYPED_ERROR: &str = "error";

/// The longest message that is sent unabridged, in bytes. Longer ones quote input that nobody reads to its end.
const MESSAGE_BYTES_MAX: usize = 4 << 10;

impl RpcError {
    /// An error of a request that may have taken effect before it failed.
    ///
    /// [`Code::InvalidArgument`], [`Code::Unimplemented`] and [`Code::Unauthenticated`] are exceptions: they say that
    /// the request was refused before it was executed.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        let executed = match code {
            Code::InvalidArgument | Code::Unimplemented | Code::Unauthenticated => Executed::No,
            _ => Executed::Unknown,
        };
        let inner = Inner {
            code,
            message: message.into(),
            executed: Some(executed),
            details: Vec::new(),
            exact: None,
            cause: Uncompared::default(),
            origin: Uncompared::default(),
            foreign: Uncompared::default(),
        };
        Self { inner: Box::new(inner) }
    }

    /// The arguments are invalid.
    pub fn invalid_argument(message: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, message)
    }

    /// What the call names does not exist.
    pub fn not_found(message: impl Into<String>) -> Self {
        Self::new(Code::NotFound, message)
    }

    /// The server has no such method.
    pub fn unimplemented(message: impl Into<String>) -> Self {
        Self::new(Code::Unimplemented, message)
    }

    /// The server cannot be reached, or does not serve calls at the moment.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(Code::Unavailable, message)
    }

    /// A limit was reached, and the request was refused before it was executed.
    pub fn resource_exhausted(message: impl Into<String>) -> Self {
        Self::new(Code::ResourceExhausted, message).not_executed()
    }

    /// The deadline passed.
    pub fn deadline_exceeded(message: impl Into<String>) -> Self {
        Self::new(Code::DeadlineExceeded, message)
    }

    /// An invariant of the server is broken.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(Code::Internal, message)
    }

    /// Promises that the request has not taken effect and never will. On the error of a stub, this is a promise about
    /// the call that the handler is serving.
    #[must_use]
    pub fn not_executed(self) -> Self {
        self.with_executed(Some(Executed::No)).about(Subject::ThisCall)
    }

    /// Withdraws that promise: the request, or an earlier copy of it, may have taken effect.
    ///
    /// ```
    /// use traitwire::{Executed, RpcError};
    ///
    /// // The last attempt was refused, but an earlier one got no answer. The error must speak for both.
    /// let last = RpcError::unavailable("connection refused").not_executed();
    /// assert_eq!(last.maybe_executed().executed(), Executed::Unknown);
    /// ```
    #[must_use]
    pub fn maybe_executed(self) -> Self {
        self.with_executed(Some(Executed::Unknown))
    }

    /// Adds a JSON value to the details.
    ///
    /// ```
    /// use serde_json::json;
    /// use traitwire::RpcError;
    ///
    /// let error = RpcError::invalid_argument("the name is empty").with_detail(json!({ "field": "name" }));
    /// assert_eq!(error.details()[0]["field"], "name");
    /// ```
    #[must_use]
    pub fn with_detail(mut self, detail: Value) -> Self {
        self.inner.details.push(detail);
        self
    }

    /// Why the call failed, for a program.
    pub fn code(&self) -> Code {
        self.inner.code
    }

    /// Why the call failed, for a person.
    pub fn message(&self) -> &str {
        &self.inner.message
    }

    /// Whether the request may have taken effect. Requests of read-only methods never do.
    pub fn executed(&self) -> Executed {
        self.inner.executed.unwrap_or(Executed::No)
    }

    /// Whether this is the stored error of an earlier call or attempt with the same idempotency key. Nothing has run
    /// again, so it may no longer be true.
    pub fn is_replayed(&self) -> bool {
        self.inner.cause.0 == Cause::Replay
    }

    /// Marks the error as a stored one, if `is_replayed` says so.
    #[doc(hidden)]
    #[must_use]
    pub fn replayed_if(self, is_replayed: bool) -> Self {
        if is_replayed { self.with_cause(Cause::Replay) } else { self }
    }

    /// Whether this is the command's own outcome under the key of the call. It then speaks for all attempts.
    #[doc(hidden)]
    pub fn is_settled(&self) -> bool {
        matches!(self.inner.cause.0, Cause::Replay | Cause::Outcome)
    }

    /// Marks the error as such an outcome, if the call `has_key`.
    #[doc(hidden)]
    #[must_use]
    pub fn settled_if(self, has_key: bool) -> Self {
        if has_key && matches!(self.inner.cause.0, Cause::Other | Cause::Hidden) {
            self.with_cause(Cause::Outcome)
        } else {
            self
        }
    }

    /// Whether a TLS handshake was refused, so that another attempt will fail too unless a certificate changes.
    #[doc(hidden)]
    pub fn is_refused_handshake(&self) -> bool {
        self.code() == Code::Unavailable && handshake::is_refusal(self.message())
    }

    /// The details, without the one that says whether the request was executed.
    pub fn details(&self) -> &[Value] {
        &self.inner.details
    }

    /// Adds the detail `{"reason": reason}`, by which another process tells this error from others with its code.
    #[doc(hidden)]
    #[must_use]
    pub fn with_reason(self, reason: &str) -> Self {
        self.with_detail(json!({ "reason": reason }))
    }

    #[doc(hidden)]
    pub fn has_reason(&self, reason: &str) -> bool {
        self.inner.details.iter().any(|detail| detail["reason"] == reason)
    }

    /// Notes that a method has panicked, so that a check of its service reports that.
    #[doc(hidden)]
    #[must_use]
    pub fn for_panic(self) -> Self {
        self.with_cause(Cause::Panic)
    }

    #[must_use]
    pub(crate) fn with_cause(mut self, cause: Cause) -> Self {
        self.inner.cause = Uncompared(cause);
        self
    }

    pub(crate) fn cause(&self) -> Cause {
        self.inner.cause.0
    }

    /// The HTTP status of a response with this error.
    #[cfg(feature = "server")]
    pub(crate) fn http_status(&self) -> http::StatusCode {
        http::StatusCode::from_u16(self.inner.code.http_status()).expect("the table of codes holds valid statuses")
    }

    /// The message as it is sent.
    pub(crate) fn wire_message(&self) -> Cow<'_, str> {
        match &self.inner.message {
            long if long.len() > MESSAGE_BYTES_MAX => Cow::Owned(brief(long)),
            short => Cow::Borrowed(short),
        }
    }

    /// Sets whether the request may have taken effect; `None` for read-only methods.
    #[must_use]
    pub(crate) fn with_executed(mut self, executed: Option<Executed>) -> Self {
        self.inner.executed = executed;
        self
    }

    /// Adopts what `other` says about execution, because this error is sent in its place.
    #[must_use]
    pub(crate) fn with_executed_of(self, other: &Self) -> Self {
        let executed = other.inner.executed;
        self.with_executed(executed)
    }

    /// Adjusts what the error says about execution to `method`. A read-only method has no effect, so the statement is
    /// removed. For any other method, or an unknown one, it is kept, and a missing one becomes `Unknown`.
    #[must_use]
    pub(crate) fn for_method(self, method: Option<&MethodDescriptor>) -> Self {
        let executed = match method {
            Some(method) if method.is_read_only() => None,
            Some(_) | None => Some(self.inner.executed.unwrap_or(Executed::Unknown)),
        };
        self.with_executed(executed)
    }

    /// The envelope of a typed error whose type has no conversion into an `RpcError`.
    pub(crate) fn typed_error_envelope() -> Self {
        Self::new(Code::FailedPrecondition, "the method answered with an error of its own")
    }

    /// Adds the error of a method with an error type of its own, as JSON.
    pub(crate) fn with_typed_error(mut self, json: String) -> serde_json::Result<Self> {
        let typed: Value = serde_json::from_str(&json)?;
        // A `Value` rounds integers of more than 64 bits, so the text is kept as well if it may have one.
        self.inner.exact = if is_rounded(&typed) { Some(json) } else { None };
        // It goes first, because this error may already hold the typed error of another method.
        self.inner.details.insert(0, json!({ TYPED_ERROR: typed }));
        Ok(self)
    }

    /// The error of a method with an error type of its own, if this error holds one.
    pub(crate) fn typed_error(&self) -> Option<&Value> {
        self.inner.details.iter().find_map(|detail| detail.get(TYPED_ERROR))
    }

    /// The JSON of the typed error, with all digits of its integers.
    #[cfg(any(feature = "cli", feature = "testing", all(feature = "server", feature = "documents")))]
    pub(crate) fn typed_json(&self) -> Option<String> {
        match &self.inner.exact {
            Some(exact) => Some(exact.clone()),
            None => self.typed_error().map(Value::to_string),
        }
    }

    /// Decodes the method's own error inside this one as an `E`; `None` if there is none, or if it does not fit.
    #[cold]
    pub(crate) fn typed_as<E: DeserializeOwned>(&self) -> Option<E> {
        let typed = self.typed_error()?;
        // In this scope, an `RpcError` inside `E` promises no more about execution than this error does.
        embedded::decode(self, || {
            // `exact` is the original text. It is kept only if `typed`, a `Value`, may have rounded a large integer.
            if let Some(exact) = &self.inner.exact
                && let Ok(error) = serde_json::from_str(exact)
            {
                return Some(error);
            }
            serde_json::from_str(&typed.to_string()).ok()
        })
    }
}

/// Whether a value has a number that may have been an integer of more than 64 bits.
///
/// A [`Value`] holds integers from -2^63 to 2^64 - 1, and rounds any other to a float of at least 2^63 in magnitude.
fn is_rounded(value: &Value) -> bool {
    match value {
        Value::Number(number) => number.is_f64() && number.as_f64().is_some_and(|float| float.abs() >= 2_f64.powi(63)),
        Value::Array(items) => items.iter().any(is_rounded),
        Value::Object(fields) => fields.values().any(is_rounded),
        Value::Null | Value::Bool(_) | Value::String(_) => false,
    }
}

impl fmt::Display for RpcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.inner.code, self.inner.message)
    }
}

impl fmt::Debug for RpcError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("RpcError");
        fields.field("code", &self.code()).field("message", &self.message()).field("executed", &self.executed());
        if !self.details().is_empty() {
            fields.field("details", &self.details());
        }
        fields.finish()
    }
}

impl std::error::Error for RpcError {}
