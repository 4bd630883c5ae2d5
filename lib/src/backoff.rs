//! How long to wait between attempts.

use std::time::Duration;

/// After this many doublings a delay has long reached any maximum.
const DOUBLINGS_MAX: u32 = 20;

/// Exponential backoff with jitter: each delay is up to twice as long as the one before it, and partly random.
///
/// The random part keeps clients that failed together, because a server went away, from all coming back in the same
/// instant.
///
/// ```
/// use std::time::Duration;
///
/// use traitwire::Backoff;
///
/// let backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(100)).jitter(0.5);
/// for (retry, bound_ms) in [(0, 10), (1, 20), (2, 40), (3, 80), (4, 100), (5, 100)] {
///     let bound = Duration::from_millis(bound_ms);
///     let delay = backoff.delay(retry);
///     assert!(bound / 2 <= delay && delay <= bound);
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    jitter: f64,
}

impl Backoff {
    /// Creates a backoff whose upper bound starts at `initial` and grows to `max`. Each delay is entirely random ("full
    /// jitter"); [`Backoff::jitter`] changes that.
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max, jitter: 1.0 }
    }

    /// Sets the share of each delay that is random, from 0 (none of it) to 1 (all of it).
    #[must_use]
    pub const fn jitter(mut self, share: f64) -> Self {
        self.jitter = share;
        self
    }

    /// The delay before a retry. The first retry has the number 0.
    pub fn delay(&self, retry: u32) -> Duration {
        let bound = self.initial.saturating_mul(1 << retry.min(DOUBLINGS_MAX)).min(self.max);
        // With a jitter of 0.25, the delay is between 75 % and 100 % of the bound.
        let fixed_share = 1.0 - self.jitter;
        let random_share = self.jitter * fastrand::f64();
        bound.mul_f64(fixed_share + random_share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_and_stay_within_their_bounds() {
        let initial = Duration::from_millis(10);
        let max = Duration::from_millis(500);
        let backoff = Backoff::new(initial, max);
        for retry in 0..40 {
            assert!(backoff.delay(retry) <= max);
        }
        assert!(backoff.delay(0) <= initial);
        let fixed = backoff.jitter(0.0);
        assert_eq!([0, 1, 5, 6, u32::MAX].map(|retry| fixed.delay(retry).as_millis()), [10, 20, 320, 500, 500]);
    }
}
