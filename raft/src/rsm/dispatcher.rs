//! Begins the attempts of tasks that are due, and writes down how they have ended. A leader and a local server run
//! this.
//!
//! That an attempt has begun is in no log. So a task that waits costs no entry, and the next leader simply begins
//! those that have no outcome.

use std::collections::{HashSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use traitwire::log::{Excerpt, LogThrottle};

use super::effects::{Effects, EndedAttempt, Restart, StoredTask, TaskNumber};
use super::machine::task::{Attempted, Task, TaskType, Verdict};
use super::machine::task_id::StoredKey;
use super::machine::worker::{Executor, WorkedTask, Worker};
use crate::rules;

/// A method begins no attempt while this many of its outcomes, or this many bytes of them, are not in the log.
const UNWRITTEN_MAX: usize = 1_024;
const UNWRITTEN_BYTES_MAX: usize = 4 << 20;

/// Nor while its outcomes in the state have this size, because `then` is paused, fails or cannot keep up.
const STORED_OUTCOME_BYTES_MAX: u64 = 64 << 20;

/// An entry takes no further attempt once it has this size.
const ENTRY_BYTES: usize = 256 << 10;

/// A failed attempt keeps its place for this long. A provider that refuses at once would otherwise get thousands of
/// calls a second, and so would the log.
const FAILURE_TIME_MIN: Duration = Duration::from_millis(100);

/// How often the dispatcher asks whether what holds back an attempt or an outcome has ended.
const HELD_POLL: Duration = Duration::from_millis(100);

/// The longest sleep while nothing is due.
const SLEEP_MAX: Duration = Duration::from_secs(60);

static FAILURE_LOG: LogThrottle = LogThrottle::new(Duration::from_secs(1));

/// Where the tasks come from, and where their outcomes go.
pub(crate) trait TaskLog: Send + Sync {
    fn effects(&self) -> &Effects;

    /// The present log time.
    fn now_ms(&self) -> u64;

    /// Calls `begin` if attempts of this task may begin. The state does not change meanwhile.
    fn if_allowed(&self, task: &TaskType, begin: &mut dyn FnMut());

    /// How many attempts of this task may run at once.
    fn places(&self, task: &TaskType) -> u32 {
        task.concurrency
    }

    /// Whether every member can read this call of a `then` method.
    fn is_readable(&self, call: &dyn Fn() -> String) -> bool;

    /// Writes one entry, and waits until it is applied. Returns false, after a pause, if the log has refused it.
    fn write(&self, attempts: Vec<EndedAttempt>) -> BoxFuture<'_, bool>;
}

/// Makes one attempt for a test, on its runtime, and decides what becomes of the task.
pub(crate) async fn attempt(worked: &WorkedTask, task: &StoredTask) -> EndedAttempt {
    let attempted = call(worked, task, Executor::Caller).await;
    decide(&worked.declared, task, attempted)
}

async fn call(worked: &WorkedTask, task: &StoredTask, executor: Executor) -> Attempted {
    let attempt = task.attempt();
    let key = rules::effects::key_of_attempt(StoredKey::parse(&task.id).key, attempt);
    worked.attempt(Task::new(key).with_attempt(attempt), task.arguments(), executor).await
}

/// Decides what becomes of a task, and logs a failure.
fn decide(declared: &TaskType, task: &StoredTask, attempted: Attempted) -> EndedAttempt {
    let attempt = task.attempt();
    let failure = if matches!(attempted, Attempted::Failed { .. }) { attempted.error() } else { None };
    let verdict = declared.verdict(attempted, attempt, fastrand::f64());
    let error = if let Verdict::Fail { error } = &verdict { Some(error) } else { failure.as_ref() };
    if let Some(error) = error
        && let Some(suppressed) = FAILURE_LOG.permit()
    {
        let method = task.method();
        let key = Excerpt(StoredKey::parse(&task.id).key);
        tracing::warn!(method, %key, attempt, suppressed, "an attempt has failed: {error}");
    }
    EndedAttempt { task: task.number, attempt, verdict }
}

/// An attempt that has ended, and is not in the log yet.
struct Unwritten {
    /// The place of its method in the worker.
    method: usize,
    task: Arc<StoredTask>,
    ended: EndedAttempt,
    /// What applies if its `then` starts it again.
    restart: Option<Restart>,
}

impl Unwritten {
    /// About its size in an entry.
    fn bytes(&self) -> usize {
        const OVERHEAD_BYTES: usize = 100;
        match &self.ended.verdict {
            Verdict::Done => OVERHEAD_BYTES,
            Verdict::Then { outcome: text, .. }
            | Verdict::Retry { error: text, .. }
            | Verdict::Fail { error: text } => OVERHEAD_BYTES + text.len(),
        }
    }
}

/// What one method has under way.
#[derive(Default)]
struct Load {
    /// The tasks whose attempts run, or are not in the log yet.
    begun: HashSet<TaskNumber>,
    running: usize,
    unwritten_bytes: usize,
}

impl Load {
    /// How many attempts may begin.
    fn room(&self, concurrency: u32) -> usize {
        let unwritten = self.begun.len() - self.running;
        if unwritten >= UNWRITTEN_MAX || self.unwritten_bytes >= UNWRITTEN_BYTES_MAX {
            return 0;
        }
        (concurrency as usize).saturating_sub(self.running)
    }
}

struct Dispatcher<'a> {
    worker: &'a Worker,
    log: &'a dyn TaskLog,
    executor: Executor,
    /// In the order of the worker's tasks.
    loads: Vec<Load>,
    attempts: JoinSet<Unwritten>,
    unwritten: VecDeque<Unwritten>,
    /// Those in the entry that is on its way.
    in_entry: Vec<Unwritten>,
    /// Whether the log has refused the last entry.
    is_refused: bool,
}

