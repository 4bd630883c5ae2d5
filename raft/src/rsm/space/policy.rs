//! From a measurement to a budget: the size of the state, the room on the disks, and when a snapshot would help.
//!
//! Invariant: growth is refused while the disk still has space for one more snapshot and one more segment. So commands
//! that free space, and the snapshot after them, find room. Those that are marked so and add data all the same leave
//! the snapshot its space, and half of the rest.
#![deny(clippy::disallowed_methods, clippy::disallowed_types, clippy::wildcard_enum_match_arm)]

use std::time::Duration;

use super::quota::SizeRange;
use crate::rsm::snapshots::reason::SnapshotReason;
use crate::storage::usage::Usage;

/// What a command is taken to add beside its text.
pub(in crate::rsm) const COMMAND_OVERHEAD_BYTES: u64 = 128;

/// One measurement grants this part of what the quota leaves, since a command may add more than its own length.
const GRANTED_PART: u64 = 4;

/// A node is nearly full if its state can grow by less than this part. Otherwise a refusal is due to a large command.
const NEARLY_FULL_PART: u64 = 4;

/// A refusal counts for this long, unless its command would fit by then.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(30);

/// Stored replies are not worth an entry that expires them until they take this part of a segment.
const REPLIES_SEGMENT_PART: u64 = 8;

/// Early snapshots pause for this time, and a second more for each [`EARLY_BYTES_PER_S`] that they write.
const EARLY_PAUSE_MIN: Duration = Duration::from_secs(1);
const EARLY_BYTES_PER_S: u64 = 20 << 20;

/// An early snapshot skips that pause if it gains more than this part of what it writes.
const GAIN_PART_MIN: u64 = 16;

/// A requested snapshot counts as pending for at most this long. It may be waiting for a check that never comes.
const PENDING_MAX: Duration = Duration::from_secs(30);

/// What is known of the size of the plain state, with its timers. Idempotency keys have a limit of their own, so that
/// they never keep a command without a key out.
#[derive(Clone, Copy, Debug)]
pub(super) enum PlainSize {
    /// The state machine has just estimated it, so it includes all applied entries.
    Estimated(u64),
    /// It had this size in the last snapshot. All entries since then may have become state.
    Saved { bytes: u64, unsaved_log_bytes: u64 },
}

/// The sizes of all that a node saves beside its plain state, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OtherSizes {
    pub(super) rows: u64,
    /// The free disk that the compactions of those rows need.
    pub(super) compaction_reserve: u64,
    /// The stored replies of sessions.
    pub(super) replies: u64,
    pub(super) events: u64,
    pub(super) keys: u64,
}

/// The size of a state in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StateSize {
    /// Without its rows. Every snapshot writes this much.
    pub(super) plain: u64,
    /// With its rows. This is what the quota counts.
    pub(super) total: SizeRange,
    /// The stored replies of sessions.
    pub(super) replies: u64,
    /// What the next snapshot and the next compaction may need of the disk.
    pub(super) on_disk: u64,
    /// The part of that which is for the compaction.
    pub(super) compaction_reserve: u64,
}

impl StateSize {
    /// Adds up the size of a state. If the plain size is that of the last snapshot, the total is a range, since
    /// anything from none to all of the log after it may have become state. Replies, events and idempotency keys count
    /// only for the disk.
    pub(super) fn new(plain: PlainSize, others: OtherSizes) -> Self {
        let (plain, unmeasured) = match plain {
            PlainSize::Estimated(bytes) => (bytes, 0),
            PlainSize::Saved { bytes, unsaved_log_bytes } => (bytes, unsaved_log_bytes),
        };
        let OtherSizes { rows, compaction_reserve, replies, events, keys } = others;
        let least = plain + rows;
        let total = SizeRange { least, most: least + unmeasured };
        let next_snapshot = plain + unmeasured + replies + events + keys;
        Self { plain, total, replies, on_disk: with_margin(next_snapshot) + compaction_reserve, compaction_reserve }
    }
}

/// Adds a quarter, for growth and for the small files.
fn with_margin(bytes: u64) -> u64 {
    bytes / 4 * 5
}

/// The free disk that one more snapshot and one more segment need.
fn needed_disk(size: &StateSize, segment_bytes: u64) -> u64 {
    size.on_disk + with_margin(segment_bytes)
}

/// What is left of the free disk after that.
pub(super) fn disk_room(free_bytes: u64, size: &StateSize, segment_bytes: u64) -> u64 {
    free_bytes.saturating_sub(needed_disk(size, segment_bytes))
}

