//! Runs history again, without some calls or by the rules of a newer version.
//!
//! Two states go through the log side by side. The *original* one repeats what the cluster did. The *new* one runs only
//! the commands that ran there, so a retry of a skipped call stays out too, and so does a call whose caller was told
//! that it has no effect. Each keeps its revision, seed, caller and time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use traitwire::Executed;

use super::halt::Halt;
use super::playback::{Mode, Outcome, Playback, PlaybackError, Played, Step, parse_call};
use super::run::{KeyedCommand, silence_tracing};
pub(crate) use super::trace::Difference;
use super::trace::{Trace, Tracer};
use crate::reflect::json::is_same_json;
use crate::rsm::ApplyContext;
use crate::rsm::effects::{Effects, EndedAttempt, StoredTask, Timer};
use crate::rsm::log::decision::Decision;
use crate::rsm::log::entry::Action;
use crate::rsm::machine::digest::mix;
use crate::rsm::machine::task::Verdict;
use crate::rsm::outcome::CommandOutcome;
use crate::rsm::runner;
use crate::services::raft::Index;

/// How a rerun departs from history.
pub(crate) struct Plan {
    pub(crate) skipped: BTreeSet<Index>,
    /// The first revision that runs by the newest versions of this binary.
    pub(crate) upgrade_at: Option<Index>,
    pub(crate) refused: Refused,
}

/// What becomes of a call that its own service has refused as not executed.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) enum Refused {
    /// Its caller has tried again, or has gone elsewhere.
    #[default]
    StaysOut,
    Runs,
}

pub(crate) struct Rerun {
    original: Side,
    new: Side,
    plan: Plan,
    /// How the original state first differed from the cluster's. Its replies may be wrong from then on.
    doubt: Option<String>,
}

/// One of the two histories.
struct Side {
    playback: Playback,
    tracer: Tracer,
}

/// What one entry has done in both histories.
#[derive(Default)]
pub(crate) struct Compared {
    pub(crate) before: Option<Played>,
    pub(crate) after: Option<Played>,
    /// How the changes of those two differ.
    pub(crate) difference: Option<Difference>,
    /// Whether it is a refused call that has not run again.
    pub(crate) stays_refused: bool,
    /// The timers that only the new history has, and that became due. They have run first.
    pub(crate) own_timers: Vec<Played>,
    /// The tasks that have ended in the original history, and that the new one lacks. Their work outside is done.
    pub(crate) gone_tasks: Vec<Arc<StoredTask>>,
}

impl Plan {
    /// Up to there, both histories are equal by construction.
    fn has_departed(&self, index: Index) -> bool {
        self.skipped.first().is_some_and(|first| *first <= index) || self.has_upgraded(index)
    }

    fn has_upgraded(&self, index: Index) -> bool {
        self.upgrade_at.is_some_and(|first| first <= index)
    }

    /// A refusal that has changed the state must run, or that change would be lost. Under other rules it runs too,
    /// since the old ones may have refused wrongly.
    fn leaves_out(&self, index: Index, outcome: &Outcome, trace: Option<&Trace>) -> bool {
        self.refused == Refused::StaysOut
            && !self.has_upgraded(index)
            && trace.is_some_and(Trace::is_known_to_be_empty)
            && outcome.error().is_some_and(|error| error.executed() == Executed::No)
    }
}

impl Side {
    /// Calls `run`, and returns its trace if one is wanted.
    fn run<T>(&mut self, is_traced: bool, run: impl FnOnce(&mut Playback) -> T) -> (T, Option<Trace>) {
        if !is_traced {
            return (run(&mut self.playback), None);
        }
        let (result, trace) = self.tracer.trace(&mut self.playback, run);
        (result, Some(trace))
    }
}

impl Rerun {
    /// Both playbacks have restored the same backup.
    pub(crate) fn new(original: Playback, new: Playback, plan: Plan) -> Self {
        let side = |playback| Side { playback, tracer: Tracer::default() };
        Self { original: side(original), new: side(new), plan, doubt: None }
    }

