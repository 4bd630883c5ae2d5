//! The rules by which a node applies an entry, in the form of [`crate::rules`].

use std::sync::Arc;

use super::AppliedState;
use super::halt::Halt;
use super::sessions::SessionCheck;
use crate::bugs::RsmBug;
use crate::bugs::bounds::{BoundBug, tiny_limits};
use crate::bugs::effects::EffectBug;
use crate::bugs::keys::KeyBug;
use crate::bugs::versions::VersionBug;
use crate::rsm::ApplyContext;
use crate::rsm::effects::{Effects, Queue, Timer};
use crate::rsm::log::calendar::system_ms;
use crate::rsm::machine::supported::SupportedVersions;
use crate::rsm::machine::version::Versions;
use crate::rsm::runner::Step;
use crate::services::raft::{Index, MemoryLimits};

/// A command runs only if its session has not seen it. A copy gets the stored reply.
pub(super) fn once_in_session(check: SessionCheck) -> SessionCheck {
    if RsmBug::TicketRunsTwice.is_seeded() && matches!(check, SessionCheck::Done(_)) {
        SessionCheck::Run
    } else {
        check
    }
}

/// Idempotency keys expire by log time, because nodes apply an entry at different times, and must agree on what it
/// does.
pub(super) fn key_time_ms(cx: &ApplyContext) -> u64 {
    if KeyBug::KeysExpireByNodeClock.is_seeded() { system_ms().unwrap_or(0) } else { cx.time_ms() }
}

/// An entry removes the first timer for good, and only if that is due. The timer for which it was written may have
/// been cancelled, and the next one may not be due.
pub(super) fn take_due_timer(effects: &Effects, cx: &ApplyContext) -> Option<Arc<Timer>> {
    let due_by_ms = if EffectBug::TimerRunsEarly.is_seeded() { u64::MAX } else { cx.time_ms() };
    let timer = effects.take_due(due_by_ms)?;
    if EffectBug::TimerRunsTwice.is_seeded() && cx.revision().is_multiple_of(8) {
        effects.put_back(&timer, Queue::Time, timer.due_ms);
    }
    Some(timer)
}

/// A node goes by the limits in the log. Nodes would refuse different commands if each went by its own memory.
pub(super) fn limits_in_force(logged: MemoryLimits) -> MemoryLimits {
    if BoundBug::OwnLimitsApply.is_seeded() { tiny_limits().unwrap_or(logged) } else { logged }
}

/// The sizes of replies and timers differ between binaries, so they decide nothing here. They do in an old log.
pub(super) fn refuses_by_own_sizes(in_force: &Versions) -> bool {
    !in_force.rules().leaves_sizes_to_leader || BoundBug::OwnSizesApply.is_seeded()
}

/// Records that a command is refused for lack of memory. The command must not run, since its error says "not executed".
pub(super) fn refuse_for_memory(state: &mut AppliedState, cx: &mut ApplyContext, command: &str) -> Result<(), Halt> {
    if BoundBug::RefusedCommandRuns.is_seeded() {
        state.run(cx, Step::Command, command)?;
    }
    state.digests.note_refusal(cx.revision());
    Ok(())
}

/// A command runs by the versions in the log, because a new binary also applies old entries.
pub(super) fn versions_of_command(in_force: &Versions, supported: &SupportedVersions) -> Versions {
    if VersionBug::ProgramVersionApplies.is_seeded() { supported.newest() } else { in_force.clone() }
}

/// A snapshot holds the versions in force, for the commands after it.
pub(super) fn saved_versions(in_force: &Versions, supported: &SupportedVersions) -> Versions {
    let mut versions = in_force.clone();
    if VersionBug::SnapshotForgetsVersions.is_seeded() {
        for service in supported.services() {
            versions.set(service, 1);
        }
    }
    versions
}

/// The entry that raises a version runs its upgrade method, so every node upgrades the same state.
pub(super) fn run_upgrade(method: impl FnOnce()) {
    if !VersionBug::UpgradeLeftOut.is_seeded() {
        method();
    }
}

/// If an upgrade is aborted, the version stays. The new rules would meet a state that was not upgraded.
pub(super) fn abort_upgrade(state: &mut AppliedState, index: Index, service: &str, to: u32) {
    state.digest_own_step(index, &"not upgraded");
    if VersionBug::AbortedUpgradeRaises.is_seeded() {
        state.versions.set(service, to);
    }
}
