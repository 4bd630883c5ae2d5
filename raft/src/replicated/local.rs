//! Replicated services in a single process.

use std::fmt;
use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use traitwire::codegen::{text, to_wire, unknown_method};
use traitwire::sync::Mutex;
use traitwire::{Bytes, MethodDescriptor, RpcResult, Server, ServiceDescriptor};

use super::Replicated;
use crate::rsm::ApplyContext;

/// Replicated services without a log or a disk, for tests and for programs with a single server. The generated
/// `CounterServer` is this type for the service `Counter`.
///
/// ```
/// #[traitwire::service(prefix = "counter", replicated)]
/// pub trait Counter {
///     /// Adds to the counter and returns its new value.
///     fn add(&mut self, by: i64) -> i64;
/// }
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Count(i64);
///
/// impl Counter for Count {
///     fn add(&mut self, by: i64) -> i64 {
///         self.0 = self.0.saturating_add(by);
///         self.0
///     }
/// }
///
/// # fn main() {
/// let server = CounterServer::local(Count(7));
/// assert_eq!(server.peek(|count| count.0), 7);
/// # }
/// ```
pub struct LocalServer<R: Replicated> {
    inner: Mutex<Inner<R::State>>,
    began: Instant,
}

struct Inner<S> {
    state: S,
    /// Grows with each command.
    revision: u64,
}

impl<R: Replicated> LocalServer<R> {
    /// Serves `state` from memory. Revisions begin with the time in microseconds, so that they also grow when the
    /// program starts again.
    pub fn local(state: R::State) -> Self {
        let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let revision = u64::try_from(time.as_micros()).unwrap_or_default();
        Self { inner: Mutex::new(Inner { state, revision }), began: Instant::now() }
    }

    /// Looks at the state.
    pub fn peek<T>(&self, look: impl FnOnce(&R::State) -> T) -> T {
        self.peek_at(|_, state| look(state))
    }

    /// The same, with the revision of the last command.
    pub fn peek_at<T>(&self, look: impl FnOnce(u64, &R::State) -> T) -> T {
        let inner = self.inner.lock();
        look(inner.revision, &inner.state)
    }

    fn context(&self, revision: u64) -> ApplyContext {
        let passed = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        ApplyContext::new(revision, Duration::from_millis(passed), fastrand::u64(..))
    }
}

impl<R: Replicated<State: Default>> LocalServer<R> {
    /// Serves an empty state from memory.
    pub fn new() -> Self {
        Self::local(R::State::default())
    }
}

impl<R: Replicated<State: Default>> Default for LocalServer<R> {
    fn default() -> Self {
        Self::new()
    }
}

impl<R: Replicated> fmt::Debug for LocalServer<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let services: Vec<_> = R::services().iter().map(|service| service.name).collect();
        f.debug_struct("LocalServer").field("services", &services).finish_non_exhaustive()
    }
}

#[traitwire::async_trait]
impl<R: Replicated> Server for LocalServer<R> {
    async fn dispatch(&self, name: &str, args: String) -> String {
        let result = self.try_dispatch(name, args.into()).await;
        to_wire(result.map(|reply| String::from_utf8_lossy(&reply).into_owned()))
    }

    async fn try_dispatch(&self, name: &str, args: Bytes) -> RpcResult<Bytes> {
        let method = R::method(name).ok_or_else(|| unknown_method(&R::services(), name))?;
        let args = super::checked::<R>(method, args)?;
        let arguments = text(&args)?;
        let mut inner = self.inner.lock();
        if method.is_read_only() {
            let answer = R::answer(&inner.state, &self.context(inner.revision), name, arguments)?;
            drop(inner);
            return answer?(String::new()).map(Bytes::from);
        }
        inner.revision += 1;
        let cx = self.context(inner.revision);
        R::run(&mut inner.state, &cx, name, arguments)?.map(Bytes::from)
    }

    fn method(&self, name: &str) -> Option<&'static MethodDescriptor> {
        R::method(name)
    }

    fn services(&self) -> Vec<&'static ServiceDescriptor> {
        R::services()
    }
}
