//! A row for each limit of the policy of space.

use super::*;

const SEGMENT: u64 = 8_000;

fn limits(quota: Option<u64>, room: Option<u64>) -> SpaceLimits {
    SpaceLimits { quota, room, freeing_room: None }
}

/// A lone node whose state has exactly 10,000 bytes, and that has no limits.
fn unlimited() -> SpaceMeasurement {
    SpaceMeasurement {
        size: StateSize::new(PlainSize::Estimated(10_000), OtherSizes::default()),
        usage: Usage::default(),
        segment_bytes: SEGMENT,
        own: SpaceLimits::default(),
        others: SpaceLimits::default(),
        waiting_bytes: 0,
        demand: None,
    }
}

fn demand(bytes: u64, seconds: u64) -> Option<Demand> {
    Some(Demand { bytes, age: Duration::from_secs(seconds) })
}

#[test]
fn the_size_of_a_state_is_a_range_unless_it_is_estimated() {
    let saved = PlainSize::Saved { bytes: 100, unsaved_log_bytes: 60 };
    let none = OtherSizes::default();
    for (plain, others, least, most, on_disk) in [
        (PlainSize::Estimated(100), none, 100, 100, 125),
        (saved, none, 100, 160, 200),
        (saved, OtherSizes { rows: 1_000, compaction_reserve: 1_125, ..none }, 1_100, 1_160, 1_325),
        (saved, OtherSizes { replies: 30, events: 10, ..none }, 100, 160, 250),
        (saved, OtherSizes { keys: 40, ..none }, 100, 160, 250),
    ] {
        let size = StateSize::new(plain, others);
        let replies = others.replies;
        let total = SizeRange { least, most };
        let compaction_reserve = others.compaction_reserve;
        assert_eq!(size, StateSize { plain: 100, total, replies, on_disk, compaction_reserve });
    }
}

#[test]
fn the_room_leaves_space_for_a_snapshot_and_a_segment() {
    for (free, room) in [(30_000, 7_500), (22_500, 0), (1, 0)] {
        assert_eq!(disk_room(free, &unlimited().size, SEGMENT), room);
    }
}

#[test]
fn marked_commands_leave_a_snapshot_and_half_of_the_rest_to_deleting() {
    // A snapshot needs 12,500 bytes, a segment 10,000, and a compaction 30,000.
    let others = OtherSizes { compaction_reserve: 30_000, ..OtherSizes::default() };
    let size = StateSize::new(PlainSize::Estimated(10_000), others);
    for (free, room, marked) in [(60_000, 7_500, 27_500), (52_500, 0, 20_000), (32_501, 0, 1), (32_500, 0, 0)] {
        assert_eq!((disk_room(free, &size, SEGMENT), freeing_room(free, &size, SEGMENT)), (room, marked), "{free}");
    }
    for (own, others, budget) in [(Some(900), None, 450), (Some(900), Some(0), 0), (None, None, u64::MAX / 2)] {
        let [own, others] = [own, others].map(|freeing_room| SpaceLimits { freeing_room, ..limits(Some(1), Some(0)) });
        assert_eq!(grant(&SpaceMeasurement { own, others, ..unlimited() }).marked_budget, budget);
    }
}

#[test]
fn a_full_node_misses_the_room_for_all_that_it_has_yet_to_write() {
    for (free, old_log_bytes, unwritten, missing) in [(0, 0, 0, 38_500), (500, 8_000, 4_000, 50_000), (38_500, 0, 0, 0)]
    {
        let usage = Usage { free_bytes: Some(free), old_log_bytes, ..Usage::default() };
        assert_eq!(missing_bytes(&SpaceMeasurement { usage, ..unlimited() }, unwritten), missing);
    }
}

#[test]
fn a_node_that_receives_a_snapshot_misses_the_room_for_the_state_of_the_leader() {
    let log_bytes = 4 * unlimited().segment_bytes;
    for (free, missing) in [(Some(0), Some(5_700)), (Some(3_199), Some(2_501)), (Some(3_200), None), (None, None)] {
        let usage = Usage { free_bytes: free.map(|free| free + log_bytes), ..Usage::default() };
        assert_eq!(missing_for_snapshot(&SpaceMeasurement { usage, ..unlimited() }, 1_600), missing, "{free:?}");
    }
}

