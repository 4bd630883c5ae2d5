//! Where the log of a restored or recovered cluster begins.
//!
//! Revisions are indices of the log, and others remember them as fencing tokens, ids of leases and positions of
//! watches. The old cluster may have gone on for any time, and the same backup may have been restored before. So the
//! new log begins at a number taken from the clock, which runs faster than any log.
//!
//! Invariant: revisions only grow, also across restores.

use std::time::{Duration, SystemTime};

use crate::platform;
use crate::rules;
use crate::services::raft::Index;

/// The log of a restored or recovered cluster begins at least this far after the last revision of its data.
pub const REVISION_JUMP_MIN: u64 = 1 << 24;

/// JavaScript represents all integers below this.
const EXACT_INTEGERS_END: u64 = 1 << 53;

/// The clock counts from the beginning of 2026. It reaches [`CLOCK_MAX`] after 69 years.
const CLOCK_START: Duration = Duration::from_secs(1_767_225_600);
/// The clock stays ahead of any log that grows by fewer than 4 million entries a second.
const INDICES_PER_US: u64 = 4;
/// This leaves 2^48 indices for a log before JavaScript would round them.
const CLOCK_MAX: u64 = EXACT_INTEGERS_END - (1 << 48);

/// The least jump if the clock is behind the data, as a wrong one is.
const BLIND_JUMP: u64 = 1 << 40;

/// The longest wait for the clock to reach the first index. A clock that is further behind is taken to be wrong.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The index of the snapshot with which a new cluster begins, if its data ends at `last`. If that data is only seconds
/// old, this blocks until the clock has reached the index, so that any later restore begins above it.
pub(super) fn claim_first_index(last: Index) -> Index {
    let (first, wait) = rules::health::begin_after_restore(last, first_index(last, platform::now()));
    if !platform::is_simulated() {
        std::thread::sleep(wait);
    }
    first
}

/// The first index of a new cluster whose data ends at `last`, and how long to wait until the clock has reached it.
///
/// The index is the time since the start of 2026, at 4 indices a microsecond, but at least `REVISION_JUMP_MIN` above
/// `last`. A clock that is before 2026, or more than `WAIT_MAX` behind that index, is taken to be wrong. Then the index
/// is one to two times `BLIND_JUMP` above `last`, and there is no wait.
fn first_index(last: Index, now: SystemTime) -> (Index, Duration) {
    let passed = now.duration_since(SystemTime::UNIX_EPOCH + CLOCK_START).unwrap_or_default();
    let passed_us = u64::try_from(passed.as_micros()).unwrap_or(u64::MAX);
    let clock = passed_us.saturating_mul(INDICES_PER_US).min(CLOCK_MAX);
    let first = clock.max(last.saturating_add(REVISION_JUMP_MIN));
    // If the data is as new as the clock, this is 2^24 indices at 4 a microsecond, or 4.2 s.
    let wait = Duration::from_micros((first - clock).div_ceil(INDICES_PER_US));
    let is_clock_plausible = clock > 0 && wait <= WAIT_MAX;
    if is_clock_plausible {
        return (first, wait);
    }
    // Even a wrong clock advances, so its remainder separates two restores of the same backup.
    (last.saturating_add(BLIND_JUMP + clock % BLIND_JUMP), Duration::ZERO)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + CLOCK_START + Duration::from_secs(seconds)
    }

    #[test]
    fn each_restore_begins_above_all_that_earlier_clusters_can_have_reached() {
        const ENTRIES_PER_S: u64 = 2_000_000;
        let mut random = fastrand::Rng::with_seed(1);
        let mut now = 30_000_000;
        let mut first = 0;
        let mut backups = vec![0];
        for _ in 0..1_000 {
            let lived = if random.bool() { random.u64(1..4) } else { random.u64(1..1_000_000) };
            let reached = first + lived * ENTRIES_PER_S;
            backups.push(random.u64(first..=reached));
            now += lived;
            let backup = backups[if random.bool() { backups.len() - 1 } else { random.usize(..backups.len()) }];
            let wait;
            (first, wait) = first_index(backup, at(now));
            now += wait.as_secs_f64().ceil() as u64;
            assert!(first > reached && first >= backup + REVISION_JUMP_MIN && first < EXACT_INTEGERS_END);
        }
    }

    #[test]
    fn a_wrong_clock_still_jumps_and_stays_within_exact_integers() {
        for now in [SystemTime::UNIX_EPOCH, at(0), at(500 * 365 * 86_400)] {
            assert!((7 + BLIND_JUMP..EXACT_INTEGERS_END).contains(&first_index(7, now).0), "{now:?}");
        }
    }
}
