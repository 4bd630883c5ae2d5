//! The tasks that have no outcome yet, and those that have failed. A task with an outcome is a timer.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use traitwire::log::{Excerpt, LogThrottle};
use traitwire_raft_client::replicated::call::first_member;

use super::restarts::{Ended, Restart};
use crate::rsm::machine::task::Verdict;
use crate::rsm::machine::task_id::StoredKey;
use crate::services::raft::Index;

/// About how much memory a task takes besides its texts.
const OVERHEAD_BYTES: u64 = 288;

/// A task *keeps failing* from this many failures or restarts on. One or two are usual when a provider restarts.
const TROUBLED_FAILURES: u32 = 3;

static RESTART_LOG: LogThrottle = LogThrottle::new(Duration::from_secs(1));

/// Tells a task from all others, also from a later one with the same key. Entries and snapshots hold this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TaskNumber {
    /// The revision that has started it.
    pub(crate) revision: Index,
    /// Its place among the tasks of that revision.
    pub(crate) place: u32,
}

/// A task in the state. Snapshots hold this, so the names of the fields are stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StoredTask {
    pub(crate) number: TaskNumber,
    pub(crate) id: String,
    pub(crate) state: TaskState,
    /// The log time of its next attempt, or of its failure.
    pub(crate) due_ms: u64,
    /// How many attempts have failed, and why the last one has.
    pub(crate) failures: u32,
    pub(crate) error: Option<String>,
    /// It has the form of a command. A snapshot holds it apart, without escapes.
    #[serde(skip)]
    pub(crate) call: String,
    /// Set if the `then` of its predecessor has started it, and this node has made the last attempt of that.
    #[serde(skip)]
    pub(crate) restart: Option<Arc<Restart>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TaskState {
    /// It waits for an operator.
    Failed,
    /// It waits for an attempt, or for the end of one.
    Pending,
}

/// What the log says about one attempt.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct EndedAttempt {
    pub(crate) task: TaskNumber,
    pub(crate) attempt: u32,
    pub(crate) verdict: Verdict,
}

impl StoredTask {
    pub(crate) fn method(&self) -> &str {
        first_member(&self.call).map_or("", |(method, _)| method)
    }

    pub(crate) fn arguments(&self) -> &str {
        first_member(&self.call).map_or("{}", |(_, arguments)| arguments)
    }

    /// The number of its next attempt.
    pub(crate) fn attempt(&self) -> u32 {
        self.failures.saturating_add(1)
    }

    /// The log time from which its next attempt may begin at this node.
    pub(crate) fn begins_ms(&self) -> u64 {
        match &self.restart {
            Some(restart) if self.failures == 0 => self.due_ms.saturating_add(restart.wait_ms),
            Some(_) | None => self.due_ms,
        }
    }

    /// How often in a row a `then` has started it again, as far as this node knows.
    pub(crate) fn restarts(&self) -> u32 {
        self.restart.as_ref().map_or(0, |restart| restart.count)
    }

    fn keeps_failing(&self) -> bool {
        self.failures.max(self.restarts()) >= TROUBLED_FAILURES
    }

    /// The call of its `then` method: its own arguments, which are always an object, with one more member.
    pub(crate) fn then_call(&self, method: &str, outcome: &str) -> String {
        let members = self.arguments().strip_prefix('{').unwrap_or("}");
        let comma = if members == "}" { "" } else { "," };
        format!(r#"{{"{method}":{{"outcome":{outcome}{comma}{members}}}"#)
    }

    pub(in crate::rsm) fn bytes(&self) -> u64 {
        let error_bytes = self.error.as_ref().map_or(0, String::len);
        // The id is also a key of a map.
        OVERHEAD_BYTES + (2 * self.id.len() + self.call.len() + error_bytes) as u64
    }
}

/// The tasks of one method.
#[derive(Default)]
pub(crate) struct MethodTasks {
    /// The pending ones, by the times of their next attempts.
    queue: BTreeMap<(u64, TaskNumber), Arc<StoredTask>>,
    pub(crate) failed: u64,
    /// The pending ones that keep failing.
    pub(crate) troubled: u64,
    /// The error of a task that is counted in one of those two, or was.
    pub(crate) last_error: String,
    /// The size of all of them.
    pub(super) bytes: u64,
}

impl MethodTasks {
    pub(crate) fn pending(&self) -> impl ExactSizeIterator<Item = &Arc<StoredTask>> {
        self.queue.values()
    }
}

/// Invariant: each task is in `by_number` and in `numbers`, and its method lists or counts it.
#[derive(Default)]
pub(crate) struct Tasks {
    /// The failed ones come first, and each kind from the oldest on.
    by_number: BTreeMap<(TaskState, TaskNumber), Arc<StoredTask>>,
    numbers: BTreeMap<Box<str>, TaskNumber>,
    methods: BTreeMap<Box<str>, MethodTasks>,
    bytes: u64,
    ended: Ended,
}

impl Tasks {
    /// Adds a task whose id is free. Its first attempt is due at once.
    pub(super) fn start(&mut self, id: String, mut call: String, revision: Index, now_ms: u64) {
        // It was written piece by piece, and may take twice the memory that is counted for it.
        call.shrink_to_fit();
        // In a rerun, several timers may share a revision. So the place follows from the tasks, and not from the call.
        let last = TaskNumber { revision, place: u32::MAX };
        let next_place = |state| match self.by_number.range(..=(state, last)).next_back() {
            Some(((_, number), task)) if task.state == state && number.revision == revision => number.place + 1,
            Some(_) | None => 0,
        };
        let place = next_place(TaskState::Pending).max(next_place(TaskState::Failed));
        let number = TaskNumber { revision, place };
        let state = TaskState::Pending;
        self.insert(StoredTask { number, id, state, due_ms: now_ms, failures: 0, error: None, call, restart: None });
    }

