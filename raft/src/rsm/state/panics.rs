//! Refuses a method that keeps panicking, so that nobody can keep a cluster rebuilding its state. This is a part of the
//! replicated state, and goes by log time.
//!
//! From version 4 of `rsm` on, a panic counts against its *source*: the caller, or without one the arguments.
//! Only the first panic of each source counts against the whole method.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use traitwire::log::Excerpt;

use crate::rsm::Digest;
use crate::rsm::machine::context::UNNAMED;

/// How long a method is refused after its second panic. Each further one doubles the time, up to 256 s.
const REFUSED_FIRST_MS: u64 = 1_000;
const DOUBLINGS_MAX: u32 = 8;

/// The panics of a method are forgotten once it has been allowed for this long.
const FORGOTTEN_AFTER_MS: u64 = 10 * 60 * 1_000;

/// The greatest number of methods with panics. Commands of further ones count as those of a single method.
const METHODS_MAX: usize = 256;

/// How many more panics a method may have if they count by source. So it is refused for everybody after the sixth
/// source, and not after the second.
const SOURCES_TOLERATED: u32 = 4;

/// After a timer has panicked, this many of its method must succeed in a row before they run without a savepoint again.
/// A savepoint copies the plain state, and a rebuild also replays the log.
const GUARDED_TIMERS: u32 = 64;

/// The longest name of a method.
const NAME_BYTES_MAX: usize = 128;

/// The recent panics of each method, and of each source. The key is the name of the method, or a [`source_key`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::rsm) struct Panics(BTreeMap<String, Streak>);

/// The panics of a method or of a source since they were last forgotten.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Streak {
    count: u32,
    /// The log time at which commands may run again. After a tolerated panic, it is the time of that panic.
    refused_until_ms: u64,
    /// How many further timers of the method run under a savepoint. Only format 7 has this.
    #[serde(default, skip_serializing_if = "is_zero")]
    guarded_timers: u32,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl Panics {
    pub(in crate::rsm) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Counts a panic against the command's method and its source, which may get them refused. Returns the message for
    /// its caller. `source` is `None` before version 4 of `rsm`, where only the method counts.
    pub(in crate::rsm) fn note_panic(&mut self, command: &str, source: Option<&str>, now_ms: u64) -> String {
        let method = self.method_of(command);
        let message = format!("`{}` has panicked, and the command has no effect", Excerpt(&method));
        let Some(source) = source else {
            self.add_panic(method, 0, now_ms);
            return message;
        };
        let key = source_key(&method, source);
        // Half of the streaks are reserved for methods. A source that finds no room counts as a new one each time.
        let has_room = self.0.len() < METHODS_MAX / 2 || self.0.contains_key(&key);
        let panics_of_source = if has_room { self.add_panic(key, 0, now_ms) } else { 1 };
        // Only a source's first panic counts against the method, so that one caller cannot get it refused for all.
        if panics_of_source == 1 {
            self.add_panic(method, SOURCES_TOLERATED, now_ms);
        }
        message
    }

    /// Adds a panic to the streak with this key, and returns the new count. The first panic causes no refusal, and
    /// neither do `tolerated` more. The next ones cause refusals of 1 s, 2 s, 4 s and so on.
    fn add_panic(&mut self, key: String, tolerated: u32, now_ms: u64) -> u32 {
        let streak = self.0.entry(key).or_default();
        let free_panics = 1 + tolerated;
        let refused_ms = match streak.count.checked_sub(free_panics) {
            Some(earlier_refusals) => REFUSED_FIRST_MS << earlier_refusals.min(DOUBLINGS_MAX),
            None => 0,
        };
        streak.count = streak.count.saturating_add(1);
        streak.refused_until_ms = now_ms.saturating_add(refused_ms);
        streak.count
    }

    /// Notes that a timer has run, which shows that its method works for others. The method's panics are forgotten once
    /// no further timer needs a savepoint.
    pub(in crate::rsm) fn note_success(&mut self, command: &str) {
        if self.is_empty() {
            return;
        }
        let method = self.method_of(command);
        match self.0.get_mut(&method) {
            Some(streak) if streak.guarded_timers > 1 => streak.guarded_timers -= 1,
            Some(_) | None => drop(self.0.remove(&method)),
        }
    }

    /// Lets the next timers of a method run under a savepoint, after one has panicked.
    pub(in crate::rsm) fn guard_timers(&mut self, command: &str, now_ms: u64) {
        let streak = self.0.entry(self.method_of(command)).or_default();
        streak.guarded_timers = GUARDED_TIMERS;
        streak.refused_until_ms = streak.refused_until_ms.max(now_ms);
    }

    /// Whether a timer with this call runs under a savepoint.
    pub(in crate::rsm) fn guards_timer(&self, command: &str) -> bool {
        !self.is_empty() && self.0.get(&self.method_of(command)).is_some_and(|streak| streak.guarded_timers > 0)
    }

    /// The message for the caller if a command must not run now. This also forgets the panics that are old enough.
    pub(in crate::rsm) fn refusal(&mut self, command: &str, source: Option<&str>, now_ms: u64) -> Option<String> {
        self.0.retain(|_, streak| now_ms.saturating_sub(streak.refused_until_ms) < FORGOTTEN_AFTER_MS);
        let Streak { count, refused_until_ms, .. } = self.refusing_streak(command, source, now_ms)?;
        let method = self.method_of(command);
        let seconds = (refused_until_ms - now_ms).div_ceil(1_000);
        Some(format!("`{}` has panicked {count} times, and is refused for another {seconds} s", Excerpt(&method)))
    }

    /// Until when a command is refused, if that is after now.
    pub(in crate::rsm) fn refused_until(&self, command: &str, source: Option<&str>, now_ms: u64) -> Option<u64> {
        self.refusing_streak(command, source, now_ms).map(|streak| streak.refused_until_ms)
    }

    /// The streak for which a command is refused now: that of its source or of its method, whichever lasts longer.
    fn refusing_streak(&self, command: &str, source: Option<&str>, now_ms: u64) -> Option<Streak> {
        let is_refusing = |streak: &Streak| streak.refused_until_ms > now_ms;
        // While nothing is refused, the command need not be parsed.
        if !self.0.values().any(is_refusing) {
            return None;
        }
        let method = self.method_of(command);
        let of_source = source.and_then(|source| self.0.get(&source_key(&method, source)));
        let of_method = self.0.get(&method);
        let refusing = [of_source, of_method].into_iter().flatten().copied().filter(is_refusing);
        refusing.max_by_key(|streak| streak.refused_until_ms)
    }

    /// The name under which the panics of a command count. Callers may choose names, so the commands whose name is too
    /// long or finds no room share [`UNNAMED`] with those that have none.
    fn method_of(&self, command: &str) -> String {
        let Some(name) = name_in(command) else { return UNNAMED.to_owned() };
        let has_room = self.0.len() < METHODS_MAX || self.0.contains_key(&name);
        if has_room && name.len() <= NAME_BYTES_MAX { name } else { UNNAMED.to_owned() }
    }
}

