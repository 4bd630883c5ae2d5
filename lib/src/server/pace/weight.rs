//! Which callers go first when a turn begins.
//!
//! A pause ends at any place in the queue of tasks, so callers that take long would keep taking the next turn. In some
//! turns they therefore *give way*: they go behind all other tasks that are ready.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

/// Each short poll earns a caller one credit. With this many, it is light.
const LIGHT_CREDITS: u8 = 64;

/// A new connection is light after 16 short polls.
const NEW_CREDITS: u8 = LIGHT_CREDITS - 16;

/// What a long poll costs. A caller that has long been light stays so after one: the system may have interrupted it.
const HEAVY_POLL_CREDITS: u8 = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Class {
    Light,
    /// Too little is known. Hundreds of new connections can each take a turn before they show that they are heavy.
    New,
    Heavy,
}

/// How long the polls of a caller have taken. The tasks of a connection share this, because one change can wake a
/// thousand of them, and each would show only in its own turn that it takes long.
///
/// This is only a hint, so a lost update does no harm.
pub(in crate::server) struct Weight {
    credits: AtomicU8,
    has_been_heavy: AtomicBool,
}

impl Weight {
    pub(in crate::server) fn of_new_connection() -> Self {
        Self { credits: AtomicU8::new(NEW_CREDITS), has_been_heavy: AtomicBool::new(false) }
    }

    /// For a single task, which never gets the time to earn credits.
    pub(in crate::server) fn light() -> Self {
        Self { credits: AtomicU8::new(LIGHT_CREDITS), has_been_heavy: AtomicBool::new(false) }
    }

    #[inline]
    pub(super) fn class(&self) -> Class {
        if self.credits.load(Ordering::Relaxed) >= LIGHT_CREDITS {
            Class::Light
        } else if self.has_been_heavy.load(Ordering::Relaxed) {
            Class::Heavy
        } else {
            Class::New
        }
    }

    #[inline]
    pub(super) fn note_poll(&self, was_heavy: bool) {
        let credits = self.credits.load(Ordering::Relaxed);
        if was_heavy {
            self.has_been_heavy.store(true, Ordering::Relaxed);
            self.credits.store(credits.saturating_sub(HEAVY_POLL_CREDITS), Ordering::Relaxed);
        } else {
            self.credits.store(credits.saturating_add(1), Ordering::Relaxed);
        }
    }
}

/// The turns of one task.
#[derive(Default)]
pub(super) struct Standing {
    last_heavy_turn: u64,
    last_asked_turn: u64,
}

impl Standing {
    pub(super) fn after_heavy_poll(turn: u64) -> Self {
        Self { last_heavy_turn: turn, last_asked_turn: turn }
    }

    /// Returns `true` at most once in a turn. No class gives way in every turn, or the others could starve it.
    #[inline]
    pub(super) fn gives_way_in(&mut self, turn: u64, class: Class) -> bool {
        let is_due = match class {
            Class::Light => false,
            Class::New => turn.is_multiple_of(4),
            Class::Heavy => turn.is_multiple_of(2) || turn == self.last_heavy_turn + 1,
        };
        is_due && std::mem::replace(&mut self.last_asked_turn, turn) != turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_gives_way_once_in_the_turns_of_its_class() {
        for (class, expected) in [(Class::Light, &[][..]), (Class::New, &[4, 8]), (Class::Heavy, &[3, 4, 6, 8])] {
            let mut standing = Standing::after_heavy_poll(2);
            let turns = (2..=9).flat_map(|turn| [turn, turn]);
            assert_eq!(Vec::from_iter(turns.filter(|turn| standing.gives_way_in(*turn, class))), expected, "{class:?}");
        }
    }

    #[test]
    fn the_polls_of_a_connection_decide_its_class() {
        for (short_before, long, short_after, expected) in [
            (15, 0, 0, Class::New),
            (16, 0, 0, Class::Light),
            (0, 1, 0, Class::Heavy),
            (16, 1, 63, Class::Heavy),
            (16, 1, 64, Class::Light),
            (1_000, 1, 0, Class::Light),
            (1_000, 2, 0, Class::Heavy),
        ] {
            let weight = Weight::of_new_connection();
            for (count, was_heavy) in [(short_before, false), (long, true), (short_after, false)] {
                (0..count).for_each(|_| weight.note_poll(was_heavy));
            }
            assert_eq!(weight.class(), expected, "{short_before} short, {long} long, {short_after} short");
        }
    }
}
