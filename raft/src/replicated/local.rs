//! Replicated services in a single process.

mod commands;

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use traitwire::codegen::{text, to_wire};
use traitwire::sync::Mutex;
use traitwire::{Bytes, MethodDescriptor, RpcClient, RpcError, RpcResult, Server, ServiceDescriptor};

use super::Replicated;
use super::follow::{Answer, Emits, Emitted, Followed, LiveQueries, follow};
use super::methods::Methods;
use super::undo::{DynState, Typed, Undo};
use crate::rsm::ApplyContext;
use crate::rsm::effects::{Effects, Queue};
use crate::rsm::idempotency::IdempotencyCache;
use crate::services::replicated::call::LoggedCall;
use crate::services::replicated::key_header::KeyRules;
use crate::services::replicated::retries::RecentCommands;

/// The longest sleep of a stream that waits for the next timer.
const SLEEP_MAX: Duration = Duration::from_secs(60);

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
///
/// Its timers run when a call, a stream or [`LocalServer::peek`] looks at the state, each with the time at which it was
/// due. A test lets time pass with [`LocalServer::advance`].
///
/// A command that panics has no effect. To undo it, the server keeps a snapshot and the commands since then.
pub struct LocalServer<R: Replicated> {
    inner: DynLocalServer,
    services: PhantomData<fn() -> R>,
}

impl<R: Replicated> LocalServer<R> {
    /// Serves `state` from memory. Revisions begin with the time in microseconds, so that they also grow when the
    /// program starts again.
    pub fn local(state: R::State) -> Self {
        Self {
            inner: DynLocalServer::new(Box::new(Typed::<R>(state)), Methods::for_services::<R>()),
            services: PhantomData,
        }
    }

    pub(crate) fn as_dyn(&self) -> &DynLocalServer {
        &self.inner
    }

    /// A client of this server, for the stub of its service.
    pub fn client(&self) -> RpcClient {
        self.inner.client()
    }

    /// Looks at the state.
    pub fn peek<T>(&self, look: impl FnOnce(&R::State) -> T) -> T {
        self.peek_at(|_, state| look(state))
    }

    /// The same, with the revision of the last command.
    pub fn peek_at<T>(&self, look: impl FnOnce(u64, &R::State) -> T) -> T {
        let inner = self.inner.0.now();
        let state: &dyn Any = &*inner.state;
        let Typed::<R>(state) = state.downcast_ref().expect("a server has the type of its state");
        look(inner.revision, state)
    }

    /// Moves the clock forward, and runs the timers that become due.
    pub fn advance(&self, time: Duration) {
        self.inner.advance(time);
    }

    /// Runs each timer when it is due, even if nobody looks at the state. Spawn it: it ends with the server.
    pub fn run_timers(&self) -> impl Future<Output = ()> + use<R> {
        self.inner.run_timers()
    }

    /// The number of timers that have not run yet.
    pub fn pending_timers(&self) -> usize {
        let _current = self.inner.0.now();
        self.inner.0.effects.timer_count()
    }

    /// The number of timers that have panicked.
    pub fn failed_timers(&self) -> usize {
        let _current = self.inner.0.now();
        self.inner.0.effects.failed_count()
    }
}

impl<R: Emits> LocalServer<R> {
    /// The events since the last call of this method.
    ///
    /// # Panics
    /// If they have more than [`EVENT_BYTES_MAX`](crate::rsm::EVENT_BYTES_MAX), or cannot be read from their JSON.
    pub fn take_events(&self) -> Vec<R::Event> {
        let mut all = Vec::new();
        self.inner.take_events(&mut |item| {
            all.extend(serde_json::from_slice::<Emitted<_>>(item).unwrap_or_else(|error| panic!("{error}")).events);
        });
        all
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
        let services = Methods::for_services::<R>().service_names();
        f.debug_struct("LocalServer").field("services", &services).finish_non_exhaustive()
    }
}

