//! The applied state of one node, and what one entry of the log does to it.
//!
//! Everything here is deterministic: nodes that have applied the same entries have the same state. `run` has what a
//! command does, `decisions` what a decision does, and `snapshot` saves and restores it all.

mod decisions;
pub(super) mod dropped;
pub(super) mod dyn_machine;
pub(super) mod footprints;
mod growth;
pub(super) mod halt;
pub(super) mod header;
pub(super) mod limits;
pub(super) mod lock;
mod panics;
pub(super) mod parts;
pub(super) mod pauses;
#[cfg(any(feature = "cli", feature = "bugs"))]
#[cfg_attr(not(feature = "cli"), allow(dead_code, reason = "the simulator uses a part of this"))]
pub(crate) mod playback;
#[cfg(feature = "cli")]
pub(crate) mod rerun;
mod rules;
pub(super) mod run;
mod saved_pauses;
pub(super) mod sessions;
pub(super) mod snapshot;
mod time;
#[cfg(feature = "cli")]
mod trace;
pub(crate) mod upcoming;
pub(super) mod upgrades;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::de::IgnoredAny;
use traitwire::log::{Excerpt, LogThrottle};

use self::dropped::KnownFields;
use self::dyn_machine::DynMachine;
use self::footprints::{Footprints, Growth};
use self::halt::Halt;
use self::limits::Limits;
use self::panics::Panics;
use self::parts::Parts;
use self::pauses::Pauses;
use self::run::KeyedCommand;
use self::sessions::{NewSession, SessionNames, Sessions};
use self::snapshot::RestoredSnapshot;
use self::upcoming::Planned;
use self::upgrades::FailedUpgrade;
use super::backpressure::Backpressure;
use super::checks::tracker::DigestTracker;
use super::effects::Effects;
use super::guard::Guard;
use super::guard::release::{Binaries, Release};
use super::idempotency::IdempotencyCache;
use super::log::calendar::Calendar;
use super::log::clock::LogClock;
use super::log::decision::Decision;
use super::log::entry::{Action, Entry, RunEntry, Stamp};
use super::log::known_commands::KnownCommands;
use super::log::nonce::Nonce;
use super::machine::supported::SupportedVersions;
use super::machine::version::Versions;
use super::memory::check::MemoryCheck;
use super::outcome::{CommandOutcome, EntryOutcome};
use super::runner::Runner;
use super::snapshots::failures::WriteFailures;
use super::snapshots::freeze_time::FreezeTime;
use super::snapshots::requests::SnapshotRequests;
use super::snapshots::tables::Tables;
use crate::rows::RowStore;
use crate::services::raft::{self, Command, Index, Payload, Term};
use crate::services::replicated::retries::RecentCommands;

/// What a skipped entry adds to the digests. Nodes that disagree about skipping it have different states.
const SKIPPED: &str = "\0skipped";

static SKIPPED_LOG: LogThrottle = LogThrottle::new(Duration::from_secs(10));

/// The user's state machine, and all else that follows from the entries up to `position.index`.
pub(super) struct AppliedState {
    pub(super) machine: Box<dyn DynMachine>,
    /// Saves and restores the machine, one service after the other.
    parts: Parts,
    /// The versions that this binary can run.
    pub(super) supported: SupportedVersions,
    /// The versions in the log, by which commands run.
    pub(super) versions: Versions,
    pub(super) position: Position,
    pub(super) dedup: Dedup,
    /// `None` until the log has limits.
    pub(super) limits: Option<Limits>,
    panics: Panics,
    pub(super) pauses: Pauses,
    pub(super) failed_upgrade: Option<FailedUpgrade>,
    /// The binaries in force. `None` until the log names some.
    in_force: Option<Arc<Binaries>>,
    pub(super) digests: DigestTracker,
    pub(super) guard: Guard,
    /// For the next binary, since the newest snapshot may be older than the data in a field.
    pub(super) known_fields: KnownFields,
    pub(super) runner: Runner,
    /// What the last command or timer has done to rows, until that is noted for its method.
    row_growth: Growth,
    changed_row_bytes: u64,
    pub(super) handles: StateHandles,
    pub(super) restored: RestoredSnapshot,
    pub(super) lookahead: Lookahead,
    planned: Option<Planned>,
    memory_check: MemoryCheck,
    /// The name of the cluster, by which queries recognize their callers.
    pub(super) cluster: Option<Arc<str>>,
}

