//! Writes a log line for each change of a node's role, term or leader, and of the space on its disk, within a rate
//! limit.

use std::time::Duration;

use tokio::time::Instant;
use traitwire::log::LogThrottle;

use crate::core::{DiskSpace, Op, Persist, RaftRole};
use crate::services::raft::{NodeId, Term};

/// The greatest number of lines in each window of time. More would not help to notice a cluster that keeps electing.
const LINES_MAX: u32 = 20;
const WINDOW: Duration = Duration::from_secs(10);

/// The last logged state of a node, and the number of recent lines about it.
pub(super) struct StateLog {
    id: NodeId,
    role: RaftRole,
    leader: Option<NodeId>,
    /// When the current window began.
    window: Option<Instant>,
    /// The lines that were written in that window.
    lines: u32,
    /// The lines that were left out since the last one that was written.
    suppressed: u64,
}

impl StateLog {
    pub(super) fn new(id: NodeId) -> Self {
        Self { id, role: RaftRole::Follower, leader: None, window: None, lines: 0, suppressed: 0 }
    }

    /// Logs a change.
    pub(super) fn note(&mut self, role: RaftRole, term: Term, leader: Option<NodeId>) {
        let was = std::mem::replace(&mut self.role, role);
        let followed = std::mem::replace(&mut self.leader, leader);
        let Some(suppressed) = self.permit() else { return };
        // `None` leaves the field out of the line.
        let suppressed = (suppressed > 0).then_some(suppressed);
        let id = self.id;
        match (role, leader) {
            (RaftRole::Leader, _) => tracing::info!(id, term, suppressed, "became leader"),
            (RaftRole::Candidate, _) => tracing::info!(id, term, suppressed, "became candidate"),
            (RaftRole::PreCandidate, _) => {
                tracing::info!(id, term, lost = followed, suppressed, "hears of no leader and asks for votes");
            }
            (RaftRole::Follower, Some(leader)) => {
                tracing::info!(id, term, leader, suppressed, "follows leader");
            }
            (RaftRole::Follower, None) if was == RaftRole::Leader => {
                tracing::warn!(id, term, suppressed, "stepped down from leadership");
            }
            (RaftRole::Follower, None) => {
                tracing::info!(id, term, lost = followed, suppressed, "became follower, knows no leader");
            }
        }
    }

    /// Whether a line may be written now. Returns the number of lines that were suppressed since the last one.
    fn permit(&mut self) -> Option<u64> {
        let now = Instant::now();
        if self.window.is_none_or(|began| now.saturating_duration_since(began) >= WINDOW) {
            self.window = Some(now);
            self.lines = 0;
        }
        if self.lines == LINES_MAX {
            self.suppressed += 1;
            return None;
        }
        self.lines += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

/// The shortest interval between lines about the space on the disk.
const SPACE_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Logs that the disk has become full, or has space again.
pub(super) fn log_space(space: DiskSpace) {
    static FULL: LogThrottle = LogThrottle::new(SPACE_LOG_INTERVAL);
    static FREE: LogThrottle = LogThrottle::new(SPACE_LOG_INTERVAL);
    match space {
        DiskSpace::Full => {
            if let Some(suppressed) = FULL.permit() {
                tracing::warn!(suppressed, "the disk is full: writes are refused until there is space again");
            }
        }
        DiskSpace::Free => {
            if let Some(suppressed) = FREE.permit() {
                tracing::info!(suppressed, "the disk has space again");
            }
        }
    }
}

/// Logs that a complete snapshot was received.
pub(super) fn log_received(persist: &Persist) {
    static RECEIVED: LogThrottle = LogThrottle::new(Duration::from_secs(1));
    for op in &persist.ops {
        if let Op::Install { snapshot, .. } = op
            && let Some(suppressed) = RECEIVED.permit()
        {
            tracing::info!(index = snapshot.last_index, suppressed, "snapshot received from the leader");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn changes_that_come_too_often_are_counted_instead() {
        let mut log = StateLog::new(1);
        assert!((0..LINES_MAX).all(|_| log.permit() == Some(0)));
        assert!((0..7).all(|_| log.permit().is_none()));
        tokio::time::advance(WINDOW).await;
        assert_eq!((log.permit(), log.permit()), (Some(7), Some(0)));
    }
}
