//! Runs one command on the state: once for each request id and idempotency key, and not at all if it is aborted.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tracing::Dispatch;
use tracing::dispatcher::{DefaultGuard, set_default};
use tracing::subscriber::NoSubscriber;
use traitwire::log::{Excerpt, LogThrottle, brief};
use traitwire_raft_client::replicated::call::is_error;

use super::AppliedState;
use super::footprints::{Growth, TIMERS};
use super::growth::SizesBefore;
use super::halt::Halt;
use super::rules::{self, key_time_ms};
use super::sessions::SessionCheck;
use crate::rows::meter::Meter;
use crate::rows::read_ahead::Call;
use crate::rsm::ApplyContext;
use crate::rsm::effects::{Queue, Timer};
use crate::rsm::idempotency::{LoggedKey, limit_for};
use crate::rsm::outcome::{CommandOutcome, Outcome};
use crate::rsm::runner::{Ran, Rules, Step};
use crate::services::raft::Index;
use crate::services::rsm::{ReplyErr, Ticket};

static FAILED_TIMER_LOG: LogThrottle = LogThrottle::new(Duration::from_secs(1));

/// What an entry says about the idempotency key of its command.
#[derive(Clone, Copy)]
pub(super) struct KeyedCommand {
    pub(super) key: LoggedKey,
    /// Whether the key may exceed the limit of keys a little.
    pub(super) frees_space: bool,
}

impl AppliedState {
    /// Runs a command, unless its idempotency key or its request id shows that it has run before, it is paused, or
    /// there is no memory for what it may leave behind.
    ///
    /// If it does not run, a word for the reason enters the digest in place of its reply. Those words are stored in the
    /// results of checks, so they never change.
    ///
    /// The outcome is the new reply, the stored one, or an error for the caller. `Err` means that the node cannot go on
    /// to the next entry.
    pub(super) fn run_once(
        &mut self,
        cx: &mut ApplyContext,
        request_id: Option<&Ticket>,
        keyed: Option<KeyedCommand>,
        command: &str,
    ) -> Result<CommandOutcome, Halt> {
        if let Some(KeyedCommand { key, .. }) = keyed
            && let Some(outcome) = self.answer_from_key(cx, request_id, key)
        {
            return Ok(outcome);
        }

        if let Some(refusal) = self.pauses.refusal(command)
            && !request_id.is_some_and(|id| self.dedup.sessions.has_reply(id))
        {
            return Ok(self.answer_without_running(cx, "paused", CommandOutcome::Error(refusal)));
        }

        let timers = self.timer_sizes();
        // A copy of a command that has run only fetches its reply, and needs no memory.
        if let Err(refusal) = self.check_memory(cx, keyed, command, timers)
            && !request_id.is_some_and(|id| self.dedup.sessions.has_reply(id))
        {
            rules::refuse_for_memory(self, cx, command)?;
            return Ok(self.answer_without_running(cx, "no memory", CommandOutcome::Error(refusal)));
        }

        let outcome = self.run_in_session(cx, request_id, command)?;
        // A copy leaves nothing behind, and would make the next commands of its method look smaller than they are.
        let is_copy = matches!(outcome, CommandOutcome::Repeated(_));
        if !is_copy && let Some(stored) = outcome.to_stored() {
            self.note_footprint(command, stored.len(), timers);
        }
        if let Some(keyed) = keyed {
            self.keep_reply(cx, keyed, &outcome);
        }
        Ok(outcome)
    }

    /// The stored reply of an idempotency key, or an error if another command has used it. `None` if the key is new.
    fn answer_from_key(
        &mut self,
        cx: &ApplyContext,
        request_id: Option<&Ticket>,
        key: LoggedKey,
    ) -> Option<CommandOutcome> {
        let (reason, outcome) = match self.dedup.keys.find(key, key_time_ms(cx)).transpose()? {
            // A follower has forwarded the same call again. Its caller has not seen a reply, so this is not a replay.
            Ok(reply) if request_id.is_some_and(|id| self.dedup.sessions.has_reply(id)) => {
                ("copy", CommandOutcome::from_stored(reply))
            }
            Ok(reply) => ("replay", CommandOutcome::repeated(reply)),
            Err(error) => ("key taken", CommandOutcome::Error(error)),
        };
        Some(self.answer_without_running(cx, reason, outcome))
    }

