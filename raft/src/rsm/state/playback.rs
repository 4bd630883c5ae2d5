//! Applies the entries of an archive to a backup, as a node did, and compares the results with the checks among them.

mod comparisons;

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use serde_json::value::RawValue;
use traitwire::RpcError;
use traitwire::log::Excerpt;
use traitwire_raft_client::replicated::call::read_outcome;

use self::comparisons::{Comparisons, EndedCheck};
use super::dyn_machine::{DynMachine, MachineType};
use super::halt::Halt;
use super::run::silence_tracing;
use super::{AppliedState, Lookahead, PreparedEntry};
use crate::rows::{Backend, RowStore};
use crate::rsm::checks::rows::RowSums;
use crate::rsm::checks::tracker::DigestTracker;
use crate::rsm::effects::Timer;
use crate::rsm::guard::Guard;
use crate::rsm::guard::binary::binary_id;
use crate::rsm::log::decision::{CheckResult, Comparison, Decision};
use crate::rsm::log::entry::{self, Action, Stamp};
use crate::rsm::log::nonce::Nonce;
use crate::rsm::machine::digest::{Sums, differences};
use crate::rsm::machine::version::is_service;
use crate::rsm::memory::memory_limit;
use crate::rsm::outcome::CommandOutcome;
use crate::rsm::space::shares::table_cache_bytes;
use crate::rsm::{ApplyContext, Digest};
use crate::services::raft::{Entry, Index, Payload, Term};

/// A state that no node runs.
pub(crate) struct Playback {
    pub(in crate::rsm) state: AppliedState,
    comparisons: Comparisons,
    /// The names of the fields whose data the checks have compared.
    checked_fields: BTreeSet<String>,
}

/// The digest of a whole state, with its rows.
pub(crate) struct Fingerprint {
    sums: Sums,
    may_have_new_fields: bool,
}

/// The next entry, with what the log after it says.
#[derive(Clone, Copy)]
pub(crate) struct Step<'a> {
    pub(crate) index: Index,
    /// The entry, and some that follow it. If the disk is slow, their rows are read side by side.
    pub(crate) entries: &'a [Entry],
    /// Whether a later entry aborts it.
    pub(crate) is_aborted: bool,
}

impl<'a> Step<'a> {
    pub(crate) fn entry(&self) -> &'a Entry {
        &self.entries[0]
    }
}

/// What a playback does with the checks in the log.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mode {
    /// It fails at one that has other results.
    Compare,
    /// It neither hashes its state for them nor fails.
    Ignore,
}

/// What an entry has run.
#[derive(Clone)]
pub(crate) struct Played {
    /// `None` for a command, which the entry itself holds.
    pub(crate) timer: Option<Arc<Timer>>,
    pub(crate) outcome: Outcome,
}

/// How a call has ended. A reply has the form that nodes keep; see `write_outcome`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Outcome {
    Ran(String),
    /// It was a copy of an earlier call, and has not run again.
    Repeat,
    /// It was refused or aborted, with this message.
    NotExecuted(String),
    /// An operator has left it out of a rerun.
    Skipped,
}

/// Why a playback cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum PlaybackError {
    /// The state is whole, and differs from the cluster's.
    #[error("this binary {0}")]
    Differs(String),
    #[error("revision {revision} panics: {}", Excerpt(command))]
    Panicked { revision: Index, command: String },
    #[error("revision {revision} cannot be applied: {reason}")]
    Stopped { revision: Index, reason: String },
    #[error("the rows cannot be kept in a temporary directory ({0}): set TMPDIR to one with room for them")]
    Disk(String),
}

impl From<Halt> for PlaybackError {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::Unknown { index, reason } | Halt::Version { index, reason } | Halt::Upgrade { index, reason } => {
                Self::Stopped { revision: index, reason }
            }
            Halt::Panicked { index, command } => Self::Panicked { revision: index, command },
            Halt::Differs(mismatch) => {
                Self::Differs(format!("gives other replies than the nodes for {}", mismatch.calls))
            }
            Halt::Unreadable(error) => Self::Disk(error.to_string()),
            Halt::OutOfMemory { index } => {
                Self::Stopped { revision: index, reason: "its timers and tasks do not fit into memory".to_owned() }
            }
        }
    }
}

impl Outcome {
    /// The error that the service has replied with.
    pub(crate) fn error(&self) -> Option<RpcError> {
        let Self::Ran(stored) = self else { return None };
        read_outcome(RawValue::from_string(stored.clone()).ok()?).err()
    }
}

impl From<CommandOutcome> for Outcome {
    fn from(outcome: CommandOutcome) -> Self {
        match outcome {
            CommandOutcome::Reply(reply) => Self::Ran(reply),
            CommandOutcome::Repeated(_) => Self::Repeat,
            CommandOutcome::NotRun(message) => Self::NotExecuted(message),
            CommandOutcome::Error(error) => Self::NotExecuted(error.to_string()),
        }
    }
}

