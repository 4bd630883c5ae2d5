//! What a run of whole nodes consists of.

use super::world::FaultKind;
use crate::network::{Profile, Span};
use crate::plan::{SECOND_US, log_cache_bytes};

/// A run.
#[derive(Clone, Debug)]
pub struct StackPlan {
    /// Determines every random choice.
    pub seed: u64,
    /// How many nodes there are.
    pub nodes: u64,
    /// How the network between nodes treats messages while there are faults.
    pub between: Profile,
    /// The same for messages between clients and nodes.
    pub in_front: Profile,
    /// The faults. One that is listed several times is more frequent.
    pub faults: Vec<FaultKind>,
    /// The time between two faults.
    pub fault_gap_us: Span,
    /// How long there are faults and clients.
    pub busy_us: u64,
    /// Clients of the cluster.
    pub clients: u64,
    /// Whether these are tasks of one program, which share a session and HTTP requests.
    pub clients_share: bool,
    /// Clients that know only one node each.
    pub single_clients: u64,
    /// Clients that contend for one lock.
    pub lock_clients: u64,
    /// Clients that watch keys.
    pub watchers: u64,
    /// How many keys the clients share.
    pub keys: u64,
    /// How long a client waits after a call before the next one.
    pub think_us: Span,
    /// After how many bytes of log a snapshot is taken; 0 for never.
    pub snapshot_log_bytes: usize,
    /// How many entries stay in the log after a snapshot.
    pub trailing_entries: u64,
    /// How many bytes of entries stay in memory.
    pub log_cache_bytes: usize,
}

/// A scenario with a name.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Its name.
    pub name: &'static str,
    nodes: u64,
    profile: Profile,
    faults: &'static [FaultKind],
    clients: u64,
    clients_share: bool,
    lock_clients: u64,
    watchers: u64,
    keys: u64,
    snapshots: bool,
}

use FaultKind::{CutOneWay, Halves, Heal, Isolate, IsolateLeader, Kill, KillAll, KillLeader, PowerLossAtWrite};

const CRASHES: &[FaultKind] = &[Kill, Kill, KillLeader, PowerLossAtWrite, KillAll];
const PARTITIONS: &[FaultKind] = &[Halves, Halves, Isolate, IsolateLeader, CutOneWay, Heal];
const BOTH: &[FaultKind] = &[Kill, KillLeader, PowerLossAtWrite, KillAll, Halves, Halves, IsolateLeader, Heal];
const CHAOS: &[FaultKind] = &[Kill, KillLeader];

const fn scenario(name: &'static str, nodes: u64, profile: Profile, faults: &'static [FaultKind]) -> Scenario {
    Scenario {
        name,
        nodes,
        profile,
        faults,
        clients: 0,
        clients_share: false,
        lock_clients: 0,
        watchers: 0,
        keys: 4,
        snapshots: false,
    }
}

impl Scenario {
    const fn clients(self, clients: u64) -> Self {
        Self { clients, ..self }
    }

    const fn one_program(self) -> Self {
        Self { clients_share: true, ..self }
    }

    const fn locks(self, lock_clients: u64) -> Self {
        Self { lock_clients, ..self }
    }

    const fn watchers(self, watchers: u64) -> Self {
        Self { watchers, ..self }
    }

    const fn keys(self, keys: u64) -> Self {
        Self { keys, ..self }
    }

    const fn snapshots(self) -> Self {
        Self { snapshots: true, ..self }
    }

    /// The plan of this scenario, whose random choices `seed` determines.
    pub fn plan(&self, seed: u64) -> StackPlan {
        let is_chaos = self.faults == CHAOS;
        StackPlan {
            nodes: self.nodes,
            between: self.profile,
            in_front: self.profile,
            faults: self.faults.to_vec(),
            fault_gap_us: if is_chaos { Span::new(25_000, 100_000) } else { Span::new(100_000, 1_500_000) },
            busy_us: 8 * SECOND_US,
            clients: self.clients,
            clients_share: self.clients_share,
            lock_clients: self.lock_clients,
            watchers: self.watchers,
            keys: self.keys,
            snapshot_log_bytes: if self.snapshots { 1_000 } else { 0 },
            ..StackPlan::calm(seed)
        }
    }
}