    /// Stores the reply to a command under its idempotency key.
    pub(super) fn keep_reply(
        &mut self,
        cx: &ApplyContext,
        KeyedCommand { key, frees_space }: KeyedCommand,
        outcome: &CommandOutcome,
    ) {
        let Some(stored) = outcome.to_stored() else { return };
        let reply = &*stored;
        // A refusal for the panics of others passes, so it must not be the answer to every retry. An abort stays.
        let is_refused =
            matches!(outcome, CommandOutcome::NotRun(_)) && !self.lookahead.aborted.contains(&cx.revision());
        if is_refused && self.versions.rules().frees_keys_of_refused_commands {
            return;
        }
        let now_ms = key_time_ms(cx);
        match &self.limits {
            None => self.dedup.keys.keep_uncharged(key, now_ms, reply),
            // The command would have been refused without room.
            Some(_) if self.refuses_by_own_sizes() => self.dedup.keys.keep(key, cx.caller(), now_ms, reply),
            Some(limits) => {
                let limit = limit_for(limits.bytes.key_bytes, frees_space);
                self.dedup.keys.keep_within(key, cx.caller(), now_ms, reply, limit);
            }
        }
    }

    /// What a command with this key would get at this log time. `None` if it would run.
    pub(in crate::rsm) fn outcome_of_key(&self, key: LoggedKey, now_ms: u64) -> Option<Outcome> {
        match self.dedup.keys.find(key, now_ms) {
            Ok(None) => None,
            Ok(Some(reply)) => Some(CommandOutcome::repeated(reply).for_caller()),
            // Another command has used the key.
            Err(error) => Some(Err(error)),
        }
    }

    /// Runs a command and keeps its reply in its session. If the session has the reply already or refuses the request
    /// id, it returns that instead. A command without a request id always runs.
    fn run_in_session(
        &mut self,
        cx: &mut ApplyContext,
        request_id: Option<&Ticket>,
        command: &str,
    ) -> Result<CommandOutcome, Halt> {
        let Some(request_id) = request_id else { return self.run(cx, Step::Command, command) };
        // The revision is the entry's index. `reason` is the word that enters the digest if the command does not run.
        let limit = self.reply_limit();
        let check = self.dedup.sessions.check(request_id, cx.revision(), command, limit);
        let (reason, outcome) = match rules::once_in_session(check) {
            SessionCheck::Run => {
                let outcome = self.run(cx, Step::Command, command)?;
                if let Some(stored) = outcome.to_stored() {
                    self.dedup.sessions.keep(request_id, command, &stored, limit);
                }
                return Ok(outcome);
            }
            SessionCheck::Done(reply) => ("copy", CommandOutcome::from_stored(reply)),
            SessionCheck::NoSession => ("no session", CommandOutcome::Error(ReplyErr::NoSession)),
            SessionCheck::TooManyUnanswered => {
                self.digests.note_refusal(cx.revision());
                ("too many", CommandOutcome::Error(ReplyErr::TooManyUnanswered))
            }
            SessionCheck::NumberTaken => {
                let number = request_id.number;
                let message = format!(
                    "another command of the session already used number {number}: give each command its own number"
                );
                ("number taken", CommandOutcome::Error(ReplyErr::Invalid(message)))
            }
        };
        Ok(self.answer_without_running(cx, reason, outcome))
    }

    /// Adds the reason to the digest, so that a node that does run the command differs. Returns `outcome` unchanged.
    fn answer_without_running(&mut self, cx: &ApplyContext, reason: &str, outcome: CommandOutcome) -> CommandOutcome {
        self.digest_own_step(cx.revision(), &reason);
        outcome
    }