    /// `at_ms` is the log time of the entry, if it has one.
    pub(crate) fn apply(&mut self, step: Step<'_>, at_ms: Option<u64>) -> Result<Compared, PlaybackError> {
        let _silence = silence_tracing();
        let index = step.index;
        if self.plan.upgrade_at == Some(index) {
            self.upgrade(index)?;
        }
        let mut own_timers = self.run_own_timers_before(step, at_ms)?;
        let Some(call) = parse_call(step.entry()) else { return self.apply_other(step, at_ms, own_timers) };
        let has_departed = self.plan.has_departed(index);
        let mut cx = self.new.playback.enter(index, step.entry().term, &call);
        self.run_due_own_timers(step, &mut own_timers)?;
        let first_due = self.original.playback.state.handles.effects.first_due(cx.time_ms());
        let (before, original_trace) = self.apply_to_original(step, has_departed)?;

        let mut stays_refused = false;
        let (after, new_trace) = match (&before, call.action) {
            (Some(played), _) if self.plan.skipped.contains(&index) => (Some(self.skip(played)), None),
            (
                Some(Played { outcome: ran @ Outcome::Ran(reply), .. }),
                Action::Run { command, key, frees_space, .. },
            ) => {
                stays_refused = self.plan.leaves_out(index, ran, original_trace.as_ref());
                let run = |new: &mut Playback| new.state.run(&mut cx, runner::Step::Command, command.get());
                let (outcome, trace) = if stays_refused {
                    (Ok(CommandOutcome::Reply(reply.clone())), None)
                } else {
                    self.new.run(has_departed, run)
                };
                let outcome = outcome?;
                if let Some(key) = key {
                    self.new.playback.state.keep_reply(&cx, KeyedCommand { key, frees_space }, &outcome);
                }
                (Some(Played { timer: None, outcome: outcome.into() }), trace)
            }
            // The next timer of the new history waits for its own entry, so that its revision stays the same.
            (_, Action::Timer) if has_departed && self.lacks(first_due.as_ref()) => (None, None),
            (_, Action::Timer) => {
                let (played, trace) = self.new.run(has_departed, |new| run_timer(new, step, &mut cx, before.as_ref()));
                (played?, trace)
            }
            _ => (before.clone(), None),
        };
        self.new.playback.flush_if_due()?;
        let difference = original_trace.zip(new_trace).and_then(|(original, new)| original.difference(&new));
        Ok(Compared { before, after, difference, stays_refused, own_timers, gone_tasks: Vec::new() })
    }

    fn upgrade(&mut self, index: Index) -> Result<(), PlaybackError> {
        self.new.tracer.forget();
        if self.new.playback.upgrade(index)?.is_empty() {
            let reason = "this binary has no newer version to upgrade to: use the fixed release".to_owned();
            return Err(PlaybackError::Stopped { revision: index, reason });
        }
        Ok(())
    }

    /// Applies an entry that runs no call. An upgrade that the cluster has aborted stays aborted.
    fn apply_other(
        &mut self,
        step: Step<'_>,
        at_ms: Option<u64>,
        mut own_timers: Vec<Played>,
    ) -> Result<Compared, PlaybackError> {
        let mut gone_tasks = Vec::new();
        match Decision::peek(step.entry()) {
            Some(Decision::Attempts(attempts)) => gone_tasks = self.end_attempts_in_new(step, at_ms, attempts),
            Some(_) | None => drop(self.new.playback.apply(step, Mode::Ignore)?),
        }
        // The entry may make paused or failed timers due, and those that both histories have wait for their entries.
        self.apply_to_original(step, false)?;
        self.run_due_own_timers(step, &mut own_timers)?;
        self.original.tracer.forget();
        self.new.tracer.forget();
        Ok(Compared { own_timers, gone_tasks, ..Compared::default() })
    }

    /// An attempt says something only about a task with the same method, key and arguments, whichever call has started
    /// it. Returns the tasks that end, and have no such twin.
    fn end_attempts_in_new(
        &mut self,
        step: Step<'_>,
        at_ms: Option<u64>,
        attempts: Vec<EndedAttempt>,
    ) -> Vec<Arc<StoredTask>> {
        let mut of_twins = Vec::new();
        let mut gone = Vec::new();
        for ended in attempts {
            let original = self.original.playback.effects().read_tasks(|tasks| tasks.awaiting(&ended).cloned());
            let Some(original) = original else { continue };
            match self.new.playback.twin_of(&original) {
                Some(twin) => of_twins.push(EndedAttempt { task: twin.number, attempt: twin.attempt(), ..ended }),
                None if matches!(ended.verdict, Verdict::Retry { .. }) => {}
                None => gone.push(original),
            }
        }
        let new = &mut self.new.playback;
        let now_ms = new.state.handles.clock.advance(at_ms.unwrap_or(0));
        new.effects().end_attempts(&of_twins, now_ms);
        new.state.position.index = step.index;
        new.state.position.term = step.entry().term;
        gone
    }