/// Runs the tasks until it is dropped, which also drops their attempts.
pub(crate) async fn dispatch(worker: &Worker, log: &dyn TaskLog, executor: Executor) -> Infallible {
    let mut dispatcher = Dispatcher {
        worker,
        log,
        executor,
        loads: worker.tasks().iter().map(|_| Load::default()).collect(),
        attempts: JoinSet::new(),
        unwritten: VecDeque::new(),
        in_entry: Vec::new(),
        is_refused: false,
    };
    let mut due_tasks = log.effects().due_tasks();
    let mut writing = None;
    loop {
        due_tasks.mark_unchanged();
        if writing.is_none() {
            writing = dispatcher.next_entry().map(|attempts| log.write(attempts));
        }
        let wait = dispatcher.begin_attempts();
        tokio::select! {
            biased;
            Some(is_written) = OptionFuture::from(writing.as_mut()) => {
                writing = None;
                dispatcher.note_entry(is_written);
            }
            // An attempt catches the panics of its function, so it fails only if the runtime stops.
            Some(Ok(first)) = dispatcher.attempts.join_next() => {
                dispatcher.note_end(first);
                while let Some(Ok(next)) = dispatcher.attempts.try_join_next() {
                    dispatcher.note_end(next);
                }
            }
            Ok(()) = due_tasks.changed() => {}
            () = sleep(wait) => {}
        }
    }
}

impl Dispatcher<'_> {
    /// Returns how long nothing more can begin, unless a task starts, an attempt ends or an entry is applied.
    fn begin_attempts(&mut self) -> Duration {
        if self.is_refused {
            return HELD_POLL;
        }
        let now_ms = self.log.now_ms();
        let mut wait = if self.unwritten.is_empty() { SLEEP_MAX } else { HELD_POLL };
        for method in 0..self.loads.len() {
            wait = wait.min(self.begin_attempts_of(method, now_ms));
        }
        wait
    }

    fn begin_attempts_of(&mut self, method: usize, now_ms: u64) -> Duration {
        let declared = &self.worker.tasks()[method].declared;
        let load = &self.loads[method];
        let room = load.room(self.log.places(declared));
        let effects = self.log.effects();
        let name = declared.method.name;
        let pending = effects.read_tasks(|tasks| tasks.of_method(name).map_or(0, |own| own.pending().len()));
        if room == 0 || pending <= load.begun.len() {
            return SLEEP_MAX;
        }
        if declared.then.is_some_and(|then| effects.timer_bytes_of(then.name) >= STORED_OUTCOME_BYTES_MAX) {
            return HELD_POLL;
        }

        let mut wait = HELD_POLL;
        let mut due = Vec::new();
        self.log.if_allowed(declared, &mut || {
            wait = SLEEP_MAX;
            effects.read_tasks(|tasks| {
                let pending = tasks.of_method(name).into_iter().flat_map(|own| own.pending());
                for task in pending.filter(|task| !load.begun.contains(&task.number)).take(room) {
                    if task.begins_ms() > now_ms {
                        wait = Duration::from_millis(task.begins_ms() - now_ms);
                        break;
                    }
                    due.push(task.clone());
                }
            });
        });
        for task in due {
            self.begin(method, task);
        }
        wait
    }

    fn begin(&mut self, method: usize, task: Arc<StoredTask>) {
        let load = &mut self.loads[method];
        load.begun.insert(task.number);
        load.running += 1;
        let worker = self.worker.clone();
        let executor = self.executor;
        self.attempts.spawn(async move {
            let worked = &worker.tasks()[method];
            let began = Instant::now();
            let attempted = call(worked, &task, executor).await;
            let has_failed = matches!(attempted, Attempted::Failed { .. });
            let restart = Restart::after(&worked.declared, task.restarts(), &attempted, began.elapsed());
            let ended = decide(&worked.declared, &task, attempted);
            if has_failed {
                sleep_until(began + FAILURE_TIME_MIN).await;
            }
            Unwritten { method, task, ended, restart }
        });
    }

    fn note_end(&mut self, mut unwritten: Unwritten) {
        if let Some(restart) = unwritten.restart.take()
            && matches!(unwritten.ended.verdict, Verdict::Then { .. })
        {
            self.log.effects().expect_then(&unwritten.task, restart);
        }
        let load = &mut self.loads[unwritten.method];
        load.running -= 1;
        load.unwritten_bytes += unwritten.bytes();
        self.unwritten.push_back(unwritten);
    }

    /// The attempts for the next entry, if there are any. During a rollout, an outcome with a variant that some member
    /// lacks waits for the rest.
    fn next_entry(&mut self) -> Option<Vec<EndedAttempt>> {
        let mut bytes = self.in_entry.iter().map(Unwritten::bytes).sum::<usize>();
        for _ in 0..self.unwritten.len() {
            if bytes >= ENTRY_BYTES {
                break;
            }
            let next = self.unwritten.pop_front()?;
            if let Verdict::Then { method, outcome } = &next.ended.verdict
                && !self.log.is_readable(&|| next.task.then_call(method, outcome))
            {
                self.unwritten.push_back(next);
                continue;
            }
            bytes += next.bytes();
            self.in_entry.push(next);
        }
        if self.in_entry.is_empty() {
            return None;
        }
        Some(self.in_entry.iter().map(|unwritten| unwritten.ended.clone()).collect())
    }

    /// The attempts of a refused entry stay for the next one.
    fn note_entry(&mut self, is_written: bool) {
        self.is_refused = !is_written;
        if self.is_refused {
            return;
        }
        for written in self.in_entry.drain(..) {
            let load = &mut self.loads[written.method];
            load.begun.remove(&written.task.number);
            load.unwritten_bytes -= written.bytes();
        }
    }
}
