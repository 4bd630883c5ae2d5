//! The leader's part in tasks: it says when attempts may begin, and writes their ends to the log.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{LeaderTasks, RETRY_PAUSE};
use crate::core::DiskSpace;
use crate::rsm::dispatcher::{TaskLog, dispatch};
use crate::rsm::effects::{Effects, EndedAttempt};
use crate::rsm::log::decision::Decision;
use crate::rsm::machine::task::TaskType;
use crate::rsm::machine::worker::Executor;
use crate::rules;
use crate::services::raft::Term;

impl LeaderTasks {
    /// Runs the tasks during a term. Returns at once if the state machine has none.
    pub(super) async fn run_tasks(self: &Arc<Self>, term: Term) {
        let Some(worker) = self.worker.clone() else { return };
        // The entries of earlier terms may have outcomes, and their tasks must not begin again.
        if !self.status.applied.reach(self.raft.status().last_index).await {
            return;
        }
        let log = TermLog { leader: self.clone(), term };
        // On a Tokio task of its own, an attempt wakes none of the leader's other loops. The set aborts it with the
        // term.
        let mut dispatching = JoinSet::new();
        dispatching.spawn(async move { dispatch(&worker, &log, Executor::OwnThreads).await });
        dispatching.join_next().await;
    }
}

/// The log during one term of this leader.
struct TermLog {
    leader: Arc<LeaderTasks>,
    term: Term,
}

impl TaskLog for TermLog {
    fn effects(&self) -> &Effects {
        &self.leader.handles.effects
    }

    fn now_ms(&self) -> u64 {
        self.leader.handles.clock.log_time_ms(self.term)
    }

    fn if_allowed(&self, task: &TaskType, begin: &mut dyn FnMut()) {
        let LeaderTasks { raft, state, handles, status, .. } = &*self.leader;
        // Until then, the rollout that has brought the task may be taken back, and with it the command.
        let is_known = |name| handles.commands.has(name) == Some(true);
        let do_all_know = task.names().all(is_known);
        let has_room = raft.status().disk != DiskSpace::Full && !self.leader.would_take_room_of_deleting();
        if !do_all_know || !has_room || self.leader.task_waits_for_memory(task) {
            return;
        }
        // A state that is being rebuilt has tasks that have ended long ago.
        if let Some(state) = state.lock_for_query(|| !status.is_rebuilding())
            && !state.pauses.has(task.method.name)
        {
            begin();
        }
    }

    fn places(&self, task: &TaskType) -> u32 {
        self.leader.places_for(task)
    }

    fn is_readable(&self, call: &dyn Fn() -> String) -> bool {
        let LeaderTasks { machine_type, handles, status, reporter, .. } = &*self.leader;
        if !status.has_newest_services() {
            let versions = status.versions();
            if (machine_type.check_command_version)(&call(), &|service| versions.get(service)).is_err() {
                return false;
            }
        }
        if rules::versions::variant_may_enter_log(!reporter.variants.may_be_unknown(&handles.commands)) {
            return true;
        }
        let is_known = |name: &String| handles.commands.has(name) != Some(false);
        (machine_type.variants_in)(&call()).is_ok_and(|variants| variants.iter().all(is_known))
    }

    fn write(&self, attempts: Vec<EndedAttempt>) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            if let Ok(index) = self.leader.decide(self.term, Decision::Attempts(attempts)).await
                && self.leader.status.applied.reach(index).await
            {
                return true;
            }
            sleep(RETRY_PAUSE).await;
            false
        })
    }
}