/// The only key of a command, or its text if it is a string. That is the method of a call, or the variant of an enum:
/// `add` in `{"add":7}`, and `reset` in `"reset"`.
fn name_in(command: &str) -> Option<String> {
    if let Ok(object) = serde_json::from_str::<BTreeMap<String, IgnoredAny>>(command)
        && object.len() == 1
    {
        return object.into_keys().next();
    }
    serde_json::from_str(command).ok()
}

/// The key of a source's streak. The source is hashed, because arguments can be long.
fn source_key(method: &str, source: &str) -> String {
    format!("{method} {:016x}", Digest::hash(0, source.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARE: &str = r#"{"pot.share":{"people":0}}"#;

    #[test]
    fn a_method_is_refused_for_a_time_that_grows_with_its_panics() {
        let mut panics = Panics::default();
        let mut now = 5_000;
        for seconds in [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 256] {
            assert_eq!(panics.refusal(SHARE, None, now), None);
            panics.note_panic(SHARE, None, now);
            assert_eq!(panics.refusal(r#"{"pot.add":{}}"#, None, now), None);
            now += seconds * 1_000;
            assert!(seconds == 0 || panics.refusal(r#"{ "pot.\u0073hare": 7 }"#, None, now - 1).is_some(), "{seconds}");
        }
        assert_eq!(panics.refusal(SHARE, None, now + FORGOTTEN_AFTER_MS), None);
        assert!(panics.is_empty());
    }

    #[test]
    fn timers_keep_their_savepoint_until_many_have_succeeded_in_a_row() {
        let mut panics = Panics::default();
        panics.guard_timers(SHARE, 0);
        assert!(!panics.guards_timer(r#"{"pot.add":{}}"#) && panics.refusal(SHARE, None, 0).is_none());
        for _ in 0..GUARDED_TIMERS {
            assert!(panics.guards_timer(SHARE));
            panics.note_success(SHARE);
        }
        assert!(panics.is_empty());
    }

    #[test]
    fn callers_who_choose_the_names_fill_no_memory_and_are_refused_too() {
        let mut panics = Panics::default();
        (0..1_000).for_each(|name| drop(panics.note_panic(&format!("\"{name}\""), None, 0)));
        assert_eq!(panics.0.len(), METHODS_MAX + 1);
        assert!(panics.refusal("\"new\"", None, 0).is_some());
    }

    #[test]
    fn a_method_is_refused_for_everybody_only_after_many_callers_have_made_it_panic() {
        let mut panics = Panics::default();
        (0..20).for_each(|_| drop(panics.note_panic(SHARE, Some("eve"), 0)));
        assert_eq!(panics.refused_until(SHARE, Some("eve"), 0), Some(256_000));
        for caller in 0..=SOURCES_TOLERATED {
            assert_eq!(panics.refusal(SHARE, Some("ada"), 0), None);
            panics.note_panic(SHARE, Some(&caller.to_string()), 0);
        }
        assert_eq!(panics.refused_until(SHARE, Some("ada"), 0), Some(1_000));
    }
}
