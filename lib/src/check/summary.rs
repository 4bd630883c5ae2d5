//! What the calls of a check have reached.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::contract::Contract;
use super::report::action_line;
use super::run::Step;
use super::target::Outcome;
use crate::error::{Code, RpcError};
use crate::json::decode::only_field;
use crate::log::brief;

/// A method gets no more calls once they have waited for this many timeouts in all.
const TIMEOUTS_PER_METHOD: u32 = 3;

/// A method *rarely succeeds* below this share of its calls. The check then reaches little of what follows from it.
const RARE_PERCENT: u64 = 5;

/// How often each method has succeeded in a [`Check`](super::Check) that has passed. It prints as a table.
#[derive(Clone, Debug)]
pub struct CheckSummary {
    methods: BTreeMap<&'static str, Tally>,
    /// The timer methods, and the `then` methods of tasks.
    timers: BTreeMap<&'static str, Tally>,
    skipped: Vec<&'static str>,
    pub(super) notes: Vec<String>,
}

/// The calls of one method.
#[derive(Clone, Debug, Default)]
struct Tally {
    is_command: bool,
    calls: u64,
    successes: u64,
    /// The calls whose arguments have not reached the method.
    refusals: u64,
    /// How many items its streams have sent. `None` if it returns no stream.
    items: Option<u64>,
    last_error: Option<RpcError>,
    /// The first error with the code `internal`, which may stand for a panic in another task, and the line of its call.
    internal_error: Option<(RpcError, String)>,
    /// The line of the first call that has not ended in time.
    unanswered_call: Option<String>,
    waited: Duration,
    has_waited_enough: bool,
}

impl CheckSummary {
    /// How many generated calls of the method or the timer with this wire name have succeeded.
    pub fn successes(&self, method: &str) -> u64 {
        self.methods.get(method).or(self.timers.get(method)).map_or(0, |tally| tally.successes)
    }

