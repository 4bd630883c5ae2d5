//! The shares of a node's memory that everything beside the state may take. `memory` is `None` if it is unknown.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use traitwire::Limits;

use super::quota::Quota;
use crate::rsm::idempotency::KEY_BYTES_DEFAULT;
use crate::rsm::memory::flexible_bytes;
use crate::services::raft::MemoryLimits;

/// The log cache and the cache of tables each take at most this part of the flexible memory.
const CACHE_PART: u64 = 8;

/// Request bodies, and uncommitted entries, each take at most this part. A node holds about three copies of a large
/// command on its way from the body to the log.
const COMMANDS_PART: u64 = 16;

/// Peers may always send this much at once: what a leader has in flight, and its last message.
const PEER_BODY_BYTES_MIN: usize = 16 << 20;

/// Replies that their callers have not read take at most this part of the flexible memory, and open requests of HTTP/2
/// that one.
const UNREAD_PART: u64 = 4;
const HTTP2_PART: u64 = 8;

/// What connections take beyond their first size is at most this part of the memory.
const CONNECTIONS_PART: u64 = 12;

/// The decoded arguments of one call take at most this part of the memory, and those of all calls twice as much. A
/// check of arguments may hold them up to three times.
const DECODED_PART: u64 = 24;

/// One reply takes at most this part of the memory. It exists as a value, as JSON, in Protobuf and in base64, and
/// several threads can each have one in the making.
const REPLY_PART: u64 = 24;

/// Any node can send the largest row of a table, and the largest report of a watch.
const REPLY_BYTES_MIN: usize = 20 << 20;

/// What open streams keep takes at most this part of the memory.
const STREAMS_PART: u64 = 12;

/// A node runs one call at a time for this much of its memory. A small command that waits for a leader takes a sixth.
const MEMORY_PER_CALL: u64 = 32 << 10;

/// A node serves one stream for this much of its memory: 2,048 streams with 512 MiB.
const MEMORY_PER_STREAM: u64 = 256 << 10;

/// A node accepts one connection for this much of its memory. A busy one takes about 60 KiB that no budget counts,
/// and twice as much with TLS. All of them must fit beside a full state and the budgets.
const MEMORY_PER_CONNECTION: u64 = 384 << 10;

/// The same where the buffers of its socket count too. Those hold about 230 KiB if a caller sends and does not read.
const PHYSICAL_MEMORY_PER_CONNECTION: u64 = 768 << 10;

/// From this size on, a node serves a second backup at once. Each keeps the changed rows from its beginning in memory,
/// and a few more rows while it reads and checks them.
const MEMORY_FOR_TWO_BACKUPS: u64 = 1 << 30;

/// The cache of tables stops at this size, since the system's cache of files does the rest.
const TABLE_CACHE_BYTES_MAX: u64 = 256 << 20;

/// Idempotency keys take at most this part of the memory, and the replies of sessions this part of the flexible memory.
/// A snapshot copies both.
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
    configured.min(divided(flexible_bytes(memory), CACHE_PART))
}

/// The size of the cache of tables.
pub(in crate::rsm) fn table_cache_bytes(memory: Option<u64>) -> u64 {
    TABLE_CACHE_BYTES_MAX.min(divided(flexible_bytes(memory), CACHE_PART) as u64)
}

/// How much a leader may have in its log and not committed, if that is `usual` on a large node.
pub(in crate::rsm) fn uncommitted_bytes(usual: usize, memory: Option<u64>) -> usize {
    usual.min(divided(memory, COMMANDS_PART))
}

/// The limits of a node's server: the usual ones, as far as they fit into its memory. `physical` is that without
/// `ulimit`.
pub(crate) fn server_limits(memory: Option<u64>, physical: Option<u64>) -> Limits {
    let usual = Limits::default();
    let connections = divided(memory, MEMORY_PER_CONNECTION).min(divided(physical, PHYSICAL_MEMORY_PER_CONNECTION));
    let flexible = flexible_bytes(memory);
    let peer_body_bytes = divided(memory, COMMANDS_PART).max(PEER_BODY_BYTES_MIN);
    Limits::default()
        .total_body_bytes(usual.total_body_bytes.min(divided(memory, COMMANDS_PART)))
        .total_peer_body_bytes(usual.total_peer_body_bytes.min(peer_body_bytes))
        .unread_reply_bytes(usual.unread_reply_bytes.min(divided(flexible, UNREAD_PART)))
        .single_reply_bytes(divided(memory, REPLY_PART).max(REPLY_BYTES_MIN))
        .http2_request_bytes(usual.http2_request_bytes.min(divided(flexible, HTTP2_PART)))
        .decoded_bytes(usual.decoded_bytes.min(divided(memory, DECODED_PART)))
        .total_stream_bytes(usual.total_stream_bytes.min(divided(memory, STREAMS_PART)))
        .concurrent_calls(usual.concurrent_calls.min(divided(memory, MEMORY_PER_CALL)))
        .streams(usual.streams.min(divided(memory, MEMORY_PER_STREAM)))
        .connection_bytes(usual.connection_bytes.min(divided(memory, CONNECTIONS_PART)))
        .connections(usual.connections.min(connections))
}

