//! The task that measures the state and the disk of a node, asks the [policy](super::policy), and publishes the budget.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::budget::Allowance;
use super::policy::{
    Demand, EarlySnapshotInputs, Fullness, Grant, LastRequest, Obstacle, OtherSizes, PlainSize, SpaceLimits,
    SpaceMeasurement, StateSize, commands_that_fit, disk_room, early_snapshot, freeing_room, grant, lowest,
    missing_bytes, missing_for_growth, missing_for_snapshot, quorum_room, should_spend_reserve,
};
use super::quota::{Quota, SizeRange};
use crate::core::DiskSpace;
use crate::rsm::DynRsm;
use crate::rsm::backpressure::DataMeasurement;
use crate::rsm::memory::resident_bytes;
use crate::services::raft::{Index, NodeId, NodeReport};
use crate::services::rsm::{LoadStep, SpaceReply};
use crate::shared::problems::MachineProblem;
use crate::storage::Disk;
use crate::storage::usage::{Usage, make_reserve, spend_reserve};
use crate::storage::wal::Signals;

/// The time between two measurements while no command waits.
const INTERVAL: Duration = Duration::from_secs(1);

/// The same with less room than [`AMPLE_ROOM_BYTES`], which a fast disk could fill within a second.
const LOW_DISK_INTERVAL: Duration = Duration::from_millis(100);
const AMPLE_ROOM_BYTES: u64 = 1 << 30;

/// Waiting commands cause at most a hundred measurements a second, since each lists the data directory.
const INTERVAL_MIN: Duration = Duration::from_millis(10);

/// A flush takes a second or two. If commands wait for one much longer, the disk hangs, or is too slow for the load.
const STALL_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a measurement waits for the size of the leader's state.
const LEADER_REPORT_TIME: Duration = Duration::from_millis(500);

pub(in crate::rsm) struct SpaceMonitor {
    rsm: Arc<DynRsm>,
    disk: Arc<dyn Disk>,
    /// Shared with the writer of the log, which keeps no spare segments while this says that the disk is low.
    signals: Arc<Signals>,
    quota: Quota,
    /// The last estimate of the state machine, with the timers. `None` if it makes none.
    estimate: Option<u64>,
    /// The same without the timers.
    machine_estimate: Option<u64>,
    /// The highest quota that each other member has reported to this leader. `None` is no limit.
    highest_quotas: BTreeMap<NodeId, Option<u64>>,
    /// The index of the last snapshot that was requested, and when.
    last_request: Option<(Index, Instant)>,
    /// The size of the last command that has had to wait for room, and when.
    last_demand: Option<(u64, Instant)>,
    /// The size of the leader's state, while this node is full or is receiving a snapshot.
    leader_state_bytes: Option<u64>,
}

impl SpaceMonitor {
    pub(in crate::rsm) fn new(rsm: Arc<DynRsm>, disk: Arc<dyn Disk>, signals: Arc<Signals>, quota: Quota) -> Self {
        // A log that finds its disk full has one segment left. Large commands on their way may take half of it.
        rsm.budget.enforce(u32::try_from(disk.segment_bytes() / 2).unwrap_or(u32::MAX));
        Self {
            rsm,
            disk,
            signals,
            quota,
            estimate: None,
            machine_estimate: None,
            highest_quotas: BTreeMap::new(),
            last_request: None,
            last_demand: None,
            leader_state_bytes: None,
        }
    }

    /// Measures the node and publishes a new budget, at intervals and whenever a command asks for it. Never returns.
    pub(in crate::rsm) async fn run(mut self) {
        loop {
            // This notes which commands have ended by now. `publish` counts all others against the new budget.
            let start = self.rsm.budget.begin_measurement();
            let measurement = self.measure().await;
            let mut allowance = self.act_on(&measurement);
            let lacks_room_for_snapshot = self.add_room_to_catch_up(&measurement, &mut allowance.status).await;
            self.protect_lone_voter(&mut allowance);
            if !allowance.is_only_for_deleting() {
                self.rsm.handles.footprints.forgive_growth();
            }
            self.report_missing_room(&allowance, lacks_room_for_snapshot);
            self.rsm.budget.publish(start, allowance);
            self.report_failing_disk();
            self.report_lasting_stall();
            // A short disk lowers the checkpoint size, and no further entry may come to notice that.
            if self.rsm.handles.tables.note_disk(measurement.usage.free_bytes, measurement.own.room) {
                self.rsm.handles.snapshot_requests.reconsider();
            }

            self.tend_reserve(&measurement).await;

            sleep(INTERVAL_MIN).await;
            let room = measurement.own.room.unwrap_or(u64::MAX);
            let interval = if room < AMPLE_ROOM_BYTES { LOW_DISK_INTERVAL } else { INTERVAL };
            let _ = timeout(interval, self.rsm.budget.measurement_wanted()).await;
        }
    }

