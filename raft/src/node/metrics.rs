//! What a node reports at `/metrics` beside its counters: its role and its progress at that moment.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use traitwire::Reading;
use traitwire::prometheus_client::collector::Collector;
use traitwire::prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use traitwire::prometheus_client::metrics::MetricType;
use traitwire::prometheus_client::metrics::gauge::ConstGauge;
use traitwire::prometheus_client::registry::Registry;
use traitwire::sync::Mutex;

use super::DynNode;
use super::backup_notes::{BackupNotes, since_1970};
use super::others::Others;
use super::tasks::TaskMetrics;
use crate::Status;
use crate::core::{DiskSpace, RaftRole};
use crate::rows::read_ahead::ReadCosts;
use crate::services::raft::NodeId;
use crate::services::rsm::VersionInfo;
use crate::shared::problems::MachineProblem;

/// What other parts of a node note for its metrics and its readiness.
#[derive(Default)]
pub(super) struct Noted {
    /// The voters that do not answer. A new one counts as reachable until a call to it fails.
    pub(super) silent_voters: AtomicU64,
    pub(super) backups: Mutex<BackupNotes>,
    /// The leader, while this node hears from it and cannot call it.
    pub(super) leader_out_of_reach: Mutex<Option<NodeId>>,
}

fn voters(node: &DynNode) -> u64 {
    node.rsm.raft().membership().borrow().membership.voters.len() as u64
}

/// Adds the metrics of a node to those that its server reports.
pub(super) fn register(node: &Arc<DynNode>, registry: &mut Registry) {
    node.rsm.raft().metrics().register(registry);
    let registry = registry.sub_registry_with_prefix("traitwire_server");
    let mut gauge = |name: &str, help: &str, read: fn(&DynNode) -> f64| {
        let node = node.clone();
        registry.register(name, help, Reading::gauge(move || read(&node)));
    };
    gauge("id", "The id of the node", |node| count(node.rsm.raft().id()));
    gauge("has_leader", "Whether the node knows a leader", |node| truth(node.status().leader.is_some()));
    gauge("is_leader", "Whether the node leads", |node| truth(node.status().role == RaftRole::Leader));
    gauge("is_voter", "Whether the node votes; a learner does not", |node| truth(node.status().is_voter));
    gauge("voters", "The number of voters in the cluster", |node| count(voters(node)));
    gauge("reachable_voters", "The voters that answer the node, including itself", |node| {
        count(voters(node).saturating_sub(node.noted.silent_voters.load(Ordering::Relaxed)))
    });
    gauge("term", "The term of the node", |node| count(node.status().term));
    gauge("log_entries", "Entries in the log after the last snapshot", |node| {
        let status = node.status();
        count(status.last_index.saturating_sub(status.snapshot_index))
    });
    gauge("proposals_pending", "Commands that wait for their replies", |node| count(node.rsm.waiting() as u64));
    gauge("timers_pending", "Timers that have not run yet", |node| count(node.rsm.effects().timer_count() as u64));
    gauge("timers_failed", "Timers that have panicked or returned an error", |node| {
        count(node.rsm.effects().failed_count() as u64)
    });
    gauge("timers_overdue_seconds", "How long ago the next timer was due; 0 unless the node leads", |node| {
        node.rsm.overdue_timer().map_or(0.0, |timer| timer.late_by.as_secs_f64())
    });
    gauge("behind_seconds", "For how long the node has lacked entries that its leader had committed", |node| {
        node.freshness.lag.behind(Instant::now(), node.rsm.applied_index()).as_secs_f64()
    });
    gauge("disk_full", "Whether writes are refused because the disk is full", |node| {
        truth(node.status().disk == DiskSpace::Full)
    });
    gauge("disk_fault", "Whether the disk keeps failing, or rows are damaged", |node| {
        truth(node.rsm.raft().problems().has_disk_fault())
    });
    gauge("cannot_take_part", "Whether the node cannot take part in its cluster; `status` says why", |node| {
        truth(node.rsm.raft().problems().own().is_some())
    });
    gauge("snapshot_fails", "Whether the last snapshot could not be saved, so that the log keeps growing", |node| {
        truth(node.rsm.raft().problems().has(MachineProblem::Snapshot))
    });
    gauge("has_problem", "Whether anything limits the node; `status` says what", |node| {
        truth(node.rsm.raft().problems().all().is_some())
    });
    gauge("states_differ", "Whether the last comparison has found different replies or states", |node| {
        truth(node.rsm.raft().problems().has(MachineProblem::ConsistencyCheck))
    });
    gauge("holds_version", "Whether the node keeps the cluster from raising its versions", |node| {
        truth(node.rsm.versions().holds_version)
    });
    let rsm = node.rsm.clone();
    registry.register_collector(Box::new(Versions(Box::new(move || rsm.versions().versions))));
    registry.register_collector(Box::new(Cluster(node.others.clone())));
    registry.register_collector(Box::new(TaskMetrics(node.rsm.clone())));
    register_backups(node, registry);
    register_sizes(node, registry);
    register_counters(node, registry);
    register_row_reads(node, registry);
}