/// How far the state has come.
#[derive(Clone, Copy, Default)]
pub(super) struct Position {
    /// The last applied entry.
    pub(super) index: Index,
    pub(super) term: Term,
    /// What tells this log from one that has gone another way with the same terms.
    pub(super) last_nonce: Option<Nonce>,
    /// Whether the state may differ from the initial one.
    pub(super) is_used: bool,
    /// How often the state has changed in this process. Live queries run again when this grows.
    pub(super) change_count: u64,
}

/// What makes a repeated command take effect only once.
#[derive(Default)]
pub(super) struct Dedup {
    pub(super) sessions: Sessions,
    pub(super) keys: IdempotencyCache,
    /// For retries that have neither a request id nor a key. This is in no snapshot.
    pub(super) recent: RecentCommands,
}

/// The parts of a state that have locks of their own, so that other tasks can use them without the lock of the state.
/// Clones share them, and a restore changes them in place.
#[derive(Clone)]
pub(super) struct StateHandles {
    pub(super) clock: LogClock,
    pub(super) calendar: Calendar,
    pub(super) effects: Effects,
    pub(super) commands: KnownCommands,
    pub(super) footprints: Footprints,
    pub(super) backpressure: Backpressure,
    pub(super) session_names: SessionNames,
    pub(super) tables: Arc<Tables>,
    pub(super) freeze_time: FreezeTime,
    pub(super) snapshot_requests: SnapshotRequests,
    pub(super) write_failures: WriteFailures,
}

/// What a node knows about entries before it applies them.
#[derive(Default)]
pub(super) struct Lookahead {
    /// Entries that all nodes skip at an operator's request.
    pub(super) skipped: BTreeSet<Index>,
    /// Commands and upgrades that a later entry aborts.
    pub(super) aborted: BTreeSet<Index>,
    /// The entries up to here were written before this node started.
    pub(super) history_end: Index,
    /// What the cluster had when this node first knew a leader. An earlier check misses calls, and makes no node ready.
    pub(super) first_contact: Option<Index>,
    /// The entries up to here are applied a second time, in a rebuild.
    pub(super) reapplied_end: Index,
    /// The checks up to here are not held against this binary, at an operator's request.
    pub(super) accepted_replies_end: Index,
    /// The checks whose states are compared although they are only replayed.
    pub(super) hashed_checks: BTreeSet<Index>,
}

impl Lookahead {
    /// Whether an entry is older than this process, or is applied a second time. Its log lines would then be repeats,
    /// and no leader asks for the state at its check.
    fn is_replayed(&self, index: Index) -> bool {
        index <= self.history_end || index <= self.reapplied_end
    }
}

/// An entry that is recognized once, for both [`AppliedState::prefetch`] and [`AppliedState::apply`].
#[derive(Clone, Copy)]
pub(super) struct PreparedEntry<'a> {
    pub(super) entry: &'a raft::Entry,
    /// Its parts, if it is a command in the usual form. Those are found without a parser.
    run: Option<RunEntry<'a>>,
}

impl<'a> PreparedEntry<'a> {
    /// Splits a command in the usual form into its parts, without a JSON parser. For any other entry, `run` is `None`.
    pub(super) fn new(entry: &'a raft::Entry) -> Self {
        let run = match &entry.payload {
            Payload::Command(command) => RunEntry::recognize(command),
            Payload::Membership(_) | Payload::Blank => None,
        };
        Self { entry, run }
    }
}

