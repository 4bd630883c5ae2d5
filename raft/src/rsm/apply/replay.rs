//! Builds the state of a node from its data directory, before the node starts or without starting it.
//!
//! A start uses this to refuse a binary that does not fit the data, while the previous one can still return.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::sync::Arc;

use tokio::time::Instant;

use super::marker::AppliedMarker;
use super::refusal::StartRefusal;
use super::verify::{ChangedData, DataVerifier};
use crate::rows::{Backend, RowStore, TablesHeader, decode_ends, serde_context};
use crate::rsm::InvalidInput;
use crate::rsm::checks::rows::RowSums;
use crate::rsm::checks::tracker::Mismatch;
use crate::rsm::guard::missed_checks::LastChecks;
use crate::rsm::log::decision::Decision;
use crate::rsm::machine::digest::DIGEST_FORMAT;
use crate::rsm::machine::supported::VersionMismatch;
use crate::rsm::machine::version::Versions;
use crate::rsm::space::shares::table_cache_bytes;
use crate::rsm::state::dropped::{DropRefusal, DropRules, KnownFields};
use crate::rsm::state::dyn_machine::{DynMachine, Use, invalid};
use crate::rsm::state::halt::Halt;
use crate::rsm::state::header::{SnapshotBody, SnapshotHeader};
use crate::rsm::state::upcoming::Upcoming;
use crate::rsm::state::{AppliedState, PreparedEntry};
use crate::services::raft::{Entry, Index, NodeId, SnapshotMeta};
use crate::storage::{Opened, Snapshots, StorageError};
use crate::{FatalError, SnapshotReader};

/// How much of its tables a new binary decodes before it starts. All rows would make a start grow with the data.
const CHECKED_ROW_BYTES: u64 = 64 << 20;

/// Why a replay has ended early.
enum ReplayError {
    /// The snapshot or the log cannot be read.
    Disk(FatalError),
    /// Changed rows cannot be spilled. The state is whole, and at an earlier entry.
    Spill(io::Error),
    /// An entry cannot be applied.
    Halted(Halt),
    Changed(ChangedData),
}

/// Why a node with this binary must not take part.
pub(in crate::rsm) enum Unfit {
    /// The node does not open.
    Refused(StartRefusal),
    /// The node opens, and exits at once.
    Fails(FatalError),
}

/// Restores a snapshot to `machine`, which is in its initial state, and applies all entries of the log, committed or
/// not, except for those in `skipped`. Returns the state in the format of a snapshot.
pub(crate) fn replay(
    machine: Box<dyn DynMachine>,
    skipped: BTreeSet<Index>,
    opened: &Opened,
) -> Result<Box<dyn Read + Send>, FatalError> {
    let snapshots = opened.storage.snapshots();
    let rows = new_row_store(&snapshots, None);
    open_base(&rows, &snapshots).map_err(|error| FatalError::Disk(error.into()))?;
    let mut state = AppliedState::new(machine, skipped, rows);
    if let Err(refusal) = check_fields(&state, opened, &DropRules::default(), &KnownFields::default()) {
        let index = opened.restored.snapshot.as_ref().map_or(0, |meta| meta.last_index);
        return Err(FatalError::Snapshot { index, error: invalid(refusal).into() });
    }
    match replay_to(&mut state, opened, opened.restored.last_index(), None, None) {
        Ok(()) => {
            // The state begins a new cluster, in which no other node has different rows.
            state.digests.replace_row_sums(RowSums::default());
            Ok(Box::new(state.snapshot()))
        }
        Err(ReplayError::Disk(error)) => Err(error),
        Err(ReplayError::Spill(error)) => Err(failed_spill(opened, &error)),
        Err(ReplayError::Halted(halt)) => Err(halt.into()),
        Err(ReplayError::Changed(_)) => unreachable!("nothing was compared"),
    }
}

