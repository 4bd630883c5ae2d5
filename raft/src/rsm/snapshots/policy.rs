//! Decides whether a snapshot is due, why, and what comes next for it.
#![deny(clippy::disallowed_methods, clippy::disallowed_types, clippy::wildcard_enum_match_arm)]

use std::time::Duration;

use super::dirty_rows::CHECKPOINT_BYTES;
use super::reason::{Requests, SnapshotReason};
use crate::rsm::RsmConfig;
use crate::rsm::checks::tracker::CheckState;
use crate::services::raft::Index;

/// Up to this part of the log's limit is subtracted at random, so that the nodes do not all save at the same time.
const JITTER_PART: f64 = 0.25;

/// Under load, the log has at least this many checks between two snapshots. A follower cannot ask for one, and its
/// snapshot is due at another time than the leader's.
const CHECKS_PER_SNAPSHOT: usize = 4;

/// A shorter log is replayed in about a tenth of a second, so no snapshot is taken to save that time.
const QUICK_REPLAY_BYTES: usize = 4 << 20;

/// The pause after a failed write. It doubles with each further failure, to eight times this.
pub(in crate::rsm) const RETRY_PAUSE_FIRST: Duration = Duration::from_secs(1);
const RETRY_DOUBLINGS_MAX: u32 = 3;

/// The pause is also this many times what the failed snapshot took, so that a large one does not keep the disk busy.
const RETRY_PAUSE_PER_ATTEMPT: u32 = 4;

/// A node whose data has begun to differ keeps its snapshot from before until this much log has come after it, or this
/// much of changed rows. That is about an hour of 500 small commands a second.
const KEPT_BYTES_MAX: u64 = 256 << 20;

/// All that the decision about a snapshot depends on.
#[derive(Clone, Copy, Debug)]
pub(in crate::rsm) struct SnapshotInputs<'a> {
    pub(in crate::rsm) applied: Index,
    /// The index of the newest snapshot that was begun or restored.
    pub(in crate::rsm) newest_snapshot: Index,
    /// Whether a state is frozen or being saved.
    pub(in crate::rsm) is_under_way: bool,
    /// `None` while the node is not stopping.
    pub(in crate::rsm) shutdown: Option<LastSnapshot>,
    pub(in crate::rsm) requests: &'a Requests,
    /// Whether a follower has refused the newest snapshot, and that has timers of a method that has none now. The
    /// follower may lack that method, so a newer snapshot may pass.
    pub(in crate::rsm) is_refused_with_stale_timers: bool,
    /// Why the rows of tables need a checkpoint, if they do.
    pub(in crate::rsm) checkpoint_due: Option<SnapshotReason>,
    /// If the last snapshot has failed: how much of the [pause](retry_pause) after it is left.
    pub(in crate::rsm) retry_in: Option<Duration>,
    /// The size of the entries after the newest snapshot.
    pub(in crate::rsm) log_bytes: usize,
    /// The size of the log at which a snapshot is due. `None` if snapshots are turned off.
    pub(in crate::rsm) log_limit: Option<usize>,
}

/// Where the snapshot of a stopping node stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::rsm) enum LastSnapshot {
    Unneeded,
    Due,
    /// The node stops once the snapshot that is being saved is done.
    Begun,
}

/// What a node does about a snapshot that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::rsm) enum Step {
    /// Find another leader first.
    HandOver,
    /// Freeze the state, and save it at once.
    Save,
    /// Freeze the state, and save it if the check at this index confirms its replies.
    FreezeUntilConfirmed(Index),
    /// The latest replies need a check first.
    AwaitCheck,
    /// No snapshot can be taken until a quorum agrees.
    AwaitAgreement,
}