    /// Creates or spends the reserve, a file of one segment. If others fill the disk, it lets the node delete data.
    async fn tend_reserve(&self, measurement: &SpaceMeasurement) {
        let tables = &self.rsm.handles.tables;
        let removed_row_bytes = || tables.store.file_bytes().saturating_sub(tables.row_bytes());
        let has_failed = self.rsm.raft.problems().has(MachineProblem::Snapshot);
        // Creating it must not itself use up the room.
        let has_room = measurement.own.room.is_none_or(|room| room >= 2 * measurement.segment_bytes);
        let change: fn(&dyn Disk) = if measurement.usage.lacks_reserve && has_room {
            make_reserve
        } else if has_failed && should_spend_reserve(measurement, removed_row_bytes()) {
            spend_reserve
        } else {
            return;
        };
        let disk = self.disk.clone();
        // This fails only while the runtime shuts down.
        let _ = self.rsm.raft.on_blocking_thread(move || change(&*disk)).await;
    }

    /// Gathers the inputs of the policy: the size of the state, the use of the disk, the limits of this node and of the
    /// others, and the commands that wait for room.
    async fn measure(&mut self) -> SpaceMeasurement {
        let others = self.limits_of_others().await;
        // This is read before the disk. A snapshot that ends in between is then counted twice, and not missed.
        let unsaved_log_bytes = self.rsm.status.summary().snapshots.unsaved_log_bytes;
        let disk = self.disk.clone();
        let usage = match self.rsm.raft.on_blocking_thread(move || Usage::measure(&*disk)).await {
            Ok(Ok(usage)) => usage,
            // A disk that cannot be listed sets no limit.
            Ok(Err(_)) | Err(_) => Usage::default(),
        };

        let is_state_readable = self.update_estimate();
        // The size of the state without its rows, in the last checkpoint. `None` without stored tables.
        let saved_plain_bytes = self.rsm.handles.tables.plain_bytes();
        let size = self.state_size(saved_plain_bytes, &usage, unsaved_log_bytes);
        let quota = match saved_plain_bytes {
            // Rows are on disk, so here the default quota applies only once the plain state alone reaches it.
            Some(_) => self.quota.with_tables(size.plain),
            None => self.quota_without_tables(is_state_readable.then_some(size.total), &usage),
        };
        let segment_bytes = self.disk.segment_bytes();
        let room = usage.free_bytes.map(|free| disk_room(free, &size, segment_bytes));
        let freeing_room = usage.free_bytes.map(|free| freeing_room(free, &size, segment_bytes));
        let own = SpaceLimits { quota, room, freeing_room };

        let waiting_bytes = self.rsm.budget.take_waiting_bytes();
        if waiting_bytes > 0 {
            self.last_demand = Some((waiting_bytes, Instant::now()));
        }
        let demand = self.last_demand.map(|(bytes, at)| Demand { bytes, age: at.elapsed() });
        SpaceMeasurement { size, usage, segment_bytes, own, others, waiting_bytes, demand }
    }

