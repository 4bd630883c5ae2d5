//! Refuses a method that keeps panicking, so that nobody can keep a cluster rebuilding its state. This is a part of the
//! replicated state, and goes by the time of the log.
//!
//! From version 4 of the machinery on, a panic counts against its *source*: the caller, or without one the arguments.
//! Only the first panic of each source counts against the whole method.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use traitwire::log::Excerpt;

use crate::rsm::Digest;
use crate::rsm::machine::context::UNNAMED;

/// How long a method is refused after its second panic. Each further one doubles the time.
const REFUSED_FIRST_MS: u64 = 1_000;
const DOUBLINGS_MAX: u32 = 8;

/// The panics of a method are forgotten once it has been allowed for this long.
const FORGOTTEN_AFTER_MS: u64 = 10 * 60 * 1_000;

/// The greatest number of methods with panics. Commands of further ones count as those of a single method.
const METHODS_MAX: usize = 256;

/// How many more sources than one must make a method panic before it is refused for everybody.
const SOURCES_TOLERATED: u32 = 4;

/// The longest name of a method.
const NAME_BYTES_MAX: usize = 128;

/// The recent panics of each method, and of each source.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::rsm) struct Panics(BTreeMap<String, Streak>);

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Streak {
    count: u32,
    refused_until_ms: u64,
}

impl Panics {
    pub(in crate::rsm) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes that a command has panicked, and returns the message for its caller.
    pub(in crate::rsm) fn note(&mut self, command: &str, source: Option<&str>, now_ms: u64) -> String {
        let method = self.method_of(command);
        let message = format!("`{}` has panicked, and the command has no effect", Excerpt(&method));
        // Half of the places stay free for methods.
        let has_room = |key: &String| self.0.len() < METHODS_MAX / 2 || self.0.contains_key(key);
        let own = source.map(|source| source_key(&method, source)).filter(has_room);
        if own.is_none_or(|own| self.count(own, 0, now_ms) == 1) {
            self.count(method, source.map_or(0, |_| SOURCES_TOLERATED), now_ms);
        }
        message
    }

    /// Adds a panic to a streak, and returns its length.
    fn count(&mut self, key: String, tolerated: u32, now_ms: u64) -> u32 {
        let streak = self.0.entry(key).or_default();
        let more = streak.count.checked_sub(1 + tolerated);
        let refused_ms = more.map_or(0, |more| REFUSED_FIRST_MS << more.min(DOUBLINGS_MAX));
        *streak = Streak { count: streak.count.saturating_add(1), refused_until_ms: now_ms.saturating_add(refused_ms) };
        streak.count
    }

    /// Notes that a timer has run, which shows that its method works for others.
    pub(in crate::rsm) fn note_success(&mut self, command: &str) {
        if !self.is_empty() {
            self.0.remove(&self.method_of(command));
        }
    }

    /// Why a command must not run now.
    pub(in crate::rsm) fn refusal(&mut self, command: &str, source: Option<&str>, now_ms: u64) -> Option<String> {
        self.0.retain(|_, streak| now_ms.saturating_sub(streak.refused_until_ms) < FORGOTTEN_AFTER_MS);
        let Streak { count, refused_until_ms } = self.refusing(command, source, now_ms)?;
        let (method, seconds) = (self.method_of(command), (refused_until_ms - now_ms).div_ceil(1_000));
        Some(format!("`{}` has panicked {count} times, and is refused for another {seconds} s", Excerpt(&method)))
    }

    /// Until when a command is refused, if that is after now.
    pub(in crate::rsm) fn refused_until(&self, command: &str, source: Option<&str>, now_ms: u64) -> Option<u64> {
        self.refusing(command, source, now_ms).map(|streak| streak.refused_until_ms)
    }

    fn refusing(&self, command: &str, source: Option<&str>, now_ms: u64) -> Option<Streak> {
        let refuses = |streak: &Streak| streak.refused_until_ms > now_ms;
        let method = self.0.values().any(refuses).then(|| self.method_of(command))?;
        let keys = source.map(|source| source_key(&method, source)).into_iter().chain([method]);
        keys.filter_map(|key| self.0.get(&key).copied()).filter(refuses).max_by_key(|streak| streak.refused_until_ms)
    }

    /// The only key of a command, or its text if it is a string. That is the method of a call, or the variant of an
    /// enum.
    fn method_of(&self, command: &str) -> String {
        let keys = serde_json::from_str::<BTreeMap<String, IgnoredAny>>(command).ok().filter(|keys| keys.len() == 1);
        let name = keys.and_then(|keys| keys.into_keys().next()).or_else(|| serde_json::from_str(command).ok());
        let has_room = |name: &String| self.0.len() < METHODS_MAX || self.0.contains_key(name);
        name.filter(|name| name.len() <= NAME_BYTES_MAX && has_room(name)).unwrap_or_else(|| UNNAMED.to_owned())
    }
}

fn source_key(method: &str, source: &str) -> String {
    format!("{method} {:016x}", Digest::hash(0, source.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARE: &str = r#"{"pot.share":{"people":0}}"#;

    #[test]
    fn a_method_is_refused_for_a_time_that_grows_with_its_panics() {
        let (mut panics, mut now) = (Panics::default(), 5_000);
        for seconds in [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 256] {
            assert_eq!(panics.refusal(SHARE, None, now), None);
            panics.note(SHARE, None, now);
            assert_eq!(panics.refusal(r#"{"pot.add":{}}"#, None, now), None);
            now += seconds * 1_000;
            assert!(seconds == 0 || panics.refusal(r#"{ "pot.\u0073hare": 7 }"#, None, now - 1).is_some(), "{seconds}");
        }
        assert_eq!(panics.refusal(SHARE, None, now + FORGOTTEN_AFTER_MS), None);
        assert!(panics.is_empty());
    }

    #[test]
    fn callers_who_choose_the_names_fill_no_memory_and_are_refused_too() {
        let mut panics = Panics::default();
        (0..1_000).for_each(|name| drop(panics.note(&format!("\"{name}\""), None, 0)));
        assert_eq!(panics.0.len(), METHODS_MAX + 1);
        assert!(panics.refusal("\"new\"", None, 0).is_some());
    }

    #[test]
    fn a_method_is_refused_for_everybody_only_after_many_callers_have_made_it_panic() {
        let mut panics = Panics::default();
        (0..20).for_each(|_| drop(panics.note(SHARE, Some("eve"), 0)));
        assert_eq!(panics.refused_until(SHARE, Some("eve"), 0), Some(256_000));
        for caller in 0..=SOURCES_TOLERATED {
            assert_eq!(panics.refusal(SHARE, Some("ada"), 0), None);
            panics.note(SHARE, Some(&caller.to_string()), 0);
        }
        assert_eq!(panics.refused_until(SHARE, Some("ada"), 0), Some(1_000));
    }
}
