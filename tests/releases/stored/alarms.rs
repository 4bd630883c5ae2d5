//! Logs that need a rule which has changed since. Each has its case only in the log, and then a consistency check.
//!
//! `freeze_stored.py` has written them, and has checked that the release followed the old rule.

mod service;

use self::service::{AlarmsReplica, Clock};
use super::{caught_up, config, serve, stored, unpack};
use crate::common::wait::promised;
use crate::recorded::Contents;

/// Today's rule would keep it as failed.
#[tokio::test]
async fn a_timer_that_has_panicked_under_rsm_3_is_dropped() {
    replay("d3403db9", "panicked-timer").await;
}

/// Today's rule would drop it, and it would never ring.
#[tokio::test]
async fn a_timer_whose_entry_was_skipped_under_rsm_3_runs_at_the_next_entry() {
    replay("d3403db9", "skipped-timer").await;
}

/// Today's rule would let it ring last.
#[tokio::test]
async fn a_timer_that_was_backdated_under_rsm_4_runs_before_those_that_are_due() {
    replay("b6070811", "backdated-timer").await;
}

/// Today's rule would give it `None`.
#[tokio::test]
async fn a_timer_that_was_set_with_none_under_rsm_4_gets_the_default() {
    replay("b6070811", "timer-with-none").await;
}

/// Today's rule would leave the key unused, and the retry would share the cents once more.
#[tokio::test]
async fn a_command_that_was_refused_under_rsm_4_has_used_up_its_key() {
    replay("b6070811", "refused-key").await;
}

/// Today's fingerprint leaves out the field, so by that alone the retry would be another command with the same key.
#[tokio::test]
async fn a_retry_with_an_ignored_field_matches_a_key_of_rsm_4() {
    replay("b6070811", "ignored-field").await;
}

/// Opens a data directory, and expects the replies of the release. No case leaves a timer.
async fn replay(release: &str, name: &str) {
    let data = unpack(&stored(release), name).await;
    let replica = AlarmsReplica::open(&config("alarms", &data.path().join("1")), Clock::default()).unwrap();
    caught_up(&replica).await;
    let timers = replica.node().rsm().versions().timers;
    promised!(timers.iter().all(|timers| timers.pending == 0 && timers.failed == 0), "timers are left: {timers:?}");

    let url = serve(replica.server()).await;
    Contents::read(&stored(release), name).repeat(&url).await;
    replica.stop().await;
}
