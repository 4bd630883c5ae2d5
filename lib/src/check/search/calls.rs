//! Adds generated calls to a run.

use serde_json::Value;
use traitwire_schema::MethodDescriptor;
use traitwire_schema::generator::{Document, Generator, Origin};

use super::{Search, Stop};
use crate::check::plan::{Plan, choose_weighted};
use crate::check::run::{Action, Run, Step};
use crate::check::summary::remedies;
use crate::check::target::{Outcome, Request};

/// A long text exceeds the usual limits of 255 and 1,024, and still fits into a report.
pub(super) const LONG_TEXT_CHARS: usize = 1_100;

const CALLERS: [Option<&str>; 4] = [None, Some("ada"), Some("ada"), Some("bob")];
const STREAM_ITEMS_MAX: usize = 4;

/// One step in this many is a wait, and one call in this many has another caller than the rest of its run.
const WAIT_ODDS: u8 = 8;
const OTHER_CALLER_ODDS: u8 = 4;

/// A run that is being generated.
pub(super) struct Draft {
    pub(super) run: Run,
    pub(super) generator: Generator,
}

impl Search<'_> {
    /// Repeats a call with one or two of its arguments changed.
    pub(super) async fn add_probes(&mut self, draft: &mut Draft, request: &Request, calls: usize) {
        let document = self.runner.contract.arguments(request.method);
        for _ in 0..calls {
            let mut probe = Request { number: draft.run.next_number(), ..request.clone() };
            for _ in 0..self.random.u8(1..=2) {
                probe.arguments = vary(&mut draft.generator, document, &probe);
            }
            self.explore_step(draft, Action::Call(probe)).await;
        }
    }

    pub(super) async fn add_calls(&mut self, draft: &mut Draft, plan: &Plan) -> Result<(), Stop> {
        let mut methods = plan.weigh(&self.runner.contract.called, &self.summary, &mut self.random);
        for _ in 0..plan.calls {
            if self.random.u8(..WAIT_ODDS) == 0
                && let Some(time) = self.runner.target.choose_wait(self.random.u64(..))
            {
                self.explore_step(draft, Action::Wait(time)).await;
            }
            methods.retain(|(method, _)| !self.summary.has_waited_enough(method.name));
            let Some(method) = choose_weighted(&mut self.random, methods.iter().copied()) else { break };
            let is_plausible = self.random.u8(..100) < plan.plausible_percent;
            let mut request = self.generate_call(draft, method, is_plausible)?;
            if self.random.u8(..100) < plan.varied_percent {
                // The call would probably succeed, so the changed argument gets past the first checks.
                let document = self.runner.contract.arguments(method);
                request.arguments = vary(&mut draft.generator, document, &request);
            }
            self.explore_step(draft, Action::Call(request)).await;
            if draft.run.violation.is_some() {
                break;
            }
        }
        Ok(())
    }

    /// A run with plausible calls of one method.
    pub(super) async fn call_only(&mut self, method: &'static MethodDescriptor, calls: usize) -> Result<Run, Stop> {
        let mut draft = self.begin(&[], 0).await;
        for _ in 0..calls {
            if draft.run.violation.is_some() || self.summary.has_waited_enough(method.name) {
                break;
            }
            let request = self.generate_call(&mut draft, method, true)?;
            self.explore_step(&mut draft, Action::Call(request)).await;
        }
        Ok(draft.run)
    }

    async fn explore_step(&mut self, draft: &mut Draft, action: Action) {
        let Some(step) = self.runner.step(&mut draft.run, action).await else { return };
        remember(&mut draft.generator, step);
        self.summary.count(step);
        if let Some((last, earlier)) = draft.run.steps.split_last()
            && let (Action::Call(request), Outcome::Replied(_)) = (&last.action, &last.seen.outcome)
        {
            self.accepted.add(request, earlier.iter().flat_map(|step| &step.returned), &mut self.random);
        }
        self.untrimmed.extend(self.corpus.add(&draft.run.steps[self.prepared.steps.len()..]));
    }

    pub(super) async fn begin(&mut self, way: &[Step], edge_percent: u8) -> Draft {
        let run = self.runner.run_again(&[&self.prepared.steps, way].concat()).await;
        let mut generator = Generator::new(self.random.u64(..), edge_percent, LONG_TEXT_CHARS);
        for step in &run.steps {
            remember(&mut generator, step);
        }
        Draft { run, generator }
    }

    pub(super) fn generate_call(
        &mut self,
        draft: &mut Draft,
        method: &'static MethodDescriptor,
        is_plausible: bool,
    ) -> Result<Request, Stop> {
        let document = self.runner.contract.arguments(method);
        let sends_stream = method.takes_stream;
        let mut message = || {
            if is_plausible {
                draft.generator.plausible_value(document, method.name)
            } else {
                draft.generator.value(document)
            }
        };
        let arguments: Result<Value, _> = if sends_stream {
            (0..self.random.usize(..=STREAM_ITEMS_MAX)).map(|_| message()).collect()
        } else {
            message()
        };
        let arguments = arguments.map_err(|unmet| {
            let name = method.name;
            Stop::Unreachable(format!("The check cannot make arguments for `{name}`: {unmet}.\n{}", remedies(name)))
        })?;
        Ok(Request {
            method,
            arguments,
            sends_stream,
            timeout: self.runner.timeout,
            caller: self.choose_caller(draft),
            number: draft.run.next_number(),
        })
    }

    fn choose_caller(&mut self, draft: &Draft) -> Option<String> {
        if !self.runner.target.is_replicated() {
            return None;
        }
        // An earlier caller owns what the run has created, and may be one that only `prepare` knows.
        match self.random.choice(&draft.run.steps).and_then(|step| step.action.request()) {
            Some(earlier) if self.random.u8(..OTHER_CALLER_ODDS) > 0 => earlier.caller.clone(),
            _ => self.pick(&CALLERS).map(str::to_owned),
        }
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.random.usize(..items.len())]
    }
}

/// The arguments of a call with one of them changed. The items of a stream stay as they are.
pub(super) fn vary(generator: &mut Generator, document: &Document, request: &Request) -> Value {
    if request.sends_stream { request.arguments.clone() } else { generator.vary(document, &request.arguments) }
}

/// Lets later calls reuse the values of a step. Arguments that have failed are not worth repeating.
pub(super) fn remember(generator: &mut Generator, step: &Step) {
    let method = step.action.request().map_or("", |request| request.method.name);
    if let Action::Call(request) = &step.action
        && matches!(step.seen.outcome, Outcome::Replied(_) | Outcome::Streaming)
    {
        generator.remember_from(method, &request.arguments, Origin::Caller);
    }
    if !matches!(step.seen.outcome, Outcome::Failed(_)) {
        for value in &step.returned {
            generator.remember_from(method, value, Origin::Service);
        }
    }
}
