//! What a node counts for its operators. The names are those of etcd with another prefix.

use std::time::Duration;

use traitwire::prometheus_client::metrics::counter::Counter;
use traitwire::prometheus_client::metrics::family::Family;
use traitwire::prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use traitwire::prometheus_client::registry::{Registry, Unit};

use crate::services::raft::NodeId;

/// The label with the id of another node.
type To = [(&'static str, NodeId); 1];

/// The label that says why a snapshot was taken.
type Reason = [(&'static str, &'static str); 1];

/// The counters of a node. Everything else is read from its status.
#[derive(Debug)]
pub struct RaftMetrics {
    leader_changes: Counter,
    /// Commands without a reply, counted by the state machine.
    #[doc(hidden)]
    pub failed_proposals: Counter,
    /// Commands that have panicked on a majority.
    #[doc(hidden)]
    pub aborted_commands: Counter,
    /// The metrics of calls count a batch once. These count what is in it.
    #[doc(hidden)]
    pub batched_commands: Counter,
    #[doc(hidden)]
    pub batched_queries: Counter,
    #[doc(hidden)]
    pub forwarded_commands: Counter,
    #[doc(hidden)]
    pub replays: Counter,
    /// The bytes of the commands written to the log. Snapshots set their pace by it.
    pub(crate) logged_bytes: Counter,
    snapshots: Family<Reason, Counter>,
    sync_time: Histogram,
    round_trips: Family<To, Histogram>,
}

/// From 0.1 ms to 3.3 s.
fn histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.000_1, 2.0, 16))
}

impl Default for RaftMetrics {
    fn default() -> Self {
        Self {
            leader_changes: Counter::default(),
            failed_proposals: Counter::default(),
            aborted_commands: Counter::default(),
            batched_commands: Counter::default(),
            batched_queries: Counter::default(),
            forwarded_commands: Counter::default(),
            replays: Counter::default(),
            logged_bytes: Counter::default(),
            snapshots: Family::default(),
            sync_time: histogram(),
            round_trips: Family::new_with_constructor(histogram),
        }
    }
}

impl RaftMetrics {
    /// Notes that the node follows another leader than before.
    pub(crate) fn leader_changed(&self) {
        self.leader_changes.inc();
    }

    /// Notes that the node has saved a snapshot of its own.
    #[doc(hidden)]
    pub fn snapshot_taken(&self, reason: &'static str) {
        self.snapshots.get_or_create(&[("reason", reason)]).inc();
    }

    /// Notes how long the disk took for a sync.
    pub(crate) fn synced(&self, took: Duration) {
        self.sync_time.observe(took.as_secs_f64());
    }

    /// Notes how long another node took to answer.
    pub(crate) fn round_trip(&self, to: NodeId, took: Duration) {
        self.round_trips.get_or_create(&[("to", to)]).observe(took.as_secs_f64());
    }

    /// Forgets a node that is no longer a member.
    pub(crate) fn forget(&self, node: NodeId) {
        self.round_trips.remove(&[("to", node)]);
    }

    /// Adds the counters to those that a server reports.
    pub fn register(&self, registry: &mut Registry) {
        let help = "How often this node has learnt of a new leader";
        registry.register("traitwire_server_leader_changes_seen", help, self.leader_changes.clone());
        let help = "Commands without a reply: refused, lost, or not committed in time";
        registry.register("traitwire_server_proposals_failed", help, self.failed_proposals.clone());
        let help = "Commands that have panicked, and have no effect";
        registry.register("traitwire_server_commands_panicked", help, self.aborted_commands.clone());
        let help = "Commands that have arrived in calls of rsm.submit_batch";
        registry.register("traitwire_server_batched_commands", help, self.batched_commands.clone());
        let help = "Queries that have arrived in calls of rsm.query_batch";
        registry.register("traitwire_server_batched_queries", help, self.batched_queries.clone());
        let help = "Commands that have arrived from followers in calls of rsm.forward";
        registry.register("traitwire_server_forwarded_commands", help, self.forwarded_commands.clone());
        let help = "Calls that have got the stored reply of their idempotency key";
        registry.register("traitwire_server_idempotent_replays", help, self.replays.clone());
        let help = "Snapshots that this node has taken, by their reason";
        registry.register("traitwire_server_snapshots_taken", help, self.snapshots.clone());
        let help = "Bytes of the commands that this node has written to its log";
        registry.register_with_unit("traitwire_disk_wal_write", help, Unit::Bytes, self.logged_bytes.clone());
        let help = "Time that the disk takes to make a batch of the log durable";
        let name = "traitwire_disk_wal_fsync_duration";
        registry.register_with_unit(name, help, Unit::Seconds, self.sync_time.clone());
        let help = "Time that another node takes to answer a short message";
        let name = "traitwire_network_peer_round_trip_time";
        registry.register_with_unit(name, help, Unit::Seconds, self.round_trips.clone());
    }
}
