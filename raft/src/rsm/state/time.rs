//! The contexts that commands and queries get, and the time that they see in them.

use std::time::Duration;

use super::AppliedState;
use super::rules;
use crate::rsm::ApplyContext;
use crate::rsm::log::entry::Stamp;
use crate::rsm::machine::version::Versions;
use crate::services::raft::Index;

impl AppliedState {
    /// The context for a query: the revision, the time and the versions of the state, and the caller of the current
    /// RPC.
    pub(in crate::rsm) fn query_context(&self) -> ApplyContext {
        // An unused state is that of a new cluster, which is about to get the versions of its binary.
        let versions = if self.position.is_used { self.versions.clone() } else { self.supported.newest() };
        let index = self.position.index;
        let log_time_ms = self.handles.clock.applied_ms();
        // The index also serves as the random seed.
        let mut cx = self.new_context(versions, index, log_time_ms, index);
        self.runner.set_query_time(self.versions.rules(), &mut cx);
        cx.for_current_call(self.cluster.clone())
    }

    /// Returns the context for the command of an entry. If the entry carries the leader's system time, this first
    /// corrects the calendar, which maps log time to dates. `seed` is for `cx.random()`.
    ///
    /// This does not advance the log clock. The caller does, since `apply_recognized` may still find that it has split
    /// the entry wrongly.
    pub(super) fn enter_entry(&mut self, index: Index, stamp: Stamp<'_>, seed: u64) -> ApplyContext {
        let before_ms = self.handles.clock.applied_ms();
        if let Some(date_ms) = stamp.wall {
            self.handles.calendar.correct(before_ms, stamp.at, date_ms);
            self.move_date_timers();
        }
        // A new leader may stamp an entry before it has applied the later stamps of the old one.
        let cx = self.command_context(index, before_ms.max(stamp.at), seed);
        match stamp.by {
            Some(caller) => cx.with_caller(caller),
            None => cx,
        }
    }

    /// Tells the timers that wait for a date at which log time that now comes.
    pub(super) fn move_date_timers(&self) {
        self.handles.effects.set_date_offset(self.handles.calendar.setting().offset_ms);
    }

    /// The context for a command at this index and log time. Also records its command time as the latest.
    pub(super) fn command_context(&mut self, index: Index, log_time_ms: u64, seed: u64) -> ApplyContext {
        let versions = rules::versions_of_command(&self.versions, &self.supported);
        let mut cx = self.new_context(versions, index, log_time_ms, seed);
        self.runner.set_command_time(self.versions.rules(), &mut cx);
        cx
    }

    /// A context with these versions, and with the date at this log time. Its time is not held back at a timer yet.
    fn new_context(&self, versions: Versions, index: Index, log_time_ms: u64, seed: u64) -> ApplyContext {
        // `cx.version()` begins as that of the first service. Generated code sets it for each call, but a state machine
        // that is written by hand has only one service, and keeps this value.
        let version = self.supported.services().next().map_or(1, |service| versions.get(service));
        ApplyContext::new(index, Duration::from_millis(log_time_ms), seed)
            .with_version(version)
            .with_log_versions(versions)
            .with_date_ms(self.handles.calendar.date_ms(log_time_ms))
    }
}
