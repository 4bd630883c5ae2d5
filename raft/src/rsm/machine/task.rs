//! What a service declares about a task, the functions that do its work, and what becomes of an attempt.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};
use tracing::Instrument;
use traitwire::codegen::{Method, Status, encode_message, failed_call, failed_outcome};
use traitwire::log::{Excerpt, brief};
use traitwire::sync::Mutex;
use traitwire::{MethodDescriptor, RpcError, RpcResult};

use crate::rules;

/// The largest outcome of a task, as JSON. A larger one becomes the error `internal`.
pub const OUTCOME_BYTES_MAX: usize = 256 << 10;

/// With these defaults, a task outlasts an outage of about an hour.
const DEFAULT_ATTEMPTS: u32 = 20;
const DEFAULT_BACKOFF: Duration = Duration::from_secs(1);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_CONCURRENCY: u32 = 16;

/// The wait between two attempts doubles up to this.
const BACKOFF_MAX: Duration = Duration::from_secs(5 * 60);

/// One attempt of a task. The function of the task gets it.
#[derive(Clone, Debug)]
pub struct Task {
    key: String,
    attempt: u32,
}

impl Task {
    /// A first attempt, for a test that calls a function directly.
    pub fn new(key: impl Into<String>) -> Self {
        Self { key: key.into(), attempt: 1 }
    }

    pub(crate) fn with_attempt(self, attempt: u32) -> Self {
        Self { attempt, ..self }
    }

    /// The key that was given to `cx.task`. It is the same in every attempt, at every leader and after a restore, so
    /// send it as the idempotency key.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// One more than the failures that the log has. A number repeats after a change of the leader, so even attempt 1
    /// may find the work done.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }
}

/// What the function of a task has returned.
#[doc(hidden)]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Attempted {
    /// `Ok`, as the JSON of a `Result`. The error says why that cannot be an outcome.
    Succeeded(RpcResult<String>),
    /// The same for an error of the task's own type.
    Refused(RpcResult<String>),
    /// A failed call, a panic or a timeout. Another attempt may succeed.
    Failed(String),
}

impl Attempted {
    /// Sorts and encodes the result of a function.
    pub fn new<M: Method<INDEX>, const INDEX: usize>(
        method: &MethodDescriptor,
        status: Status<M::Error>,
        result: Result<M::Reply, M::Error>,
    ) -> Self {
        let Err(error) = result else { return Self::Succeeded(encode_outcome::<M, INDEX>(method, &result)) };
        match failed_call::<M, INDEX>(method, status, error) {
            Ok(failure) => Self::Failed(failure.to_string()),
            Err(own) => Self::Refused(encode_outcome::<M, INDEX>(method, &Err(own))),
        }
    }
}

fn encode_outcome<M: Method<INDEX>, const INDEX: usize>(
    method: &MethodDescriptor,
    result: &Result<M::Reply, M::Error>,
) -> RpcResult<String> {
    let json = encode_message(method, result)?;
    let name = method.name;
    if json.len() > OUTCOME_BYTES_MAX {
        let bytes = json.len();
        let message = format!("the outcome of `{name}` has {bytes} bytes, and the limit is {OUTCOME_BYTES_MAX}");
        return Err(RpcError::internal(message));
    }
    // Every node would exit at a `then` whose arguments it cannot read. Those hold the outcome one level deeper.
    match serde_json::from_str::<[Result<M::Reply, M::Error>; 1]>(&format!("[{json}]")) {
        Ok(_) => Ok(json),
        Err(error) => {
            Err(RpcError::internal(format!("the outcome of `{name}` cannot be read back: {}", brief(&error))))
        }
    }
}

/// What becomes of a task after an attempt. The leader decides that, so a log replays alike whatever a later release
/// declares. Entries hold this, so the names are stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum Verdict {
    /// It has succeeded, and has no `then`.
    Done,
    /// It becomes a timer that is due at once, and calls `method` with its arguments and this JSON.
    Then {
        method: String,
        outcome: String,
    },
    Retry {
        wait_ms: u64,
        error: String,
    },
    /// No method takes its error, so it waits for an operator.
    Fail {
        error: String,
    },
}

/// The declaration of a task.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct TaskType {
    pub method: &'static MethodDescriptor,
    pub then: Option<&'static MethodDescriptor>,
    pub attempts: u32,
    pub backoff: Duration,
    pub concurrency: u32,
    /// Takes the JSON of a `Result` as what a function has returned. `None` if it does not fit the types.
    pub read_result: fn(&MethodDescriptor, &str) -> Option<Attempted>,
}

