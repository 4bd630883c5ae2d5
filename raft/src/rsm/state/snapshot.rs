//! Freezes the applied state for a snapshot, and restores it from one.
//!
//! A snapshot is the [header](super::header), the timers and events, the idempotency keys, the state machine's own
//! bytes, and the rows of its tables.

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::time::Instant;

use super::dyn_machine::invalid;
use super::header::{Reader, SnapshotBody, SnapshotHeader};
use super::rules::saved_versions;
use super::{AppliedState, Position};
use crate::rows::{FrozenRows, TablesHeader, serde_context};
use crate::rsm::effects;
use crate::rsm::guard::release::SavedRelease;
use crate::rsm::idempotency::IdempotencyCache;
use crate::rsm::machine::snapshot::measured;
use crate::rsm::snapshots::tables::{Flush, Spill};
use crate::rules::snapshots::{saved_limits, saved_sessions};
use crate::services::backup::LogCalendar;
use crate::services::raft::{Index, Term};
use crate::services::rsm::TimerCount;

/// Until its first freeze, a node guesses that a freeze takes this part of the time of a restore. Encoding is quicker
/// than reading and decoding.
const FREEZE_PART_OF_RESTORE: u32 = 3;

/// The snapshot from which a state was built. It is empty for a state that was built from the log alone.
#[derive(Default)]
pub(in crate::rsm) struct RestoredSnapshot {
    pub(in crate::rsm) index: Index,
    pub(in crate::rsm) extras: SnapshotExtras,
    /// How many of its rows the binary that has saved it could not decode, if it knew.
    pub(in crate::rsm) unreadable_rows: Option<u64>,
}

/// What a snapshot holds beside the state.
#[derive(Clone, Default)]
pub(in crate::rsm) struct SnapshotExtras {
    pub(in crate::rsm) timers: Vec<TimerCount>,
    /// About the size of its stored replies and its events.
    pub(in crate::rsm) bytes: u64,
    /// The size of its idempotency keys.
    pub(in crate::rsm) key_bytes: u64,
    /// `None` if no entry before it has a date.
    pub(in crate::rsm) calendar: Option<LogCalendar>,
}

impl AppliedState {
    /// Freezes the state with all its rows, for a backup or a rebuild. It can be read while commands continue.
    pub(in crate::rsm) fn snapshot(&self) -> impl Read + Send + use<> {
        let (snapshot, _no_flush) = self.freeze(FrozenRows::full_snapshot, Arc::default());
        snapshot
    }

    /// Freezes the state for this node's own disk, with only the rows that its base lacks. The flush moves those into
    /// the base once the checkpoint is saved.
    pub(in crate::rsm) fn checkpoint(&self) -> (impl Read + Send + use<>, Flush) {
        self.freeze(FrozenRows::checkpoint, self.handles.backpressure.note_freeze(self.position.change_count))
    }

    /// Freezes the changed rows, to move them out of memory. Only saving the plain state finds the tables, so this does
    /// that too, and drops the result.
    pub(in crate::rsm) fn freeze_for_spill(&self) -> Spill {
        let (_plain_state, frozen_rows) = self.freeze_machine();
        self.handles.tables.note_freeze_for_spill(self.position.index, frozen_rows)
    }

    /// About the size of [`AppliedState::snapshot`], if that is known.
    pub(in crate::rsm) fn snapshot_bytes_estimate(&self) -> Option<u64> {
        let tables = &self.handles.tables;
        if let Some(plain_bytes) = tables.plain_bytes() {
            return Some(plain_bytes + tables.row_bytes());
        }
        Some(self.machine.snapshot_bytes_estimate()? + self.dedup.keys.usage().bytes)
    }

    /// The extras that a snapshot would have now.
    pub(in crate::rsm) fn extras(&self) -> SnapshotExtras {
        let effects = &self.handles.effects;
        let offset_ms = self.handles.calendar.setting().known_offset_ms();
        SnapshotExtras {
            calendar: offset_ms.map(|offset_ms| LogCalendar { revision: self.position.index, offset_ms }),
            timers: effects.timer_counts(),
            bytes: self.dedup.sessions.reply_bytes() + effects.event_bytes(),
            key_bytes: self.dedup.keys.saved_bytes(),
        }
    }

