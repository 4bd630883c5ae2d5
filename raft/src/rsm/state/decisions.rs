//! Carries out what a leader has decided.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;

use super::AppliedState;
use super::dropped::KnownFields;
use super::halt::Halt;
use super::panics::Panics;
use crate::rsm::Digest;
use crate::rsm::checks::tracker::{HashedState, OnMismatch};
use crate::rsm::guard::standing::Onset;
use crate::rsm::log::decision::{CheckResult, Decision, InitialState};
use crate::rsm::machine::parts::SavedParts;
use crate::rsm::machine::snapshot::read_now;
use crate::rsm::snapshots::reason::SnapshotReason;
use crate::services::raft::{Command, Index, SnapshotBytes, Term};

/// An initial state of this size or more is not written to the log, so that its entry stays a small one.
const INITIAL_BYTES_LIMIT: u64 = 256 << 10;

impl AppliedState {
    /// Applies the decision in an entry with this index and term.
    pub(super) fn apply_decision(&mut self, index: Index, term: Term, command: &Command) -> Result<(), Halt> {
        let read = Decision::read(command, term).map_err(|error| Halt::unknown(index, &error))?;
        // One that was written for another term does not count.
        let Some((decision, at_ms)) = read else { return Ok(()) };
        let now_ms = self.handles.clock.advance(at_ms);
        match decision {
            // Only the first of these counts, and the versions are empty only until then.
            Decision::Begin(_) | Decision::Bootstrap { .. } if !self.versions.is_empty() => {}
            Decision::Begin(versions) => self.begin(index, versions)?,
            Decision::Bootstrap { versions, state, limits, in_force } => {
                self.bootstrap(index, versions, state)?;
                self.in_force = in_force.map(Arc::new);
                if let Some(limits) = limits {
                    self.set_limits(limits);
                }
            }
            Decision::Raise { service, to, binaries } => self.raise(index, &service, to, binaries)?,
            Decision::BeginCheck { with_state } => {
                // Hashing holds up commands, and few of the checks that are only replayed need it.
                let is_compared = !self.lookahead.is_replayed(index) || self.lookahead.hashed_checks.contains(&index);
                let state = if with_state && is_compared { Some(self.hash_state(index)) } else { None };
                self.digests.begin_check(index, state, &self.supported);
            }
            Decision::EndCheck(result) => self.end_check(index, result)?,
            // This `index` is not that of the entry: sessions that were last used up to it lose their stored replies.
            Decision::ExpireReplies { index } => self.dedup.sessions.expire_replies(index),
            // This frees the memory of idempotency keys that have expired.
            Decision::FreeKeys => self.dedup.keys.free(now_ms),
            Decision::DropKeys { caller } => self.dedup.keys.drop_keys_of(caller.as_deref(), now_ms),
            Decision::Limits(limits) => self.set_limits(limits),
            Decision::InForce { binaries } => self.in_force = Some(Arc::new(binaries)),
            Decision::RetryTimers => {
                self.forget_panics();
                // A task reaches the outside, so only an operator runs it again, and no new version does.
                self.handles.effects.retry_failed_tasks(now_ms);
            }
            Decision::Attempts(attempts) => self.end_attempts(&attempts, now_ms),
            Decision::Hold { .. } => {
                self.pauses.apply(decision);
                self.handles.effects.resume_paused(|call| !self.pauses.holds_timer(call));
            }
            Decision::ResetDate { wall } => {
                self.handles.calendar.reset(now_ms, wall);
                // The timers that wait for a date are now due at other log times.
                self.move_date_timers();
            }
            // The applier reads these ahead, since it must know them before it applies their command.
            Decision::Abort { .. } | Decision::Ran { .. } => {}
        }
        Ok(())
    }

    /// Sets the versions of a new cluster. Fails if this binary cannot run them.
    fn begin(&mut self, index: Index, versions: BTreeMap<String, u32>) -> Result<(), Halt> {
        self.versions = versions.into();
        self.position.is_used = true;
        self.supported.can_run(&self.versions).map_err(|error| Halt::Version { index, reason: error.to_string() })
    }

    /// Begins a cluster with these versions, and with the initial state of its first leader.
    fn bootstrap(
        &mut self,
        index: Index,
        versions: BTreeMap<String, u32>,
        state: Option<InitialState>,
    ) -> Result<(), Halt> {
        // A state that commands or a snapshot have reached already must not be replaced by the initial one.
        let was_used = self.position.is_used;
        self.begin(index, versions)?;
        match state {
            Some(state) if !was_used => self.adopt(&state).map_err(|reason| Halt::Version { index, reason })?,
            // The log does not say what the state is, so a snapshot must.
            Some(_) | None => self.handles.snapshot_requests.request(SnapshotReason::NewState, index),
        }
        if self.supported.has_tables() {
            // The initial rows are only in memory. This makes a checkpoint due, which writes them to the disk.
            self.handles.tables.note_rows_not_in_base();
        }
        Ok(())
    }

