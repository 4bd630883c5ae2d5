//! The functions of all tasks of a node, and how one of them is called: where, within which time, and what is counted.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tracing::{Instrument, Span};
use traitwire::CallContext;
use traitwire::log::{Excerpt, brief};
use traitwire::sync::Mutex;

use super::task::{Attempted, Task, TaskFunction, TaskType};
use super::worker_threads::{ThreadShare, WorkerThreads, is_clock_paused};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// The functions of all tasks of a state machine. Clones share them.
#[doc(hidden)]
pub struct Worker(AssertUnwindSafe<Arc<[WorkedTask]>>);

impl Worker {
    /// Takes each task with its function.
    pub fn new(tasks: impl IntoIterator<Item = (TaskType, TaskFunction)>) -> Self {
        let threads = Arc::new(WorkerThreads::default());
        let worked = |(declared, function): (TaskType, TaskFunction)| WorkedTask {
            declared,
            function: Arc::new(function),
            threads: ThreadShare::new(threads.clone()),
            attempt_counts: Default::default(),
            panic_count: AtomicU64::new(0),
            failures: Mutex::new(None),
        };
        Self(AssertUnwindSafe(tasks.into_iter().map(worked).collect()))
    }

    pub(crate) fn tasks(&self) -> &[WorkedTask] {
        &self.0
    }
}

impl Clone for Worker {
    fn clone(&self) -> Self {
        Self(AssertUnwindSafe(self.0.clone()))
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.tasks().iter().map(|task| task.declared.method.name)).finish()
    }
}

/// Where the functions of a worker run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Executor {
    /// On the worker's own threads, as in a node.
    OwnThreads,
    /// On the caller's runtime, which keeps a test deterministic.
    Caller,
}

/// A task with its function.
pub(crate) struct WorkedTask {
    pub(crate) declared: TaskType,
    function: Arc<TaskFunction>,
    threads: ThreadShare,
    /// The attempts of this process, in the order of [`ATTEMPT_RESULTS`].
    pub(crate) attempt_counts: [AtomicU64; 3],
    pub(crate) panic_count: AtomicU64,
    /// `None` if the last of them has not failed.
    pub(crate) failures: Mutex<Option<Failures>>,
}

/// Attempts of any tasks of one method, which have failed one after the other.
pub(crate) struct Failures {
    first_at: Instant,
    /// From the first to the last.
    pub(crate) time: Duration,
    pub(crate) last_error: String,
}

/// How metrics and spans name the ends of an attempt.
pub(crate) const ATTEMPT_RESULTS: [&str; 3] = ["ok", "error", "failed"];

/// How a call of a function has ended.
enum Called {
    Returned(Attempted),
    Panicked,
    TimedOut,
}

impl WorkedTask {
    /// Calls the function once, within its timeout.
    pub(crate) async fn attempt(&self, task: Task, arguments: &str, executor: Executor) -> Attempted {
        let span = tracing::info_span!(
            "task",
            method = self.declared.method.name,
            key = %Excerpt(task.key()),
            attempt = task.attempt(),
            result = tracing::field::Empty,
        );
        let limit = self.timeout();
        let call = call(self.function.clone(), task, arguments.to_owned(), limit, span.clone());
        // Other threads would go by the real clock, while a paused one skips to the timeout.
        let called = if executor == Executor::Caller || is_clock_paused() {
            timeout(limit, call).await.unwrap_or(Called::TimedOut)
        } else {
            self.call_on_own_threads(call).await
        };
        let attempted = match called {
            Called::Returned(attempted) => attempted,
            Called::Panicked => {
                self.panic_count.fetch_add(1, Ordering::Relaxed);
                Attempted::failed("it has panicked")
            }
            Called::TimedOut => Attempted::failed(format!("it has not ended within {limit:?}")),
        };
        let place = match &attempted {
            Attempted::Succeeded(outcome) if outcome.is_ok() || self.declared.then.is_none() => 0,
            Attempted::Refused(Ok(_)) => 1,
            Attempted::Succeeded(_) | Attempted::Refused(_) | Attempted::Failed { .. } | Attempted::GivenUp(_) => 2,
        };
        self.attempt_counts[place].fetch_add(1, Ordering::Relaxed);
        span.record("result", ATTEMPT_RESULTS[place]);
        match &attempted {
            Attempted::Failed { error, .. } => self.note_failure(error),
            Attempted::Succeeded(_) | Attempted::Refused(_) | Attempted::GivenUp(_) => *self.failures.lock() = None,
        }
        attempted
    }

    fn timeout(&self) -> Duration {
        self.declared.method.timeout_ms.map_or(DEFAULT_TIMEOUT, Duration::from_millis)
    }

    /// The timeout runs on the caller's runtime, so it fires although the function blocks.
    async fn call_on_own_threads(&self, call: impl Future<Output = Called> + Send + 'static) -> Called {
        let (begin, mut began) = oneshot::channel();
        let call = async move {
            // If nobody waits for this any more, the call is about to be dropped.
            let _ = begin.send(());
            call.await
        };
        let mut running = match self.threads.spawn(Box::pin(call)) {
            Ok(running) => running,
            Err(error) => return Called::Returned(Attempted::failed(format!("it has got no thread: {error}"))),
        };
        // The time counts from the first poll, so a task that waits for a thread uses up no attempts.
        while timeout(self.timeout(), &mut began).await.is_err() {
            self.note_failure("earlier attempts still block the worker's threads");
        }
        match timeout(self.timeout(), running.join_next()).await {
            Ok(Some(Ok(Some(called)))) => called,
            Ok(_) => Called::Panicked,
            Err(_) => Called::TimedOut,
        }
    }

    fn note_failure(&self, error: &str) {
        let mut failures = self.failures.lock();
        let first_at = failures.as_ref().map_or_else(Instant::now, |earlier| earlier.first_at);
        *failures = Some(Failures { first_at, time: first_at.elapsed(), last_error: brief(error) });
    }
}

/// Calls a function like a handler whose caller waits for `limit`, so that its own calls inherit that deadline.
async fn call(function: Arc<TaskFunction>, task: Task, arguments: String, limit: Duration, span: Span) -> Called {
    let mut context = CallContext::default();
    context.deadline = Instant::now().checked_add(limit);
    // The call is inside the future, so that a panic in it is caught too.
    let caught = AssertUnwindSafe(async { function(task, &arguments).await }).catch_unwind();
    context.scope(caught).instrument(span).await.map_or(Called::Panicked, Called::Returned)
}