    /// Takes a view of the state that later commands do not change. Returns a reader of its snapshot, and the flush
    /// that moves its changed rows into the base (the files of the storage engine). `read_rows` chooses the rows that
    /// go into the snapshot. `machine_bytes` gets the size of the state machine's own bytes, once they have been read.
    fn freeze(
        &self,
        read_rows: fn(&FrozenRows) -> (TablesHeader, Reader),
        machine_bytes: Arc<AtomicUsize>,
    ) -> (impl Read + Send + use<>, Flush) {
        let tables = &self.handles.tables;
        let events_index = (self.machine.machine_type().emits_events)().then_some(self.position.index);
        let (effects_header, effects) = self.handles.effects.save(events_index);
        let mut header = self.header(effects_header);
        let (machine, frozen_rows) = self.freeze_machine();
        let machine = measured(machine, machine_bytes);

        let (key_bytes, keys) = self.dedup.keys.save();
        if key_bytes > 0 {
            header.key_bytes = Some(key_bytes);
        }
        // `measured` notes the size of the keys and the machine once they have been read.
        let plain = effects.chain(measured(keys.chain(machine), tables.measured_plain_bytes.clone()));
        let has_tables = frozen_rows.totals().is_some();
        if has_tables {
            header.unreadable_rows = tables.readability.lock().unreadable_rows;
        }
        let rows = has_tables.then(|| read_rows(&frozen_rows));
        (header.into_snapshot(Box::new(plain), rows), tables.note_freeze(frozen_rows))
    }

    /// Takes a view of the user's state: a reader of its plain part, and the rows of its tables.
    fn freeze_machine(&self) -> (Reader, FrozenRows) {
        // Tables that are still in memory move to the disk only once the upgrade that brings them is complete.
        let stores_new_tables = self.supported.stores_tables(&self.versions);
        let store = &self.handles.tables.store;
        let began = Instant::now();
        // Within this call, a stored table serializes as a reference, and its rows are frozen separately.
        let (plain_state, rows) = serde_context::freeze(store, stores_new_tables, || self.parts.save(&*self.machine));
        self.handles.freeze_time.note_freeze(began.elapsed());
        (plain_state, rows)
    }

    /// The header of a snapshot of the present state. `freeze` adds what it says about idempotency keys and tables.
    fn header(&self, effects: effects::EffectsHeader) -> SnapshotHeader {
        let time_ms = self.handles.clock.applied_ms();
        SnapshotHeader {
            time_ms,
            held_ms: self.runner.held_time_ms(self.versions.rules(), time_ms),
            calendar: self.handles.calendar.setting(),
            versions: saved_versions(&self.versions, &self.supported),
            effects,
            sessions: saved_sessions(self.dedup.sessions.clone()),
            limits: saved_limits(self.limits.clone()),
            commands: self.handles.commands.get(),
            panics: self.panics.clone(),
            failed_upgrade: self.failed_upgrade.clone(),
            pauses: self.pauses.clone(),
            in_force: self.in_force.as_ref().map(|binaries| SavedRelease::new(binaries, self.position.index)),
            row_sums: self.digests.row_sums(&self.supported).into_saved(),
            last_nonce: self.position.last_nonce,
            parts: self.parts.layout(),
            ..SnapshotHeader::default()
        }
    }

