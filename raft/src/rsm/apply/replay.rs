//! Rebuilds the state of a node from its folder, without starting the node.

use std::collections::BTreeSet;
use std::io::{self, Read};

use super::state::{Replica, read_head};
use crate::FatalError;
use crate::SnapshotReader;
use crate::rsm::RawStateMachine;
use crate::services::raft::Index;
use crate::storage::Opened;

/// Restores a snapshot to `machine`, which is in its initial state, and applies all entries of the log, committed or
/// not, except for those in `skipped`. Returns the state in the format of a snapshot.
pub(crate) fn replay<M: RawStateMachine>(
    machine: M,
    skipped: BTreeSet<Index>,
    opened: &Opened,
) -> Result<Box<dyn Read + Send>, FatalError> {
    let mut replica = Replica::new(machine, skipped);
    if let Some(meta) = &opened.restored.snapshot {
        let index = meta.last_index;
        let reader = io::BufReader::new(SnapshotReader::new(opened.storage.snapshots(), meta.clone()));
        replica.restore(index, reader).map_err(|error| FatalError::Snapshot { index, error: error.into() })?;
    }
    for read in opened.entries_from(replica.applied + 1) {
        let (index, entry) = read.map_err(|error| FatalError::Disk(error.into()))?;
        replica.apply(index, &entry)?;
    }
    Ok(Box::new(replica.snapshot()))
}

/// Checks that a snapshot can be restored.
pub(crate) fn check_state<M: RawStateMachine>(state: &mut dyn Read) -> io::Result<()> {
    Replica::<M>::check(state)
}

/// Skips the part of a snapshot before the state machine.
pub(crate) fn skip_head(state: &mut dyn Read) -> io::Result<()> {
    read_head(state).map(drop)
}
