//! Checks of tasks: each attempt belongs to a task that a committed command has started, and each task gets one `then`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;
use traitwire::sync::Mutex;
use traitwire_raft::replicated::{TaskFunction, TaskType, Worker};
use traitwire_raft::services::rsm::TimerCount;
use traitwire_raft_core::services::raft::Index;

use super::alike;
use super::log::RunLog;
use crate::violation::{Rule, Violation, ensure};

/// The method of a task, and the key that its command has given it.
type TaskName = (String, String);

/// Takes an id such as `shop:shop.charge 17`.
fn name_of(id: &str) -> TaskName {
    let (owner, key) = id.split_once(' ').expect("an id has a key");
    let (_, method) = owner.split_once(':').expect("an id has a method");
    (method.to_owned(), key.to_owned())
}

/// The tasks that commands have started, and those that have had an attempt.
#[derive(Default)]
pub(super) struct Attempts {
    started: Mutex<BTreeSet<TaskName>>,
    attempted: Mutex<BTreeSet<TaskName>>,
}

impl Attempts {
    /// A node has applied the command, so it is committed.
    pub(super) fn note_start(&self, id: &str) {
        self.started.lock().insert(name_of(id));
    }

    /// A worker with these functions, which checks each attempt.
    pub(super) fn watch(self: &Arc<Self>, log: &Arc<RunLog>, functions: Vec<(TaskType, TaskFunction)>) -> Worker {
        Worker::new(functions.into_iter().map(|(declared, function)| {
            let attempts = self.clone();
            let log = log.clone();
            let watched: TaskFunction = Box::new(move |task, arguments| {
                let method = declared.method.name;
                let name = (method.to_owned(), task.key().to_owned());
                log.line(|| format!("attempt {} of {method} `{}` {arguments}", task.attempt(), task.key()));
                if !attempts.started.lock().contains(&name) {
                    let what = format!("`{method}` runs with the key `{}`, which no command has given it", task.key());
                    log.broken(Violation::new(Rule::AppliedOnce, what));
                }
                attempts.attempted.lock().insert(name);
                function(task, arguments)
            });
            (declared, watched)
        }))
    }
}

/// A task whose `then` has not run.
struct OpenTask {
    name: TaskName,
    started: Index,
    arguments: String,
}

/// What the tasks so far must lead to.
#[derive(Default)]
pub(super) struct OpenTasks {
    /// The `then` of each task that has one.
    thens: BTreeMap<&'static str, &'static str>,
    open: Vec<OpenTask>,
}

impl OpenTasks {
    pub(super) fn new(tasks: &[TaskType]) -> Self {
        let thens = tasks.iter().filter_map(|task| Some((task.method.name, task.then?.name))).collect();
        Self { thens, open: Vec::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn start(&mut self, index: Index, id: &str, call: &str) {
        let name = name_of(id);
        if self.thens.contains_key(name.0.as_str()) {
            let call: Value = serde_json::from_str(call).expect("a context wrote it");
            self.open.push(OpenTask { arguments: call[&name.0].to_string(), name, started: index });
        }
    }

    /// Notes that a method has run as a timer. `None` unless it is a `then`.
    pub(super) fn ran(&mut self, index: Index, method: &str, arguments: &str) -> Option<Result<(), Violation>> {
        let (task, _) = self.thens.iter().find(|(_, then)| **then == method)?;
        let mut own: serde_json::Map<String, Value> = serde_json::from_str(arguments).expect("a node wrote it");
        own.remove("outcome");
        let own = Value::Object(own).to_string();
        let place = self.open.iter().position(|open| open.name.0 == *task && alike::replies(&open.arguments, &own));
        let Some(place) = place else {
            let what = format!("{method} {arguments} ran at index {index}, although no task waits for that outcome");
            return Some(Err(Violation::new(Rule::AppliedOnce, what)));
        };
        self.open.remove(place);
        Some(Ok(()))
    }

    /// Checks that a node has each open task, and that a cluster without faults has begun some of those up to an index.
    pub(super) fn check(&self, counts: &[TimerCount], attempts: &Attempts, through: Index) -> Result<(), Violation> {
        let count_of = |method: &str| counts.iter().find(|count| count.method == method);
        for (task, then) in &self.thens {
            let open = self.open.iter().filter(|open| open.name.0 == *task).count() as u64;
            let kept = count_of(task).map_or(0, |count| count.pending + count.failed)
                + count_of(then).map_or(0, |count| count.pending);
            let what = || format!("{open} tasks of `{task}` have had no `then`, and a node has {kept}");
            ensure(open == kept, Rule::AppliedOnce, what)?;
        }
        let attempted = attempts.attempted.lock();
        let mut old = self.open.iter().filter(|open| open.started <= through).peekable();
        let Some(OpenTask { name: (method, key), .. }) = old.peek().copied() else { return Ok(()) };
        let what = || format!("the task `{key}` of `{method}` has had no attempt");
        ensure(old.any(|open| attempted.contains(&open.name)), Rule::Liveness, what)
    }
}
