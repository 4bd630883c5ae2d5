//! What a disk has after a sync, and what a node finds on it when it starts.

use traitwire_raft_core::core::{Op, Restored};
use traitwire_raft_core::services::raft::NodeId;

use super::{FolderState, Invariants, hash_entry, place};
use crate::network::at;
use crate::shadow::Shadow;
use crate::violation::{Rule, Violation, ensure};

impl Invariants {
    /// The disk of a node has synced this many of the oldest operations.
    pub(crate) fn on_synced(&mut self, id: NodeId, ops: usize) -> Result<(), Violation> {
        let FolderState { cluster, disk, unsynced, .. } = &mut self.folders[self.current[at(id)]];
        let cluster = *cluster;
        let mut shrank = false;
        for op in unsynced.drain(..ops) {
            let last_index = disk.last_index();
            disk.apply(&op);
            shrank |= disk.last_index() < last_index || matches!(op, Op::Truncate(_) | Op::Install { .. });
        }
        if shrank { self.check_durable(cluster) } else { Ok(()) }
    }

    /// A node restarts. Its disk must contain everything that was synced, and a prefix of the rest.
    pub(crate) fn on_restart(&mut self, id: NodeId, restored: &Restored) -> Result<(), Violation> {
        let folder = self.current[at(id)];
        let state = &mut self.folders[folder];
        let found = Shadow::new(restored);
        let newest = restored.snapshot.as_ref();
        let mut disk = state.disk.clone();
        let fits = |disk: &Shadow| {
            let mut disk = disk.clone();
            disk.reconcile(newest);
            disk == found
        };
        let mut is_prefix = fits(&disk);
        let ops = std::mem::take(&mut state.unsynced);
        for op in &ops {
            disk.apply_in_steps(op, |disk| is_prefix = is_prefix || fits(disk));
        }
        ensure(is_prefix, Rule::Storage, || {
            format!("node {id} finds {found} on its disk, where {} was synced and then given {ops:?}", state.disk)
        })?;
        // The node had not revealed a term that was not durable.
        state.term = found.term;
        state.commit = newest.map_or(0, |snapshot| snapshot.last_index);
        state.disk = found;
        state.find_memberships(restored);
        let cluster = state.cluster;
        for (index, entry) in (restored.base_index + 1..).zip(&restored.entries) {
            let payload = hash_entry(entry);
            let seen = self.histories[cluster]
                .entries
                .get(place(index))
                .and_then(|all| all.iter().find(|it| it.term == entry.term));
            ensure(seen.is_some_and(|seen| seen.payload == payload), Rule::Storage, || {
                format!("node {id} finds an entry {index} of term {} that was never written", entry.term)
            })?;
        }
        self.check_durable(cluster)
    }
}