impl Playback {
    /// `machine` is in its initial state. Rows go to the empty `directory`, or else stay in memory.
    pub(crate) fn new(machine: Box<dyn DynMachine>, directory: Option<&Path>) -> Self {
        let cache_bytes = table_cache_bytes(memory_limit());
        let backend =
            directory.map_or(Backend::Memory, |path| Backend::Directory { path: path.to_owned(), cache_bytes });
        let state = AppliedState::new(machine, BTreeSet::new(), RowStore::new(backend));
        Self { state, comparisons: Comparisons::after(0), checked_fields: BTreeSet::new() }
    }

    /// Replaces the state by that in a backup, also after a panic.
    pub(crate) fn restore(&mut self, revision: Index, term: Term, state: impl Read) -> io::Result<()> {
        self.state.guard = Guard::default();
        self.state.digests = DigestTracker::default();
        self.comparisons = Comparisons::after(revision);
        self.state.restore(revision, term, io::BufReader::new(state))
    }

    /// Applies the next entry. Returns `None` unless it has a command, or a timer was due.
    pub(crate) fn apply(&mut self, step: Step<'_>, mode: Mode) -> Result<Option<Played>, PlaybackError> {
        let _silence = silence_tracing();
        self.prepare(step, mode);
        let played = self.run_entry(step.index, step.entry())?;
        self.flush_if_due()?;
        if played.is_some() {
            self.comparisons.note_call(step.index);
            return Ok(played);
        }
        match Decision::peek(step.entry()) {
            Some(Decision::Raise { .. }) => self.comparisons.note_call(step.index),
            Some(Decision::BeginCheck { .. }) => self.comparisons.begin_check(),
            Some(Decision::EndCheck(result)) if mode == Mode::Compare => self.end_check(&result)?,
            Some(_) | None => {}
        }
        Ok(None)
    }

    /// Tells the state what a node would know about the next entry. Nothing of the last one remains.
    pub(super) fn prepare(&mut self, step: Step<'_>, mode: Mode) {
        let compares_replies = mode == Mode::Compare && self.comparisons.has_all_replies();
        self.state.lookahead = Lookahead {
            aborted: if step.is_aborted { BTreeSet::from([step.index]) } else { BTreeSet::new() },
            history_end: if mode == Mode::Ignore { step.index } else { 0 },
            accepted_replies_end: if compares_replies { 0 } else { step.index },
            ..Lookahead::default()
        };
        self.state.read_rows_ahead(step.index, step.entries);
    }

    fn run_entry(&mut self, index: Index, entry: &Entry) -> Result<Option<Played>, Halt> {
        let prepared = PreparedEntry::new(entry);
        let mut is_command = prepared.run.is_some();
        if !is_command && let Some(call) = parse_call(entry) {
            if matches!(call.action, Action::Timer) {
                let mut cx = self.enter(index, entry.term, &call);
                self.state.position.last_nonce = Nonce::of(index, entry);
                return self.run_first_timer(&mut cx);
            }
            is_command = true;
        }
        let applied = self.state.apply(index, prepared)?;
        if !is_command {
            return Ok(None);
        }
        Ok(applied.map(|applied| Played { timer: None, outcome: applied.outcome.into() }))
    }

    /// Fails if a check has outvoted this state, as it would a node.
    fn end_check(&mut self, result: &CheckResult) -> Result<(), PlaybackError> {
        let check = result.check;
        for comparison in [&result.state, &result.rows] {
            if let Some(Comparison::Agreed { sums, .. }) = comparison {
                self.checked_fields.extend(sums.keys().map(|path| field_name(path).to_owned()));
            }
        }
        let AppliedState { guard, digests, .. } = &self.state;
        if let Some(field) = guard.differences().outvoted_field() {
            let difference = format!("stores something else in `{}` before revision {check}", Excerpt(field));
            return Err(PlaybackError::Differs(difference));
        }
        if self.comparisons.has_all_replies() && guard.standing().is_outvoted() {
            let difference = format!("gives other replies than the release in force before revision {check}");
            return Err(PlaybackError::Differs(difference));
        }
        self.comparisons.end_check(EndedCheck {
            check,
            confirms_replies: digests.confirmed_check == check,
            has_equal_data: digests.compared_at == check && guard.differences().is_empty(),
        });
        Ok(())
    }

    /// Moves the state to the revision and the time of a call, and returns its context.
    pub(super) fn enter(&mut self, index: Index, term: Term, call: &entry::Entry<'_>) -> ApplyContext {
        let stamp = Stamp { at: call.at, wall: call.wall, by: call.by.as_deref() };
        let cx = self.state.enter_entry(index, stamp, call.id);
        self.state.handles.clock.advance(call.at);
        self.state.position.index = index;
        self.state.position.term = term;
        cx
    }

    pub(super) fn run_first_timer(&mut self, cx: &mut ApplyContext) -> Result<Option<Played>, Halt> {
        let ran = self.state.run_timer(cx)?;
        Ok(ran.map(|(timer, outcome)| Played { timer: Some(timer), outcome: outcome.into() }))
    }

