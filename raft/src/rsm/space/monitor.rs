//! Measures the state and the disk of a node, takes snapshots before the space ends, and grants a leader its
//! [budget](crate::rsm::space::budget).
//!
//! Invariant: growth is refused while the disk still has room for one more snapshot and one more segment. So commands
//! that free space, and the snapshot after them, find room.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::memory::{Quota, resident_bytes};
use crate::core::DiskSpace;
use crate::rsm::DynRsm;
use crate::rsm::space::budget::{COMMAND_OVERHEAD_BYTES, Measured};
use crate::rsm::status::View;
use crate::services::raft::{Index, NodeId};
use crate::services::rsm::SpaceReply;
use crate::shared::problems::MachineProblem;
use crate::storage::Disk;
use crate::storage::usage::{Usage, make_reserve};
use crate::storage::wal::Signals;

/// The time between two measurements: usually, on a disk with less than [`AMPLE_BYTES`], and at least.
const INTERVAL: Duration = Duration::from_secs(1);
const SHORT_INTERVAL: Duration = Duration::from_millis(100);
const INTERVAL_MIN: Duration = Duration::from_millis(10);
const AMPLE_BYTES: u64 = 1 << 30;

/// Early snapshots write at most this much in a second, unless they gain more than a sixteenth of their size.
const EARLY_BYTES_PER_S: u64 = 20 << 20;
const WORTHY_PART: u64 = 16;

/// How long a snapshot counts as on its way after it was asked for.
const RELIEF_TIME: Duration = Duration::from_secs(30);

/// How long a refusal counts as a problem, unless there is room again.
const REFUSAL_TIME: Duration = Duration::from_secs(30);

/// A refusal is a problem of the node only if the state can grow by less than this part: a quarter.
const LAST_PART: u64 = 4;

/// One measurement grants this part of what the quota leaves: a quarter.
const GRANTED_PART: u64 = 4;

/// The size of a state in bytes.
struct Size {
    /// Without its rows. Every snapshot writes this much.
    written: u64,
    /// What the quota counts. Without an estimate, all of the log may have become state.
    least: u64,
    most: u64,
    /// A snapshot with the replies and events, or a compaction, and a quarter more for growth and the small files.
    on_disk: u64,
    replies: u64,
}

/// How large the state may get, and how much the disk can take. `None` is no limit.
#[derive(Clone, Copy, Default)]
struct Limits {
    quota: Option<u64>,
    room: Option<u64>,
}

pub(in crate::rsm) struct SpaceKeeper {
    rsm: Arc<DynRsm>,
    disk: Arc<dyn Disk>,
    signals: Arc<Signals>,
    quota: Quota,
    /// The state machine's last estimate of its size.
    estimate: Option<u64>,
    /// The highest quota that each other member has reported to this leader.
    highest_quotas: BTreeMap<NodeId, Option<u64>>,
    /// The last snapshot that was asked for, and when.
    wanted: Option<(Index, Instant)>,
    /// The size of the last commands that have found no room, and when.
    refused: Option<(u64, Instant)>,
}

impl SpaceKeeper {
    pub(in crate::rsm) fn new(rsm: Arc<DynRsm>, disk: Arc<dyn Disk>, signals: Arc<Signals>, quota: Quota) -> Self {
        rsm.progress.budget.close(u32::try_from(disk.segment_bytes() / 2).unwrap_or(u32::MAX));
        Self { rsm, disk, signals, quota, estimate: None, highest_quotas: BTreeMap::new(), wanted: None, refused: None }
    }

    /// Never returns.
    pub(in crate::rsm) async fn run(mut self) {
        let rsm = self.rsm.clone();
        loop {
            let publish = rsm.progress.budget.begin_measuring();
            let others = self.ask_members().await;
            let (unsaved, disk) = (rsm.progress.view.lock().unsaved_bytes, self.disk.clone());
            let usage = rsm.raft.with_disk(move || Usage::measure(&*disk)).await;
            let usage = usage.ok().and_then(Result::ok).unwrap_or_default();
            let (size, own) = self.weigh(usage, unsaved);
            let measured = self.judge(usage, &size, own, others);
            publish(self.unless_only_copy_is_damaged(measured));
            let (room, disk) = (own.room.unwrap_or(u64::MAX), self.disk.clone());
            if usage.lacks_reserve && room >= 2 * disk.segment_bytes() {
                let _shutting_down = rsm.raft.with_disk(move || make_reserve(&*disk)).await;
            }
            sleep(INTERVAL_MIN).await;
            let interval = if room < AMPLE_BYTES { SHORT_INTERVAL } else { INTERVAL };
            let _nobody_waits = timeout(interval, rsm.progress.budget.request.notified()).await;
        }
    }

