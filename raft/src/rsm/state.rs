//! The replicated state of one node: applies log entries to it.

mod decisions;
pub(super) mod dyn_machine;
pub(super) mod halt;
pub(super) mod header;
pub(super) mod lock;
pub(super) mod outcome;
pub(super) mod panics;
pub(super) mod parts;
pub(super) mod run;
pub(super) mod sessions;
pub(super) mod snapshot;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use traitwire::log::{Excerpt, LogThrottle};

use self::dyn_machine::DynMachine;
use self::halt::Halt;
use self::outcome::CommandOutcome;
use self::panics::Panics;
use self::parts::Parts;
use self::sessions::{Opening, SessionNames, Sessions};
use crate::bugs::versions::VersionBug;
use crate::rows::RowStore;
use crate::rows::serde_context::RestoredTables;
use crate::rsm::ApplyContext;
use crate::rsm::checks::tracker::DigestTracker;
use crate::rsm::effects::Effects;
use crate::rsm::idempotency::IdempotencyCache;
use crate::rsm::log::calendar::Calendar;
use crate::rsm::log::clock::LogClock;
use crate::rsm::log::decision::Decision;
use crate::rsm::log::entry::{Action, Entry, RunEntry, Stamp};
use crate::rsm::log::known_commands::KnownCommands;
use crate::rsm::machine::supported::SupportedVersions;
use crate::rsm::machine::version::Versions;
use crate::rsm::snapshots::freeze_time::Freezes;
use crate::rsm::snapshots::tables::Tables;
use crate::services::raft::{self, Command, Index, Payload, Term};
use crate::services::replicated::retries::RecentCommands;
use crate::services::rsm::{Ticket, TimerCount};

/// The contribution of a skipped entry to digests. Nodes that disagree about skipping it have different states.
const SKIPPED: &str = "\0skipped";

static SKIPPED_LOG: LogThrottle = LogThrottle::new(Duration::from_secs(10));

/// The replicated state of one node.
pub(in crate::rsm) struct AppliedState {
    pub(in crate::rsm) machine: Box<dyn DynMachine>,
    pub(in crate::rsm) program: SupportedVersions,
    pub(in crate::rsm) parts: Parts,
    pub(in crate::rsm) sessions: Sessions,
    pub(in crate::rsm) keys: IdempotencyCache,
    pub(in crate::rsm) recent: RecentCommands,
    pub(in crate::rsm) panics: Panics,
    pub(in crate::rsm) versions: Versions,
    pub(in crate::rsm) clock: LogClock,
    /// The time that the last command has seen.
    pub(in crate::rsm) seen_ms: u64,
    pub(in crate::rsm) calendar: Calendar,
    pub(in crate::rsm) effects: Effects,
    pub(in crate::rsm) freezes: Freezes,
    pub(in crate::rsm) tables: Arc<Tables>,
    /// The tables in the snapshot from which the state was built.
    pub(in crate::rsm) found: RestoredTables,
    /// How often the state has changed in this process.
    pub(in crate::rsm) changes: u64,
    /// The name of the cluster, by which queries recognize their callers.
    pub(in crate::rsm) cluster: Option<Arc<str>>,
    pub(in crate::rsm) commands: KnownCommands,
    pub(in crate::rsm) applied: Index,
    /// The term of that entry.
    pub(in crate::rsm) applied_term: Term,
    /// The index of the snapshot from which the state was built.
    pub(in crate::rsm) restored_at: Index,
    pub(in crate::rsm) restored_extras: Extras,
    /// The index of the last entry that has raised a version or brought a new state into use. It needs a snapshot.
    pub(in crate::rsm) raised_at: Index,
    /// Whether the state is not the initial one, or may not be.
    pub(in crate::rsm) is_used: bool,
    pub(in crate::rsm) ledger: DigestTracker,
    /// The digest of format 1: the CRC-32 of the text of all replies. It is kept for snapshots while everything has
    /// version 1, because programs that know nothing else continue it.
    pub(in crate::rsm) first_digest: u32,
    pub(in crate::rsm) known: Known,
}

/// What a node knows about entries before it applies them.
#[derive(Default)]
pub(in crate::rsm) struct Known {
    /// Entries that all nodes skip at an operator's request.
    pub(in crate::rsm) skipped: BTreeSet<Index>,
    /// Commands that a later entry declares void.
    pub(in crate::rsm) void: BTreeSet<Index>,
    /// Entries up to here were written before this node started. Nobody asks for its state at their marks.
    pub(in crate::rsm) history_end: Index,
    /// Entries up to here are applied a second time, in a rebuild. Nobody asks for the state at their marks either.
    pub(in crate::rsm) revisited_to: Index,
    /// Verdicts up to here are not held against this program, at an operator's request.
    pub(in crate::rsm) lenient_to: Index,
}

/// What a snapshot holds beside the state.
#[derive(Clone, Default)]
pub(in crate::rsm) struct Extras {
    pub(in crate::rsm) timers: Vec<TimerCount>,
    /// About the size of its replies and events.
    pub(in crate::rsm) bytes: u64,
}