impl AppliedState {
    /// Creates the initial state. The entries in `skipped` will not be applied.
    pub(super) fn new(machine: Box<dyn DynMachine>, skipped: BTreeSet<Index>, rows: Arc<RowStore>) -> Self {
        let parts = Parts::new(&*machine);
        let supported = machine.machine_type().supported_versions().with_fields(parts.fields(&*machine));
        let dedup = Dedup::default();
        let handles = StateHandles {
            clock: LogClock::default(),
            calendar: Calendar::default(),
            effects: Effects::default(),
            commands: KnownCommands::default(),
            footprints: Footprints::default(),
            backpressure: Backpressure::default(),
            session_names: dedup.sessions.names(),
            tables: Tables::new(rows),
            freeze_time: FreezeTime::default(),
            snapshot_requests: SnapshotRequests::default(),
            write_failures: WriteFailures::default(),
        };
        Self {
            machine,
            parts,
            supported,
            versions: Versions::default(),
            position: Position::default(),
            dedup,
            limits: None,
            panics: Panics::default(),
            pauses: Pauses::default(),
            failed_upgrade: None,
            in_force: None,
            digests: DigestTracker::default(),
            guard: Guard::default(),
            known_fields: KnownFields::default(),
            runner: Runner::new(handles.effects.clone()),
            handles,
            restored: RestoredSnapshot::default(),
            lookahead: Lookahead { skipped, ..Lookahead::default() },
            planned: None,
            memory_check: MemoryCheck::default(),
            row_growth: Growth::default(),
            changed_row_bytes: 0,
            cluster: None,
        }
    }

    pub(super) fn release(&self) -> Release {
        self.in_force.clone().map_or(Release::Unnamed, Release::Named)
    }

