//! Charges what h2 keeps for a connection, and decides when that is too much.
//!
//! The tables of h2 grow to the most streams and frames that a connection has had at once, and never shrink. They grow
//! while h2 reads, so the charge follows each turn of reading. Only closing the connection frees them.

use std::sync::Arc;

use crate::memory::{Budget, NoRoom, Reservation};

/// What h2 allocates for each connection beyond what one of HTTP/1 takes, with room for `FIRST_STREAMS`.
const FIRST_BYTES: usize = 32 << 10;
const FIRST_STREAMS: usize = 8;

/// The places of one stream in the tables: its state, and its frames in both directions.
const STREAM_BYTES: usize = 1_536;

/// The place of a frame of data that waits to be taken from h2. On the wire, it may have only ten bytes.
const FRAME_BYTES: usize = 256;

/// The head of a request that spans several frames is kept in parts until its end.
const LONG_HEAD_BYTES: usize = 128 << 10;

/// What a connection has made h2 keep.
#[derive(Clone, Copy, Default)]
pub(super) struct Demand {
    pub(super) streams: usize,
    /// The frames of data in one turn of reading.
    pub(super) data_frames: usize,
    pub(super) has_long_head: bool,
}

impl Demand {
    fn bytes(self) -> usize {
        let streams = self.streams.next_power_of_two().max(FIRST_STREAMS);
        // The bytes of a stream include the places for its head and one frame of data.
        let more_frames = (self.streams + self.data_frames).next_power_of_two().saturating_sub(2 * streams);
        let head_bytes = if self.has_long_head { LONG_HEAD_BYTES } else { 0 };
        FIRST_BYTES + (streams - FIRST_STREAMS) * STREAM_BYTES + more_frames * FRAME_BYTES + head_bytes
    }
}

/// The charge of one connection.
pub(super) struct Footprint {
    tables: Reservation,
    /// All that was charged to [`Footprint::budget`] at the last update.
    bytes: usize,
}

impl Footprint {
    /// Admits a connection, unless that would take the room into which the others can grow.
    pub(super) fn new(budget: &Arc<Budget>) -> Result<Self, NoRoom> {
        budget.check_uncrowded()?;
        // A share without a limit only counts what belongs to this connection.
        Ok(Self { tables: budget.share(usize::MAX).reserve_unchecked(FIRST_BYTES), bytes: FIRST_BYTES })
    }

    /// Where to charge other bytes that have been allocated for this connection.
    pub(super) fn budget(&self) -> &Arc<Budget> {
        self.tables.budget()
    }

    /// Charges `demand`. Returns `false` if the connection has grown without room, and so must close.
    ///
    /// One that `is_busy` would lose the replies to its calls, so only that one may use the last quarter of the budget.
    pub(super) fn update(&mut self, demand: Demand, is_busy: bool) -> bool {
        let before = self.tables.bytes();
        self.tables.raise_unchecked(demand.bytes());
        let budget = self.tables.budget();
        if self.tables.bytes() > before && !is_busy && budget.check_uncrowded().is_err() {
            return false;
        }
        let has_grown = budget.used() > self.bytes;
        self.bytes = budget.used();
        !has_grown || budget.check_not_exceeded().is_ok()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::memory::Holding;

    fn streams(streams: usize) -> Demand {
        Demand { streams, data_frames: streams, has_long_head: false }
    }

    #[test]
    fn a_connection_closes_only_if_it_grows_without_room() {
        // The budget is crowded from 768 KiB on.
        for (others_kib, demand, is_busy, expected) in [
            (0, streams(256), false, true),
            (500, streams(256), false, false),
            (500, streams(256), true, true),
            (700, streams(256), true, false),
            (700, Demand { has_long_head: true, ..streams(1) }, false, false),
            (0, Demand { data_frames: 2_000, ..streams(1) }, true, true),
            (700, Demand { data_frames: 2_000, ..streams(1) }, true, false),
            (2_000, streams(8), false, true),
        ] {
            let budget = Budget::new(Holding::Connections, 1 << 20);
            let mut footprint = Footprint::new(&budget).unwrap();
            let _others = budget.reserve_unchecked(others_kib << 10);
            assert_eq!(footprint.update(demand, is_busy), expected, "{others_kib} {} {is_busy}", demand.streams);
        }
    }

    #[test]
    fn tables_stay_charged_and_other_bytes_do_not() {
        let budget = Budget::new(Holding::Connections, 1 << 20);
        let mut footprint = Footprint::new(&budget).unwrap();
        assert!(footprint.update(streams(100), false) && footprint.update(streams(1), false));
        assert_eq!(budget.used(), FIRST_BYTES + 120 * STREAM_BYTES);
        let unread = footprint.budget().reserve_unchecked(1 << 20);
        assert!(Footprint::new(&budget).is_err());
        assert!(!footprint.update(streams(1), true));
        drop((unread, footprint));
        assert_eq!(budget.used(), 0);
    }
}