/// Restores the snapshot, and applies the entries up to `last`, or until the deadline. A `verifier` follows that.
fn replay_to(
    state: &mut AppliedState,
    opened: &Opened,
    last: Index,
    deadline: Option<Instant>,
    mut verifier: Option<DataVerifier<'_>>,
) -> Result<(), ReplayError> {
    if let Some(meta) = &opened.restored.snapshot {
        let index = meta.last_index;
        if let Err(error) = state.restore(index, meta.last_term, read_snapshot(opened, meta)) {
            return Err(ReplayError::Disk(FatalError::Snapshot { index, error: error.into() }));
        }
    }
    let snapshot_index = state.position.index;
    let entries = || opened.entries_from(snapshot_index + 1).take(last.saturating_sub(snapshot_index) as usize);
    let unreadable = |error: StorageError| ReplayError::Disk(FatalError::Disk(error.into()));

    // A command is aborted by a later entry, so a first pass finds those.
    let mut last_checks = LastChecks::default();
    for read in entries() {
        let (index, entry) = read.map_err(unreadable)?;
        let Some(decision) = Decision::peek(&entry) else { continue };
        last_checks.note(index, &decision);
        if let Decision::Abort { index, .. } = decision {
            state.lookahead.aborted.insert(index);
        }
        if let Some(verifier) = &mut verifier {
            verifier.look_ahead(&decision);
        }
    }
    state.lookahead.hashed_checks.extend(last_checks.open);
    // The same binary has compared itself with these results in its last run.
    if let Some(verifier) = &verifier {
        state.lookahead.hashed_checks.extend(last_checks.agreed.into_iter().chain(verifier.last_own_check));
    }
    // The whole log is older than this process, so applying it counts as a replay.
    state.lookahead.history_end = opened.restored.last_index();
    let mut upcoming = Upcoming::new(entries());
    while let Some((index, entries)) = upcoming.advance().map_err(unreadable)? {
        state.read_rows_ahead(index, entries);
        replay_entry(state, index, &entries[0], verifier.as_ref())?;
        if deadline.is_some_and(|end| Instant::now() >= end) {
            break;
        }
    }
    Ok(())
}

/// Applies and verifies one entry, and keeps the changed rows within their memory.
fn replay_entry(
    state: &mut AppliedState,
    index: Index,
    entry: &Entry,
    verifier: Option<&DataVerifier<'_>>,
) -> Result<(), ReplayError> {
    let mut changed = None;
    if let Some(verifier) = verifier
        && let Some(decision) = Decision::peek(entry)
    {
        changed = verifier.before_decision(state, &decision).err();
    }
    // A changed reply comes first, because it names the method.
    state.apply(index, PreparedEntry::new(entry)).map_err(ReplayError::Halted)?;
    if let Some(changed) = changed.or_else(|| verifier?.after_entry(state).err()) {
        return Err(ReplayError::Changed(changed));
    }
    if state.handles.tables.fills_memory() {
        state.freeze_for_spill().run().map_err(ReplayError::Spill)?;
    }
    Ok(())
}

fn failed_spill(opened: &Opened, error: &io::Error) -> FatalError {
    let path = opened.storage.snapshots().disk().map(|disk| disk.path("")).unwrap_or_default();
    let message = format!(
        "the log changes more rows than fit into memory, and they could not be written to the disk ({error}). Nothing \
         is lost: make room on the disk, or give the node more memory"
    );
    FatalError::Disk(StorageError::Io { path, error: io::Error::new(error.kind(), message) }.into())
}

fn read_snapshot(opened: &Opened, meta: &SnapshotMeta) -> impl Read + use<> {
    io::BufReader::new(SnapshotReader::new(opened.storage.snapshots(), meta.clone()))
}

/// Checks that this binary has the rules of all versions in a data directory. Those of the snapshot must be neither too
/// new nor too old (`can_run`), and those that the log sets must not be too new (`knows`). Returns the last of each.
pub(in crate::rsm) fn check_versions(state: &AppliedState, opened: &Opened) -> Result<Versions, VersionMismatch> {
    let supported = &state.supported;
    let mut last = Versions::default();
    // A header that cannot be read stops the node when it is restored.
    if let Some(meta) = &opened.restored.snapshot
        && let Ok(header) = SnapshotHeader::read(read_snapshot(opened, meta))
    {
        supported.can_run(&header.versions)?;
        last = header.versions;
    }
    let entries = (opened.restored.first_in_memory()..).zip(&opened.restored.entries);
    let decisions: Vec<_> = entries.filter_map(|(index, entry)| Some((index, Decision::peek(entry)?))).collect();
    let is_aborted = |raise: Index| {
        decisions.iter().any(|(_, decision)| matches!(decision, Decision::Abort { index, .. } if *index == raise))
    };
    for (index, decision) in &decisions {
        match decision {
            Decision::Begin(versions) | Decision::Bootstrap { versions, .. } => {
                for (name, version) in versions {
                    supported.knows(name, *version)?;
                    last.set(name, *version);
                }
            }
            Decision::Raise { service, to, .. } if !is_aborted(*index) => {
                supported.knows(service, *to)?;
                last.set(service, *to);
            }
            Decision::Raise { .. }
            | Decision::BeginCheck { .. }
            | Decision::EndCheck(_)
            | Decision::Abort { .. }
            | Decision::Ran { .. }
            | Decision::ExpireReplies { .. }
            | Decision::FreeKeys
            | Decision::RetryTimers
            | Decision::ResetDate { .. }
            | Decision::Limits(_)
            | Decision::DropKeys { .. }
            | Decision::Hold { .. }
            | Decision::InForce { .. }
            | Decision::Attempts(_) => {}
        }
    }
    Ok(last)
}