    /// Adds what the leader's state needs to the missing room of a follower, since it must catch up with that. Returns
    /// whether a snapshot is coming in that does not fit.
    async fn add_room_to_catch_up(&mut self, measurement: &SpaceMeasurement, status: &mut SpaceReply) -> bool {
        let raft = &self.rsm.raft;
        let load = raft.loading.beyond(self.rsm.applied_index());
        let is_receiving = load.is_some_and(|load| load.step == LoadStep::Receiving);
        if raft.is_leader() || (!is_receiving && status.disk_missing_bytes.is_none()) {
            self.leader_state_bytes = None;
            return false;
        }
        if let Some(leader) = raft.status().leader
            && let Ok(Ok(report)) = timeout(LEADER_REPORT_TIME, raft.report_of(leader)).await
        {
            self.leader_state_bytes = report.state_bytes;
        }
        let Some(leader_bytes) = self.leader_state_bytes else { return false };
        let growth_bytes = missing_for_growth(&measurement.size, leader_bytes);
        let for_log = status.disk_missing_bytes.map(|bytes| bytes + growth_bytes);
        let for_snapshot = if is_receiving { missing_for_snapshot(measurement, leader_bytes) } else { None };
        status.disk_missing_bytes = for_log.max(for_snapshot);
        for_snapshot.is_some()
    }

    /// Asks the state machine for its size; a state with stored tables needs no estimate. Returns false while the state
    /// is being rebuilt and cannot be asked.
    fn update_estimate(&mut self) -> bool {
        // The outer `None` means that the state is being rebuilt, and the inner one that it makes no estimate.
        let peeked = self.rsm.try_peek(|_, machine| machine.snapshot_bytes_estimate());
        if self.rsm.handles.tables.are_stored() {
            // The last checkpoint gives the size.
            self.estimate = None;
            self.machine_estimate = None;
        } else if let Some(reported) = peeked {
            self.machine_estimate = reported;
            // The quota also counts the timers, which the state machine does not know of.
            self.estimate = reported.map(|bytes| bytes + self.rsm.effects().timer_bytes());
        }
        peeked.is_some()
    }

    /// Takes the size from the best source that the node has. `saved_plain_bytes` is the size of the plain state in the
    /// last checkpoint, and `None` without stored tables.
    fn state_size(&self, saved_plain_bytes: Option<u64>, usage: &Usage, unsaved_log_bytes: u64) -> StateSize {
        let tables = &self.rsm.handles.tables;
        let effects = self.rsm.effects();
        let summary = self.rsm.status.summary().clone();
        let plain = if let Some(bytes) = saved_plain_bytes {
            let bytes = bytes.saturating_sub(summary.snapshots.saved_key_bytes) + effects.timer_bytes();
            PlainSize::Saved { bytes, unsaved_log_bytes }
        } else if let Some(bytes) = self.estimate {
            PlainSize::Estimated(bytes)
        } else {
            // The file also holds replies, events and keys, which the quota does not count.
            let uncounted = summary.snapshots.saved_extra_bytes + summary.snapshots.saved_key_bytes;
            PlainSize::Saved { bytes: usage.snapshot_bytes.saturating_sub(uncounted), unsaved_log_bytes }
        };
        let rows = tables.row_bytes();
        let others = OtherSizes {
            rows,
            compaction_reserve: if tables.are_stored() { tables.store.reserved_bytes(rows) } else { 0 },
            replies: summary.state.reply_bytes,
            events: effects.event_bytes(),
            keys: summary.state.keys.bytes,
        };
        StateSize::new(plain, others)
    }

    /// The quota of a node that has no stored tables so far, or `None` for no limit. `size` is `None` while its state
    /// is being rebuilt.
    fn quota_without_tables(&mut self, size: Option<SizeRange>, usage: &Usage) -> Option<u64> {
        // A node that is still in its initial state gets the real one from its snapshot, or else from the leader. Only
        // a leader without a snapshot has nothing to load.
        let is_initial = !self.rsm.status.summary().state.is_used;
        let has_source = usage.snapshot_bytes > 0 || !self.rsm.raft.is_leader();
        if is_initial && has_source {
            // That state may have tables. The default quota, which follows from the memory, would then refuse its rows.
            return self.quota.configured();
        }
        // This also adapts the default quota to the memory that the process holds now.
        self.quota.in_memory(size, resident_bytes())
    }

