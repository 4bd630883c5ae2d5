//! Waits with a bound. When the bound is exceeded, the message says what the test waited for.

use std::panic::Location;
use std::time::{Duration, Instant};

pub use crate::promised;

/// How often [`until`] polls. This adds little to a wait, and leaves the CPU to the processes under test.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a step of a test may take if it has no bound of its own. It only keeps a test from hanging, so it is
/// generous enough for a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// The prefix of a panic's message when the system under test has broken a promise.
pub const BROKEN_PROMISE: &str = "broken promise: ";

/// Asserts what the system under test promises. The prefix of the message distinguishes this from an assertion about
/// the test itself: a run that goes on for hours must report which of the two has failed.
#[macro_export]
macro_rules! promised {
    ($kept:expr, $($what:tt)+) => {
        assert!($kept, "{}{}", $crate::wait::BROKEN_PROMISE, format_args!($($what)+))
    };
}

/// Returns the output of `future`.
///
/// # Panics
/// If that takes longer than `bound`. The message says that the caller waited for `what`.
// These functions are not `async fn`, on which `track_caller` has no effect.
#[track_caller]
pub fn within<T>(bound: Duration, what: impl Into<String>, future: impl Future<Output = T>) -> impl Future<Output = T> {
    let caller = Location::caller();
    let what = what.into();
    async move {
        let result = tokio::time::timeout(bound, future).await;
        promised!(result.is_ok(), "{caller} waited {bound:?} for {what}");
        result.expect("it was just asserted")
    }
}

/// Returns the output of `future`.
///
/// # Panics
/// If that takes longer than [`PATIENCE`]. The message says where the caller waited.
#[track_caller]
pub fn soon<T>(future: impl Future<Output = T>) -> impl Future<Output = T> {
    within(PATIENCE, "this to finish", future)
}

/// Calls `poll` repeatedly until it returns a value.
///
/// # Panics
/// If that takes longer than `bound`. The message says that the caller waited for `what`.
#[track_caller]
pub fn until<T, L: Future<Output = Option<T>>>(
    bound: Duration,
    what: impl Into<String>,
    mut poll: impl FnMut() -> L,
) -> impl Future<Output = T> {
    let caller = Location::caller();
    let what = what.into();
    async move {
        let deadline = Instant::now() + bound;
        loop {
            if let Some(found) = poll().await {
                return found;
            }
            promised!(Instant::now() < deadline, "{caller} waited {bound:?} for {what}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