/// What is left of the free disk for commands that are marked as freeing space, and add data. The remainder belongs to
/// deleting alone: one more snapshot, and half of what else is kept free.
pub(super) fn freeing_room(free_bytes: u64, size: &StateSize, segment_bytes: u64) -> u64 {
    let shared_bytes = size.compaction_reserve + with_margin(segment_bytes);
    free_bytes.saturating_sub(needed_disk(size, segment_bytes) - shared_bytes / 2)
}

/// How much more free disk a node needs until it takes any command again. It may have yet to write `unwritten_bytes` of
/// rows and those that its log adds, and to allocate its next segment and its reserve.
pub(super) fn missing_bytes(measurement: &SpaceMeasurement, unwritten_bytes: u64) -> u64 {
    let SpaceMeasurement { size, usage, segment_bytes, .. } = *measurement;
    let pending_bytes = unwritten_bytes + usage.old_log_bytes + 2 * segment_bytes;
    (needed_disk(&size, segment_bytes) + pending_bytes).saturating_sub(usage.free_bytes.unwrap_or(u64::MAX))
}

/// What a follower that is behind misses beyond [`missing_bytes`]: the growth up to the leader's state, and the room
/// for its compaction.
pub(super) fn missing_for_growth(size: &StateSize, leader_state_bytes: u64) -> u64 {
    let growth_bytes = leader_state_bytes.saturating_sub(size.total.least);
    growth_bytes + with_margin(growth_bytes)
}

/// How much more free disk a node needs to take over a state of this size from the leader, and to go on with it.
/// `None` if the snapshot fits beside the rows that are loaded from it. Its own state says nothing about that.
pub(super) fn missing_for_snapshot(measurement: &SpaceMeasurement, state_bytes: u64) -> Option<u64> {
    let free_bytes = measurement.usage.free_bytes?;
    let log_bytes = 4 * measurement.segment_bytes;
    if free_bytes >= 2 * state_bytes + log_bytes {
        return None;
    }
    // The snapshot stays until the next one, and the rows need room for a compaction.
    Some(2 * state_bytes + with_margin(with_margin(state_bytes)) + log_bytes - free_bytes)
}

/// Whether a node whose snapshots fail should give them the space of its reserve: one then fits, and frees at least as
/// much again. `removed_row_bytes` is what the files of its tables hold beyond their rows.
pub(super) fn should_spend_reserve(measurement: &SpaceMeasurement, removed_row_bytes: u64) -> bool {
    let SpaceMeasurement { size, usage, segment_bytes, own, .. } = *measurement;
    let is_full = own.room == Some(0);
    let snapshot_bytes = size.on_disk - size.compaction_reserve;
    let fits = snapshot_bytes <= usage.free_bytes.unwrap_or(0) + segment_bytes;
    let freed_bytes = (usage.snapshot_bytes + usage.old_log_bytes + removed_row_bytes).saturating_sub(snapshot_bytes);
    is_full && !usage.lacks_reserve && fits && freed_bytes >= segment_bytes
}

/// The bytes of commands that fit into this room. A command takes space twice: in the log, and then in a snapshot.
pub(super) fn commands_that_fit(room: u64) -> u64 {
    room / 2
}

/// How large the state may get, and how much the disk can take. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::rsm) struct SpaceLimits {
    pub(in crate::rsm) quota: Option<u64>,
    pub(in crate::rsm) room: Option<u64>,
    /// See [`freeing_room`].
    pub(in crate::rsm) freeing_room: Option<u64>,
}

/// The room that enough of the other voters have to form a quorum with the leader. `rooms` are those of the voters that
/// have answered. With five voters and rooms of 90, 70, 20 and 10, the leader needs two others, so it is 70.
pub(super) fn quorum_room(mut rooms: Vec<u64>, voter_count: usize) -> Option<u64> {
    rooms.sort_unstable();
    rooms.into_iter().rev().take(voter_count / 2).min()
}

/// The last command that has had to wait for room. Of several between two measurements, it is the largest.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    pub(super) bytes: u64,
    pub(super) age: Duration,
}

/// All that a grant depends on.
#[derive(Clone, Copy, Debug)]
pub(super) struct SpaceMeasurement {
    pub(super) size: StateSize,
    pub(super) usage: Usage,
    pub(super) segment_bytes: u64,
    pub(super) own: SpaceLimits,
    /// The lowest quota of the other members, and their [`quorum_room`]. A follower has no limits here.
    pub(super) others: SpaceLimits,
    /// The largest command that has begun to wait since the last measurement; 0 if none has.
    pub(super) waiting_bytes: u64,
    pub(super) demand: Option<Demand>,
}

