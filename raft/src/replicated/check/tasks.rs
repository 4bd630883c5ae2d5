//! Ends the tasks of a run with outcomes that are made up.
//!
//! When and how a task ends follows from its key and its revision. Those stay when other calls of a failing run are
//! left out.

use std::sync::Arc;

use super::copy::StateCopy;
use crate::replicated::made_up::Outcomes;
use crate::rsm::Digest;
use crate::rsm::effects::{EndedAttempt, StoredTask, TaskState};
use crate::rsm::machine::task::TaskType;

/// How long a task may take. So commands come between its start and its end, and tasks overtake each other.
const DURATIONS_MS: [u64; 3] = [1, 1_000, 60_000];

/// The made-up outcomes of all tasks of the services.
pub(super) struct TaskEnds(Vec<Outcomes>);

impl TaskEnds {
    pub(super) fn new(tasks: Vec<TaskType>) -> Self {
        Self(tasks.into_iter().map(Outcomes::new).collect())
    }

    /// The task that ends next, with the log time of that.
    pub(super) fn next(&self, copy: &StateCopy) -> Option<(u64, Arc<StoredTask>)> {
        copy.runner.effects.read_tasks(|tasks| {
            let pending = tasks.iter().filter(|task| task.state == TaskState::Pending);
            pending.map(|task| (end_ms(task), task.clone())).min_by_key(|(end_ms, _)| *end_ms)
        })
    }

    /// The last attempt of a task. The error says that this release lacks its method.
    pub(super) fn last_attempt(&self, task: &StoredTask) -> Result<EndedAttempt, String> {
        let method = task.method();
        let outcomes = self.0.iter().find(|outcomes| outcomes.declared.method.name == method);
        let outcomes = outcomes.ok_or_else(|| format!("A task of `{method}` is pending, and this release has none"))?;
        let verdict = outcomes.declared.verdict(outcomes.make(seed_of(task), task.arguments()), task.attempt(), 0.0);
        Ok(EndedAttempt { task: task.number, attempt: task.attempt(), verdict })
    }
}

/// The key counts too. Otherwise the third call of every run would get the same outcome.
fn seed_of(task: &StoredTask) -> u64 {
    Digest::hash(task.number.revision, task.id.as_bytes())
}

fn end_ms(task: &StoredTask) -> u64 {
    task.due_ms.saturating_add(DURATIONS_MS[(seed_of(task) % DURATIONS_MS.len() as u64) as usize])
}