    /// Removes the first timer and runs it, if it is due. If its method is paused, or refused for its panics, the
    /// timer is postponed until that ends. If the log aborts it, it is kept as failed.
    /// Returns the timer and its outcome, unless none was due or it is postponed.
    pub(super) fn run_timer(&mut self, cx: &mut ApplyContext) -> Result<Option<(Arc<Timer>, CommandOutcome)>, Halt> {
        let index = cx.revision();
        let now_ms = cx.time_ms();
        let timers = self.timer_sizes();
        let Some(timer) = rules::take_due_timer(&self.handles.effects, cx) else { return Ok(None) };
        // The key enters the digest, so that a node that runs another timer here differs.
        self.digest_own_step(index, &timer.key());

        if self.pauses.holds_timer(timer.call()) {
            self.handles.effects.put_back(&timer, Queue::Paused, now_ms);
            return Ok(None);
        }
        let source = self.panic_source(cx, timer.call());
        if let Some(until_ms) = self.panics.refused_until(timer.call(), source, now_ms) {
            self.handles.effects.put_back(&timer, Queue::Time, until_ms);
            return Ok(None);
        }

        // This timer no longer holds the time back, even if it is aborted.
        self.runner.set_command_time(self.versions.rules(), cx);
        if self.panics.guards_timer(timer.call()) {
            cx.undo_panic();
        }
        let before = SizesBefore { timer_bytes: timers.own, plain_bytes: self.machine.snapshot_bytes_estimate() };
        let outcome = self.run(cx, Step::Timer(&timer), timer.call())?;
        let row_growth = self.row_growth.net_bytes;
        self.note_left_behind(TIMERS, 0, timers);
        self.note_timer_end(cx, &timer, &outcome);
        self.note_timer_growth(&timer, &before, row_growth);
        Ok(Some((timer, outcome)))
    }

    /// Logs a timer that has failed, and notes whether the next ones of its method need a savepoint.
    fn note_timer_end(&mut self, cx: &ApplyContext, timer: &Timer, outcome: &CommandOutcome) {
        let index = cx.revision();
        let call = timer.call();
        let rsm = self.versions.rules();
        let is_logged = !self.lookahead.is_replayed(index);
        match outcome {
            CommandOutcome::NotRun(_) => {
                if is_logged {
                    tracing::error!(index, "a timer has panicked, and has no effect: {}", Excerpt(call));
                }
                if rsm.keeps_failed_timers {
                    self.handles.effects.put_back(timer, Queue::Failed, cx.time_ms());
                }
                if rsm.undoes_repeated_timer_panics {
                    self.panics.guard_timers(call, cx.time_ms());
                }
            }
            // The runner has kept it as failed.
            CommandOutcome::Reply(reply) if is_error(reply) => {
                if is_logged && let Some(suppressed) = FAILED_TIMER_LOG.permit() {
                    let call = Excerpt(call);
                    tracing::error!(
                        index,
                        suppressed,
                        "a timer has failed, and has no effect: {call}: {}",
                        brief(reply)
                    );
                }
                if self.panics.guards_timer(call) {
                    self.panics.guard_timers(call, cx.time_ms());
                }
            }
            _ if rsm.keeps_failed_timers => self.panics.note_success(call),
            _ => {}
        }
    }

    /// What a panic of a command counts against, beside its method: the caller, or without one the arguments.
    fn panic_source<'a>(&self, cx: &'a ApplyContext, command: &'a str) -> Option<&'a str> {
        if !self.versions.rules().counts_panics_by_source {
            return None;
        }
        Some(cx.caller().unwrap_or(command))
    }

    /// Calls the state machine, adds the reply to the digests, carries out the timers and events that the command has
    /// recorded, and returns the reply.
    ///
    /// If the log aborts the command, or its method is refused for earlier panics, it does not run.
    ///
    /// # Errors
    /// If the command panics, is not understood, or cannot read a row, or if this binary lacks the rules of the log.
    pub(super) fn run(&mut self, cx: &mut ApplyContext, step: Step<'_>, command: &str) -> Result<CommandOutcome, Halt> {
        let index = cx.revision();
        self.mark_as_used(index)?;
        if let Some(message) = self.reason_not_to_run(cx, command) {
            self.digest_own_step(index, &"not run");
            return Ok(CommandOutcome::NotRun(message));
        }
        // A retry with neither a request id nor a key can later ask whether its command may have run.
        self.dedup.recent.note(command, cx.time_ms());
        // An entry that is applied again would only repeat its log lines.
        let _silence = self.lookahead.is_replayed(index).then(silence_tracing);

        let rules = self.rules();
        let method = |cx: &ApplyContext| self.machine.apply_raw(cx, command);
        let read_ahead = &self.handles.tables.store.read_ahead;
        let watch = read_ahead.begin_watch();
        let Ran { result, meter } = self.runner.run(rules, step, cx, &mut self.digests.since_check, method);
        if let Some(watch) = watch {
            watch.learn(Call::from_json(command, cx.caller()));
        }
        self.account_for_rows(index, &meter)?;
        self.row_growth = Growth::from(&meter);
        self.changed_row_bytes = meter.dirty_bytes;
        let reply = match result {
            Ok(Ok(reply)) => reply,
            Ok(Err(invalid)) => return Err(Halt::Unknown { index, reason: invalid.0 }),
            Err(_panic) => return Err(Halt::Panicked { index, command: Excerpt(command).to_string() }),
        };
        self.position.change_count += 1;
        Ok(CommandOutcome::Reply(reply))
    }