impl Extras {
    pub(in crate::rsm) fn new(AppliedState { effects, sessions, .. }: &AppliedState) -> Self {
        Self { timers: effects.timer_counts(), bytes: sessions.reply_bytes() + effects.event_bytes() }
    }
}

/// An entry whose head is read once, for both [`AppliedState::prefetch`] and [`AppliedState::apply`].
pub(in crate::rsm) struct Upcoming<'a> {
    entry: &'a raft::Entry,
    run: Option<RunEntry<'a>>,
}

impl<'a> Upcoming<'a> {
    pub(in crate::rsm) fn new(entry: &'a raft::Entry) -> Self {
        let run = if let Payload::Command(command) = &entry.payload { RunEntry::recognize(command) } else { None };
        Self { entry, run }
    }
}

impl AppliedState {
    /// Whether the command of a ticket has run, and its reply is kept.
    pub(in crate::rsm) fn has_reply(&self, ticket: &Ticket) -> bool {
        self.sessions.has_reply(ticket)
    }

    /// Creates the initial state. The entries in `skipped` are not applied.
    pub(in crate::rsm) fn new(machine: Box<dyn DynMachine>, skipped: BTreeSet<Index>, rows: Arc<RowStore>) -> Self {
        let parts = Parts::new(&*machine);
        Self {
            program: machine.machine_type().supported_versions().with_fields(parts.fields(&*machine)),
            parts,
            tables: Tables::new(rows),
            found: RestoredTables::default(),
            machine,
            seen_ms: 0,
            sessions: Sessions::default(),
            keys: IdempotencyCache::default(),
            recent: RecentCommands::default(),
            panics: Panics::default(),
            versions: Versions::default(),
            clock: LogClock::default(),
            calendar: Calendar::default(),
            effects: Effects::default(),
            freezes: Freezes::default(),
            changes: 0,
            cluster: None,
            commands: KnownCommands::default(),
            applied: 0,
            applied_term: 0,
            restored_at: 0,
            restored_extras: Extras::default(),
            raised_at: 0,
            is_used: false,
            ledger: DigestTracker::default(),
            first_digest: 0,
            known: Known { skipped, ..Known::default() },
        }
    }

    /// The sessions by the names that clients use.
    pub(in crate::rsm) fn session_names(&self) -> SessionNames {
        self.sessions.names()
    }

