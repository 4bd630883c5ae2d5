//! What a command may take from outside its arguments, and where it records its effects.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;
use traitwire::codegen::encode_message;
use traitwire::{Code, MethodDescriptor, RpcResult, ServiceDescriptor};

use super::digest::{Digest, mix};
use super::task_id::TakenIds;
use super::timer_turn::TimerTurn;
use super::version::Versions;
use crate::access::caller_name;
use crate::rsm::legacy::rules::ReplayRules;
use crate::rules;
use crate::services::raft::Index;

/// What a command may take from outside its arguments. It is the same on every node.
///
/// ```
/// use std::time::Duration;
///
/// use traitwire_raft::rsm::ApplyContext;
///
/// let seed = 7;
/// let one = ApplyContext::new(12, Duration::from_secs(3), seed);
/// let other = ApplyContext::new(12, Duration::from_secs(3), seed);
/// assert_eq!((one.revision(), one.time()), (12, Duration::from_secs(3)));
/// assert_eq!([one.random(), one.random()], [other.random(), other.random()]);
/// ```
#[derive(Clone, Debug)]
pub struct ApplyContext {
    revision: Index,
    /// Log time.
    time: Duration,
    /// How far pending timers hold [`ApplyContext::time`] behind `time`.
    lag_ms: u64,
    /// The key of the timer that runs, if there is a lag.
    running_timer: Option<Box<str>>,
    /// Set while a timer runs, if that must not starve the others.
    timer_turn: Option<TimerTurn>,
    rules: &'static ReplayRules,
    /// Whether a timer runs under a savepoint, so that its panic needs no rebuild.
    undoes_panic: bool,
    /// `None` while the state has never had a task.
    taken_ids: Option<TakenIds>,
    has_read_time: Cell<bool>,
    /// The state of the random number generator.
    random: Cell<u64>,
    /// The version of the service whose method runs.
    version: Cell<u32>,
    /// The versions in the log. Without a log, each service has the newest version of this binary.
    versions: Option<Versions>,
    /// Milliseconds since 1970.
    date_ms: u64,
    /// The name of the caller, if there is one. For a query, it is unset until the query asks.
    caller: OnceCell<Option<String>>,
    asker: Asker,
    recorded: Recorded,
}

/// The caller of a query, who is looked up only if the query asks.
#[derive(Clone, Debug)]
enum Asker {
    Unknown,
    /// That of the call which this task serves, in a cluster with this name.
    CurrentCall(Arc<str>),
    Named(Arc<str>),
}

/// What a command has recorded.
#[doc(hidden)]
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Effect {
    /// Sets a timer, in place of any with its key. `call` has the form of a command.
    Set { key: String, due_ms: u64, call: String },
    /// Sets a timer for a date, in milliseconds since 1970.
    SetDate { key: String, date_ms: u64, call: String },
    /// Removes the timer with this key, if there is one.
    Cancel { key: String },
    /// Adds an event to the stream with this name.
    Emit { stream: &'static str, json: String },
    /// Starts a task whose id is free. `call` has the form of a command.
    Start { id: String, call: String },
}

/// What a command has produced so far. A clone of the context begins with none of it.
#[derive(Default)]
struct Recorded {
    /// The node's digest of replies. The context borrows it during a command, so that generated code can add the reply
    /// while that still has its type.
    digest: Cell<Option<Box<Digest>>>,
    /// Whether the reply or the error of the command has been added to the digest.
    has_reply: Cell<bool>,
    /// Whether the command has returned to its savepoint.
    is_undone: Cell<bool>,
    effects: Cell<Vec<Effect>>,
    /// The ids of the tasks among them.
    started: Cell<Option<BTreeSet<String>>>,
}

impl Recorded {
    /// Exchanges the digest and the effects with those of another context.
    fn swap_with(&self, other: &Self) {
        self.digest.swap(&other.digest);
        self.effects.swap(&other.effects);
        self.started.swap(&other.started);
        self.is_undone.swap(&other.is_undone);
    }
}

impl Clone for Recorded {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl fmt::Debug for Recorded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorded").finish_non_exhaustive()
    }
}

