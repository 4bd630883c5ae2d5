//! The rules that keep puts, locks and watches right, each as one function that the logic calls.
//!
//! They stand in one place so that tests can break them one at a time, with the bugs of [`crate::bugs`]. Without the
//! feature `bugs`, every rule is exactly what its documentation says.

use traitwire::{KVError, KvClient, Version};

use crate::bugs::ServiceBug;
use crate::bugs::health::LockBug;

/// A refused put is `Maybe` if an earlier copy may have been executed: that copy may be why it was refused.
pub(crate) fn refusal_is_in_doubt(earlier_copy_may_have_run: bool) -> bool {
    earlier_copy_may_have_run && !ServiceBug::MaybeAsVersion.is_seeded()
}

/// Even if the last copy of a put was certainly not executed, an earlier one may have been.
pub(crate) fn failure_is_in_doubt(earlier_copy_may_have_run: bool) -> bool {
    earlier_copy_may_have_run && !ServiceBug::LastErrorCounts.is_seeded()
}

/// Only a put that has succeeded takes a lock. `Maybe` does not, because a rival may have been first.
pub(crate) fn takes_lock(put: Result<(), KVError>) -> Result<(), KVError> {
    if ServiceBug::LockBelievesMaybe.is_seeded() && put == Err(KVError::Maybe) { Ok(()) } else { put }
}

/// A lock is freed only at the version that its holder has written, so the put cannot take effect after somebody else
/// has written the key. One at a later version could free a lock that somebody else has taken meanwhile.
pub(crate) async fn free_lock(kv: &dyn KvClient, name: &str, version: Version) -> Result<(), KVError> {
    let freed = kv.put(name, "", version).await;
    if ServiceBug::LockFreedByForce.is_seeded()
        && freed == Err(KVError::Maybe)
        && let Ok((_, version)) = kv.get(name).await
    {
        let _ = kv.put(name, "", version).await;
    }
    freed
}

/// A waiter watches from the revision that it has read. The lock may be free before the watch begins.
pub(crate) fn waiter_watches_after(read_at: u64) -> Option<u64> {
    if LockBug::WaiterWatchesFromNow.is_seeded() { None } else { Some(read_at) }
}

/// Changes are reported from the revision at which the current keys were read, so that none is missed.
pub(crate) fn watch_begins_after(read_at: u64, latest: impl FnOnce() -> u64) -> u64 {
    if ServiceBug::WatchBeginsLate.is_seeded() { latest() } else { read_at }
}

/// The changes before a snapshot are unknown. A watch from before it must fail, or it would silently miss them.
pub(crate) fn changes_are_complete_after(snapshot: u64) -> u64 {
    if ServiceBug::RestartHidesChanges.is_seeded() { 0 } else { snapshot }
}

/// A full page of changes ends only between revisions. A watcher resumes after a revision, and would miss the rest.
pub(crate) fn page_ends(bytes: usize, bytes_max: usize, next_begins_revision: bool) -> bool {
    if ServiceBug::ReportSplitsRevision.is_seeded() { bytes > 0 } else { bytes >= bytes_max && next_begins_revision }
}