/// Checks that this binary would drop no data by accident: neither of the snapshot, nor of the fields that the previous
/// binary has filled since. Returns the fields that it drops.
pub(in crate::rsm) fn check_fields(
    state: &AppliedState,
    opened: &Opened,
    rules: &DropRules,
    previous: &KnownFields,
) -> Result<BTreeSet<String>, DropRefusal> {
    let machine_type = state.machine.machine_type();
    // A snapshot that cannot be read stops the node when it is restored, with a better message.
    let check = |meta| machine_type.check_for(Use::Start, &mut read_snapshot(opened, meta)).ok();
    let snapshot = opened.restored.snapshot.as_ref().and_then(check);
    rules.check(snapshot.as_ref(), previous, &state.supported)
}

/// Checks that this binary can run the pending timers: those of the state if it was replayed, or else of the snapshot.
/// The error is a message for the operator.
///
/// Two cases pass unchecked: the snapshot cannot be read, or an operator has the node skip an entry that is yet to
/// come.
pub(in crate::rsm) fn check_timers(state: &AppliedState, opened: &Opened) -> Result<(), String> {
    let check_timer = state.machine.machine_type().check_timer;
    let is_replayed = state.position.index > 0;
    let unreplayed_snapshot = if is_replayed { None } else { opened.restored.snapshot.as_ref() };
    let timers_as_of = unreplayed_snapshot.map_or(state.position.index, |meta| meta.last_index);

    // Skipping that entry may be how the operator gets rid of the very timer that cannot run.
    let skips_later_entry = state.lookahead.skipped.iter().any(|skipped| *skipped > timers_as_of);
    if skips_later_entry {
        return Ok(());
    }
    let Some(meta) = unreplayed_snapshot else { return state.handles.effects.check_timers(check_timer) };
    match check_saved_timers(read_snapshot(opened, meta), check_timer) {
        Ok(can_run_all) => can_run_all,
        // The node finds that when it restores the snapshot, and exits with a better message.
        Err(_unreadable) => Ok(()),
    }
}

/// Checks each timer in a snapshot. The outer error is one of reading, and the inner one names timers that cannot run.
fn check_saved_timers(
    mut snapshot: impl Read,
    check_timer: fn(&str) -> Result<(), InvalidInput>,
) -> io::Result<Result<(), String>> {
    let header = SnapshotHeader::read(&mut snapshot)?;
    header.read_plain(&mut snapshot, &mut |plain| header.effects.check(plain, check_timer))
}

/// How a start repeats the entries that the node had applied when it last ran.
#[derive(Clone, Copy)]
pub(in crate::rsm) enum Replay {
    /// With the same binary. At the deadline it stops as if the marker were older, and leaves the other entries to the
    /// running node.
    Until(Instant),
    /// With another binary, on the node with this id.
    OfNewBinary(NodeId),
}

/// Applies the entries that the node had applied when it last ran, and checks that this binary gives them the same
/// replies: by the checks in the log, and after the last of those by the marker. A new binary must store the same too.
pub(in crate::rsm) fn verify_replay(
    state: &mut AppliedState,
    opened: &Opened,
    marker: &AppliedMarker,
    replay: Replay,
) -> Result<(), Unfit> {
    // Whether the node has started with `NodeConfig::accept_changed_results`.
    let are_accepted = state.lookahead.accepted_replies_end > 0;
    let (deadline, verifier) = match replay {
        Replay::Until(deadline) => (Some(deadline), None),
        Replay::OfNewBinary(_) if are_accepted => (None, None),
        Replay::OfNewBinary(node) => (None, Some(DataVerifier::new(node, marker))),
    };
    let changed_data = match replay_to(state, opened, marker.index, deadline, verifier) {
        // The node starts from as far as it has come, and serves that. It tries the spill again, and reports it.
        Ok(()) | Err(ReplayError::Spill(_)) => None,
        Err(ReplayError::Changed(changed)) => Some(changed),
        Err(ReplayError::Disk(error)) => return Err(Unfit::Fails(error)),
        Err(ReplayError::Halted(halt)) => return Err(unfit_for(halt)),
    };
    // The marker covers the replies from the entry `first_reply` on, which is 0 if it has none to check. If the
    // restored snapshot holds some of them, the replay has not repeated those.
    let is_comparable = state.position.index == marker.index
        && marker.digest_format == DIGEST_FORMAT
        && marker.first_reply > state.restored.index;
    if is_comparable
        && !are_accepted
        && let Some(calls) = state.digests.unconfirmed().describe_changes(&marker.replies)
    {
        return Err(Unfit::Refused(StartRefusal::OtherReplies { calls }));
    }
    let Some(ChangedData { field, index }) = changed_data else { return Ok(()) };
    Err(Unfit::Refused(StartRefusal::StoresOtherData { field, index }))
}