impl TaskType {
    /// A task with the default options.
    pub fn new<M: Method<INDEX>, const INDEX: usize>(method: &'static MethodDescriptor) -> Self {
        Self {
            method,
            then: None,
            attempts: DEFAULT_ATTEMPTS,
            backoff: DEFAULT_BACKOFF,
            concurrency: DEFAULT_CONCURRENCY,
            read_result: |method, json| {
                let result = serde_json::from_str(json).ok()?;
                Some(Attempted::new::<M, INDEX>(method, |_| None, result))
            },
        }
    }

    /// The wire names of the task and of its `then`.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        std::iter::once(self.method).chain(self.then).map(|method| method.name)
    }

    /// Decides about a task whose attempt with this number has ended. `jitter` is a random number from 0 to 1.
    pub(crate) fn verdict(&self, attempted: Attempted, attempt: u32, jitter: f64) -> Verdict {
        let outcome = match attempted {
            Attempted::Succeeded(_) if self.then.is_none() => return Verdict::Done,
            Attempted::Succeeded(outcome) | Attempted::Refused(outcome) => outcome,
            Attempted::Failed(error) if attempt < self.attempts => {
                let wait_ms = self.wait_after(attempt, jitter).as_millis() as u64;
                return Verdict::Retry { wait_ms, error: brief(&error) };
            }
            Attempted::Failed(error) => Err(self.given_up(&error)),
        };
        match (self.then, outcome) {
            (Some(then), outcome) => {
                Verdict::Then { method: then.name.to_owned(), outcome: outcome.unwrap_or_else(unknown_outcome) }
            }
            (None, Ok(json)) => Verdict::Fail { error: brief(&json) },
            (None, Err(error)) => Verdict::Fail { error: error.to_string() },
        }
    }

    /// The error after the last attempt, which has failed with `error`.
    pub fn given_up(&self, error: &str) -> RpcError {
        let message = format!("`{}` has used its {} attempts: {}", self.method.name, self.attempts, brief(error));
        RpcError::unavailable(message).with_reason("attempts_used")
    }

    /// Up to a quarter is taken off, so that tasks that have failed together do not return together.
    fn wait_after(&self, attempt: u32, jitter: f64) -> Duration {
        let doubled = self.backoff.saturating_mul(2_u32.saturating_pow(attempt.saturating_sub(1)));
        doubled.min(BACKOFF_MAX.max(self.backoff)).mul_f64(1.0 - jitter / 4.0)
    }
}

/// The outcome for an error of Traitwire's own.
fn unknown_outcome(error: RpcError) -> String {
    failed_outcome(rules::effects::error_of_failed_task(error))
}

/// The function of one task, without its types. It takes the JSON of the arguments.
#[doc(hidden)]
pub type TaskFunction = Box<dyn Fn(Task, &str) -> BoxFuture<'static, Attempted> + Send + Sync>;

/// For generated code: erases the types of a function.
#[doc(hidden)]
pub fn task_function<M: Method<INDEX>, const INDEX: usize, W: Send + Sync + 'static, F>(
    method: &'static MethodDescriptor,
    status: Status<M::Error>,
    worker: &Arc<W>,
    function: fn(Arc<W>, Task, M::Arguments) -> F,
) -> TaskFunction
where
    F: Future<Output = Result<M::Reply, M::Error>> + Send + 'static,
{
    let worker = worker.clone();
    Box::new(move |task, arguments| {
        let attempt = serde_json::from_str(arguments).map(|arguments| function(worker.clone(), task, arguments));
        Box::pin(async move {
            match attempt {
                Ok(attempt) => Attempted::new::<M, INDEX>(method, status, attempt.await),
                Err(error) => Attempted::Failed(format!("its arguments cannot be read: {error}")),
            }
        })
    })
}

/// A task with its function.
pub(crate) struct WorkedTask {
    pub(crate) declared: TaskType,
    function: TaskFunction,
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

/// How metrics and spans name the variants of [`Attempted`].
pub(crate) const ATTEMPT_RESULTS: [&str; 3] = ["ok", "error", "failed"];

impl WorkedTask {
    /// Calls the function once, within its timeout.
    pub(crate) async fn attempt(&self, task: Task, arguments: &str) -> Attempted {
        let method = self.declared.method;
        let span = tracing::info_span!(
            "task",
            method = method.name,
            key = %Excerpt(task.key()),
            attempt = task.attempt(),
            result = tracing::field::Empty,
        );
        let limit = method.timeout_ms.map_or(DEFAULT_TIMEOUT, Duration::from_millis);
        // The call is inside the future, so that a panic in it is caught too.
        let call = AssertUnwindSafe(async { (self.function)(task, arguments).await }).catch_unwind();
        let attempted = match timeout(limit, call).instrument(span.clone()).await {
            Ok(Ok(attempted)) => attempted,
            Ok(Err(_panic)) => {
                self.panic_count.fetch_add(1, Ordering::Relaxed);
                Attempted::Failed("it has panicked".to_owned())
            }
            Err(_) => Attempted::Failed(format!("it has not ended within {limit:?}")),
        };
        let place = match attempted {
            Attempted::Succeeded(_) => 0,
            Attempted::Refused(_) => 1,
            Attempted::Failed(_) => 2,
        };
        self.attempt_counts[place].fetch_add(1, Ordering::Relaxed);
        span.record("result", ATTEMPT_RESULTS[place]);
        self.note_failures(&attempted);
        attempted
    }

