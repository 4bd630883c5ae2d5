//! The shortest known way to each behaviour of a service. Later runs continue from these, and so reach further.
//!
//! Paying for an order may need three lucky calls, and refunding it a fourth. With the first three kept, the fourth is
//! as likely as any single call.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::run::Step;
use super::target::Outcome;

/// A longer way takes more time to replay than it saves.
const STEPS_MAX: usize = 24;
const BEHAVIOURS_MAX: usize = 128;

/// What tells one path through a method from another, as far as it shows outside.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Behaviour {
    /// Empty for a wait.
    method: &'static str,
    outcome: &'static str,
    changed: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct Corpus(BTreeMap<Behaviour, Vec<Step>>);

impl Corpus {
    /// Keeps the way to the last of these steps, unless a shorter one to its behaviour is known.
    pub(super) fn add(&mut self, steps: &[Step]) {
        let Some((last, earlier)) = steps.split_last() else { return };
        let way: Vec<&Step> = earlier.iter().filter(|step| may_matter(step)).chain([last]).collect();
        let behaviour = behaviour_of(last);
        let is_wanted = match self.0.get(&behaviour) {
            // An equally short way replaces the known one, which varies the values that runs begin with.
            Some(known) => way.len() <= known.len(),
            None => way.len() <= STEPS_MAX && self.0.len() < BEHAVIOURS_MAX,
        };
        if is_wanted {
            self.0.insert(behaviour, way.into_iter().cloned().collect());
        }
    }

    pub(super) fn ways(&self) -> impl ExactSizeIterator<Item = &[Step]> {
        self.0.values().map(Vec::as_slice)
    }
}

/// Whether later steps may depend on this one.
fn may_matter(step: &Step) -> bool {
    let Some(request) = step.action.request() else { return true };
    let is_state_visible = step.seen.digests.last().is_some_and(|digest| !digest.is_empty());
    match step.seen.outcome {
        Outcome::Streaming => true,
        Outcome::Replied(_) if !is_state_visible => !request.method.is_read_only(),
        _ => !step.seen.changed.is_empty(),
    }
}

fn behaviour_of(step: &Step) -> Behaviour {
    let outcome = match (&step.seen.outcome, step.returned.first()) {
        (Outcome::Refused(error) | Outcome::Failed(error), _) => error.code().as_str(),
        (_, None | Some(Value::Null | Value::Bool(false))) => "nothing",
        (_, Some(Value::Array(items))) if items.is_empty() => "nothing",
        (_, Some(_)) => "something",
    };
    let method = step.action.request().map_or("", |request| request.method.name);
    Behaviour { method, outcome, changed: step.seen.changed.clone() }
}
