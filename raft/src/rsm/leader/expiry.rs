//! Frees what the state keeps for repeated commands. That changes the state, so it takes an entry.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::LeaderTasks;
use crate::rsm::log::decision::Decision;
use crate::services::raft::Term;

/// An idle session keeps its replies for between this time and twice this time.
const REPLY_LIFETIME: Duration = Duration::from_secs(300);

/// The same while the replies take the space that commands need.
const SHORT_REPLY_LIFETIME: Duration = Duration::from_secs(5);

/// How often a leader looks for idempotency keys that have expired.
const FREE_KEYS_INTERVAL: Duration = Duration::from_secs(1);

impl LeaderTasks {
    /// Drops the replies that sessions keep for retries, once no client asks for them. They may hold data that was
    /// deleted since. Never returns.
    ///
    /// Each round drops the replies of the sessions that have been idle since the round before. Rounds are
    /// `REPLY_LIFETIME` apart, or only `SHORT_REPLY_LIFETIME` while space is short.
    pub(super) async fn expire_replies(&self, term: Term) {
        let mut last_round_index = self.status.applied.get();
        let mut last_round_at = Instant::now();
        loop {
            sleep(SHORT_REPLY_LIFETIME).await;
            // Space is short if the stored replies take more bytes than are left for new commands.
            let is_space_short = self.reporter.budget.allowance().is_filled_by_replies;
            if last_round_at.elapsed() < REPLY_LIFETIME && !is_space_short {
                continue;
            }
            let has_replies = self.status.summary().state.reply_bytes > 0;
            if has_replies {
                // If this fails, the next round covers these sessions too.
                let _ = self.decide(term, Decision::ExpireReplies { index: last_round_index }).await;
            }
            last_round_index = self.status.applied.get();
            last_round_at = Instant::now();
        }
    }

    /// Writes entries that free expired idempotency keys. One entry frees only as many as take a few milliseconds, so
    /// the next follows at once if more are left. Never returns.
    pub(super) async fn free_keys(&self, term: Term) {
        loop {
            let first_expiry_ms = self.status.summary().state.keys.frees_at_ms;
            // The next round must wait until this entry is applied, or the summary would still show the keys that it
            // frees.
            if first_expiry_ms.is_some_and(|at_ms| at_ms <= self.handles.clock.log_time_ms(term))
                && let Ok(index) = self.decide(term, Decision::FreeKeys).await
                && self.status.applied.reach(index).await
            {
                continue;
            }
            sleep(FREE_KEYS_INTERVAL).await;
        }
    }
}
