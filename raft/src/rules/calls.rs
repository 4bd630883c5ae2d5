//! The way of a command and of a read, from the caller to the log and back.

use crate::bugs::RsmBug;
use crate::bugs::effects::EffectBug;
use crate::bugs::keys::KeyBug;
use crate::services::raft::Index;
use crate::{RaftError, RaftHandle};

/// A reply finds its caller by this id, so two pending entries must never have the same. 64 random bits ensure that.
pub(crate) fn entry_id() -> u64 {
    if RsmBug::IdsCollide.is_seeded() { fastrand::u64(..4) } else { fastrand::u64(..) }
}

/// Whether the commands that wait at a deposed leader may still take effect. They may: the next one can commit them.
pub(crate) fn may_commit_after_deposal() -> bool {
    !RsmBug::DeposedMeansNever.is_seeded()
}

/// A call that may have run is not forwarded again, or it could run twice.
pub(crate) fn may_forward_again(was_submitted: bool) -> bool {
    !was_submitted || RsmBug::PassOnAgain.is_seeded()
}

/// The leader recognizes a second copy by its request id. So a node gives one to a command that it forwards without.
pub(crate) fn needs_request_id(has_one: bool) -> bool {
    !has_one && !RsmBug::PassOnAgain.is_seeded()
}

/// The index that a node must apply before it answers a read. It may have been deposed without knowing it, so it asks
/// a quorum. Until it has applied that index, its state may lack acknowledged commands.
pub(crate) async fn read_index(raft: &RaftHandle) -> Result<Index, RaftError> {
    if RsmBug::ReadWithoutAsking.is_seeded() && raft.is_leader() {
        return Ok(0);
    }
    let index = raft.read_index().await?;
    Ok(if RsmBug::ReadTooEarly.is_seeded() { 0 } else { index })
}

/// A caller is who its credentials say, whatever it claims. Otherwise any client could act in the name of another.
pub(crate) fn caller_name(proven: Option<String>, claimed: impl FnOnce() -> Option<String>) -> Option<String> {
    if EffectBug::CallerIsForged.is_seeded() { claimed().or(proven) } else { proven }
}

/// Each caller has idempotency keys of its own. It would get the replies of others otherwise.
pub(crate) fn owner_of_key(caller: Option<&str>) -> Option<&str> {
    if KeyBug::CallersShareKeys.is_seeded() { None } else { caller }
}
