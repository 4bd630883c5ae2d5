//! What the calls of a check have reached.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::contract::Contract;
use super::run::Step;
use super::target::Outcome;
use crate::error::RpcError;
use crate::json::decode::only_field;
use crate::log::brief;

/// How often each method has succeeded in a [`Check`](super::Check) that has passed. It prints as a table.
#[derive(Clone, Debug)]
pub struct CheckSummary {
    methods: BTreeMap<&'static str, Tally>,
    /// How often each timer method has run.
    timers: BTreeMap<&'static str, u64>,
    skipped: Vec<&'static str>,
    pub(super) notes: Vec<String>,
}

/// The calls of one method.
#[derive(Clone, Debug, Default)]
struct Tally {
    calls: u64,
    successes: u64,
    /// The calls whose arguments have not reached the method.
    refusals: u64,
    /// How many items its streams have sent. `None` if it returns no stream.
    items: Option<u64>,
    last_error: Option<RpcError>,
    waited: Duration,
}

impl CheckSummary {
    /// How many generated calls of the method or the timer with this wire name have succeeded.
    pub fn successes(&self, method: &str) -> u64 {
        match self.methods.get(method) {
            Some(tally) => tally.successes,
            None => self.timers.get(method).copied().unwrap_or(0),
        }
    }

    /// What deserves a look, although it breaks no rule, such as a method that has never succeeded. The check has also
    /// printed these.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    pub(super) fn new(contract: &Contract) -> Self {
        let mut methods = BTreeMap::new();
        for method in &contract.called {
            methods.insert(method.name, Tally { items: method.is_stream().then_some(0), ..Tally::default() });
        }
        let timers = contract.timers.iter().map(|name| (*name, 0)).collect();
        Self { methods, timers, skipped: contract.skipped.clone(), notes: Vec::new() }
    }

    pub(super) fn count(&mut self, step: &Step) {
        for (name, _) in step.seen.timers.iter().filter_map(|timer| only_field(timer, "a call").ok()) {
            if let Some(runs) = self.timers.get_mut(name) {
                *runs += 1;
            }
        }
        for (stream, _) in &step.seen.items {
            if let Some(Tally { items: Some(items), .. }) = self.methods.get_mut(stream) {
                *items += 1;
            }
        }
        let Some(request) = step.action.request() else { return };
        let tally = self.methods.entry(request.method.name).or_default();
        tally.calls += 1;
        tally.waited += step.seen.waited;
        match &step.seen.outcome {
            Outcome::Replied(_) | Outcome::Streaming => tally.successes += 1,
            Outcome::Failed(error) => tally.last_error = Some(error.clone()),
            Outcome::Refused(error) => {
                tally.refusals += 1;
                tally.last_error = Some(error.clone());
            }
            Outcome::None => {}
        }
    }

    pub(super) fn waited(&self, method: &str) -> Duration {
        self.methods.get(method).map_or(Duration::ZERO, |tally| tally.waited)
    }

    /// A message about the first method whose code has never run.
    pub(super) fn unreached(&self) -> Option<String> {
        let (name, tally) = self.methods.iter().find(|(_, tally)| tally.refusals == tally.calls)?;
        let Some(error) = &tally.last_error else {
            return Some(format!("`{name}` was never called.\nRaise `.calls(..)`, or add `.skip(\"{name}\")`."));
        };
        Some(format!(
            "`{name}` has never run. The arguments of all {} calls fit their schema, but were refused: {}.\n{}",
            tally.calls,
            brief(error.message()),
            remedies(name)
        ))
    }

    /// Adds a note for each method of which the check has seen too little.
    pub(super) fn note_gaps(&mut self) {
        for (name, Tally { calls, successes, items, last_error, .. }) in &self.methods {
            if *successes == 0 {
                let reason = last_error.as_ref().map_or_else(|| "no reply in time".to_owned(), brief);
                self.notes.push(format!(
                    "none of {calls} calls of `{name}` has succeeded ({reason}); `.prepare(..)` can lead there"
                ));
            } else if *items == Some(0) {
                self.notes.push(format!("no stream of `{name}` has sent an item"));
            }
        }
        for (name, _) in self.timers.iter().filter(|(_, runs)| **runs == 0) {
            self.notes.push(format!("the timer `{name}` has never run"));
        }
    }
}

/// What an author can do about a method for which the check has no arguments.
pub(super) fn remedies(method: &str) -> String {
    format!(
        "Give the field a valid value with `#[schemars(example = ..)]`, use one in `.prepare(..)`, or add \
         `.skip(\"{method}\")`."
    )
}

impl fmt::Display for CheckSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.methods.keys().chain(self.timers.keys()).chain(&self.skipped);
        let width = names.map(|name| name.len()).max().unwrap_or(0);
        for (name, Tally { calls, successes, .. }) in &self.methods {
            writeln!(f, "{name:width$}  {successes} of {calls} calls succeeded")?;
        }
        for (name, runs) in &self.timers {
            writeln!(f, "{name:width$}  {runs} timers ran")?;
        }
        for name in &self.skipped {
            writeln!(f, "{name:width$}  skipped")?;
        }
        Ok(())
    }
}
