//! The steps of the guide, from any state to a healthy cluster.

use std::collections::HashSet;

use super::Violation;
use super::moves::Move;
use super::world::{BINARIES, Binary, Call, Model, NODES, QuickHash, Snapshot, Value, World};
use crate::rsm::guard::standing::Standing;

/// Each node needs a start and a wipe at most, and a changed advice doubles that.
const STEPS_MAX: usize = 16;

#[derive(Clone, Copy, PartialEq)]
enum Advice {
    /// Start this binary, which is in force, on each node. None needs an empty directory.
    RollBack(Binary),
    /// The release in force has lost, or has no single result. Start this binary on each node, and replace the nodes
    /// that refuse it or still differ.
    Replace(Binary),
}

impl Model {
    /// Follows the guide until the cluster is healthy. `curable` has the states from which that is known to work.
    pub(super) fn follow_guide(
        &mut self,
        mut world: World,
        curable: &mut HashSet<World, QuickHash>,
    ) -> Result<(), Violation> {
        let mut visited = Vec::new();
        for _ in 0..STEPS_MAX {
            if self.is_healthy(&world) || curable.contains(&world.sorted()) {
                curable.extend(visited);
                return Ok(());
            }
            visited.push(world.sorted());
            world = self.next_step(world)?;
        }
        Err(Violation::NoWayBack)
    }

    fn advice(&self, world: &World) -> Advice {
        let snapshots = world.nodes.iter().filter(|node| node.snapshot != Snapshot::BeforeTheCall);
        let mut lasting = snapshots.filter_map(|node| node.value).chain(world.agreed);
        if let Some(value) = Self::value_in_force(world)
            && !world.has_given_up
            && lasting.all(|other| other == value)
            && let Some(binary) = BINARIES.into_iter().find(|binary| world.in_force[*binary as usize])
        {
            return Advice::RollBack(binary);
        }
        let has_old_lost = self.guard(world.after_disputes[Value::Old as usize]).standing().is_outvoted();
        let value = world.agreed.unwrap_or(if has_old_lost { Value::New } else { Value::Old });
        let gives_it = |binary: &Binary| world.nodes.iter().all(|node| Self::value_of(*binary, node.is_odd) == value);
        Advice::Replace(BINARIES.into_iter().find(gives_it).unwrap_or(Binary::Careless))
    }

    /// Does one thing to one node, and waits for what follows from it.
    fn next_step(&mut self, world: World) -> Result<World, Violation> {
        let advice = self.advice(&world);
        let (Advice::RollBack(binary) | Advice::Replace(binary)) = advice;
        for id in NODES {
            if world.is_running(id) && world.nodes[id].binary == binary {
                continue;
            }
            match self.restart(world, id, binary)? {
                Some(next) => return self.settle(next),
                None if advice == Advice::RollBack(binary) => return Err(Violation::RollbackRefused),
                None => {}
            }
        }
        // A node that refuses the binary is needed for the quorum while another is replaced.
        for id in NODES.into_iter().filter(|id| !world.is_running(*id)) {
            if let Some(next) = self.restart(world, id, world.nodes[id].binary)? {
                return self.settle(next);
            }
        }
        let settled = self.settle(world)?;
        if settled != world || advice == Advice::RollBack(binary) {
            return Ok(settled);
        }
        if world.nodes.iter().all(|node| self.standing(node).is_outvoted())
            && (world.has_given_up || !matches!(world.call, Call::Protected(_)))
        {
            let accepted = self.accept_changed_results(world);
            return self.settle(accepted);
        }
        // An outvoted leader has handed over by now, if it could.
        let mut leaders = NODES;
        leaders.sort_by_key(|id| self.standing(&world.nodes[*id]).is_outvoted());
        for node in NODES.into_iter().filter(|id| !world.is_running(*id)).chain(NODES) {
            if world.is_running(node)
                && world.nodes[node].binary == binary
                && !self.standing(&world.nodes[node]).is_outvoted()
            {
                continue;
            }
            for leader in leaders {
                if let Some(next) = self.make(world, Move::Wipe { node, binary, leader })? {
                    return self.settle(next);
                }
            }
        }
        Ok(world)
    }

    /// The last resort, once no node has what a check has confirmed.
    fn accept_changed_results(&mut self, mut world: World) -> World {
        world.has_given_up = true;
        for node in &mut world.nodes {
            let mut guard = self.guard(node.guard).clone();
            guard.excuse();
            node.guard = self.intern(guard);
        }
        world
    }

    /// `None` if the binary refuses the directory, or exits.
    fn restart(&mut self, mut world: World, id: usize, binary: Binary) -> Result<Option<World>, Violation> {
        if world.is_running(id) {
            world = self.make(world, Move::Stop(id))?.unwrap_or(world);
        }
        Ok(self.make(world, Move::Start(id, binary))?.filter(|next| next.is_running(id)))
    }

    /// Lets the running nodes catch up, compare themselves, and name their binaries.
    fn settle(&mut self, mut world: World) -> Result<World, Violation> {
        for id in NODES {
            if world.is_running(id) {
                world = self.make(world, Move::Apply(id))?.unwrap_or(world);
            }
        }
        for next in [Move::Check { late: None }, Move::NameBinaries] {
            world = self.make(world, next)?.unwrap_or(world);
        }
        Ok(world)
    }

    fn is_healthy(&self, world: &World) -> bool {
        let first = world.nodes[0];
        let keeps_promise = match world.call {
            Call::Protected(value) if !world.has_given_up => first.value == Some(value),
            _ => true,
        };
        let is_well = |id: &usize| {
            let node = &world.nodes[*id];
            let is_like_first = node.binary == first.binary && node.value == first.value;
            world.is_current(*id) && is_like_first && self.standing(node) == Standing::Agrees
        };
        keeps_promise && world.in_force[first.binary as usize] && NODES.iter().all(is_well)
    }
}
