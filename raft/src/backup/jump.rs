//! Where the log of a restored or recovered cluster begins.
//!
//! Revisions are indices of the log, and others remember them as fencing tokens, ids of leases and positions of
//! watches. The old cluster may have gone on for any time, and the same backup may have been restored before. So the
//! new log begins at a number taken from the clock, which runs faster than any log.

use std::time::{Duration, SystemTime};

use crate::rules;
use crate::services::raft::Index;

/// The log of a restored or recovered cluster begins at least this far after the last revision of its data.
pub const REVISION_JUMP_MIN: u64 = 1 << 24;

/// JavaScript represents all integers below this.
const EXACT_INTEGERS_END: u64 = 1 << 53;

/// The clock counts from the beginning of 2026. It reaches [`CLOCK_MAX`] after 69 years.
const CLOCK_START: Duration = Duration::from_secs(1_767_225_600);
const INDICES_PER_US: u128 = 4;
const CLOCK_MAX: u64 = EXACT_INTEGERS_END - (1 << 48);

/// The least jump if the clock is behind the data, as a wrong one is.
const BLIND_JUMP: u64 = 1 << 40;

/// The index of the snapshot with which a new cluster begins, if its data ends at `last`.
pub(super) fn first_index(last: Index, now: SystemTime) -> Index {
    if !rules::revisions_jump() {
        return last + 1;
    }
    let passed = now.duration_since(SystemTime::UNIX_EPOCH + CLOCK_START).unwrap_or_default();
    let clock = u64::try_from(passed.as_micros() * INDICES_PER_US).map_or(CLOCK_MAX, |clock| clock.min(CLOCK_MAX));
    if clock > last { clock + REVISION_JUMP_MIN } else { last.saturating_add(BLIND_JUMP + clock % BLIND_JUMP) }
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
        let (mut now, mut first, mut backups) = (30_000_000, 0, vec![0]);
        for _ in 0..1_000 {
            let lived = random.u64(10..1_000_000);
            let reached = first + lived * ENTRIES_PER_S;
            backups.push(random.u64(first..=reached));
            now += lived;
            let backup = backups[random.usize(..backups.len())];
            first = first_index(backup, at(now));
            assert!(first > reached && first >= backup + REVISION_JUMP_MIN && first < EXACT_INTEGERS_END);
        }
    }

    #[test]
    fn a_wrong_clock_still_jumps_and_stays_within_exact_integers() {
        for now in [SystemTime::UNIX_EPOCH, at(0), at(500 * 365 * 86_400)] {
            assert!((7 + BLIND_JUMP..EXACT_INTEGERS_END).contains(&first_index(7, now)), "{now:?}");
        }
    }
}