    /// The rules under the versions in the log.
    pub(super) fn rules(&self) -> Rules {
        let may_meet_maps = self.supported.may_meet_maps(&self.versions);
        Rules { rsm: self.versions.rules(), may_meet_maps, needs_digests: true }
    }

    /// Notes what the call at an index has done to tables.
    ///
    /// # Errors
    /// If it could not read a row. That is a fault of this node, so it must become neither a reply nor an abort.
    pub(super) fn account_for_rows(&self, index: Index, meter: &Meter) -> Result<(), Halt> {
        let tables = &self.handles.tables;
        if meter.has_read_error
            && let Some(damage) = tables.store.damage()
        {
            return Err(Halt::Unreadable(damage.into()));
        }
        let has_changed_rows = meter.dirty_bytes > 0 || meter.freed_bytes > 0;
        // During an upgrade from maps, the rows must stay in memory. No checkpoint could end a write stall then.
        if has_changed_rows && (tables.are_stored() || self.supported.stores_tables(&self.versions)) {
            // The changes count toward the next checkpoint, and toward a write stall.
            tables.note_command(meter);
        }
        if let Some(written) = &self.digests.since_check.rows {
            if written.has_stored_unreadable {
                tables.readability.lock().note_unreadable_row(index);
            }
            if written.has_repaired {
                tables.readability.lock().make_audit_due(index);
                // The audit sees the repair only after a checkpoint, and an operator waits for its report.
                tables.note_rows_not_in_base();
            }
        }
        Ok(())
    }

    /// The message for the caller, if the command's method is refused for its panics, or the log aborts this command.
    /// An abort is also counted as a panic here. `None` if the command may run.
    fn reason_not_to_run(&mut self, cx: &ApplyContext, command: &str) -> Option<String> {
        if self.panics.is_empty() && self.lookahead.aborted.is_empty() {
            return None;
        }
        let now_ms = cx.time_ms();
        let source = self.panic_source(cx, command);
        if let Some(refusal) = self.panics.refusal(command, source, now_ms) {
            return Some(refusal);
        }
        // These are the indexes of the commands that a later entry aborts, because they have panicked on a quorum.
        if self.lookahead.aborted.contains(&cx.revision()) {
            return Some(self.panics.note_panic(command, source, now_ms));
        }
        None
    }
}

/// Drops what this thread logs, until the guard is dropped.
pub(crate) fn silence_tracing() -> DefaultGuard {
    // `Dispatch::none` is not registered, so a line that is first reached under it would stay disabled.
    static SILENT: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NoSubscriber::default()));
    set_default(&SILENT)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::rows::{Backend, RowStore};
    use crate::rsm::StateMachine;
    use crate::rsm::state::sessions::NewSession;

    #[derive(Serialize, Deserialize)]
    struct Padder;

    #[derive(Serialize, Deserialize)]
    enum Command {
        Pad(usize),
    }

    impl StateMachine for Padder {
        type Command = Command;
        type Reply = String;
        type Query = ();
        type Answer = ();

        fn apply(&mut self, Command::Pad(length): Command) -> String {
            " ".repeat(length)
        }

        fn query(&self, (): ()) {}
    }

    #[test]
    fn copies_of_a_command_do_not_lower_what_its_method_is_expected_to_leave() {
        let mut state = AppliedState::new(Box::new(Padder), BTreeSet::new(), RowStore::new(Backend::Memory));
        let session = state.dedup.sessions.open(1, NewSession { owner: 0, name: None });
        let mut expected_bytes = Vec::new();
        for (index, (number, length)) in (2..).zip([(1, 998), (2, 0), (2, 0), (2, 0)]) {
            let request_id = Ticket { session, number, answered_below: 1 };
            let mut cx = state.command_context(index, 0, 0);
            assert!(state.run_once(&mut cx, Some(&request_id), None, &format!(r#"{{"Pad":{length}}}"#)).is_ok());
            expected_bytes.push(state.handles.footprints.of("Pad").unwrap().reply_bytes);
        }
        assert_eq!(expected_bytes, [1_000, 500, 500, 500]);
    }
}
