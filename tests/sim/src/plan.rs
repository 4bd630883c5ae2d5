//! What a run consists of: nodes, network, faults and load. A seed determines all of it.

use traitwire_kv::bugs::ServiceBug;
use traitwire_raft::bugs::RsmBug;
use traitwire_raft_core::core::{Bug, LOG_CACHE_BYTES, RaftConfig};
use traitwire_raft_core::services::raft::{Membership, NodeId};

pub use crate::change_plan::{ChangePlan, Changes};
use crate::host_bug::HostBug;
use crate::nemesis::Fault;
use crate::network::{Profile, Span};

/// One second.
pub const SECOND_US: u64 = 1_000_000;

/// A run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Determines every random choice.
    pub seed: u64,
    /// How many nodes there are.
    pub nodes: u64,
    /// How the network treats messages while there are faults.
    pub profile: Profile,
    /// The faults. One that is listed several times is more frequent.
    pub faults: Vec<Fault>,
    /// The time between two faults.
    pub fault_gap_us: Span,
    /// How long there are faults and clients.
    pub busy_us: u64,
    /// What clients do.
    pub load: Load,
    /// The settings of the hosts.
    pub host: HostSettings,
    /// The settings of the cores.
    pub core: CoreSettings,
    /// How the membership changes, if it does.
    pub changes: Option<ChangePlan>,
    /// The bug to run with.
    pub bug: Option<SeededBug>,
}

/// A bug to run with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SeededBug {
    /// A bug in the algorithm.
    Core(Bug),
    /// A bug in its host.
    Host(HostBug),
    /// A bug in the replicated state machine.
    Rsm(RsmBug),
    /// A bug in the services, the clients or the lock.
    Service(ServiceBug),
}

/// What clients do.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// How many there are.
    pub clients: u64,
    /// How many keys they share.
    pub keys: u64,
    /// The chance, in thousandths, that a call is a read.
    pub reads: u32,
    /// How long a client waits after a call before the next one.
    pub think_us: Span,
    /// How long it waits for a reply.
    pub patience_us: u64,
}

/// The settings of the hosts.
#[derive(Clone, Copy, Debug)]
pub struct HostSettings {
    /// How long a sync takes.
    pub sync_us: Span,
    /// How long it takes to apply committed entries.
    pub apply_us: Span,
    /// How late a timer is.
    pub timer_late_us: Span,
    /// After how many entries a snapshot is taken; 0 for never.
    pub snapshot_every: u64,
    /// How long it takes to save one.
    pub save_us: Span,
    /// The most bytes in a piece of one.
    pub piece_bytes: usize,
    /// How many bytes are appended to each snapshot to make it larger.
    pub ballast_bytes: usize,
    /// The bytes of a segment of the log.
    pub segment_bytes: u64,
    /// How many bytes of entries stay in memory.
    pub log_cache_bytes: usize,
    /// How long a log is idle before its storage is notified.
    pub idle_us: u64,
    /// The most that clocks are fast or slow, in millionths.
    pub clock_drift: u64,
}

/// The settings of the cores that differ between runs.
#[derive(Clone, Copy, Debug)]
pub struct CoreSettings {
    /// See [`RaftConfig::append_entries_max`].
    pub append_entries_max: usize,
    /// See [`RaftConfig::append_bytes_max`].
    pub append_bytes_max: usize,
    /// See [`RaftConfig::inflight_appends_max`].
    pub inflight_appends_max: usize,
    /// See [`RaftConfig::uncommitted_bytes_max`].
    pub uncommitted_bytes_max: usize,
    /// See [`RaftConfig::reads_max`].
    pub reads_max: usize,
    /// See [`RaftConfig::trailing_entries`].
    pub trailing_entries: u64,
    /// See [`RaftConfig::eager_append_entries`].
    pub eager_append_entries: u64,
}

