//! Runs one command, timer or upgrade method, with all the rules for that.
//!
//! A node, the local server, recorded histories and `check` all use this, so a test meets what a node does. They supply
//! the time, and keep the results.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::panic::resume_unwind;

use traitwire_raft_client::replicated::call::is_error;

use super::effects::{Effects, Queue, Timer, scheduled_methods};
use super::legacy::rules::ReplayRules;
use super::machine::context::ApplyContext;
use super::machine::digest::Digest;
use super::machine::written::{self, WriteRules, WrittenRows};
use crate::rows::meter::{self, Limit, Meter};

/// Which rules are in force.
#[derive(Clone, Copy)]
pub(crate) struct Rules {
    /// Those of the version of `rsm`.
    pub(crate) rsm: &'static ReplayRules,
    /// Whether another member may have maps in place of all tables. Those have no limit and refuse no row, so tables
    /// must not either.
    pub(crate) may_meet_maps: bool,
    /// Whether anybody compares the digests. Making them takes time.
    pub(crate) needs_digests: bool,
}

impl Rules {
    /// The rules of a new cluster.
    pub(crate) const NEWEST: Self = Self { rsm: ReplayRules::TODAY, may_meet_maps: false, needs_digests: true };

    fn limit(self, step: Step<'_>) -> Limit {
        // An upgrade method cannot do its work in steps, since it runs only once.
        if self.may_meet_maps || step.is_upgrade() { Limit::None } else { Limit::Command }
    }

    fn for_rows(self, step: Step<'_>) -> WriteRules {
        let may_meet_maps = self.may_meet_maps && !step.is_upgrade();
        WriteRules {
            refuses_unreadable_rows: self.rsm.refuses_unreadable_writes && !may_meet_maps,
            digests_changes: self.needs_digests && self.rsm.compares_changed_rows,
        }
    }

    fn digests_reply(self, step: Step<'_>) -> bool {
        self.needs_digests && self.rsm.digests_replies && !step.is_upgrade()
    }
}

/// Why a method runs.
#[derive(Clone, Copy)]
pub(crate) enum Step<'a> {
    Command,
    /// This timer was due, and has been taken out of the pending ones.
    Timer(&'a Timer),
    Upgrade,
}

impl Step<'_> {
    fn is_upgrade(self) -> bool {
        matches!(self, Self::Upgrade)
    }
}

/// What the methods have added up, for a comparison with another node or release. Each is `None` until it is needed.
#[derive(Default)]
pub(crate) struct RunDigests {
    /// Their replies, timers and events.
    pub(crate) replies: Option<Box<Digest>>,
    /// Their changes to the rows of tables.
    pub(crate) rows: Option<Box<WrittenRows>>,
}

/// What a method returns.
pub(crate) trait Reply {
    /// What enters the digest, unless generated code has added the reply with its type.
    fn json(&self) -> &str;

    /// Whether a method of a replicated service has returned `Err`.
    fn is_error(&self) -> bool;
}

impl Reply for String {
    fn json(&self) -> &str {
        self
    }

    fn is_error(&self) -> bool {
        is_error(self)
    }
}

impl Reply for () {
    fn json(&self) -> &str {
        "null"
    }

    fn is_error(&self) -> bool {
        false
    }
}

impl Reply for traitwire::RpcResult<String> {
    fn json(&self) -> &str {
        self.as_deref().unwrap_or_else(|error| error.code().as_str())
    }

    fn is_error(&self) -> bool {
        self.is_err()
    }
}

/// How a method has ended.
pub(crate) struct Ran<T, E> {
    /// The outer error is a panic, which may leave the state half changed. The inner one says that the call is invalid.
    /// Neither has timers or events.
    pub(crate) result: std::thread::Result<Result<T, E>>,
    /// What it has done to tables.
    pub(crate) meter: Meter,
}

/// The timers, the events and the command time of one state.
///
/// A timer runs a little after it is due. If commands saw log time, one could find a deadline passed whose timer has
/// not run. So *command time* waits at the first pending timer.
///
/// Invariant: command time never goes back, and is never after log time.
#[derive(Default)]
pub(crate) struct Runner {
    pub(crate) effects: Effects,
    /// The command time that the last method has seen.
    pub(in crate::rsm) last_seen_ms: u64,
    /// The size of the plain state when an atomic command last copied it.
    pub(crate) copied_bytes: Option<usize>,
    /// Whether the last method has set or cancelled a timer, or has emitted an event.
    pub(in crate::rsm) had_effects: bool,
    /// The methods of the timers and tasks that the last timer has set or started.
    pub(in crate::rsm) successors: BTreeSet<String>,
}

