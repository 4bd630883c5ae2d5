//! Raises a version, and runs the upgrade method that belongs to it.

use std::collections::BTreeSet;
use std::convert::Infallible;

use serde::{Deserialize, Serialize};
use traitwire::log::Excerpt;

use super::AppliedState;
use super::halt::Halt;
use super::rules;
use super::run::silence_tracing;
use crate::rsm::ApplyContext;
use crate::rsm::machine::version::is_service;
use crate::rsm::runner::{Ran, Step};
use crate::rsm::snapshots::reason::SnapshotReason;
use crate::services::raft::Index;

/// An upgrade method that has panicked on a quorum. Snapshots save this, so the names of the fields are stored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::rsm) struct FailedUpgrade {
    service: String,
    to: u32,
    /// The binaries that the members ran.
    binaries: BTreeSet<u64>,
}

impl FailedUpgrade {
    /// Whether the upgrade has failed with this binary. While a member runs one of those, no version rises.
    pub(in crate::rsm) fn has_binary(&self, binary: u64) -> bool {
        self.binaries.contains(&binary)
    }

    /// A message for the operator.
    pub(in crate::rsm) fn describe(&self) -> String {
        format!(
            "the upgrade method of `{}` has panicked for version {}, and has no effect. The cluster keeps its versions \
             until no node runs this binary: roll back, or roll out a corrected release. If you have corrected the \
             data instead, `debug retry-timers` tries again",
            Excerpt(&self.service),
            self.to
        )
    }
}

impl AppliedState {
    /// Raises the version of a service, of a table or of `rsm`, runs the upgrade method of a service, and requests a
    /// snapshot. Timers that have panicked get another try. Versions rise by single steps, so any other is ignored.
    pub(super) fn raise(&mut self, index: Index, name: &str, to: u32, binaries: BTreeSet<u64>) -> Result<(), Halt> {
        if self.versions.get(name).checked_add(1) != Some(to) {
            return Ok(());
        }
        // Whatever is raised, the rules of `rsm` that were in force before decide what else happens.
        let rsm_before = self.versions.rules();
        let is_abortable = is_service(name) && rsm_before.aborts_panicked_upgrades;
        if is_abortable && self.lookahead.aborted.contains(&index) {
            rules::abort_upgrade(self, index, name, to);
            self.failed_upgrade = Some(FailedUpgrade { service: name.to_owned(), to, binaries });
            return Ok(());
        }
        // A later entry may abort this one. So the previous release, which lacks the version, waits for that too.
        let halt =
            |reason| if is_abortable { Halt::Upgrade { index, reason } } else { Halt::Version { index, reason } };
        self.supported.knows(name, to).map_err(|error| halt(error.to_string()))?;
        self.mark_as_used(index)?;
        if rsm_before.keeps_failed_timers {
            // The new version may have fixed the timers that panicked.
            self.forget_panics();
        }
        if !rsm_before.holds_command_time {
            // This may be the raise after which command time is held. Calls have seen log time so far, so that becomes
            // the time behind which it never goes.
            self.runner.last_seen_ms = self.handles.clock.applied_ms();
        }
        self.versions.set(name, to);
        if is_service(name) && !self.upgrade(index, name, to)? {
            // Other tasks must not see the version, or the leader would admit calls that need it.
            self.versions.set(name, to - 1);
            return Err(halt(format!("the upgrade of `{name}` to version {to} has panicked: correct it")));
        }
        self.include_new_services();
        self.handles.snapshot_requests.request(SnapshotReason::VersionRaised, index);
        Ok(())
    }

    /// Runs the upgrade method of a service. Returns false if it has panicked.
    fn upgrade(&mut self, index: Index, service: &str, to: u32) -> Result<bool, Halt> {
        // This counts as an unconfirmed reply, so no snapshot holds the upgraded state before a check.
        self.digest_own_step(index, &to);
        // The index also serves as the random seed.
        let mut cx = self.command_context(index, self.handles.clock.applied_ms(), index);
        let _silence = self.lookahead.is_replayed(index).then(silence_tracing);
        let rules = self.rules();
        let method = |cx: &ApplyContext| {
            rules::run_upgrade(|| self.machine.upgrade_service(cx, service, to));
            Ok::<(), Infallible>(())
        };
        let Ran { result, meter } =
            self.runner.run(rules, Step::Upgrade, &mut cx, &mut self.digests.since_check, method);
        self.account_for_rows(index, &meter)?;
        self.position.change_count += 1;
        Ok(result.is_ok())
    }
}
