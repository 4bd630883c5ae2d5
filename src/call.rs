//! What the clients of the key-value service share: why a call fails, and their public methods.

pub(crate) mod put;

use std::borrow::Cow;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use traitwire::log::LogThrottle;
use traitwire::{CallOptions, Code, Executed, KVError, RpcClient, RpcError, Version};
pub(crate) use traitwire_raft::client::attempts::Never;
use traitwire_raft::client::attempts::{Deadline, GivenUp, Pause, within};
use traitwire_raft::client::command_id::{CommandId, CopyRefusal, is_no_cluster};

use self::put::{PutAttempts, PutWithId, Stopwatch, renewed};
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
    /// Reaches any server.
    stub: KvStub,
    /// Sends puts with request ids, and none to a server without a cluster. Only a `ClusterTransport` has it, and only
    /// that repeats calls itself until the deadline.
    cluster: Option<KvStub>,
    /// The revision that a single server has reported last, or 0. New puts name it in their ids.
    known_revision: Arc<AtomicU64>,
    /// The lease and the lock of all puts.
    pub(crate) lease: Option<u64>,
    pub(crate) fence: Option<Fence>,
}

impl Calls {
    /// Calls through a client that sends each call once.
    pub(crate) fn through_client(client: RpcClient) -> Self {
        Self { stub: KvStub::new(client), cluster: None, known_revision: Arc::default(), lease: None, fence: None }
    }

    /// Calls the leader of a cluster through the two clients of a `ClusterTransport`.
    pub(crate) fn through_cluster(only_to_cluster: &RpcClient, to_any_server: &RpcClient) -> Self {
        let without_deadline = |client: &RpcClient| client.with(CallOptions::new().timeout(Duration::MAX));
        let cluster = KvStub::new(without_deadline(only_to_cluster));
        Self { cluster: Some(cluster), ..Self::through_client(without_deadline(to_any_server)) }
    }

    /// The same calls, with this lease and fence on every put. `None` keeps the current setting.
    pub(crate) fn with(&self, lease: Option<u64>, fence: Option<Fence>) -> Self {
        Self { lease: lease.or(self.lease), fence: fence.or_else(|| self.fence.clone()), ..self.clone() }
    }

    /// Whether the transport repeats calls itself until the deadline.
    fn transport_retries(&self) -> bool {
        self.cluster.is_some()
    }

    /// Adapts `stub` to a call that may take until `end`. A transport that repeats calls itself must know when to stop,
    /// so it gets the time left as its timeout. With any other transport, the caller cancels the attempt at `end`.
    fn until<'a>(&self, stub: &'a KvStub, end: Option<Instant>) -> Cow<'a, KvStub> {
        match end {
            Some(end) if self.transport_retries() => {
                let left = end.saturating_duration_since(Instant::now());
                Cow::Owned(stub.with(CallOptions::new().timeout(left)))
            }
            _ => Cow::Borrowed(stub),
        }
    }

    /// When to cancel an attempt. A transport that repeats calls keeps the deadline itself, through [`Self::until`].
    fn timer(&self, end: Option<Instant>) -> Option<Instant> {
        if self.transport_retries() { None } else { end }
    }

    /// The backoff between the attempts of one call.
    fn pause(&self) -> Pause {
        // The transport has used up the time if it could not wait before another attempt.
        if self.transport_retries() { Pause::after_others() } else { Pause::default() }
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
            match within(self.timer(deadline.at()), self.until(&self.stub, deadline.at()).get(key)).await {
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
        let mut attempts = PutAttempts::default();
        if let Some(cluster) = &self.cluster {
            let mut pause = self.pause();
            loop {
                match self.until(cluster, deadline.at()).put(key, value, version, self.lease, self.fence.clone()).await
                {
                    Ok(reply) => return attempts.answered(reply),
                    Err(error) if is_no_cluster(&error) => break,
                    Err(error) => {
                        attempts.failed(error.executed());
                        // This waits for the next attempt, or ends the call with an error that covers all attempts.
                        pause.before_another(attempts.final_error(error), deadline).await?;
                    }
                }
            }
        }
        let id = CommandId::new(self.known_revision.load(Ordering::Relaxed));
        let put = PutWithId { id, key, value, version, lease: self.lease, fence: self.fence.as_ref() };
        // Boxed, or every put to a cluster would keep room for it.
        Box::pin(self.put_with_id(put, attempts, deadline)).await
    }

    /// Repeats a put that has no request id. All copies carry one command id, so a single server runs at most one.
    async fn put_with_id<D: Deadline>(
        &self,
        mut put: PutWithId<'_>,
        mut attempts: PutAttempts,
        deadline: D,
    ) -> Result<(), Failure<D::Missed>> {
        let mut pause = self.pause();
        // Runs since the first attempt that may have been executed, or else since the current one.
        let mut under_way = Stopwatch::start();
        loop {
            let stub = self.until(&self.stub, deadline.at());
            let error = match within(self.timer(deadline.at()), stub.client().invoke(KvStub::PUT, &put)).await {
                Ok(reply) => return attempts.answered(reply),
                Err(error) => error,
            };
            if let Some(refusal) = CopyRefusal::read(&error) {
                put.id = renewed(put.id, refusal, under_way.elapsed()).ok_or(Failure::Kv(KVError::Maybe))?;
                self.known_revision.store(put.id.after, Ordering::Relaxed);
            } else {
                attempts.failed(error.executed());
                pause.before_another(attempts.final_error(error), deadline).await?;
            }
            if !attempts.is_maybe_executed() {
                under_way = Stopwatch::start();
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