    pub(super) fn insert(&mut self, task: StoredTask) {
        let task = Arc::new(task);
        let method = self.methods.entry(task.method().into()).or_default();
        let is_troubled = task.keeps_failing();
        match task.state {
            TaskState::Failed => method.failed += 1,
            TaskState::Pending => {
                method.queue.insert((task.begins_ms(), task.number), task.clone());
                method.troubled += u64::from(is_troubled);
            }
        }
        if is_troubled || task.state == TaskState::Failed {
            let of_restart = || task.restart.as_ref().map(|restart| restart.reason());
            method.last_error = task.error.clone().or_else(of_restart).unwrap_or_default();
        }
        method.bytes += task.bytes();
        self.bytes += task.bytes();
        self.numbers.insert(task.id.as_str().into(), task.number);
        self.by_number.insert((task.state, task.number), task);
    }

    fn remove(&mut self, state: TaskState, number: TaskNumber) -> Option<StoredTask> {
        let task = self.by_number.remove(&(state, number))?;
        let method = self.methods.get_mut(task.method()).expect("it was counted");
        match state {
            TaskState::Failed => method.failed -= 1,
            TaskState::Pending => {
                method.queue.remove(&(task.begins_ms(), number));
                method.troubled -= u64::from(task.keeps_failing());
            }
        }
        method.bytes -= task.bytes();
        self.bytes -= task.bytes();
        self.numbers.remove(task.id.as_str());
        Some(Arc::unwrap_or_clone(task))
    }

    /// The task that waits for this very attempt. An entry about any other is a copy, or is late.
    pub(crate) fn awaiting(&self, ended: &EndedAttempt) -> Option<&Arc<StoredTask>> {
        self.by_number.get(&(TaskState::Pending, ended.task)).filter(|task| task.attempt() == ended.attempt)
    }

    /// Carries out a verdict. Returns the key and the call of the timer that takes the place of the task, if one does.
    pub(super) fn end_attempt(&mut self, ended: &EndedAttempt, now_ms: u64) -> Option<(String, String)> {
        self.awaiting(ended)?;
        let task = self.remove(TaskState::Pending, ended.task)?;
        let (state, due_ms, error) = match &ended.verdict {
            Verdict::Done => return None,
            Verdict::Then { method, outcome } => {
                let call = task.then_call(method, outcome);
                return Some((task.id, call));
            }
            Verdict::Retry { wait_ms, error } => (TaskState::Pending, now_ms.saturating_add(*wait_ms), error),
            Verdict::Fail { error } => (TaskState::Failed, now_ms, error),
        };
        self.insert(StoredTask { state, due_ms, failures: ended.attempt, error: Some(error.clone()), ..task });
        None
    }

    pub(super) fn expect_then(&mut self, task: &StoredTask, restart: Restart) {
        self.ended.insert(&task.id, &task.call, restart);
    }

    /// Paces the task with this id, if there is one just after its `then` has run. The id was taken until then, so no
    /// other command can have started it.
    pub(super) fn pace_restart(&mut self, id: &str) {
        let started = self.get(id).cloned();
        let new_call = started.as_ref().map(|task| task.call.as_str());
        let Some(restart) = self.ended.remove(id, new_call) else { return };
        let Some(task) = started.and_then(|task| self.remove(task.state, task.number)) else { return };
        if restart.count >= TROUBLED_FAILURES
            && let Some(suppressed) = RESTART_LOG.permit()
        {
            let key = Excerpt(StoredKey::parse(id).key);
            tracing::warn!(method = task.method(), %key, suppressed, "a task is paced: {}", restart.reason());
        }
        self.insert(StoredTask { restart: Some(Arc::new(restart)), ..task });
    }