/// Why a snapshot is due. `None` if none is.
pub(in crate::rsm) fn snapshot_due(inputs: &SnapshotInputs<'_>) -> Option<SnapshotReason> {
    if inputs.is_under_way || inputs.applied <= inputs.newest_snapshot {
        return None;
    }
    match inputs.shutdown {
        Some(LastSnapshot::Due) => return Some(SnapshotReason::Shutdown),
        Some(LastSnapshot::Unneeded | LastSnapshot::Begun) => return None,
        None => {}
    }

    // Whatever else is due would most likely fail too.
    if inputs.retry_in.is_some_and(|pause| !pause.is_zero()) {
        return None;
    }

    let is_enabled = inputs.log_limit.is_some();
    // The reasons of the requests that the newest snapshot does not meet, and that one taken now would. Those about
    // files (damage or space) hold even if snapshots are turned off.
    let mut requested = inputs.requests.open(inputs.newest_snapshot, inputs.applied);
    if let Some(reason) = requested.find(|reason| is_enabled || reason.is_about_files()) {
        return Some(reason);
    }
    // A follower has refused the newest snapshot, perhaps for a timer whose method it lacks. Some method has timers in
    // that snapshot and none now, so a new one may pass.
    if is_enabled && inputs.is_refused_with_stale_timers {
        return Some(SnapshotReason::RefusedByFollower);
    }

    // Only a checkpoint frees the memory of changed rows, so these hold even if snapshots are turned off.
    if let Some(reason) = inputs.checkpoint_due {
        return Some(reason);
    }
    if inputs.retry_in == Some(Duration::ZERO) {
        return Some(SnapshotReason::Retry);
    }

    if inputs.log_limit.is_some_and(|limit| inputs.log_bytes >= limit) {
        return Some(SnapshotReason::LogSize);
    }
    None
}

/// All that it depends on whether a node keeps its snapshot from before its data began to differ.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::rsm) struct KeepInputs {
    /// The size of the entries after that snapshot, and of the rows that they have changed.
    pub(in crate::rsm) log_bytes: u64,
    pub(in crate::rsm) changed_row_bytes: u64,
    /// Whether a file is damaged, or the disk or the quota needs a snapshot.
    pub(in crate::rsm) are_files_in_need: bool,
    /// Whether this node leads, has no better successor, and needs a checkpoint to go on taking commands.
    pub(in crate::rsm) would_stall_cluster: bool,
}

/// Whether a node takes no snapshot, so that the previous release can still bring the right data back. The service
/// counts for more than that: beyond these bounds, the node must be replaced instead.
pub(in crate::rsm) fn keeps_snapshot(inputs: &KeepInputs) -> bool {
    let is_within_bounds = inputs.log_bytes < KEPT_BYTES_MAX && inputs.changed_row_bytes < KEPT_BYTES_MAX;
    is_within_bounds && !inputs.are_files_in_need && !inputs.would_stall_cluster
}

/// How long no snapshot begins after this many have failed in a row, of which the last one `took` so long.
pub(in crate::rsm) fn retry_pause(failure_count: u32, took: Duration) -> Duration {
    let doublings = failure_count.saturating_sub(1).min(RETRY_DOUBLINGS_MAX);
    (RETRY_PAUSE_FIRST * (1 << doublings)).max(took * RETRY_PAUSE_PER_ATTEMPT)
}

/// The next step of a snapshot that is due. A snapshot makes a state permanent, so it holds only confirmed replies.
/// `needs_successor` is true for a leader whose freeze takes so long that it might lose its leadership meanwhile.
pub(in crate::rsm) fn next_step(replies: CheckState, needs_successor: bool) -> Step {
    if needs_successor {
        return Step::HandOver;
    }
    match replies {
        CheckState::Confirmed => Step::Save,
        CheckState::AwaitingResult(check) => Step::FreezeUntilConfirmed(check),
        CheckState::Unchecked => Step::AwaitCheck,
        CheckState::Disputed => Step::AwaitAgreement,
    }
}

/// What the decision about the snapshot of a stopping node depends on.
#[derive(Clone, Copy, Debug)]
pub(in crate::rsm) struct ShutdownInputs<'a> {
    /// False if snapshots are turned off.
    pub(in crate::rsm) is_enabled: bool,
    pub(in crate::rsm) applied: Index,
    /// The last entry that Raft has delivered as committed. After a start, the replayed state may be ahead of it.
    pub(in crate::rsm) seen: Index,
    pub(in crate::rsm) newest_snapshot: Index,
    pub(in crate::rsm) requests: &'a Requests,
    /// Whether replaying the log at the next start would take noticeably longer than loading a snapshot.
    pub(in crate::rsm) replay_is_slow: bool,
    /// Whether the newest snapshot has timers of a method that has none now. The next release may lack that method.
    pub(in crate::rsm) has_stale_timers: bool,
    pub(in crate::rsm) is_saving: bool,
}

