//! How requests with much work take turns with others.

use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;

use super::requests::RequestContext;
use crate::server::pace;
use crate::server::state::ServerState;
use crate::task::after_others;

/// The length of a turn: how much work a batch does before it yields to other tasks, in bytes of arguments and replies.
const TURN_WORK_BYTES: usize = 256 << 10;

/// What starting or answering a call counts as, in addition to its bytes.
const CALL_WORK_BYTES: usize = 1 << 10;

/// After this much work, a batch is long, and must leave a core to others.
const LONG_WORK_BYTES: usize = 2 << 20;

/// While others make requests, a long batch pauses after each turn for as long as its work would take at this rate. It
/// works about three times as fast, so it leaves most of a thread to quick calls.
const LONG_WORK_BYTES_PER_MS: usize = 256 << 10;

/// The turns of a batch.
pub(in crate::server) struct Turns {
    state: ServerState,
    /// The work of this turn, in bytes.
    turn_work: usize,
    /// The work of all turns before it.
    earlier_work: usize,
    /// Held by a long batch while it works, so that long batches together never occupy every core.
    permit: Option<OwnedSemaphorePermit>,
    /// How many requests the server had received at the end of the last turn.
    requests: u64,
    /// Whether it pauses with the other work of its thread. A batch of a peer does not.
    is_paced: bool,
}

impl Turns {
    pub(in crate::server) fn new(state: &ServerState, context: &RequestContext) -> Self {
        Self {
            state: state.clone(),
            turn_work: 0,
            earlier_work: 0,
            permit: None,
            requests: state.requests(),
            is_paced: !context.is_peer,
        }
    }

    /// Counts a call or a reply of this many bytes.
    pub(in crate::server) fn add(&mut self, bytes: usize) {
        self.turn_work += CALL_WORK_BYTES + bytes;
    }

    /// Whether this turn has done enough work.
    pub(super) fn is_due(&self) -> bool {
        self.turn_work >= TURN_WORK_BYTES
    }

    /// Lets other long batches work while this one waits for something.
    pub(in crate::server) fn release_permit(&mut self) {
        self.permit = None;
    }

    /// Lets other tasks run if this turn has done enough work. Returns whether the turn has ended.
    ///
    /// A batch is long after `LONG_WORK_BYTES` of work. It then also pauses if the server has received requests since
    /// its last turn ended. And it needs a permit for each turn: the server has only a limited number, so that long
    /// batches together never occupy every core.
    pub(in crate::server) async fn end_if_due(&mut self) -> bool {
        // Bytes do not show how long a handler has taken.
        if self.is_paced {
            pace::turn().await;
        }
        if !self.is_due() {
            // The turn goes on, but yields briefly if tokio's own cooperative budget is used up.
            renew_budget().await;
            return false;
        }
        let worked = std::mem::take(&mut self.turn_work);
        self.earlier_work += worked;
        let requests = self.state.requests();
        let has_new_requests = requests != self.requests;
        self.requests = requests;
        // After a recent large reply on this server, a batch pauses from its first turn on.
        let is_long = self.earlier_work >= LONG_WORK_BYTES || self.state.expects_large_replies();
        if is_long && has_new_requests {
            // The pause needs a permit too. Otherwise other long batches would fill it with their work.
            if self.permit.is_none() {
                self.permit = self.state.long_batch_permit().await;
            }
            // 1 ms after a usual turn of 256 KiB, and 16 ms after a reply of 4 MiB.
            tokio::time::sleep(Duration::from_millis((worked / LONG_WORK_BYTES_PER_MS) as u64)).await;
        }
        self.permit = None;
        // The permit is free during the yield, so that long batches take turns with it.
        tokio::task::yield_now().await;
        if self.earlier_work >= LONG_WORK_BYTES {
            self.permit = self.state.long_batch_permit().await;
        }
        true
    }
}

/// Yields if the task has used up tokio's cooperative budget. Without any budget, each of the many calls on the task
/// would return `Pending` and have to be polled again.
pub(in crate::server) async fn renew_budget() {
    if !tokio::task::coop::has_budget_remaining() {
        after_others().await;
    }
}
