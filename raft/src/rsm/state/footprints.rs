//! What the commands of each method leave behind: in memory, which says how many may be in flight, and on the disk.
//!
//! This goes by the sizes in this binary, so it only ever delays or refuses commands before the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use traitwire::sync::Mutex;

use crate::rows::meter::Meter;

/// With this many methods, all further ones count as one. Only commands without fixed names get there.
const METHODS_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 128;

/// The room for commands in flight is handed out in this many parts. A command that needs less than one is not counted.
pub(in crate::rsm) const ROOM_PARTS: u32 = 4_096;

/// The commands in flight are expected to change at most this much of rows. Every later command waits behind them in
/// the log. It is above the memory for changed rows, so that most of a burst is spilled, and written only once.
const ROWS_IN_FLIGHT_BYTES_MAX: u64 = 96 << 20;

/// Until a method has run once, this many of its commands fill the room.
const UNKNOWN_IN_FLIGHT_MAX: u32 = 4;

/// A method counts as growing once it has added this much more than it has freed. One that replaces a row or a timer
/// may differ by a few bytes each time.
const GROWTH_BYTES_MIN: i64 = 64 << 10;

/// All timers count as one method with this name.
pub(in crate::rsm) const TIMERS: &str = "(timers)";

/// What commands have done to the rows and the timers.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::rsm) struct Growth {
    /// What they have added, less what they have freed.
    pub(in crate::rsm) net_bytes: i64,
    /// Whether one of them has written a row, and not only removed some.
    pub(in crate::rsm) has_written_row: bool,
}

impl From<&Meter> for Growth {
    fn from(meter: &Meter) -> Self {
        Self {
            net_bytes: meter.added_bytes.cast_signed() - meter.freed_bytes.cast_signed(),
            has_written_row: meter.has_written_row,
        }
    }
}

impl Growth {
    /// Whether they have added more than they have freed, since the disk last had room for that.
    pub(in crate::rsm) fn has_grown(self) -> bool {
        self.net_bytes >= GROWTH_BYTES_MIN
    }

    fn plus(self, other: Self) -> Self {
        Self {
            net_bytes: self.net_bytes.saturating_add(other.net_bytes),
            has_written_row: self.has_written_row || other.has_written_row,
        }
    }
}

/// What one command leaves behind in memory, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(in crate::rsm) struct Footprint {
    /// Only a session or an idempotency key keeps the reply.
    pub(in crate::rsm) reply_bytes: u64,
    pub(in crate::rsm) timer_bytes: u64,
    /// Its changed rows, which stay until a flush or a spill.
    pub(in crate::rsm) row_bytes: u64,
}

impl Footprint {
    /// What to expect after a command with the footprint `last`. It rises at once, and falls by half with each command,
    /// so that a method whose commands differ in size counts with its large ones.
    fn after(self, last: Self) -> Self {
        Self {
            reply_bytes: last.reply_bytes.max(self.reply_bytes / 2),
            timer_bytes: last.timer_bytes.max(self.timer_bytes / 2),
            row_bytes: last.row_bytes.max(self.row_bytes / 2),
        }
    }
}

/// What is known of each method. The applier notes it, and the leader's callers read it.
#[derive(Clone, Default)]
pub(in crate::rsm) struct Footprints(Arc<Mutex<BTreeMap<Box<str>, Method>>>);

#[derive(Clone, Copy, Default)]
struct Method {
    expected: Footprint,
    growth: Growth,
}

impl Method {
    fn note(&mut self, footprint: Footprint, growth: Growth) {
        self.expected = self.expected.after(footprint);
        self.growth = self.growth.plus(growth);
    }
}

impl Footprints {
    pub(in crate::rsm) fn note(&self, method: &str, footprint: Footprint, growth: Growth) {
        let mut by_method = self.0.lock();
        if let Some(known) = by_method.get_mut(method) {
            known.note(footprint, growth);
            return;
        }
        let name = name_for_new(&by_method, method);
        by_method.entry(name.into()).or_default().note(footprint, growth);
    }

    /// What the next command of a method is expected to leave. `None` if the method has not run in this process.
    pub(in crate::rsm) fn of(&self, method: &str) -> Option<Footprint> {
        self.find(method).map(|known| known.expected)
    }

    pub(in crate::rsm) fn growth_of(&self, method: &str) -> Growth {
        self.find(method).unwrap_or_default().growth
    }

