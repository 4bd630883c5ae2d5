//! Whether the state of a node is fresh enough to be streamed.
//!
//! A node closes a stream of its state rather than let it go stale, because the heartbeats of the stream would tell
//! the caller that nothing has changed. The state is *outdated* if the node is stopping, cannot take part in its
//! cluster, has long known no leader, or is far behind.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use traitwire::sync::Mutex;

use super::observations::Lag;
use crate::rsm::{DynRsm, Readiness};
use crate::rules;
use crate::services::raft::Index;
use crate::shared::problems::MachineProblem;

/// A node that lacks what the leader had committed this long ago is too far behind.
const BEHIND_MAX: Duration = Duration::from_secs(5);

/// Without a leader, the state counts as fresh for this many election timeouts, so that an election closes no streams.
const LEADERLESS_TIMEOUTS_MAX: u32 = 5;

/// Even an idle leader writes a check every 9 s, so a log that stands still for this long takes no entries, as on full
/// disks. It has no checks then, and callers must still reach the nodes on trial.
const STANDSTILL_TIME: Duration = Duration::from_secs(12);

/// What the monitor has found out about the state, for streams and health checks.
pub(super) struct Freshness {
    pub(super) lag: Lag,
    is_stopping: AtomicBool,
    /// Whether the node was asked to stop, and goes on serving for the sake of the quorum.
    waits_to_stop: AtomicBool,
    /// Whether the node had been without a leader for too long when the monitor last checked.
    is_leaderless: AtomicBool,
    /// The applied index, and since when the node has had it and has known a leader.
    standstill: Mutex<Option<(Index, Instant)>>,
    /// Wakes the tasks that wait in [`Freshness::outdated`].
    alarm: Notify,
}

impl Freshness {
    pub(super) fn new() -> Self {
        Self {
            lag: Lag::new(),
            is_stopping: AtomicBool::new(false),
            waits_to_stop: AtomicBool::new(false),
            is_leaderless: AtomicBool::new(false),
            standstill: Mutex::default(),
            alarm: Notify::new(),
        }
    }

    /// Notes for how long the node has known no leader, and wakes the streams if the state is outdated for any reason.
    pub(super) fn observe(&self, rsm: &DynRsm, leaderless_for: Duration) {
        let leaderless_max = LEADERLESS_TIMEOUTS_MAX * rsm.raft().election_timeout();
        self.is_leaderless.store(leaderless_for >= leaderless_max, Ordering::Relaxed);
        self.standstill_time(rsm);
        if self.check(rsm).is_err() {
            self.alarm.notify_waiters();
        }
    }

    pub(super) fn begin_to_wait_for_stop(&self) {
        self.waits_to_stop.store(true, Ordering::Relaxed);
    }

    pub(super) fn waits_to_stop(&self) -> bool {
        self.waits_to_stop.load(Ordering::Relaxed)
    }

    /// Whether the node can do its part in a quorum: it has finished its start, keeps up, and has a sound disk and
    /// the right data.
    pub(super) fn is_ready(&self, rsm: &DynRsm) -> bool {
        let problems = rsm.raft().problems();
        let has_sound_disk = !problems.has_disk_fault() && !problems.has(MachineProblem::Stalled);
        let is_sound = has_sound_disk && self.check_data(rsm).is_ok();
        self.has_started(rsm) && self.check(rsm).is_ok() && is_sound
    }

    /// Whether the node knows a leader, and has applied what that had when they first met.
    fn has_started(&self, rsm: &DynRsm) -> bool {
        let status = rsm.raft().status();
        let knows_leader = status.leader.is_some();
        self.lag.entries_left_to_start(status.newest_index(), rsm.applied_index(), knows_leader) == 0 && knows_leader
    }

    /// Checks that this binary has not made the data differ from the right one. A binary on trial passes only once that
    /// was compared, or a rollout would go on before anybody knows.
    pub(super) fn check_data(&self, rsm: &DynRsm) -> Result<(), String> {
        match rsm.readiness() {
            Readiness::Ready => Ok(()),
            Readiness::AwaitsCheck if self.standstill_time(rsm) >= STANDSTILL_TIME => Ok(()),
            Readiness::AwaitsCheck => {
                Err("its binary is on trial, and the node waits until its data is compared with that of the others"
                    .into())
            }
            Readiness::Differs => Err("the data of this node differs from that of the others: see `status`".into()),
        }
    }

    /// Notes the progress of the log, and returns for how long this node has had all of it, under a leader.
    fn standstill_time(&self, rsm: &DynRsm) -> Duration {
        let status = rsm.raft().status();
        let applied = rsm.applied_index();
        let mut standstill = self.standstill.lock();
        if status.leader.is_none() || applied < status.leader_commit_index {
            *standstill = None;
        } else if standstill.is_none_or(|(index, _)| index != applied) {
            *standstill = Some((applied, Instant::now()));
        }
        standstill.map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }

    pub(super) fn begin_to_stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.alarm.notify_waiters();
    }

    /// Waits until the state is outdated, and returns the reason.
    pub(super) async fn outdated(&self, rsm: &DynRsm) -> String {
        loop {
            // This comes before the check, or a wake-up in between would be lost.
            let alarm = self.alarm.notified();
            if let Err(reason) = self.check(rsm) {
                return reason;
            }
            alarm.await;
        }
    }

    /// Fails with the reason if the state is outdated.
    fn check(&self, rsm: &DynRsm) -> Result<(), String> {
        self.check_running()?;
        rules::health::streams_stay_open(self.check_in_step(rsm))
    }

    fn check_in_step(&self, rsm: &DynRsm) -> Result<(), String> {
        // An "own" problem keeps the node from taking part in its cluster.
        if let Some(problem) = rsm.raft().problems().own() {
            return Err(problem);
        }
        if self.is_leaderless(rsm) {
            return Err("the node knows no leader".to_owned());
        }
        self.check_lag(rsm)
    }

    /// Whether the node has known no leader for longer than an election takes.
    pub(super) fn is_leaderless(&self, rsm: &DynRsm) -> bool {
        // The flag is as old as the monitor's last check, and a leader may have been elected since.
        self.is_leaderless.load(Ordering::Relaxed) && rsm.raft().status().leader.is_none()
    }

    /// Fails once the node has begun to stop.
    pub(super) fn check_running(&self) -> Result<(), String> {
        if self.is_stopping.load(Ordering::Relaxed) {
            return Err("the node is stopping".to_owned());
        }
        Ok(())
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