    /// The size of the state, and this node's limits. `unsaved` is the size of the entries in no snapshot.
    fn weigh(&mut self, usage: Usage, unsaved: u64) -> (Size, Limits) {
        let (rsm, tables) = (&self.rsm, &self.rsm.progress.tables);
        let View { reply_bytes, saved_extra_bytes, is_used, keys, .. } = rsm.progress.view();
        let estimate = rsm.try_peek(|_, machine| machine.snapshot_bytes_estimate());
        let timers = rsm.effects().timer_bytes();
        let rest = tables.rest_bytes().map(|bytes| bytes + timers);
        self.estimate =
            estimate.map_or(self.estimate, |bytes| Some(bytes? + timers + keys.bytes)).filter(|_| rest.is_none());
        let written = rest.or(self.estimate).unwrap_or(usage.snapshot_bytes.saturating_sub(saved_extra_bytes));
        let (least, unmeasured) = (written + tables.row_bytes(), self.estimate.map_or(unsaved, |_| 0));
        let most = least + unmeasured;
        let quota = match rest {
            Some(rest) => self.quota.with_tables(rest),
            // A node cannot tell how much of the state is in tables before it has loaded it.
            None if !is_used && (usage.snapshot_bytes > 0 || !rsm.raft.is_leader()) => self.quota.with_tables(0),
            None => self.quota.bytes(estimate.map(|_| least..=most), resident_bytes()),
        };
        let on_disk = (most + reply_bytes + rsm.effects().event_bytes()) / 4 * 5;
        let room = usage.free_bytes.map(|free| free.saturating_sub(on_disk + self.disk.segment_bytes() / 4 * 5));
        (Size { written, least, most, on_disk, replies: reply_bytes }, Limits { quota, room })
    }

    /// Derives the budget from a measurement, and asks for a snapshot if that would raise it.
    fn judge(&mut self, usage: Usage, size: &Size, own: Limits, others: Limits) -> Measured {
        let (rsm, quota) = (self.rsm.clone(), own.quota.into_iter().chain(others.quota).min());
        let in_quota = quota.map_or(u64::MAX, |quota| quota.saturating_sub(size.most));
        // A command takes space in the log, and then in a snapshot.
        let in_room = own.room.into_iter().chain(others.room).min().unwrap_or(u64::MAX) / 2;
        let (budget, asked) = (in_quota.min(in_room), rsm.progress.budget.asked.swap(0, Ordering::Relaxed));
        let refused = (asked > 0).then(|| (asked, Instant::now())).or(self.refused);
        self.refused = refused.filter(|(bytes, at)| budget < *bytes && at.elapsed() < REFUSAL_TIME);

        // A snapshot frees the old log and what the state has lost, and measures what the log has added to the state.
        let freed = usage.old_log_bytes + usage.snapshot_bytes.saturating_sub(size.on_disk);
        let is_short = own.room.is_some_and(|room| freed >= room);
        self.signals.is_short.store(is_short, Ordering::Relaxed);
        let gain = if is_short { freed } else { 0 } + self.refused.map_or(0, |_| size.most - size.least);
        let is_relieved = self.want_snapshot(gain, size.written);

        let has_room = budget >= COMMAND_OVERHEAD_BYTES.max(size.most / LAST_PART);
        let limit = limit(has_room.then_some(budget), quota.filter(|_| in_quota <= in_room));
        let is_full = (self.refused.is_some() || budget < COMMAND_OVERHEAD_BYTES) && !is_relieved && !has_room;
        rsm.raft.problems().set(rsm.raft.id(), MachineProblem::Space, is_full.then(|| limit.clone()));
        let space = SpaceReply {
            state_bytes: if usage.snapshot_bytes == 0 { size.most } else { size.least },
            quota_bytes: quota,
            disk_free_bytes: usage.free_bytes,
            refuses_growth: is_full || rsm.raft.status().disk == DiskSpace::Full,
            tables: rsm.progress.tables.space(),
        };
        let withheld = budget.saturating_sub(asked.max(in_quota / GRANTED_PART));
        let is_filled_by_replies = size.replies > budget.max(self.disk.segment_bytes() / 8);
        let Limits { quota: own_quota, room: own_room } = own;
        Measured { space, own_quota, own_room, budget, withheld, limit, is_relieved, is_filled_by_replies }
    }

