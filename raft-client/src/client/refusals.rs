//! What a call does after answers that are not a node's own, and the budget of a client for such retries.
//!
//! The Python and TypeScript clients have the same rule. A node's own refusals cost nothing, so elections stay fast.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;
use traitwire::sync::Mutex;
use traitwire::{Code, Executed, Refusal, RpcError};

use super::endpoint::Endpoint;

/// How many retries a client makes at once after refusals, and how soon it gets another if those were refused too.
const RETRIES_MAX: u32 = 5;
const REFILL_TIME: Duration = Duration::from_secs(2);

/// All calls of a client share it. A retry that gets through gives its share back, so an outage ends for all soon.
#[derive(Debug)]
pub(super) struct Budget {
    /// When it has all retries again. Each retry moves that by [`REFILL_TIME`].
    full_at: Mutex<Instant>,
}

impl Budget {
    pub(super) fn new() -> Self {
        Self { full_at: Mutex::new(Instant::now()) }
    }

    fn take(&self, now: Instant) -> bool {
        let mut full_at = self.full_at.lock();
        let later = now.max(*full_at) + REFILL_TIME;
        if later > now + RETRIES_MAX * REFILL_TIME {
            return false;
        }
        *full_at = later;
        true
    }

    fn give_back(&self) {
        let mut full_at = self.full_at.lock();
        *full_at = full_at.checked_sub(REFILL_TIME).unwrap_or(*full_at);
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
            self.budget.give_back();
        }
        self.share = Share::NotNeeded;
    }

    pub(super) fn note(&mut self, endpoint: &Arc<Endpoint>, refusal: Refusal, error: RpcError) {
        if refusal == Refusal::Busy {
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
    async fn a_budget_has_five_retries_and_then_one_for_each_that_gets_through_or_each_two_seconds() {
        let budget = Budget::new();
        let start = Instant::now();
        let retries = |second| (0..100).filter(|_| budget.take(start + Duration::from_secs(second))).count();
        assert_eq!([0, 1, 2, 6].map(retries), [5, 0, 1, 2]);
        budget.give_back();
        assert_eq!([6, 600].map(retries), [1, 5]);
    }
}
