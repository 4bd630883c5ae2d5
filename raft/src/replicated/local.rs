//! Replicated services in a single process.

mod commands;
mod seen;
mod tasks;

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use traitwire::codegen::{text, to_wire};
use traitwire::sync::Mutex;
use traitwire::{Bytes, MethodDescriptor, RpcClient, RpcError, RpcResult, Server, ServiceDescriptor};
use traitwire_raft_client::client::command_id::CommandId;
use traitwire_raft_client::replicated::call::LoggedCall;

use self::seen::{COMMAND_IDS_KEPT, SeenCommands};
use super::follow::{Emits, StreamSource, follow};
use super::live::{CallerName, LiveQueries, QueryAnswer, QuerySource};
use super::methods::Methods;
use super::task::worker_of;
use super::undo::{DynState, TypedState, Undo};
use super::{Emitted, Replicated, RunsTasksWith, Worker};
use crate::access::caller_name;
use crate::rsm::ApplyContext;
use crate::rsm::effects::{Effects, Queue, TaskState};
use crate::rsm::idempotency::IdempotencyCache;
use crate::rsm::runner::{Rules, RunDigests, Runner, Step};
use crate::services::replicated::key_rules::KeyRules;
use crate::services::replicated::retries::RecentCommands;

/// The longest sleep of a stream that waits for the next timer.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// A local server has no other node to compare itself with.
const RULES: Rules = Rules { needs_digests: false, ..Rules::NEWEST };