    /// Keeps the changed rows within their memory. Nothing will start from these files, so no checkpoint is saved.
    pub(super) fn flush_if_due(&mut self) -> Result<(), PlaybackError> {
        if !self.state.handles.tables.fills_memory() {
            return Ok(());
        }
        let (checkpoint, flush) = self.state.checkpoint();
        drop(checkpoint);
        let Some(flush) = flush.begin() else { return Ok(()) };
        flush.run(self.state.position.index).map_err(|error| PlaybackError::Disk(error.to_string()))
    }

    /// Raises each service to the newest version of this binary, and runs its upgrade methods at this revision.
    /// Returns each service with the version that it has reached, in order.
    pub(crate) fn upgrade(&mut self, revision: Index) -> Result<Vec<(String, u32)>, PlaybackError> {
        let _silence = silence_tracing();
        self.state.lookahead = Lookahead::default();
        let mut raised = Vec::new();
        for (name, newest) in self.state.supported.newest().iter().filter(|(name, _)| is_service(name)) {
            for to in self.state.versions.get(name) + 1..=newest {
                self.state.raise(revision, name, to, BTreeSet::new())?;
                raised.push((name.to_owned(), to));
            }
        }
        Ok(raised)
    }

    /// What the checks have compared since the backup.
    pub(crate) fn comparisons(&self) -> Comparisons {
        self.comparisons
    }

    /// What a backup of this revision must equal. This reads every row.
    pub(crate) fn fingerprint(&self) -> Fingerprint {
        let has_played_calls = self.comparisons.last_call > 0;
        Fingerprint { sums: self.whole_sums(), may_have_new_fields: has_played_calls && !self.is_in_force() }
    }

    /// A field in which this state differs from another one. This reads every row.
    pub(crate) fn difference_from(&self, other: &Fingerprint) -> Option<String> {
        // A later release may fill a field that the nodes did not have. Their checks name those that they had.
        let had_field = |path: &&str| !other.may_have_new_fields || self.checked_fields.contains(field_name(path));
        differences(&self.whole_sums(), &other.sums).find(had_field).map(|path| Excerpt(path).to_string())
    }

    fn whole_sums(&self) -> Sums {
        let mut digest = Digest::default();
        self.state.machine.add_to_digest(&mut digest);
        let effects = &self.state.handles.effects;
        digest.add("the timers", &[effects.timer_count(), effects.failed_count()]);
        digest.sums()
    }

    /// The checksum of this binary.
    pub(crate) fn binary(&self) -> u64 {
        binary_id((self.state.machine.machine_type().name)())
    }

    /// Whether the log names this very binary as one in force.
    pub(crate) fn is_in_force(&self) -> bool {
        self.binaries_in_force().contains(&self.binary())
    }

    /// The checksums of the binaries in force. It is empty if the log names none.
    pub(crate) fn binaries_in_force(&self) -> Vec<u64> {
        self.state.in_force.iter().flat_map(|binaries| binaries.iter().copied()).collect()
    }

    /// The state machine, which must be of this type.
    #[cfg(feature = "bugs")]
    pub(crate) fn machine<M: std::any::Any>(&self) -> &M {
        self.state.machine.downcast()
    }

    pub(crate) fn revision(&self) -> Index {
        self.state.position.index
    }

    pub(crate) fn term(&self) -> Term {
        self.state.position.term
    }

    pub(crate) fn machine_type(&self) -> &'static MachineType {
        self.state.machine.machine_type()
    }

    /// Forgets the changes of rows that no check has compared. A new cluster has no other node that could differ.
    pub(crate) fn forget_row_changes(&mut self) {
        self.state.digests.replace_row_sums(RowSums::default());
    }

    /// The state in the format of a snapshot.
    pub(crate) fn into_snapshot(self) -> impl Read + Send {
        Snapshot { bytes: self.state.snapshot(), _playback: self }
    }
}

impl Drop for Playback {
    /// Ends the compactions, before the owner of the directory removes it.
    fn drop(&mut self) {
        self.state.handles.tables.store.close();
    }
}

/// The bytes of a snapshot, and the playback whose rows they read.
struct Snapshot<R> {
    bytes: R,
    _playback: Playback,
}

impl<R: Read> Read for Snapshot<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.bytes.read(buffer)
    }
}

/// The last name in the path of a sum, such as `cents` in `accounts/{}/cents`. Paths of rows begin otherwise in a
/// check.
fn field_name(path: &str) -> &str {
    path.rsplit('/').find(|part| part.contains(char::is_alphanumeric)).unwrap_or(path)
}

/// Parses an entry that runs a command or a timer. `None` for any other.
pub(super) fn parse_call(entry: &Entry) -> Option<entry::Entry<'_>> {
    let Payload::Command(command) = &entry.payload else { return None };
    if Decision::is_in(command) {
        return None;
    }
    let is_strict = true;
    let parsed = entry::Entry::read(command, is_strict).ok()??;
    if matches!(parsed.action, Action::Run { .. } | Action::Timer) { Some(parsed) } else { None }
}
