//! What the clients of the key-value service share: why a call fails, and their public methods.

pub(crate) mod put;

use std::borrow::Cow;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::Instant;
use traitwire::log::LogThrottle;
use traitwire::{CallOptions, Code, Executed, KVError, RpcClient, RpcError, Version};
pub(crate) use traitwire_raft::client::attempts::Never;
use traitwire_raft::client::attempts::{Deadline, GivenUp, Pause, within};

use self::put::PutAttempts;
use crate::services::kv::{Fence, GetReply, KvStub};

/// The pause before a denied call without a deadline is made again.
const DENIED_PAUSE: Duration = Duration::from_secs(1);

/// Why a call with a deadline failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CallError {
    /// The server's answer.
    #[error(transparent)]
    Kv(#[from] KVError),
    /// The answer to a put: the key has another version than the one given, and nothing was changed.
    #[error("the key has another version: {version}")]
    OtherVersion {
        /// The version of the key when the put was refused.
        version: Version,
    },
    /// There was no answer. A put may have been applied, or may still be, unless [`RpcError::executed`] rules that out.
    #[error(transparent)]
    Rpc(#[from] RpcError),
}

/// Why a call ended without success. `Missed` is the error at the deadline, or `Infallible` for a call without one.
#[derive(Debug)]
pub(crate) enum Failure<Missed> {
    Kv(KVError),
    OtherVersion(Version),
    /// Every server refuses the arguments, so that no further attempt can help.
    Invalid(RpcError),
    Missed(Missed),
}

impl<Missed> From<GivenUp<Missed>> for Failure<Missed> {
    fn from(given_up: GivenUp<Missed>) -> Self {
        match given_up {
            GivenUp::Invalid(error) => Self::Invalid(error),
            GivenUp::Missed(missed) => Self::Missed(missed),
        }
    }
}

impl From<Failure<RpcError>> for CallError {
    fn from(failure: Failure<RpcError>) -> Self {
        match failure {
            Failure::Kv(error) => error.into(),
            Failure::OtherVersion(version) => Self::OtherVersion { version },
            Failure::Invalid(error) | Failure::Missed(error) => error.into(),
        }
    }
}

/// What [`KvClient`](traitwire::KvClient) reports, whose calls have no deadline.
impl From<Failure<Infallible>> for KVError {
    fn from(failure: Failure<Infallible>) -> Self {
        match failure {
            Failure::Kv(error) => error,
            Failure::OtherVersion(_) => Self::Version,
            Failure::Invalid(error) => {
                // An earlier copy of the put has had no answer.
                if error.executed() == Executed::Unknown {
                    return Self::Maybe;
                }
                match error.code() {
                    // The lease has expired, or the lock is lost. `KVError` has no closer variant.
                    Code::NotFound | Code::FailedPrecondition => Self::Version,
                    // The key is invalid.
                    _ => Self::NoKey,
                }
            }
            Failure::Missed(never) => match never {},
        }
    }
}

/// Repeats a call of [`KvClient`](traitwire::KvClient) while it is denied, without a time limit, and logs a warning.
/// Returns the first other result.
///
/// [`KVError`] has no variant for a denial, and a caller would take any other for a fact about the key.
pub(crate) async fn until_allowed<T, F>(call: impl Fn() -> F) -> Result<T, KVError>
where
    F: Future<Output = Result<T, Failure<Infallible>>>,
{
    static THROTTLE: LogThrottle = LogThrottle::new(Duration::from_secs(10));
    loop {
        match call().await {
            Err(Failure::Invalid(error)) if is_certainly_denied(&error) => {
                if let Some(suppressed) = THROTTLE.permit() {
                    tracing::warn!(suppressed, %error, "a denied call waits: `try_get` and `try_put` would report it");
                }
                Box::pin(tokio::time::sleep(DENIED_PAUSE)).await;
            }
            ended => return Ok(ended?),
        }
    }
}

/// Whether a call was denied, and no earlier attempt can have been executed.
fn is_certainly_denied(error: &RpcError) -> bool {
    matches!(error.code(), Code::PermissionDenied | Code::Unauthenticated) && error.executed() != Executed::Unknown
}

/// The calls of a client, which are repeated until there is an answer.
#[derive(Clone)]
pub(crate) struct Calls {
    stub: KvStub,
    /// Whether the transport repeats calls itself until the deadline.
    transport_retries: bool,
    /// The lease and the lock of all puts.
    pub(crate) lease: Option<u64>,
    pub(crate) fence: Option<Fence>,
}

impl Calls {
    /// Calls through a client that sends each call once.
    pub(crate) fn through_client(client: RpcClient) -> Self {
        Self { stub: KvStub::new(client), transport_retries: false, lease: None, fence: None }
    }

    /// Calls the leader of a cluster through a client with a `ClusterTransport`.
    pub(crate) fn through_cluster(client: &RpcClient) -> Self {
        let without_deadline = CallOptions::new().timeout(Duration::MAX);
        let stub = KvStub::new(client.with(without_deadline));
        Self { stub, transport_retries: true, lease: None, fence: None }
    }

    /// The same calls, with this lease and fence on every put. `None` keeps the current setting.
    pub(crate) fn with(&self, lease: Option<u64>, fence: Option<Fence>) -> Self {
        Self { lease: lease.or(self.lease), fence: fence.or_else(|| self.fence.clone()), ..self.clone() }
    }

    /// The stub for a call that may take until `end`. A transport that repeats calls itself must know when to stop, so
    /// it gets the time left as its timeout. With any other transport, the caller cancels the attempt at `end`.
    fn stub(&self, end: Option<Instant>) -> Cow<'_, KvStub> {
        match end {
            Some(end) if self.transport_retries => {
                let left = end.saturating_duration_since(Instant::now());
                Cow::Owned(self.stub.with(CallOptions::new().timeout(left)))
            }
            _ => Cow::Borrowed(&self.stub),
        }
    }

    /// When to cancel an attempt. A transport that repeats calls enforces the deadline itself, through [`Self::stub`].
    fn timer(&self, end: Option<Instant>) -> Option<Instant> {
        if self.transport_retries { None } else { end }
    }

    /// The backoff between the attempts of one call.
    fn pause(&self) -> Pause {
        // The transport has used up the time if it could not wait before another attempt.
        if self.transport_retries { Pause::after_others() } else { Pause::default() }
    }

    /// Reads the value and the version of a key. Repeats the call until there is an answer, an error that no further
    /// attempt can fix, or the deadline. Without a deadline, it may never return.
    pub(crate) async fn get<D: Deadline>(
        &self,
        key: &str,
        deadline: D,
    ) -> Result<(String, Version), Failure<D::Missed>> {
        let mut pause = self.pause();
        loop {
            // `within` cancels the attempt at the timer. After an error, `before_another` waits, or ends the call.
            match within(self.timer(deadline.at()), self.stub(deadline.at()).get(key)).await {
                Ok(GetReply { value, version, err: None }) => return Ok((value, version)),
                Ok(GetReply { err: Some(error), .. }) => return Err(Failure::Kv(error)),
                Err(error) => pause.before_another(error, deadline).await?,
            }
        }
    }

    /// Writes `value` if `key` is at `version`. Repeats the call like `get`, so without a deadline it may never return.
    /// A refusal becomes `Maybe` if an earlier attempt may have been executed.
    pub(crate) async fn put<D: Deadline>(
        &self,
        key: &str,
        value: &str,
        version: Version,
        deadline: D,
    ) -> Result<(), Failure<D::Missed>> {
        let mut pause = self.pause();
        let mut attempts = PutAttempts::default();
        loop {
            match within(
                self.timer(deadline.at()),
                self.stub(deadline.at()).put(key, value, version, self.lease, self.fence.clone()),
            )
            .await
            {
                Ok(reply) => return attempts.answered(reply),
                Err(error) => {
                    attempts.failed(error.executed());
                    // This waits for the next attempt, or ends the call with an error that covers all attempts so far.
                    pause.before_another(attempts.final_error(error), deadline).await?;
                }
            }
        }
    }
}

