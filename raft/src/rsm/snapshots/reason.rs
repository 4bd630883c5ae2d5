//! Why a node takes a snapshot, and which of the reasons tasks have asked for.
#![deny(clippy::disallowed_methods, clippy::disallowed_types, clippy::wildcard_enum_match_arm)]

use std::collections::BTreeMap;

use crate::services::raft::Index;

/// Why a snapshot is due. The log line and a metric name it. If several reasons hold, the first one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::rsm) enum SnapshotReason {
    /// The node stops. Its next start is quicker with a snapshot, and may be one of another release.
    Shutdown,
    /// A file is damaged. A newer snapshot replaces all files before it.
    Repair,
    /// A snapshot frees at least as much of the disk as is left.
    LowDisk,
    /// Commands are refused by a guess of the state's size. A snapshot measures it.
    Quota,
    /// An entry has raised a version. A later binary may lack the rules of the old one.
    VersionRaised,
    /// The log does not hold the initial state of a service. A later binary may begin with another one.
    NewState,
    /// An operator has accepted changed replies for this start. The next start must not meet their entries.
    RepliesAccepted,
    /// The state was rebuilt after a panic. The next rebuild is quicker with a shorter log.
    Panic,
    /// A follower has refused the newest snapshot. Its binary may lack the method of a timer that has run since.
    RefusedByFollower,
    /// Changed rows take memory until a checkpoint.
    ChangedRows,
    /// Each freeze, as for a backup, has added a layer that reads of rows must pass.
    Freezes,
    /// A new cluster or a restore has rows in memory that belong into the base.
    RowsNotInBase,
    /// The first checkpoint holds all rows, and so does the base. The next checkpoint frees that disk.
    RowsStoredTwice,
    /// The last snapshot, or its flush, has failed.
    Retry,
    /// The log has reached its limit.
    LogSize,
}

impl SnapshotReason {
    /// The name in the log and in the metric.
    pub(in crate::rsm) fn name(self) -> &'static str {
        match self {
            Self::Shutdown => "shutdown",
            Self::Repair => "repair",
            Self::LowDisk => "low_disk",
            Self::Quota => "quota",
            Self::VersionRaised => "version_raised",
            Self::NewState => "new_state",
            Self::RepliesAccepted => "replies_accepted",
            Self::Panic => "panic",
            Self::RefusedByFollower => "refused_by_follower",
            Self::ChangedRows => "changed_rows",
            Self::Freezes => "freezes",
            Self::RowsNotInBase => "rows_not_in_base",
            Self::RowsStoredTwice => "rows_stored_twice",
            Self::Retry => "retry",
            Self::LogSize => "log_size",
        }
    }

    /// Whether a request is about the files of the node. It then holds even if an operator has turned snapshots off.
    pub(super) fn is_about_files(self) -> bool {
        matches!(self, Self::Repair | Self::LowDisk | Self::Quota)
    }

    /// Whether the entries up to a request must leave the log, even if a follower that is behind still lacks them.
    /// Their files must go, or a later binary may be unable to apply them.
    fn makes_entries_obsolete(self) -> bool {
        self.is_about_files() || matches!(self, Self::VersionRaised | Self::NewState)
    }
}

/// The highest index that was requested for each reason. Any snapshot that contains this index meets the request.
#[derive(Clone, Debug, Default)]
pub(in crate::rsm) struct Requests(BTreeMap<SnapshotReason, Index>);

impl Requests {
    pub(in crate::rsm) fn add(&mut self, reason: SnapshotReason, index: Index) {
        let highest = self.0.entry(reason).or_default();
        *highest = index.max(*highest);
    }

    /// The reasons whose index the newest snapshot lacks, and that a snapshot at `applied` would meet.
    pub(super) fn open(&self, newest_snapshot: Index, applied: Index) -> impl Iterator<Item = SnapshotReason> {
        let open = self.0.iter().filter(move |(_, index)| newest_snapshot < **index && **index <= applied);
        open.map(|(reason, _)| *reason)
    }

    /// The entries up to here must leave the log with the next snapshot.
    pub(in crate::rsm) fn obsolete_up_to(&self) -> Index {
        self.highest_index(SnapshotReason::makes_entries_obsolete)
    }

    /// The highest index at which a node has done something that its log does not show, or that later releases may be
    /// unable to repeat.
    pub(in crate::rsm) fn history_from(&self) -> Index {
        use SnapshotReason::{NewState, RepliesAccepted, VersionRaised};
        self.highest_index(|reason| matches!(reason, NewState | RepliesAccepted | VersionRaised))
    }

    /// The highest index that was requested to repair files or to make room. A snapshot will replace the files up to
    /// there, even if snapshots are turned off.
    pub(in crate::rsm) fn highest_request_about_files(&self) -> Index {
        self.highest_index(SnapshotReason::is_about_files)
    }

    fn highest_index(&self, counts: impl Fn(SnapshotReason) -> bool) -> Index {
        self.0.iter().filter(|(reason, _)| counts(**reason)).map(|(_, index)| *index).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::SnapshotReason::*;
    use super::*;

    #[test]
    fn only_some_requests_cut_the_log_for_followers_that_are_behind() {
        for (reason, obsolete, replaced) in [
            (Repair, 9, 9),
            (LowDisk, 9, 9),
            (Quota, 9, 9),
            (VersionRaised, 9, 0),
            (NewState, 9, 0),
            (RepliesAccepted, 0, 0),
            (Panic, 0, 0),
        ] {
            let mut requests = Requests::default();
            requests.add(reason, 9);
            requests.add(reason, 4);
            assert_eq!(
                (requests.obsolete_up_to(), requests.highest_request_about_files()),
                (obsolete, replaced),
                "{reason:?}"
            );
        }
    }
}