    /// The digest of the state, which is that at `index`. This reads no rows: tables contribute their totals, which it
    /// also notes for the quota. For the next binary, it notes the digest and the fields that have data.
    pub(in crate::rsm) fn hash_state(&mut self, index: Index) -> Digest {
        let (mut digest, totals) = Digest::without_rows(|digest| self.machine.add_to_digest(digest));
        if !self.versions.rules().compares_changed_rows {
            digest.add_table_totals(&totals);
        }
        self.handles.tables.update_totals(totals);
        self.known_fields = KnownFields::new(&self.supported, &self.parts.names_with_data(&digest));
        self.digests.hashed_state = Some(HashedState { index, sums: digest.sums() });
        digest
    }

    /// Applies the result of a consistency check, in the entry at `index`. Fails if this node has other replies than a
    /// quorum, unless an operator has accepted that.
    fn end_check(&mut self, index: Index, result: CheckResult) -> Result<(), Halt> {
        let on_mismatch =
            if index <= self.lookahead.accepted_replies_end { OnMismatch::Accept } else { OnMismatch::Fail };
        let findings = self.digests.end_check(result, on_mismatch, &self.supported)?;
        // An operator has accepted what this binary makes of the log, or the snapshot had the difference already.
        let is_excused = self.lookahead.accepted_replies_end > 0 || findings.check <= self.restored.index;
        let onset = if is_excused { Onset::BeforeBinary } else { Onset::Check(findings.check) };
        let has_checked_binary = self.lookahead.first_contact.is_some_and(|contact| self.digests.compared_at > contact);
        self.guard.note_check(findings, onset, has_checked_binary);
        Ok(())
    }

    /// The state for the first entry of a new cluster. `None` if it is too large.
    pub(in crate::rsm) fn initial_state(&self) -> io::Result<Option<InitialState>> {
        let save = || self.parts.save(&*self.machine).take(INITIAL_BYTES_LIMIT);
        let bytes = read_now(save)?;
        // Reading stops at the limit, so a state that reaches it may be cut off.
        if bytes.len() as u64 == INITIAL_BYTES_LIMIT {
            return Ok(None);
        }
        // Every node would exit at an entry whose state cannot be read.
        (self.machine.machine_type().check_snapshot)(&mut &bytes[..])?;
        Ok(Some(InitialState { parts: self.parts.layout(), bytes: SnapshotBytes(bytes.into()) }))
    }

    /// Replaces this binary's initial state by the one with which the cluster began. The error is a message for the
    /// operator.
    fn adopt(&mut self, state: &InitialState) -> Result<(), String> {
        // An equal state stays as it is, so that it keeps its fields that are not saved.
        if self.initial_state().is_ok_and(|own| own.as_ref() == Some(state)) {
            return Ok(());
        }
        let described = SavedParts { layout: state.parts.as_ref(), commands: None };
        if let Err(error) = self.parts.restore(&mut *self.machine, described, &mut &state.bytes.0[..]) {
            return Err(format!(
                "this binary cannot read the state with which the cluster began: {error}. Keep old services and \
                 fields, and give new fields a default"
            ));
        }
        self.include_new_services();
        // Live queries run again when this grows.
        self.position.change_count += 1;
        Ok(())
    }

    /// Notes that every voter understands these commands. An entry without names only records the log time.
    pub(super) fn know_commands(&mut self, index: Index, names: Vec<String>) {
        if !names.is_empty() {
            // The cluster has begun to take commands, so its state no longer counts as the initial one.
            self.position.is_used = true;
        }
        let commands = &self.handles.commands;
        // Whether no earlier entry has named any commands.
        let are_first = !commands.are_named();
        commands.add(names);
        if are_first && !self.versions.rules().names_state_parts {
            self.parts.note_first_commands(commands.get().as_ref());
        }
        // A service that an upgrade has added begins with an initial state that the log does not hold, so a snapshot
        // must. The first commands show no upgrade: they name the services that were there from the start.
        let has_new_service = self.include_new_services();
        if has_new_service && !are_first {
            self.handles.snapshot_requests.request(SnapshotReason::NewState, index);
        }
    }

    /// Adds the services that the log now allows to the snapshots. Returns whether there is a new one.
    pub(super) fn include_new_services(&mut self) -> bool {
        self.parts.note_used(self.handles.commands.get().as_ref(), &self.versions)
    }

    /// Forgets all panics, so that their methods are not refused, and failed timers and upgrades get another try.
    pub(super) fn forget_panics(&mut self) {
        self.failed_upgrade = None;
        self.panics = Panics::default();
        self.handles.effects.retry_failed(self.handles.clock.applied_ms());
    }
}