/// The scenarios of the replicated store, its lock and its snapshots.
pub const SCENARIOS: &[Scenario] = &[
    scenario("clients", 5, Profile::REL, &[]).clients(5),
    scenario("leader_crashes", 3, Profile::REL, &[KillLeader]).clients(1),
    scenario("all_nodes_crash", 5, Profile::REL, &[KillAll]).clients(1),
    scenario("half_lost", 5, Profile::U50, &[]).clients(5),
    scenario("partitions", 5, Profile::REL, PARTITIONS).clients(5),
    scenario("crashes", 5, Profile::REL, CRASHES).clients(5),
    scenario("crashes_and_partitions", 5, Profile::REL, BOTH).clients(3),
    scenario("crashes_and_loss", 5, Profile::U10, CRASHES).clients(5),
    scenario("crashes_and_heavy_loss", 5, Profile::U50, CRASHES).clients(5),
    scenario("all_faults", 5, Profile::U10, BOTH).clients(5),
    scenario("many_clients", 7, Profile::U10, BOTH).clients(15).keys(100),
    scenario("one_program", 3, Profile::REL, &[]).clients(20).one_program().keys(20),
    scenario("one_program_and_all_faults", 5, Profile::U10, BOTH).clients(20).one_program().keys(20),
    scenario("lock", 5, Profile::REL, &[]).locks(5),
    scenario("lock_with_many_clients", 5, Profile::REL, &[]).locks(32),
    scenario("lock_and_heavy_loss", 5, Profile::U50, &[]).locks(2),
    scenario("lock_with_8_clients_and_heavy_loss", 5, Profile::U50, &[]).locks(8),
    scenario("lock_in_chaos", 5, Profile::REL, CHAOS).locks(2),
    scenario("lock_and_leader_crashes", 5, Profile::REL, &[KillLeader]).locks(2),
    scenario("lock_in_chaos_and_heavy_loss", 5, Profile::U50, CHAOS).locks(4),
    scenario("snapshots_and_partitions", 3, Profile::REL, PARTITIONS).clients(3).snapshots(),
    scenario("snapshots_and_loss", 5, Profile::U10, &[]).clients(20).snapshots(),
    scenario("snapshots_and_crashes", 5, Profile::U10, CRASHES).clients(20).snapshots(),
    scenario("snapshots_with_many_clients", 7, Profile::U10, BOTH).clients(15).keys(100).snapshots(),
    scenario("duplicates", 5, Profile::DUP, BOTH).clients(5).locks(2),
    scenario("late_replies", 5, Profile::REO, BOTH).clients(5).locks(2),
    scenario("watchers", 3, Profile::REL, &[]).clients(1).watchers(3),
    scenario("watchers_and_all_faults", 5, Profile::U10, BOTH).clients(2).watchers(4).snapshots(),
];

impl StackPlan {
    /// The number of clients, including the one that checks the keys at the end.
    pub(super) fn all_clients(&self) -> u64 {
        self.clients + self.single_clients + self.lock_clients + self.watchers + 1
    }

    /// Whether a call whose error says that it was not executed never will be. A copy of it may.
    pub(super) fn promises_hold(&self) -> bool {
        self.in_front.duplicate == 0
    }

    /// Clients that know one node each, whose replies are lost, and outages that outlast their deadlines.
    pub(crate) fn long_outages(seed: u64) -> Self {
        Self {
            faults: vec![KillAll, Kill, Isolate, IsolateLeader],
            fault_gap_us: Span::new(100_000, 1_500_000),
            busy_us: 16 * SECOND_US,
            in_front: Profile::U50,
            single_clients: 9,
            keys: 30,
            ..Self::calm(seed)
        }
    }

    /// Three nodes without load and without faults.
    pub fn calm(seed: u64) -> Self {
        Self {
            seed,
            nodes: 3,
            between: Profile::REL,
            in_front: Profile::REL,
            faults: Vec::new(),
            fault_gap_us: Span::new(SECOND_US, SECOND_US),
            busy_us: SECOND_US,
            clients: 0,
            clients_share: false,
            single_clients: 0,
            lock_clients: 0,
            watchers: 0,
            keys: 4,
            think_us: Span::new(1_000, 20_000),
            snapshot_log_bytes: 0,
            trailing_entries: 10,
            log_cache_bytes: log_cache_bytes(seed),
        }
    }

    /// What a seed draws, with some clients that watch keys.
    pub fn draw_with_watchers(seed: u64) -> Self {
        Self { watchers: 1 + seed % 4, ..Self::draw(seed) }
    }

    /// What a seed draws.
    pub fn draw(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let nodes = pick(&mut random, &[1, 3, 3, 3, 5, 5, 7]);
        let between = Profile::draw(&mut random);
        let in_front = if random.bool() { between } else { Profile::draw(&mut random) };
        let mut faults: Vec<_> = FaultKind::ALL.into_iter().filter(|_| random.u8(0..3) > 0).collect();
        if random.u8(0..8) == 0 {
            faults.clear();
        }
        let gap_max = pick(&mut random, &[100_000, 500_000, 2_000_000]);
        Self {
            seed,
            nodes,
            between,
            in_front,
            faults,
            fault_gap_us: Span::new(gap_max / 10, gap_max),
            busy_us: random.u64(2..10) * SECOND_US,
            clients: random.u64(1..8),
            clients_share: false,
            single_clients: random.u64(0..4),
            lock_clients: pick(&mut random, &[0, 0, 2, 5]),
            watchers: 0,
            keys: pick(&mut random, &[1, 3, 20]),
            think_us: Span::new(0, pick(&mut random, &[2_000, 20_000, 100_000])),
            snapshot_log_bytes: pick(&mut random, &[0, 1_000, 10_000]),
            trailing_entries: pick(&mut random, &[0, 10, 1_000]),
            log_cache_bytes: log_cache_bytes(seed),
        }
    }
}

fn pick<T: Copy>(random: &mut fastrand::Rng, of: &[T]) -> T {
    *random.choice(of.iter()).expect("there are some")
}