impl ApplyContext {
    /// A context for tests. `seed` determines the random numbers.
    pub fn new(revision: u64, time: Duration, seed: u64) -> Self {
        Self {
            revision,
            time,
            lag_ms: 0,
            running_timer: None,
            timer_turn: None,
            rules: ReplayRules::TODAY,
            undoes_panic: false,
            taken_ids: None,
            has_read_time: Cell::new(false),
            random: Cell::new(seed),
            version: Cell::new(1),
            versions: None,
            date_ms: millis(time),
            caller: OnceCell::new(),
            asker: Asker::Unknown,
            recorded: Recorded::default(),
        }
    }

    /// The same context with a [caller](ApplyContext::caller), for a test that calls a method directly.
    #[must_use]
    pub fn with_caller(self, name: impl Into<String>) -> Self {
        Self { caller: Some(name.into()).into(), ..self }
    }

    /// The same context with a [date](ApplyContext::wall_time), for a test that calls a method directly.
    #[must_use]
    pub fn with_wall_time(self, time: SystemTime) -> Self {
        self.with_date_ms(millis(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()))
    }

    /// The same context with another [`ApplyContext::version`] than 1, for a test that calls a method directly.
    #[must_use]
    pub fn with_version(self, version: u32) -> Self {
        self.version.set(version);
        self
    }

    /// The version of the service whose rules apply. It is a part of the replicated state, and rises once all nodes run
    /// a release with a higher `version`. A method that has changed its rules keeps the old ones for lower versions,
    /// since a new release also runs the commands that are in the log.
    pub fn version(&self) -> u32 {
        self.version.get()
    }

    /// The index of the command in the log. It grows with each command. In a query, it is the index up to which the
    /// answer reflects the log.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The time for commands and queries: [log time](ApplyContext::entry_time), held back at the first pending timer.
    ///
    /// Suppose a timer is set for 60 s, and a command has the log time 62 s. If the timer has not run yet, the command
    /// sees 60 s. So no command sees a time beyond a timer whose effects are missing from the state. Once the overdue
    /// timers have run, this time catches up with log time. It never goes back.
    pub fn time(&self) -> Duration {
        self.entry_time().saturating_sub(Duration::from_millis(self.lag_ms))
    }

    /// *Log time*: the clock that the leader writes into the entries, counted from the bootstrap of the cluster.
    ///
    /// It never goes back. It stands still while there is no leader, and a change of the leader can lose up to 10 s in
    /// which no command came. In a query, it is the time of the last command, or up to 10 s later.
    ///
    /// Unlike [`ApplyContext::time`], it does not wait for timers, and so never runs faster than real time. Count from
    /// it what must not end early, such as a lease.
    pub fn entry_time(&self) -> Duration {
        self.has_read_time.set(true);
        self.time
    }

    /// The date and time, to within 10 ms of the leader's system time when it received the command. It goes back only
    /// if an operator resets it, and jumps while there is no leader. Use it for what people read, and
    /// [`ApplyContext::time`] for waits. In a query, it is that of the last command.
    ///
    /// It counts from 1970 with log time until all nodes of the cluster know dates.
    pub fn wall_time(&self) -> SystemTime {
        self.has_read_time.set(true);
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.date_ms)
    }

    /// The name of the [client or admin](crate::Caller) that a certificate, a token or a layer has established. No
    /// client can claim another one. A timer has no caller, and neither has a command before all nodes of the cluster
    /// know callers.
    pub fn caller(&self) -> Option<&str> {
        let caller = self.caller.get_or_init(|| match &self.asker {
            Asker::Unknown => None,
            Asker::CurrentCall(cluster) => caller_name::current(cluster),
            Asker::Named(name) => Some(name.to_string()),
        });
        caller.as_deref()
    }

    /// The next random number of this command (SplitMix64 by Steele, Lea and Flood, 2014). Clients may be able to
    /// predict it, so do not use it for passwords or keys.
    pub fn random(&self) -> u64 {
        // An algorithm of a library could change with its version, and nodes may run different ones.
        let state = self.random.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.random.set(state);
        mix(state)
    }
}

// What generated code and the simulator call.
#[doc(hidden)]
impl ApplyContext {
    /// Sets [`ApplyContext::version`] for a method of a service, whose newest version in this binary is `newest`.
    #[inline]
    pub fn enter(&self, service: &ServiceDescriptor, newest: u32) {
        let version = match &self.versions {
            // A service that has only version 1 needs no lookup.
            Some(in_log) if newest > 1 => in_log.get(service.version_name()),
            // Without a log, the newest version applies too.
            _ => newest,
        };
        self.version.set(version);
    }

