//! Waits for the rows of the next commands without blocking the node's thread.

use super::Applier;
use crate::ApplyStream;
use crate::rows::read_ahead::Priority;
use crate::rsm::state::upcoming::fills_plan;
use crate::services::raft::{Entry, Index};

impl Applier {
    /// Adds the batches that wait in the stream to the one before them, while reads are slow. Each batch would
    /// otherwise wait for the disk by itself.
    pub(super) fn join_waiting_entries(&self, entries: &mut Vec<Entry>, stream: &mut ApplyStream) {
        if !self.handles.tables.store.read_ahead.is_needed() {
            return;
        }
        while !fills_plan(entries.len(), entries.iter().map(Entry::command_bytes).sum())
            && let Some(following) = stream.take_waiting_entries()
        {
            entries.extend(following);
        }
    }

    /// Has the rows of the next entries read ahead, if that is needed. `upcoming` begins at the index `first`. Returns
    /// how many of them may be applied before this is asked again.
    pub(super) async fn wait_for_rows(&mut self, first: Index, upcoming: &[Entry]) -> usize {
        let read_ahead = &self.handles.tables.store.read_ahead;
        if !read_ahead.is_needed() {
            return upcoming.len();
        }
        let plan = self.state.lock().plan_reads(first, upcoming);
        if let Some(plan) = plan {
            let _waiting = read_ahead.count_wait(&plan);
            read_ahead.read(plan, Priority::Commands, ()).await;
        }
        match self.state.lock().planned_end() {
            Some(end) => upcoming.len().min((end - first) as usize),
            None => upcoming.len(),
        }
    }
}
