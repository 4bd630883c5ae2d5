//! Runs one command on the state: once for each ticket and idempotency key, and not at all if it is void.

use std::sync::LazyLock;

use tracing::Dispatch;
use tracing::dispatcher::{DefaultGuard, set_default};
use tracing::subscriber::NoSubscriber;
use traitwire::log::Excerpt;

use super::AppliedState;
use super::halt::Halt;
use super::outcome::{CommandOutcome, NOT_RUN};
use super::sessions::Verdict;
use crate::bugs::RsmBug;
use crate::bugs::effects::EffectBug;
use crate::bugs::keys::KeyBug;
use crate::rows::meter::{self, Limit, Meter};
use crate::rsm::ApplyContext;
use crate::rsm::effects::Queue;
use crate::rsm::idempotency::LoggedKey;
use crate::rsm::log::calendar::system_ms;
use crate::rsm::waiters::Outcome;
use crate::services::raft::Index;
use crate::services::rsm::{ReplyErr, Ticket};

impl AppliedState {
    /// Runs a command, unless its key or its ticket shows that it has run before.
    pub(in crate::rsm) fn run_once(
        &mut self,
        cx: &ApplyContext,
        ticket: Option<&Ticket>,
        key: Option<LoggedKey>,
        command: &str,
    ) -> Result<CommandOutcome, Halt> {
        let Some(key) = key else { return self.run_in_session(cx, ticket, command) };
        // Keys expire by log time. Nodes apply an entry at different times, and must agree on what it does.
        let now_ms = if !KeyBug::KeysExpireByNodeClock.is_seeded() { cx.time_ms() } else { system_ms().unwrap_or(0) };
        let (what, outcome) = match self.keys.find(key, now_ms) {
            Ok(None) => {
                let outcome = self.run_in_session(cx, ticket, command)?;
                if let CommandOutcome::Reply(reply) = &outcome {
                    self.keys.keep(key, now_ms, reply);
                }
                return Ok(outcome);
            }
            // A follower has sent it again, and for its caller this is the first reply.
            Ok(Some(reply)) if ticket.is_some_and(|it| self.has_reply(it)) => ("copy", CommandOutcome::Reply(reply)),
            Ok(Some(reply)) => ("replay", CommandOutcome::replay(reply)),
            Err(error) => ("key taken", CommandOutcome::Error(error)),
        };
        self.note(cx.revision(), &what);
        Ok(outcome)
    }

    /// What another command with a key would get at this log time, if it would not run.
    pub(in crate::rsm) fn outcome_of_key(&self, key: LoggedKey, now_ms: u64) -> Option<Outcome> {
        Some(self.keys.find(key, now_ms).transpose()?.and_then(|reply| CommandOutcome::replay(reply).outcome()))
    }

    fn run_in_session(
        &mut self,
        cx: &ApplyContext,
        ticket: Option<&Ticket>,
        command: &str,
    ) -> Result<CommandOutcome, Halt> {
        let Some(ticket) = ticket else { return self.run(cx, command).map(CommandOutcome::Reply) };
        let (what, outcome) = match self.sessions.check(ticket, cx.revision(), command) {
            Verdict::Run => {
                let reply = self.run(cx, command)?;
                self.sessions.keep(ticket, command, &reply);
                return Ok(CommandOutcome::Reply(reply));
            }
            // A repeated command gets the stored reply instead of running again.
            Verdict::Done(_) if RsmBug::TicketRunsTwice.is_seeded() => {
                return self.run(cx, command).map(CommandOutcome::Reply);
            }
            Verdict::Done(reply) => ("copy", CommandOutcome::Reply(reply)),
            Verdict::NoSession => ("no session", CommandOutcome::Error(ReplyErr::NoSession)),
            Verdict::TooManyUnanswered => ("too many", CommandOutcome::Error(ReplyErr::TooManyUnanswered)),
            Verdict::NumberTaken => {
                let number = ticket.number;
                let message = format!(
                    "another command of the session already used number {number}: give each command its own number"
                );
                ("number taken", CommandOutcome::Error(ReplyErr::Invalid(message)))
            }
        };
        self.note(cx.revision(), &what);
        Ok(outcome)
    }