    /// Resets the growth of each method to zero. Call this when the disk has room for marked commands.
    pub(in crate::rsm) fn forgive_growth(&self) {
        for known in self.0.lock().values_mut() {
            known.growth.net_bytes = 0;
        }
    }

    fn find(&self, method: &str) -> Option<Method> {
        let by_method = self.0.lock();
        by_method.get(method).or_else(|| by_method.get(name_for_new(&by_method, method))).copied()
    }
}

/// The name under which a method counts that has no footprint of its own so far.
fn name_for_new<'a>(by_method: &BTreeMap<Box<str>, Method>, method: &'a str) -> &'a str {
    if by_method.len() < METHODS_MAX && method.len() <= NAME_BYTES_MAX { method } else { "" }
}

/// How many of the [`ROOM_PARTS`] a command takes while it is in flight, if all together may leave `room_bytes` of
/// replies and timers. Rows have a room of their own, and the one that the command fills more counts.
pub(in crate::rsm) fn parts_for(expected: Option<Footprint>, keeps_reply: bool, room_bytes: u64) -> u32 {
    let Some(expected) = expected else { return ROOM_PARTS / UNKNOWN_IN_FLIGHT_MAX };
    let kept_bytes = if keeps_reply { expected.timer_bytes + expected.reply_bytes } else { expected.timer_bytes };
    parts_of(kept_bytes, room_bytes).max(parts_of(expected.row_bytes, ROWS_IN_FLIGHT_BYTES_MAX))
}

fn parts_of(bytes: u64, room_bytes: u64) -> u32 {
    let parts = bytes.saturating_mul(ROOM_PARTS.into()) / room_bytes.max(1);
    u32::try_from(parts).unwrap_or(u32::MAX).min(ROOM_PARTS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(reply_bytes: u64) -> Footprint {
        Footprint { reply_bytes, ..Footprint::default() }
    }

    #[test]
    fn a_command_takes_the_part_of_the_room_that_it_is_expected_to_fill() {
        let with_timer = Footprint { reply_bytes: 1 << 19, timer_bytes: 1 << 10, row_bytes: 0 };
        let with_rows = Footprint { row_bytes: ROWS_IN_FLIGHT_BYTES_MAX / 4, ..with_timer };
        for (case, expected, keeps_reply, parts) in [
            ("a method that has not run", None, false, 1_024),
            ("a small reply", Some(reply(255)), true, 0),
            ("a large reply", Some(reply(1 << 19)), true, 2_048),
            ("one beyond the room", Some(reply(u64::MAX / 2)), true, ROOM_PARTS),
            ("a reply that nothing keeps", Some(with_timer), false, 4),
            ("a reply and a timer", Some(with_timer), true, 2_052),
            ("rows that count more than the timer", Some(with_rows), false, 1_024),
            ("rows that count less than the reply", Some(with_rows), true, 2_052),
        ] {
            assert_eq!(parts_for(expected, keeps_reply, 1 << 20), parts, "{case}");
        }
    }

    #[test]
    fn an_expectation_rises_at_once_and_falls_slowly() {
        let footprints = Footprints::default();
        assert_eq!(footprints.of("take"), None);
        for (last, expected) in [(10, 10), (1_000, 1_000), (10, 500), (10, 250), (900, 900)] {
            footprints.note("take", reply(last), Growth::default());
            assert_eq!(footprints.of("take"), Some(reply(expected)));
        }
    }

    #[test]
    fn a_method_has_grown_by_the_sum_of_its_commands_since_there_was_room() {
        let footprints = Footprints::default();
        let note = |net_bytes| footprints.note("finish", reply(0), Growth { net_bytes, ..Growth::default() });
        assert!(!footprints.growth_of("finish").has_grown());
        for (net_bytes, has_grown) in [(-100_000, false), (100_000, false), (65_535, false), (1, true), (0, true)] {
            note(net_bytes);
            assert_eq!(footprints.growth_of("finish").has_grown(), has_grown, "{net_bytes}");
        }
        footprints.forgive_growth();
        assert!(!footprints.growth_of("finish").has_grown());
    }

    #[test]
    fn callers_who_choose_the_names_fill_no_memory() {
        let footprints = Footprints::default();
        for name in 0..1_000 {
            footprints.note(&name.to_string(), reply(7), Growth::default());
        }
        assert_eq!(footprints.0.lock().len(), METHODS_MAX + 1);
        assert_eq!(footprints.of("new"), Some(reply(7)));
    }
}
