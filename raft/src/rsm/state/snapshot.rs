//! Saves the replicated state of a node, and restores it.

use std::io::{self, Read};

use tokio::time::Instant;

use super::dyn_machine::invalid;
use super::header::{Head, Reader};
use super::{AppliedState, Extras};
use crate::bugs::RsmBug;
use crate::bugs::versions::VersionBug;
use crate::rows::{FrozenRows, TablesHeader, serde_context};
use crate::rsm::Snapshot;
use crate::rsm::idempotency::IdempotencyCache;
use crate::rsm::machine::snapshot::measured;
use crate::rsm::snapshots::tables::Flush;
use crate::services::raft::{Index, Term};

impl AppliedState {
    /// The current state, to be read later.
    pub(in crate::rsm) fn snapshot(&self) -> impl Read + Send + use<> {
        self.freeze(FrozenRows::full_snapshot).0
    }

    /// The same for this node's own disk, which has most rows already.
    pub(in crate::rsm) fn checkpoint(&self) -> (impl Read + Send + use<>, Flush) {
        self.freeze(FrozenRows::checkpoint)
    }

    /// About the size of [`AppliedState::snapshot`], if that is known.
    pub(in crate::rsm) fn snapshot_bytes_estimate(&self) -> Option<u64> {
        let with_rows = self.tables.rest_bytes().map(|rest| rest + self.tables.row_bytes());
        with_rows.or_else(|| Some(self.machine.snapshot_bytes_estimate()? + self.keys.usage().bytes))
    }

    fn freeze(&self, read_rows: fn(&FrozenRows) -> (TablesHeader, Reader)) -> (impl Read + Send + use<>, Flush) {
        let has_events = self.versions.has_effects() && (self.machine.machine_type().emits_events)();
        let (outline, records) = self.effects.save(has_events.then_some(self.applied));
        let mut head = Head::new(self.versions.clone(), self.first_digest, self.calendar.setting(), outline);
        // A snapshot includes the versions. A node that restores it must go on by the same rules.
        if VersionBug::SnapshotForgetsVersions.is_seeded() {
            self.program.services().for_each(|service| head.versions.set(service, 1));
        }
        // A snapshot includes the sessions. A node that restores it must still recognize repeated commands.
        if !RsmBug::SnapshotWithoutSessions.is_seeded() {
            head.sessions = self.sessions.clone();
        }
        (head.time_ms, head.commands, head.panics) =
            (self.clock.applied_ms(), self.commands.get(), self.panics.clone());
        head.held_ms = self.held_ms(head.time_ms);
        head.parts = self.parts.layout().filter(|_| self.versions.has_format_4());
        let form = if self.versions.is_empty() { <dyn Snapshot>::snapshot } else { <dyn Snapshot>::compact_snapshot };
        let (began, stores_new) = (Instant::now(), self.program.stores_tables(&self.versions));
        let (state, frozen) =
            serde_context::freeze(&self.tables.store, stores_new, || self.parts.save(&*self.machine, form));
        self.freezes.note(began.elapsed());
        let (key_bytes, keys) = self.keys.save();
        head.key_bytes = (key_bytes > 0).then_some(key_bytes);
        let rest = records.chain(measured(keys.chain(state), self.tables.rest_bytes.clone()));
        let rows = frozen.totals().map(|_| read_rows(&frozen));
        (head.write_with(Box::new(rest), rows), self.tables.note_frozen(frozen))
    }

    /// Replaces the state by that after the entry at `index` with `term`. After an error it may be half replaced.
    pub(in crate::rsm) fn restore(&mut self, (index, term): (Index, Term), mut snapshot: impl Read) -> io::Result<()> {
        let head = Head::read(&mut snapshot)?;
        // The initial state has no version yet.
        if index > 0 {
            self.program.can_run(&head.versions).map_err(invalid)?;
        }
        let (outline, [mut rest, mut rows]) = (head.outline(), head.split(&mut snapshot)?);
        let is_in_base = self.tables.store.restore(index, &outline, &mut rows)?;
        // A snapshot is measured once it was read to its end.
        io::copy(&mut rows, &mut io::sink())?;
        let effects = head.effects.read(&mut rest)?;
        let mut state = measured(rest, self.tables.rest_bytes.clone());
        self.keys = IdempotencyCache::read(&mut state, head.key_bytes.unwrap_or(0), head.time_ms)?;
        let began = Instant::now();
        let restore = || self.parts.restore(&mut *self.machine, head.described(), &mut state);
        let (restored, found) = serde_context::restore(&self.tables.store, &outline, restore);
        self.found = restored.map(|_| found)?;
        let is_left_in_memory =
            head.tables.is_none() && self.program.has_tables() && self.program.stores_tables(&head.versions);
        self.tables.note_restored(head.tables.as_ref().map(TablesHeader::totals), !is_in_base || is_left_in_memory);
        // With tables, most of that time may have gone into reading rows, which a freeze does not do.
        if self.machine.is_copied_by_snapshots() && head.tables.is_none() {
            // A guess until the first freeze: encoding is quicker than reading and decoding.
            self.freezes.note(began.elapsed() / 3);
        }
        self.effects.restore(effects, index);
        self.calendar.restore(head.calendar);
        self.effects.set_date_offset(head.calendar.offset_ms);
        self.seen_ms = head.held_ms.unwrap_or(head.time_ms);
        self.changes += 1;
        self.machine.note_restored(index);
        self.first_digest = head.first_digest();
        let Head { time_ms, commands, versions, panics, sessions, .. } = head;
        sessions.replace(&mut self.sessions);
        self.clock.restore(time_ms);
        self.commands.restore(commands);
        (self.versions, self.panics) = (versions, panics);
        (self.applied, self.applied_term, self.restored_at, self.is_used) = (index, term, index, index > 0);
        self.note_used_parts();
        self.restored_extras = Extras::new(self);
        self.ledger.restart();
        Ok(())
    }
}