    /// The tasks that are left at the end, and that only the original history has, or only the new one.
    pub(crate) fn unequal_tasks(&self) -> [Vec<Arc<StoredTask>>; 2] {
        [(&self.original, &self.new), (&self.new, &self.original)].map(|(own, other)| {
            let tasks: Vec<_> = own.playback.effects().read_tasks(|tasks| tasks.iter().cloned().collect());
            tasks.into_iter().filter(|task| other.playback.twin_of(task).is_none()).collect()
        })
    }

    fn apply_to_original(
        &mut self,
        step: Step<'_>,
        is_traced: bool,
    ) -> Result<(Option<Played>, Option<Trace>), PlaybackError> {
        let mode = if self.doubt.is_some() { Mode::Ignore } else { Mode::Compare };
        match self.original.run(is_traced, |original| original.apply(step, mode)) {
            // Only the result of a check finds that, and it runs no call.
            (Err(error @ PlaybackError::Differs(_)), _) => {
                self.doubt = Some(error.to_string());
                Ok((None, None))
            }
            (played, trace) => Ok((played?, trace)),
        }
    }

    /// Whether this timer of the original history is none of the new one.
    fn lacks(&self, timer: Option<&Arc<Timer>>) -> bool {
        timer.is_some_and(|timer| !self.new.playback.has_timer(timer))
    }

    /// Leaves a call out. A timer is dropped, or it would run a moment later.
    fn skip(&mut self, played: &Played) -> Played {
        if let Some(timer) = &played.timer {
            self.new.playback.state.handles.effects.take(timer.key());
        }
        Played { timer: played.timer.clone(), outcome: Outcome::Skipped }
    }

    /// Runs the timers for which the log has no entries, each at its own time, up to the log time of an entry. A quiet
    /// log has seconds between its entries, in which a timer may recur.
    fn run_own_timers_before(&mut self, step: Step<'_>, at_ms: Option<u64>) -> Result<Vec<Played>, PlaybackError> {
        let mut played = Vec::new();
        if !self.plan.has_departed(step.index) {
            return Ok(played);
        }
        let Some(end_ms) = at_ms else { return Ok(played) };
        let handles = &self.new.playback.state.handles;
        let next_due_ms = handles.effects.next_due_ms();
        let mut earliest_ms = handles.clock.applied_ms();
        loop {
            let Some(due_ms) = *next_due_ms.borrow() else { return Ok(played) };
            let now_ms = due_ms.max(earliest_ms);
            if now_ms >= end_ms || !self.is_own_timer_due(now_ms) {
                return Ok(played);
            }
            self.new.playback.state.handles.clock.advance(now_ms);
            self.run_due_own_timers(step, &mut played)?;
            earliest_ms = now_ms + 1;
        }
    }

    /// Runs those that are due now, at the revision of the entry that is next.
    fn run_due_own_timers(&mut self, step: Step<'_>, played: &mut Vec<Played>) -> Result<(), PlaybackError> {
        let index = step.index;
        // The log aborts only the call of the entry itself.
        self.new.playback.prepare(Step { is_aborted: false, ..step }, Mode::Ignore);
        let now_ms = self.new.playback.state.handles.clock.applied_ms();
        if !self.is_own_timer_due(now_ms) {
            return Ok(());
        }
        // A timer may keep setting itself, so those that become due meanwhile wait for a later time.
        for _ in 0..self.new.playback.state.handles.effects.count_due(now_ms, usize::MAX) {
            if !self.is_own_timer_due(now_ms) {
                break;
            }
            let new = &mut self.new.playback;
            let seed = mix(index).wrapping_add(played.len() as u64);
            let mut cx = new.state.command_context(index, now_ms, mix(seed));
            // No entry could abort it.
            cx.undo_panic();
            played.extend(new.run_first_timer(&mut cx).map_err(blame_own_timer)?);
            new.flush_if_due()?;
        }
        Ok(())
    }

