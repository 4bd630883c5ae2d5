//! Refuses a method that keeps panicking, so that nobody can keep a cluster rebuilding its state. This is a part of the
//! replicated state, and goes by the time of the log.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use traitwire::log::Excerpt;

use crate::rsm::machine::context::UNNAMED;

/// How long a method is refused after its second panic. Each further one doubles the time.
const REFUSED_FIRST_MS: u64 = 1_000;
const DOUBLINGS_MAX: u32 = 8;

/// The panics of a method are forgotten once it has been allowed for this long.
const FORGOTTEN_AFTER_MS: u64 = 10 * 60 * 1_000;

/// The greatest number of methods with panics. Commands of further ones count as those of a single method.
const METHODS_MAX: usize = 256;

/// The longest name of a method.
const NAME_BYTES_MAX: usize = 128;

/// The recent panics of each method.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Panics(BTreeMap<String, Streak>);

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Streak {
    count: u32,
    refused_until_ms: u64,
}

impl Panics {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes that a command has panicked, and returns the message for its caller.
    pub(super) fn note(&mut self, command: &str, now_ms: u64) -> String {
        let method = self.method_of(command);
        let message = format!("`{}` has panicked, and the command has no effect", Excerpt(&method));
        let streak = self.0.entry(method).or_default();
        let refused_ms = streak.count.checked_sub(1).map_or(0, |more| REFUSED_FIRST_MS << more.min(DOUBLINGS_MAX));
        *streak = Streak { count: streak.count.saturating_add(1), refused_until_ms: now_ms.saturating_add(refused_ms) };
        message
    }

    /// Why a command must not run now.
    pub(super) fn refusal(&mut self, command: &str, now_ms: u64) -> Option<String> {
        self.0.retain(|_, streak| now_ms.saturating_sub(streak.refused_until_ms) < FORGOTTEN_AFTER_MS);
        if self.0.values().all(|streak| streak.refused_until_ms <= now_ms) {
            return None;
        }
        let method = self.method_of(command);
        let Streak { count, refused_until_ms } = *self.0.get(&method)?;
        let seconds = refused_until_ms.saturating_sub(now_ms).div_ceil(1_000);
        let method = Excerpt(&method);
        (seconds > 0).then(|| format!("`{method}` has panicked {count} times, and is refused for another {seconds} s"))
    }

    /// Until when the method of a command is refused, if that is after now.
    pub(super) fn refused_until(&self, command: &str, now_ms: u64) -> Option<u64> {
        let streak = (!self.is_empty()).then(|| self.0.get(&self.method_of(command))).flatten()?;
        (streak.refused_until_ms > now_ms).then_some(streak.refused_until_ms)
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

#[cfg(test)]
mod tests {
    use super::*;

    const SHARE: &str = r#"{"pot.share":{"people":0}}"#;

    #[test]
    fn a_method_is_refused_for_a_time_that_grows_with_its_panics() {
        let (mut panics, mut now) = (Panics::default(), 5_000);
        for seconds in [0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 256] {
            assert_eq!(panics.refusal(SHARE, now), None);
            panics.note(SHARE, now);
            assert_eq!(panics.refusal(r#"{"pot.add":{}}"#, now), None);
            now += seconds * 1_000;
            assert!(seconds == 0 || panics.refusal(r#"{ "pot.\u0073hare": 7 }"#, now - 1).is_some(), "{seconds}");
        }
        assert_eq!(panics.refusal(SHARE, now + FORGOTTEN_AFTER_MS), None);
        assert!(panics.is_empty());
    }

    #[test]
    fn callers_who_choose_the_names_fill_no_memory_and_are_refused_too() {
        let mut panics = Panics::default();
        (0..1_000).for_each(|name| drop(panics.note(&format!("\"{name}\""), 0)));
        assert_eq!(panics.0.len(), METHODS_MAX + 1);
        assert!(panics.refusal("\"new\"", 0).is_some());
    }
}