// Written without `async_trait`, which would put the boxed future of the inner server into a second box.
impl<R: Replicated> Server for LocalServer<R> {
    fn dispatch<'server: 'call, 'name: 'call, 'call>(
        &'server self,
        name: &'name str,
        args: String,
    ) -> BoxFuture<'call, String> {
        self.inner.dispatch(name, args)
    }

    fn try_dispatch<'server: 'call, 'name: 'call, 'call>(
        &'server self,
        name: &'name str,
        args: Bytes,
    ) -> BoxFuture<'call, RpcResult<Bytes>> {
        self.inner.try_dispatch(name, args)
    }

    fn method(&self, name: &str) -> Option<&'static MethodDescriptor> {
        R::method(name)
    }

    fn services(&self) -> Vec<&'static ServiceDescriptor> {
        R::services()
    }
}

/// A [`LocalServer`] without the type of its services. Methods that both have are documented there.
#[derive(Clone)]
pub(crate) struct DynLocalServer(Arc<Shared>);

struct Shared {
    inner: Mutex<Inner>,
    methods: &'static Methods,
    began: (Instant, SystemTime),
    effects: AssertUnwindSafe<Effects>,
    live: LiveQueries,
    key_rules: KeyRules,
    /// Callers are recognized by layers alone, since the server belongs to no cluster.
    cluster: Arc<str>,
}

struct Inner {
    state: Box<dyn DynState>,
    undo: Undo,
    keys: IdempotencyCache,
    /// By their arguments alone, which spares a copy.
    recent: RecentCommands,
    /// Grows with each command.
    revision: u64,
    time_ms: u64,
    advanced: Duration,
    /// The revision of the last event that a test has taken.
    taken: u64,
}

impl DynLocalServer {
    fn new(state: Box<dyn DynState>, methods: &'static Methods) -> Self {
        let began = (Instant::now(), SystemTime::now());
        let time = began.1.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let revision = u64::try_from(time.as_micros()).unwrap_or_default();
        let inner = Mutex::new(Inner {
            state,
            undo: Undo::default(),
            keys: IdempotencyCache::default(),
            recent: RecentCommands::default(),
            revision,
            time_ms: 0,
            advanced: Duration::ZERO,
            taken: revision,
        });
        let effects = AssertUnwindSafe(Effects::default());
        effects.begin_at(revision);
        let (live, key_rules) = (LiveQueries::default(), KeyRules::new(methods.services));
        Self(Arc::new(Shared { inner, methods, began, effects, live, key_rules, cluster: "".into() }))
    }

    pub(super) fn client(&self) -> RpcClient {
        RpcClient::in_process(self.clone())
    }

    /// The revision of the last command.
    pub(super) fn revision(&self) -> u64 {
        self.0.revision()
    }

    fn advance(&self, time: Duration) {
        self.0.inner.lock().advanced += time;
        drop(self.0.now());
    }

    fn run_timers(&self) -> impl Future<Output = ()> + use<> {
        let (shared, mut next_due) = (Arc::downgrade(&self.0), self.0.effects.next_due_ms());
        async move {
            while let Some(wait) = shared.upgrade().map(|shared| shared.time_until(&mut next_due)) {
                let _has_changed = timeout(wait, next_due.changed()).await;
            }
        }
    }

    /// Passes the JSON of each new [`Emitted`] to `take`.
    fn take_events(&self, take: &mut dyn FnMut(&[u8])) {
        let mut inner = self.0.now();
        let stream = self.0.methods.event_stream().unwrap_or_default();
        loop {
            let page = self.0.effects.events_after(stream, inner.taken).unwrap_or_else(|error| panic!("{error}"));
            let Some((last, _)) = page.last() else { return };
            inner.taken = *last;
            page.iter().for_each(|(_, item)| take(item));
        }
    }
}

