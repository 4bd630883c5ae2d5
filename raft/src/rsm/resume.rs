//! Decides whether a binary may continue from a data directory, and what it inherits from the last run.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::apply::Start;
use super::apply::marker::{AppliedMarker, MarkerWriter};
use super::apply::refusal::StartRefusal;
use super::apply::replay::{Replay, Unfit, check_fields, check_rows, check_timers, check_versions, verify_replay};
use super::config::NodeConfig;
use super::error::OpenError;
use super::machine::version::Versions;
use super::state::AppliedState;
use super::state::dropped::{DropRules, KnownFields};
use crate::core::Restored;
use crate::error::SEE_GUIDE;
use crate::services::raft::{Entry, Incarnation, NodeId};
use crate::storage::{Disk, Opened, StorageError};

/// A node replays its log before it starts if its binary has changed, and also if its snapshot and its log have at most
/// this size. With more, that would keep it out of elections for long, so it replays while it already votes.
const QUICK_REPLAY_BYTES_MAX: u64 = 8 << 20;

/// Small commands may do much work, so the size of a log does not bound its replay. With an unchanged binary, the node
/// applies no further entry after this time, and starts.
const OPTIONAL_REPLAY_TIME_MAX: Duration = Duration::from_secs(3);

/// Checks that this binary can continue from a data directory, before the node serves or votes, and returns what the
/// applier starts with. `state` is the initial state.
///
/// If the last run has left an applied marker, and the binary has changed or the data is small, the check replays the
/// log, and the node starts from the result. Otherwise the node replays it later, while it already votes.
///
/// # Errors
/// If this binary does not fit the data. Other failures of the replay go into `Start::failure`: the node then opens,
/// and exits at once.
pub(super) fn resume(
    config: &NodeConfig,
    disk: Arc<dyn Disk>,
    incarnation: Incarnation,
    log: &Opened,
    state: AppliedState,
) -> Result<Start, OpenError> {
    let refused = |refusal: StartRefusal| {
        let what = format!("{refusal}. {SEE_GUIDE}");
        OpenError::Storage(StorageError::Foreign { path: config.data.clone(), what })
    };
    state.supported.check().map_err(StartRefusal::Declaration).map_err(refused)?;
    let versions = check_versions(&state, log).map_err(StartRefusal::Version).map_err(refused)?;
    let mut start = Start::new(state, log.restored.snapshot.as_ref());
    if config.accepts_changed_replies {
        start.accept_replies_up_to(log.restored.last_index());
    }

    // The marker says how far the last run has applied the log, with which binary, and with which results.
    let marker = AppliedMarker::read(&*disk, incarnation, &log.restored)?;
    let mut fields = Fields::of_last_run(marker.as_ref(), &start.state, &versions);
    let declared = config.dropped_fields.union(&fields.dropped).cloned().collect();
    start.drop_rules = DropRules { declared, holds_version: config.holds_version };
    let resumed = match &marker {
        Some(marker) if marker.binary == start.binary => resume_same(&mut start, &*disk, log, marker, &fields),
        marker => resume_new(&mut start, config.id, log, marker.as_ref(), &mut fields),
    };
    resumed.map_err(refused)?;

    if let Some(marker) = &marker {
        // Release 0.1.4 has kept no record, so a difference that the replay has met may well be older.
        if config.accepts_changed_replies || marker.data.is_none() {
            start.state.guard.excuse();
        }
        start.applied_before = marker.index;
    }
    // From now on, this keeps the marker up to date for the next start.
    start.marker = Some(MarkerWriter::start(disk, incarnation, start.binary, marker.as_ref(), fields.dropped));
    Ok(start)
}

/// What the last run has known about the fields of the state.
struct Fields {
    previous: KnownFields,
    /// Those whose data has been dropped on purpose.
    dropped: BTreeSet<String>,
}

