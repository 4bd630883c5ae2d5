//! What a node decides about idempotency keys and retries before the log.

use serde_json::value::RawValue;

use crate::rsm::DynRsm;
use crate::rsm::idempotency::{KeyUsage, LoggedKey};
use crate::rsm::log::decision::Decision;
use crate::services::rsm::{KeyHolder, ReplyErr};

/// The status names this many callers that hold idempotency keys.
const NAMED_HOLDERS_MAX: usize = 3;

/// An entry says that its command frees space only once the keys take this part of their limit. To find that out, the
/// leader must read the command once more.
const RESERVE_FROM_PART: u64 = 2;

impl DynRsm {
    /// How much the idempotency keys take, as the applier has last published it.
    pub(crate) fn key_usage(&self) -> KeyUsage {
        self.status.summary().state.keys
    }

    /// How much all idempotency keys may take.
    pub(crate) fn key_bytes_max(&self) -> u64 {
        let in_log = self.status.summary().state.limits;
        in_log.unwrap_or(self.reporter.limits).key_bytes
    }

    /// The callers that hold the most bytes of keys, the largest first. Empty while the state is being rebuilt.
    pub(crate) fn key_holders(&self) -> Vec<KeyHolder> {
        let Some(state) = self.state_if_consistent() else { return Vec::new() };
        state.dedup.keys.holders().take(NAMED_HOLDERS_MAX).collect()
    }

    /// What a caller holds. Nothing while the state is being rebuilt.
    fn keys_of(&self, caller: Option<String>) -> KeyHolder {
        let state = self.state_if_consistent();
        let found = state.and_then(|state| state.dedup.keys.holders().find(|holder| holder.caller == caller));
        found.unwrap_or(KeyHolder::new(caller, 0, 0))
    }

    /// Commits a decision that forgets the keys of a caller, or of all that have no name. Returns what the caller held
    /// just before. Fails unless this node leads.
    pub(crate) async fn drop_keys(&self, caller: Option<String>) -> Result<KeyHolder, ReplyErr> {
        // A new leader may not have applied the entries with the latest keys.
        self.confirm_read().await?;
        let held = self.keys_of(caller.clone());
        self.leader.decide_on_request(Decision::DropKeys { caller }).await?;
        Ok(held)
    }

    /// Whether the entry of a command with a key should say that it frees space, so that the key may use the reserve.
    pub(super) fn needs_key_reserve(&self, command: &str) -> bool {
        let summary = self.status.summary();
        let Some(limits) = summary.state.limits else { return false };
        let is_room_short = summary.state.keys.bytes >= limits.key_bytes / RESERVE_FROM_PART;
        drop(summary);
        is_room_short && self.admission.frees_space(command)
    }

    /// Answers a known idempotency key with its stored outcome, without writing an entry. For a new key, it returns
    /// `refusal` as the error.
    pub(super) async fn stored_reply_or(&self, key: LoggedKey, refusal: ReplyErr) -> Result<Box<RawValue>, ReplyErr> {
        self.confirm_read().await?;
        let now_ms = self.stamp_ms();
        let stored = self.with_state(|state| state.outcome_of_key(key, now_ms)).await?;
        stored.unwrap_or(Err(refusal))
    }

    /// Whether this node has lately run a command with the same text, or cannot rule that out.
    pub(crate) async fn may_have_run(&self, command: &RawValue) -> bool {
        // The first copy may be in the log, and not applied yet. So this briefly waits for the whole log to be applied.
        if !self.catches_up(self.raft.status().last_index).await {
            return true;
        }
        match self.state_if_consistent() {
            Some(state) => state.dedup.recent.may_contain(command.get()),
            // The state is half changed or being rebuilt, so it cannot be asked.
            None => true,
        }
    }
}
