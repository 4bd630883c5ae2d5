//! Handing the leadership over (Raft dissertation, 3.10).
//!
//! The leader accepts no new commands, sends the rest of its log to its successor, and then asks it to campaign at
//! once. The successor wins because its log is complete and it need not wait for an election timeout.

use super::io::Time;
use crate::services::raft::NodeId;

/// A transfer in progress.
#[derive(Clone, Debug)]
pub(super) struct Transfer {
    to: NodeId,
    ends_at: Time,
    /// How often the successor was asked to campaign.
    requests: u32,
}

impl Transfer {
    pub(super) fn new(to: NodeId, ends_at: Time) -> Self {
        Self { to, ends_at, requests: 0 }
    }

    /// When the leader gives up and accepts commands again.
    pub(super) fn ends_at(&self) -> Time {
        self.ends_at
    }

    /// A node has the whole log. Returns whether to ask it to campaign: if it is the successor, once.
    pub(super) fn on_complete_log(&mut self, node: NodeId) -> bool {
        // It may have acknowledged the last entry several times.
        let asks = self.to == node && self.requests == 0;
        if asks {
            self.requests += 1;
        }
        asks
    }

    /// A node has not answered the request to campaign. Returns whether to ask again.
    pub(super) fn on_failed(&mut self, node: NodeId, retries_max: u32) -> bool {
        let asks = self.to == node && self.requests <= retries_max;
        if asks {
            self.requests += 1;
        }
        asks
    }
}
