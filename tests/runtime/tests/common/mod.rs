//! What the tests of the runtime share.

use std::time::Duration;

/// How long anything may take before a test fails instead of hanging.
const PATIENCE: Duration = Duration::from_secs(60);

/// Waits for a future. If it takes longer than anything in a test should, the test fails and names the place that
/// waited.
#[track_caller]
pub(crate) fn soon<T>(future: impl Future<Output = T>) -> impl Future<Output = T> {
    let place = std::panic::Location::caller();
    async move {
        let result = tokio::time::timeout(PATIENCE, future).await;
        result.unwrap_or_else(|_| panic!("{place} has waited for {PATIENCE:?}"))
    }
}