/// Whether a node that stops takes another snapshot first, only finishes the one that it is saving, or needs none.
///
/// A snapshot is useful if a task has requested one, if the next start would replay the log for long, or if the newest
/// has *stale timers*: timers of a method that has none now, and that the next release may therefore lack.
pub(in crate::rsm) fn last_snapshot(inputs: &ShutdownInputs<'_>) -> LastSnapshot {
    // A start replays its log before Raft has delivered it, and that repeats the requests of old entries. They count
    // only once Raft has caught up. Otherwise a node that is stopped right after its start would wait for them in vain.
    let are_requests_current = inputs.applied <= inputs.seen;
    // A request is open if the newest snapshot does not meet it, and one taken now would.
    let is_requested =
        are_requests_current && inputs.requests.open(inputs.newest_snapshot, inputs.applied).next().is_some();
    let is_useful = is_requested || inputs.replay_is_slow || inputs.has_stale_timers;
    if !inputs.is_enabled || !is_useful {
        return LastSnapshot::Unneeded;
    }
    // A snapshot that is being saved is finished instead, since little has come after it.
    if inputs.is_saving { LastSnapshot::Begun } else { LastSnapshot::Due }
}

/// Whether replaying a log of this size takes longer than loading a snapshot, and long enough to matter.
pub(in crate::rsm) fn replay_is_slow(log_bytes: usize, snapshot_bytes: usize) -> bool {
    log_bytes > QUICK_REPLAY_BYTES && log_bytes > snapshot_bytes
}

/// Whether the followers might elect another leader during a freeze. The state may have doubled since the last one.
pub(super) fn freeze_outlasts_leadership(last_freeze: Duration, election_timeout: Duration) -> bool {
    2 * last_freeze >= election_timeout
}

/// Whether the leader should begin a check for the snapshots of its followers, after this much log without one.
pub(in crate::rsm) fn followers_need_check(config: RsmConfig, unchecked_log_bytes: usize) -> bool {
    config.snapshot_log_bytes > 0 && unchecked_log_bytes >= config.snapshot_log_bytes / CHECKS_PER_SNAPSHOT
}

/// How many bytes the next snapshot is expected to write.
#[derive(Clone, Copy, Debug)]
pub(in crate::rsm) enum SnapshotCost {
    /// The whole state.
    Snapshot(usize),
    /// The plain state and the extras. The changed rows must be written in any case.
    Checkpoint(usize),
}

/// The size of the log at which a snapshot is due. `jitter` is a random number from 0 to 1.
///
/// The limit grows with the cost, so that snapshots stay a fixed share of all writes: with a ratio of 4, a state of
/// 100 MiB is saved after 400 MiB of log, less the jitter (Raft dissertation, 5.1.2).
pub(in crate::rsm) fn log_limit(config: RsmConfig, cost: SnapshotCost, jitter: f64) -> usize {
    let limit = match cost {
        SnapshotCost::Snapshot(bytes) => bytes.saturating_mul(config.snapshot_ratio).max(config.snapshot_log_bytes),
        SnapshotCost::Checkpoint(bytes) => {
            // A checkpoint writes little, so it may come sooner.
            let least = config.snapshot_log_bytes.min(CHECKPOINT_BYTES);
            bytes.saturating_mul(config.snapshot_ratio).max(least)
        }
    };
    limit - (limit as f64 * JITTER_PART * jitter) as usize
}

#[cfg(test)]
mod tests {
    use super::SnapshotReason::*;
    use super::*;

    const MIB: usize = 1 << 20;

    fn requests(all: &[(SnapshotReason, Index)]) -> Requests {
        let mut requests = Requests::default();
        all.iter().for_each(|(reason, index)| requests.add(*reason, *index));
        requests
    }