    /// Runs the first timer, if that is due and its method is not refused.
    pub(in crate::rsm) fn run_timer(&mut self, cx: &mut ApplyContext) -> Result<(), Halt> {
        let (index, now_ms) = (cx.revision(), cx.time_ms());
        // An entry runs a timer only if that is due. The one for which it was written may have been cancelled.
        let due = self.effects.take_due(if !EffectBug::TimerRunsEarly.is_seeded() { now_ms } else { u64::MAX });
        let Some(timer) = due else { return Ok(()) };
        self.note(index, &timer.key());
        if let Some(until_ms) = self.panics.refused_until(timer.call(), self.source(cx, timer.call()), now_ms) {
            self.effects.put_back(&timer, Queue::Time, until_ms);
            return Ok(());
        }
        // A timer is removed when it runs.
        if EffectBug::TimerRunsTwice.is_seeded() && index % 8 == 0 {
            self.effects.put_back(&timer, Queue::Time, timer.due_ms);
        }
        self.hold_time(cx, now_ms);
        cx.set_running_timer(timer.key());
        let has_panicked = self.run(cx, timer.call())?.starts_with(NOT_RUN);
        if has_panicked && !self.is_replayed(index) {
            tracing::error!(index, "a timer has panicked, and has no effect: {}", Excerpt(timer.call()));
        }
        match self.versions.has_format_4() {
            true if has_panicked => self.effects.put_back(&timer, Queue::Failed, now_ms),
            true => self.panics.note_success(timer.call()),
            false => {}
        }
        Ok(())
    }

    /// Whether an entry is older than this process, or is applied a second time.
    pub(in crate::rsm) fn is_replayed(&self, index: Index) -> bool {
        index <= self.known.history_end.max(self.known.revisited_to)
    }

    /// What a panic of a command counts against, beside its method.
    fn source<'a>(&self, cx: &'a ApplyContext, command: &'a str) -> Option<&'a str> {
        self.versions.has_format_4().then(|| cx.caller().unwrap_or(command))
    }

    fn run(&mut self, cx: &ApplyContext, command: &str) -> Result<String, Halt> {
        let index = cx.revision();
        self.check_used(index)?;
        if let Some(message) = self.reason_not_to_run(cx, command) {
            self.note(index, &"not run");
            return Ok(format!("{NOT_RUN}{message}"));
        }
        self.recent.note(command, cx.time_ms());
        let _silent = self.is_replayed(index).then(silence_tracing);
        let limit = if self.program.may_meet_maps(&self.versions) { Limit::None } else { Limit::Command };
        let Self { machine, ledger, versions, .. } = self;
        let run = || match versions.has_checks() {
            true => cx.digesting(&mut ledger.recent, || machine.apply_raw(cx, command)),
            false => machine.apply_raw(cx, command),
        };
        let (reply, meter) = meter::run(limit, run);
        self.note_rows(&meter)?;
        let reply = reply.map_err(|_| Halt::Panicked { index, command: Excerpt(command).to_string() })?;
        let reply = reply.map_err(|error| Halt::Unknown { index, reason: error.0 })?;
        self.note_text(&reply);
        self.finish(cx);
        Ok(reply)
    }

    /// Notes what a command has done to tables. Those that must stay in memory cannot wait for a checkpoint.
    pub(in crate::rsm) fn note_rows(&self, meter: &Meter) -> Result<(), Halt> {
        if let Some(damage) = meter.has_read_error.then(|| self.tables.store.damage()).flatten() {
            return Err(Halt::Unreadable(damage.into()));
        }
        if meter.dirty_bytes + meter.freed_bytes > 0
            && (self.tables.totals().is_some() || self.program.stores_tables(&self.versions))
        {
            self.tables.note_changes(meter);
        }
        Ok(())
    }

    /// Notes that the state may have changed, and carries out what was recorded meanwhile.
    pub(in crate::rsm) fn finish(&mut self, cx: &ApplyContext) {
        self.changes += 1;
        self.effects.take_from(cx);
    }

    fn reason_not_to_run(&mut self, cx: &ApplyContext, command: &str) -> Option<String> {
        if self.panics.is_empty() && self.known.void.is_empty() {
            return None;
        }
        let (now_ms, source) = (cx.time_ms(), self.source(cx, command));
        let refusal = self.panics.refusal(command, source, now_ms);
        refusal.or_else(|| self.known.void.contains(&cx.revision()).then(|| self.panics.note(command, source, now_ms)))
    }
}

/// Drops what this thread logs, until the guard is dropped.
pub(crate) fn silence_tracing() -> DefaultGuard {
    // `Dispatch::none` is not registered, so a line that is first reached under it would stay disabled.
    static SILENT: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::default()));
    set_default(&SILENT)
}