/// What keeps a larger command out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::rsm) enum Obstacle {
    /// The node is far from full, but has only this budget.
    CommandTooLarge {
        budget: u64,
    },
    Quota(u64),
    /// The same, but timers and tasks take more of it than the data does.
    PendingWork {
        quota: u64,
    },
    /// This node's disk has little more free than it needs.
    Disk {
        free: u64,
        needed: u64,
    },
    /// The disks of the voters that it needs for a quorum leave only this budget.
    OtherDisks {
        budget: u64,
    },
    /// The only voter could not start from its damaged files, and would lose what it accepts before the repair.
    LoneVoterRepairing,
    /// The same if its rows are damaged, which it cannot repair.
    LoneVoterDamaged,
}

/// The result of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    /// The lowest quota of all members.
    pub(super) quota: Option<u64>,
    /// How many bytes of commands fit, as if none were in flight.
    pub(super) budget: u64,
    /// The same for commands that are marked as freeing space, which no quota limits.
    pub(super) marked_budget: u64,
    /// The part of the budget that may be admitted before the next measurement.
    pub(super) granted: u64,
    pub(super) obstacle: Obstacle,
    /// Whether the demand is recent, and still does not fit.
    pub(super) refuses_demand: bool,
    /// Whether the node is nearly full and turns commands away. See [`Fullness`] for when that is a problem.
    pub(super) is_full: bool,
    /// Whether a snapshot would free at least as much of the disk as is left.
    pub(super) is_disk_low: bool,
    /// By how much a snapshot would raise the limits.
    pub(super) snapshot_gain: u64,
    /// Whether the stored replies take more than the budget, so that they should expire sooner.
    pub(super) is_filled_by_replies: bool,
}

/// Computes how many bytes of commands fit, what keeps larger ones out, and how much a snapshot would help.
///
/// With a quota of 300 MiB, a state of 100 MiB and ample disk, the budget is 200 MiB. Of that, 50 MiB are granted until
/// the next measurement.
pub(super) fn grant(measurement: &SpaceMeasurement) -> Grant {
    let SpaceMeasurement { size, usage, segment_bytes, own, others, waiting_bytes, demand } = *measurement;
    let quota = lowest(own.quota, others.quota);
    let left_in_quota = quota.map_or(u64::MAX, |quota| quota.saturating_sub(size.total.most));
    let room = lowest(own.room, others.room);
    let left_on_disk = commands_that_fit(room.unwrap_or(u64::MAX));
    let budget = left_in_quota.min(left_on_disk);
    // A waiting command that fits into the budget gets through even if it exceeds the usual part.
    let granted = budget.min(waiting_bytes.max(left_in_quota / GRANTED_PART));

    // While the state can still grow by a good part of its size, a refusal is blamed on the command and not the node.
    let is_nearly_full = budget < COMMAND_OVERHEAD_BYTES.max(size.total.most / NEARLY_FULL_PART);
    let obstacle = match quota {
        _ if !is_nearly_full => Obstacle::CommandTooLarge { budget },
        Some(quota) if left_in_quota <= left_on_disk => Obstacle::Quota(quota),
        Some(_) | None if room == own.room => {
            Obstacle::Disk { free: usage.free_bytes.unwrap_or(0), needed: needed_disk(&size, segment_bytes) }
        }
        Some(_) | None => Obstacle::OtherDisks { budget },
    };
    let refuses_demand = demand.is_some_and(|demand| demand.bytes > budget && demand.age < REFUSAL_LIFETIME);
    // The node counts as full only if it also turns commands away: a recent one does not fit, or none would.
    let is_full = is_nearly_full && (refuses_demand || budget < COMMAND_OVERHEAD_BYTES);

    // A snapshot frees the old log, and what the state has lost since the last one. The disk counts as low if that
    // would at least double the room.
    let freed_bytes = usage.old_log_bytes + usage.snapshot_bytes.saturating_sub(size.on_disk);
    let is_disk_low = own.room.is_some_and(|room| freed_bytes >= room);
    let mut snapshot_gain = 0;
    if is_disk_low {
        snapshot_gain += freed_bytes;
    }
    if refuses_demand {
        // It also measures the state, which may turn out to be as small as its least size.
        snapshot_gain += size.total.most - size.total.least;
    }

    // Replies that take only a small part of a segment are not worth the entry that would expire them.
    let is_filled_by_replies = size.replies > budget.max(segment_bytes / REPLIES_SEGMENT_PART);
    Grant {
        quota,
        budget,
        marked_budget: commands_that_fit(lowest(own.freeing_room, others.freeing_room).unwrap_or(u64::MAX)),
        granted,
        obstacle,
        refuses_demand,
        is_full,
        is_disk_low,
        snapshot_gain,
        is_filled_by_replies,
    }
}

/// The lower of two limits, where `None` is no limit.
pub(super) fn lowest(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    [one, other].into_iter().flatten().min()
}

