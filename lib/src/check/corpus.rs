//! The shortest known way to each behaviour of a service. Later runs continue from these, and so reach further.
//!
//! Paying for an order may need three lucky calls, and refunding it a fourth. With the first three kept, the fourth is
//! as likely as any single call.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use serde_json::Value;

use super::plan::choose_weighted;
use super::run::Step;
use super::target::Outcome;
use crate::json::decode::only_field;

/// A longer way takes more time to replay than it saves.
const STEPS_MAX: usize = 32;
const BEHAVIOURS_MAX: usize = 256;

/// What tells one path through a method from another, as far as it shows outside.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Behaviour {
    /// Empty for a wait.
    method: &'static str,
    outcome: &'static str,
    /// The variants in its reply or its error, and the methods of the timers that have run.
    names: BTreeSet<String>,
    changed: BTreeSet<String>,
}

struct Way {
    steps: Vec<Step>,
    /// How many runs have begun with it.
    uses: u32,
}

#[derive(Default)]
pub(super) struct Corpus(BTreeMap<Behaviour, Way>);

impl Corpus {
    /// Keeps the way to the last of these steps, unless a shorter one to its behaviour is known. Returns that behaviour
    /// if it is new, and leads to another state.
    pub(super) fn add(&mut self, steps: &[Step]) -> Option<Behaviour> {
        let (last, earlier) = steps.split_last()?;
        let way: Vec<&Step> = earlier.iter().filter(|step| may_matter(step)).chain([last]).collect();
        let behaviour = behaviour_of(last);
        let copy = || way.iter().copied().cloned().collect();
        if let Some(known) = self.0.get_mut(&behaviour) {
            // An equally short way replaces the known one, which varies the values that runs begin with.
            if way.len() <= known.steps.len() {
                known.steps = copy();
            }
            return None;
        }
        if way.len() > STEPS_MAX || self.0.len() >= BEHAVIOURS_MAX {
            return None;
        }
        self.0.insert(behaviour.clone(), Way { steps: copy(), uses: 0 });
        has_effect(last).then_some(behaviour)
    }

    pub(super) fn ways(&self) -> impl ExactSizeIterator<Item = &[Step]> {
        self.0.values().map(|way| way.steps.as_slice())
    }

    pub(super) fn way_to(&self, behaviour: &Behaviour) -> &[Step] {
        self.0.get(behaviour).map_or(&[], |way| &way.steps)
    }

    /// The shortest way whose last step is a call of this method that changes the state. It is empty if none is known.
    pub(super) fn shortest_way_to_effect(&self, method: &str) -> &[Step] {
        let is_effective_call = |step: &Step| {
            !step.seen.changed.is_empty() && step.action.request().is_some_and(|request| request.method.name == method)
        };
        let ways = self.ways().filter(|way| way.last().is_some_and(is_effective_call));
        ways.min_by_key(|way| way.len()).unwrap_or_default()
    }

    /// A way to go on from. Those that were used least are the most likely, and so are the newest.
    pub(super) fn choose(&mut self, random: &mut Rng) -> Vec<Step> {
        // After a step without an effect, the state is that of a shorter way.
        let ways = self.0.values_mut().filter(|way| way.steps.last().is_some_and(has_effect));
        let weighted = ways.map(|way| {
            let weight = 1.0 / f64::from(1 + way.uses).powi(2);
            (way, weight)
        });
        let Some(way) = choose_weighted(random, weighted) else { return Vec::new() };
        way.uses += 1;
        way.steps.clone()
    }
}

/// Whether later steps may depend on this one. They may on a wait, however little it has done.
fn may_matter(step: &Step) -> bool {
    step.action.request().is_none() || has_effect(step)
}

pub(super) fn has_effect(step: &Step) -> bool {
    let is_state_visible = step.seen.digests.last().is_some_and(|digest| !digest.is_empty());
    match (&step.seen.outcome, step.action.request()) {
        (Outcome::Streaming, _) => true,
        (Outcome::Replied(_), Some(request)) if !is_state_visible => !request.method.is_read_only(),
        _ => !step.seen.changed.is_empty(),
    }
}

pub(super) fn behaviour_of(step: &Step) -> Behaviour {
    let outcome = match (&step.seen.outcome, step.returned.first()) {
        (Outcome::Refused(error) | Outcome::Failed(error), _) => error.code().as_str(),
        (_, None | Some(Value::Null | Value::Bool(false))) => "nothing",
        (_, Some(Value::Array(items))) if items.is_empty() => "nothing",
        (_, Some(_)) => "something",
    };
    let method = step.action.request().map_or("", |request| request.method.name);
    let mut names = step.variants.clone();
    for (timer, _) in step.seen.timers.iter().filter_map(|timer| only_field(timer, "a call").ok()) {
        names.insert(timer.to_owned());
    }
    Behaviour { method, outcome, names, changed: step.seen.changed.clone() }
}
