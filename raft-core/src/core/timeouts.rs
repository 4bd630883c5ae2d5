//! How long a node waits for others, which follows from its settings and from what it has measured of its links.
//!
//! The paper requires that messages are much faster than elections (Raft, 5.6). On slow links that is achieved by
//! slower elections: the settings are lower bounds.

use super::node::Node;
use crate::services::raft::{LinkDelay, NodeId};

/// An election consists of a pre-vote and a vote, so no election timeout is shorter than this many round trips.
const ROUND_TRIPS_PER_ELECTION: u64 = 2;

/// Election timeouts are drawn from an interval of at least this many round trips: two candidates split the votes if
/// they begin within half a round trip of each other.
const ROUND_TRIPS_OF_SPREAD: u64 = 6;

impl Node {
    /// A node has answered a message without entries.
    pub(super) fn on_round_trip(&mut self, with: NodeId, us: u64) {
        if with != self.id() && self.membership().has(with) {
            let now = self.now;
            self.links.get_mut(with).on_round_trip(us, now);
        }
    }

    /// How long it takes to reach a majority and receive its replies; 0 while that is unknown.
    pub(super) fn round_trip_us(&self) -> u64 {
        // Followers measure no links to each other, so what a leader has announced is a lower bound.
        let announced = self.links.announced_round_trip_us(self.now);
        let slowest = self.links.slowest_round_trip_us(self.now);
        // Round trips lengthen election timeouts only if `ROUND_TRIPS_OF_SPREAD` of them exceed the configured one.
        let is_short = ROUND_TRIPS_OF_SPREAD * slowest <= self.config.election_timeout_us();
        if is_short || self.membership().voters.is_empty() {
            // The slowest link is a good enough answer then, and cheaper: this is called for every message.
            return announced.max(slowest);
        }
        // `quorum_value` finds the highest number that a majority reaches, so short round trips become high numbers. A
        // node that has never answered counts as the slowest one.
        let reached = |node| {
            if node == self.id() {
                return u64::MAX;
            }
            let round_trip = self.links.get(node).round_trip(self.now).unwrap_or(slowest);
            u64::MAX - round_trip
        };
        announced.max(u64::MAX - self.quorum_value(reached))
    }

    /// The shortest time that a node waits for a leader before it campaigns: as configured, or longer if round trips
    /// are long.
    pub(super) fn election_timeout_us(&self) -> u64 {
        self.shortest_timeout_us(self.round_trip_us())
    }

    fn shortest_timeout_us(&self, round_trip_us: u64) -> u64 {
        self.config.election_timeout_us().max(ROUND_TRIPS_PER_ELECTION * round_trip_us)
    }

    /// A randomized election timeout, so that nodes rarely campaign at the same time (Raft, 5.2). `write_us` is how
    /// long the others have yet to write their votes, as far as a candidate can tell from its own.
    pub(super) fn draw_election_timeout_us(&mut self, write_us: u64) -> u64 {
        let round_trip_us = self.round_trip_us() + write_us;
        let shortest = self.shortest_timeout_us(round_trip_us);
        // Randomness must grow with the round trip: on slow links, candidates need more time between them.
        let spread = self.config.election_timeout_us().max(ROUND_TRIPS_OF_SPREAD * round_trip_us);
        self.random.u64(shortest..=shortest + spread)
    }

    /// The time between two heartbeats to a node: as configured, or a sixteenth of a long round trip.
    pub(super) fn heartbeat_us(&self, to: NodeId) -> u64 {
        let round_trip_us = self.links.get(to).round_trip(self.now).unwrap_or(0);
        self.config.heartbeat_us().max(round_trip_us / 16)
    }

    /// What a leader announces about its links, with this many bytes in flight to the receiver. `None` if they are as
    /// fast as the followers expect anyway.
    pub(super) fn link_delay(&self, to: NodeId, bytes_in_flight: usize) -> Option<LinkDelay> {
        let round_trip_us = self.round_trip_us();
        let busy_us = self.busy_us(to, bytes_in_flight);
        // Followers measure no links to each other, so they learn about distant nodes only from their leader. A round
        // trip is far if it is long enough to widen the interval from which election timeouts are drawn.
        let is_far = ROUND_TRIPS_OF_SPREAD * round_trip_us > self.config.election_timeout_us();
        let round_trip_ms = if is_far { round_trip_us.div_ceil(1_000) } else { 0 };
        if !is_far && busy_us == 0 {
            return None;
        }
        Some(LinkDelay { round_trip_ms, busy_ms: busy_us.div_ceil(1_000) })
    }

    /// How much longer than usual a node may be silent, with this many bytes in flight to it; 0 if they are few, or
    /// that time is at most half of the configured election timeout.
    pub(super) fn busy_us(&self, to: NodeId, bytes_in_flight: usize) -> u64 {
        let link = self.links.get(to);
        let busy_us = link.busy_us(bytes_in_flight);
        let matters = link.is_worth_announcing(bytes_in_flight) && busy_us > self.config.election_timeout_us() / 2;
        if matters { busy_us } else { 0 }
    }

    /// How long this many bytes, and the reply to them, may take to arrive.
    pub(super) fn arrives_within_us(&self, to: NodeId, bytes: usize) -> u64 {
        self.links.get(to).arrives_within_us(bytes, self.now)
    }

    /// The most bytes that one message to a node may carry.
    pub(super) fn window_bytes(&self, to: NodeId) -> usize {
        self.links.get(to).window_bytes()
    }

    /// The bytes of a piece of a snapshot.
    pub(super) fn piece_bytes(&self, to: NodeId) -> usize {
        self.window_bytes(to).min(self.config.piece_bytes_max)
    }
}
