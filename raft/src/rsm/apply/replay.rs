//! Builds the state of a node from its folder, before the node starts or without starting it.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::sync::Arc;

use super::marker::Answered;
use crate::rows::{Backend, RowStore, TablesHeader, serde_context};
use crate::rsm::checks::tracker::{Mismatch, changed_calls};
use crate::rsm::log::decision::Decision;
use crate::rsm::machine::digest::DIGEST_FORMAT;
use crate::rsm::state::dyn_machine::DynMachine;
use crate::rsm::state::halt::Halt;
use crate::rsm::state::header::Head;
use crate::rsm::state::{AppliedState, Upcoming};
use crate::services::raft::{Index, SnapshotMeta};
use crate::storage::{Opened, Snapshots, StorageError};
use crate::{FatalError, SnapshotReader};

/// The cache of tables takes an eighth of the memory, up to this size. The system's cache does the rest.
const MEMORY_PER_CACHE: u64 = 8;
const CACHE_BYTES_MAX: u64 = 256 << 20;

/// How much of its tables a new program decodes before it starts.
const CHECKED_ROW_BYTES: u64 = 64 << 20;

/// Restores a snapshot to `machine`, which is in its initial state, and applies all entries of the log, committed or
/// not, except for those in `skipped`. Returns the state in the format of a snapshot.
pub(crate) fn replay(
    machine: Box<dyn DynMachine>,
    skipped: BTreeSet<Index>,
    opened: &Opened,
) -> Result<Box<dyn Read + Send>, FatalError> {
    let (rows, is_open) = open_rows(&opened.storage.snapshots(), None);
    is_open.map_err(|error| FatalError::Disk(error.into()))?;
    let mut replica = AppliedState::new(machine, skipped, rows);
    replay_to(&mut replica, opened, opened.restored.last_index())??;
    Ok(Box::new(replica.snapshot()))
}

/// Restores the snapshot, and applies the entries up to `last`. The outer error is one of reading.
fn replay_to(replica: &mut AppliedState, opened: &Opened, last: Index) -> Result<Result<(), Halt>, FatalError> {
    let unreadable = |error: StorageError| FatalError::Disk(error.into());
    if let Some(meta) = &opened.restored.snapshot {
        let index = meta.last_index;
        let restored = replica.restore((index, meta.last_term), reader(opened, meta));
        restored.map_err(|error| FatalError::Snapshot { index, error: error.into() })?;
    }
    let first = replica.applied + 1;
    let entries = || opened.entries_from(first).take(last.saturating_sub(first - 1) as usize);
    for read in entries() {
        if let Some(Decision::Void { index, .. }) = Decision::ahead(&read.map_err(unreadable)?.1) {
            replica.known.void.insert(index);
        }
    }
    replica.known.history_end = opened.restored.last_index();
    for read in entries() {
        let (index, entry) = read.map_err(unreadable)?;
        if let Err(halt) = replica.apply(index, Upcoming::new(&entry)) {
            return Ok(Err(halt));
        }
    }
    Ok(Ok(()))
}

fn reader(opened: &Opened, meta: &SnapshotMeta) -> impl Read + use<> {
    io::BufReader::new(SnapshotReader::new(opened.storage.snapshots(), meta.clone()))
}

/// Why a node with this program must not take part.
pub(in crate::rsm) enum Unfit {
    /// The node does not open. The text says what to do.
    Refused(String),
    /// The node opens, and ends at once.
    Fails(FatalError),
}

/// Checks that this program has the rules of all versions in a folder.
pub(in crate::rsm) fn check_versions(replica: &AppliedState, opened: &Opened) -> Result<(), String> {
    let AppliedState { program, .. } = replica;
    // A head that cannot be read ends the node when it is restored.
    let head = opened.restored.snapshot.as_ref().and_then(|meta| Head::read(reader(opened, meta)).ok());
    if let Some(head) = head {
        program.can_run(&head.versions)?;
    }
    opened.restored.entries.iter().filter_map(Decision::ahead).try_for_each(|decision| match decision {
        Decision::Begin(versions) | Decision::Bootstrap { versions, .. } => {
            versions.iter().try_for_each(|(service, to)| program.knows(service, *to))
        }
        Decision::Raise { service, to } => program.knows(&service, to),
        Decision::Mark { .. }
        | Decision::Verdict(_)
        | Decision::Void { .. }
        | Decision::Ran { .. }
        | Decision::ExpireReplies { .. }
        | Decision::FreeKeys
        | Decision::RetryTimers
        | Decision::ResetDate { .. } => Ok(()),
    })
}

