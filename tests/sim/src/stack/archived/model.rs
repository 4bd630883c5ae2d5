//! What the nodes and the callers of a run have seen. It owes nothing to the archive.
//!
//! A state machine is made by a snapshot, and so cannot hold a handle. A run has one thread, which has the model.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use traitwire_raft_core::services::raft::Index;

use crate::machine::mix;

/// The count of some numbers, and a hash of them in their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Sum {
    count: u64,
    hash: u64,
}

impl Sum {
    pub(super) fn with(self, number: u64) -> Self {
        Self { count: self.count + 1, hash: mix(self.hash, number) }
    }
}

/// A call that was acknowledged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ack {
    pub(super) revision: Index,
    pub(super) at: Instant,
    /// Its leader has dated it between these. They are equal to the clock when it was sent, and when it returned.
    pub(super) dates_ms: [u64; 2],
}

/// The calls of one cluster, as long as that does not go back.
#[derive(Clone, Default)]
pub(super) struct Timeline {
    /// The state after each call.
    pub(super) sums: BTreeMap<Index, Sum>,
    pub(super) acks: Vec<Ack>,
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) current: Timeline,
    /// Those that were given up.
    pub(super) earlier: Vec<Timeline>,
    pub(super) ack_count: u64,
    pub(super) restore_count: u64,
}

thread_local! {
    static MODEL: RefCell<Model> = RefCell::default();
    static IS_OBSERVED: Cell<bool> = const { Cell::new(true) };
}

pub(super) fn reset() {
    MODEL.take();
}

pub(super) fn with<T>(work: impl FnOnce(&mut Model) -> T) -> T {
    MODEL.with_borrow_mut(work)
}

/// Runs state machines that are not those of nodes.
pub(super) fn unobserved<T>(work: impl FnOnce() -> T) -> T {
    IS_OBSERVED.set(false);
    let result = work();
    IS_OBSERVED.set(true);
    result
}

/// The first node that runs a call counts. A later release may run it again when it starts.
pub(super) fn note_applied(revision: Index, sum: Sum) {
    if IS_OBSERVED.get() {
        with(|model| _ = model.current.sums.entry(revision).or_insert(sum));
    }
}

impl Timeline {
    pub(super) fn sum_at(&self, revision: Index) -> Sum {
        self.sums.range(..=revision).next_back().map_or_else(Sum::default, |(_, sum)| *sum)
    }

    /// The last revision of the calls that were acknowledged before a time.
    pub(super) fn acknowledged_before(&self, time: Instant) -> Index {
        self.acks.iter().filter(|ack| ack.at < time).map(|ack| ack.revision).max().unwrap_or(0)
    }
}

impl Model {
    /// Goes on with another timeline, and returns a copy of the one before.
    pub(super) fn switch_to(&mut self, timeline: Timeline) -> Timeline {
        let before = std::mem::replace(&mut self.current, timeline);
        self.earlier.push(before.clone());
        before
    }

    pub(super) fn timelines(&self) -> impl Iterator<Item = &Timeline> {
        self.earlier.iter().chain([&self.current])
    }
}
