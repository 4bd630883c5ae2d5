//! What a node has measured of its links to the others.
//!
//! Two figures matter. The round trip decides how long elections and the check for a quorum must take, see `timeouts`.
//! The window, which is the number of bytes that a link carries in half a second, limits the size of messages and
//! decides how long they may take.

use std::collections::BTreeMap;

use super::io::Time;
use crate::services::raft::{LinkDelay, NodeId};

/// The longest round trip that elections adapt to. Beyond it, a cluster without a leader would wait too long between
/// attempts.
const ROUND_TRIP_MAX_US: u64 = 1_000_000;

/// A measured round trip is halved after this long without another measurement, so that one slow period does not slow
/// elections for long.
const ROUND_TRIP_HALF_LIFE_US: u64 = 10_000_000;

/// How long small messages may take: at least, at most, and while the link is unmeasured. The first message also opens
/// a connection, which takes another round trip.
const SMALL_LIMIT_MIN_US: u64 = 200_000;
const SMALL_LIMIT_MAX_US: u64 = 5_000_000;
const SMALL_LIMIT_UNKNOWN_US: u64 = 2_000_000;

/// How long messages with entries or a piece of a snapshot may take: at least, which includes a write to the other
/// node's disk, and at most.
const BULK_LIMIT_MIN_US: u64 = 1_000_000;
const BULK_LIMIT_MAX_US: u64 = 30_000_000;

/// A time limit is this many times what was measured.
const LIMIT_FACTOR: u64 = 4;

/// The time in which a link carries one window.
const WINDOW_US: u64 = 500_000;
/// The bytes of a window: at least, at most, and while the link is unmeasured (which assumes 4 Mbit/s).
const WINDOW_MIN: usize = 16 << 10;
const WINDOW_MAX: usize = 64 << 20;
const WINDOW_UNKNOWN: usize = 256 << 10;
/// Fewer bytes reveal nothing about a link, because buffers absorb them.
const MEASURABLE_BYTES: usize = 32 << 10;

/// With bytes in flight, silence only matters once it exceeds their expected transfer time by this factor.
const BUSY_FACTOR: u64 = 4;

/// The longest time for which a node is excused for being silent while much is in flight to it.
const BUSY_MAX_US: u64 = 10_000_000;

/// What a node has measured of its link to another one.
///
/// Invariants:
/// - `WINDOW_MIN <= window_bytes <= WINDOW_MAX`.
/// - `round_trip_us <= slowest_us`.
#[derive(Clone, Debug)]
pub(super) struct Link {
    /// How many round trips were measured.
    samples: u64,
    /// The round trip of messages without entries. It falls at once and rises slowly, so that neither a burst of slow
    /// replies nor a full disk slows elections.
    round_trip_us: u64,
    /// The round trip for time limits, which should err on the long side: it rises at once and falls slowly.
    slowest_us: u64,
    measured_at: Time,
    /// How many messages in a row got no reply.
    unanswered: u32,
    /// The bytes that the link carries in about [`WINDOW_US`].
    window_bytes: usize,
    /// The window after the first failure since the last reply. It returns with the next one: the failures of an outage
    /// say nothing about the speed of a link.
    window_after_outage: Option<usize>,
}

impl Default for Link {
    fn default() -> Self {
        Self {
            samples: 0,
            round_trip_us: 0,
            slowest_us: 0,
            measured_at: Time(0),
            unanswered: 0,
            window_bytes: WINDOW_UNKNOWN,
            window_after_outage: None,
        }
    }
}

impl Link {
    /// Updates the estimates of the round trip: a message without entries was answered after `us` microseconds. The
    /// answer also ends an outage, so the window regains what repeated failures have cost it.
    pub(super) fn on_round_trip(&mut self, us: u64, now: Time) {
        let before = self.round_trip_at(now);
        self.round_trip_us = match self.samples {
            // The first message has opened a connection, which takes a round trip of its own.
            0 => us / 2,
            // That was a guess, so the second sample replaces it, unless it is longer than the whole first one.
            1 => us.min(2 * before),
            _ if us < before => us,
            // A longer one counts for an eighth: after 10 ms, a sample of 90 ms gives 20 ms.
            _ => before + (us - before) / 8,
        };
        // The estimate for time limits errs on the long side instead: it rises at once, and falls by an eighth of the
        // difference.
        if us >= self.slowest_us {
            self.slowest_us = us;
        } else {
            self.slowest_us -= (self.slowest_us - us) / 8;
        }
        self.samples += 1;
        self.measured_at = now;
        if let Some(bytes) = self.window_after_outage.take() {
            self.window_bytes = self.window_bytes.max(bytes);
        }
        self.unanswered = 0;
    }

