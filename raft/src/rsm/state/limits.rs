//! The limits on what commands leave behind: the replies of sessions, idempotency keys, and timers.
//!
//! The limits are in the log. What counts against them depends on the version of `rsm`:
//!
//! | | each node, while it applies a command | the leader, before the log |
//! |---|---|---|
//! | 5 | refuses by its own bytes | |
//! | 6 | refuses by counts, and drops the text of a reply that has no room | refuses by its own bytes |

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use traitwire::log::Excerpt;
use traitwire_raft_client::replicated::call::first_member;

use super::AppliedState;
use super::footprints::Footprint;
use super::rules;
use super::run::KeyedCommand;
use super::sessions::ReplyLimit;
use crate::rsm::ApplyContext;
use crate::rsm::idempotency::{LoggedKey, limit_for};
use crate::services::raft::MemoryLimits;
use crate::services::rsm::{ReplyErr, Ticket};

/// With this many refused methods, all are refused. Only a state machine whose commands have no fixed names gets there.
const REFUSED_METHODS_MAX: usize = 256;

/// The limits in the log, and what they refuse at present.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::rsm) struct Limits {
    pub(in crate::rsm) bytes: MemoryLimits,
    #[serde(default, skip_serializing_if = "RefusedMethods::is_empty")]
    refused_methods: RefusedMethods,
    /// The same by the sizes in this binary. Only a leader consults it, before the log.
    #[serde(skip)]
    refused_here: RefusedMethods,
}

/// The methods that have added to the timers since those went beyond their limit.
///
/// Only running a command shows whether it sets a timer. So each method may add to the timers once beyond their limit,
/// and is then refused until they are within it again. Methods that cancel timers or set none keep working.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct RefusedMethods(BTreeSet<String>);

impl RefusedMethods {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Forgets the methods if the timers are within their limit. Call this before each command.
    fn forget_if_within(&mut self, bytes: u64, limit: u64) {
        if bytes <= limit {
            self.0.clear();
        }
    }

    /// Notes how a command has changed the size of the timers.
    fn note(&mut self, command: &str, bytes_before: u64, bytes_after: u64, limit: u64) {
        if bytes_after > bytes_before && bytes_after > limit && self.0.len() < REFUSED_METHODS_MAX {
            self.0.insert(method_of(command).to_owned());
        }
    }

    /// Checks that a command may run while the timers have this size.
    fn check(&self, command: &str, bytes: u64, limit: u64) -> Result<(), ReplyErr> {
        if bytes <= limit {
            return Ok(());
        }
        let method = method_of(command);
        if !self.0.contains(method) && self.0.len() < REFUSED_METHODS_MAX {
            return Ok(());
        }
        Err(ReplyErr::Exhausted(format!(
            "timers take {bytes} bytes, and their limit is {limit}. So `{}`, which sets timers, is refused until some \
             have run or are cancelled",
            Excerpt(method)
        )))
    }
}

impl Limits {
    fn timer_bytes(&self) -> u64 {
        self.bytes.timer_bytes.unwrap_or(u64::MAX)
    }
}

/// The size of all timers at one moment.
#[derive(Clone, Copy)]
pub(super) struct TimerSizes {
    /// What decides whether a command runs.
    counted: u64,
    /// What they take in this binary.
    pub(super) own: u64,
}

/// The method of a command: `jobs.add` for `{"jobs.add":{…}}`. Commands of any other form count as one method.
pub(in crate::rsm) fn method_of(command: &str) -> &str {
    first_member(command).map_or("", |(method, _)| method)
}

/// What each node does while it applies a command.
impl AppliedState {
    /// Applies new limits from the log. Nothing that is kept already is dropped for them.
    pub(super) fn set_limits(&mut self, logged: MemoryLimits) {
        let bytes = rules::limits_in_force(logged);
        let refused_methods = RefusedMethods::default();
        self.limits = Some(Limits { bytes, refused_methods, refused_here: RefusedMethods::default() });
    }

    /// Whether the sizes in this binary decide which commands run.
    pub(super) fn refuses_by_own_sizes(&self) -> bool {
        rules::refuses_by_own_sizes(&self.versions)
    }

    pub(super) fn timer_sizes(&self) -> TimerSizes {
        let own = self.handles.effects.timer_bytes();
        let counted = if self.refuses_by_own_sizes() { own } else { self.handles.effects.timer_bytes_min() };
        TimerSizes { counted, own }
    }

    pub(super) fn reply_limit(&self) -> ReplyLimit {
        let Some(limits) = &self.limits else { return ReplyLimit::None };
        let bytes = usize::try_from(limits.bytes.reply_bytes).unwrap_or(usize::MAX);
        if self.refuses_by_own_sizes() { ReplyLimit::ByLength(bytes) } else { ReplyLimit::ByCount(bytes) }
    }