    /// Polls the other members for what a leader must respect: their lowest quota, and the room on the disk that enough
    /// of them have for a quorum. A follower polls nobody, and gets no limits.
    async fn limits_of_others(&mut self) -> SpaceLimits {
        let raft = &self.rsm.raft;
        if !raft.is_leader() {
            self.highest_quotas.clear();
            return SpaceLimits::default();
        }
        let mut reports = self.rsm.leader.reports().await;
        reports.remove(&raft.id());
        let membership = raft.membership().borrow().membership.clone();

        for (node, report) in &reports {
            let highest = self.highest_quotas.entry(*node).or_default();
            *highest = report.quota_bytes.map(|quota| quota.max(highest.unwrap_or(0)));
        }
        self.highest_quotas.retain(|node, _| membership.has(*node));
        // A member that does not answer counts with its highest quota, since its last may be due to a peak of memory.
        let quotas = self.highest_quotas.iter().filter_map(|(node, highest)| match reports.get(node) {
            Some(report) => report.quota_bytes,
            None => *highest,
        });

        let of_quorum = |room_of: fn(&NodeReport) -> Option<u64>| {
            let voter_reports = membership.voters.iter().filter_map(|voter| reports.get(voter));
            let rooms = voter_reports.map(|report| room_of(report).unwrap_or(u64::MAX)).collect();
            quorum_room(rooms, membership.voters.len())
        };
        let room = of_quorum(|report| report.room_bytes);
        SpaceLimits { quota: quotas.min(), room, freeing_room: of_quorum(|report| report.marked_room_bytes) }
    }

    /// Asks the policy, requests a snapshot if that helps, and reports a node that is full. Returns what commands may
    /// take until the next measurement.
    fn act_on(&mut self, measurement: &SpaceMeasurement) -> Allowance {
        let SpaceMeasurement { size, usage, own, .. } = *measurement;
        let mut grant = grant(measurement);
        self.account_for_own_work(&mut grant);
        // The last command that had to wait is forgotten once it would fit, or is too long ago.
        if !grant.refuses_demand {
            self.last_demand = None;
        }
        self.signals.is_disk_low.store(grant.is_disk_low, Ordering::Relaxed);
        let is_snapshot_pending = self.request_snapshot_if_useful(&grant, size.plain);

        let raft = &self.rsm.raft;
        let was_reported = raft.problems().has(MachineProblem::Space);
        let is_full = Fullness { is_full: grant.is_full, is_snapshot_pending, was_reported }.is_reported();
        raft.problems().set(raft.id(), MachineProblem::Space, is_full.then(|| grant.obstacle.message()));
        let mut status = SpaceReply::default();
        // Before the first snapshot, the least size may be 0 however much was written.
        status.state_bytes = if usage.snapshot_bytes == 0 { size.total.most } else { size.total.least };
        status.quota_bytes = grant.quota;
        status.disk_free_bytes = usage.free_bytes;
        status.disk_room_bytes = own.room.map(commands_that_fit);
        if own.room == Some(0) {
            status.disk_missing_bytes = Some(missing_bytes(measurement, self.rsm.handles.tables.unwritten_bytes()));
        }
        status.refuses_growth = is_full || raft.status().disk == DiskSpace::Full;
        status.tables = self.rsm.handles.tables.space();
        Allowance {
            status,
            own_limits: own,
            budget: grant.budget,
            marked_budget: Some(grant.marked_budget),
            granted: grant.granted,
            obstacle: Some(grant.obstacle),
            is_snapshot_pending,
            is_filled_by_replies: grant.is_filled_by_replies,
        }
    }

    /// Tells timers and tasks how much data they may add, and adds to the grant what follows from them.
    fn account_for_own_work(&self, grant: &mut Grant) {
        let handles = &self.rsm.handles;
        let timer_bytes = handles.effects.timer_bytes();
        let data_bytes = handles.backpressure.note_measurement(DataMeasurement {
            // With tables, a grant has the default quota only once that is reached.
            quota: lowest(grant.quota, self.quota.highest()),
            estimate: self.machine_estimate,
            row_bytes: self.quota.configured().map(|_| handles.tables.row_bytes()),
        });
        grant.obstacle = grant.obstacle.with_cause(data_bytes, timer_bytes);
        let change_count = *handles.effects.changes().borrow();
        if handles.backpressure.needs_weighing() || handles.backpressure.may_have_room_again(change_count) {
            // The smallest gain keeps the pause between early snapshots.
            grant.snapshot_gain = grant.snapshot_gain.max(1);
        }
    }