impl Runner {
    pub(crate) fn new(effects: Effects) -> Self {
        Self { effects, ..Self::default() }
    }

    /// Calls `method` with the context `cx`, which has the revision, the log time and the caller. Adds what it does to
    /// `digests`, and carries out its effects once it has returned. A timer that returns `Err` is kept as failed.
    pub(crate) fn run<T: Reply, E>(
        &mut self,
        rules: Rules,
        step: Step<'_>,
        cx: &mut ApplyContext,
        digests: &mut RunDigests,
        method: impl FnOnce(&ApplyContext) -> Result<T, E>,
    ) -> Ran<T, E> {
        self.prepare(rules.rsm, step, cx);
        let cx = &*cx;
        let RunDigests { replies, rows } = digests;
        let call = || {
            if rules.digests_reply(step) { cx.run_with_digest(replies, || method(cx), T::json) } else { method(cx) }
        };
        let (mut result, meter) = written::run(rows, rules.for_rows(step), || meter::run(rules.limit(step), call));
        // The method may have caught the unwinding, and gone on without the row.
        if meter.has_read_error && result.is_ok() {
            result = Err(Box::new("a table cannot be read"));
        }
        self.copied_bytes = meter.copied_bytes.or(self.copied_bytes);
        if let Step::Timer(_) = step {
            self.successors = cx.read_effects(scheduled_methods);
        }
        self.had_effects = matches!(result, Ok(Ok(_))) && self.effects.carry_out(cx);
        if let Step::Timer(timer) = step {
            self.effects.note_timer_run(timer.key());
            if matches!(&result, Ok(Ok(reply)) if reply.is_error()) {
                self.effects.put_back(timer, Queue::Failed, cx.time_ms());
            }
        }
        Ran { result, meter }
    }

    /// Runs an upgrade method for a test, which needs no digests. Its panic is passed on.
    pub(crate) fn run_upgrade(&mut self, rules: Rules, cx: &mut ApplyContext, method: impl FnOnce(&ApplyContext)) {
        let ran = self.run(rules, Step::Upgrade, cx, &mut RunDigests::default(), |cx| {
            method(cx);
            Ok::<(), Infallible>(())
        });
        if let Err(panic) = ran.result {
            resume_unwind(panic);
        }
    }

    /// Tells a context the rules that it enforces itself.
    fn prepare(&mut self, rsm: &'static ReplayRules, step: Step<'_>, cx: &mut ApplyContext) {
        self.set_command_time(rsm, cx);
        cx.set_rules(rsm);
        if let Some(ids) = self.effects.taken_ids() {
            cx.set_taken_ids(ids);
        }
        if let Step::Timer(timer) = step {
            cx.set_running_timer(timer.key());
            if rsm.queues_backdated_timers_last {
                cx.set_timer_turn(self.effects.turn_of(timer, cx.time_ms()));
            }
        }
    }

    /// Gives a context its command time, behind which no later one goes.
    pub(in crate::rsm) fn set_command_time(&mut self, rsm: &ReplayRules, cx: &mut ApplyContext) {
        let log_time_ms = cx.time_ms();
        self.last_seen_ms = self.held_time_ms(rsm, log_time_ms).unwrap_or(log_time_ms);
        cx.hold_at(self.last_seen_ms);
    }

    /// Gives the context of a query its command time.
    pub(crate) fn set_query_time(&self, rsm: &ReplayRules, cx: &mut ApplyContext) {
        if let Some(held_ms) = self.held_time_ms(rsm, cx.time_ms()) {
            cx.hold_at(held_ms);
        }
    }

    /// The command time at this log time, if an overdue timer holds it back.
    pub(in crate::rsm) fn held_time_ms(&self, rsm: &ReplayRules, log_time_ms: u64) -> Option<u64> {
        // A timer may be set for a time that commands have seen already.
        let held_ms = self.effects.first_time_ms().max(self.last_seen_ms);
        if held_ms < log_time_ms && rsm.holds_command_time { Some(held_ms) } else { None }
    }
}
