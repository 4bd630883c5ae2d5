//! Whether the stories and the tests of the paper's rules would find a bug.

use super::super::Bug::{self, *};
use super::super::scripts;
use super::super::seeded::seed;
use super::changes::*;
use super::commit::*;
use super::election::*;
use super::random::*;
use super::replication::*;
use super::snapshot::*;
use super::timers::*;
use super::voters::*;

/// The test that fails with a bug, and a story whose trace changes with it.
fn found_by(bug: Bug) -> (fn(), Option<&'static str>) {
    match bug {
        CommitOldTermByCounting => (a_leader_commits_what_a_majority_has_of_its_term, Some("figure_8_d")),
        CountSelfBeforeDurable => (a_leader_counts_itself_once_it_has_written, Some("durable_appends")),
        MatchFromNext => (a_leader_relies_on_acknowledgements, Some("window")),
        BelieveOldReplies => (only_replies_of_this_term_count, None),
        AnswerVoteBeforeDurable => (a_vote_is_written_before_it_is_revealed, Some("vote_is_durable")),
        AnswerAppendBeforeDurable | AnswerHeartbeatBeforeDurable => {
            (entries_are_written_before_they_are_acknowledged, Some("durable_appends"))
        }
        VoteTwice => (one_vote_is_given_in_a_term, Some("tie")),
        ForgetVote => (a_vote_is_written_before_it_is_revealed, Some("vote_is_durable")),
        KeepVoteInNewTerm => (one_vote_is_given_in_a_term, None),
        CompareLogsByLength | CompareLogsByTerm => (a_candidate_needs_an_up_to_date_log, None),
        TruncateWithoutConflict => (only_what_contradicts_the_leader_is_removed, Some("late_append")),
        CommitByLastIndex => (a_follower_commits_what_the_leader_vouches_for, Some("commit_vouched")),
        HeartbeatSkipsPrevCheck => (entries_are_taken_where_the_one_before_them_is, None),
        SkipPrevTermCheck => (entries_are_taken_where_the_one_before_them_is, Some("conflict")),
        ReadWithoutQuorum => (a_read_is_confirmed_by_a_majority_after_it, Some("read_deposed")),
        ReadBeforeOwnCommit => (a_read_waits_until_the_leader_knows_what_is_committed, Some("read_new_leader")),
        ReadConfirmedByOldRound => (a_read_is_confirmed_by_a_majority_after_it, Some("read")),
        InstallOldSnapshot => (an_older_snapshot_changes_nothing, Some("snapshot_keeps")),
        DropSuffixOnInstall => (a_snapshot_takes_the_place_of_what_it_covers, Some("snapshot_keeps")),
        KeepSuffixOnInstall => (a_snapshot_takes_the_place_of_what_it_covers, Some("snapshot_drops")),
        AnswerInstallBeforeDurable => (a_snapshot_is_written_before_it_is_reported, Some("snapshot_drops")),
        NoBlankEntry => (a_new_leader_adds_an_entry_where_it_is_needed, Some("blank")),
        RestartTimerOnAnyVoteRequest => (only_the_leader_and_a_given_vote_restart_the_election_timer, None),
        NoStickiness => (a_live_leader_is_not_replaced, Some("pre_vote")),
        NoCheckQuorum => (a_leader_without_a_majority_steps_down, Some("step_down")),
        NoRetry => (a_leader_repeats_what_fails, Some("retries")),
        LatePieceRestarts => (a_late_piece_of_an_older_snapshot_changes_nothing, None),
        SnapshotAheadOfDisk => (a_snapshot_is_named_once_its_own_disk_has_it, None),
        LearnersCount | CountOnlyNewMajority => (both_majorities_commit, None),
        LeaveJointBeforeCommit | NeverLeaveJoint => (a_joint_configuration_is_left_once_it_is_committed, Some("grow")),
        ChangeWithoutOwnTerm => (a_change_waits_for_an_entry_of_the_leaders_own_term, Some("undecided_addition")),
        SecondChangeDuringFirst => (a_second_change_is_refused_while_one_is_in_progress, Some("replace_wiped")),
        CampaignOnUncommittedMembership => (a_node_campaigns_only_as_the_voter_that_is_named, Some("replayed_history")),
        UseCommittedMembership => (both_majorities_elect, Some("grow")),
        RejoinKeepsVoter => (a_rejoin_changes_voters_in_two_steps, Some("replace_wiped")),
        ForgetMembershipOnTruncate => (a_membership_counts_from_when_it_is_in_the_log, None),
        SnapshotWithNewestMembership => (a_snapshot_names_the_membership_after_its_last_entry, None),
        AcceptOtherIncarnation => (a_stranger_is_refused, Some("replace_wiped")),
        AcceptOtherCluster => (a_stranger_is_refused, Some("other_cluster")),
        RemovedLeaderStays => (a_removed_leader_stops, Some("leader_leaves")),
    }
}

fn fails(rule: fn()) -> bool {
    std::panic::catch_unwind(rule).is_err()
}

#[test]
fn every_bug_is_found() {
    for bug in Bug::ALL.into_iter().chain(Bug::MEMBERSHIP) {
        let (rule, story) = found_by(bug);
        seed(None);
        assert!(!fails(rule) && story.is_none_or(scripts::holds), "without a bug all is well");
        seed(Some(bug));
        assert!(fails(rule), "{bug:?} breaks no rule");
        assert!(!story.is_some_and(scripts::holds), "{bug:?} changes no story");
    }
}

/// The tests with random schedules find the bugs that break safety.
#[test]
fn random_schedules_find_unsafe_bugs() {
    let following = [
        AnswerAppendBeforeDurable,
        AnswerHeartbeatBeforeDurable,
        TruncateWithoutConflict,
        CommitByLastIndex,
        HeartbeatSkipsPrevCheck,
        SkipPrevTermCheck,
        InstallOldSnapshot,
        DropSuffixOnInstall,
        KeepSuffixOnInstall,
    ];
    for bug in following {
        seed(Some(bug));
        assert!(fails(a_follower_keeps_what_it_has_acknowledged), "{bug:?}");
    }
    for bug in [CountSelfBeforeDurable, MatchFromNext, AnswerAppendBeforeDurable, SkipPrevTermCheck] {
        seed(Some(bug));
        assert!(fails(a_leader_commits_what_a_majority_has_written), "{bug:?}");
    }
}