    /// Requests a snapshot if that would raise the budget. Returns whether commands should wait for a snapshot, which
    /// may also be one that was requested earlier.
    fn request_snapshot_if_useful(&mut self, grant: &Grant, plain_bytes: u64) -> bool {
        let saved = self.rsm.raft.status().snapshot_index;
        let applied = self.rsm.applied_index();
        let early = early_snapshot(&EarlySnapshotInputs {
            gain: grant.snapshot_gain,
            plain_bytes,
            has_new_entries: applied > saved,
            last_snapshot_failed: self.rsm.raft.problems().has(MachineProblem::Snapshot),
            last_request: self
                .last_request
                .map(|(index, at)| LastRequest { age: at.elapsed(), is_met: saved >= index }),
        });
        if early.request {
            self.last_request = Some((applied, Instant::now()));
            self.rsm.handles.snapshot_requests.request(grant.snapshot_reason(), applied);
        }
        early.is_pending
    }

    /// Names the revision of this node and the room that it needs, if its disk is so full that deleting may not help.
    fn report_missing_room(&self, allowance: &Allowance, lacks_room_for_snapshot: bool) {
        let raft = &self.rsm.raft;
        let has_failed = [MachineProblem::Disk, MachineProblem::Spill, MachineProblem::Snapshot]
            .into_iter()
            .any(|problem| raft.problems().has(problem));
        let is_held_up = has_failed
            || lacks_room_for_snapshot
            || allowance.own_limits.freeing_room == Some(0)
            || self.rsm.handles.tables.store.saved_bytes() > 0;
        let needed_bytes = if is_held_up { allowance.status.disk_missing_bytes } else { None };
        let text = needed_bytes.map(|bytes| {
            format!(
                "this node is at revision {}, and needs {} MiB more on its disk. With that it goes on by itself. Stale \
                 queries and `backup --stale` work without it",
                self.rsm.applied_index(),
                bytes.div_ceil(1 << 20)
            )
        });
        raft.problems().set(raft.id(), MachineProblem::MissingRoom, text);
    }

    /// Reports a disk whose writes keep failing, or that this is over. The node then hands over, and is not ready.
    fn report_failing_disk(&self) {
        let handles = &self.rsm.handles;
        let cause = if handles.write_failures.are_lasting() {
            Some("snapshots or changed rows cannot be written".to_owned())
        } else {
            handles.tables.store.compaction_failure()
        };
        let text = cause.map(|cause| format!("the disk keeps failing, so another node should lead ({cause})"));
        self.rsm.raft.problems().set(self.rsm.raft.id(), MachineProblem::FailingDisk, text);
    }

    /// Reports that changed rows have been holding up commands for long, or that this is over. A write that hangs
    /// returns no error, so only this shows it. The node hands over, but stays ready, since load may slow all nodes.
    fn report_lasting_stall(&self) {
        let is_lasting = self.rsm.handles.tables.blocked_for().is_some_and(|time| time >= STALL_TIME_MAX);
        let text = is_lasting.then(|| {
            format!("changed rows have been waiting for the disk for over {STALL_TIME_MAX:?}, and hold up commands")
        });
        self.rsm.raft.problems().set(self.rsm.raft.id(), MachineProblem::WriteStall, text);
    }

    /// Takes the budget away from the only voter of a cluster while its files are damaged. It could not start again
    /// from them, and would lose the commands that it accepts.
    fn protect_lone_voter(&self, allowance: &mut Allowance) {
        let raft = &self.rsm.raft;
        // `Rows` is damage in the files of tables, which a node cannot repair alone. `Damage` is in the log or the
        // snapshot, which it replaces.
        let obstacle = if raft.problems().has(MachineProblem::Rows) {
            Obstacle::LoneVoterDamaged
        } else if raft.problems().has(MachineProblem::Damage) {
            Obstacle::LoneVoterRepairing
        } else {
            return;
        };
        if raft.membership().borrow().membership.voters.len() > 1 {
            return;
        }
        allowance.budget = 0;
        allowance.granted = 0;
        allowance.obstacle = Some(obstacle);
        // The repair is a snapshot, and commands may wait for it.
        allowance.is_snapshot_pending = obstacle == Obstacle::LoneVoterRepairing;
    }
}
