//! Rules that state machines and their clients follow. Each holds unless a test has seeded the bug that breaks it.

use crate::bugs::effects::{self, EffectBug};
use crate::bugs::health::{self, HealthBug};
use crate::bugs::keys::{self, KeyBug};
use crate::bugs::tables::{self, TableBug};
use crate::bugs::versions::{self, VersionBug};
use crate::bugs::{RsmBug, has};

/// Whether the ids of entries are drawn from all 64 bits. A reply finds its caller by that id.
pub(crate) fn entry_ids_are_unique() -> bool {
    !has(RsmBug::IdsCollide)
}

/// Whether a deposed leader admits that waiting commands may take effect. The next leader may commit them.
pub(crate) fn deposed_leader_is_uncertain() -> bool {
    !has(RsmBug::DeposedMeansNever)
}

/// Whether a leader asks a majority before it answers a read. It may have been deposed without knowing it.
pub(crate) fn confirms_leadership_for_reads() -> bool {
    !has(RsmBug::ReadWithoutAsking)
}

/// Whether a read waits until its index is applied. The state may lack acknowledged commands before that.
pub(crate) fn reads_wait_for_apply() -> bool {
    !has(RsmBug::ReadTooEarly)
}

/// Whether a repeated command gets the stored reply instead of running again.
pub(crate) fn runs_each_ticket_once() -> bool {
    !has(RsmBug::TicketRunsTwice)
}

/// Whether a snapshot includes the sessions. A node that restores it must still recognize repeated commands.
pub(crate) fn snapshots_include_sessions() -> bool {
    !has(RsmBug::SnapshotWithoutSessions)
}

/// Whether a node repeats a call that may have been executed only with a ticket or a key.
pub(crate) fn forwards_uncertain_calls_once() -> bool {
    !has(RsmBug::PassOnAgain)
}

/// Whether all copies of a command have the same ticket, which is how nodes recognize them.
pub(crate) fn retries_with_same_ticket() -> bool {
    !has(RsmBug::TicketPerTry)
}

/// Whether each command gets a new number. Otherwise it would count as a copy of the previous one.
pub(crate) fn numbers_each_command() -> bool {
    !has(RsmBug::TicketUsedAgain)
}

/// Whether a command is refused while a voter does not know it. Ignoring it would make the states differ.
pub(crate) fn refuses_unknown_commands() -> bool {
    !has(RsmBug::UnknownCommandIgnored)
}

/// Whether a version is raised only once all members know it. The others would stop at its entry.
pub(crate) fn raises_once_all_know() -> bool {
    !versions::has(VersionBug::RaiseWithoutAsking)
}

/// Whether commands run by the version in the log. A new program also runs old entries.
pub(crate) fn runs_by_the_logs_version() -> bool {
    !versions::has(VersionBug::ProgramVersionApplies)
}

/// Whether the entry that raises a version runs the upgrade method.
pub(crate) fn upgrades_the_state() -> bool {
    !versions::has(VersionBug::UpgradeLeftOut)
}

/// Whether a snapshot includes the versions. A node that restores it must go on by the same rules.
pub(crate) fn snapshots_include_versions() -> bool {
    !versions::has(VersionBug::SnapshotForgetsVersions)
}

/// Whether a node rebuilds its state after a panic, which may have left it half changed.
pub(crate) fn rebuilds_after_a_panic() -> bool {
    !versions::has(VersionBug::PanicWithoutRebuild)
}

/// Whether a node that cannot vouch for its state ends its streams. Their callers would otherwise never move on.
pub(crate) fn ends_outdated_streams() -> bool {
    !health::has(HealthBug::OutdatedStreamsGoOn)
}

/// Whether the revisions of a restored cluster begin far ahead. Others remember those of the old one as tokens.
pub(crate) fn revisions_jump() -> bool {
    !health::has(HealthBug::RevisionsGoOn)
}

/// Whether a log that is broken before its end counts as damaged. What follows that place was acknowledged.
pub(crate) fn tells_damage_from_torn_writes() -> bool {
    !health::has(HealthBug::DamageCutsTheLog)
}

/// Whether a running node replaces the damaged files that it finds. Its next start would need the others.
pub(crate) fn repairs_damage() -> bool {
    !health::has(HealthBug::DamageStays)
}

/// Whether a timer is removed when it runs.
pub(crate) fn runs_each_timer_once() -> bool {
    !effects::has(EffectBug::TimerRunsTwice)
}

/// Whether an entry runs a timer only if that is due. The one for which it was written may have been cancelled.
pub(crate) fn runs_only_due_timers() -> bool {
    !effects::has(EffectBug::TimerRunsEarly)
}

/// Whether the leader of a term also runs the timers that were set in earlier terms.
pub(crate) fn leaders_run_timers(term: u64) -> bool {
    !effects::has(EffectBug::TimerNeverRuns) || term <= 1
}

/// Whether a snapshot includes the timers. The entries that have set them are gone with it.
pub(crate) fn snapshots_include_timers() -> bool {
    !effects::has(EffectBug::SnapshotForgetsTimers)
}

/// Whether a node takes the events from a snapshot. Subscribers of other nodes may continue here.
pub(crate) fn snapshots_include_events() -> bool {
    !effects::has(EffectBug::EventsAreLost)
}

/// Whether a stream continues after the revision that its subscriber names.
pub(crate) fn resumes_after_the_position() -> bool {
    !effects::has(EffectBug::EventIsRepeated)
}

/// Whether the header with the name of a caller counts only if a node has sent it.
pub(crate) fn only_nodes_name_callers() -> bool {
    !effects::has(EffectBug::CallerIsForged)
}

/// Whether the base gets only the changes of its checkpoint. A start applies the later entries again.
pub(crate) fn flushes_only_confirmed_changes() -> bool {
    !tables::has(TableBug::UnconfirmedChangeInBase)
}

/// Whether a checkpoint holds the changed rows. A crash may come before the base has them.
pub(crate) fn checkpoints_before_the_log_is_cut() -> bool {
    !tables::has(TableBug::LogCutBeforeCheckpoint)
}

/// Whether removals reach the base. The changes that hide its rows are dropped then.
pub(crate) fn bases_forget_removed_rows() -> bool {
    !tables::has(TableBug::RemovedRowReturns)
}

/// Whether a snapshot includes the idempotency keys. The entries that have brought them are gone with it.
pub(crate) fn snapshots_include_keys() -> bool {
    !keys::has(KeyBug::SnapshotForgetsKeys)
}

/// Whether keys expire by log time. Nodes apply an entry at different times, and must agree on what it does.
pub(crate) fn keys_expire_by_log_time() -> bool {
    !keys::has(KeyBug::KeysExpireByNodeClock)
}

/// Whether each caller has keys of its own. It would get the replies of others otherwise.
pub(crate) fn keys_belong_to_callers() -> bool {
    !keys::has(KeyBug::CallersShareKeys)
}