    /// A node at index 20 with a snapshot at 10, and no reason for another.
    fn calm(requests: &Requests) -> SnapshotInputs<'_> {
        SnapshotInputs {
            applied: 20,
            newest_snapshot: 10,
            is_under_way: false,
            shutdown: None,
            requests,
            is_refused_with_stale_timers: false,
            checkpoint_due: None,
            retry_in: None,
            log_bytes: 999,
            log_limit: Some(1_000),
        }
    }

    /// Checks the reason with snapshots on and off, and that nothing is due where no snapshot can be taken.
    fn check(inputs: SnapshotInputs<'_>, enabled: Option<SnapshotReason>, disabled: Option<SnapshotReason>) {
        assert_eq!(snapshot_due(&inputs), enabled, "{inputs:?}");
        assert_eq!(snapshot_due(&SnapshotInputs { log_limit: None, ..inputs }), disabled, "disabled: {inputs:?}");
        for blocked in [
            SnapshotInputs { is_under_way: true, ..inputs },
            SnapshotInputs { newest_snapshot: inputs.applied, ..inputs },
            SnapshotInputs { shutdown: Some(LastSnapshot::Unneeded), ..inputs },
            SnapshotInputs { shutdown: Some(LastSnapshot::Begun), ..inputs },
        ] {
            assert_eq!(snapshot_due(&blocked), None, "{blocked:?}");
        }
    }

    #[test]
    fn a_request_is_open_from_its_entry_until_a_snapshot_contains_that() {
        for (requested, enabled, disabled) in [
            (&[][..], None, None),
            (&[(Repair, 20)], Some(Repair), Some(Repair)),
            (&[(LowDisk, 20)], Some(LowDisk), Some(LowDisk)),
            (&[(Quota, 20)], Some(Quota), Some(Quota)),
            (&[(VersionRaised, 11)], Some(VersionRaised), None),
            (&[(NewState, 11)], Some(NewState), None),
            (&[(RepliesAccepted, 20)], Some(RepliesAccepted), None),
            (&[(Panic, 20)], Some(Panic), None),
            (&[(Repair, 10)], None, None),
            (&[(RepliesAccepted, 21)], None, None),
            (&[(VersionRaised, 15), (LowDisk, 12)], Some(LowDisk), Some(LowDisk)),
        ] {
            check(calm(&requests(requested)), enabled, disabled);
        }
    }

    #[test]
    fn each_measurement_has_its_reason() {
        let none = Requests::default();
        let calm = calm(&none);
        let failed = |ms| SnapshotInputs { retry_in: Some(Duration::from_millis(ms)), log_bytes: 5_000, ..calm };
        let rows = |reason| SnapshotInputs { checkpoint_due: Some(reason), log_bytes: 5_000, ..calm };
        for (inputs, enabled, disabled) in [
            (SnapshotInputs { log_bytes: 1_000, ..calm }, Some(LogSize), None),
            (SnapshotInputs { is_refused_with_stale_timers: true, ..calm }, Some(RefusedByFollower), None),
            (rows(ChangedRows), Some(ChangedRows), Some(ChangedRows)),
            (rows(Freezes), Some(Freezes), Some(Freezes)),
            (rows(RowsNotInBase), Some(RowsNotInBase), Some(RowsNotInBase)),
            (rows(RowsStoredTwice), Some(RowsStoredTwice), Some(RowsStoredTwice)),
            (failed(1), None, None),
            (failed(0), Some(Retry), Some(Retry)),
        ] {
            check(inputs, enabled, disabled);
        }
        assert_eq!(snapshot_due(&SnapshotInputs { shutdown: Some(LastSnapshot::Due), ..calm }), Some(Shutdown));
    }

    #[test]
    fn only_confirmed_replies_are_saved() {
        for (replies, step) in [
            (CheckState::Confirmed, Step::Save),
            (CheckState::AwaitingResult(7), Step::FreezeUntilConfirmed(7)),
            (CheckState::Unchecked, Step::AwaitCheck),
            (CheckState::Disputed, Step::AwaitAgreement),
        ] {
            assert_eq!(next_step(replies, false), step);
            assert_eq!(next_step(replies, true), Step::HandOver);
        }
    }

    #[test]
    fn a_stopping_node_saves_only_what_helps_its_next_start() {
        let met = requests(&[(VersionRaised, 10)]);
        let open = requests(&[(VersionRaised, 11)]);
        let calm = ShutdownInputs {
            is_enabled: true,
            applied: 20,
            seen: 20,
            newest_snapshot: 10,
            requests: &met,
            replay_is_slow: false,
            has_stale_timers: false,
            is_saving: false,
        };
        let slow = ShutdownInputs { replay_is_slow: true, ..calm };
        for (inputs, expected) in [
            (calm, LastSnapshot::Unneeded),
            (ShutdownInputs { is_saving: true, ..calm }, LastSnapshot::Unneeded),
            (slow, LastSnapshot::Due),
            (ShutdownInputs { has_stale_timers: true, ..calm }, LastSnapshot::Due),
            (ShutdownInputs { requests: &open, ..calm }, LastSnapshot::Due),
            (ShutdownInputs { requests: &open, seen: 19, ..calm }, LastSnapshot::Unneeded),
            (ShutdownInputs { is_saving: true, ..slow }, LastSnapshot::Begun),
            (ShutdownInputs { is_enabled: false, ..slow }, LastSnapshot::Unneeded),
        ] {
            assert_eq!(last_snapshot(&inputs), expected, "{inputs:?}");
        }
    }

    #[test]
    fn larger_states_are_saved_less_often() {
        for (cost, snapshot_ratio, latest) in [
            (SnapshotCost::Snapshot(0), 4, 64 * MIB),
            (SnapshotCost::Snapshot(16 * MIB), 4, 64 * MIB),
            (SnapshotCost::Snapshot(100 * MIB), 4, 400 * MIB),
            (SnapshotCost::Snapshot(100 * MIB), 0, 64 * MIB),
            (SnapshotCost::Checkpoint(MIB), 4, 16 * MIB),
            (SnapshotCost::Checkpoint(10 * MIB), 4, 40 * MIB),
        ] {
            let config = RsmConfig { snapshot_ratio, ..RsmConfig::default() };
            assert_eq!(log_limit(config, cost, 0.0), latest, "{cost:?}");
            assert_eq!(log_limit(config, cost, 1.0), latest / 4 * 3, "{cost:?}");
        }
    }

    #[test]
    fn the_thresholds_are_where_the_page_says() {
        for (log, snapshot, is_slow) in [(4 * MIB, 0, false), (4 * MIB + 1, 0, true), (9 * MIB, 9 * MIB, false)] {
            assert_eq!(replay_is_slow(log, snapshot), is_slow, "{log}, {snapshot}");
        }
        for (failures, took_s, pause_s) in [(1, 0, 1), (2, 0, 2), (4, 0, 8), (9, 0, 8), (1, 60, 240)] {
            assert_eq!(retry_pause(failures, Duration::from_secs(took_s)), Duration::from_secs(pause_s));
        }
        for (freeze_ms, outlasts) in [(99, false), (100, true)] {
            let timeout = Duration::from_millis(200);
            assert_eq!(freeze_outlasts_leadership(Duration::from_millis(freeze_ms), timeout), outlasts);
        }
        for (snapshot_log_bytes, unchecked, needs) in [(400, 99, false), (400, 100, true), (0, 100, false)] {
            assert_eq!(followers_need_check(RsmConfig { snapshot_log_bytes, snapshot_ratio: 4 }, unchecked), needs);
        }
    }

    #[test]
    fn a_snapshot_from_before_a_difference_is_kept_within_bounds() {
        let none = KeepInputs::default();
        for (inputs, expected) in [
            (KeepInputs { log_bytes: KEPT_BYTES_MAX - 1, changed_row_bytes: KEPT_BYTES_MAX - 1, ..none }, true),
            (KeepInputs { log_bytes: KEPT_BYTES_MAX, ..none }, false),
            (KeepInputs { changed_row_bytes: KEPT_BYTES_MAX, ..none }, false),
            (KeepInputs { are_files_in_need: true, ..none }, false),
            (KeepInputs { would_stall_cluster: true, ..none }, false),
        ] {
            assert_eq!(keeps_snapshot(&inputs), expected, "{inputs:?}");
        }
    }
}
