//! What a service declares about a task, the function that does its work, and what becomes of an attempt.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use traitwire::codegen::{Method, Status, encode_message, failed_call, failed_outcome, hidden_error};
use traitwire::log::brief;
use traitwire::{MethodDescriptor, RpcError, RpcResult};

use crate::rules;

/// The largest outcome of a task, as JSON. A larger one leaves the task as failed.
pub const OUTCOME_BYTES_MAX: usize = 256 << 10;

/// With these defaults, a task outlasts an outage of about an hour.
const DEFAULT_ATTEMPTS: u32 = 20;
const DEFAULT_BACKOFF: Duration = Duration::from_secs(1);
const DEFAULT_CONCURRENCY: u32 = 16;

/// The wait between two attempts doubles up to this.
const BACKOFF_MAX: Duration = Duration::from_secs(5 * 60);

/// A provider that asks for a longer wait is taken to be mistaken. No command could shorten it.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);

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
    /// A failed call, a hidden error, a panic or a timeout. Another attempt may succeed.
    Failed {
        error: String,
        /// How long the provider has asked to wait.
        retry_after: Duration,
    },
    /// Stands for all attempts of a task, which have failed. Only outcomes that are made up have it.
    GivenUp(RpcError),
}

impl Attempted {
    /// Sorts and encodes the result of a function.
    pub fn new<M: Method<INDEX>, const INDEX: usize>(
        method: &MethodDescriptor,
        status: Status<M::Error>,
        result: Result<M::Reply, M::Error>,
    ) -> Self {
        let Err(error) = result else { return Self::Succeeded(encode_outcome::<M, INDEX>(method, &result)) };
        let own = match failed_call::<M, INDEX>(method, status, error) {
            Ok(failure) => return Self::from(failure),
            Err(own) => Err(own),
        };
        let outcome = encode_outcome::<M, INDEX>(method, &own);
        // Serde skips a hidden variant, such as the error of a database, so only what has no outcome can be one.
        if outcome.is_err()
            && let Some(hidden) = own.err().and_then(|error| hidden_error(status, error))
        {
            return Self::from(hidden);
        }
        Self::Refused(outcome)
    }

    pub(crate) fn failed(error: impl Into<String>) -> Self {
        Self::Failed { error: error.into(), retry_after: Duration::ZERO }
    }

    /// A short text of what has gone wrong. `None` after a success.
    pub(crate) fn error(&self) -> Option<String> {
        match self {
            Self::Succeeded(_) => None,
            Self::Refused(Ok(text)) | Self::Failed { error: text, .. } => Some(brief(text)),
            Self::Refused(Err(error)) | Self::GivenUp(error) => Some(brief(error)),
        }
    }

    pub(crate) fn retry_after(&self) -> Duration {
        match self {
            Self::Failed { retry_after, .. } => *retry_after,
            Self::Succeeded(_) | Self::Refused(_) | Self::GivenUp(_) => Duration::ZERO,
        }
    }
}

impl From<RpcError> for Attempted {
    fn from(failure: RpcError) -> Self {
        Self::Failed { error: failure.to_string(), retry_after: failure.retry_after().min(RETRY_AFTER_MAX) }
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
    /// No method takes its error, or its result cannot be stored, so it waits for an operator.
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
        match (attempted, self.then) {
            (Attempted::Succeeded(_), None) => Verdict::Done,
            (Attempted::Succeeded(Ok(outcome)) | Attempted::Refused(Ok(outcome)), Some(then)) => {
                Verdict::Then { method: then.name.to_owned(), outcome }
            }
            (Attempted::Refused(Ok(json)), None) => Verdict::Fail { error: brief(&json) },
            // The work is done. Another attempt would give the same, and `then` would take an error for no answer.
            (Attempted::Succeeded(Err(reason)) | Attempted::Refused(Err(reason)), _) => {
                Verdict::Fail { error: reason.to_string() }
            }
            (Attempted::Failed { error, retry_after }, _) if attempt < self.attempts => {
                // Here the jitter comes on top, because the provider would refuse an earlier attempt.
                let wait = self.wait_after(attempt, jitter).max(retry_after.mul_f64(1.0 + jitter / 4.0));
                Verdict::Retry { wait_ms: wait.as_millis() as u64, error: brief(&error) }
            }
            (Attempted::Failed { error, .. }, _) => self.last_verdict(self.given_up(&error)),
            (Attempted::GivenUp(error), _) => self.last_verdict(error),
        }
    }

    /// The verdict on a task that has used up its attempts.
    fn last_verdict(&self, error: RpcError) -> Verdict {
        match self.then {
            Some(then) => Verdict::Then { method: then.name.to_owned(), outcome: unknown_outcome(error) },
            None => Verdict::Fail { error: error.to_string() },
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
                Err(error) => Attempted::failed(format!("its arguments cannot be read: {error}")),
            }
        })
    })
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
        #[rpc(code = "internal")]
        #[serde(skip)]
        Skipped,
        #[rpc(transparent)]
        Call(RpcError),
    }

    #[traitwire::service]
    trait Bank: Send + Sync {
        async fn pay(&self) -> Result<String, PayError>;
    }

    fn verdict(then: Option<&'static MethodDescriptor>, result: Result<String, PayError>, attempt: u32) -> String {
        let declared = TaskType { then, attempts: 12, ..TaskType::new::<__BankMethods, 0>(BankStub::PAY) };
        let attempted = Attempted::new::<__BankMethods, 0>(BankStub::PAY, |error| Some(error.into()), result);
        format!("{:?}", declared.verdict(attempted, attempt, 0.0)).replace('\\', "")
    }

    #[test]
    fn only_a_failed_call_is_tried_again_and_the_last_one_is_unknown() {
        let then = Some(BankStub::PAY);
        let refused = || RpcError::unavailable("down").not_executed();
        let limited = |seconds| Err(PayError::Call(refused().with_retry_after(Duration::from_secs(seconds))));
        let large = || Ok("x".repeat(OUTCOME_BYTES_MAX));
        for (then, result, attempt, parts) in [
            (then, Ok("paid".to_owned()), 1, &["Then", r#"{"Ok":"paid"}"#][..]),
            (then, Err(PayError::Declined), 1, &["Then", r#"{"Err":"Declined"}"#]),
            (then, Err(PayError::Relayed(refused())), 1, &["Then", "Relayed"]),
            (then, Err(PayError::Call(refused())), 1, &["Retry", "wait_ms: 1000,", "down"]),
            (then, Err(PayError::Call(refused())), 3, &["Retry", "wait_ms: 4000,"]),
            (then, Err(PayError::Call(refused())), 11, &["Retry", "wait_ms: 300000,"]),
            (then, Err(PayError::Call(refused())), 12, &["Then", "12 attempts", r#""executed":"unknown""#]),
            (then, limited(60), 1, &["Retry", "wait_ms: 60000,"]),
            (then, limited(2), 3, &["Retry", "wait_ms: 4000,"]),
            (then, limited(u64::MAX), 1, &["Retry", "wait_ms: 3600000,"]),
            (then, large(), 1, &["Fail", "the limit is 262144"]),
            (then, Err(PayError::Skipped), 1, &["Fail", "cannot be sent as JSON"]),
            (then, Err(PayError::Secret), 1, &["Retry", "see the server's log"]),
            (then, Err(PayError::Secret), 12, &["Then", "12 attempts", r#""executed":"unknown""#]),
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