    /// Replaces the state by that after the entry at `index` with `term`. After an error it may be half replaced.
    pub(in crate::rsm) fn restore(&mut self, index: Index, term: Term, mut snapshot: impl Read) -> io::Result<()> {
        let header = SnapshotHeader::read(&mut snapshot)?;
        // The initial state, at index 0, has no versions yet.
        if index > 0 {
            self.supported.can_run(&header.versions).map_err(invalid)?;
        }
        self.handles.effects.make_room_for_restore();
        let (effects, SnapshotBody { plain, mut rows }) =
            header.split(&mut snapshot, &mut |records| header.effects.read(records))?;
        let tables = self.handles.tables.clone();

        // The rows come first, because the tables in the state machine connect to them while it is restored. The
        // result is false if they had to be read from the snapshot, into a new base or into memory.
        let were_rows_in_base = tables.store.restore(index, &header.tables_header(), &mut rows)?;
        // The rows may have been left unread. They are drained, since a snapshot's size is measured only at its end.
        io::copy(&mut rows, &mut io::sink())?;
        self.restore_keys_and_machine(&header, &mut measured(plain, tables.measured_plain_bytes.clone()))?;
        let plain_bytes = tables.measured_plain_bytes.load(Ordering::Relaxed) as u64;
        self.handles.backpressure.note_restored(plain_bytes.saturating_sub(header.key_bytes.unwrap_or(0)));

        tables.note_restored(header.tables.as_ref().map(TablesHeader::totals));
        // Rows that were read from the snapshot make a checkpoint due, whose flush leaves none only in memory. A
        // snapshot from before an upgrade to tables has such rows too, as maps.
        let has_tables_as_maps = header.tables.is_none() && self.supported.has_tables();
        if !were_rows_in_base || (has_tables_as_maps && self.supported.stores_tables(&header.versions)) {
            tables.note_rows_not_in_base();
        }

        self.note_restored_rows(index, &header);
        self.handles.effects.restore(effects, index);
        self.machine.note_restored(index);
        let change_count = self.position.change_count + 1;
        self.position = Position { index, term, last_nonce: header.last_nonce, is_used: index > 0, change_count };
        self.restore_from_header(index, header);
        // Services that the snapshot lacks go into the next one, if its commands or versions show that they are in use.
        self.include_new_services();
        self.restored.index = index;
        self.restored.extras = self.extras();
        Ok(())
    }

    /// Makes an audit of the restored rows due, unless they are this node's own and were counted before.
    fn note_restored_rows(&mut self, index: Index, header: &SnapshotHeader) {
        // Without stored tables, each row has just been decoded from a map.
        let saved_count = if header.tables.is_some() { header.unreadable_rows } else { Some(0) };
        self.restored.unreadable_rows = saved_count;
        let mut readability = self.handles.tables.readability.lock();
        if header.tables_header().is_full() || readability.is_untouched() {
            readability.note_new_rows(index, saved_count);
        }
    }

    /// Restores the idempotency keys and the state machine from `plain`, whose timers and events must have been read.
    /// The time that this takes also serves as a guess of how long a freeze will take.
    fn restore_keys_and_machine(&mut self, header: &SnapshotHeader, plain: &mut dyn Read) -> io::Result<()> {
        // The old keys go first, so that the node never holds both.
        self.dedup.keys = IdempotencyCache::default();
        self.dedup.keys = IdempotencyCache::read(plain, header.key_bytes.unwrap_or(0), header.time_ms)?;
        let began = Instant::now();
        serde_context::restore(&self.handles.tables.store, &header.tables_header(), || {
            self.parts.restore(&mut *self.machine, header.saved_parts(), plain)
        })?;
        // With tables, most of that time may have gone into reading rows, which a freeze does not do.
        if self.machine.is_copied_by_snapshots() && header.tables.is_none() {
            self.handles.freeze_time.note_freeze(began.elapsed() / FREEZE_PART_OF_RESTORE);
        }
        Ok(())
    }

    /// Restores what the header itself holds, such as the clocks, the sessions and the versions. Forgets the digests of
    /// earlier replies.
    fn restore_from_header(&mut self, index: Index, mut header: SnapshotHeader) {
        self.digests.reset(header.row_sums.take().unwrap_or_default());
        if let Some(difference) = self.digests.row_difference(index) {
            self.guard.note_restored_difference(difference);
        }
        self.handles.calendar.restore(header.calendar);
        // The calendar decides at which log time the timers that wait for a date are due.
        self.move_date_timers();
        self.handles.clock.restore(header.time_ms);
        // This is the command time: the log time, unless an overdue timer has held it back.
        self.runner.last_seen_ms = header.held_ms.unwrap_or(header.time_ms);
        header.sessions.install_into(&mut self.dedup.sessions);
        self.handles.commands.restore(header.commands);
        self.versions = header.versions;
        self.limits = header.limits;
        self.panics = header.panics;
        self.pauses = header.pauses;
        self.in_force = header.in_force.and_then(|saved| saved.at(index));
        self.failed_upgrade = header.failed_upgrade;
    }
}
