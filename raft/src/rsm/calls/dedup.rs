//! What a node decides about idempotency keys and retries before the log.

use std::sync::LazyLock;

use serde_json::value::RawValue;

use crate::rsm::idempotency::{KEY_BYTES_DEFAULT, KeyUsage, LoggedKey};
use crate::rsm::{DynRsm, memory_limit};
use crate::services::replicated::key_header;
use crate::services::rsm::ReplyErr;

/// Keys may take this part of the quota, and this part of the memory. The quota of tables is one of disk.
const QUOTA_PART: u64 = 4;
const MEMORY_PART: u64 = 16;

impl DynRsm {
    pub(crate) fn key_usage(&self) -> KeyUsage {
        self.progress.view.lock().keys
    }

    pub(crate) fn key_bytes_max(&self) -> u64 {
        static IN_MEMORY: LazyLock<u64> =
            LazyLock::new(|| memory_limit().map_or(KEY_BYTES_DEFAULT, |memory| memory / MEMORY_PART));
        (self.progress.budget.measured().space.quota_bytes.unwrap_or(u64::MAX) / QUOTA_PART).min(*IN_MEMORY)
    }

    /// Refuses a command with a key if some member cannot keep keys, or if a new one has no room.
    pub(super) async fn admit_key(&self, command: &str) -> Result<(), ReplyErr> {
        let keeps_keys = || self.progress.view.lock().versions.has_format_4();
        if !keeps_keys() {
            // A new leader may not have applied the entry that has raised the version.
            Box::pin(self.confirm_read()).await?;
            keeps_keys().then_some(()).ok_or_else(key_header::not_available)?;
        }
        let frees_space = || self.try_peek(|_, machine| machine.frees_space_raw(command)) == Some(true);
        self.key_usage().check_room(self.key_bytes_max(), frees_space)
    }

    /// Answers a known key without the log, which has no room for its command.
    pub(super) async fn replay_or(&self, key: LoggedKey, refusal: ReplyErr) -> Result<Box<RawValue>, ReplyErr> {
        self.confirm_read().await?;
        let now_ms = self.clock.stamp(self.raft.status().term);
        self.look(|replica| replica.outcome_of_key(key, now_ms)).await?.unwrap_or(Err(refusal))
    }

    /// Whether this node has lately run a command with the same text, or may be about to.
    pub(crate) async fn may_have_run(&self, command: &RawValue) -> bool {
        !self.catches_up(self.raft.status().last_index).await
            || self.whole().is_none_or(|replica| replica.recent.may_contain(command.get()))
    }
}