#[test]
fn a_follower_that_is_behind_misses_the_room_to_grow_to_the_state_of_the_leader() {
    let size = StateSize::new(PlainSize::Estimated(1_000), OtherSizes::default());
    assert_eq!([900, 1_000, 1_400].map(|leader_bytes| missing_for_growth(&size, leader_bytes)), [0, 0, 900]);
}

#[test]
fn the_reserve_goes_to_a_snapshot_that_fits_into_it_and_frees_more() {
    for (case, room, plain, saved, removed_rows, is_spent) in [
        ("rows were deleted", 0, 100, 100, 9_000, true),
        ("the plain state has shrunk", 0, 100, 9_000, 0, true),
        ("too little was deleted", 0, 100, 100, 7_000, false),
        ("the snapshot would not fit", 0, 7_000, 90_000, 0, false),
        ("it fails for another reason", 1, 100, 100, 9_000, false),
    ] {
        let measurement = SpaceMeasurement {
            size: StateSize::new(PlainSize::Estimated(plain), OtherSizes::default()),
            usage: Usage { free_bytes: Some(0), snapshot_bytes: saved, ..Usage::default() },
            own: limits(None, Some(room)),
            ..unlimited()
        };
        assert_eq!(should_spend_reserve(&measurement, removed_rows), is_spent, "{case}");
    }
}

#[test]
fn a_quorum_needs_room_but_not_every_voter() {
    for (rooms, voters, expected) in [
        (vec![], 1, None),
        (vec![10, 90], 3, Some(90)),
        (vec![20, 90, 10, 70], 5, Some(70)),
        (vec![20], 5, Some(20)),
        (vec![], 3, None),
    ] {
        assert_eq!(quorum_room(rooms.clone(), voters), expected, "{rooms:?} of {voters}");
    }
}

#[test]
fn the_lowest_limit_gives_the_budget_and_is_named() {
    let none = SpaceLimits::default();
    let SpaceMeasurement { size, usage, segment_bytes, .. } = unlimited();
    let disk = Obstacle::Disk { free: usage.free_bytes.unwrap_or(0), needed: needed_disk(&size, segment_bytes) };
    let other_disks = Obstacle::OtherDisks { budget: 2_000 };
    for (own, others, budget, granted, obstacle) in [
        (limits(Some(50_000), None), none, 40_000, 10_000, Obstacle::CommandTooLarge { budget: 40_000 }),
        (limits(Some(12_500), None), none, 2_500, 625, Obstacle::CommandTooLarge { budget: 2_500 }),
        (limits(Some(12_400), None), none, 2_400, 600, Obstacle::Quota(12_400)),
        (limits(Some(50_000), None), limits(Some(9_000), None), 0, 0, Obstacle::Quota(9_000)),
        (limits(None, Some(4_000)), none, 2_000, 2_000, disk),
        (limits(Some(50_000), Some(90_000)), limits(None, Some(4_000)), 2_000, 2_000, other_disks),
        (limits(Some(11_000), Some(2_000)), none, 1_000, 250, Obstacle::Quota(11_000)),
    ] {
        let grant = grant(&SpaceMeasurement { own, others, ..unlimited() });
        assert_eq!((grant.budget, grant.granted, grant.obstacle), (budget, granted, obstacle), "{own:?}, {others:?}");
    }
}

#[test]
fn a_waiting_command_is_granted_up_to_the_whole_budget() {
    for (waiting_bytes, granted) in [(9_000, 10_000), (30_000, 30_000), (50_000, 40_000)] {
        let measurement = SpaceMeasurement { own: limits(Some(50_000), None), waiting_bytes, ..unlimited() };
        assert_eq!(grant(&measurement).granted, granted);
    }
}

#[test]
fn a_node_is_full_only_if_little_is_left_and_commands_do_not_fit() {
    for (quota, demand, refuses_demand, is_full) in [
        (11_000, None, false, false),
        (11_000, demand(1_000, 0), false, false),
        (11_000, demand(1_001, 29), true, true),
        (11_000, demand(1_001, 30), false, false),
        (10_128, None, false, false),
        (10_127, None, false, true),
        (50_000, demand(40_001, 0), true, false),
    ] {
        let grant = grant(&SpaceMeasurement { own: limits(Some(quota), None), demand, ..unlimited() });
        assert_eq!((grant.refuses_demand, grant.is_full), (refuses_demand, is_full), "{quota}, {demand:?}");
    }
}

