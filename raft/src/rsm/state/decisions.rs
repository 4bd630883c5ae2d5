//! Carries out what a leader has decided.

use std::collections::BTreeMap;
use std::io::{self, Read};

use super::AppliedState;
use super::halt::Halt;
use super::panics::Panics;
use super::run::silence_tracing;
use crate::bugs::versions::VersionBug;
use crate::rows::meter::{self, Limit};
use crate::rsm::log::decision::{Decision, InitialState};
use crate::rsm::machine::parts::Described;
use crate::rsm::machine::snapshot::read_now;
use crate::rsm::machine::version::{MACHINERY, TABLE};
use crate::rsm::{Digest, Snapshot};
use crate::services::raft::{Index, SnapshotBytes};

/// An initial state of this size is not written to the log.
const INITIAL_BYTES_END: u64 = 256 << 10;

impl AppliedState {
    pub(in crate::rsm) fn carry_out(&mut self, index: Index, decision: Decision) -> Result<(), Halt> {
        let refused = |reason| Halt::Version { index, reason };
        match decision {
            Decision::Begin(versions) if self.versions.is_empty() => self.begin(versions).map_err(refused)?,
            Decision::Bootstrap { versions, state } if self.versions.is_empty() => {
                let is_used = self.is_used;
                self.begin(versions).map_err(refused)?;
                match state.filter(|_| !is_used) {
                    Some(state) => self.adopt(&state).map_err(refused)?,
                    None => self.raised_at = index,
                }
                if self.program.has_tables() {
                    self.tables.want_checkpoint();
                }
            }
            Decision::Raise { service, to } if self.versions.get(&service).checked_add(1) == Some(to) => {
                self.program.knows(&service, to).map_err(refused)?;
                self.check_used(index)?;
                if self.versions.has_format_4() {
                    self.retry_timers();
                } else {
                    self.seen_ms = self.clock.applied_ms();
                }
                self.versions.set(&service, to);
                self.note_used_parts();
                self.raised_at = index;
                if service != MACHINERY && !service.starts_with(TABLE) {
                    self.upgrade(index, &service, to)?;
                }
            }
            Decision::Mark { with_state } => {
                let state = (with_state && !self.is_replayed(index)).then(|| {
                    let (digest, totals) = Digest::without_rows(|digest| self.machine.add_to_digest(digest));
                    self.tables.update_totals(totals);
                    digest
                });
                self.ledger.mark(index, state);
            }
            Decision::Verdict(verdict) => {
                let has_agreed = self.ledger.judge(verdict, index <= self.known.lenient_to)?;
                self.ledger.has_agreed_on_replies |= has_agreed && index > self.known.history_end;
            }
            Decision::ExpireReplies { index } => self.sessions.expire_replies(index),
            Decision::FreeKeys => self.keys.free(self.clock.applied_ms()),
            Decision::RetryTimers => self.retry_timers(),
            Decision::ResetDate { wall } => {
                self.calendar.reset(self.clock.applied_ms(), wall);
                self.effects.set_date_offset(self.calendar.setting().offset_ms);
            }
            // What these say is known before the command is applied.
            Decision::Void { .. } | Decision::Ran { .. } => {}
            Decision::Begin(_) | Decision::Bootstrap { .. } | Decision::Raise { .. } => {}
        }
        Ok(())
    }

    fn upgrade(&mut self, index: Index, service: &str, to: u32) -> Result<(), Halt> {
        // No snapshot is taken before the nodes have compared what follows.
        self.note(index, &to);
        let cx = self.context_at(index, self.clock.applied_ms(), index);
        let _silent = self.is_replayed(index).then(silence_tracing);
        let upgrade = || {
            // The entry that raises a version runs the upgrade method.
            if !VersionBug::UpgradeLeftOut.is_seeded() {
                self.machine.upgrade_service(&cx, service, to);
            }
        };
        // A panic here ends all nodes, so the changes have no limit.
        let (upgraded, meter) = meter::run(Limit::None, upgrade);
        self.note_rows(&meter)?;
        upgraded.map_err(|_| {
            let reason = format!("the upgrade of `{service}` to version {to} has panicked: correct it");
            Halt::Version { index, reason }
        })?;
        self.finish(&cx);
        Ok(())
    }

    fn begin(&mut self, versions: BTreeMap<String, u32>) -> Result<(), String> {
        self.versions = versions.into();
        self.is_used = true;
        self.program.can_run(&self.versions)
    }

    /// The state for the log of a new cluster. `None` if it is too large.
    pub(in crate::rsm) fn initial_state(&self) -> io::Result<Option<InitialState>> {
        let save = || self.parts.save(&*self.machine, <dyn Snapshot>::compact_snapshot).take(INITIAL_BYTES_END);
        let bytes = read_now(save)?;
        if bytes.len() as u64 == INITIAL_BYTES_END {
            return Ok(None);
        }
        (self.machine.machine_type().check_snapshot)(&mut &bytes[..])?;
        Ok(Some(InitialState { parts: self.parts.layout(), bytes: SnapshotBytes(bytes.into()) }))
    }

    /// Takes over the state with which the cluster began. An equal one stays, with the fields that are not saved.
    fn adopt(&mut self, state: &InitialState) -> Result<(), String> {
        if self.initial_state().is_ok_and(|own| own.as_ref() == Some(state)) {
            return Ok(());
        }
        let described = Described { layout: state.parts.as_ref(), commands: None };
        self.parts.restore(&mut *self.machine, described, &mut &state.bytes.0[..]).map_err(|error| {
            format!(
                "this binary cannot read the state with which the cluster began: {error}. Keep old services and \
                 fields, and give new fields a default"
            )
        })?;
        self.note_used_parts();
        self.changes += 1;
        Ok(())
    }

    pub(in crate::rsm) fn know_commands(&mut self, index: Index, names: Vec<String>) {
        self.is_used |= !names.is_empty();
        let are_first = !self.commands.are_named();
        self.commands.add(names);
        if are_first && !self.versions.has_format_4() {
            self.parts.note_first_commands(self.commands.get().as_ref());
        }
        if self.note_used_parts() && !are_first {
            self.raised_at = index;
        }
    }

    /// Returns whether the state of another service has come into use.
    pub(in crate::rsm) fn note_used_parts(&mut self) -> bool {
        self.parts.note_used(self.commands.get().as_ref(), &self.versions)
    }

    fn retry_timers(&mut self) {
        self.panics = Panics::default();
        self.effects.retry_failed(self.clock.applied_ms());
    }
}