    /// Adds a reply to the digest, and passes the result on. For an error, the state machine adds its code.
    pub fn replied<T: Serialize>(&self, method: &str, result: RpcResult<T>) -> RpcResult<T> {
        if let Ok(reply) = &result {
            self.add_reply(method, reply);
        }
        result
    }

    /// Adds the reply or the error of a method with its own error type to the digest, and passes the result on.
    pub fn replied_typed<T: Serialize, E: Serialize>(&self, method: &str, result: Result<T, E>) -> Result<T, E> {
        match &result {
            Ok(reply) => self.add_reply(method, reply),
            Err(error) => self.add_to_digest(|digest| digest.add_error(method, self.revision, error)),
        }
        result
    }

    /// Runs a method with the typed context of its service, and takes over what that has recorded.
    pub fn lend<Typed: From<Self> + Deref<Target = Self>, T>(&self, run: impl FnOnce(&Typed) -> T) -> T {
        // A typed context owns its `ApplyContext`, so it gets a clone. The digest and the effects move there and back.
        let typed = Typed::from(self.clone());
        self.recorded.swap_with(&typed.recorded);
        let result = run(&typed);
        self.recorded.swap_with(&typed.recorded);
        // Later random numbers continue after those that the method has drawn.
        self.random.set(typed.random.get());
        result
    }

    /// Adds an event to the stream of a method.
    ///
    /// # Panics
    /// If JSON cannot hold the event. The command has no effect then.
    pub fn emit_event<T: Serialize + DeserializeOwned>(&self, stream: &MethodDescriptor, event: &T) {
        let json = encode_message(stream, event).unwrap_or_else(|error| panic!("{error}"));
        self.record(Effect::Emit { stream: stream.name, json }, stream.name, event);
    }

    /// Shows each effect so far to `look`, for a simulator that checks them.
    pub fn peek_effects(&self, mut look: impl FnMut(&Effect)) {
        let effects = self.take_effects();
        for effect in &effects {
            look(effect);
        }
        self.recorded.effects.set(effects);
    }

    /// The context of a query at another place in the log, with the versions of this one.
    #[must_use]
    pub fn moved_to(&self, revision: u64, time: Duration) -> Self {
        Self { revision, time, lag_ms: 0, random: Cell::new(revision), ..self.clone() }
    }

    /// The same context without a caller, as a timer has it.
    #[must_use]
    pub fn without_caller(self) -> Self {
        Self { caller: None.into(), ..self }
    }
}

impl ApplyContext {
    /// The same context with a date, in milliseconds since 1970.
    pub(crate) fn with_date_ms(self, date_ms: u64) -> Self {
        Self { date_ms, ..self }
    }

    /// The date, in milliseconds since 1970.
    pub(crate) fn date_ms(&self) -> u64 {
        self.date_ms
    }

    /// Holds [`ApplyContext::time`] back at an earlier time.
    pub(in crate::rsm) fn hold_at(&mut self, time_ms: u64) {
        self.lag_ms = self.time_ms().saturating_sub(time_ms);
    }

    /// Notes which timer runs, for [`ApplyContext::set_timer`]. That needs it only while time is held back, so call
    /// [`ApplyContext::hold_at`] first.
    pub(in crate::rsm) fn set_running_timer(&mut self, key: &str) {
        self.running_timer = if self.lag_ms > 0 { Some(key.into()) } else { None };
    }

    /// Notes that a timer runs, so that those which it sets cannot stay ahead of all others.
    pub(in crate::rsm) fn set_timer_turn(&mut self, turn: TimerTurn) {
        self.timer_turn = Some(turn);
    }

    /// Whether a query has asked for the time or the date.
    pub(crate) fn has_read_time(&self) -> bool {
        self.has_read_time.get()
    }

    /// The same context for the call that this task serves, in a cluster with this name.
    pub(crate) fn for_current_call(self, cluster: Option<Arc<str>>) -> Self {
        Self { asker: cluster.map_or(Asker::Unknown, Asker::CurrentCall), ..self }
    }

    /// The same context for the query of a subscriber.
    pub(crate) fn asked_by(self, caller: Option<Arc<str>>) -> Self {
        Self { asker: caller.map_or(Asker::Unknown, Asker::Named), ..self }
    }

    /// Whether a query has asked who calls.
    pub(crate) fn has_read_caller(&self) -> bool {
        self.caller.get().is_some()
    }

