//! Nodes of different releases, and commands that panic.

use crate::bugs::RsmBug;
use crate::bugs::versions::VersionBug;
use crate::services::raft::Index;

/// A command enters the log only if every voter knows its method. Applying it would stop the others.
pub(crate) fn method_may_enter_log(is_known_to_all: bool) -> bool {
    is_known_to_all || RsmBug::UnknownCommandIgnored.is_seeded()
}

/// A command enters the log only if every voter knows each variant in its arguments.
pub(crate) fn variant_may_enter_log(is_known_to_all: bool) -> bool {
    is_known_to_all || VersionBug::NewVariantPasses.is_seeded()
}

/// A command waits for the first of its variants that some voter lacks.
pub(crate) fn variant_that_must_wait<T>(first_unknown: Option<T>) -> Option<T> {
    if variant_may_enter_log(first_unknown.is_none()) { None } else { first_unknown }
}

/// A node stops at a command in the log that it cannot read. If it passed over it, its state would differ.
pub(crate) fn reply_to_unreadable<E>(error: E, has_unknown_method: impl FnOnce() -> bool) -> Result<String, E> {
    if RsmBug::UnknownCommandIgnored.is_seeded() && has_unknown_method() { Ok("null".to_owned()) } else { Err(error) }
}

/// A version rises only when all members are ready for it.
pub(crate) fn may_raise_version(are_all_ready: bool) -> bool {
    are_all_ready || VersionBug::RaiseWithoutAsking.is_seeded()
}

/// A panic may have left the state half changed, so a rebuild begins with `restore`, and goes on after its index.
pub(crate) async fn rebuild_from<E>(
    panicked_at: Option<Index>,
    restore: impl Future<Output = Result<Option<Index>, E>>,
) -> Result<Option<Index>, E> {
    match panicked_at {
        Some(index) if VersionBug::PanicWithoutRebuild.is_seeded() => Ok(Some(index - 1)),
        Some(_) | None => restore.await,
    }
}
