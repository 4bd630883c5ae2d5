//! Repeated calls: how long, with which pauses, and why a client gives up.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::Instant;
use traitwire::{Backoff, Bytes, Code, Executed, RpcError, RpcResult};

use crate::services::rsm::ReplyErr;

/// The pauses between attempts. A client notices that a server is back within the longest one.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), PAUSE_MAX).jitter(0.5);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The time that must be left to repeat a call for which there was no room. An attempt that the deadline cuts short
/// would turn that refusal into an unknown outcome.
pub const REFUSAL_TIME: Duration = Duration::from_millis(100);

/// A call that waits for the budget looks at it at least this often. That sends nothing, so the pause does not grow.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// A call ends once every attempt for this long was refused in its TLS handshake. By then it has tried several nodes.
const REFUSED_HANDSHAKES_TIME: Duration = Duration::from_millis(400);

/// How often a command with an idempotency key is repeated. The limit ends a call that has no deadline.
const KEYED_REPEATS_MAX: usize = 16;

/// How long a call is repeated while it gets no answer.
pub trait Deadline: Copy + Send {
    /// The error of a call that has no answer at the deadline.
    type Missed: Send;

    /// The deadline, if there is one.
    fn at(self) -> Option<Instant>;

    /// Ends the call with `error` if the next attempt, at `next`, would come too late.
    fn check(self, next: Instant, error: RpcError) -> Result<(), Self::Missed>;
}

/// No deadline: such a call cannot fail for want of an answer.
#[derive(Clone, Copy, Debug)]
pub struct Never;

impl Deadline for Never {
    type Missed = Infallible;

    fn at(self) -> Option<Instant> {
        None
    }

    fn check(self, _: Instant, _: RpcError) -> Result<(), Infallible> {
        Ok(())
    }
}

/// `None` stands for a deadline that is too far away to be represented.
impl Deadline for Option<Instant> {
    type Missed = RpcError;

    fn at(self) -> Self {
        self
    }

    fn check(self, next: Instant, error: RpcError) -> Result<(), RpcError> {
        if self.is_some_and(|end| next >= end) { Err(error) } else { Ok(()) }
    }
}

/// Why a call is not repeated any more. The deadline decides whether `Missed` can happen.
#[derive(Debug)]
pub enum GivenUp<Missed> {
    /// Every server refuses the call, so that no further attempt can help.
    Invalid(RpcError),
    /// The deadline has passed.
    Missed(Missed),
}

impl From<GivenUp<Self>> for RpcError {
    fn from(given_up: GivenUp<Self>) -> Self {
        match given_up {
            GivenUp::Invalid(error) | GivenUp::Missed(error) => error,
        }
    }
}

/// Ends a call at `end`.
pub async fn within<T, E: From<RpcError>>(
    end: Option<Instant>,
    call: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    match end {
        None => call.await,
        Some(end) => match tokio::time::timeout_at(end, call).await {
            Ok(result) => result,
            Err(_) => Err(RpcError::deadline_exceeded("no answer in time").into()),
        },
    }
}

/// Waits before a call asks the budget again, or ends it with `error` if that would be too late.
pub(super) async fn before_next_look<D: Deadline>(error: RpcError, deadline: D) -> Result<(), GivenUp<D::Missed>> {
    let pause = LOOK_INTERVAL.mul_f64(0.5 + fastrand::f64() / 2.0);
    deadline.check(Instant::now() + pause, error).map_err(GivenUp::Missed)?;
    tokio::time::sleep(pause).await;
    Ok(())
}

/// Pauses between attempts: each one longer than the last, and randomized, so that clients do not return all at once.
#[derive(Debug, Default)]
pub struct Pause {
    attempts: u32,
    /// The time that must be left for another attempt.
    least: Duration,
    /// Since when all attempts were refused in their handshakes.
    refused_since: Option<Instant>,
}

impl Pause {
    /// Pauses between calls that are retried at a lower level too. That level gives up once its next pause would pass
    /// the deadline. So this one also gives up if less than the longest pause is left.
    pub fn after_others() -> Self {
        Self { least: PAUSE_MAX, ..Self::default() }
    }

    /// Waits before the next attempt, or ends the call if that cannot help or comes too late.
    pub async fn before_another<D: Deadline>(
        &mut self,
        error: RpcError,
        deadline: D,
    ) -> Result<(), GivenUp<D::Missed>> {
        // A node's own `Retry-After` is always a second, and it mostly has room again much sooner.
        let is_busy_node = error.code() == Code::ResourceExhausted && error.refusal().is_none();
        let asked = if is_busy_node { Duration::ZERO } else { error.retry_after() };
        self.at_least(asked, error, deadline).await
    }

