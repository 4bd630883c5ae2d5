//! The shares of a node's memory that everything beside the state may take. `memory` is `None` if it is unknown.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::quota::Quota;
use crate::rsm::idempotency::KEY_BYTES_DEFAULT;
use crate::services::raft::MemoryLimits;

/// The log cache and the cache of tables each take at most this part of the memory.
const CACHE_PART: u64 = 8;

/// The cache of tables stops at this size, since the system's cache of files does the rest.
const TABLE_CACHE_BYTES_MAX: u64 = 256 << 20;

/// Idempotency keys and the replies of sessions each take at most this part of the memory. A snapshot copies both.
const REPLIES_PART: u64 = 16;

/// The keys also stay within this part of a quota that an operator has set, because each snapshot holds them.
const KEYS_QUOTA_PART: u64 = 4;

/// Sessions keep replies only for moments, so they get no more than this on any node.
const SESSION_REPLY_BYTES_MAX: u64 = 64 << 20;

/// Timers count toward the quota, which stops most commands before the log. Those that free space pass, and may set
/// timers too. So the limit of timers is higher than the quota, by this part.
const TIMERS_RESERVED_PART: u64 = 4;

/// Timers take at most this part of the memory, whatever the quota. Installing a snapshot needs the rest.
const TIMERS_PART: u64 = 2;

/// The size of the log cache.
pub(in crate::rsm) fn log_cache_bytes(configured: usize, memory: Option<u64>) -> usize {
    let Some(memory) = memory else { return configured };
    configured.min(usize::try_from(memory / CACHE_PART).unwrap_or(usize::MAX))
}

/// The size of the cache of tables.
pub(in crate::rsm) fn table_cache_bytes(memory: Option<u64>) -> u64 {
    let Some(memory) = memory else { return TABLE_CACHE_BYTES_MAX };
    TABLE_CACHE_BYTES_MAX.min(memory / CACHE_PART)
}

/// The limits that a node asks its leader to write into the log. They follow only from its settings and its memory, so
/// they change only with a restart.
pub(in crate::rsm) fn memory_limits(quota: &Quota, memory: Option<u64>) -> MemoryLimits {
    let mut key_bytes = memory.map_or(KEY_BYTES_DEFAULT, |memory| memory / REPLIES_PART);
    if let Some(configured) = quota.configured() {
        key_bytes = key_bytes.min(configured / KEYS_QUOTA_PART);
    }
    let reply_bytes = memory.map_or(u64::MAX, |memory| memory / REPLIES_PART).min(SESSION_REPLY_BYTES_MAX);
    let timers_by_quota = quota.highest().map(|quota| quota.saturating_add(quota / TIMERS_RESERVED_PART));
    let timers_by_memory = memory.map(|memory| memory / TIMERS_PART);
    let timer_bytes = [timers_by_quota, timers_by_memory].into_iter().flatten().min();
    MemoryLimits { key_bytes, reply_bytes, timer_bytes }
}

#[cfg(test)]
mod tests {
    use super::super::quota::SavedBy;
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn everything_beside_the_state_takes_its_share() {
        for (memory_mib, quota_mib, log, tables, keys, replies, timers) in [
            (Some(512), None, 64, 64, 32, 32, Some(80)),
            (Some(1_024), Some(100), 128, 128, 25, 64, Some(125)),
            (Some(1_024), Some(0), 128, 128, 64, 64, Some(512)),
            (Some(32_768), None, 128, 256, 2_048, 64, Some(6_800)),
            (None, None, 128, 256, 256, 64, None),
        ] {
            let memory = memory_mib.map(|mib| mib * MIB);
            let quota = Quota::new(quota_mib.map(|mib| mib * MIB), memory, SavedBy::Serde);
            let timer_bytes = timers.map(|mib| mib * MIB);
            let limits = MemoryLimits { key_bytes: keys * MIB, reply_bytes: replies * MIB, timer_bytes };
            assert_eq!(log_cache_bytes(128 << 20, memory), log << 20, "{memory_mib:?}");
            assert_eq!(table_cache_bytes(memory), tables * MIB, "{memory_mib:?}");
            assert_eq!(memory_limits(&quota, memory), limits, "{memory_mib:?}");
        }
    }
}
