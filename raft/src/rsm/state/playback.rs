//! Applies the entries of an archive to a backup, as a node did, and compares the results with the checks among them.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use traitwire::log::Excerpt;

use super::dyn_machine::DynMachine;
use super::halt::Halt;
use super::run::silence_tracing;
use super::{AppliedState, PreparedEntry};
use crate::rows::{Backend, RowStore};
use crate::rsm::ApplyContext;
use crate::rsm::checks::rows::RowSums;
use crate::rsm::effects::Timer;
use crate::rsm::guard::Guard;
use crate::rsm::log::decision::Decision;
use crate::rsm::log::entry::{self, Action, Stamp};
use crate::rsm::machine::version::is_service;
use crate::rsm::memory::memory_limit;
use crate::rsm::outcome::{CommandOutcome, NOT_RUN};
use crate::rsm::space::shares::table_cache_bytes;
use crate::services::raft::{Entry, Index, Payload, Term};

/// A state that no node runs.
pub(crate) struct Playback {
    pub(in crate::rsm) state: AppliedState,
    /// Whether a check has ended since the backup. That has no digests of unconfirmed replies, so the first check
    /// covers more than was played.
    has_passed_first_check: bool,
    /// The first and the last call that no check has confirmed.
    unconfirmed: Option<(Index, Index)>,
    compared_checks: u64,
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
pub(crate) enum PlaybackError {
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
        }
    }
}

impl Outcome {
    /// `has_run` says whether the method was called for this reply.
    pub(super) fn new(reply: String, has_run: bool) -> Self {
        match reply.strip_prefix(NOT_RUN) {
            Some(message) => Self::NotExecuted(message.to_owned()),
            None if has_run => Self::Ran(reply),
            None => Self::Repeat,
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
        Self { state, has_passed_first_check: false, unconfirmed: None, compared_checks: 0 }
    }

    /// Replaces the state by that in a backup. `aborted` has the later calls that the log aborts.
    pub(crate) fn restore(
        &mut self,
        revision: Index,
        term: Term,
        state: impl Read,
        aborted: BTreeSet<Index>,
    ) -> io::Result<()> {
        self.state.guard = Guard::default();
        self.state.lookahead.aborted = aborted;
        self.has_passed_first_check = false;
        self.unconfirmed = None;
        self.state.restore(revision, term, io::BufReader::new(state))
    }

    /// Reads the rows of the next entries side by side, if the disk is slow. `upcoming` begins at the index `first`.
    pub(crate) fn read_rows_ahead(&mut self, first: Index, upcoming: &[Entry]) {
        self.state.read_rows_ahead(first, upcoming);
    }

    /// Applies the next entry. Returns `None` unless it has a command, or a timer was due.
    pub(crate) fn apply(&mut self, index: Index, entry: &Entry) -> Result<Option<Played>, PlaybackError> {
        let was_outvoted = self.state.guard.differences().outvoted_field().is_some();
        let played = self.apply_comparing(index, entry, self.has_passed_first_check)?;
        if !was_outvoted && let Some(field) = self.state.guard.differences().outvoted_field() {
            let field = Excerpt(field);
            return Err(PlaybackError::Differs(format!("stores something else in `{field}` before revision {index}")));
        }
        Ok(played)
    }

    /// The same, whatever the checks say.
    pub(crate) fn apply_unchecked(&mut self, index: Index, entry: &Entry) -> Result<Option<Played>, PlaybackError> {
        // No state is hashed for an entry that counts as replayed.
        self.state.lookahead.history_end = index;
        let played = self.apply_comparing(index, entry, false);
        self.state.lookahead.history_end = 0;
        played
    }

    fn apply_comparing(
        &mut self,
        index: Index,
        entry: &Entry,
        compares: bool,
    ) -> Result<Option<Played>, PlaybackError> {
        let _silence = silence_tracing();
        self.state.lookahead.accepted_replies_end = if compares { 0 } else { index };
        let confirmed_before = self.state.digests.confirmed_check;
        let played = self.run_entry(index, entry)?;
        if played.is_some() {
            self.unconfirmed = Some((self.unconfirmed.map_or(index, |(first, _)| first), index));
        }
        let check = self.state.digests.confirmed_check;
        if check != confirmed_before {
            self.note_confirmed(check, compares);
        }
        self.flush_if_due()?;
        Ok(played)
    }

    fn run_entry(&mut self, index: Index, entry: &Entry) -> Result<Option<Played>, Halt> {
        let prepared = PreparedEntry::new(entry);
        let mut is_command = prepared.run.is_some();
        if !is_command && let Some(call) = parse_call(entry) {
            if matches!(call.action, Action::Timer) {
                let mut cx = self.enter(index, entry.term, &call);
                return self.run_first_timer(&mut cx);
            }
            is_command = true;
        }
        let changes_before = self.state.position.change_count;
        let applied = self.state.apply(index, prepared)?;
        let has_run = self.state.position.change_count > changes_before;
        let outcome = match applied.map(|applied| applied.outcome) {
            Some(CommandOutcome::Reply(reply)) if is_command => Outcome::new(reply, has_run),
            Some(CommandOutcome::Error(error)) if is_command => Outcome::NotExecuted(error.to_string()),
            Some(_) | None => return Ok(None),
        };
        Ok(Some(Played { timer: None, outcome }))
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
        Ok(ran.map(|(timer, reply)| Played { timer: Some(timer), outcome: Outcome::new(reply, true) }))
    }

    fn note_confirmed(&mut self, check: Index, was_compared: bool) {
        self.has_passed_first_check = true;
        let Some((first, last)) = self.unconfirmed else { return };
        if first < check {
            self.compared_checks += u64::from(was_compared);
            self.unconfirmed = if last > check { Some((check + 1, last)) } else { None };
        }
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
        let mut raised = Vec::new();
        for (name, newest) in self.state.supported.newest().iter().filter(|(name, _)| is_service(name)) {
            for to in self.state.versions.get(name) + 1..=newest {
                self.state.lookahead.aborted.remove(&revision);
                self.state.raise(revision, name, to, BTreeSet::new())?;
                raised.push((name.to_owned(), to));
            }
        }
        Ok(raised)
    }

    /// How many checks with calls have found the same results, since this was created.
    pub(crate) fn compared_checks(&self) -> u64 {
        self.compared_checks
    }

    /// The first call that no check has confirmed yet.
    pub(crate) fn first_unconfirmed(&self) -> Option<Index> {
        self.unconfirmed.map(|(first, _)| first)
    }

    pub(crate) fn revision(&self) -> Index {
        self.state.position.index
    }

    pub(crate) fn term(&self) -> Term {
        self.state.position.term
    }

    /// Says which commands are paused, if any are.
    pub(crate) fn pauses(&self) -> Option<String> {
        self.state.pauses.describe()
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