    /// The same, if a proxy has asked to wait for `asked`.
    pub(super) async fn at_least<D: Deadline>(
        &mut self,
        asked: Duration,
        error: RpcError,
        deadline: D,
    ) -> Result<(), GivenUp<D::Missed>> {
        if is_permanent(error.code()) {
            return Err(GivenUp::Invalid(error));
        }
        let refused_for = self.note_handshake(&error);
        // A call without a deadline cannot fail, and waits until an operator has acted.
        if refused_for >= REFUSED_HANDSHAKES_TIME
            && let Some(end) = deadline.at()
        {
            deadline.check(end, error.clone()).map_err(GivenUp::Missed)?;
        }
        // The jitter comes on top, or all calls that were refused together would return together.
        let pause = asked + BACKOFF.delay(self.attempts);
        self.attempts += 1;
        // After a refusal for lack of room, the next attempt needs time to finish. If the deadline cut it short, the
        // clear refusal would become an unknown outcome.
        let attempt_time = if error.code() == Code::ResourceExhausted { REFUSAL_TIME } else { Duration::ZERO };
        // `least` is zero unless a lower level retries too, and needs time for a pause of its own.
        let time_needed = pause.max(self.least) + attempt_time;
        // This gives up with `error` if less than `time_needed` is left.
        deadline.check(Instant::now() + time_needed, error).map_err(GivenUp::Missed)?;
        Box::pin(tokio::time::sleep(pause)).await;
        Ok(())
    }

    /// Notes the error of an attempt, and returns for how long all handshakes have been refused.
    fn note_handshake(&mut self, error: &RpcError) -> Duration {
        if !error.is_refused_handshake() {
            self.refused_since = None;
            return Duration::ZERO;
        }
        self.refused_since.get_or_insert_with(Instant::now).elapsed()
    }
}

/// Whether every node would refuse the call in the same way, so that another attempt cannot help.
fn is_permanent(code: Code) -> bool {
    matches!(
        code,
        Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::NotFound
            | Code::PermissionDenied
            | Code::Unauthenticated
    )
}

/// Sends a command with an idempotency key, and repeats it while its outcome is unknown: until the deadline, and at
/// most `KEYED_REPEATS_MAX` times.
pub(super) async fn repeat_with_key<F: Future<Output = RpcResult<Bytes>>>(
    deadline: Option<Instant>,
    submit: impl Fn() -> F,
) -> RpcResult<Bytes> {
    // `submit` has retries of its own, which these pauses allow for.
    let mut pause = Pause::after_others();
    let mut result = submit().await;
    for _ in 0..KEYED_REPEATS_MAX {
        match result {
            Err(ref error) if error.is_settled() => break,
            Err(error) if error.code() == Code::Unavailable && error.executed() == Executed::Unknown => {
                pause.before_another(error, deadline).await?;
            }
            _ => break,
        }
        // Whatever the error of this copy says, an earlier one may have taken effect, unless this is the outcome.
        result = submit().await.map_err(|error| if error.is_settled() { error } else { error.maybe_executed() });
    }
    result
}

/// Separates a node's temporary failure (the outer error) from the result of the call.
pub(super) fn split_node_failure(replied: RpcResult<Bytes>) -> Result<RpcResult<Bytes>, ReplyErr> {
    match replied {
        Err(error) if error.is_settled() => Ok(Err(error)),
        // The answer of a proxy concerns only its URL. A 404 may come from a server that lacks the method.
        Err(error) if error.refusal().is_some() && error.code() != Code::Unimplemented => Err(error.into()),
        Err(error) if matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted) => {
            Err(error.into())
        }
        replied => Ok(replied),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_call_ends_soon_if_all_its_handshakes_are_refused() {
        let refused = RpcError::unavailable("invalid peer certificate: UnknownIssuer");
        let down = RpcError::unavailable("connection refused");
        for (errors, expected_seconds) in [([&refused, &refused], 0), ([&refused, &down], 9)] {
            let began = Instant::now();
            let mut pause = Pause::default();
            for error in errors.into_iter().cycle() {
                if pause.before_another(error.clone(), Some(began + Duration::from_secs(10))).await.is_err() {
                    break;
                }
            }
            assert_eq!(began.elapsed().as_secs(), expected_seconds);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_without_room_is_repeated_only_while_its_refusal_can_arrive() {
        for seed in 0..50 {
            fastrand::seed(seed);
            let mut pause = Pause::default();
            let end = Instant::now() + Duration::from_secs(1);
            while pause.before_another(RpcError::resource_exhausted("full"), Some(end)).await.is_ok() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            assert!((end - 2 * PAUSE_MAX..end).contains(&Instant::now()), "seed {seed}");
        }
    }
}