impl Fields {
    fn of_last_run(marker: Option<&AppliedMarker>, state: &AppliedState, versions: &Versions) -> Self {
        let mut previous = marker.map(|marker| marker.fields.clone()).unwrap_or_default();
        previous.assume_rows(versions);
        let record = marker.and_then(|marker| marker.data.as_ref());
        let mut dropped = record.map(|record| record.dropped_fields.clone()).unwrap_or_default();
        // A field that this binary has again is protected again.
        dropped.retain(|name| !state.supported.has_field(name));
        Self { previous, dropped }
    }

    /// Tells the state which of its fields have data. That holds until it is next hashed.
    fn pass_to(&self, state: &mut AppliedState) {
        state.known_fields = KnownFields::new(&state.supported, &self.previous.with_data);
    }
}

/// The binary of the last run keeps all that it has found out about the data.
fn resume_same(
    start: &mut Start,
    disk: &dyn Disk,
    log: &Opened,
    marker: &AppliedMarker,
    fields: &Fields,
) -> Result<(), StartRefusal> {
    fields.pass_to(&mut start.state);
    if marker.data.as_ref().is_some_and(|record| record.is_audited) {
        start.state.handles.tables.readability.lock().trust_own_rows();
    }
    if is_quick_to_replay(disk, &log.restored) {
        replay_to_marker(start, log, marker, Replay::Until(Instant::now() + OPTIONAL_REPLAY_TIME_MAX))?;
    }
    if let Some(record) = &marker.data {
        start.state.guard.inherit(record.differences.clone());
        if record.state.is_some() {
            start.state.digests.hashed_state.clone_from(&record.state);
        }
    }
    Ok(())
}

/// Another binary must show that it fits the data. Without a marker, any binary counts as another.
fn resume_new(
    start: &mut Start,
    node: NodeId,
    log: &Opened,
    marker: Option<&AppliedMarker>,
    fields: &mut Fields,
) -> Result<(), StartRefusal> {
    fields.dropped.extend(check_fields(&start.state, log, &start.drop_rules, &fields.previous)?);
    fields.pass_to(&mut start.state);
    if let Some(marker) = marker {
        replay_to_marker(start, log, marker, Replay::OfNewBinary(node))?;
        if let Some(record) = &marker.data {
            let snapshot = log.restored.snapshot.as_ref().map_or(0, |meta| meta.last_index);
            start.state.guard.inherit(record.differences.clone().for_next_binary(snapshot));
        }
    }
    // It may lack the method of a pending timer, or have other types for the stored rows.
    if start.failure.is_none() {
        check_timers(&start.state, log).map_err(StartRefusal::Timers)?;
        check_rows(&start.state)?;
    }
    Ok(())
}

/// Applies the log up to the marker, and compares the results with the recorded ones.
fn replay_to_marker(
    start: &mut Start,
    log: &Opened,
    marker: &AppliedMarker,
    replay: Replay,
) -> Result<(), StartRefusal> {
    match verify_replay(&mut start.state, log, marker, replay) {
        Ok(()) => {}
        Err(Unfit::Refused(refusal)) => return Err(refusal),
        Err(Unfit::Fails(error)) => start.failure = Some(error),
    }
    Ok(())
}

/// Whether the snapshots and the log together have at most `QUICK_REPLAY_BYTES_MAX`. A file that cannot be read counts
/// as empty, and the replay then reports it.
fn is_quick_to_replay(disk: &dyn Disk, log: &Restored) -> bool {
    let mut bytes = log.entries.iter().map(Entry::command_bytes).sum::<usize>() as u64;
    for name in disk.list().unwrap_or_default() {
        if name.ends_with(".snap") {
            bytes += disk.open(&name).and_then(|file| file.bytes()).unwrap_or(0);
        }
    }
    // A log that does not fit into its cache is long, and `entries` has only its end.
    let is_log_in_memory = log.evicted.last_index().is_none();
    is_log_in_memory && bytes <= QUICK_REPLAY_BYTES_MAX
}