    /// A timer that the original state has too waits for its entry, so that equal histories stay equal.
    fn is_own_timer_due(&self, now_ms: u64) -> bool {
        let first = self.new.playback.state.handles.effects.first_due(now_ms);
        first.is_some_and(|first| !self.original.playback.has_timer(&first))
    }

    /// The methods of which the two histories have different numbers of timers left, each with both numbers.
    pub(crate) fn unequal_timers(&self) -> BTreeMap<String, [u64; 2]> {
        let mut counts = BTreeMap::<String, [u64; 2]>::new();
        for (place, side) in [&self.original, &self.new].into_iter().enumerate() {
            for count in side.playback.effects().timer_counts().into_iter().filter(|count| !count.is_task) {
                counts.entry(count.method).or_default()[place] = count.pending + count.failed;
            }
        }
        counts.retain(|_, [original, new]| original != new);
        counts
    }

    /// The last call of the original history so far.
    pub(crate) fn last_call(&self) -> Index {
        self.original.playback.comparisons().last_call
    }

    /// Whether a check has said if this binary repeats the original history up to a call.
    pub(crate) fn is_judged(&self, call: Index) -> bool {
        self.doubt.is_some() || self.original.playback.comparisons().agreed >= call
    }

    /// Goes on after the end of the new history, since the check of its last calls comes later.
    pub(crate) fn apply_only_to_original(&mut self, step: Step<'_>) -> Result<(), PlaybackError> {
        let _silence = silence_tracing();
        self.apply_to_original(step, false).map(drop)
    }

    /// Says how this binary fails to repeat the original history, if it does.
    pub(crate) fn doubt(&self) -> Option<&str> {
        self.doubt.as_deref()
    }

    /// The revision from which on the fields outside of tables were too much work to compare.
    pub(crate) fn fields_uncompared_from(&self) -> Option<Index> {
        [&self.original, &self.new].into_iter().filter_map(|side| side.tracer.gave_up_at).min()
    }

    /// The new state. It has no events, like the cluster that is restored from it: nobody has subscribed to them.
    pub(crate) fn into_new(self) -> Playback {
        let new = self.new.playback;
        new.state.handles.effects.begin_at(new.revision());
        new
    }
}

/// Such a timer ends the rerun only if its savepoint fails. Its revision is that of another call, which must not be
/// skipped for it.
fn blame_own_timer(halt: Halt) -> PlaybackError {
    match halt {
        Halt::Panicked { index, command } => {
            let reason = format!(
                "a timer that only the rerun has panics just before it: {command}. Correct its method, or skip the \
                 call that has set it"
            );
            PlaybackError::Stopped { revision: index, reason }
        }
        halt => halt.into(),
    }
}

/// Runs the first timer, as the entry did. If the cluster has aborted that very timer, it is aborted again.
fn run_timer(
    new: &mut Playback,
    step: Step<'_>,
    cx: &mut ApplyContext,
    before: Option<&Played>,
) -> Result<Option<Played>, Halt> {
    let first = new.state.handles.effects.first_due(cx.time_ms());
    let is_aborted = match before {
        Some(Played { timer: Some(timer), outcome: Outcome::NotExecuted(_) }) => {
            first.is_some_and(|first| first.key() == timer.key())
        }
        Some(_) | None => false,
    };
    new.prepare(Step { is_aborted, ..step }, Mode::Ignore);
    new.run_first_timer(cx)
}

impl Playback {
    fn effects(&self) -> &Effects {
        &self.state.handles.effects
    }

    fn twin_of(&self, task: &StoredTask) -> Option<Arc<StoredTask>> {
        let same_key = self.effects().read_tasks(|tasks| tasks.get(&task.id).cloned());
        same_key.filter(|own| is_same_json(&own.call, &task.call))
    }

    fn has_timer(&self, timer: &Timer) -> bool {
        let same = self.state.handles.effects.read_timers(|timers| timers.get(timer.key()).cloned());
        same.is_some_and(|same| same.due_ms == timer.due_ms && same.queue() == timer.queue())
    }
}