impl Plan {
    /// A cluster without load and without faults.
    pub fn calm(nodes: u64, seed: u64) -> Self {
        Self {
            seed,
            nodes,
            profile: Profile::REL,
            faults: Vec::new(),
            fault_gap_us: Span::new(SECOND_US, SECOND_US),
            busy_us: 10 * SECOND_US,
            load: Load { clients: 0, keys: 4, reads: 300, think_us: Span::new(1_000, 20_000), patience_us: SECOND_US },
            host: HostSettings::USUAL,
            core: CoreSettings::usual(),
            changes: None,
            bug: None,
        }
    }

    /// What a seed draws.
    pub fn draw(seed: u64, bug: Option<SeededBug>) -> Self {
        let mut random = fastrand::Rng::with_seed(seed ^ 0x005E_ED0F_91A4);
        let random = &mut random;
        let nodes = pick(random, &[1, 2, 3, 3, 3, 3, 3, 3, 3, 4, 5, 5, 5, 5, 7]);
        let profile = Profile::draw(random);
        let gap_us = pick(random, &[20_000, 50_000, 100_000, 300_000, 1_000_000]);
        let plan = Self {
            seed,
            nodes,
            profile,
            faults: Fault::draw(random),
            fault_gap_us: Span::new(gap_us / 4, 2 * gap_us),
            busy_us: pick(random, &[5, 10, 20]) * SECOND_US,
            load: Load::draw(random),
            host: HostSettings { log_cache_bytes: log_cache_bytes(seed), ..HostSettings::draw(random) },
            core: CoreSettings::draw(random),
            changes: None,
            bug,
        };
        if random.u8(0..8) == 0 { plan.with_short_leaderships(random) } else { plan }
    }

    /// Leaders change while their entries are in flight, one at a time (Raft, figure 8).
    fn with_short_leaderships(self, random: &mut fastrand::Rng) -> Self {
        let mut faults = vec![Fault::CrashLeader, Fault::CrashLeaderAtSync, Fault::IsolateLeader, Fault::Heal];
        faults.extend([Fault::LeaderInMinority, Fault::CutOneWay, Fault::PauseLeader]);
        faults.retain(|_| random.u8(0..4) > 0);
        faults.push(Fault::Transfer);
        let slow_us = pick(random, &[2_000, 20_000, 80_000]);
        Self {
            nodes: pick(random, &[3, 5, 5, 5]),
            faults,
            fault_gap_us: Span::new(50_000, pick(random, &[300_000, 600_000])),
            profile: Profile { delay_us: Span::new(slow_us / 20, slow_us), ..self.profile },
            load: Load { think_us: Span::new(1_000, 10_000), reads: 100, ..self.load },
            host: HostSettings { sync_us: Span::new(100, slow_us), ..self.host },
            core: CoreSettings { append_entries_max: 1, inflight_appends_max: 1, ..self.core },
            ..self
        }
    }

    pub(crate) fn node_ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        1..=self.nodes
    }

    /// The settings of a node's core.
    pub(crate) fn core_config(&self, id: NodeId, seed: u64) -> RaftConfig {
        // A founded cluster has its membership only in its log.
        let membership =
            if self.changes.is_some() { Membership::default() } else { Membership::from_voters(self.node_ids()) };
        let bug = match self.bug {
            Some(SeededBug::Core(bug)) => Some(bug),
            Some(SeededBug::Host(_) | SeededBug::Rsm(_) | SeededBug::Service(_)) | None => None,
        };
        let mut config = RaftConfig::new(id, membership, seed).bug(bug);
        config.piece_bytes_max = self.host.piece_bytes;
        config.log_cache_bytes = self.host.log_cache_bytes;
        config.append_entries_max = self.core.append_entries_max;
        config.append_bytes_max = self.core.append_bytes_max;
        config.inflight_appends_max = self.core.inflight_appends_max;
        config.uncommitted_bytes_max = self.core.uncommitted_bytes_max;
        config.reads_max = self.core.reads_max;
        config.trailing_entries = self.core.trailing_entries;
        config.eager_append_entries = self.core.eager_append_entries;
        config
    }

    pub(crate) fn has(&self, bug: HostBug) -> bool {
        self.bug == Some(SeededBug::Host(bug))
    }
}