/// How many backups a node serves at once.
pub(crate) fn backups_max(memory: Option<u64>) -> usize {
    if memory.is_some_and(|memory| memory < MEMORY_FOR_TWO_BACKUPS) { 1 } else { 2 }
}

/// The memory divided by a number, or no limit if it is unknown.
fn divided(memory: Option<u64>, by: u64) -> usize {
    memory.and_then(|memory| usize::try_from(memory / by).ok()).unwrap_or(usize::MAX)
}

/// The limits that a node asks its leader to write into the log. They follow only from its settings and its memory, so
/// they change only with a restart.
pub(in crate::rsm) fn memory_limits(quota: &Quota, memory: Option<u64>) -> MemoryLimits {
    let mut key_bytes = memory.map_or(KEY_BYTES_DEFAULT, |memory| memory / REPLIES_PART);
    if let Some(configured) = quota.configured() {
        key_bytes = key_bytes.min(configured / KEYS_QUOTA_PART);
    }
    let reply_bytes = SESSION_REPLY_BYTES_MAX.min(divided(flexible_bytes(memory), REPLIES_PART) as u64);
    let timers_by_quota = quota.highest().map(|quota| quota.saturating_add(quota / TIMERS_RESERVED_PART));
    let timers_by_memory = memory.map(|memory| memory / TIMERS_PART);
    let timer_bytes = [timers_by_quota, timers_by_memory].into_iter().flatten().min();
    MemoryLimits::new(key_bytes, reply_bytes, timer_bytes)
}

#[cfg(test)]
mod tests {
    use super::super::quota::SavedBy;
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn calls_in_flight_take_less_on_a_small_node() {
        // Bodies, those of peers, unread replies, requests of HTTP/2, uncommitted entries, decoded arguments, streams,
        // connections.
        for (memory_mib, expected_mib, streams, connections, calls) in [
            (Some(192), [12, 16, 21, 10, 12, 8, 16, 16], 768, 256, 6_144),
            (Some(512), [32, 32, 64, 32, 32, 21, 42, 42], 2_048, 682, 16_384),
            (Some(4_096), [64, 32, 96, 96, 64, 128, 128, 256], 4_096, 4_608, 16_384),
            (None, [64, 32, 96, 96, 64, 128, 128, 256], 4_096, 4_608, 16_384),
        ] {
            let memory = memory_mib.map(|mib| mib * MIB);
            let it = server_limits(memory, memory);
            let uncommitted = uncommitted_bytes(64 << 20, memory);
            let bytes = [
                it.total_body_bytes,
                it.total_peer_body_bytes,
                it.unread_reply_bytes,
                it.http2_request_bytes,
                uncommitted,
                it.decoded_bytes,
                it.total_stream_bytes,
                it.connection_bytes,
            ];
            assert_eq!(bytes.map(|bytes| bytes >> 20), expected_mib, "{memory_mib:?}");
            assert_eq!((it.streams, it.connections), (streams, connections), "{memory_mib:?}");
            assert_eq!(it.concurrent_calls, calls, "{memory_mib:?}");
        }
        assert_eq!(server_limits(Some(192 * MIB), Some(4_096 * MIB)).connections, 512, "`ulimit` counts no sockets");
    }

    #[test]
    fn a_small_node_sends_shorter_replies() {
        let mebibytes = [256, 512, 1_536].map(|mib| server_limits(Some(mib * MIB), None).single_reply_bytes >> 20);
        assert_eq!(mebibytes, [20, 21, 64]);
    }

    #[test]
    fn a_small_node_serves_one_backup_at_a_time() {
        assert_eq!([Some(1_023 * MIB), Some(1_024 * MIB), None].map(backups_max), [1, 2, 2]);
    }

    #[test]
    fn everything_beside_the_state_takes_its_share() {
        for (memory_mib, quota_mib, log, tables, keys, replies, timers) in [
            (Some(128), None, 4, 4, 8, 2, Some(10)),
            (Some(320), None, 20, 20, 20, 10, Some(40)),
            (Some(512), None, 32, 32, 32, 16, Some(80)),
            (Some(1_024), Some(100), 64, 64, 25, 32, Some(125)),
            (Some(1_024), Some(0), 64, 64, 64, 32, Some(512)),
            (Some(32_768), None, 128, 256, 2_048, 64, Some(6_800)),
            (None, None, 128, 256, 256, 64, None),
        ] {
            let memory = memory_mib.map(|mib| mib * MIB);
            let quota = Quota::new(quota_mib.map(|mib| mib * MIB), memory, SavedBy::Serde);
            let timer_bytes = timers.map(|mib| mib * MIB);
            let limits = MemoryLimits::new(keys * MIB, replies * MIB, timer_bytes);
            assert_eq!(log_cache_bytes(128 << 20, memory), log << 20, "{memory_mib:?}");
            assert_eq!(table_cache_bytes(memory), tables * MIB, "{memory_mib:?}");
            assert_eq!(memory_limits(&quota, memory), limits, "{memory_mib:?}");
        }
    }
}
