//! Chooses, changes and shortens the ways with which runs begin.

use traitwire_schema::generator::Generator;

use super::Search;
use super::calls::{LONG_TEXT_CHARS, remember, vary};
use crate::check::corpus::behaviour_of;
use crate::check::plan::Plan;
use crate::check::run::{Action, Run, Step};
use crate::check::target::Request;

impl Search<'_> {
    /// Leaves out of each new way the steps that its behaviour does not need. With few things in the state, a later
    /// call soon names the right one. Returns a run that has failed on the way.
    pub(super) async fn trim_new_ways(&mut self) -> Option<Run> {
        // A plain server may wait in each replay.
        if !self.runner.target.is_replicated() {
            self.untrimmed.clear();
        }
        while let Some(behaviour) = self.untrimmed.pop() {
            for position in (0..self.corpus.way_to(&behaviour).len().saturating_sub(1)).rev() {
                let mut way = self.corpus.way_to(&behaviour).to_vec();
                if position + 1 >= way.len() {
                    continue;
                }
                way.remove(position);
                let run = self.runner.run_again(&[self.prepared.steps.clone(), way].concat()).await;
                if run.violation.is_some() {
                    return Some(run);
                }
                if run.steps.last().is_some_and(|last| behaviour_of(last) == behaviour) {
                    self.corpus.add(&run.steps[self.prepared.steps.len()..]);
                }
            }
        }
        None
    }

    /// The steps with which a run begins.
    pub(super) fn choose_way(&mut self) -> Vec<Step> {
        let mut way = self.corpus.choose(&mut self.random);
        way.retain(|step| match &step.action {
            Action::Call(request) => !self.summary.has_waited_enough(request.method.name),
            Action::Wait(_) => step.seen.waited.is_zero(),
        });
        way
    }

    pub(super) fn make_unusual(&mut self, way: &mut [Step]) {
        for request in way.iter_mut().filter_map(|step| step.action.request_mut()) {
            let mut unusual = request.clone();
            self.accepted.put_into(&mut unusual, &mut self.random);
            // Arguments may have to fit each other.
            if self.runner.contract.allows(&unusual) {
                *request = unusual;
            }
        }
    }

    /// Changes one argument in one call of a way.
    pub(super) fn vary_one_call(&mut self, way: &mut [Step], plan: &Plan) {
        let mut generator = Generator::new(self.random.u64(..), plan.edge_percent, LONG_TEXT_CHARS);
        for step in &*way {
            remember(&mut generator, step);
        }
        let requests: Vec<&mut Request> = way.iter_mut().filter_map(|step| step.action.request_mut()).collect();
        if let Some(request) = self.random.choice(requests) {
            request.arguments = vary(&mut generator, self.runner.contract.arguments(request.method), request);
        }
    }
}

/// One way after another. The calls of the second get new numbers, and so other revisions and random ids.
pub(super) fn joined(mut way: Vec<Step>, second: Vec<Step>) -> Vec<Step> {
    let last_number = way.iter().filter_map(|step| step.action.request()).map(|request| request.number).max();
    for mut step in second {
        if let Some(request) = step.action.request_mut() {
            request.number += last_number.unwrap_or(0);
        }
        way.push(step);
    }
    way
}