    /// Log time, which pending timers do not hold back.
    pub(crate) fn time_ms(&self) -> u64 {
        millis(self.time)
    }

    /// Records a timer that runs `call`, a call of `method`, at the log time `due_ms`.
    pub(crate) fn set_timer(&self, method: &str, key: String, due_ms: u64, call: String) {
        // An overdue timer that sets itself again is due at log time at the earliest. Otherwise timers that keep
        // setting themselves within the lag would hold each other's time back forever.
        let sets_itself = self.running_timer.as_deref() == Some(key.as_str());
        let due_ms = if sets_itself { due_ms.max(self.time_ms()) } else { due_ms };
        let due_ms = self.timer_turn.map_or(due_ms, |turn| turn.queued_time_ms(due_ms));
        self.record(Effect::Set { key: key.clone(), due_ms, call }, method, &(key, due_ms));
    }

    /// Records a timer for a date, in milliseconds since 1970. In an old log, or without a log, it
    /// records an ordinary timer instead, for the log time at which that date is expected.
    pub(crate) fn set_date_timer(&self, method: &str, key: String, date_ms: u64, call: String) {
        if !self.versions.as_ref().is_some_and(|versions| versions.rules().has_date_timers) {
            let wait_ms = date_ms.saturating_sub(self.date_ms);
            self.set_timer(method, key, self.time_ms().saturating_add(wait_ms), call);
            return;
        }
        let date_ms = self.timer_turn.map_or(date_ms, |turn| turn.queued_date_ms(date_ms));
        // The key and the date also enter the digest, under the name of the timer's method, so that nodes compare them.
        self.record(Effect::SetDate { key: key.clone(), date_ms, call }, method, &(key, date_ms));
    }

