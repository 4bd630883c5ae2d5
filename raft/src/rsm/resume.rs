//! Decides whether a binary may continue from a data directory, and what it inherits from the last run.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::apply::Start;
use super::apply::marker::{AppliedMarker, MarkerWriter};
use super::apply::replay::{Replay, Unfit, check_fields, check_rows, check_timers, check_versions, verify_replay};
use super::config::NodeConfig;
use super::error::OpenError;
use super::state::AppliedState;
use super::state::dropped::{DropRules, KnownFields};
use crate::core::Restored;
use crate::error::SEE_GUIDE;
use crate::services::raft::{Entry, Incarnation, Index};
use crate::storage::{Disk, Opened, StorageError};

/// A node replays its log before it starts if its binary has changed, and also if its snapshot and its log have at most
/// this size. With more, that would keep it out of elections for long, so it replays while it already votes.
const ALWAYS_VERIFIED_BYTES: u64 = 8 << 20;

/// Small commands may do much work, so the size of a log does not bound its replay. With an unchanged binary, the node
/// starts after this time in any case.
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
    let refused = |reason: String| {
        let what = format!("{reason}. {SEE_GUIDE}");
        OpenError::Storage(StorageError::Foreign { path: config.data.clone(), what })
    };
    state.supported.check().map_err(refused)?;
    let versions = check_versions(&state, log).map_err(refused)?;
    let mut start = Start::new(state, log.restored.snapshot.as_ref());
    if config.accepts_changed_replies {
        start.accept_replies_up_to(log.restored.last_index());
    }

    // The marker says how far the last run has applied the log, with which binary, and with which results.
    let marker = AppliedMarker::read(&*disk, incarnation, &log.restored)?;
    let is_same_binary = marker.as_ref().is_some_and(|marker| marker.binary == start.binary);
    let record = marker.as_ref().and_then(|marker| marker.data.clone()).unwrap_or_default();
    // A field that this binary has again is protected again.
    let mut dropped_fields = record.dropped_fields;
    dropped_fields.retain(|name| !start.state.supported.has_field(name));
    let declared: BTreeSet<String> = config.dropped_fields.union(&dropped_fields).cloned().collect();
    start.drop_rules = DropRules { declared, holds_version: config.holds_version };
    let mut previous_fields = marker.as_ref().map(|marker| marker.fields.clone()).unwrap_or_default();
    previous_fields.assume_rows(&versions);
    if !is_same_binary {
        dropped_fields.extend(check_fields(&start.state, log, &start.drop_rules, &previous_fields).map_err(refused)?);
    }
    // This holds until the state is next hashed.
    start.state.known_fields = KnownFields::new(&start.state.supported, &previous_fields.with_data);
    if is_same_binary && record.is_audited {
        start.state.handles.tables.readability.lock().trust_own_rows();
    }

    if let Some(marker) = &marker {
        if !is_same_binary || is_quick_to_replay(&*disk, &log.restored) {
            let until = Replay::Until(Instant::now() + OPTIONAL_REPLAY_TIME_MAX);
            let replay = if is_same_binary { until } else { Replay::OfNewBinary(config.id) };
            // This applies the log to `start.state` up to the marker, and compares the results with the recorded ones.
            match verify_replay(&mut start.state, log, marker, replay) {
                Ok(()) => {}
                Err(Unfit::Refused(what)) => return Err(refused(what)),
                Err(Unfit::Fails(error)) => start.failure = Some(error),
            }
        }
        let snapshot = log.restored.snapshot.as_ref().map_or(0, |meta| meta.last_index);
        inherit(&mut start.state, marker, is_same_binary, snapshot);
        if config.accepts_changed_replies {
            start.state.guard.excuse();
        }
        start.applied_before = marker.index;
    }
    // Another binary may lack the method of a pending timer, or have other types for the stored rows.
    if !is_same_binary && start.failure.is_none() {
        check_timers(&start.state, log).map_err(refused)?;
        check_rows(&start.state).map_err(refused)?;
    }
    // From now on, this keeps the marker up to date for the next start.
    start.marker = Some(MarkerWriter::start(disk, incarnation, start.binary, marker.as_ref(), dropped_fields));
    Ok(start)
}

/// Takes over what the last run has found out about the data. `snapshot` is the index of the newest one.
fn inherit(state: &mut AppliedState, marker: &AppliedMarker, is_same_binary: bool, snapshot: Index) {
    let Some(record) = &marker.data else {
        // Release 0.1.4 has kept no record, so a difference that the replay has met may well be older.
        state.guard.excuse();
        return;
    };
    if is_same_binary {
        state.guard.inherit(record.differences.clone());
        if record.state.is_some() {
            state.digests.hashed_state.clone_from(&record.state);
        }
    } else {
        state.guard.inherit(record.differences.clone().for_next_binary(snapshot));
    }
}

/// Whether the snapshots and the log together have at most `ALWAYS_VERIFIED_BYTES`.
fn is_quick_to_replay(disk: &dyn Disk, log: &Restored) -> bool {
    let mut bytes = log.entries.iter().map(Entry::command_bytes).sum::<usize>() as u64;
    for name in disk.list().unwrap_or_default() {
        if name.ends_with(".snap") {
            bytes += disk.open(&name).and_then(|file| file.bytes()).unwrap_or(0);
        }
    }
    // A log that does not fit into its cache is long, and `entries` has only its end.
    let is_log_in_memory = log.evicted.last_index().is_none();
    is_log_in_memory && bytes <= ALWAYS_VERIFIED_BYTES
}
