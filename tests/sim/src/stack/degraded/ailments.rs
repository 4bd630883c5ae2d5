//! The faults that make a node degraded, and the rule that damage on a minority is repaired.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use traitwire_raft_core::services::raft::NodeId;
use traitwire_raft_core::storage::wal::{Verdict, inspect};
use traitwire_testkit::disk::FaultyDisk;

use super::operator;
use crate::plan::SECOND_US;
use crate::stack::run::{converge, last_client};
use crate::stack::world::World;
use crate::violation::{Rule, Violation, ensure};

/// The most space that a disk has left when it fills up.
const FREE_BYTES_MAX: u64 = 60_000;

/// How long the removal of a member may take without faults.
const REMOVAL_MAX: Duration = Duration::from_secs(60);

/// A node checks its files after pauses that double, so within twice its age. A round and a repair take this long.
const REPAIR_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
enum Ailment {
    FlipBit,
    /// The same, and the node is killed before it can notice.
    FlipBitAndKill,
    FillDisk,
    FillAllDisks,
    FreeDisks,
    Remove,
    HearNobody,
    BeUnheard,
    Heal,
}

const ALL: [Ailment; 9] = [
    Ailment::FlipBit,
    Ailment::FlipBitAndKill,
    Ailment::FillDisk,
    Ailment::FillAllDisks,
    Ailment::FreeDisks,
    Ailment::Remove,
    Ailment::HearNobody,
    Ailment::BeUnheard,
    Ailment::Heal,
];

pub(super) struct Ailments {
    kinds: Vec<Ailment>,
    random: fastrand::Rng,
    /// The nodes whose bits flip. They are a minority, also after the removal.
    fragile: Vec<NodeId>,
    removable: Option<NodeId>,
    removing: JoinSet<()>,
    /// The snapshots that were damaged, with their nodes.
    snapshots: Vec<(NodeId, String)>,
}

impl Ailments {
    pub(super) fn new(world: &World, mut random: fastrand::Rng) -> Self {
        let mut fragile = world.members();
        random.shuffle(&mut fragile);
        let removable = if random.u8(..3) == 0 { fragile.pop() } else { None };
        fragile.truncate((fragile.len() - 1) / 2);
        let kinds = ALL.into_iter().filter(|_| random.u8(..3) > 0).collect();
        Self { kinds, random, fragile, removable, removing: JoinSet::new(), snapshots: Vec::new() }
    }

    /// Causes one ailment.
    pub(super) fn inflict(&mut self, world: &mut World) {
        let Some(ailment) = self.random.choice(&self.kinds).copied() else { return };
        let id = self.random.u64(1..=world.plan.nodes);
        let free = Some(if self.random.bool() { 0 } else { self.random.u64(..FREE_BYTES_MAX) });
        world.log.line(|| format!("-- {ailment:?}, with n{id} and {free:?} if it needs them"));
        match ailment {
            Ailment::FlipBit => drop(self.flip(world, "")),
            Ailment::FlipBitAndKill => self.flip(world, "").into_iter().for_each(|id| world.kill(id)),
            Ailment::FillDisk => world.host(id).disk.leave_free(free),
            Ailment::FillAllDisks => leave_free(world, free),
            Ailment::FreeDisks => leave_free(world, None),
            Ailment::Remove => {
                if let Some(id) = self.removable.take() {
                    world.host(id).is_removed = true;
                    self.removing.spawn(operator::remove(world.net.clone(), last_client(world), id));
                }
            }
            Ailment::HearNobody => world.cut(|_, to| to == id),
            Ailment::BeUnheard => world.cut(|from, _| from == id),
            Ailment::Heal => world.net.heal(),
        }
    }

    /// Flips a bit in a file of a fragile node whose name ends like this. The end of a log is spared: damage there
    /// looks like a torn write.
    fn flip(&mut self, world: &mut World, ending: &str) -> Option<NodeId> {
        let id = *self.random.choice(&self.fragile)?;
        let log = world.log.clone();
        let host = world.host(id);
        let files: Vec<_> = host.disk.files().into_iter().filter(|(name, _)| name.ends_with(ending)).collect();
        let (name, bytes) = self.random.choice(files)?;
        let written = bytes.iter().rposition(|byte| *byte != 0).map_or(bytes.len(), |last| last + 1);
        let offset = self.random.choice(0..written)?;
        let bit = self.random.u8(..8);
        if name.starts_with("wal-") && host.disk.is_recent(&name, offset) {
            return None;
        }
        log.line(|| format!("n{id}: bit {bit} of byte {offset} of {name} flips"));
        host.disk.flip(&name, offset, bit);
        host.is_damaged = true;
        if name.contains(".snap") {
            self.snapshots.push((id, name));
        }
        Some(id)
    }

    /// Ends all faults, and finishes the removal.
    pub(super) async fn end(&mut self, world: &mut World) -> Result<(), Violation> {
        leave_free(world, None);
        world.calm_down().await?;
        let end = Instant::now() + REMOVAL_MAX;
        while self.removing.try_join_next().is_none() && !self.removing.is_empty() {
            ensure(Instant::now() < end, Rule::Liveness, || format!("no removal within {REMOVAL_MAX:?}"))?;
            world.pass(SECOND_US / 10).await?;
        }
        Ok(())
    }

    /// In some runs, damages a snapshot of a cluster without work, where no newer one soon takes its place.
    pub(super) async fn damage_while_idle(&mut self, world: &mut World) -> Result<(), Violation> {
        if self.random.u8(..4) == 0 {
            self.flip(world, ".snap");
        }
        self.check_snapshots(world).await
    }

    async fn check_snapshots(&mut self, world: &mut World) -> Result<(), Violation> {
        let end = Instant::now() + Duration::from_micros(world.log.now_us()) + REPAIR_MAX;
        for (id, name) in self.snapshots.drain(..) {
            while world.host(id).disk.is_flipped(&name) {
                ensure(Instant::now() < end, Rule::Storage, || format!("node {id} keeps its damaged {name}"))?;
                world.pass(SECOND_US).await?;
            }
        }
        Ok(())
    }

    /// Checks that running nodes have replaced their damaged snapshots, and that a restart leaves no damage at all.
    pub(super) async fn check_repairs(&mut self, world: &mut World) -> Result<(), Violation> {
        self.check_snapshots(world).await?;
        for id in self.fragile.iter().copied() {
            if world.host(id).is_damaged {
                world.kill(id);
                operator::wait_for_voters(world).await?;
                check_log(id, &world.host(id).disk)?;
            }
        }
        converge(world).await
    }
}

fn leave_free(world: &mut World, bytes: Option<u64>) {
    (1..=world.plan.nodes).for_each(|id| world.host(id).disk.leave_free(bytes));
}

fn check_log(id: NodeId, disk: &FaultyDisk) -> Result<(), Violation> {
    let verdict = inspect(disk, &mut |_, _| ()).map(|inspection| inspection.verdict);
    ensure(matches!(verdict, Ok(Verdict::Sound)), Rule::Storage, || format!("the log of node {id}: {verdict:?}"))
}
