//! Errors that are made from the answer of a proxy, or of some other server that is not Traitwire's.

use std::time::{Duration, SystemTime};

use http::{HeaderMap, StatusCode, header};

use super::RpcError;

/// A longer wait is taken for a mistake of the proxy.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);

/// What such an answer says about another attempt at the same URL.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refusal {
    /// No server is behind the proxy, which is like a refused connection.
    Down,
    /// A later attempt may pass, and adds to the load.
    Busy,
    /// The answer would be the same again.
    Final,
}

/// The part of an [`RpcError`] that tells it from the error of a server. It is not sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Foreign {
    refusal: Option<Refusal>,
    retry_after: Duration,
}

impl Refusal {
    fn of(status: StatusCode) -> Self {
        match status.as_u16() {
            502 | 504 => Self::Down,
            408 | 429 | 500.. => Self::Busy,
            _ => Self::Final,
        }
    }
}

/// The wait that a response asks for. The header has seconds, or a date.
fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let value = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let wait = match value.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(value).ok()?.duration_since(now).ok()?,
    };
    Some(wait.min(RETRY_AFTER_MAX))
}

impl Foreign {
    pub(crate) fn of(status: StatusCode, headers: &HeaderMap) -> Self {
        let retry_after = retry_after(headers, SystemTime::now()).unwrap_or_default();
        Self { refusal: Some(Refusal::of(status)), retry_after }
    }

    /// What is left if the answer turns out to be a server's own.
    pub(crate) fn without_refusal(self) -> Self {
        Self { refusal: None, ..self }
    }
}

impl RpcError {
    #[must_use]
    pub(crate) fn made_of(mut self, answer: Foreign) -> Self {
        self.inner.foreign.0 = answer;
        self
    }

    /// `None` unless the error is made from an answer that is not a server's own.
    #[doc(hidden)]
    pub fn refusal(&self) -> Option<Refusal> {
        self.inner.foreign.0.refusal
    }

    /// How long the answer has asked to wait, by its header `Retry-After`. Zero if it has not.
    pub fn retry_after(&self) -> Duration {
        self.inner.foreign.0.retry_after
    }

    /// Notes how long a provider has asked to wait. A task whose worker returns this error waits at least that long for
    /// its next attempt. A server does not send it to its callers.
    #[must_use]
    pub fn with_retry_after(mut self, wait: Duration) -> Self {
        self.inner.foreign.0.retry_after = wait;
        self
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn a_wait_is_seconds_or_a_date_and_has_a_bound() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(60);
        for (value, expected_s) in [
            ("5", Some(5)),
            ("Thu, 01 Jan 1970 00:01:07 GMT", Some(7)),
            ("Thu, 01 Jan 1970 00:00:07 GMT", None),
            ("18446744073709551615", Some(3_600)),
            ("-1", None),
            ("soon", None),
        ] {
            let headers = HeaderMap::from_iter([(header::RETRY_AFTER, HeaderValue::from_static(value))]);
            assert_eq!(retry_after(&headers, now), expected_s.map(Duration::from_secs), "{value}");
        }
    }
}