    /// A message got no reply.
    pub(super) fn on_failure(&mut self) {
        self.unanswered = self.unanswered.saturating_add(1);
    }

    /// Adjusts the window: entries or a piece of a snapshot were answered after `took_us`. `bytes` were in flight when
    /// they were sent.
    pub(super) fn on_bulk(&mut self, bytes: usize, took_us: u64) {
        self.unanswered = 0;
        self.window_after_outage = None;
        // The window of a link that takes this long for `bytes`: 100 KiB in 50 ms give 1,000 KiB in half a second.
        let window_at = |us: u64| {
            let window = bytes as u64 * WINDOW_US / us.max(1);
            usize::try_from(window).unwrap_or(usize::MAX).clamp(WINDOW_MIN, WINDOW_MAX)
        };
        // Few bytes can show that the link is faster than assumed. Only as many as fill half the window, or a reply
        // that takes half a second, can show that it is slower.
        let fills_window = 2 * bytes >= self.window_bytes;
        // The round trip does not depend on the bytes, so only the rest of the time shows the speed of the link.
        let measured = window_at(took_us.saturating_sub(self.round_trip_us));
        // Buffers absorb very few bytes, so those do not count, unless they fill half of a small window.
        if bytes >= MEASURABLE_BYTES.min(self.window_bytes / 2) {
            // For few bytes the round trip counts as time on the link, which gives a lower bound.
            let at_least = if fills_window { measured } else { window_at(took_us) };
            // The window at most doubles per message, because a single fast reply may be an exception.
            if at_least > self.window_bytes {
                self.window_bytes = at_least.min(2 * self.window_bytes);
            }
        }
        // The window shrinks halfway to what was measured.
        let can_show_slowness = fills_window || took_us >= WINDOW_US;
        if can_show_slowness && measured < self.window_bytes {
            self.window_bytes = (self.window_bytes + measured).div_ceil(2);
        }
    }

    /// Halves the window if entries or a piece of a snapshot got no reply for half a second or more.
    pub(super) fn on_bulk_failure(&mut self, took_us: u64) {
        // What fails at once, such as a refused connection, was not too large.
        if took_us >= WINDOW_US {
            self.window_bytes = (self.window_bytes / 2).max(WINDOW_MIN);
            // If this is an outage, the window returns to this size afterwards: at most that of an unmeasured link.
            self.window_after_outage.get_or_insert(self.window_bytes.min(WINDOW_UNKNOWN));
        }
    }

    /// The round trip; `None` before the first measurement.
    pub(super) fn round_trip(&self, now: Time) -> Option<u64> {
        (self.samples > 0).then(|| self.round_trip_at(now).min(ROUND_TRIP_MAX_US))
    }

    fn round_trip_at(&self, now: Time) -> u64 {
        half_life(self.round_trip_us, self.measured_at, now)
    }

    /// The time limit for a message, given the bytes in flight (0 for a message without entries).
    pub(super) fn time_limit_us(&self, bytes_in_flight: usize) -> u64 {
        if bytes_in_flight == 0 {
            return self.small_limit_us();
        }
        let limit = BULK_LIMIT_MIN_US.max(self.small_limit_us()) + LIMIT_FACTOR * self.transit_us(bytes_in_flight);
        limit.min(BULK_LIMIT_MAX_US)
    }

