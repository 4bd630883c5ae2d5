//! Begins a run with the state of an earlier release, and upgrades that as a node does.

use std::sync::Arc;

use traitwire::check::Violation;

use super::Copies;
use super::copy::{Saved, StateCopy};
use crate::rsm::effects::{StoredTask, Timer};
use crate::rsm::machine::version::Versions;

/// What a release leaves to the next one.
pub(super) struct Handover {
    saved: Saved,
    timers: Vec<Arc<Timer>>,
    tasks: Vec<Arc<StoredTask>>,
    versions: Versions,
    revision: u64,
    time_ms: u64,
}

impl Handover {
    pub(super) fn of(copies: &Copies<'_>) -> Result<Self, Violation> {
        let mut versions = Versions::default();
        for service in (copies.methods.services)() {
            versions.set(service.version_name(), service.version);
        }
        Ok(Self {
            saved: copies.original.save()?,
            timers: copies.original.runner.effects.timers(),
            tasks: copies.original.runner.effects.read_tasks(|tasks| tasks.iter().cloned().collect()),
            versions,
            revision: copies.revision,
            time_ms: copies.time_ms,
        })
    }
}

impl Copies<'_> {
    /// Restores the handover into both copies, and runs the upgrade methods on each.
    pub(super) fn upgrade(&mut self) -> Result<(), Violation> {
        let Some(handover) = &self.handover else { return Ok(()) };
        let restore = || -> Result<StateCopy, Violation> {
            let copy = StateCopy::new(handover.saved.restore((self.new_machine)(), handover.revision)?);
            for timer in &handover.timers {
                copy.runner.effects.put_back(timer, timer.queue(), timer.due_ms);
            }
            for task in &handover.tasks {
                copy.runner.effects.put_task(task);
            }
            Ok(copy)
        };
        (self.original, self.restored) = (restore()?, restore()?);
        self.revision = handover.revision;
        self.time_ms = handover.time_ms;

        let mut versions = handover.versions.clone();
        for service in (self.methods.services)() {
            let name = service.version_name();
            for to in versions.get(name) + 1..=service.version {
                versions.set(name, to);
                self.revision += 1;
                let cx = self.context(None).with_log_versions(versions.clone());
                self.original.upgrade(cx.clone(), name, to);
                self.restored.upgrade(cx, name, to);
            }
        }
        self.digest = self.original.digest();
        self.compare_states("A second copy that is upgraded")?;
        self.restored.machine = self.original.save()?.restore((self.new_machine)(), self.revision)?;
        self.compare_states("A copy that is saved and restored after the upgrade")?;
        self.check_invariants("the upgrade")
    }
}
