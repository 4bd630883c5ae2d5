//! The settings of a core.

use std::time::Duration;

#[cfg(feature = "bugs")]
use super::bugs::Bug;
use super::rules::Rules;
use crate::services::raft::{Incarnation, Membership, NodeId};

/// The window of a node that replies quickly, in messages. Entries that wait for it share a message, which saves work.
pub(super) const NEAR_WINDOW_APPENDS: usize = 4;

/// The default size of the newest entries that a node keeps in memory: 128 MiB. Uncommitted entries take at most half
/// of that, so a node or a state machine that keeps up finds its next entries in memory.
pub const LOG_CACHE_BYTES: usize = 128 << 20;

/// The settings of a node's consensus. They may differ between nodes and between starts, except for `membership`.
///
/// The methods set what most programs want to change; every field can also be assigned.
///
/// ```
/// use std::time::Duration;
/// use traitwire_raft_core::core::RaftConfig;
/// use traitwire_raft_core::services::raft::Membership;
///
/// // Node 1 of three, on machines that are often paused.
/// let mut config = RaftConfig::new(1, Membership::from_voters(1..=3), 42)
///     .election_timeout(Duration::from_secs(1))
///     .heartbeat(Duration::from_millis(250));
/// config.append_entries_max = 512;
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RaftConfig {
    /// This node.
    pub id: NodeId,
    /// See [`RaftConfig::incarnation`].
    pub incarnation: Option<Incarnation>,
    /// The members of the cluster until the log says otherwise: the same on all nodes, and never changed. A node of a
    /// cluster that was bootstrapped with [`Input::Found`](super::Input::Found) starts with an empty membership.
    pub membership: Membership,
    /// Seeds the random part of election timeouts. It must differ between nodes.
    pub seed: u64,
    /// See [`RaftConfig::election_timeout`].
    pub election_timeout: Duration,
    /// See [`RaftConfig::heartbeat`].
    pub heartbeat: Duration,
    /// How long a leader that has no entries to send waits before it announces a commit to its followers.
    pub commit_delay: Duration,
    /// How long small appends to followers outside the quorum may be delayed for batching.
    pub append_delay: Duration,
    /// A follower that misses this many entries is sent them without that delay. 0 disables the delay.
    pub eager_append_entries: u64,
    /// A follower that misses this many bytes of entries is sent them without `append_delay`.
    pub eager_append_bytes: usize,
    /// How often a failed message is repeated before the next heartbeat.
    pub retries_max: u32,
    /// The most entries in one message.
    pub append_entries_max: usize,
    /// The most bytes of entries in one message, unless a single entry is longer.
    pub append_bytes_max: usize,
    /// The most messages with entries that may be in flight to one node. Within this limit, a node gets one for each
    /// millisecond that its replies take, including its sync, and at least four.
    pub inflight_appends_max: usize,
    /// The most bytes of entries that may be in flight to one node, unless a single message is longer.
    pub inflight_bytes_max: usize,
    /// The most bytes in a piece of a snapshot. Encoded as base64, a piece must fit into one message.
    pub piece_bytes_max: usize,
    /// A leader refuses further commands while this many bytes of entries are uncommitted.
    pub uncommitted_bytes_max: usize,
    /// A leader refuses further reads while this many wait for confirmation. Reads that a driver requests together
    /// count as one.
    pub reads_max: usize,
    /// See [`RaftConfig::trailing_entries`].
    pub trailing_entries: u64,
    /// The most bytes that these trailing entries may have.
    pub trailing_bytes_max: usize,
    /// The most bytes of entries that stay in the log for a node that is receiving a snapshot and needs them
    /// afterwards.
    pub transfer_bytes_max: usize,
    /// While the entries in memory exceed this many bytes, the oldest ones are *evicted* if they are committed and on
    /// the disk. The host then reads them when they are needed: see [`Effects::loads`](super::Effects::loads) and
    /// [`Core::evicted`](super::Core::evicted). A host that cannot do that sets `usize::MAX`.
    pub log_cache_bytes: usize,
    /// The rules of the algorithm, which only tests break.
    pub(super) rules: Rules,
}

impl RaftConfig {
    /// The defaults for node `id`.
    pub fn new(id: NodeId, membership: Membership, seed: u64) -> Self {
        Self {
            id,
            incarnation: None,
            membership,
            seed,
            election_timeout: Duration::from_millis(200),
            heartbeat: Duration::from_millis(50),
            commit_delay: Duration::from_millis(5),
            append_delay: Duration::from_millis(4),
            eager_append_entries: 64,
            eager_append_bytes: 16 << 10,
            retries_max: 3,
            append_entries_max: 4_096,
            append_bytes_max: 1 << 20,
            inflight_appends_max: 16,
            inflight_bytes_max: 4 << 20,
            piece_bytes_max: 1 << 20,
            uncommitted_bytes_max: 64 << 20,
            reads_max: 65_536,
            trailing_entries: 1_000,
            trailing_bytes_max: 4 << 20,
            transfer_bytes_max: 64 << 20,
            log_cache_bytes: LOG_CACHE_BYTES,
            rules: Rules::default(),
        }
    }

    /// The incarnation that this node's data directory names. A membership that names another incarnation for the same
    /// id means another node.
    #[must_use]
    pub fn incarnation(mut self, incarnation: Incarnation) -> Self {
        self.incarnation = Some(incarnation);
        self
    }

    /// How long a node waits for a leader before it campaigns, randomized between this and twice this; 200 ms by
    /// default. It waits longer if a round trip to a majority takes long.
    #[must_use]
    pub fn election_timeout(mut self, timeout: Duration) -> Self {
        self.election_timeout = timeout;
        self
    }

    /// How often an idle leader sends heartbeats to its followers; 50 ms by default.
    #[must_use]
    pub fn heartbeat(mut self, interval: Duration) -> Self {
        self.heartbeat = interval;
        self
    }

    /// How many entries stay in the log after a snapshot, for followers that are a little behind; 1,000 by default.
    #[must_use]
    pub fn trailing_entries(mut self, entries: u64) -> Self {
        self.trailing_entries = entries;
        self
    }

    /// Makes the node run with a bug, so that a test can show whether it would find it.
    #[cfg(feature = "bugs")]
    #[must_use]
    pub fn bug(mut self, bug: Option<Bug>) -> Self {
        self.rules = Rules::with_bug(bug);
        self
    }

    pub(super) fn election_timeout_us(&self) -> u64 {
        micros(self.election_timeout)
    }

    pub(super) fn heartbeat_us(&self) -> u64 {
        micros(self.heartbeat)
    }

    pub(super) fn commit_delay_us(&self) -> u64 {
        micros(self.commit_delay)
    }

    pub(super) fn append_delay_us(&self) -> u64 {
        micros(self.append_delay)
    }
}

/// The core counts in the microseconds of [`Time`](super::Time).
fn micros(duration: Duration) -> u64 {
    duration.as_secs().saturating_mul(1_000_000).saturating_add(duration.subsec_micros().into())
}