    /// The limit doubles with each message that got no reply, in case the link has become slower.
    fn small_limit_us(&self) -> u64 {
        let known = if self.samples == 0 { SMALL_LIMIT_UNKNOWN_US } else { LIMIT_FACTOR * self.slowest_us };
        // Five doublings take even the shortest limit, 200 ms, beyond the longest, 5 s.
        let backed_off = known.max(SMALL_LIMIT_MIN_US) << self.unanswered.min(5);
        backed_off.min(SMALL_LIMIT_MAX_US)
    }

    /// How long this many bytes take.
    fn transit_us(&self, bytes: usize) -> u64 {
        bytes as u64 * WINDOW_US / self.window_bytes as u64
    }

    /// How long a node is excused for being silent with this many bytes in flight to it.
    pub(super) fn busy_us(&self, bytes: usize) -> u64 {
        (BUSY_FACTOR * self.transit_us(bytes)).min(BUSY_MAX_US)
    }

    /// How long this many bytes, and the reply to them, may take to arrive.
    pub(super) fn arrives_within_us(&self, bytes: usize, now: Time) -> u64 {
        // If replies are uneven, asking too early costs a message. Asking too late delays what has been lost.
        2 * self.round_trip_at(now) + self.busy_us(bytes)
    }

    /// Whether this many bytes are enough for a silence to be worth announcing.
    pub(super) fn is_worth_announcing(&self, bytes: usize) -> bool {
        bytes >= MEASURABLE_BYTES.min(self.window_bytes / 4)
    }

    /// The bytes that the link carries in half a second.
    pub(super) fn window_bytes(&self) -> usize {
        self.window_bytes
    }

    fn check(&self) {
        assert!((WINDOW_MIN..=WINDOW_MAX).contains(&self.window_bytes), "a link has an impossible window");
        assert!(self.round_trip_us <= self.slowest_us, "the usual round trip is longer than the slowest one");
    }
}

/// What a node knows about its links, and what its leader has announced about its own.
#[derive(Clone, Debug, Default)]
pub(super) struct Links {
    links: BTreeMap<NodeId, Link>,
    /// What applies to a link without measurements.
    unmeasured: Link,
    /// The round trip that a leader has announced, and when.
    announced: Option<(u64, Time)>,
    /// How much longer than usual the leader may be silent, because much is in flight.
    busy_us: u64,
}

impl Links {
    /// The link to a node. One without measurements has the defaults.
    pub(super) fn get(&self, node: NodeId) -> &Link {
        self.links.get(&node).unwrap_or(&self.unmeasured)
    }

    /// The link to a node, to add a measurement.
    pub(super) fn get_mut(&mut self, node: NodeId) -> &mut Link {
        self.links.entry(node).or_default()
    }

    /// The leader has announced how slow its links are, or that they are not.
    pub(super) fn on_delay(&mut self, delay: LinkDelay, now: Time) {
        let LinkDelay { round_trip_ms, busy_ms } = delay;
        // A message must not be able to stop elections, so both are limited.
        self.announced = Some((round_trip_ms.saturating_mul(1_000).min(ROUND_TRIP_MAX_US), now));
        self.busy_us = busy_ms.saturating_mul(1_000).min(BUSY_MAX_US);
    }

    /// There is no leader to wait for.
    pub(super) fn on_leader_gone(&mut self) {
        self.busy_us = 0;
    }

    /// How much longer than usual the leader may be silent; 0 without a leader.
    pub(super) fn leader_busy_us(&self) -> u64 {
        self.busy_us
    }

    /// The round trip that a leader has announced; 0 if none has.
    pub(super) fn announced_round_trip_us(&self, now: Time) -> u64 {
        self.announced.map_or(0, |(us, at)| half_life(us, at, now))
    }

    /// The longest round trip of all links; 0 if none is measured.
    pub(super) fn slowest_round_trip_us(&self, now: Time) -> u64 {
        self.links.values().filter_map(|link| link.round_trip(now)).max().unwrap_or(0)
    }

    pub(super) fn check(&self) {
        self.links.values().for_each(Link::check);
    }
}

/// The value of a measurement, discounted for its age.
fn half_life(us: u64, measured_at: Time, now: Time) -> u64 {
    let halvings = now.0.saturating_sub(measured_at.0) / ROUND_TRIP_HALF_LIFE_US;
    us >> halvings.min(63)
}