    /// Announces the commands in these entries to the state machine, which may load their data into the CPU's cache.
    pub(super) fn prefetch(&self, entries: &[PreparedEntry<'_>]) {
        let runs = entries.iter().filter_map(|entry| entry.run.as_ref());
        self.machine.prefetch(&mut runs.map(|run| run.command));
    }

    /// Applies an entry. Returns `None` for one that no caller waits for.
    ///
    /// # Errors
    /// After [`Halt::Panicked`] the state may be half changed, and must be restored.
    pub(super) fn apply(&mut self, index: Index, prepared: PreparedEntry<'_>) -> Result<Option<EntryOutcome>, Halt> {
        // The leader has not fitted older entries to the memory that this node has now.
        if index <= self.lookahead.history_end {
            self.memory_check.leaves_room(self.handles.effects.timer_bytes()).or(Err(Halt::OutOfMemory { index }))?;
        }
        let PreparedEntry { entry, run } = prepared;
        let mut outcome = None;
        match &entry.payload {
            Payload::Command(command) if self.lookahead.skipped.contains(&index) => {
                self.skip_on_request(index, command);
            }
            Payload::Command(command) if Decision::is_in(command) => self.apply_decision(index, entry.term, command)?,
            Payload::Command(command) => outcome = self.apply_command(index, command, run)?,
            Payload::Membership(membership) => {
                // Nodes that disagree about the members must not continue, even if their states are the same.
                self.digest_own_step(index, membership);
            }
            Payload::Blank => {}
        }
        self.position.index = index;
        self.position.term = entry.term;
        let nonce = match run {
            Some(run) => Some(Nonce { index, value: run.id }),
            None => Nonce::of(index, entry),
        };
        self.position.last_nonce = nonce.or(self.position.last_nonce);
        Ok(outcome)
    }

    /// Skips an entry that an operator has listed, and notes that in the digests. If the entry would have run a timer,
    /// that timer is dropped.
    fn skip_on_request(&mut self, index: Index, command: &Command) {
        tracing::warn!(index, "skipped a command at an operator's request: {}", Excerpt(command.json()));
        self.digest_own_step(index, &SKIPPED);
        // An entry for a timer does not name it, but runs the first that is due. Unless that timer is dropped, the next
        // such entry would run it. `true` reads the entry strictly, as all versions with this rule do.
        if self.versions.rules().drops_skipped_timers
            && let Ok(Some(Entry { at, wall, action: Action::Timer, .. })) = Entry::read(command, true)
        {
            // The entry's date and time still count, because they decide which timer is due. Nothing uses the context.
            self.enter_entry(index, Stamp { at, wall, by: None }, 0);
            let now_ms = self.handles.clock.advance(at);
            // This removes the first timer that is due, without running it.
            self.handles.effects.take_due(now_ms);
        }
    }

    /// Applies an entry that is not a decision. `run` has its parts if they were recognized without a parser. Returns
    /// `None` if the text is not an entry of any format, and so is skipped.
    fn apply_command(
        &mut self,
        index: Index,
        command: &Command,
        run: Option<RunEntry<'_>>,
    ) -> Result<Option<EntryOutcome>, Halt> {
        if let Some(run) = run
            && let Some(outcome) = self.apply_recognized(index, run)?
        {
            return Ok(Some(outcome));
        }
        let is_strict = self.versions.rules().reads_entries_strictly;
        match Entry::read(command, is_strict) {
            Ok(Some(entry)) => self.apply_parsed(index, entry).map(Some),
            Ok(None) => {
                self.skip_foreign(index, command);
                Ok(None)
            }
            Err(error) => Err(Halt::unknown(index, &error)),
        }
    }

    /// Applies a command whose entry was split without a parser, so that its JSON is read only once. Returns `None` if
    /// the split was wrong, and the entry needs the parser.
    ///
    /// The split takes all text after `"command":` for the command. In `{…"command":X,"other":1}` that is
    /// `X,"other":1`, which is not JSON. The state machine does not run such text, so the parser can take over.
    fn apply_recognized(&mut self, index: Index, run: RunEntry<'_>) -> Result<Option<EntryOutcome>, Halt> {
        let RunEntry { id, stamp, ticket: request_id, key, frees_space, command } = run;
        let keyed = key.map(|key| KeyedCommand { key, frees_space });
        // This builds the command's context, with the entry's id as its random seed. It does not advance the log time.
        let mut cx = self.enter_entry(index, stamp, id);
        let outcome = self.run_once(&mut cx, request_id.as_ref(), keyed, command);
        let has_run = match &outcome {
            Ok(outcome) => !matches!(outcome, CommandOutcome::Error(_)),
            Err(halt) => matches!(halt, Halt::Panicked { .. }),
        };
        if !has_run && serde_json::from_str::<IgnoredAny>(command).is_err() {
            return Ok(None);
        }
        self.handles.clock.advance(stamp.at);
        Ok(Some(EntryOutcome { id, outcome: outcome? }))
    }

    /// Advances the log time to that of a parsed entry, carries out its action, and returns the outcome for its caller.
    fn apply_parsed(&mut self, index: Index, entry: Entry<'_>) -> Result<EntryOutcome, Halt> {
        let Entry { id, owner, at, wall, by, action } = entry;
        // `at` is the log time, `wall` the date and `by` the caller. The id is the random seed of the context.
        let mut cx = self.enter_entry(index, Stamp { at, wall, by: by.as_deref() }, id);
        self.handles.clock.advance(at);
        let outcome = match action {
            Action::Run { ticket: request_id, key, frees_space, command } => {
                let keyed = key.map(|key| KeyedCommand { key, frees_space });
                self.run_once(&mut cx, request_id.as_ref(), keyed, command.get())?
            }
            Action::Timer => {
                self.run_timer(&mut cx)?;
                CommandOutcome::null()
            }
            Action::KnowCommands(names) => {
                self.know_commands(index, names);
                CommandOutcome::null()
            }
            Action::OpenSession => {
                // The random id of the entry is the session's name. The first release wrote no owner, and named
                // sessions by their index.
                let opening = match owner {
                    Some(owner) => NewSession { owner, name: Some(id) },
                    None => NewSession { owner: 0, name: None },
                };
                CommandOutcome::Reply(self.dedup.sessions.open(index, opening).to_string())
            }
            // The first release compared its digests with such entries.
            Action::Compare { .. } => CommandOutcome::null(),
        };
        Ok(EntryOutcome { id, outcome })
    }

    /// Skips text that is not an entry of any format: another user of the Raft log has written it.
    fn skip_foreign(&mut self, index: Index, command: &Command) {
        if let Some(suppressed) = SKIPPED_LOG.permit() {
            tracing::error!(index, suppressed, "skipped an entry that is not a command: {}", Excerpt(command.json()));
        }
        self.digest_own_step(index, &SKIPPED);
    }

    /// Marks the state as used, because it is about to change. If the log has named no versions so far, the change
    /// follows version 1 of everything. So this fails if the binary has dropped the rules of version 1 of a service.
    fn mark_as_used(&mut self, index: Index) -> Result<(), Halt> {
        self.position.is_used = true;
        if self.versions.is_empty() {
            self.supported
                .can_run(&self.versions)
                .map_err(|error| Halt::Version { index, reason: error.to_string() })?;
        }
        Ok(())
    }

    /// Adds what Traitwire itself has done at an index to the digest of replies.
    fn digest_own_step(&mut self, index: Index, step: &impl serde::Serialize) {
        if self.versions.rules().digests_replies {
            self.digests.add_own_step(index, step);
        }
    }
}