    /// Adds the arguments of a timer to the digest, below the name of its method.
    pub(crate) fn add_timer_arguments<T: Serialize>(&self, method: &str, arguments: &T) {
        /// Gives the arguments fields of their own. Earlier releases lack those, and so are not compared in them.
        #[derive(Serialize)]
        struct Timer<'a, T> {
            arguments: &'a T,
        }
        self.change_digest(|digest| digest.add_reply(method, self.revision, &Timer { arguments }));
    }

    pub(crate) fn rules(&self) -> &'static ReplayRules {
        self.rules
    }

    pub(in crate::rsm) fn set_rules(&mut self, rules: &'static ReplayRules) {
        self.rules = rules;
    }

    pub(super) fn undoes_panic(&self) -> bool {
        self.undoes_panic
    }

    pub(in crate::rsm) fn undo_panic(&mut self) {
        self.undoes_panic = true;
    }

    pub(in crate::rsm) fn set_taken_ids(&mut self, ids: TakenIds) {
        self.taken_ids = Some(ids);
    }

    /// Records the start of a task of `method`, unless its id is taken. Returns whether it was free.
    pub(crate) fn start_task(&self, method: &str, id: String, call: String) -> bool {
        if self.taken_ids.as_ref().is_some_and(|taken| taken.contains(&id)) {
            return false;
        }
        let mut started = self.recorded.started.take().unwrap_or_default();
        let is_new = started.insert(id.clone());
        self.recorded.started.set(Some(started));
        if is_new {
            // As a value, the id also shows a task of another method. See `record`.
            self.change_digest(|digest| digest.add_reply(STARTED, self.revision, &id));
            self.record(Effect::Start { id: id.clone(), call }, method, &id);
        }
        is_new
    }

    /// Records that the timer with this key is removed.
    pub(crate) fn cancel_timer(&self, key: String) {
        self.record(Effect::Cancel { key: key.clone() }, CANCELLED, &key);
    }

    /// Records an effect, and adds `compared` to the digest of replies under `name`, so that nodes compare effects too.
    fn record(&self, effect: Effect, name: &str, compared: &impl Serialize) {
        let sets_timer = matches!(effect, Effect::Set { .. } | Effect::SetDate { .. });
        let mut effects = self.take_effects();
        effects.push(effect);
        self.recorded.effects.set(effects);
        if let Some(mut digest) = self.recorded.digest.take() {
            digest.add_reply(name, self.revision, compared);
            if sets_timer {
                // `name` is the method of the timer, and names a field of the digest. Only fields that both nodes have
                // are compared, so the method is added as a value too. Otherwise a different one would go unnoticed.
                digest.add_reply("the method of a timer", self.revision, name);
            }
            self.recorded.digest.set(Some(digest));
        }
    }

    /// Removes and returns the effects so far, in the order in which they were recorded.
    pub(in crate::rsm) fn take_effects(&self) -> Vec<Effect> {
        self.recorded.effects.take()
    }

    /// Calls `read` on the effects that were recorded so far.
    pub(in crate::rsm) fn read_effects<T>(&self, read: impl FnOnce(&[Effect]) -> T) -> T {
        let effects = self.recorded.effects.take();
        let result = read(&effects);
        self.recorded.effects.set(effects);
        result
    }

    /// Notes the digest before a command that may be undone.
    pub(super) fn take_savepoint(&self) {
        self.change_digest(Digest::take_savepoint);
    }

    /// Drops the timers, tasks and events of the command. They leave the digest too, so a release may check its
    /// arguments before or after it records them.
    pub(super) fn return_to_savepoint(&self) {
        let starts_task = |effect: &Effect| matches!(effect, Effect::Start { .. });
        self.recorded.effects.set(rules::effects::effects_after_undo(self.take_effects(), starts_task));
        self.recorded.started.take();
        self.recorded.is_undone.set(true);
        self.change_digest(Digest::return_to_savepoint);
    }

    /// The result of the command as its caller gets it. An error that was undone says "not executed", except with the
    /// codes after which clients would run the command again.
    pub(crate) fn for_caller(&self, result: RpcResult<String>) -> RpcResult<String> {
        // Replies are stored, so this rule has the version of the other one about undone commands.
        let is_undone = self.recorded.is_undone.take() && self.rules.undoes_err_replies;
        result.map_err(|error| {
            let is_retried = matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded);
            if is_undone && !is_retried { error.not_executed() } else { error }
        })
    }

    fn change_digest(&self, change: impl FnOnce(&mut Digest)) {
        if let Some(mut digest) = self.recorded.digest.take() {
            change(&mut digest);
            self.recorded.digest.set(Some(digest));
        }
    }

    /// The same context with the versions of a log.
    pub(crate) fn with_log_versions(self, versions: Versions) -> Self {
        Self { versions: Some(versions), ..self }
    }

    /// Runs a command, and returns its reply. Meanwhile the context borrows `digest`, which is created if it is `None`.
    ///
    /// The context adds each timer and event to it as the command records them, and generated code adds the typed
    /// reply. For any other state machine, this function adds the reply's `json` afterwards.
    pub(in crate::rsm) fn run_with_digest<T, E>(
        &self,
        digest: &mut Option<Box<Digest>>,
        run: impl FnOnce() -> Result<T, E>,
        json: fn(&T) -> &str,
    ) -> Result<T, E> {
        // The context holds the digest while the command runs, and hands it back below.
        self.recorded.digest.set(Some(digest.take().unwrap_or_default()));
        let reply = run();
        // `has_reply` is set if the state machine has added the reply itself, with its type.
        if let Ok(reply) = &reply
            && !self.recorded.has_reply.get()
        {
            self.add_json_reply(json(reply));
        }
        *digest = self.recorded.digest.take();
        reply
    }

    /// Adds a reply that is known only as text. One with an object is parsed first, because the order of an object's
    /// keys may differ between nodes.
    fn add_json_reply(&self, json: &str) {
        if json.contains('{')
            && let Ok(value) = serde_json::from_str::<serde_json::Value>(json)
        {
            self.add_reply(UNNAMED, &value);
        } else {
            self.add_reply(UNNAMED, json);
        }
    }

    /// Adds the reply of the running command to the digest, under the name of its method.
    pub(crate) fn add_reply<T: Serialize + ?Sized>(&self, method: &str, reply: &T) {
        self.add_to_digest(|digest| digest.add_reply(method, self.revision, reply));
    }

    /// Lets `add` put the result of the command into the digest. Does nothing if the context has borrowed no digest.
    fn add_to_digest(&self, add: impl FnOnce(&mut Digest)) {
        self.change_digest(|digest| {
            add(digest);
            self.recorded.has_reply.set(true);
        });
    }
}

/// A duration in whole milliseconds, saturating at `u64::MAX`.
fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The name in digests of the timers that commands cancel.
const CANCELLED: &str = "cancel";

/// The name in digests of the tasks that commands start.
const STARTED: &str = "the id of a task";

/// The name in digests of the commands of a state machine without methods.
pub(in crate::rsm) const UNNAMED: &str = "command";