/// Checks that this program can run the pending timers: those of the state if it was replayed, or else of the snapshot.
pub(in crate::rsm) fn check_timers(replica: &AppliedState, opened: &Opened) -> Result<(), String> {
    let check = replica.machine.machine_type().check_timer;
    // An entry that an operator skips may take the timer along.
    let known = opened.restored.snapshot.as_ref().map_or(0, |meta| meta.last_index).max(replica.applied);
    if replica.known.skipped.last().is_some_and(|index| *index > known) {
        return Ok(());
    }
    let Some(meta) = opened.restored.snapshot.as_ref().filter(|_| replica.applied == 0) else {
        return replica.effects.check_timers(check);
    };
    let mut snapshot = reader(opened, meta);
    Head::read(&mut snapshot)
        .and_then(|head| head.effects.check(&mut head.split(&mut snapshot)?[0], check))
        .unwrap_or(Ok(()))
}

/// Applies the entries that the node had applied when it last ran, and checks that this program gives them the same
/// replies.
pub(in crate::rsm) fn rehearse(
    replica: &mut AppliedState,
    opened: &Opened,
    answered: &Answered,
    is_lenient: bool,
) -> Result<(), Unfit> {
    let changed = |calls: String| {
        Unfit::Refused(format!(
            "this binary gives other replies than those that were recorded for {calls}. Nothing was changed: start \
             the previous binary again. To change what a command does or which timer it sets, raise `version` in \
             `#[service]`, and keep the old rule while `cx.version()` is lower. If the method is unchanged, it is not \
             deterministic"
        ))
    };
    match replay_to(replica, opened, answered.index).map_err(Unfit::Fails)? {
        Ok(()) => {}
        Err(Halt::Differs(Mismatch { calls, .. })) => return Err(changed(calls)),
        Err(Halt::Panicked { index, command }) => {
            return Err(changed(format!("entry {index}, which panics: {command}")));
        }
        Err(Halt::Version { reason, .. }) => return Err(Unfit::Refused(reason)),
        Err(halt @ (Halt::Unknown { .. } | Halt::Unreadable(_))) => return Err(Unfit::Fails(halt.into())),
    }
    // The snapshot may be newer than the record, or hold a part of its replies.
    if is_lenient || answered.digests != DIGEST_FORMAT || answered.first <= replica.restored_at {
        return Ok(());
    }
    let (sums, calls) = replica.ledger.unsettled();
    changed_calls(&sums, &calls, &answered.replies).map_or(Ok(()), |calls| Err(changed(calls)))
}

/// Checks that this program can read the first and the last rows of the tables in a restored state.
pub(in crate::rsm) fn check_rows(replica: &AppliedState) -> Result<(), String> {
    let checked = replica.found.check_ends(&replica.tables.store, CHECKED_ROW_BYTES);
    checked.map_err(|mistake| format!("{mistake}. Nothing was changed: start the previous binary again"))
}

/// The store for the rows of a node with this much memory, and whether the base of its newest snapshot has opened.
pub(in crate::rsm) fn open_rows(
    snapshots: &Arc<dyn Snapshots>,
    memory: Option<u64>,
) -> (Arc<RowStore>, Result<(), StorageError>) {
    let cache_bytes = memory.map_or(CACHE_BYTES_MAX, |memory| CACHE_BYTES_MAX.min(memory / MEMORY_PER_CACHE));
    let store = RowStore::new(Backend::new(snapshots.disk(), cache_bytes));
    // A head that cannot be read ends the node when it is restored.
    let read =
        |meta: SnapshotMeta| Some((meta.last_index, read_tables_header(SnapshotReader::new(snapshots.clone(), meta))?));
    let opened = snapshots.newest().and_then(read).map_or(Ok(()), |(index, outline)| store.open(index, &outline));
    (store, opened)
}

/// What a snapshot says about its tables.
pub(crate) fn read_tables_header(snapshot: impl Read) -> Option<TablesHeader> {
    Head::read(snapshot).ok()?.tables
}

/// Lets `inspect` read the state machine's own part of a snapshot.
pub(crate) fn inspect_state<T>(
    snapshot: &mut dyn Read,
    inspect: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> io::Result<T> {
    let (head, store) = (Head::read(&mut *snapshot)?, RowStore::new(Backend::Memory));
    let (outline, [mut rest, mut rows]) = (head.outline(), head.split(snapshot)?);
    store.restore(0, &outline, &mut rows)?;
    head.effects.skip(&mut rest)?;
    head.skip_keys(&mut rest)?;
    serde_context::restore(&store, &outline, || inspect(&mut rest)).0
}