    /// Checks that there is memory for what a new command may leave behind. Any command passes while the log has no
    /// limits.
    pub(super) fn check_memory(
        &mut self,
        cx: &ApplyContext,
        keyed: Option<KeyedCommand>,
        command: &str,
        timers: TimerSizes,
    ) -> Result<(), ReplyErr> {
        let Some(limits) = &mut self.limits else { return Ok(()) };
        let timer_limit = limits.timer_bytes();
        limits.refused_methods.forget_if_within(timers.counted, timer_limit);
        limits.refused_here.forget_if_within(timers.own, timer_limit);
        limits.refused_methods.check(command, timers.counted, timer_limit)?;
        let key_bytes = limits.bytes.key_bytes;
        match keyed {
            Some(keyed) if self.refuses_by_own_sizes() => {
                self.dedup.keys.check_room(cx.caller(), limit_for(key_bytes, keyed.frees_space), cx.time_ms())
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Notes what a method has just left behind: its rows, a reply of this length, and timers that had the sizes
    /// `before`. Returns their sizes now.
    pub(super) fn note_left_behind(&mut self, method: &str, reply_bytes: usize, before: TimerSizes) -> TimerSizes {
        let after = self.timer_sizes();
        let timer_bytes = after.own.saturating_sub(before.own);
        let row_bytes = std::mem::take(&mut self.changed_row_bytes);
        let mut growth = std::mem::take(&mut self.row_growth);
        growth.net_bytes += after.own.cast_signed() - before.own.cast_signed();
        let footprint = Footprint { reply_bytes: reply_bytes as u64, timer_bytes, row_bytes };
        self.handles.footprints.note(method, footprint, growth);
        after
    }

    /// The same for a command, which may be refused from now on for its timers.
    pub(super) fn note_footprint(&mut self, command: &str, reply_bytes: usize, before: TimerSizes) {
        let after = self.note_left_behind(method_of(command), reply_bytes, before);
        if let Some(limits) = &mut self.limits {
            let limit = limits.timer_bytes();
            limits.refused_methods.note(command, before.counted, after.counted, limit);
            limits.refused_here.note(command, before.own, after.own, limit);
        }
    }
}

/// A command that is not in the log yet.
#[derive(Clone, Copy)]
pub(in crate::rsm) struct NewCommand<'a> {
    pub(in crate::rsm) command: &'a str,
    pub(in crate::rsm) request_id: Option<Ticket>,
    pub(in crate::rsm) caller: Option<&'a str>,
    pub(in crate::rsm) key: Option<LoggedKey>,
}

/// What the leader does before the log.
impl AppliedState {
    /// Whether [`AppliedState::check_own_memory`] may refuse anything. Otherwise it needs no lock of the state.
    pub(in crate::rsm) fn is_memory_short(&self) -> bool {
        let Some(limits) = &self.limits else { return false };
        self.dedup.keys.is_room_short(limits.bytes.key_bytes)
            || self.dedup.sessions.is_room_short(limits.bytes.reply_bytes)
            || self.handles.effects.timer_bytes() > limits.timer_bytes()
    }

    /// Checks that this node has memory for what a command may leave behind, at this log time.
    pub(in crate::rsm) fn check_own_memory(&self, new: NewCommand<'_>, now_ms: u64) -> Result<(), ReplyErr> {
        let Some(limits) = &self.limits else { return Ok(()) };
        let NewCommand { command, request_id, caller, key } = new;
        // A copy of a command that has run only fetches its reply.
        let has_run = request_id.is_some_and(|id| self.dedup.sessions.has_reply(&id))
            || key.is_some_and(|key| self.dedup.keys.has(key, now_ms));
        if has_run {
            return Ok(());
        }
        limits.refused_here.check(command, self.handles.effects.timer_bytes(), limits.timer_bytes())?;
        if key.is_some() {
            let frees_space = || self.machine.frees_space_raw(command);
            self.dedup.keys.admit(caller, limits.bytes.key_bytes, frees_space)?;
        }
        if request_id.is_some_and(|id| !self.dedup.sessions.admits(&id, limits.bytes.reply_bytes)) {
            return Err(ReplyErr::TooManyUnanswered);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_adds_to_full_timers_once_and_others_keep_working() {
        const LIMIT: u64 = 100;
        let mut refused = RefusedMethods::default();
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
            refused.forget_if_within(timer_bytes, LIMIT);
            assert_eq!(refused.check(&command, timer_bytes, LIMIT).is_ok(), runs, "{method} at {timer_bytes}");
            if runs {
                let after = timer_bytes.strict_add_signed(change);
                refused.note(&command, timer_bytes, after, LIMIT);
                timer_bytes = after;
            }
        }
    }
}