/// The id of the node's cluster. It is a label, because a sample cannot hold its 128 bits.
struct Cluster(Arc<Others>);

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").finish_non_exhaustive()
    }
}

impl Collector for Cluster {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Always 1. The label is the id of the node's cluster, and empty while it has none.";
        let mut family = encoder.encode_descriptor("cluster_id", help, None, MetricType::Gauge)?;
        let id = self.0.cluster_id().map(|id| id.to_string()).unwrap_or_default();
        ConstGauge::new(1_i64).encode(family.encode_family(&[("id", id.as_str())])?)
    }
}

/// Adds what the node was told about backups and archives.
fn register_backups(node: &Arc<DynNode>, registry: &mut Registry) {
    let mut gauge = |name: &str, help: &str, read: fn(&BackupNotes) -> Duration| {
        let node = node.clone();
        registry.register(name, help, Reading::gauge(move || count(read(&node.noted.backups.lock()).as_secs())));
    };
    gauge("last_backup_time_seconds", "When the last backup that was reported to the node was taken, or 0", |notes| {
        notes.last_backup(since_1970())
    });
    gauge("last_archive_time_seconds", "When an archive was last known to have all commands, or 0", |notes| {
        notes.last_complete_archive
    });
    gauge("last_archive_gap_time_seconds", "When an archiver last found a gap in its archive, or 0", |notes| {
        notes.last_gap
    });
    gauge("last_archive_fork_time_seconds", "When an archiver last found that the cluster went back, or 0", |notes| {
        notes.last_fork
    });
    registry.register_collector(Box::new(Archives(node.noted.clone())));
}

/// The time of each archive.
struct Archives(Arc<Noted>);

impl fmt::Debug for Archives {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Archives").finish_non_exhaustive()
    }
}

impl Collector for Archives {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "When each archive last had all commands, or else when its archiver first reported.";
        let mut family = encoder.encode_descriptor("archive_time_seconds", help, None, MetricType::Gauge)?;
        let times = self.0.backups.lock().archive_times(since_1970());
        times.iter().try_for_each(|(name, time)| {
            let labels = [("archive", name.as_str())];
            ConstGauge::new(count(time.as_secs())).encode(family.encode_family(&labels)?)
        })
    }
}

