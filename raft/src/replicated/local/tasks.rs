//! Runs the tasks of a local server, by its own clock.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;

use super::LocalNode;
use crate::rsm::dispatcher::{TaskLog, attempt, dispatch};
use crate::rsm::effects::{Effects, EndedAttempt, StoredTask};
use crate::rsm::machine::task::TaskType;
use crate::rsm::machine::worker::{Executor, WorkedTask, Worker};

/// A `then` may keep starting tasks. After this many attempts, a test gets control back.
const ATTEMPTS_PER_RUN_MAX: usize = 100_000;

impl LocalNode {
    /// Makes one attempt after the other, until no task is due. Returns their number.
    pub(super) async fn run_due_tasks(&self, worker: &Worker) -> usize {
        for count in 0..ATTEMPTS_PER_RUN_MAX {
            let Some((worked, task)) = self.first_due_task(worker) else { return count };
            let panics_before = worked.panic_count.load(Ordering::Relaxed);
            self.end_attempts(&[attempt(worked, &task).await]);
            // Otherwise, a failed assertion in a mock would only be a failed attempt.
            let has_panicked = worked.panic_count.load(Ordering::Relaxed) > panics_before;
            assert!(!has_panicked, "the function of `{}` has panicked", worked.declared.method.name);
        }
        ATTEMPTS_PER_RUN_MAX
    }

    fn first_due_task<'a>(&self, worker: &'a Worker) -> Option<(&'a WorkedTask, Arc<StoredTask>)> {
        let now_ms = self.lock_current().time_ms;
        self.effects.read_tasks(|tasks| {
            let first_of = |worked: &'a WorkedTask| {
                let first = tasks.of_method(worked.declared.method.name)?.pending().next()?;
                Some((worked, first.clone()))
            };
            let due = worker.tasks().iter().filter_map(first_of).filter(|(_, task)| task.due_ms <= now_ms);
            due.min_by_key(|(_, task)| (task.due_ms, task.number))
        })
    }

    fn end_attempts(&self, attempts: &[EndedAttempt]) {
        let locked = self.lock_current();
        self.effects.end_attempts(attempts, locked.time_ms);
        drop(locked);
        // Taking the lock runs the `then` methods.
        drop(self.lock_current());
    }

    /// Runs each task when it is due. The future does not keep the server, and never ends.
    pub(super) fn run_tasks(self: &Arc<Self>) -> impl Future<Output = ()> + use<> {
        let worker = self.worker.get().cloned();
        let log = LocalLog { node: Arc::downgrade(self), effects: self.effects.clone() };
        async move {
            match &worker {
                Some(worker) => match dispatch(worker, &log, Executor::Caller).await {},
                None => std::future::pending().await,
            }
        }
    }
}

struct LocalLog {
    node: Weak<LocalNode>,
    effects: Effects,
}

impl TaskLog for LocalLog {
    fn effects(&self) -> &Effects {
        &self.effects
    }

    fn now_ms(&self) -> u64 {
        self.node.upgrade().map_or(0, |node| node.lock_current().time_ms)
    }

    fn if_allowed(&self, _: &TaskType, begin: &mut dyn FnMut()) {
        if self.node.strong_count() > 0 {
            begin();
        }
    }

    fn is_readable(&self, _: &dyn Fn() -> String) -> bool {
        true
    }

    fn write(&self, attempts: Vec<EndedAttempt>) -> BoxFuture<'_, bool> {
        if let Some(node) = self.node.upgrade() {
            node.end_attempts(&attempts);
        }
        Box::pin(std::future::ready(true))
    }
}
