//! The archive, in the order of the rules in `docs/internals/archive.md`.

use tokio::time::Instant;

use crate::bugs::archive::ArchiveBug;
use crate::services::raft::Index;

/// A log file counts only if reading it has succeeded. Its name proves nothing.
pub(crate) fn verdict_on_log_file<T: Default, E>(read: Result<T, E>) -> Result<T, E> {
    if ArchiveBug::NamesCount.is_seeded() { Ok(read.unwrap_or_default()) } else { read }
}

/// How far a restore may play to reach the check that covers its target: to the end of the log.
pub(crate) fn proof_may_end_at(target: Index, log_end: Index) -> Index {
    if ArchiveBug::TargetIsNotProven.is_seeded() { target } else { log_end }
}

/// Only the binary that was in force is trusted with calls that it has not compared.
pub(crate) fn is_trusted_without_check(is_in_force: bool) -> bool {
    is_in_force || ArchiveBug::TargetIsNotProven.is_seeded()
}

/// The end of a history is compared with the node's log. Terms repeat once a cluster has gone back to earlier disks.
pub(crate) fn compares_tail() -> bool {
    !ArchiveBug::TailIsNotCompared.is_seeded()
}

/// A backup follows each change of the release, since no one binary may be able to repeat the calls of both.
pub(crate) fn release_needs_backup(last_change: Index, last_backup: Index) -> bool {
    last_change > last_backup && !ArchiveBug::ReleaseChangeIsIgnored.is_seeded()
}

/// Only a read index from after the signal shows that an archiver has all calls before it.
pub(crate) fn covers_signal(asked_at: Instant, signal_at: Instant) -> bool {
    asked_at >= signal_at || ArchiveBug::StopTrustsSource.is_seeded()
}

/// An archiver leaves a node that is unfit, as soon as another one is fit.
pub(crate) fn leaves_source(is_another_fit: bool) -> bool {
    is_another_fit && !ArchiveBug::StaysWithLaggard.is_seeded()
}

/// Other commands delete nothing that the archiver keeps.
pub(crate) fn binding_retention<K>(of_archiver: Option<K>) -> Option<K> {
    if ArchiveBug::RetentionIsIgnored.is_seeded() { None } else { of_archiver }
}

/// The newest history is the obvious one only if no other has later calls. It may have been given up.
pub(crate) fn newest_history_is_meant(has_other_later_calls: bool) -> bool {
    !has_other_later_calls || ArchiveBug::HighestRevisionWins.is_seeded()
}

/// A time names no moment if the date goes back across it. Either reading would be a guess.
pub(crate) fn ambiguity_of_time<T>(reversal: Option<T>) -> Option<T> {
    if ArchiveBug::FirstReadingCounts.is_seeded() { None } else { reversal }
}
