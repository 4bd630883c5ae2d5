//! When a client retries a call by itself: only if the method allows it, later each time, and never so often that the
//! retries become the load.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use traitwire_schema::{Idempotency, MethodDescriptor};

use crate::backoff::Backoff;
use crate::error::{Code, RpcError};

/// How a client retries calls that fail because the server is unavailable.
///
/// Only methods declared `read_only` or `idempotent` are ever retried. A method that declares `retry = n` is retried
/// up to `n` times whatever these settings of a client say. [`CallOptions::retry`](crate::CallOptions::retry)
/// overrides both for single calls.
///
/// ```
/// use std::time::Duration;
///
/// use traitwire::{Backoff, Retry, RpcClient};
///
/// let backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// let patient = RpcClient::builder("http://127.0.0.1:7101").retry(Retry { max_retries: 5, backoff }).build();
/// // For callers that decide themselves what to send again:
/// let careful = RpcClient::builder("http://127.0.0.1:7101").retry(Retry::only_declared()).build();
/// ```
#[derive(Clone, Debug)]
pub struct Retry {
    /// How often a call is retried if its method does not declare a number. 2 by default.
    pub max_retries: u32,
    /// The delays between attempts. By default, their upper bound starts at 10 ms and grows to 500 ms.
    pub backoff: Backoff,
}

impl Default for Retry {
    fn default() -> Self {
        Self { max_retries: 2, backoff: Backoff::new(Duration::from_millis(10), Duration::from_millis(500)) }
    }
}

impl Retry {
    /// No retries, except for methods that declare `retry = n`.
    pub fn only_declared() -> Self {
        Self { max_retries: 0, ..Self::default() }
    }

    /// Whether the same call may succeed a moment later.
    ///
    /// `resource_exhausted` does not count, because a retry adds to the load that caused it. After `deadline_exceeded`,
    /// no time is left for another attempt.
    pub(crate) fn is_retryable(error: &RpcError) -> bool {
        error.code() == Code::Unavailable
    }
}

/// How often a call of `method` is sent at most, if it may be retried `retries` times.
pub(crate) fn max_attempts(method: &MethodDescriptor, retries: u32) -> u32 {
    match method.idempotency {
        Idempotency::None => 1,
        Idempotency::Idempotent | Idempotency::ReadOnly => retries.saturating_add(1),
    }
}

/// What a retry costs, in calls that have succeeded.
const RETRY_COST: u32 = 10;

/// The most that a budget saves up: enough for a burst of 100 retries.
const BUDGET_MAX: u32 = 1_000;

/// Allows one retry for every ten retryable calls that succeed, and a burst of a hundred to begin with.
///
/// When a server is overloaded, every call fails and every client retries. Without a budget, the retries would multiply
/// the load at the very moment when the server can bear it least.
#[derive(Debug)]
pub(crate) struct RetryBudget(AtomicU32);

impl Default for RetryBudget {
    fn default() -> Self {
        Self(AtomicU32::new(BUDGET_MAX))
    }
}

impl RetryBudget {
    /// Earns a tenth of a retry.
    pub(crate) fn on_success(&self) {
        if self.0.load(Ordering::Relaxed) < BUDGET_MAX {
            // Concurrent calls may exceed the maximum by a few. The budget limits load; nothing relies on an exact
            // count.
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Pays for one retry; `false` if the budget does not allow it.
    pub(crate) fn try_spend(&self) -> bool {
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(RETRY_COST)).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_limits_retries_to_a_tenth_of_the_successes() {
        let budget = RetryBudget::default();
        let burst = (0..1_000).filter(|_| budget.try_spend()).count();
        assert_eq!(burst, 100);
        for _ in 0..50 {
            budget.on_success();
        }
        assert_eq!((0..1_000).filter(|_| budget.try_spend()).count(), 5);
    }
}
