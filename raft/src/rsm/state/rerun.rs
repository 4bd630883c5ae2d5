//! Runs history again, without some calls or by the rules of a newer version.
//!
//! Two states go through the log side by side. The *original* one repeats what the cluster did. The *new* one runs only
//! the commands that ran there, so a retry of a skipped call stays out too, and so does a call whose caller was told
//! that it has no effect. Each keeps its revision, seed, caller and time.

use std::collections::BTreeSet;

use super::halt::Halt;
use super::playback::{Mode, Outcome, Playback, PlaybackError, Played, Step, parse_call};
use super::run::{KeyedCommand, silence_tracing};
use crate::rsm::ApplyContext;
use crate::rsm::effects::Timer;
use crate::rsm::log::entry::Action;
use crate::rsm::machine::digest::mix;
use crate::rsm::runner;
use crate::services::raft::Index;

pub(crate) struct Rerun {
    original: Playback,
    new: Playback,
    skipped: BTreeSet<Index>,
    /// The first revision that runs by the newest versions of this binary.
    upgrade_at: Option<Index>,
    /// How the original state first differed from the cluster's. Its replies may be wrong from then on.
    doubt: Option<String>,
}

/// What one entry has done in both histories.
#[derive(Default)]
pub(crate) struct Compared {
    pub(crate) before: Option<Played>,
    pub(crate) after: Option<Played>,
    /// The timers that only the new history has, and that became due. They have run first.
    pub(crate) own_timers: Vec<Played>,
}

impl Rerun {
    /// Both playbacks have restored the same backup.
    pub(crate) fn new(original: Playback, new: Playback, skipped: BTreeSet<Index>, upgrade_at: Option<Index>) -> Self {
        Self { original, new, skipped, upgrade_at, doubt: None }
    }

    pub(crate) fn apply(&mut self, step: Step<'_>) -> Result<Compared, PlaybackError> {
        let _silence = silence_tracing();
        let index = step.index;
        if self.upgrade_at == Some(index) && self.new.upgrade(index)?.is_empty() {
            let reason = "this binary has no newer version to upgrade to: use the fixed release".to_owned();
            return Err(PlaybackError::Stopped { revision: index, reason });
        }
        let Some(call) = parse_call(step.entry()) else { return self.apply_other(step) };
        let mut cx = self.new.enter(index, step.entry().term, &call);
        let own_timers = self.run_own_timers(step)?;
        let before = self.apply_to_original(step)?;
        let after = match (&before, call.action) {
            (Some(played), _) if self.skipped.contains(&index) => Some(self.skip(played)),
            (Some(Played { outcome: Outcome::Ran(_), .. }), Action::Run { command, key, frees_space, .. }) => {
                let outcome = self.new.state.run(&mut cx, runner::Step::Command, command.get())?;
                if let Some(key) = key {
                    self.new.state.keep_reply(&cx, KeyedCommand { key, frees_space }, &outcome);
                }
                Some(Played { timer: None, outcome: outcome.into() })
            }
            (_, Action::Timer) => self.run_timer_of_entry(step, &mut cx, before.as_ref())?,
            _ => before.clone(),
        };
        self.new.flush_if_due()?;
        Ok(Compared { before, after, own_timers })
    }

    /// Applies an entry that runs no call. An upgrade that the cluster has aborted stays aborted.
    fn apply_other(&mut self, step: Step<'_>) -> Result<Compared, PlaybackError> {
        self.new.apply(step, Mode::Ignore)?;
        let own_timers = self.run_own_timers(step)?;
        self.apply_to_original(step)?;
        Ok(Compared { own_timers, ..Compared::default() })
    }

    fn apply_to_original(&mut self, step: Step<'_>) -> Result<Option<Played>, PlaybackError> {
        let mode = if self.doubt.is_some() { Mode::Ignore } else { Mode::Compare };
        match self.original.apply(step, mode) {
            // Only the result of a check finds that, and it runs no call.
            Err(error @ PlaybackError::Differs(_)) => {
                self.doubt = Some(error.to_string());
                Ok(None)
            }
            played => played,
        }
    }

    /// Leaves a call out. A timer is dropped, or it would run a moment later.
    fn skip(&mut self, played: &Played) -> Played {
        if let Some(timer) = &played.timer {
            self.new.state.handles.effects.take(timer.key());
        }
        Played { timer: played.timer.clone(), outcome: Outcome::Skipped }
    }

    /// Runs the first timer, as the entry did. If the cluster has aborted that very timer, it is aborted again.
    fn run_timer_of_entry(
        &mut self,
        step: Step<'_>,
        cx: &mut ApplyContext,
        before: Option<&Played>,
    ) -> Result<Option<Played>, Halt> {
        let first = self.new.state.handles.effects.first_due(cx.time_ms());
        let is_aborted = match before {
            Some(Played { timer: Some(timer), outcome: Outcome::NotExecuted(_) }) => {
                first.is_some_and(|first| first.key() == timer.key())
            }
            Some(_) | None => false,
        };
        self.new.prepare(Step { is_aborted, ..step }, Mode::Ignore);
        self.new.run_first_timer(cx)
    }

    /// Runs the due timers for which the log has no entries, at the revision of the entry that is next. One that the
    /// original state has too waits for its entry, so that equal histories stay equal.
    fn run_own_timers(&mut self, step: Step<'_>) -> Result<Vec<Played>, PlaybackError> {
        let index = step.index;
        // The log aborts only the call of the entry itself.
        self.new.prepare(Step { is_aborted: false, ..step }, Mode::Ignore);
        let effects = self.new.state.handles.effects.clone();
        let now_ms = self.new.state.handles.clock.applied_ms();
        let is_own = |original: &Playback| effects.first_due(now_ms).is_some_and(|first| !original.has_timer(&first));
        let mut played = Vec::new();
        if !is_own(&self.original) {
            return Ok(played);
        }
        // A timer may keep setting itself, so those that become due meanwhile wait for the next entry.
        for number in 0..effects.count_due(now_ms, usize::MAX) {
            if !is_own(&self.original) {
                break;
            }
            let seed = mix(index).wrapping_add(number as u64);
            let mut cx = self.new.state.command_context(index, now_ms, mix(seed));
            played.extend(self.new.run_first_timer(&mut cx)?);
            self.new.flush_if_due()?;
        }
        Ok(played)
    }

    /// Says how this binary fails to repeat the original history, if it does.
    pub(crate) fn doubt(&self) -> Option<&str> {
        self.doubt.as_deref()
    }

    pub(crate) fn into_new(self) -> Playback {
        self.new
    }
}

impl Playback {
    fn has_timer(&self, timer: &Timer) -> bool {
        let same = self.state.handles.effects.read_timers(|timers| timers.get(timer.key()).cloned());
        same.is_some_and(|same| same.due_ms == timer.due_ms && same.queue() == timer.queue())
    }
}