    /// What deserves a look, although it breaks no rule, such as a method that has never succeeded. The check has also
    /// printed these.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    pub(super) fn new(contract: &Contract) -> Self {
        let mut methods = BTreeMap::new();
        for method in &contract.called {
            let items = method.is_stream().then_some(0);
            methods.insert(method.name, Tally { is_command: !method.is_read_only(), items, ..Tally::default() });
        }
        let timers = contract.timers.iter().map(|name| (*name, Tally::default())).collect();
        Self { methods, timers, skipped: contract.skipped.clone(), notes: Vec::new() }
    }

    pub(super) fn count(&mut self, step: &Step) {
        for (name, _) in step.seen.timers.iter().filter_map(|timer| only_field(timer, "a call").ok()) {
            if let Some(tally) = self.timers.get_mut(name) {
                tally.calls += 1;
                tally.successes += 1;
            }
        }
        for (timer, error) in &step.seen.failed_timers {
            if let Some(tally) = only_field(timer, "a call").ok().and_then(|(name, _)| self.timers.get_mut(name)) {
                tally.successes -= 1;
                tally.last_error = Some(error.clone());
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
        tally.has_waited_enough = tally.waited > request.timeout.saturating_mul(TIMEOUTS_PER_METHOD);
        match &step.seen.outcome {
            Outcome::Replied(_) | Outcome::Streaming => tally.successes += 1,
            Outcome::Failed(error) => {
                tally.last_error = Some(error.clone());
                if error.code() == Code::Internal {
                    tally.internal_error.get_or_insert_with(|| (error.clone(), action_line(&step.action)));
                }
            }
            Outcome::Refused(error) => {
                tally.refusals += 1;
                tally.last_error = Some(error.clone());
            }
            Outcome::None => {
                tally.unanswered_call.get_or_insert_with(|| action_line(&step.action));
            }
        }
    }

    /// Whether more calls might let a command succeed that never has.
    pub(super) fn has_unsuccessful_command(&self) -> bool {
        self.methods.values().any(|tally| tally.is_command && tally.successes == 0 && !tally.has_waited_enough)
    }

    pub(super) fn was_called(&self, method: &str) -> bool {
        self.methods.get(method).is_some_and(|tally| tally.calls > 0)
    }

    pub(super) fn has_waited_enough(&self, method: &str) -> bool {
        self.methods.get(method).is_some_and(|tally| tally.has_waited_enough)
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
        let of_methods = self.methods.iter().filter_map(|(name, tally)| tally.note(name));
        let of_timers = self.timers.iter().filter_map(|(name, tally)| tally.note_of_timer(name));
        self.notes.splice(..0, of_methods.chain(of_timers));
    }
}

impl Tally {
    /// What is most worth knowing about the method `name`, if anything.
    fn note(&self, name: &str) -> Option<String> {
        let Self { calls, successes, .. } = *self;
        let share = format!("{successes} of {calls} calls have succeeded");
        if let Some((error, call)) = &self.internal_error {
            Some(format!("`{name}` has failed with {}; {share}. One that fails is: {}", brief(error), brief(call)))
        } else if let Some(call) = &self.unanswered_call {
            Some(format!(
                "`{name}` hangs, or needs a longer `.timeout(..)`: {share}. One that waits is: {}",
                brief(call)
            ))
        } else if self.has_waited_enough {
            Some(format!("`{name}` waits long: {share}; raise `.timeout(..)` for more"))
        } else if successes == 0 {
            let reason = brief(self.last_error.as_ref()?);
            Some(format!("none of {calls} calls of `{name}` has succeeded ({reason}); `.prepare(..)` can lead there"))
        } else if self.items == Some(0) {
            Some(format!("no stream of `{name}` has sent an item"))
        } else if successes * 100 < calls * RARE_PERCENT {
            let reason = brief(self.last_error.as_ref()?);
            Some(format!(
                "`{name}` rarely succeeds, so mistakes in it may stay hidden: {share}, and the last error was \
                 ({reason}). Lead to a state in which it works with `.prepare(..)`, and give its arguments valid \
                 values with `#[schemars(example = ..)]` or `#[schemars(range(..))]`"
            ))
        } else {
            None
        }
    }

    /// The same for a timer or a `then`. In a cluster, each error of those waits for an operator.
    fn note_of_timer(&self, name: &str) -> Option<String> {
        let Self { calls, successes, .. } = *self;
        if calls == 0 {
            return Some(format!("the timer `{name}` has never run"));
        }
        let reason = brief(self.last_error.as_ref()?);
        Some(format!(
            "{} of {calls} timers of `{name}` have failed ({reason}), and would wait for an operator",
            calls - successes
        ))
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
        for (name, Tally { calls, .. }) in &self.timers {
            writeln!(f, "{name:width$}  {calls} timers ran")?;
        }
        for name in &self.skipped {
            writeln!(f, "{name:width$}  skipped")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_gap_has_its_note() {
        let good =
            || Tally { calls: 9, successes: 4, last_error: Some(RpcError::unavailable("shut")), ..Tally::default() };
        let internal = || Some((RpcError::internal("oh"), "call m '1'".to_owned()));
        assert_eq!([good().note("m"), Tally { calls: 80, ..good() }.note("m")], [None, None]);
        for (tally, words) in [
            (Tally { internal_error: internal(), ..good() }, "failed with internal: oh"),
            (Tally { internal_error: internal(), ..good() }, "fails is: call m '1'"),
            (Tally { unanswered_call: Some("call m '2'".to_owned()), ..good() }, "waits is: call m '2'"),
            (Tally { has_waited_enough: true, ..good() }, "waits long: 4 of 9"),
            (Tally { successes: 0, ..good() }, "(unavailable: shut); `.prepare(..)`"),
            (Tally { calls: 81, ..good() }, "rarely succeeds, so mistakes in it may stay hidden: 4 of 81"),
            (Tally { items: Some(0), ..good() }, "no stream of `m`"),
        ] {
            assert!(tally.note("m").is_some_and(|note| note.contains(words)), "{words}");
        }
    }
}
