//! What a node decides about idempotency keys and retries before the log.

use std::sync::LazyLock;

use serde_json::value::RawValue;

use crate::rsm::idempotency::{KeyUsage, LoggedKey};
use crate::rsm::space::quota::key_bytes_max;
use crate::rsm::{DynRsm, memory_limit};
use crate::services::replicated::key_header;
use crate::services::rsm::ReplyErr;

impl DynRsm {
    /// How much the idempotency keys take, as the applier has last published it.
    pub(crate) fn key_usage(&self) -> KeyUsage {
        self.status.summary().state.keys
    }

    /// How much all idempotency keys may take.
    pub(crate) fn key_bytes_max(&self) -> u64 {
        // Each command with a key asks this, and the limit comes from several files.
        static MEMORY: LazyLock<Option<u64>> = LazyLock::new(memory_limit);
        key_bytes_max(self.budget.allowance().status.quota_bytes, *MEMORY)
    }

    /// Refuses a command with an idempotency key if some member cannot keep keys yet, or if the keys have used up their
    /// space. This does not look at the key: after `Exhausted`, `submit` still answers a known one with `replay_or`.
    pub(super) async fn admit_key(&self, command: &str) -> Result<(), ReplyErr> {
        if !self.status.rsm_version().keeps_idempotency_keys() {
            // A new leader may not have applied the entry that has raised the version. `confirm_read` waits until it
            // has applied all that is committed.
            Box::pin(self.confirm_read()).await?;
            if !self.status.rsm_version().keeps_idempotency_keys() {
                return Err(key_header::not_available());
            }
        }
        // A command that frees space may exceed the limit by a quarter.
        let frees_space = || self.state_if_consistent().is_some_and(|state| state.machine.frees_space_raw(command));
        self.key_usage().check_room(self.key_bytes_max(), frees_space)
    }

    /// Answers a known idempotency key with its stored outcome, without writing an entry. For a new key, it returns
    /// `refusal` as the error.
    pub(super) async fn replay_or(&self, key: LoggedKey, refusal: ReplyErr) -> Result<Box<RawValue>, ReplyErr> {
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
