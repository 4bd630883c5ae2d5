//! Waits with a bound. When the bound is exceeded, the message says what the test waited for.

use std::panic::Location;
use std::time::{Duration, Instant};

pub use crate::promised;

/// How often [`until`] looks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long anything in a test may take that has no bound of its own.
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
#[track_caller]
pub fn within<T>(bound: Duration, what: impl Into<String>, future: impl Future<Output = T>) -> impl Future<Output = T> {
    let (place, what) = (Location::caller(), what.into());
    async move {
        let result = tokio::time::timeout(bound, future).await;
        promised!(result.is_ok(), "{place} waited {bound:?} for {what}");
        result.expect("it was just asserted")
    }
}

/// Returns the output of `future`.
///
/// # Panics
/// If that takes longer than [`PATIENCE`]. The message says where the caller waited.
#[track_caller]
pub fn soon<T>(future: impl Future<Output = T>) -> impl Future<Output = T> {
    within(PATIENCE, "this to end", future)
}

/// Calls `look` repeatedly until it returns a value.
///
/// # Panics
/// If that takes longer than `bound`. The message says that the caller waited for `what`.
#[track_caller]
pub fn until<T, L: Future<Output = Option<T>>>(
    bound: Duration,
    what: impl Into<String>,
    mut look: impl FnMut() -> L,
) -> impl Future<Output = T> {
    let (place, what) = (Location::caller(), what.into());
    async move {
        let end = Instant::now() + bound;
        loop {
            if let Some(found) = look().await {
                return found;
            }
            promised!(Instant::now() < end, "{place} waited {bound:?} for {what}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