/// Adds the sizes of the state and of its parts, and their limits.
fn register_sizes(node: &Arc<DynNode>, registry: &mut Registry) {
    let mut gauge = |name: &str, help: &str, read: fn(&DynNode) -> f64| {
        let node = node.clone();
        registry.register(name, help, Reading::gauge(move || read(&node)));
    };
    gauge("state_bytes", "The size of the state, as the quota counts it", |node| count(node.rsm.space().state_bytes));
    gauge("table_rows", "The rows of all tables", |node| count(node.rsm.space().tables.unwrap_or_default().rows));
    gauge("table_file_bytes", "The size of the files of tables", |node| {
        count(node.rsm.space().tables.unwrap_or_default().file_bytes)
    });
    gauge("idempotency_keys", "The idempotency keys that are kept", |node| count(node.rsm.key_usage().count));
    gauge("idempotency_key_bytes", "The size of those keys with their replies", |node| {
        count(node.rsm.key_usage().bytes)
    });
    gauge("idempotency_key_limit_bytes", "The size at which new keys are refused", |node| {
        count(node.rsm.key_bytes_max())
    });
    gauge("quota_bytes", "How large the state may get", |node| {
        node.rsm.space().quota_bytes.map_or(f64::INFINITY, count)
    });
    gauge("disk_free_bytes", "The free space on the disk of the data directory", |node| {
        node.rsm.space().disk_free_bytes.map_or(f64::INFINITY, count)
    });
    gauge("disk_room_bytes", "About how much the state can grow until this disk refuses writes", |node| {
        node.rsm.space().disk_room_bytes.map_or(f64::INFINITY, count)
    });
    gauge("refuses_growth", "Whether the quota or the disk allows only commands that free space", |node| {
        truth(node.rsm.space().refuses_growth)
    });
}

fn register_counters(node: &Arc<DynNode>, registry: &mut Registry) {
    let mut counter = |name: &str, help: &str, read: fn(&DynNode) -> u64| {
        let node = node.clone();
        registry.register(name, help, Reading::counter(move || count(read(&node))));
    };
    counter("proposals_committed", "Entries of the log that are known to be committed", |node| {
        node.status().commit_index
    });
    counter("damage_found", "How often the node has found its files damaged", |node| {
        node.rsm.raft().problems().damage_count()
    });
    counter("proposals_applied", "Entries of the log that are a part of the state", |node| node.rsm.applied_index());
}

/// Adds what reading the rows of tables has cost.
fn register_row_reads(node: &Arc<DynNode>, registry: &mut Registry) {
    let mut counter = |name: &str, help: &str, read: fn(ReadCosts) -> f64| {
        let node = node.clone();
        registry.register(name, help, Reading::counter(move || read(node.rsm.read_ahead().costs())));
    };
    counter("table_blocking_read_seconds", "Time in which a call has read rows, and all others have waited", |costs| {
        costs.blocking.as_secs_f64()
    });
    counter("table_wait_seconds", "Time that calls have waited for rows that were read ahead, added up", |costs| {
        costs.waited.as_secs_f64()
    });
    counter("table_rows_read_ahead", "Rows that were read before their calls ran", |costs| {
        count(costs.rows_read_ahead)
    });
}

/// The versions of each service.
struct Versions(Box<dyn Fn() -> Vec<VersionInfo> + Send + Sync>);

impl fmt::Debug for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Versions").finish_non_exhaustive()
    }
}

impl Collector for Versions {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let services = (self.0)();
        // Writes one gauge, with a value for each service.
        let mut family = |name, help, version: fn(&VersionInfo) -> u32| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            services.iter().try_for_each(|service| {
                let labels = [("service", service.name.as_str())];
                ConstGauge::new(i64::from(version(service))).encode(family.encode_family(&labels)?)
            })
        };
        family("service_version", "The version by which the commands of a service run.", |info| info.version)?;
        family("program_version", "The newest version of a service that this binary has.", |info| info.newest)
    }
}

impl DynNode {
    fn status(&self) -> Status {
        self.rsm.raft().status()
    }
}

fn truth(is_true: bool) -> f64 {
    if is_true { 1.0 } else { 0.0 }
}

#[expect(clippy::cast_precision_loss, reason = "beyond 2^53, the last digits do not matter")]
fn count(number: u64) -> f64 {
    number as f64
}