    /// The only voter could not start from damaged files, and would lose what it accepts before the repair.
    fn unless_only_copy_is_damaged(&self, measured: Measured) -> Measured {
        let raft = &self.rsm.raft;
        let is_lasting = raft.problems().has(MachineProblem::Rows);
        if !(is_lasting || raft.problems().has(MachineProblem::Damage))
            || raft.membership().borrow().membership.voters.len() > 1
        {
            return measured;
        }
        let limit = if is_lasting { "has damaged tables: see `status`" } else { "is repairing its files: try again" };
        let limit = format!("the only voter {limit}");
        Measured { budget: 0, withheld: 0, limit, is_relieved: !is_lasting, ..measured }
    }

    /// What a leader must respect: the lowest quota of the others, and the room that enough of them have for a quorum.
    /// A member that does not answer has no room, and its highest quota: a low one may be due to a peak of memory.
    async fn ask_members(&mut self) -> Limits {
        let raft = &self.rsm.raft;
        if !raft.is_leader() {
            self.highest_quotas.clear();
            return Limits::default();
        }
        let mut reports = self.rsm.lead.reports().await;
        reports.remove(&raft.id());
        for (node, report) in &reports {
            let highest = self.highest_quotas.entry(*node).or_default();
            *highest = report.quota_bytes.and(report.quota_bytes.max(*highest));
        }
        let membership = raft.membership().borrow().membership.clone();
        self.highest_quotas.retain(|node, _| membership.has(*node));
        let quota = |(node, highest): (_, &_)| reports.get(node).map_or(*highest, |report| report.quota_bytes);
        let voters = membership.voters.iter().filter_map(|voter| reports.get(voter));
        let mut rooms: Vec<_> = voters.map(|report| report.room_bytes.unwrap_or(u64::MAX)).collect();
        rooms.sort_unstable();
        let room = rooms.into_iter().rev().take(membership.voters.len() / 2).min();
        Limits { quota: self.highest_quotas.iter().filter_map(quota).min(), room }
    }

    /// Asks for a snapshot of `written` bytes if it gains enough, and none is on its way. Returns whether one is now.
    fn want_snapshot(&mut self, gain: u64, written: u64) -> bool {
        let (saved, applied) = (self.rsm.raft.status().snapshot_index, self.rsm.applied_index());
        let pause = Duration::from_secs(written / EARLY_BYTES_PER_S) + INTERVAL;
        let is_rested = self.wanted.is_none_or(|(_, at)| at.elapsed() >= pause);
        let is_coming = self.wanted.is_some_and(|(index, at)| saved < index && at.elapsed() < RELIEF_TIME);
        let fails = self.rsm.raft.problems().has(MachineProblem::Snapshot);
        let is_worth_it = gain > if is_rested { 0 } else { written / WORTHY_PART };
        let asks = is_worth_it && applied > saved && if fails { is_rested } else { !is_coming };
        if asks {
            self.wanted = Some((applied, Instant::now()));
            self.rsm.progress.want_snapshot(applied);
        }
        !fails && (asks || is_coming)
    }
}

/// Tells a caller why its command is refused. `room` is the budget if that is not small, and `quota` is the limit if
/// the disk is not.
fn limit(room: Option<u64>, quota: Option<u64>) -> String {
    match (room, quota) {
        (Some(room), _) => format!("the quota or the disk leaves room for {room} bytes, and this command is larger"),
        (None, Some(quota)) => format!(
            "the state has reached its quota of {quota} bytes, so only commands that free space run: delete data, or \
             raise `--quota-bytes` on all nodes"
        ),
        (None, None) => "the disk is full, so only commands that free space run: delete data, or add space".to_owned(),
    }
}