/// What it means for a start that an entry cannot be applied, although the last binary has applied it.
fn unfit_for(halt: Halt) -> Unfit {
    Unfit::Refused(match halt {
        Halt::Differs(Mismatch { calls, .. }) => StartRefusal::OtherReplies { calls },
        Halt::Panicked { index, command } => {
            StartRefusal::OtherReplies { calls: format!("entry {index}, which panics: {command}") }
        }
        Halt::Version { reason, .. } | Halt::Upgrade { reason, .. } => StartRefusal::Raise(reason),
        Halt::Unknown { .. } | Halt::Unreadable(_) | Halt::OutOfMemory { .. } => return Unfit::Fails(halt.into()),
    })
}

/// Checks that this binary is no worse than the last at reading the first and the last rows of a restored state. If
/// nothing says how many rows that one could not read, any binary passes.
pub(in crate::rsm) fn check_rows(state: &AppliedState) -> Result<(), StartRefusal> {
    let Some(tolerated) = state.restored.unreadable_rows else { return Ok(()) };
    let store = &state.handles.tables.store;
    let types = store.row_types.lock().clone();
    let found = decode_ends(store, &types, CHECKED_ROW_BYTES);
    match found.describe(|table| state.supported.table_name(types[&table].name)) {
        Some(mistake) if found.count > tolerated => Err(StartRefusal::UnreadableRows(mistake)),
        Some(_) | None => Ok(()),
    }
}

/// An empty store for the rows of a node with these snapshots and this much memory.
pub(in crate::rsm) fn new_row_store(snapshots: &Arc<dyn Snapshots>, memory: Option<u64>) -> Arc<RowStore> {
    RowStore::new(Backend::new(snapshots.disk(), table_cache_bytes(memory)))
}

/// Opens the base (the files that hold the rows of tables) that the newest snapshot needs, if it needs one.
pub(in crate::rsm) fn open_base(store: &RowStore, snapshots: &Arc<dyn Snapshots>) -> Result<(), StorageError> {
    let Some(meta) = snapshots.newest() else { return Ok(()) };
    let index = meta.last_index;
    // A header that cannot be read stops the node when it is restored.
    let Some(tables_header) = read_tables_header(SnapshotReader::new(snapshots.clone(), meta)) else { return Ok(()) };
    store.open(index, &tables_header)
}

/// What a snapshot says about its tables. `None` if it has none, or cannot be read.
pub(crate) fn read_tables_header(snapshot: impl Read) -> Option<TablesHeader> {
    SnapshotHeader::read(snapshot).ok()?.tables
}

/// Lets `inspect` read the state machine's own bytes in a snapshot. Tables that it deserializes get their rows in
/// memory.
pub(crate) fn inspect_state<T>(
    snapshot: &mut dyn Read,
    inspect: impl FnOnce(&mut dyn Read) -> io::Result<T>,
) -> io::Result<T> {
    let header = SnapshotHeader::read(&mut *snapshot)?;
    let tables_header = header.tables_header();
    let ((), SnapshotBody { mut plain, mut rows }) =
        header.split(snapshot, &mut |records| header.effects.skip(records))?;
    let store = RowStore::new(Backend::Memory);
    // No checkpoint will refer to this temporary store, so the index of the snapshot does not matter.
    store.restore(0, &tables_header, &mut rows)?;
    // The idempotency keys precede the state machine's bytes.
    header.skip_keys(&mut plain)?;
    // Within this call, each table that `inspect` deserializes finds its rows in `store`.
    serde_context::restore(&store, &tables_header, || inspect(&mut plain))
}