/// The public methods of a client, which are the same for all clients: `try_get` and `try_put`, which have a deadline,
/// and those of [`KvClient`](traitwire::KvClient), which have none. The client has a field `calls`.
macro_rules! kv_methods {
    ($client:ident) => {
        impl $client {
            /// Reads `key`, and returns its value and version. Repeats the call until there is an answer or `time` is
            /// over.
            ///
            /// # Errors
            /// See [`CallError`](crate::call::CallError).
            pub async fn try_get(
                &self,
                key: &str,
                time: std::time::Duration,
            ) -> Result<(String, traitwire::Version), crate::call::CallError> {
                Ok(self.calls.get(key, tokio::time::Instant::now().checked_add(time)).await?)
            }

            /// Writes `value` if `key` is at `version`. Repeats the call until there is an answer or `time` is over.
            ///
            /// # Errors
            /// See [`CallError`](crate::call::CallError).
            pub async fn try_put(
                &self,
                key: &str,
                value: &str,
                version: traitwire::Version,
                time: std::time::Duration,
            ) -> Result<(), crate::call::CallError> {
                let end = tokio::time::Instant::now().checked_add(time);
                Ok(self.calls.put(key, value, version, end).await?)
            }
        }

        #[traitwire::async_trait]
        impl traitwire::KvClient for $client {
            async fn get(&self, key: &str) -> Result<(String, traitwire::Version), traitwire::KVError> {
                crate::call::until_allowed(|| self.calls.get(key, crate::call::Never)).await
            }

            async fn put(&self, key: &str, value: &str, version: traitwire::Version) -> Result<(), traitwire::KVError> {
                crate::call::until_allowed(|| self.calls.put(key, value, version, crate::call::Never)).await
            }
        }
    };
}
pub(crate) use kv_methods;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_after_an_unanswered_put_is_in_doubt() {
        for code in [Code::InvalidArgument, Code::NotFound, Code::PermissionDenied, Code::Unauthenticated] {
            let error = RpcError::new(code, "refused");
            assert_eq!(KVError::from(Failure::Invalid(error.clone().maybe_executed())), KVError::Maybe);
            assert_ne!(KVError::from(Failure::Invalid(error.not_executed())), KVError::Maybe);
        }
    }
}