/// Replicated services without a log or a disk, for tests and for applications with one server. The generated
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
    /// application starts again.
    pub fn local(state: R::State) -> Self {
        Self {
            inner: DynLocalServer::new(Box::new(TypedState::<R>(state)), Methods::for_services::<R>()),
            services: PhantomData,
        }
    }

    /// A new server that remembers only this many ids of commands. For this project's own tests.
    #[doc(hidden)]
    #[must_use]
    pub fn keeping_command_ids(self, kept: usize) -> Self {
        self.inner.0.locked.lock().seen = SeenCommands::new(kept);
        self
    }

    /// Sets what runs the tasks: in [`LocalServer::run_due_tasks`] for a test, or in [`LocalServer::run_timers`].
    /// Without it, they stay pending.
    ///
    /// # Panics
    /// If the server has a worker already.
    #[must_use]
    pub fn with_tasks<W>(self, worker: W) -> Self
    where
        R: RunsTasksWith<W>,
    {
        self.inner.set_worker(worker_of::<R, W>(worker));
        self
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

    /// Like [`LocalServer::peek`], with the revision of the last command.
    pub fn peek_at<T>(&self, look: impl FnOnce(u64, &R::State) -> T) -> T {
        let locked = self.inner.0.lock_current();
        let state: &dyn Any = &*locked.state;
        let TypedState::<R>(state) = state.downcast_ref().expect("a server has the type of its state");
        look(locked.revision, state)
    }

    /// Moves the clock forward, and runs the timers that become due.
    pub fn advance(&self, time: Duration) {
        self.inner.advance(time);
    }

    /// Runs each timer and each task when it is due, even if nobody looks at the state. Spawn it: it ends with the
    /// server.
    pub fn run_timers(&self) -> impl Future<Output = ()> + use<R> {
        self.inner.run_timers()
    }

    /// The number of timers that have not run yet.
    pub fn pending_timers(&self) -> usize {
        // Taking the lock runs the timers that are due.
        let _guard = self.inner.0.lock_current();
        self.inner.0.effects.timer_count()
    }

    /// The number of timers and `then` methods that have panicked or returned `Err`.
    pub fn failed_timers(&self) -> usize {
        // Taking the lock runs the timers that are due.
        let _guard = self.inner.0.lock_current();
        self.inner.0.effects.failed_count()
    }

    /// Makes the attempts that are due by this server's clock, one after the other, and runs the `then` of each
    /// outcome. That includes the tasks that those start, up to 100,000 attempts. Returns the number of attempts.
    ///
    /// After a failed attempt, [`LocalServer::advance`] lets the backoff pass.
    ///
    /// # Panics
    /// If the server has no [worker](LocalServer::with_tasks), or if that panics.
    pub async fn run_due_tasks(&self) -> usize {
        let node = &self.inner.0;
        node.run_due_tasks(node.worker.get().expect("give the server a worker with `with_tasks`")).await
    }

    /// The number of tasks that have no outcome yet.
    pub fn pending_tasks(&self) -> usize {
        self.inner.count_tasks(TaskState::Pending)
    }

    /// The number of tasks without a `then` that have ended with an error.
    pub fn failed_tasks(&self) -> usize {
        self.inner.count_tasks(TaskState::Failed)
    }

    /// Makes the failed timers and tasks due again, as `debug retry-timers` does in a cluster.
    pub fn retry_failed(&self) {
        self.inner.retry_failed();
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
            let emitted: Emitted<_> = serde_json::from_slice(item).unwrap_or_else(|error| panic!("{error}"));
            all.extend(emitted.events);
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
pub(crate) struct DynLocalServer(Arc<LocalNode>);

/// What the clones of a local server share. It does for one process what a node does for a cluster.
struct LocalNode {
    locked: Mutex<LockedState>,
    methods: &'static Methods,
    /// When log time was 0, and the date at that moment.
    began_at: Instant,
    began_date: SystemTime,
    effects: AssertUnwindSafe<Effects>,
    worker: OnceLock<Worker>,
    live: LiveQueries,
    key_rules: KeyRules,
    /// Callers are recognized by layers alone, since the server belongs to no cluster.
    cluster: Arc<str>,
}

/// All that a command changes, apart from its timers and events.
struct LockedState {
    state: Box<dyn DynState>,
    runner: Runner,
    /// The runner needs these, although they stay empty.
    digests: RunDigests,
    undo: Undo,
    keys: IdempotencyCache,
    /// Recognizes retries without a key. It knows commands by their arguments alone, which spares a copy.
    recent: RecentCommands,
    /// Recognizes the copies of commands that have an id.
    seen: SeenCommands,
    /// Grows with each command.
    revision: u64,
    /// The log time of the state.
    time_ms: u64,
    /// How far [`LocalServer::advance`] has moved the clock in all.
    advanced: Duration,
    /// The revision of the last event that a test has taken.
    taken_revision: u64,
}

impl DynLocalServer {
    fn new(state: Box<dyn DynState>, methods: &'static Methods) -> Self {
        let began_at = Instant::now();
        let began_date = SystemTime::now();
        let since_1970 = began_date.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        // Revisions begin at the current time in microseconds, so that they exceed those of an earlier process.
        let revision = u64::try_from(since_1970.as_micros()).unwrap_or_default();
        let effects = AssertUnwindSafe(Effects::default());
        let locked = Mutex::new(LockedState {
            state,
            runner: Runner::new(effects.clone()),
            digests: RunDigests::default(),
            undo: Undo::default(),
            keys: IdempotencyCache::default(),
            recent: RecentCommands::default(),
            seen: SeenCommands::new(COMMAND_IDS_KEPT),
            revision,
            time_ms: 0,
            advanced: Duration::ZERO,
            taken_revision: revision,
        });
        // Events up to this revision count as lost, so that a subscriber of an earlier process notices the gap.
        effects.begin_at(revision);
        Self(Arc::new(LocalNode {
            locked,
            methods,
            began_at,
            began_date,
            effects,
            worker: OnceLock::new(),
            live: LiveQueries::default(),
            key_rules: KeyRules::new(methods.services, methods.received),
            cluster: "".into(),
        }))
    }

    pub(super) fn client(&self) -> RpcClient {
        RpcClient::in_process(self.clone())
    }

    /// The revision of the last command.
    pub(super) fn revision(&self) -> u64 {
        self.0.revision()
    }

    fn advance(&self, time: Duration) {
        self.0.locked.lock().advanced += time;
        // Taking the lock runs the timers that have become due.
        drop(self.0.lock_current());
        self.0.effects.note_due_tasks();
    }

    pub(crate) fn set_worker(&self, worker: Worker) {
        assert!(self.0.worker.set(worker).is_ok(), "the server has a worker already");
    }

    fn count_tasks(&self, state: TaskState) -> usize {
        // Taking the lock runs the timers that are due, which may start tasks.
        let _guard = self.0.lock_current();
        self.0.effects.read_tasks(|tasks| tasks.iter().filter(|task| task.state == state).count())
    }

    fn retry_failed(&self) {
        let locked = self.0.lock_current();
        self.0.effects.retry_failed(locked.time_ms);
        self.0.effects.retry_failed_tasks(locked.time_ms);
    }

    pub(crate) fn run_timers(&self) -> impl Future<Output = ()> + use<> {
        // The future holds the server only while it runs timers, so that it ends with the server.
        let weak_node = Arc::downgrade(&self.0);
        let mut next_due = self.0.effects.next_due_ms();
        let tasks = self.0.run_tasks();
        let timers = async move {
            loop {
                let wait = match weak_node.upgrade() {
                    Some(node) => node.run_due_timers(&mut next_due),
                    None => return,
                };
                // The wait also ends if another timer becomes the first.
                let _ = timeout(wait, next_due.changed()).await;
            }
        };
        async move {
            tokio::select! {
                () = timers => {}
                () = tasks => {}
            }
        }
    }

    /// Passes the JSON of each [`Emitted`] to `take`, except those that an earlier call has taken. Panics if some of
    /// them are no longer kept.
    fn take_events(&self, take: &mut dyn FnMut(&[u8])) {
        let mut locked = self.0.lock_current();
        let stream = self.0.methods.event_stream().unwrap_or_default();
        loop {
            let page =
                self.0.effects.events_after(stream, locked.taken_revision).unwrap_or_else(|error| panic!("{error}"));
            let Some((last, _)) = page.last() else { return };
            locked.taken_revision = *last;
            for (_, item) in &page {
                take(item);
            }
        }
    }
}

impl LocalNode {
    /// Locks the state and brings it to the current time, which runs all timers up to that.
    fn lock_current(&self) -> MutexGuard<'_, LockedState> {
        let mut locked = self.locked.lock();
        let elapsed = self.began_at.elapsed() + locked.advanced;
        let now_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        // A timer that sets itself again without a wait would keep this loop in one millisecond forever. So only as
        // many timers run in a millisecond as were pending when it began, and further ones move to the next. This
        // counts how many may still run in the current millisecond, and is `None` before the first timer.
        let mut room_in_millisecond: Option<usize> = None;
        while let Some(timer) = self.effects.take_due(now_ms) {
            let earliest_ms = if room_in_millisecond == Some(0) { locked.time_ms + 1 } else { locked.time_ms };
            let time_ms = timer.due_ms.max(earliest_ms);
            room_in_millisecond = match room_in_millisecond {
                Some(room) if time_ms == locked.time_ms => Some(room - 1),
                Some(_) | None => Some(self.effects.timer_count()),
            };
            locked.time_ms = time_ms;
            let Ok((method, arguments)) = LoggedCall::parts(timer.call()) else { continue };
            let result = self.run(&mut locked, Step::Timer(&timer), method, arguments);
            if result.is_err() {
                // As at a node, a timer that has panicked is kept among the failed ones too.
                self.effects.put_back(&timer, Queue::Failed, time_ms);
            }
        }
        locked.time_ms = locked.time_ms.max(now_ms);
        locked
    }

    /// Runs the timers that are due, and returns how long to sleep before the next.
    fn run_due_timers(&self, next_due: &mut watch::Receiver<Option<u64>>) -> Duration {
        let now_ms = self.lock_current().time_ms;
        let due_ms = next_due.borrow_and_update().unwrap_or(u64::MAX);
        let wait_ms = due_ms.saturating_sub(now_ms).max(1);
        Duration::from_millis(wait_ms).min(SLEEP_MAX)
    }

    /// The context of a command or a query. With a `cluster`, it finds the caller of the current call. A timer passes
    /// `None`, because it has no caller.
    fn context(&self, locked: &LockedState, cluster: Option<&Arc<str>>) -> ApplyContext {
        let time = Duration::from_millis(locked.time_ms);
        let cx = ApplyContext::new(locked.revision, time, fastrand::u64(..));
        cx.with_wall_time(self.began_date + time).for_current_call(cluster.cloned())
    }

    /// Runs a command or a timer as the next revision, and carries out its effects. One that panics has none.
    fn run(&self, locked: &mut LockedState, step: Step<'_>, method: &str, arguments: &str) -> RpcResult<String> {
        locked.revision += 1;
        let cluster = if matches!(step, Step::Command) { Some(&self.cluster) } else { None };
        let mut cx = self.context(locked, cluster);
        let LockedState { state, runner, digests, undo, .. } = locked;
        undo.take_snapshot_if_due(&mut **state);
        let ran = runner.run(RULES, step, &mut cx, digests, |cx| undo.run(&mut **state, cx, method, arguments));
        let reply = match ran.result {
            // An invalid call returns here. `reply` may be the method's own error, which has effects.
            Ok(returned) => returned?,
            Err(_panic) => return Err(undo.undo_panic(&mut **state, method)),
        };
        // This wakes the live queries.
        self.effects.note_changes(locked.revision);
        reply
    }

    /// Answers a query. Its answer is encoded without the lock, because that can take long.
    fn answer(&self, method: &str, arguments: &str, caller: CallerName) -> QueryAnswer {
        let locked = self.lock_current();
        let mut cx = self.context(&locked, None).asked_by(caller);
        locked.runner.set_query_time(RULES.rsm, &mut cx);
        let answer = locked.state.answer(&cx, method, arguments);
        drop(locked);
        // A query returns a function that writes its answer as JSON.
        let json = answer.flatten().and_then(|mut write| write(String::new())).map(Bytes::from);
        QueryAnswer { json, is_personal: cx.has_read_caller(), has_read_time: cx.has_read_time() }
    }
}

impl QuerySource for LocalNode {
    fn changes(&self) -> watch::Receiver<u64> {
        self.effects.changes()
    }

    fn current_caller(&self) -> CallerName {
        caller_name::current(&self.cluster).map(Arc::from)
    }

    fn try_answer(&self, method: &str, arguments: &str, caller: &CallerName) -> Option<QueryAnswer> {
        Some(self.answer(method, arguments, caller.clone()))
    }
}

#[traitwire::async_trait]
impl StreamSource for LocalNode {
    fn effects(&self) -> &Effects {
        &self.effects
    }

    fn live(&self) -> &LiveQueries {
        &self.live
    }

    fn revision(&self) -> u64 {
        self.lock_current().revision
    }

    async fn catch_up(&self) -> RpcResult<()> {
        Ok(())
    }

    async fn answer_query(&self, name: &str, arguments: Bytes) -> RpcResult<Bytes> {
        self.answer(name, text(&arguments)?, self.current_caller()).json
    }

    /// Never completes, because a local state is never stale. Every open stream awaits this future, so it runs the
    /// timers when they are due. Otherwise their events would wait for the next call.
    async fn outdated(&self) -> RpcError {
        let mut next_due = self.effects.next_due_ms();
        loop {
            let wait = self.run_due_timers(&mut next_due);
            // The wait also ends if another timer becomes the first.
            let _ = timeout(wait, next_due.changed()).await;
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
        let id = CommandId::read(&args).map(|(id, _)| id);
        let args = methods.checked(method, args)?;
        if method.is_stream() {
            return Box::pin(follow(self.0.clone(), methods, method, &args)).await;
        }
        if method.is_read_only() {
            return self.0.answer(name, text(&args)?, self.0.current_caller()).json;
        }
        self.0.submit(method, text(&args)?, id)
    }

    fn method(&self, name: &str) -> Option<&'static MethodDescriptor> {
        (self.0.methods.method)(name)
    }

    fn services(&self) -> Vec<&'static ServiceDescriptor> {
        (self.0.methods.services)()
    }
}
