//! What a node decides about idempotency keys and retries before the log.

use serde_json::value::RawValue;

use crate::rsm::DynRsm;
use crate::rsm::idempotency::{KeyUsage, LoggedKey, limit_for, refusal};
use crate::rsm::log::decision::Decision;
use crate::services::replicated::key_header;
use crate::services::replicated::key_rules::Compared;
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

    /// How new keys are compared. A retry may reach any member, so all must know that way.
    pub(crate) fn key_comparison(&self) -> Compared {
        let version = self.status.rsm_version();
        // A node that knows of no keys yet, as in a new cluster, has yet to learn the version. It expects the newest.
        if version.keeps_idempotency_keys() && !version.compares_received_arguments() {
            return Compared::AsSent;
        }
        Compared::AsReceived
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
        // A new leader may not have applied the entry that has raised the version.
        self.confirm_read().await?;
        if !self.status.rsm_version().has_limits_in_log() {
            return Err(ReplyErr::NotYetKnown("this needs version 5 of `rsm`: finish the upgrade of all nodes".into()));
        }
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

    /// Refuses a command with an idempotency key if some member cannot keep keys yet.
    ///
    /// While the log has no limits, no node can refuse a key when it applies the command. So until then, this also
    /// refuses if the keys have used up their space. It does not look at the key: after `Exhausted`, `submit` still
    /// answers a known one with `stored_reply_or`.
    pub(super) async fn admit_key(&self, command: &str) -> Result<(), ReplyErr> {
        if !self.status.rsm_version().keeps_idempotency_keys() {
            // A new leader may not have applied the entry that has raised the version. `confirm_read` waits until it
            // has applied all that is committed.
            Box::pin(self.confirm_read()).await?;
            if !self.status.rsm_version().keeps_idempotency_keys() {
                return Err(key_header::not_available());
            }
        }
        if self.status.summary().state.limits.is_some() {
            return Ok(());
        }
        let limit = self.reporter.limits.key_bytes;
        let bytes = self.key_usage().bytes;
        if bytes < limit || bytes < limit_for(limit, self.admission.frees_space(command)) {
            return Ok(());
        }
        Err(refusal(&format!("idempotency keys take their limit of {limit} bytes")))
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