    /// Announces the commands in these entries to the state machine.
    pub(in crate::rsm) fn prefetch(&self, entries: &[Upcoming<'_>]) {
        self.machine.prefetch(&mut entries.iter().filter_map(|entry| Some(entry.run.as_ref()?.command)));
    }

    /// Applies an entry. Returns its id and the outcome for the waiting caller.
    ///
    /// # Errors
    /// After [`Halt::Panicked`] the state may be half changed, and must be restored.
    pub(in crate::rsm) fn apply(
        &mut self,
        index: Index,
        entry: Upcoming<'_>,
    ) -> Result<Option<(u64, CommandOutcome)>, Halt> {
        let Upcoming { entry, run } = entry;
        let outcome = match &entry.payload {
            Payload::Command(command) if self.known.skipped.contains(&index) => {
                tracing::warn!(index, "skipped a command at an operator's request: {}", Excerpt(command.json()));
                self.note_skipped(index);
                self.skip_timer(index, command);
                None
            }
            Payload::Command(command) if Decision::is_in(command) => {
                let read = Decision::read(command, entry.term).map_err(|error| Halt::unknown(index, &error))?;
                if let Some((decision, at)) = read {
                    self.clock.advance(at);
                    self.carry_out(index, decision)?;
                }
                None
            }
            Payload::Command(command) => self.apply_command(index, command, run)?,
            Payload::Membership(membership) => {
                // Nodes that disagree about the members must not continue, even if their states are the same.
                self.note(index, membership);
                self.note_text(&serde_json::to_string(membership).expect("it has string keys"));
                None
            }
            Payload::Blank => None,
        };
        (self.applied, self.applied_term) = (index, entry.term);
        Ok(outcome)
    }

    /// Removes the timer that a skipped entry would have run. The next entry would run it otherwise.
    fn skip_timer(&mut self, index: Index, command: &Command) {
        if self.versions.has_format_4()
            && let Ok(Some(Entry { at, wall, action: Action::Timer, .. })) = Entry::read(command, true)
        {
            self.stamped(index, Stamp { at, wall, by: None }, 0);
            self.effects.take_due(self.clock.advance(at));
        }
    }

    fn apply_command(
        &mut self,
        index: Index,
        command: &Command,
        run: Option<RunEntry<'_>>,
    ) -> Result<Option<(u64, CommandOutcome)>, Halt> {
        if let Some(RunEntry { id, stamp, ticket, key, command }) = run {
            let cx = self.stamped(index, stamp, id);
            let outcome = self.run_once(&cx, ticket.as_ref(), key, command);
            // A command that is not JSON has not run: its entry has more members, and needs the parser below.
            let has_run = matches!(outcome, Ok(CommandOutcome::Reply(_)) | Err(Halt::Panicked { .. }));
            if has_run || serde_json::from_str::<serde::de::IgnoredAny>(command).is_ok() {
                self.clock.advance(stamp.at);
                return Ok(Some((id, outcome?)));
            }
        }
        let read = Entry::read(command, self.versions.has_checks()).map_err(|error| Halt::unknown(index, &error))?;
        let Some(Entry { id, owner, at, wall, by, action }) = read else {
            if let Some(suppressed) = SKIPPED_LOG.permit() {
                tracing::error!(
                    index,
                    suppressed,
                    "skipped an entry that is not a command: {}",
                    Excerpt(command.json())
                );
            }
            self.note_skipped(index);
            return Ok(None);
        };
        let mut cx = self.stamped(index, Stamp { at, wall, by: by.as_deref() }, id);
        self.clock.advance(at);
        let outcome = match action {
            Action::Run { ticket, key, command } => self.run_once(&cx, ticket.as_ref(), key, command.get())?,
            Action::Timer => {
                self.run_timer(&mut cx)?;
                CommandOutcome::Reply("null".to_owned())
            }
            Action::KnowCommands(names) => {
                self.know_commands(index, names);
                CommandOutcome::Reply("null".to_owned())
            }
            Action::OpenSession => {
                let opening = Opening { owner: owner.unwrap_or(0), name: owner.map(|_| id) };
                CommandOutcome::Reply(self.sessions.open(index, opening).to_string())
            }
            Action::Compare { .. } => CommandOutcome::Reply("null".to_owned()),
        };
        Ok(Some((id, outcome)))
    }

    /// Notes that the initial state is about to change, and checks that this program has the rules for that.
    pub(in crate::rsm) fn check_used(&mut self, index: Index) -> Result<(), Halt> {
        self.is_used = true;
        if self.versions.is_empty() {
            self.program.can_run(&self.versions).map_err(|reason| Halt::Version { index, reason })?;
        }
        Ok(())
    }

    /// Adds what the machinery has done at an index to the digest of replies.
    pub(in crate::rsm) fn note(&mut self, index: Index, what: &impl serde::Serialize) {
        if self.versions.has_checks() {
            self.ledger.add(index, what);
        }
    }

    /// Adds a text to the digest of format 1.
    pub(in crate::rsm) fn note_text(&mut self, text: &str) {
        if self.versions.is_empty() {
            let mut digest = crc32fast::Hasher::new_with_initial(self.first_digest);
            digest.update(text.as_bytes());
            self.first_digest = digest.finalize();
        }
    }

    fn note_skipped(&mut self, index: Index) {
        self.note(index, &SKIPPED);
        self.note_text(SKIPPED);
    }

    /// The context of a query.
    pub(in crate::rsm) fn context(&self) -> ApplyContext {
        // A new cluster is about to get the versions of its program.
        let versions = if self.is_used { self.versions.clone() } else { self.program.newest() };
        let time_ms = self.clock.applied_ms();
        let mut cx = self.context_with(versions, self.applied, time_ms, self.applied);
        if let Some(held_ms) = self.held_ms(time_ms) {
            cx.hold_at(held_ms);
        }
        cx.for_current_call(self.cluster.clone())
    }

    /// The time that calls see instead of this time of the log, if a timer is overdue.
    pub(in crate::rsm) fn held_ms(&self, time_ms: u64) -> Option<u64> {
        let held_ms = self.effects.first_time_ms().max(self.seen_ms);
        (held_ms < time_ms && self.versions.has_format_4()).then_some(held_ms)
    }

    /// Keeps a command at this time of the log from seeing a time beyond a timer that has not run.
    pub(in crate::rsm) fn hold_time(&mut self, cx: &mut ApplyContext, time_ms: u64) {
        self.seen_ms = self.held_ms(time_ms).unwrap_or(time_ms);
        cx.hold_at(self.seen_ms);
    }

    /// Corrects the calendar as an entry says, and returns the context of its command.
    fn stamped(&mut self, index: Index, Stamp { at, wall, by }: Stamp<'_>, seed: u64) -> ApplyContext {
        let before_ms = self.clock.applied_ms();
        if let Some(wall) = wall {
            self.calendar.correct(before_ms, at, wall);
            self.effects.set_date_offset(self.calendar.setting().offset_ms);
        }
        let cx = self.context_at(index, before_ms.max(at), seed);
        match by {
            Some(name) => cx.with_caller(name),
            None => cx,
        }
    }

    pub(in crate::rsm) fn context_at(&mut self, index: Index, time_ms: u64, seed: u64) -> ApplyContext {
        // Commands run by the version in the log. A new program also runs old entries.
        let versions =
            if !VersionBug::ProgramVersionApplies.is_seeded() { self.versions.clone() } else { self.program.newest() };
        let mut cx = self.context_with(versions, index, time_ms, seed);
        self.hold_time(&mut cx, time_ms);
        cx
    }

    fn context_with(&self, versions: Versions, index: Index, time_ms: u64, seed: u64) -> ApplyContext {
        let first = self.program.services().next().map_or(1, |service| versions.get(service));
        let cx = ApplyContext::new(index, Duration::from_millis(time_ms), seed).with_version(first);
        cx.in_log(versions).with_date_ms(self.calendar.date_ms(time_ms))
    }
}
