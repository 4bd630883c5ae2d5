//! What the applier tells the other tasks and the operator about its state.

use std::sync::Arc;

use super::Applier;
use crate::rsm::checks::tracker::CheckState;
use crate::rsm::state::AppliedState;
use crate::services::rsm::{Agreement, StateCheck};
use crate::shared::problems::MachineProblem;

impl Applier {
    /// Copies what other tasks need to know of the state into the shared status. Does nothing while a rebuild is still
    /// behind the applied index that they know.
    pub(super) fn publish(&self, state: &AppliedState) {
        if state.position.index < self.status.applied.get() {
            return;
        }
        // A used state may differ from the initial one. Its cluster is not new, so commands need not wait for the entry
        // that begins a cluster.
        if state.position.is_used {
            self.status.note_begun();
        }
        self.status.set_current(!state.versions.is_legacy() && state.limits.is_some());
        self.status.set_has_newest_services(state.supported.are_services_reached_by(&state.versions));
        // A new count wakes the live queries.
        self.handles.effects.note_changes(state.position.change_count);

        let mut summary = self.status.summary();
        // A command no longer counts as in flight once it has its reply. The quota must know its bytes by then.
        summary.snapshots.unsaved_log_bytes = self.snapshotter.unsaved_log_bytes();
        summary.state.versions.clone_from(&state.versions);
        summary.state.failed_upgrade.clone_from(&state.failed_upgrade);
        summary.state.is_used = state.position.is_used;
        summary.state.reply_bytes = state.dedup.sessions.reply_bytes();
        summary.state.keys = state.dedup.keys.usage();
        summary.state.limits = state.limits.as_ref().map(|limits| limits.bytes);
        summary.state.is_memory_short = state.is_memory_short();
        summary.state.copied_bytes = state.runner.copied_bytes;
        summary.checks.open_check.clone_from(&state.digests.open_check);
        summary.checks.has_unconfirmed_replies = state.digests.check_state() != CheckState::Confirmed;
        summary.checks.state_values = state.digests.state_values;
        summary.checks.last_result = last_result(state);
        summary.checks.compared_index = state.digests.compared_index(state.position.index);
        summary.checks.standing = state.guard.standing();
        summary.checks.release = state.release();
        summary.checks.is_on_trial = summary.checks.release.is_on_trial(self.status.binary);
    }

    /// Reports the problems that only a decision or a restore changes, or that they are over. Wrong data stays on this
    /// node meanwhile.
    pub(super) fn report_problems(&self, state: &AppliedState) {
        self.raft.snapshot_access().withhold_from(state.guard.standing().outvoted_from());
        let problems = self.raft.problems();
        let is_on_trial = state.release().is_on_trial(self.status.binary);
        let difference = state.guard.problem(is_on_trial, self.snapshotter.newest_index());
        problems.set(self.raft.id(), MachineProblem::ConsistencyCheck, difference);
        problems.set(self.raft.id(), MachineProblem::Paused, state.pauses.describe());
        self.status.summary().state.pauses = Arc::new(state.pauses.clone());
        // After a rollback, or with a corrected release, this node has no problem any more.
        let failed = state.failed_upgrade.as_ref().filter(|failed| failed.has_binary(self.status.binary));
        problems.set(self.raft.id(), MachineProblem::FailedUpgrade, failed.map(|failed| failed.describe()));
    }
}

/// The result of the last check, for the status. `None` before the first, unless a difference is remembered.
fn last_result(state: &AppliedState) -> Option<StateCheck> {
    let (found_at, agreement) = state.guard.disagreement().unwrap_or((0, Agreement::Agreed));
    let index = found_at.max(state.digests.ended_check);
    if index == 0 { None } else { Some(StateCheck { index, agreement }) }
}