impl Load {
    fn draw(random: &mut fastrand::Rng) -> Self {
        let think_us = pick(random, &[5_000, 20_000, 50_000, 200_000]);
        Self {
            clients: random.u64(1..=8),
            keys: random.u64(1..=8),
            reads: pick(random, &[100, 300, 600]),
            think_us: Span::new(think_us / 8, think_us),
            patience_us: pick(random, &[200_000, 1_000_000, 3_000_000]),
        }
    }
}

impl HostSettings {
    pub(crate) const USUAL: Self = Self {
        sync_us: Span::new(100, 500),
        apply_us: Span::new(0, 50),
        timer_late_us: Span::new(0, 100),
        snapshot_every: 0,
        save_us: Span::new(1_000, 5_000),
        piece_bytes: 1 << 16,
        ballast_bytes: 0,
        segment_bytes: 1 << 16,
        log_cache_bytes: LOG_CACHE_BYTES,
        idle_us: 50_000,
        clock_drift: 0,
    };

    fn draw(random: &mut fastrand::Rng) -> Self {
        let sync_us = pick(random, &[500, 2_000, 5_000, 30_000]);
        let apply_us = pick(random, &[0, 100, 3_000, 20_000]);
        Self {
            sync_us: Span::new(100, sync_us),
            apply_us: Span::new(0, apply_us),
            timer_late_us: Span::new(0, pick(random, &[0, 1_000, 10_000])),
            snapshot_every: pick(random, &[0, 2, 5, 15, 50]),
            save_us: Span::new(500, pick(random, &[1_000, 20_000, 300_000])),
            piece_bytes: pick(random, &[16, 50, 200, 1 << 16]),
            ballast_bytes: 0,
            segment_bytes: pick(random, &[1 << 11, 1 << 13, 1 << 15]),
            log_cache_bytes: LOG_CACHE_BYTES,
            idle_us: pick(random, &[1_000, 10_000, 100_000]),
            clock_drift: pick(random, &[0, 10_000, 100_000]),
        }
    }
}

impl CoreSettings {
    fn usual() -> Self {
        let config = RaftConfig::new(1, Membership::from_voters([1]), 0);
        Self {
            append_entries_max: config.append_entries_max,
            append_bytes_max: config.append_bytes_max,
            inflight_appends_max: config.inflight_appends_max,
            uncommitted_bytes_max: config.uncommitted_bytes_max,
            reads_max: config.reads_max,
            trailing_entries: config.trailing_entries,
            eager_append_entries: config.eager_append_entries,
        }
    }

    fn draw(random: &mut fastrand::Rng) -> Self {
        let usual = Self::usual();
        Self {
            append_entries_max: pick(random, &[1, 2, 8, usual.append_entries_max]),
            append_bytes_max: pick(random, &[50, 200, usual.append_bytes_max, usual.append_bytes_max]),
            inflight_appends_max: pick(random, &[1, 2, 4]),
            uncommitted_bytes_max: pick(random, &[400, 4_000, usual.uncommitted_bytes_max]),
            reads_max: pick(random, &[2, usual.reads_max, usual.reads_max]),
            trailing_entries: pick(random, &[0, 0, 3, 20]),
            eager_append_entries: pick(random, &[0, 2, usual.eager_append_entries]),
        }
    }
}

/// How many bytes of entries stay in memory in the run of a seed. In a quarter of the runs, that is none or a few.
pub(crate) fn log_cache_bytes(seed: u64) -> usize {
    match seed % 8 {
        3 => 0,
        7 => 500,
        _ => LOG_CACHE_BYTES,
    }
}

/// One of several.
pub(crate) fn pick<T: Copy>(random: &mut fastrand::Rng, from: &[T]) -> T {
    from[random.usize(0..from.len())]
}
