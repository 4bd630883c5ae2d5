//! Whether a node can vouch for its state. One that cannot serves no streams of it: their heartbeats would tell callers
//! that nothing has changed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use super::observations::Lag;
use crate::bugs::health::HealthBug;
use crate::rsm::DynRsm;

/// A node that lacks what the leader had committed this long ago is too far behind.
const BEHIND_MAX: Duration = Duration::from_secs(5);

/// A node without a leader vouches for its state for this many election timeouts, so that an election ends no streams.
const LEADERLESS_TIMEOUTS_MAX: u32 = 5;

pub(super) struct Currency {
    pub(super) lag: Lag,
    is_stopping: AtomicBool,
    /// Whether the node had been without a leader for too long at the last look.
    is_leaderless: AtomicBool,
    /// Wakes those who wait until the node is outdated.
    alarm: Notify,
}

impl Currency {
    pub(super) fn new() -> Self {
        let (is_stopping, is_leaderless, alarm) = Default::default();
        Self { lag: Lag::new(), is_stopping, is_leaderless, alarm }
    }

    /// Notes for how long the node has known no leader.
    pub(super) fn observe(&self, rsm: &DynRsm, leaderless: Duration) {
        let patience = LEADERLESS_TIMEOUTS_MAX * rsm.raft().election_timeout();
        self.is_leaderless.store(leaderless >= patience, Ordering::Relaxed);
        if self.check(rsm).is_err() {
            self.alarm.notify_waiters();
        }
    }

    pub(super) fn begin_to_stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.alarm.notify_waiters();
    }

    /// Waits until the node cannot vouch for its state, and returns the reason.
    pub(super) async fn outdated(&self, rsm: &DynRsm) -> String {
        loop {
            let alarm = self.alarm.notified();
            if let Err(reason) = self.check(rsm) {
                return reason;
            }
            alarm.await;
        }
    }

    fn check(&self, rsm: &DynRsm) -> Result<(), String> {
        self.check_running()?;
        // A node that cannot vouch for its state ends its streams. Their callers would otherwise never move on.
        if HealthBug::OutdatedStreamsGoOn.is_seeded() {
            return Ok(());
        }
        rsm.raft().problems().own().map_or(Ok(()), Err)?;
        if self.is_leaderless.load(Ordering::Relaxed) && rsm.raft().status().leader.is_none() {
            return Err("the node knows no leader".to_owned());
        }
        self.check_lag(rsm)
    }

    pub(super) fn check_running(&self) -> Result<(), String> {
        if self.is_stopping.load(Ordering::Relaxed) { Err("the node is stopping".to_owned()) } else { Ok(()) }
    }

    /// Checks that the node has applied everything that was committed a while ago.
    pub(super) fn check_lag(&self, rsm: &DynRsm) -> Result<(), String> {
        let applied = rsm.applied_index();
        let behind = self.lag.behind(Instant::now(), applied);
        if behind < BEHIND_MAX {
            return Ok(());
        }
        let entries = rsm.raft().status().leader_commit_index.saturating_sub(applied);
        Err(format!("{entries} entries behind the leader, for {} s", behind.as_secs()))
    }
}