    /// Gives each failed task all its attempts again.
    pub(super) fn retry_failed(&mut self, now_ms: u64) {
        while let Some((&(TaskState::Failed, number), _)) = self.by_number.first_key_value()
            && let Some(task) = self.remove(TaskState::Failed, number)
        {
            self.insert(StoredTask { state: TaskState::Pending, due_ms: now_ms, failures: 0, restart: None, ..task });
        }
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Arc<StoredTask>> {
        let number = *self.numbers.get(id)?;
        [TaskState::Pending, TaskState::Failed].into_iter().find_map(|state| self.by_number.get(&(state, number)))
    }

    /// All tasks: the failed ones, and then the pending ones, each from the oldest on.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<StoredTask>> {
        self.by_number.values()
    }

    /// Those that [`Tasks::iter`] gives after this one.
    pub(crate) fn after(&self, state: TaskState, number: TaskNumber) -> impl Iterator<Item = &Arc<StoredTask>> {
        self.by_number.range((Bound::Excluded((state, number)), Bound::Unbounded)).map(|(_, task)| task)
    }

    pub(crate) fn of_method(&self, method: &str) -> Option<&MethodTasks> {
        self.methods.get(method)
    }

    /// Each method that has a task.
    pub(crate) fn by_method(&self) -> impl Iterator<Item = (&str, &MethodTasks)> {
        let methods = self.methods.iter().filter(|(_, tasks)| tasks.failed > 0 || !tasks.queue.is_empty());
        methods.map(|(method, tasks)| (&**method, tasks))
    }

    pub(crate) fn len(&self) -> usize {
        self.by_number.len()
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(revision: Index, attempt: u32, verdict: Verdict) -> EndedAttempt {
        EndedAttempt { task: TaskNumber { revision, place: 0 }, attempt, verdict }
    }

    #[test]
    fn an_entry_counts_once_and_only_for_the_task_of_its_revision() {
        let mut tasks = Tasks::default();
        let then = || Verdict::Then { method: "paid".into(), outcome: r#"{"Ok":1}"#.into() };
        let retry = || Verdict::Retry { wait_ms: 50, error: "down".into() };
        tasks.start("a".into(), r#"{"pay":{"cents":7}}"#.into(), 5, 0);
        for _ in 0..2 {
            assert_eq!(tasks.end_attempt(&ended(5, 1, retry()), 100), None);
        }
        assert_eq!(tasks.get("a").map(|task| (task.failures, task.due_ms)), Some((1, 150)));
        let timer = Some(("a".to_owned(), r#"{"paid":{"outcome":{"Ok":1},"cents":7}}"#.to_owned()));
        assert_eq!(tasks.end_attempt(&ended(5, 2, then()), 200), timer);

        tasks.start("a".into(), r#"{"pay":{}}"#.into(), 9, 300);
        assert_eq!(tasks.end_attempt(&ended(5, 1, then()), 400), None);
        let (_, call) = tasks.end_attempt(&ended(9, 1, then()), 400).unwrap();
        assert_eq!(call, r#"{"paid":{"outcome":{"Ok":1}}}"#);
        assert_eq!((tasks.len(), tasks.bytes(), tasks.by_method().count()), (0, 0, 0));
    }

    #[test]
    fn the_sums_follow_the_tasks_through_random_steps() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut tasks = Tasks::default();
        for step in 0..5_000 {
            let id = random.u8(..30).to_string();
            let error = "e".repeat(random.usize(..9));
            if let Some(task) = tasks.get(&id) {
                let verdict = match random.u8(..8) {
                    0 => Verdict::Done,
                    1 => Verdict::Fail { error },
                    _ => Verdict::Retry { wait_ms: random.u64(..9), error },
                };
                tasks.end_attempt(&EndedAttempt { task: task.number, attempt: task.attempt(), verdict }, step);
            } else {
                tasks.start(id, r#"{"pay":{}}"#.into(), step / 20, step);
            }
            if random.u8(..100) == 0 {
                tasks.retry_failed(step);
            }
            let count = |is_counted: fn(&StoredTask) -> bool| tasks.iter().filter(|task| is_counted(task)).count();
            let method = tasks.of_method("pay").unwrap();
            assert_eq!(method.pending().len(), count(|task| task.state == TaskState::Pending));
            assert_eq!(method.failed as usize, count(|task| task.state == TaskState::Failed));
            assert_eq!(method.troubled as usize, count(|task| task.state == TaskState::Pending && task.failures > 2));
            assert_eq!(tasks.bytes(), tasks.iter().map(|task| task.bytes()).sum::<u64>());
            assert_eq!(method.bytes, tasks.bytes());
            assert_eq!(tasks.numbers.len(), tasks.len());
        }
    }
}
