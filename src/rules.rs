//! Rules that the clients, the lock and the watches follow. Each holds unless a test has seeded the bug that breaks it.

use crate::bugs::health::{self, LockBug};
use crate::bugs::{ServiceBug, has};

/// Whether a refused put is `Maybe` if an earlier copy may have been executed: that copy may be why it was refused.
pub(crate) fn remembers_earlier_copies() -> bool {
    !has(ServiceBug::MaybeAsVersion)
}

/// Whether the error at the deadline speaks for all copies of a put, and not only for the last one.
pub(crate) fn error_covers_all_copies() -> bool {
    !has(ServiceBug::LastErrorCounts)
}

/// Whether an attempt to take a lock finds out what a `Maybe` has done. A rival may have won.
pub(crate) fn verifies_uncertain_acquisition() -> bool {
    !has(ServiceBug::LockBelievesMaybe)
}

/// Whether a release writes only once. A second put could free the lock of the next holder.
pub(crate) fn releases_with_one_put() -> bool {
    !has(ServiceBug::LockFreedByForce)
}

/// Whether a report ends only between revisions. A watcher resumes after a revision, and would miss the rest of it.
pub(crate) fn reports_whole_revisions() -> bool {
    !has(ServiceBug::ReportSplitsRevision)
}

/// Whether changes are reported from the revision at which the current keys were read, so that none is missed.
pub(crate) fn watches_from_initial_read() -> bool {
    !has(ServiceBug::WatchBeginsLate)
}

/// Whether a node that restarts from a snapshot admits that it lacks the changes before it.
pub(crate) fn admits_missing_changes() -> bool {
    !has(ServiceBug::RestartHidesChanges)
}

/// Whether a waiter watches from the revision that it has read. The lock may be free before the watch begins.
pub(crate) fn waiter_watches_from_its_read() -> bool {
    !health::has(LockBug::WaiterWatchesFromNow)
}