#[test]
fn a_pending_snapshot_delays_the_report_of_a_full_node_and_does_not_end_it() {
    for (is_full, is_snapshot_pending, was_reported, expected) in [
        (true, false, false, true),
        (true, true, false, false),
        (true, true, true, true),
        (false, true, true, false),
        (false, false, true, false),
    ] {
        let fullness = Fullness { is_full, is_snapshot_pending, was_reported };
        assert_eq!(fullness.is_reported(), expected, "{fullness:?}");
    }
}

#[test]
fn a_snapshot_gains_the_old_files_on_a_low_disk_and_the_uncertainty_at_the_quota() {
    use SnapshotReason::{LowDisk, Quota};
    // This takes 12,500 bytes on the disk.
    let size = StateSize::new(PlainSize::Saved { bytes: 7_000, unsaved_log_bytes: 3_000 }, OtherSizes::default());
    for (room, old_log_bytes, snapshot_bytes, demand, gain, reason) in [
        (8_001, 8_000, 0, None, 0, Quota),
        (8_000, 8_000, 0, None, 8_000, LowDisk),
        (8_000, 0, 20_500, None, 8_000, LowDisk),
        (90_000, 0, 0, demand(500, 0), 3_000, Quota),
        (8_000, 8_000, 0, demand(500, 0), 11_000, LowDisk),
    ] {
        let usage = Usage { old_log_bytes, snapshot_bytes, ..Usage::default() };
        let grant =
            grant(&SpaceMeasurement { size, usage, own: limits(Some(10_200), Some(room)), demand, ..unlimited() });
        assert_eq!((grant.snapshot_gain, grant.snapshot_reason()), (gain, reason), "{room}, {usage:?}");
    }
}

#[test]
fn stored_replies_expire_sooner_once_they_exceed_the_budget() {
    for (quota, replies, expected) in
        [(15_000, 5_000, false), (15_000, 5_001, true), (1, 1_000, false), (1, 1_001, true)]
    {
        let size = StateSize::new(PlainSize::Estimated(10_000), OtherSizes { replies, ..OtherSizes::default() });
        let grant = grant(&SpaceMeasurement { size, own: limits(Some(quota), None), ..unlimited() });
        assert_eq!(grant.is_filled_by_replies, expected, "{quota}, {replies}");
    }
}

#[test]
fn early_snapshots_pause_unless_they_gain_much() {
    // Its pause is 9 s, and a sixteenth of it is 10 MiB.
    let plain_bytes = 160 << 20;
    let last = |seconds, is_met| Some(LastRequest { age: Duration::from_secs(seconds), is_met });
    for (gain, has_new_entries, last_snapshot_failed, last_request, request, is_pending) in [
        (0, true, false, None, false, false),
        (1, true, false, None, true, true),
        (1, false, false, None, false, false),
        (10 << 20, true, false, last(8, true), false, false),
        (11 << 20, true, false, last(8, true), true, true),
        (1, true, false, last(9, true), true, true),
        (1, true, false, last(29, false), false, true),
        (1, true, false, last(30, false), true, true),
        (11 << 20, true, true, last(8, false), false, false),
        (1, true, true, last(9, false), true, false),
    ] {
        let inputs = EarlySnapshotInputs { gain, plain_bytes, has_new_entries, last_snapshot_failed, last_request };
        assert_eq!(early_snapshot(&inputs), EarlySnapshot { request, is_pending }, "{inputs:?}");
    }
}

#[test]
fn nobody_is_told_to_delete_data_if_timers_and_tasks_fill_the_quota() {
    let disk = Obstacle::Disk { free: 0, needed: 9 };
    for (obstacle, timer_bytes, advises_deleting) in
        [(Obstacle::Quota(9), 4, true), (Obstacle::Quota(9), 6, false), (disk, 6, true)]
    {
        let message = obstacle.with_cause(5, timer_bytes).message();
        assert_eq!(message.contains("delete data"), advises_deleting, "{message}");
    }
}