impl Shared {
    /// The state at the current time, after all timers up to that.
    fn now(&self) -> MutexGuard<'_, Inner> {
        let mut inner = self.inner.lock();
        let now_ms = u64::try_from((self.began.0.elapsed() + inner.advanced).as_millis()).unwrap_or(u64::MAX);
        let mut left = None;
        while let Some(timer) = self.effects.take_due(now_ms) {
            // A millisecond has room for the timers that are pending when it begins. So time passes even if a timer
            // sets itself again without a wait.
            let time_ms = timer.due_ms.max(inner.time_ms + u64::from(left == Some(0)));
            left = left.filter(|_| time_ms == inner.time_ms).map(|left| left - 1).or(Some(self.effects.timer_count()));
            inner.time_ms = time_ms;
            if let Ok((method, arguments)) = LoggedCall::parts(timer.call())
                && self.run(&mut inner, None, method, arguments).is_err()
            {
                self.effects.put_back(&timer, Queue::Failed, time_ms);
            }
        }
        inner.time_ms = inner.time_ms.max(now_ms);
        inner
    }

    /// Runs the timers that are due, and returns how long to sleep before the next.
    fn time_until(&self, next_due: &mut watch::Receiver<Option<u64>>) -> Duration {
        let now_ms = self.now().time_ms;
        let due_ms = next_due.borrow_and_update().unwrap_or(u64::MAX);
        Duration::from_millis(due_ms.saturating_sub(now_ms).max(1)).min(SLEEP_MAX)
    }

    fn context(&self, inner: &Inner, cluster: Option<&Arc<str>>) -> ApplyContext {
        let time = Duration::from_millis(inner.time_ms);
        let cx = ApplyContext::new(inner.revision, time, fastrand::u64(..));
        cx.with_wall_time(self.began.1 + time).for_current_call(cluster.cloned())
    }

    fn run(&self, inner: &mut Inner, cluster: Option<&Arc<str>>, method: &str, arguments: &str) -> RpcResult<String> {
        inner.revision += 1;
        let cx = self.context(inner, cluster);
        let reply = inner.undo.run(&mut *inner.state, &cx, method, arguments)?;
        self.effects.take_from(&cx);
        self.effects.note_changes(inner.revision);
        reply
    }

    fn answer(&self, method: &str, arguments: &str) -> Answer {
        let inner = self.now();
        let cx = self.context(&inner, Some(&self.cluster));
        let answer = inner.state.answer(&cx, method, arguments);
        drop(inner);
        let json = answer.flatten().and_then(|mut write| write(String::new())).map(Bytes::from);
        Answer { json, is_personal: cx.is_personal(), has_read_time: cx.has_read_time() }
    }
}

#[traitwire::async_trait]
impl Followed for Shared {
    fn effects(&self) -> &Effects {
        &self.effects
    }

    fn live(&self) -> &LiveQueries {
        &self.live
    }

    fn revision(&self) -> u64 {
        self.now().revision
    }

    async fn catch_up(&self) -> RpcResult<()> {
        Ok(())
    }

    fn try_answer(&self, method: &str, arguments: &str) -> Option<Answer> {
        Some(self.answer(method, arguments))
    }

    /// Never completes, and runs the timers for as long as a stream waits for that.
    async fn outdated(&self) -> RpcError {
        let mut next_due = self.effects.next_due_ms();
        loop {
            let wait = self.time_until(&mut next_due);
            let _has_changed = timeout(wait, next_due.changed()).await;
        }
    }
}

#[traitwire::async_trait]
impl Server for DynLocalServer {
    async fn dispatch(&self, name: &str, args: String) -> String {
        let result = self.try_dispatch(name, args.into()).await;
        to_wire(result.map(|reply| String::from_utf8_lossy(&reply).into_owned()))
    }

    async fn try_dispatch(&self, name: &str, args: Bytes) -> RpcResult<Bytes> {
        let methods = self.0.methods;
        let method = methods.find(name)?;
        let args = methods.checked(method, args)?;
        if method.is_stream() {
            return Box::pin(follow(self.0.clone(), methods, method, &args)).await;
        }
        if method.is_read_only() {
            return self.0.answer(name, text(&args)?).json;
        }
        self.0.submit(method, text(&args)?)
    }

    fn method(&self, name: &str) -> Option<&'static MethodDescriptor> {
        (self.0.methods.method)(name)
    }

    fn services(&self) -> Vec<&'static ServiceDescriptor> {
        (self.0.methods.services)()
    }
}
