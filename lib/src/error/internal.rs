//! Errors whose text is for the log of the server, and not for callers.

use std::error::Error;
use std::io;
use std::time::Duration;

use super::{Code, RpcError, RpcResult};
use crate::log::{LogThrottle, brief, with_causes};

/// How often such errors are logged. Callers may be able to cause any number of them.
const LOG_INTERVAL: Duration = Duration::from_millis(100);

type AnyError = Box<dyn Error + Send + Sync>;

/// Turns any error into an `internal` one that hides its text from callers. The text is logged on the server.
///
/// ```
/// use traitwire::{Code, OrInternal, RpcResult};
///
/// fn read_settings() -> RpcResult<u16> {
///     let port: u16 = "secret".parse().or_internal()?;
///     Ok(port)
/// }
///
/// let error = read_settings().unwrap_err();
/// assert_eq!(error.code(), Code::Internal);
/// assert!(!error.message().contains("invalid digit"));
/// ```
///
/// `?` does the same for [`std::io::Error`] and `Box<dyn Error + Send + Sync>`, without `or_internal`. So a handler can
/// leave its work to a function that returns such a box, in which `?` accepts every error.
pub trait OrInternal<T> {
    /// The value, or an `internal` error without the text of this one.
    fn or_internal(self) -> RpcResult<T>;
}

impl<T, E: Into<AnyError>> OrInternal<T> for Result<T, E> {
    fn or_internal(self) -> RpcResult<T> {
        self.map_err(|error| hide(&*error.into()))
    }
}

impl From<AnyError> for RpcError {
    fn from(error: AnyError) -> Self {
        hide(&*error)
    }
}

impl From<io::Error> for RpcError {
    fn from(error: io::Error) -> Self {
        hide(&error)
    }
}

/// Logs an error, and returns one for the caller that lacks its text.
#[cold]
fn hide(error: &(dyn Error + 'static)) -> RpcError {
    let hidden = log_and_hide(Code::Internal, || with_causes(error));
    if error.downcast_ref().is_some_and(tokio::task::JoinError::is_panic) { hidden.for_panic() } else { hidden }
}

/// Logs `text`, and returns an error with `code` whose message says nothing about it.
#[cold]
pub fn log_and_hide(code: Code, text: impl FnOnce() -> String) -> RpcError {
    // A static in a generic function exists once, so all hidden errors share this limit.
    static THROTTLE: LogThrottle = LogThrottle::new(LOG_INTERVAL);
    if let Some(suppressed) = THROTTLE.permit() {
        tracing::error!(suppressed, "a call failed: {}", brief(text()));
    }
    RpcError::new(code, "an internal error; see the server's log").with_cause(super::Cause::Hidden)
}
