//! `--timeout` for commands that may take long, and so have no limit by default.

use std::time::Duration;

use tokio::time::Instant;
use traitwire::{RpcError, RpcResult};

use super::arguments::seconds;
use super::failure::Failure;

#[derive(clap::Args)]
#[command(about = None, long_about = None)]
pub(super) struct Timeout {
    /// Give up on the cluster after this time, such as 5, 0.5 or 10m. It counts for the whole command, with all
    /// attempts.
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    timeout: Option<Duration>,
}

/// The end of a [`Timeout`] that has started. The default has none.
#[derive(Clone, Copy, Default)]
pub(super) struct Deadline(Option<Started>);

#[derive(Clone, Copy)]
struct Started {
    at: Instant,
    timeout: Duration,
}

impl Timeout {
    pub(super) fn start(&self) -> Deadline {
        Deadline(self.timeout.map(|timeout| Started { at: Instant::now(), timeout }))
    }
}

impl Deadline {
    /// Drops the work at the deadline, with the error `deadline_exceeded`.
    pub(super) async fn limit_call<T>(self, work: impl Future<Output = T>) -> RpcResult<T> {
        let Some(Started { at, timeout }) = self.0 else { return Ok(work.await) };
        let late = || RpcError::deadline_exceeded(format!("not done within the --timeout of {timeout:?}"));
        // `tokio::time::timeout` lets work that is ready succeed, so a fast stream would outlast any deadline.
        let left = timeout.checked_sub(at.elapsed()).ok_or_else(late)?;
        tokio::time::timeout(left, work).await.map_err(|_| late())
    }

    /// The same for a step of a command.
    pub(super) async fn limit<T>(self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let late = |error: RpcError| Failure::new(error.message()).with("code", error.code().as_str());
        self.limit_call(work).await.map_err(late)?
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_steps_share_the_time() {
        let deadline = Timeout { timeout: Some(Duration::from_secs(5)) }.start();
        let started = Instant::now();
        deadline.limit_call(tokio::time::sleep(Duration::from_secs(3))).await.unwrap();
        deadline.limit_call(pending::<()>()).await.unwrap_err();
        assert_eq!(started.elapsed().as_secs(), 5);
        tokio::time::advance(Duration::from_secs(1)).await;
        deadline.limit_call(ready(())).await.unwrap_err();
    }
}
