//! What a call does after answers that are not a node's own, and the budget of a client for such retries.
//!
//! The Python and TypeScript clients have the same rule. A node's own refusals cost nothing, so elections stay fast.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;
use traitwire::sync::Mutex;
use traitwire::{Code, Executed, Refusal, RpcError};

use super::endpoint::Endpoint;

/// While all retries are refused, the time between two of them doubles from the first of these to the second. So a
/// client notices the end of a short outage soon, and adds little to a long one.
const PROBE_INTERVAL_MIN: Duration = Duration::from_millis(100);
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// After this long without a probe, the next refusal belongs to another outage.
const CALM_TIME: Duration = Duration::from_secs(10);

/// What a retry earns by getting through. The waiting calls then return in waves that double with each round trip, and
/// a proxy that limits the rate refuses at most two retries for each that it admits.
const SHARES_PER_ADMISSION: u32 = 2;

/// How many of the earned shares outlast a refusal.
const SHARES_KEPT_MAX: u32 = 5;

/// All calls of a client share it. A retry needs a share that another has earned, or else is the next *probe*.
#[derive(Debug)]
pub(super) struct Budget(Mutex<Allowance>);

#[derive(Debug)]
struct Allowance {
    shares: u32,
    next_probe_at: Instant,
    probe_interval: Duration,
}

impl Budget {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Allowance { shares: 0, next_probe_at: Instant::now(), probe_interval: PROBE_INTERVAL_MIN }))
    }

    fn take(&self, now: Instant) -> bool {
        let mut allowance = self.0.lock();
        if allowance.shares > 0 {
            allowance.shares -= 1;
            return true;
        }
        if now < allowance.next_probe_at {
            return false;
        }
        if now >= allowance.next_probe_at + CALM_TIME {
            allowance.probe_interval = PROBE_INTERVAL_MIN;
        }
        allowance.next_probe_at = now + allowance.probe_interval;
        allowance.probe_interval = PROBE_INTERVAL_MAX.min(2 * allowance.probe_interval);
        true
    }

    fn note_admission(&self) {
        let mut allowance = self.0.lock();
        allowance.shares = allowance.shares.saturating_add(SHARES_PER_ADMISSION);
    }

    fn note_refusal(&self) {
        let mut allowance = self.0.lock();
        allowance.shares = allowance.shares.min(SHARES_KEPT_MAX);
    }
}

/// From when a call may try a URL again. The later one is the greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reopening {
    At(Instant),
    Never,
}

/// What the budget has to do with the next or the current attempt.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Share {
    NotNeeded,
    Needed,
    Taken,
}

/// The refusals of one call.
#[derive(Debug)]
pub(super) struct Refusals {
    budget: Arc<Budget>,
    share: Share,
    reopenings: Vec<(Weak<Endpoint>, Reopening)>,
    /// That of the URL which comes next.
    next: Reopening,
    last: RpcError,
}

impl Refusals {
    pub(super) fn new(budget: Arc<Budget>, first: RpcError) -> Self {
        let next = Reopening::At(Instant::now());
        Self { budget, share: Share::NotNeeded, reopenings: Vec::new(), next, last: first }
    }

    /// Notes an attempt that a node has answered, or that got no answer at all.
    pub(super) fn note_admission(&mut self) {
        if self.share == Share::Taken {
            self.budget.note_admission();
        }
        self.share = Share::NotNeeded;
    }

    pub(super) fn note(&mut self, endpoint: &Arc<Endpoint>, refusal: Refusal, error: RpcError) {
        if refusal == Refusal::Busy {
            self.budget.note_refusal();
            self.share = Share::Needed;
        } else {
            self.note_admission();
        }
        let reopening = if refusal == Refusal::Final {
            Reopening::Never
        } else {
            Reopening::At(Instant::now() + error.retry_after())
        };
        self.reopenings.retain(|(other, _)| other.as_ptr() != Arc::as_ptr(endpoint));
        self.reopenings.push((Arc::downgrade(endpoint), reopening));
        self.last = error;
    }

    /// The endpoint for the next attempt: the first of those that may be tried soonest.
    pub(super) fn choose(&mut self, endpoints: Vec<Arc<Endpoint>>) -> Option<Arc<Endpoint>> {
        let now = Reopening::At(Instant::now());
        let reopening_of = |endpoint: &Arc<Endpoint>| {
            let noted = self.reopenings.iter().find(|(other, _)| other.as_ptr() == Arc::as_ptr(endpoint));
            noted.map_or(now, |(_, reopening)| now.max(*reopening))
        };
        let chosen = endpoints.into_iter().min_by_key(reopening_of)?;
        self.next = reopening_of(&chosen);
        Some(chosen)
    }

    /// How long the chosen URL has asked to wait.
    ///
    /// # Errors
    /// If each URL has given a final answer. `executed` speaks for all attempts. The code is one that nobody retries.
    pub(super) fn wait(&self, executed: Executed) -> Result<Duration, RpcError> {
        if let Reopening::At(time) = self.next {
            return Ok(time.saturating_duration_since(Instant::now()));
        }
        let code = match self.last.code() {
            code @ (Code::Unauthenticated | Code::PermissionDenied) => code,
            _ => Code::FailedPrecondition,
        };
        let error = RpcError::new(code, self.last.message());
        Err(if executed == Executed::No { error.not_executed() } else { error.maybe_executed() })
    }

    /// Whether the budget allows the next attempt.
    pub(super) fn may_retry_now(&mut self) -> bool {
        if self.share == Share::Needed && self.budget.take(Instant::now()) {
            self.share = Share::Taken;
        }
        self.share != Share::Needed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn probes_slow_down_and_each_retry_that_gets_through_allows_two_more() {
        let budget = Budget::new();
        let start = Instant::now();
        let retries = |ms| (0..100).filter(|_| budget.take(start + Duration::from_millis(ms))).count();
        let probes = |from, to| Vec::from_iter((from..to).step_by(100).filter(|ms| retries(*ms) == 1));
        assert_eq!(probes(0, 8_000), [0, 100, 300, 700, 1_500, 3_100, 5_100, 7_100]);
        (0..10).for_each(|_| budget.note_admission());
        assert_eq!(retries(8_000), 20);
        (0..10).for_each(|_| budget.note_admission());
        budget.note_refusal();
        assert_eq!(retries(8_000), 5);
        assert_eq!(probes(60_000, 60_500), [60_000, 60_100, 60_300]);
    }
}