    fn note_failures(&self, attempted: &Attempted) {
        let mut failures = self.failures.lock();
        let Attempted::Failed(error) = attempted else {
            *failures = None;
            return;
        };
        let first_at = failures.as_ref().map_or_else(Instant::now, |earlier| earlier.first_at);
        *failures = Some(Failures { first_at, time: first_at.elapsed(), last_error: brief(error) });
    }
}

/// The functions of all tasks of a state machine. Clones share them.
#[doc(hidden)]
pub struct Worker(AssertUnwindSafe<Arc<[WorkedTask]>>);

impl Worker {
    /// Takes each task with its function.
    pub fn new(tasks: impl IntoIterator<Item = (TaskType, TaskFunction)>) -> Self {
        let worked = |(declared, function)| WorkedTask {
            declared,
            function,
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

/// The message for a binary that has these tasks and no worker. `None` if there are none.
pub(crate) fn missing_worker(tasks: &[TaskType], remedy: &str) -> Option<String> {
    let name = tasks.first()?.method.name;
    Some(format!("the service has the task `{name}`, and nothing would run it: {remedy}"))
}

#[cfg(test)]
mod tests {
    use schemars::JsonSchema;
    use traitwire::ServiceError;

    use super::*;

    #[derive(Debug, Serialize, Deserialize, JsonSchema, ServiceError)]
    enum PayError {
        #[rpc(code = "failed_precondition")]
        Declined,
        #[rpc(code = "aborted")]
        Relayed(RpcError),
        #[rpc(code = "internal", hidden)]
        #[serde(skip)]
        Secret,
        #[rpc(transparent)]
        Call(RpcError),
    }

    #[traitwire::service]
    trait Bank: Send + Sync {
        async fn pay(&self) -> Result<String, PayError>;
    }

    fn verdict(then: Option<&'static MethodDescriptor>, result: Result<String, PayError>, attempt: u32) -> String {
        let declared = TaskType { then, attempts: 12, ..TaskType::new::<__BankMethods, 0>(BankStub::PAY) };
        let attempted = Attempted::new::<__BankMethods, 0>(BankStub::PAY, |_| None, result);
        format!("{:?}", declared.verdict(attempted, attempt, 0.0)).replace('\\', "")
    }

    #[test]
    fn only_a_failed_call_is_tried_again_and_the_last_one_is_unknown() {
        let then = Some(BankStub::PAY);
        let refused = || RpcError::unavailable("down").not_executed();
        let large = || Ok("x".repeat(OUTCOME_BYTES_MAX));
        for (then, result, attempt, parts) in [
            (then, Ok("paid".to_owned()), 1, &["Then", r#"{"Ok":"paid"}"#][..]),
            (then, Err(PayError::Declined), 1, &["Then", r#"{"Err":"Declined"}"#]),
            (then, Err(PayError::Relayed(refused())), 1, &["Then", "Relayed"]),
            (then, Err(PayError::Call(refused())), 1, &["Retry", "wait_ms: 1000,", "down"]),
            (then, Err(PayError::Call(refused())), 3, &["Retry", "wait_ms: 4000,"]),
            (then, Err(PayError::Call(refused())), 11, &["Retry", "wait_ms: 300000,"]),
            (then, Err(PayError::Call(refused())), 12, &["Then", "12 attempts", r#""executed":"unknown""#]),
            (then, large(), 1, &["Then", "internal", "the limit is", r#""executed":"unknown""#]),
            (then, Err(PayError::Secret), 1, &["Then", "internal", r#""executed":"unknown""#]),
            (None, large(), 1, &["Done"]),
            (None, Err(PayError::Declined), 1, &["Fail", "Declined"]),
            (None, Err(PayError::Call(refused())), 12, &["Fail", "12 attempts"]),
        ] {
            let verdict = verdict(then, result, attempt);
            assert!(parts.iter().all(|part| verdict.contains(part)), "{parts:?}: {verdict}");
        }
    }

    #[test]
    fn jitter_only_shortens_a_wait_and_a_long_backoff_is_kept() {
        let declared = TaskType::new::<__BankMethods, 0>(BankStub::PAY);
        assert_eq!(declared.wait_after(1, 1.0), Duration::from_millis(750));
        assert_eq!(declared.wait_after(u32::MAX, 0.0), BACKOFF_MAX);
        let hourly = TaskType { backoff: Duration::from_secs(3_600), ..declared };
        assert_eq!(hourly.wait_after(5, 0.0), hourly.backoff);
    }
}
