//! Tries every order of events in a rollout, on the functions with which the nodes decide.
//!
//! The simulator has one binary, so it cannot see this protocol. `world` has the states, `moves` what can happen, and
//! `operator` the steps of the guide. `docs/internals/guard.md` lists the properties.

mod moves;
mod operator;
mod world;

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet, VecDeque};

use self::moves::Move;
pub use self::world::{Changed, GuardBug, Scenario};
use self::world::{Model, QuickHash, World};

/// For each known state, the state and the move that have first led to it.
type Parents = HashMap<World, Option<(World, Move)>, QuickHash>;

/// A property that does not hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// A check has confirmed another result than a protected one.
    ProtectedReplyChanged,
    /// A check has confirmed another result than an earlier check.
    CheckWasNotFinal,
    /// A node has given, without a warning, a backup or a snapshot that contradicts a protected result.
    OutvotedDataPassedOff,
    /// A binary in force cannot come back.
    RollbackRefused,
    /// The steps of the guide do not lead to a healthy cluster.
    NoWayBack,
}

/// A violation, and one of the shortest ways to it.
#[derive(Clone, Debug)]
pub struct Counterexample {
    /// What does not hold.
    pub violation: Violation,
    /// The moves from a healthy cluster.
    pub moves: Vec<String>,
}

/// Visits all states of a scenario, and returns how many there are.
///
/// # Errors
/// The first violation.
pub fn search(scenario: Scenario) -> Result<usize, Counterexample> {
    let mut model = Model::new(scenario);
    let first = model.first_world();
    // A state is known in one order of its nodes, and explored in the order in which it was found.
    let mut parents = Parents::from_iter([(first.sorted(), None)]);
    let mut curable = HashSet::default();
    let mut queue = VecDeque::from([first]);
    while let Some(world) = queue.pop_front() {
        // The guide's steps include rollbacks, which the search of ages leaves out.
        if !model.has_bug(GuardBug::Ages)
            && let Err(violation) = model.follow_guide(world, &mut curable)
        {
            return Err(counterexample(violation, world, None, &parents));
        }
        // Nothing is protected from here on, and what may follow would multiply the states.
        if world.has_given_up {
            continue;
        }
        for next_move in model.moves(&world) {
            let next = match model.make(world, next_move) {
                Ok(Some(next)) => next,
                Ok(None) => continue,
                Err(violation) => return Err(counterexample(violation, world, Some(next_move), &parents)),
            };
            if let Entry::Vacant(unknown) = parents.entry(next.sorted()) {
                unknown.insert(Some((world, next_move)));
                queue.push_back(next);
            }
        }
    }
    Ok(parents.len())
}

fn counterexample(
    violation: Violation,
    mut world: World,
    last_move: Option<Move>,
    parents: &Parents,
) -> Counterexample {
    let mut moves = Vec::from_iter(last_move);
    while let Some((parent, next_move)) = parents[&world.sorted()] {
        moves.push(next_move);
        world = parent;
    }
    Counterexample { violation, moves: moves.iter().rev().map(|made| format!("{made:?}")).collect() }
}
