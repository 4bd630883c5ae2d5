//! Refuses commands for lack of memory while they are applied.
//!
//! A small command can have a large reply, or set a large timer. So no check before the log can know what the commands
//! in flight will take. The limits are in the log instead, and every node refuses the same commands.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use traitwire::log::Excerpt;
use traitwire_raft_client::replicated::call::first_member;

use super::AppliedState;
use super::run::KeyedCommand;
use crate::bugs::bounds::BoundBug;
use crate::rsm::ApplyContext;
use crate::rsm::idempotency::limit_for;
use crate::services::raft::MemoryLimits;
use crate::services::rsm::ReplyErr;

/// With this many refused methods, all are refused. Only a state machine whose commands have no fixed names gets there.
const REFUSED_METHODS_MAX: usize = 256;

/// The limits in the log, and what they refuse at present.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::rsm) struct Limits {
    pub(in crate::rsm) bytes: MemoryLimits,
    /// The methods that have added to the timers since those went beyond their limit.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    refused_methods: BTreeSet<String>,
}

impl Limits {
    pub(super) fn new(bytes: MemoryLimits) -> Self {
        Self { bytes, refused_methods: BTreeSet::new() }
    }

    /// Notes how a command has changed the size of the timers.
    ///
    /// Only running a command shows whether it sets a timer. So each method may add to the timers once beyond their
    /// limit, and is then refused until they are within it again. Methods that cancel timers or set none keep working.
    pub(super) fn note_timers(&mut self, command: &str, bytes_before: u64, bytes_after: u64) {
        if bytes_after > bytes_before && self.exceeded_timer_limit(bytes_after).is_some() {
            self.refused_methods.insert(method_of(command).to_owned());
        }
    }

    /// Checks that a command may run while the timers have this size.
    fn check_timers(&mut self, command: &str, timer_bytes: u64) -> Result<(), ReplyErr> {
        let Some(limit) = self.exceeded_timer_limit(timer_bytes) else {
            self.refused_methods.clear();
            return Ok(());
        };
        let method = method_of(command);
        if !self.refused_methods.contains(method) && self.refused_methods.len() < REFUSED_METHODS_MAX {
            return Ok(());
        }
        Err(ReplyErr::Exhausted(format!(
            "timers take {timer_bytes} bytes, and their limit is {limit}. So `{}`, which sets timers, is refused until \
             some have run or are cancelled",
            Excerpt(method)
        )))
    }

    fn exceeded_timer_limit(&self, timer_bytes: u64) -> Option<u64> {
        self.bytes.timer_bytes.filter(|limit| timer_bytes > *limit)
    }
}

/// The method of a command: `jobs.add` for `{"jobs.add":{…}}`. Commands of any other form count as one method.
fn method_of(command: &str) -> &str {
    first_member(command).map_or("", |(method, _)| method)
}

impl AppliedState {
    /// Applies new limits from the log. Nothing that is kept already is dropped for them.
    pub(super) fn set_limits(&mut self, mut bytes: MemoryLimits) {
        // Nodes would refuse different commands if each went by its own memory. Only a test of the simulator switches
        // on this bug.
        if BoundBug::OwnLimitsApply.is_seeded() {
            bytes = crate::bugs::bounds::tiny_limits().unwrap_or(bytes);
        }
        self.limits = Some(Limits::new(bytes));
    }

    /// Checks that there is memory for what a new command may leave behind. Any command passes while the log has no
    /// limits.
    pub(super) fn check_memory(
        &mut self,
        cx: &ApplyContext,
        keyed: Option<KeyedCommand>,
        command: &str,
        timer_bytes: u64,
    ) -> Result<(), ReplyErr> {
        let Some(limits) = &mut self.limits else { return Ok(()) };
        limits.check_timers(command, timer_bytes)?;
        let Some(keyed) = keyed else { return Ok(()) };
        self.dedup.keys.check_room(cx.caller(), limit_for(limits.bytes.key_bytes, keyed.frees_space), cx.time_ms())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_adds_to_full_timers_once_and_others_keep_working() {
        let mut limits = Limits::new(MemoryLimits { key_bytes: 0, reply_bytes: 0, timer_bytes: Some(100) });
        let mut timer_bytes = 0;
        for (method, change, runs) in [
            ("hold", 100, true),
            ("hold", 50, true),
            ("hold", 1, false),
            ("put", 0, true),
            ("put", 0, true),
            ("take", 10, true),
            ("take", 10, false),
            ("cancel", -30, true),
            ("hold", 1, false),
            ("cancel", -30, true),
            ("take", 1, true),
            ("hold", 1, true),
        ] {
            let command = format!(r#"{{"{method}":{{}}}}"#);
            assert_eq!(limits.check_timers(&command, timer_bytes).is_ok(), runs, "{method} at {timer_bytes}");
            if runs {
                let after = timer_bytes.strict_add_signed(change);
                limits.note_timers(&command, timer_bytes, after);
                timer_bytes = after;
            }
        }
    }
}