impl Grant {
    /// The reason under which a snapshot for this grant is requested.
    pub(super) fn snapshot_reason(&self) -> SnapshotReason {
        if self.is_disk_low { SnapshotReason::LowDisk } else { SnapshotReason::Quota }
    }
}

impl Obstacle {
    /// Names the timers and tasks if they are what fills the quota, since deleting data would then help little.
    pub(super) fn with_cause(self, data_bytes: u64, timer_bytes: u64) -> Self {
        if let Self::Quota(quota) = self
            && timer_bytes > data_bytes
        {
            return Self::PendingWork { quota };
        }
        self
    }

    /// Tells a caller why its command is refused.
    pub(in crate::rsm) fn message(self) -> String {
        match self {
            Self::CommandTooLarge { budget } => {
                format!("the quota or the disk leaves room for {budget} bytes, and this command is larger")
            }
            Self::Quota(quota) => format!(
                "the state has reached its quota of {quota} bytes, so only commands that free space run: delete data, \
                 or raise `--quota-bytes` on all nodes. Without that option, the quota falls while memory is short"
            ),
            Self::PendingWork { quota } => format!(
                "the state has reached its quota of {quota} bytes, mostly with timers and tasks, so only commands that \
                 free space run: let those run or cancel them, or raise the quota on all nodes. `status` counts them, \
                 and says what holds them up"
            ),
            Self::Disk { free, needed } => format!(
                "the disk is full except for reserved space: it has {} MiB free, and the next snapshot and compaction \
                 need {} MiB. Only commands that free space run: delete data, or add space",
                free >> 20,
                needed >> 20
            ),
            Self::OtherDisks { budget } => format!(
                "the disk is full except for reserved space, on voters that the quorum needs: what they have free is \
                 reserved for their next snapshot and compaction, which leaves {budget} bytes for new data. Only \
                 commands that free space run, and none once their logs are full too: delete data, or add space"
            ),
            Self::LoneVoterRepairing => "the only voter is repairing its files: try again".into(),
            Self::LoneVoterDamaged => "the only voter has damaged tables: see `status`".into(),
        }
    }
}

/// The monitor's last request for a snapshot.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastRequest {
    pub(super) age: Duration,
    /// Whether a saved snapshot contains its index.
    pub(super) is_met: bool,
}

/// All that the request for an early snapshot depends on.
#[derive(Clone, Copy, Debug)]
pub(super) struct EarlySnapshotInputs {
    /// By how many bytes the snapshot would raise the limits.
    pub(super) gain: u64,
    /// What the snapshot would write.
    pub(super) plain_bytes: u64,
    /// Whether entries were applied after the newest snapshot.
    pub(super) has_new_entries: bool,
    pub(super) last_snapshot_failed: bool,
    pub(super) last_request: Option<LastRequest>,
}

/// What the monitor does about an early snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EarlySnapshot {
    pub(super) request: bool,
    /// Whether commands can expect a snapshot to make room, and should wait for it.
    pub(super) is_pending: bool,
}

/// Decides whether to request a snapshot before it is due, to make room, and whether commands should wait for one.
pub(super) fn early_snapshot(inputs: &EarlySnapshotInputs) -> EarlySnapshot {
    let pause = EARLY_PAUSE_MIN + Duration::from_secs(inputs.plain_bytes / EARLY_BYTES_PER_S);
    let has_paused = inputs.last_request.is_none_or(|last| last.age >= pause);
    // After the pause, any gain is worth a snapshot. Before, only a large one is.
    let gain_min = if has_paused { 0 } else { inputs.plain_bytes / GAIN_PART_MIN };
    let is_useful = inputs.has_new_entries && inputs.gain > gain_min;

    if inputs.last_snapshot_failed {
        // The next one will probably fail too. So it is tried only after the pause, and no command waits for it.
        return EarlySnapshot { request: is_useful && has_paused, is_pending: false };
    }
    if inputs.last_request.is_some_and(|last| !last.is_met && last.age < PENDING_MAX) {
        return EarlySnapshot { request: false, is_pending: true };
    }
    EarlySnapshot { request: is_useful, is_pending: is_useful }
}

/// What decides whether a node reports that it is full.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fullness {
    pub(super) is_full: bool,
    pub(super) is_snapshot_pending: bool,
    /// Whether the last measurement has reported it.
    pub(super) was_reported: bool,
}

impl Fullness {
    /// A pending snapshot delays the report, because it may make room. It does not end one: a short disk takes one
    /// snapshot after another, so the problem would be hidden most of the time while callers are refused.
    pub(super) fn is_reported(self) -> bool {
        self.is_full && (self.was_reported || !self.is_snapshot_pending)
    }
}

#[cfg(test)]
mod tests;
